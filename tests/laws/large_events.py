"""The events that change many orders in one record, and a venue in memory that has every control on.

Each scenario builds a book of `size` orders, and returns the function that sequences the records to be measured.
"""

from collections import Counter, deque
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, nullcontext
from typing import Any

from exchange.hosting.decoders import DECODERS
from exchange.market_data.state import FULL_DEPTH, MarketState
from exchange.market_data.updates import apply_records
from exchange.matching.order_types import AT_THE_CLOSE, DAY, GOOD_TILL_DATE, LIMIT, MARKET, STOP_LIMIT
from exchange.records.codec import Payload, encode, encode_prefix
from exchange.records.ledger.operations import DefineAsset, Deposit, FreezeAccount, Submission
from exchange.records.trading.market_data import decode_market_data
from exchange.records.trading.operator_commands import InstrumentHalted, KillScope
from exchange.records.trading.order_entry import (
    OrderOptions,
    SelfTradeMode,
    SessionDisconnected,
    Side,
)
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reference_data import InstrumentDelisted, LimitSet
from exchange.records.trading.trade_tape import CommandRejected, InputRejected, OrderRejected
from exchange.runtime.times import SECOND_NS
from tests.kit.clearing_partition import START_TIME
from tests.kit.records import (
    day_end_at,
    instrument_set,
    kill_switch_set,
    mass_cancel,
    mass_status_request,
    new_order,
    participant_set,
    phase_set,
    rules_set,
    session_connected,
)

BUY, SELL = Side.BUY, Side.SELL
PRICE = 1_000_000
"""The last price, in ticks. A member's `max_notional` is one and a half lots at that price."""
_POSITION = 400_000
_HOUSE = "HOUSE"
_REJECTS = encode_prefix(OrderRejected), encode_prefix(CommandRejected), encode_prefix(InputRejected)
_DAY_NS = 86_400 * SECOND_NS

Event = Callable[[], object]
Scenario = Callable[["ControlledVenue", int], Event]


class ControlledVenue:
    """Every decoder and a reader of market data. Each record passes through all of them before the next.

    The members have credit checks, fees, quotas, `max_notional`, `max_position` and a price band. Each has a position
    against HOUSE, which has no `max_notional`: long if `is_contract`, and otherwise short. In a contract, every sale
    exceeds `max_notional` at its worst cost, and so has to claim a part of the position.
    """

    def __init__(self, members: int, is_contract: bool) -> None:
        self.members = [f"M{number}" for number in range(members)]
        self.is_contract = is_contract
        self.now = START_TIME
        self.measure: Callable[[str], AbstractContextManager[object]] = nullcontext
        """Surrounds the work of each kind of decoder, and that of the `reader`."""
        self.ends: Counter[tuple[str, str]] = Counter()
        self.rejects: list[bytes] = []
        self._positions: Counter[str] = Counter()
        self._market = MarketState("sym-1")
        self._decoders: dict[str, list[Any]] = {"sym-1": [], "clearing": [], "user-1": []}
        for spec in DECODERS:
            partition = "clearing" if spec.kind in ("transactor", "risk") else "sym-1"
            self._decoders[partition].append(spec.factory(partition))
        self.define(rules_set())
        self.put("refdata", DefineAsset("USD", 2), "clearing")
        self.put("refdata", LimitSet("records_per_s", 10**12))
        self.put("refdata", day_end_at(0))
        for name in (*self.members, _HOUSE):
            self.define(participant_set(name, credit_check=True))
            self.operate(Deposit(name, "USD", 10**18))
        self.list_instrument("ALFA")

    def list_instrument(self, symbol: str) -> None:
        """List an instrument, and give each member its position in it."""
        self.put("refdata", DefineAsset(symbol, 0), "clearing")
        self.change_instrument(symbol)
        for name in () if self.is_contract else (*self.members, _HOUSE):
            self.operate(Deposit(name, symbol, 10**12))
        for name in self.members:
            self.define(participant_set(name, credit_check=True))
            self.order(_HOUSE, SELL if self.is_contract else BUY, PRICE, _POSITION, symbol=symbol)
            self.order(name, BUY if self.is_contract else SELL, PRICE, _POSITION, symbol=symbol)
            self.define(participant_set(name, credit_check=True, max_notional="15000"))

    def change_instrument(self, symbol: str = "ALFA", **changes: Any) -> None:
        keys = {"maker_fee": "0.01", "taker_fee": "0.03", "max_position": "1000000000"}
        contract = {"cash_settled": True, "max_price": "100000"} if self.is_contract else {}
        self.define(instrument_set(symbol, price_band_bps=9_000, **keys | contract | changes))

    def define(self, record: Any) -> None:
        self.put("refdata", record, "clearing")
        self.put("refdata", record)

    def operate(self, operation: Any) -> None:
        self.put("operations/ledger", Submission(operation, "", "operator"), "clearing")

    def order(
        self, name: str, side: Side, price: int | None, lots: int = 1, time_in_force: int = DAY, symbol: str = "ALFA",
        **options: Any,
    ) -> None:  # fmt: skip
        order_type = STOP_LIMIT if "stop_price" in options else LIMIT if price else MARKET
        order = new_order(
            f"C{self._positions['sym-1']}",
            side,
            quantity=lots,
            price=price,
            symbol=symbol,
            order_type=order_type,
            time_in_force=time_in_force,
            options=OrderOptions(**options) if options else None,
        )
        self.send(name, order)

    def send(self, name: str, record: Any) -> None:
        self.put(f"orders/{name}/{name}-1", record)

    def take_turns(self, size: int) -> Iterator[tuple[int, str]]:
        """Yield the numbers below `size`, each with the member whose turn it is."""
        return ((number, self.members[number % len(self.members)]) for number in range(size))

    def set_phase(self, phase: TradingPhase) -> None:
        self.put("operator", phase_set(phase, symbol=None, why="test"))

    def tick(self, after_ns: int = SECOND_NS) -> None:
        self.now += after_ns
        self.put("clock", None)
        self.put("clock", None, "clearing")

    def put(self, stream: str, record: Any, partition: str = "sym-1") -> None:
        """Sequence a record, or a clock tick for None, and then all that follows from it."""
        runs = deque([((partition, stream), [b"" if record is None else encode(record)])])
        while runs:
            (partition, stream), payloads = runs.popleft()
            first, offset, now = self._positions[partition], self.ends[partition, stream], self.now
            self._positions[partition] += len(payloads)
            self.ends[partition, stream] += len(payloads)
            for decoder in (each for each in self._decoders[partition] if each.reads(stream)):
                outputs: dict[tuple[str, str], list[bytes]] = {}
                with self.measure(decoder.kind):
                    for at, payload in enumerate(payloads):
                        for destination, output in decoder.apply(first + at, stream, offset + at, now, now, payload):
                            outputs.setdefault(destination, []).append(output)
                runs += outputs.items()
            if stream == "tape":
                self.rejects += (each for each in payloads if each.startswith(_REJECTS))
            elif stream == "market-data":
                with self.measure("reader"):
                    for update in apply_records(self._market, map(decode_market_data, payloads)).values():
                        update.level_changes(FULL_DEPTH)
                        update.level_changes(10)


def rest_orders(venue: ControlledVenue, size: int, crossing: bool = False, **terms: Any) -> None:
    """Enter bids and offers in turn, with one price for each order."""
    for number, name in venue.take_turns(size // 2):
        distance = -number - 1 if crossing else number + 1
        venue.order(name, BUY, PRICE - distance, **terms)
        venue.order(name, SELL, PRICE + distance, **terms)


def uncross(venue: ControlledVenue, size: int) -> Event:
    venue.set_phase(TradingPhase.OPENING_AUCTION)
    rest_orders(venue, size, crossing=True)
    return lambda: venue.set_phase(TradingPhase.CONTINUOUS)


def collect_market_orders(venue: ControlledVenue, size: int) -> None:
    """Collect market orders that are within `max_notional` at the auction's price only because they close positions."""
    venue.set_phase(TradingPhase.OPENING_AUCTION)
    for _, name in venue.take_turns(size):
        venue.order(name, SELL if venue.is_contract else BUY, None)
    venue.order(_HOUSE, BUY if venue.is_contract else SELL, PRICE * 8 // 5, size + 10)
    venue.tick()


def uncross_market_orders(venue: ControlledVenue, size: int) -> Event:
    collect_market_orders(venue, size)
    return lambda: venue.set_phase(TradingPhase.CONTINUOUS)


def uncross_many_instruments(venue: ControlledVenue, size: int) -> Event:
    symbols = [f"S{number}" for number in range(size // 8)]
    for symbol in symbols:
        venue.list_instrument(symbol)
    venue.set_phase(TradingPhase.OPENING_AUCTION)
    for symbol in symbols:
        for _, name in venue.take_turns(8):
            venue.order(name, SELL if venue.is_contract else BUY, None, symbol=symbol)
        venue.order(_HOUSE, BUY if venue.is_contract else SELL, PRICE * 8 // 5, 8, symbol=symbol)
    venue.tick()
    return lambda: venue.set_phase(TradingPhase.CONTINUOUS)


def start_closing_auction(venue: ControlledVenue, size: int) -> Event:
    rest_orders(venue, size, time_in_force=AT_THE_CLOSE)
    return lambda: venue.set_phase(TradingPhase.CLOSING_AUCTION)


def sweep(venue: ControlledVenue, size: int) -> Event:
    rest_orders(venue, size)

    def event() -> None:
        venue.order(_HOUSE, BUY, PRICE + size, size // 2)
        venue.order(_HOUSE, SELL, None, size // 2)

    return event


def sweep_icebergs(venue: ControlledVenue, size: int) -> Event:
    for _ in range(size):
        venue.order(_HOUSE, SELL, PRICE, 2, max_floor=1)
    venue.define(participant_set("M0", credit_check=True))
    return lambda: venue.order("M0", BUY, PRICE, 2 * size)


def prevent_self_trades(venue: ControlledVenue, size: int) -> Event:
    for number in range(size):
        venue.order(_HOUSE, SELL, PRICE + number)
    return lambda: venue.order(_HOUSE, BUY, PRICE + size, self_trade_mode=SelfTradeMode.CANCEL_OLDEST)


def prevent_self_trades_in_call(venue: ControlledVenue, size: int) -> Event:
    venue.set_phase(TradingPhase.OPENING_AUCTION)
    return prevent_self_trades(venue, size)


def cascade_stops(venue: ControlledVenue, size: int) -> Event:
    for number, name in venue.take_turns(size // 2):
        venue.order(_HOUSE, BUY, PRICE - number - 1)
        venue.order(name, SELL, PRICE - size, stop_price=PRICE - number - 1)

    def event() -> None:
        venue.order("M0", SELL, PRICE - 1)
        for _ in range(size // 2_000):  # a record executes 1,000 stops
            venue.tick()

    return event


def expire(venue: ControlledVenue, size: int) -> Event:
    rest_orders(venue, size, time_in_force=GOOD_TILL_DATE, expire_time=venue.now + SECOND_NS)
    return venue.tick


def disconnect(venue: ControlledVenue, size: int) -> Event:
    for name in venue.members:
        venue.send(name, session_connected(gateway="gateway", cancels=True, good_till_cancel=True))
    rest_orders(venue, size)
    for name in venue.members:
        venue.send(name, SessionDisconnected(1, 1, 1, cancels=True))
    return venue.tick


def _on_book(act: Callable[[ControlledVenue], object]) -> Scenario:
    def build(venue: ControlledVenue, size: int) -> Event:
        rest_orders(venue, size)
        venue.tick()
        return lambda: act(venue)

    return build


def _for_each_member(act: Callable[[ControlledVenue, str], None]) -> Scenario:
    return _on_book(lambda venue: [act(venue, name) for name in venue.members])


def _kill(venue: ControlledVenue, scope: KillScope, name: str = "") -> None:
    venue.put("operator", kill_switch_set(scope, name, why="test"))


def _request_all(build: Callable[..., Payload]) -> Callable[[ControlledVenue, str], None]:
    return lambda venue, name: venue.send(name, build("ALL", whole_participant=True))


def _delist(venue: ControlledVenue) -> None:
    venue.put("refdata", InstrumentDelisted("ALFA", settlement_price="10000" if venue.is_contract else None))


LARGE_EVENTS: dict[str, Scenario] = {
    "uncross": uncross,
    "uncross of market orders": uncross_market_orders,
    "uncross of many instruments": uncross_many_instruments,
    "closing auction": start_closing_auction,
    "sweep": sweep,
    "icebergs": sweep_icebergs,
    "self-trade prevention": prevent_self_trades,
    "self-trade prevention in a call": prevent_self_trades_in_call,
    "stops": cascade_stops,
    "expiry": expire,
    "disconnect": disconnect,
    "day end": _on_book(lambda venue: venue.tick(_DAY_NS)),
    "venue kill switch": _on_book(lambda venue: _kill(venue, KillScope.VENUE)),
    "participant kill switch": _for_each_member(lambda venue, name: _kill(venue, KillScope.PARTICIPANT, name)),
    "mass cancel": _for_each_member(_request_all(mass_cancel)),
    "mass status": _for_each_member(_request_all(mass_status_request)),
    "freeze": _for_each_member(lambda venue, name: venue.operate(FreezeAccount(name))),
    "delisting": _on_book(_delist),
    "tick size": _on_book(lambda venue: venue.change_instrument(tick="0.05")),
}


def order_in_call(venue: ControlledVenue, size: int) -> Event:
    collect_market_orders(venue, size)

    def event() -> None:
        venue.order("M0", BUY, PRICE)
        venue.tick()

    return event


def order_past_own_orders(venue: ControlledVenue, size: int) -> Event:
    """Send a market order whose worst cost depends on the member's own offers, because it would cancel them."""
    for _ in range(size):
        venue.order("M0", SELL, PRICE + 1)
    venue.order(_HOUSE, SELL, PRICE, 2)

    def event() -> None:
        venue.order("M0", BUY, None, self_trade_mode=SelfTradeMode.CANCEL_OLDEST)

    event()  # the first builds indexes
    return event


def quote_in_call(venue: ControlledVenue, size: int) -> Event:
    """Bid in an auction, with self-trade prevention, below many of the member's own offers."""
    venue.set_phase(TradingPhase.OPENING_AUCTION)
    for number in range(size):
        venue.order(_HOUSE, SELL, PRICE + 1 + number)

    def event() -> None:
        venue.order(_HOUSE, BUY, PRICE, self_trade_mode=SelfTradeMode.CANCEL_OLDEST)

    event()  # the first builds indexes
    return event


def cancel_among_instruments(venue: ControlledVenue, size: int) -> Event:
    for number in range(size):
        venue.change_instrument(f"S{number}")
    rest_orders(venue, size)
    requests = (mass_cancel(name, whole_participant=True) for name in "AB")
    venue.send(_HOUSE, next(requests))  # the first builds indexes
    return lambda: venue.send(_HOUSE, next(requests))


SMALL_EVENTS: dict[str, Scenario] = {
    "order": _on_book(lambda venue: venue.order("M0", SELL, PRICE)),
    "order and tick in a call": order_in_call,
    "order past own orders": order_past_own_orders,
    "quote in a call": quote_in_call,
    "mass cancel without orders": cancel_among_instruments,
    "tick": _on_book(ControlledVenue.tick),
    "halt": _on_book(lambda venue: venue.put("operator", InstrumentHalted("ALFA", "jane", "test"))),
    "kill switch without orders": _on_book(lambda venue: _kill(venue, KillScope.PARTICIPANT, _HOUSE)),
}
