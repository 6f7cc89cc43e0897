"""A test harness that feeds requests to a matcher one at a time and returns the decoded tape records."""

from collections import Counter
from collections.abc import Sequence
from fractions import Fraction
from typing import Any

from exchange.matching.matcher import Matcher
from exchange.matching.order_book import Order
from exchange.records.amounts import pack_amount, to_exact
from exchange.records.codec import encode
from exchange.records.positions import Outputs, Record
from exchange.records.trading.entities import Units
from exchange.records.trading.operator_commands import CancelOnBehalf, InstrumentHalted, InstrumentResumed
from exchange.records.trading.order_entry import (
    MassCancel,
    MassScope,
    order_stream,
)
from exchange.records.trading.reference_data import LimitSet
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.rules import LATEST_RULES, RULES
from exchange.records.trading.trade_tape import BandSet, BudgetReported, Trade, decode_tape
from tests.kit.decoders import decode_snapshot, encode_snapshot
from tests.kit.records import (
    UNITS,
    cancel_order,
    grant_budget,
    instrument_set,
    new_order,
    order_attributes,
    participant_set,
    replace_order,
    revoke_budget,
    status_request,
)

BUY, SELL = 1, 2
MARKET, LIMIT = 1, 2
DAY, GTC, IOC, FOK = 0, 1, 3, 4
SEQ_INDEX = 7
TARGETS = ("sym-1", "sym-2")


def time_of(position: int) -> int:
    """Return the sequencing time that tests assign to a position."""
    return 1_750_000_000_000_000_000 + 1_000 * position


class EmptyPartition:
    """A matcher with no reference data. Time advances by 1 µs per record, plus `time_offset`."""

    def __init__(self) -> None:
        self.matcher = Matcher("sym-1")
        self.next_position = 0
        self.time_offset = 0
        """Nanoseconds added to `time_of`."""
        self.delay = 0
        """Nanoseconds from the event time of a record to its sequencing."""
        self.reports: list[Any] = []
        """The budget reports that the last `put` has caused."""
        self.bands: list[BandSet] = []
        """The price bands that the last `put` has published."""
        self._stream_ends: Counter[str] = Counter()
        self.set_rules(LATEST_RULES)

    def set_rules(self, rules: int) -> None:
        """Select the rules without using a position."""
        self.matcher.apply(self.next_position, "refdata", 0, self.now, self.now, encode(LimitSet(RULES, rules)))

    @property
    def now(self) -> int:
        """The sequencing time of the next record."""
        return time_of(self.next_position) + self.time_offset

    def put_bytes(self, stream: str, payload: bytes) -> Outputs:
        """Sequence one payload and return the raw outputs."""
        record = Record(self.next_position, stream, self._stream_ends[stream], self.now - self.delay, self.now, payload)
        self.next_position += 1
        self._stream_ends[stream] += 1
        return self.matcher.apply(*record)

    def put(self, stream: str, request: Sequence[Any] | None) -> list[Any]:
        """Sequence one record (None for a clock tick) and return its tape records, except budgets and bands."""
        outputs = self.put_bytes(stream, b"" if request is None else encode(request))
        outputs = [output for output in outputs if output[0] != ("sym-1", "heartbeat")]
        records = [decode_tape(payload) for _, payload in outputs]
        assert outputs == [(("sym-1", "tape"), encode(record)) for record in records]
        self.reports = [record.report for record in records if isinstance(record, BudgetReported)]
        self.bands = [record for record in records if isinstance(record, BandSet)]
        return [record for record in records if not isinstance(record, BudgetReported | BandSet)]

    def restart(self) -> None:
        """Check the matcher's invariants, and replace it with one restored from a snapshot."""
        violation = self.matcher.find_violation()
        assert violation is None, violation
        snapshot = encode_snapshot(self.matcher.snapshot())
        self.matcher = Matcher("sym-1")
        self.matcher.restore(decode_snapshot(snapshot))
        assert encode_snapshot(self.matcher.snapshot()) == snapshot


class SymbolPartition(EmptyPartition):
    """ALFA and BETA trade; ACME, BOLT and CRUX are participants."""

    def __init__(
        self, max_order_qty: int = 1_000_000, remembered_orders: int | None = None, price_band: int | None = None
    ) -> None:
        super().__init__()
        for symbol in ("ALFA", "BETA"):
            self.put("refdata", instrument_set(symbol, UNITS, max_order_qty, price_band_bps=price_band))
        for participant in ("ACME", "BOLT", "CRUX"):
            self.put("refdata", participant_set(participant))
        if remembered_orders is not None:
            self.put("refdata", LimitSet("remembered_orders", remembered_orders))

    def order(
        self,
        session: str,
        cl_ord_id: str,
        side: int,
        quantity: int,
        price: int | None,
        *,
        symbol: str = "ALFA",
        order_type: int = LIMIT,
        time_in_force: int = DAY,
        account: str | None = None,
    ) -> list[Any]:
        """Send a NewOrder from a session such as ACME-1; its MsgSeqNum is its position."""
        request = new_order(
            cl_ord_id,
            side,
            quantity=quantity,
            price=price,
            symbol=symbol,
            order_type=order_type,
            time_in_force=time_in_force,
            account=account,
            units=self._find_units(symbol),
            sequence_index=SEQ_INDEX,
            msg_seq_num=self.next_position,
        )
        return self.put(order_stream(session.split("-")[0], session), request)

    def cancel(
        self,
        session: str,
        cl_ord_id: str,
        orig_cl_ord_id: str,
        side: int,
        *,
        order_position: int | None = None,
        symbol: str = "ALFA",
    ) -> list[Any]:
        """Send a CancelOrder from a session such as ACME-1."""
        request = cancel_order(
            cl_ord_id,
            orig_cl_ord_id=orig_cl_ord_id,
            order_position=order_position,
            symbol=symbol,
            side=side,
            sequence_index=SEQ_INDEX,
            msg_seq_num=self.next_position,
        )
        return self.put(order_stream(session.split("-")[0], session), request)

    def replace(
        self,
        session: str,
        cl_ord_id: str,
        orig_cl_ord_id: str,
        side: int,
        quantity: int,
        price: int | None,
        *,
        order_position: int | None = None,
        symbol: str = "ALFA",
        order_type: int = LIMIT,
        time_in_force: int | None = None,
        account: str | None = None,
    ) -> list[Any]:
        """Send a ReplaceOrder from a session such as ACME-1."""
        request = replace_order(
            cl_ord_id,
            orig_cl_ord_id=orig_cl_ord_id,
            order_position=order_position,
            symbol=symbol,
            side=side,
            quantity=quantity,
            price=price,
            order_type=order_type,
            time_in_force=time_in_force,
            account=account,
            units=self._find_units(symbol),
            sequence_index=SEQ_INDEX,
            msg_seq_num=self.next_position,
        )
        return self.put(order_stream(session.split("-")[0], session), request)

    def status(self, session: str, cl_ord_id: str, side: int, *, order_position: int | None = None) -> Any:
        """Send a StatusRequest from a session such as ACME-1 and return the response."""
        request = status_request(
            cl_ord_id,
            request_id="Q",
            order_position=order_position,
            side=side,
            sequence_index=SEQ_INDEX,
            msg_seq_num=self.next_position,
        )
        (response,) = self.put(order_stream(session.split("-")[0], session), request)
        return response

    def halt(self, symbol: str = "ALFA") -> Any:
        """Halt an instrument and return the tape record."""
        return self.put("operator", InstrumentHalted(symbol, "jane", "news"))[0]

    def resume(self, symbol: str = "ALFA") -> Any:
        """Resume an instrument and return the tape record."""
        return self.put("operator", InstrumentResumed(symbol, "jane", "news"))[0]

    def cancel_on_behalf(self, order_position: int) -> Any:
        """Cancel an order as the operator and return the tape record."""
        return self.put("operator", CancelOnBehalf(order_position, "jane", "by phone"))[0]

    def tick(self) -> list[Any]:
        """Sequence a clock tick."""
        return self.put("clock", None)

    def book(self, symbol: str = "ALFA") -> tuple[list[tuple[str, int, int]], list[tuple[str, int, int]]]:
        """Return the bids and asks in priority order, as (ClOrdID, price, leaves)."""
        sides = self.matcher.instruments[symbol].book
        bids, asks = (
            [(order.cl_ord_id, order.price, order.leaves) for order in side.orders()]
            for side in (sides.bids, sides.asks)
        )
        return bids, asks

    def _find_units(self, symbol: str) -> Units:
        return self.matcher.instruments[symbol].units if symbol in self.matcher.instruments else UNITS


def trades(records: Sequence[Any]) -> list[tuple[str, str, int, int]]:
    """Return (maker ClOrdID, taker ClOrdID, price, quantity) for each trade."""
    return [
        (record.maker.cl_ord_id, record.taker.cl_ord_id, record.price, record.quantity)
        for record in records
        if isinstance(record, Trade)
    ]


def outcomes(records: Sequence[Any]) -> list[str]:
    """Return the class name of each record."""
    return [type(record).__name__ for record in records]


def reject_of(record: Any) -> tuple[int, str]:
    """Return the reason and detail of a reject."""
    return record.reject_reason, record.detail


def make_order(cl_ord_id: str, price: int, quantity: int, position: int = 0) -> Order:
    """Build an order for tests of the book and the ClOrdID history, which ignore its other attributes."""
    return Order(
        "ACME",
        "ACME-1",
        route=b"",
        position=position,
        cl_ord_id=cl_ord_id,
        attributes=order_attributes(BUY, quantity=quantity, price=price),
    )


SCALES = {"USD": 2, "ALFA": 0, "BETA": 0}


def exact(amount: int, asset: str = "USD") -> int | str:
    """Convert minor units to the exact amount in a credit record."""
    return pack_amount(to_exact(amount, SCALES[asset]))


class CreditPartition(SymbolPartition):
    """DUNE is credit-checked, with budgets of 100.00 USD and 10 ALFA. The matcher is restored after every record."""

    def __init__(self, price_band: int | None = None) -> None:
        super().__init__(price_band=price_band)
        self.put("refdata", participant_set("DUNE", credit_check=True))
        self.grant(10_000)
        self.grant(10, "ALFA")

    def put(self, stream: str, request: Any) -> list[Any]:
        records = super().put(stream, request)
        self.restart()
        return records

    def grant(self, amount: int, asset: str = "USD", request: int | None = None, **flags: bool) -> list[Any]:
        """Grant DUNE minor units, by default for a request that the previous record has caused."""
        request = self.next_position - 1 if request is None else request
        grant = grant_budget(
            "DUNE", amount=exact(amount, asset), asset=asset, scale=SCALES[asset], request=request, **flags
        )
        return self.put("credit", grant)

    def revoke(self, amount: int) -> list[Any]:
        """Take cents from DUNE's budget."""
        return self.put("credit", revoke_budget("DUNE", amount=exact(amount, "USD"), request=self.next_position - 1))

    def refuse(self, asset: str = "USD") -> list[Any]:
        """Respond that DUNE has no further funds."""
        return self.grant(0, asset, is_short=True)

    def budget(self, asset: str = "USD") -> tuple[Fraction, Fraction]:
        """Return DUNE's budget and the part that is reserved, in minor units."""
        budget, unit = self.matcher._market.credit["DUNE"].budgets[asset], to_exact(1, SCALES[asset])
        return Fraction(budget.amount, unit), Fraction(budget.reserved, unit)


def shortfall(records: list[Any]) -> str:
    (reject,) = records
    assert reject.reject_reason is RejectReason.INSUFFICIENT_CREDIT
    return reject.detail


class MassRequestPartition(SymbolPartition):
    """A partition with helpers for mass requests."""

    def send(
        self, make: Any, session: str, request_id: str, symbol: str | None = None, side: int | None = None,
        whole_participant: bool = False, reject_reason: RejectReason | None = None, detail: str = "",
    ) -> list[Any]:  # fmt: skip
        request = make(
            sequence_index=SEQ_INDEX,
            msg_seq_num=self.next_position,
            route=b"",
            request_id=request_id,
            scope=MassScope.ALL if symbol is None else MassScope.SYMBOL,
            symbol=symbol,
            side=side,
            whole_participant=whole_participant,
            targets=TARGETS,
            reject_reason=reject_reason,
            detail=detail,
        )
        return self.put(order_stream(session.split("-")[0], session), request)

    def canceled(self, session: str, request_id: str, **filters: Any) -> list[str]:
        """Send a mass cancel, check the reported count and return the canceled ClOrdIDs."""
        *orders, response = self.send(MassCancel, session, request_id, **filters)
        assert response.reject_reason is None
        assert response.orders == len(orders)
        return [order.cl_ord_id for order in orders]
