"""A CreditVenue with collateralized contracts, which can move between its partitions."""

import random
from collections.abc import Callable, Collection
from functools import partial

from exchange.ledger.state import LedgerState
from exchange.records.codec import Payload
from exchange.records.ledger.operations import (
    DefineAsset,
    Deposit,
    FreezeAccount,
    Operation,
    UnfreezeAccount,
    Withdrawal,
)
from exchange.records.ledger.transactions import Transaction, decode_transaction
from exchange.records.trading.entities import Units
from exchange.records.trading.operator_commands import InstrumentResumed
from exchange.records.trading.order_entry import (
    NewOrder,
    OrderOptions,
    SelfTradeMode,
)
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reference_data import InstrumentDelisted, InstrumentSet, LimitSet
from exchange.records.trading.trade_tape import (
    CommandRejected,
    OrderCanceled,
    OrderRejected,
    ReplaceRejected,
    Trade,
    decode_tape,
)
from tests.exchange.ledger.risk.credit_venue import SYMBOL_PARTITIONS, CreditVenue
from tests.kit.records import (
    amend_trade,
    cancel_order,
    instrument_set,
    new_order,
    phase_set,
    replace_order,
)
from tests.kit.symbol_partition import BUY, SELL

MEMBERS = ("DUNE", "ECHO", "FORD")
CENTS: Units = (1, 2, 1, 0)
CONTRACTS = {
    "RAIN": ((5, 2, 1, 0), {"max_price": "1", "maker_fee": "-1.5", "taker_fee": "7.3", "max_position": "12"}),
    "MIST": ((25, 3, 1, 1), {"max_price": "0.5", "taker_fee": "20", "price_protection": "0.1"}),
    "BAND": ((1, 1, 1, 0), {"max_price": "2", "price_band": "30", "volatility_auction_s": 2}),
}
"""Each has 20 ticks. A lot of MIST costs a fraction of a cent, and its fees are mostly carried."""


class ContractVenue(CreditVenue):
    """The MEMBERS are credit-checked and have no funds. A contract is listed in sym-1 until it moves."""

    def __init__(self) -> None:
        super().__init__()
        self.listings: dict[str, InstrumentSet] = {}
        self.homes: dict[str, str] = {}
        self._read = dict.fromkeys(SYMBOL_PARTITIONS, 0)
        self.set_participant("FORD", credit_check=True)
        for name in self.logs:
            self.put(name, "refdata", LimitSet("remembered_trades", 10_000))

    @property
    def state(self) -> LedgerState:
        return self.stages["transactor:clearing"].decoder.ledger.state

    def list_contract(self, symbol: str, units: Units = CENTS, **keys: object) -> None:
        """List a contract that pays up to 1 USD, or change it."""
        listing = instrument_set(symbol, units, **{"cash_settled": True, "max_price": "1", **keys})
        if symbol not in self.listings:
            self.put("clearing", "refdata", DefineAsset(symbol, units[3]))
            self.put("clearing", "refdata", listing)
        self.listings[symbol] = listing
        self.put(self.homes.setdefault(symbol, "sym-1"), "refdata", listing)

    def move(self, symbol: str) -> None:
        """Move a contract to the other partition, as the operator service does. Only the old matcher runs meanwhile."""
        source = self.homes[symbol]
        (target,) = set(SYMBOL_PARTITIONS) - {source}
        self.put(source, "refdata", InstrumentDelisted(symbol, moved_to=target))
        self.homes[symbol] = target
        self.carry_positions(symbol, source)
        self.put(target, "refdata", InstrumentSet(self.listings[symbol].instrument, halted=True))
        self.put(target, "operator", InstrumentResumed(symbol, "ada", ""))
        for log in self.logs.values():
            log.durable = len(log.records)

    def carry_positions(self, symbol: str, source: str) -> None:
        matcher = self.stages[f"matcher:{source}"]
        matcher.read()
        self.put(self.homes[symbol], "moved-orders", matcher.decoder.export_positions(symbol))

    def settle(self, symbol: str, price: str) -> None:
        self.put(self.homes[symbol], "refdata", InstrumentDelisted(symbol, settlement_price=price))

    def request(self, participant: str, symbol: str, build: Callable[..., Payload], **fields: object) -> Payload:
        if symbol not in self.homes:
            return super().request(participant, symbol, build, **fields)
        self.requests += 1
        record = build(f"C{self.requests}", symbol=symbol, msg_seq_num=self.requests, **fields)
        self.put(self.homes[symbol], f"orders/{participant}/{participant}-1", record)
        return record

    def send(
        self,
        member: str,
        side: int,
        lots: int,
        price: int | None,
        lifetime: int = 0,
        symbol: str = "RAIN",
        **options: int,
    ) -> NewOrder:
        """Sequence a limit or market order in a contract. With `stop_price` it is a stop order."""
        order_type = (1 if price is None else 2) + (2 if "stop_price" in options else 0)
        named = OrderOptions(**options) if options else None
        order = self.request(
            member,
            symbol,
            new_order,
            side=side,
            quantity=lots,
            price=price,
            order_type=order_type,
            time_in_force=lifetime,
            options=named,
            units=self.listings[symbol].instrument.units,
        )
        self.orders.append((member, order))
        return order

    def list_trades(self, partition: str = "sym-1") -> list[Trade]:
        return [it for it in map(decode_tape, self.logs[partition].streams["tape"]) if isinstance(it, Trade)]

    def amend(
        self, trade: Trade, price: str | None = None, quantity: str | None = "0", partition: str = "sym-1"
    ) -> None:
        command = amend_trade(trade.cause, trade_number=trade.number, price=price, quantity=quantity, who="ada")
        self.put(partition, "operator", command)

    def execute(self, operation: Operation) -> str:
        """Submit an operation, and return the name of its status."""
        self.submit(operation)
        self.run()
        return [each for each in self.list_transactions() if each.source == "operations/ledger"][-1].status.name

    def list_transactions(self) -> list[Transaction]:
        return [*map(decode_transaction, self.logs["clearing"].streams["transactions"])]

    def list_alerts(self) -> list[str]:
        return [f"{it.account}: {it.text}" for each in self.list_transactions() for it in each.details.alerts]

    def read_cash(self, member: str) -> tuple[int, int]:
        """Return a member's total and held cents."""
        return self.state.accounts[member].balances.get("USD", (0, 0))

    def read_reports(self, stopped: Collection[str] = ()) -> list[str]:
        """Run, and describe the rejects, cancels and trades since the last call."""
        self.run(stopped)
        reports = []
        for partition, start in self._read.items():
            payloads = self.logs[partition].streams["tape"]
            self._read[partition] = len(payloads)
            for record in map(decode_tape, payloads[start:]):
                if isinstance(record, OrderRejected | ReplaceRejected | CommandRejected):
                    reports.append(f"{record.reject_reason.name}: {record.detail}")
                elif isinstance(record, OrderCanceled):
                    reports.append(f"canceled: {record.reason.name}")
                elif isinstance(record, Trade):
                    reports.append(f"{record.quantity} at {record.price}")
        return reports


def put_random_order(venue: ContractVenue, choice: random.Random, member: str, symbol: str) -> None:
    side, lots, price = choice.choice((BUY, SELL)), choice.randrange(1, 9), choice.randrange(1, 22)
    options = choice.choice((
        *[{}] * 6, {"stop_price": choice.randrange(1, 21)}, {"max_floor": 1}, {"min_qty": 2},
        {"self_trade_mode": choice.choice(list(SelfTradeMode))},
    ))  # fmt: skip
    venue.send(
        member, side, lots, choice.choice((None, price, price)), choice.choice((0, 0, 0, 3, 4)), symbol, **options
    )


def put_random_input(venue: ContractVenue, choice: random.Random) -> None:
    """Sequence a request, an operation, a command or a tick. Cash is scarce."""
    draw, member, symbol = choice.random(), choice.choice(MEMBERS), choice.choice(tuple(CONTRACTS))
    if draw < 0.55:
        put_random_order(venue, choice, member, symbol)
    elif draw < 0.7 and venue.orders:
        owner, order = choice.choice(venue.orders[-8:])
        symbol, side = order.attributes.symbol, order.attributes.side
        replace = partial(
            replace_order, quantity=choice.randrange(1, 9), price=choice.randrange(1, 21), units=order.units
        )
        build = choice.choice((cancel_order, replace, replace))
        venue.request(owner, symbol, build, orig_cl_ord_id=order.cl_ord_id, side=side)
    elif draw < 0.78:
        venue.submit(Deposit(member, "USD", choice.randrange(1, 600)))
    elif draw < 0.9:
        venue.submit(Withdrawal(member, "USD", choice.randrange(1, choice.choice((5, 50, 500)))))
    elif draw < 0.92:
        venue.submit(choice.choice((FreezeAccount, UnfreezeAccount, UnfreezeAccount, UnfreezeAccount))(member))
    elif draw < 0.95:
        phase = choice.choice((TradingPhase.REOPENING_AUCTION, TradingPhase.CONTINUOUS, TradingPhase.CONTINUOUS))
        venue.put(venue.homes[symbol], "operator", phase_set(phase, symbol=symbol, who="ada"))
    else:
        venue.tick(1)
