"""A matcher with the market data decoder behind it."""

from typing import Any

from msgspec.structs import astuple

from exchange.market_data.decoder import MarketDataDecoder
from exchange.market_data.state import MarketState
from exchange.market_data.updates import InstrumentUpdate, apply_records
from exchange.records.positions import Outputs
from exchange.records.trading.market_data import MarketDataRecord, decode_market_data
from exchange.records.trading.operator_commands import CancelOnBehalf
from exchange.records.trading.order_entry import OrderOptions
from exchange.records.trading.rules import LATEST_RULES
from tests.kit.decoders import with_rules
from tests.kit.records import new_order
from tests.kit.symbol_partition import DAY, EmptyPartition

STREAM = "orders/ACME/ACME-1"


class Market(EmptyPartition):
    """A matcher, the decoder behind it, and a reader's state. `unread` has the records since the last `publish`."""

    def __init__(self, rules: int = LATEST_RULES) -> None:
        super().__init__()
        self.set_rules(rules)
        self.decoder = with_rules(MarketDataDecoder("sym-1"), rules)
        self.state = MarketState("sym-1")
        self.unread: list[MarketDataRecord] = []

    def put_bytes(self, stream: str, payload: bytes) -> Outputs:
        position, outputs = self.next_position, super().put_bytes(stream, payload)
        if self.decoder.reads(stream):
            self.unread += self.decode(stream, payload, position)
        for (_, name), output in outputs:
            if self.decoder.reads(name):
                self.unread += self.decode(name, output)
        return outputs

    def decode(self, stream: str, payload: bytes, position: int | None = None) -> list[MarketDataRecord]:
        position = self.next_position if position is None else position
        outputs = self.decoder.apply(position, stream, 0, self.now, self.now, payload)
        return [decode_market_data(output) for _, output in outputs]

    def publish(self) -> dict[str, InstrumentUpdate]:
        records, self.unread = self.unread, []
        return apply_records(self.state, records)

    def order(self, side: int, quantity: int, price: int, time_in_force: int = DAY, min_qty: int = 0) -> int:
        """Enter a limit order for ALFA and return its position."""
        options = OrderOptions(min_qty) if min_qty else None
        order = new_order(
            f"C{self.next_position}",
            side,
            quantity=quantity,
            price=price,
            time_in_force=time_in_force,
            options=options,
            msg_seq_num=self.next_position,
        )
        self.put(STREAM, order)
        return self.next_position - 1

    def operator_cancel(self, position: int) -> None:
        self.put("operator", CancelOnBehalf(position, "jane", ""))

    def changes(self, depth: int = 0) -> list[tuple[Any, ...]]:
        """Publish, and return ALFA's level changes as (action, side, price, quantity, orders)."""
        update = self.publish().get("ALFA")
        changes = [] if update is None else update.level_changes(depth)
        return [(action.name, side.name, *astuple(level)) for action, side, level in changes]
