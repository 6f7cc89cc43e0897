"""The orders of the counterparty HOUSE in the real book, whose best prices are the quotes. Sans-I/O."""

from collections import defaultdict
from collections.abc import Iterator

from exchange.records.trading.entities import DEFAULT_SYMBOL_PARTITION, Units
from exchange.records.trading.order_entry import (
    CancelOrder,
    MassCancel,
    MassScope,
    MemberRequest,
    NewOrder,
    OrderAttributes,
    OrderType,
    Side,
    TimeInForce,
)
from exchange.records.trading.scripts import COUNTERPARTY, ReleaseRequest
from exchange.records.trading.trade_tape import MassCanceled, OrderRejected, OrderReport, Report
from exchange.records.trading.user_stream import FillAmended
from exchange.runtime.times import UtcNs
from ordinal.sandbox.orders.amounts import measure_units
from ordinal.sandbox.run_ids import new_id

QUOTE_SIZE = 1_000_000_000
"""The quantity on each side of a quote, unless the instrument's largest order is smaller."""
_QUOTE_PREFIX = "QUOTE-"
"""The ClOrdID prefix of the orders that make up a quote."""


class HouseBook:
    """The orders of HOUSE. They are rebuilt from its reports in the log, so the quotes survive a restart."""

    def __init__(self) -> None:
        self.changed_at: dict[str, UtcNs] = {}
        """By symbol, the time at which an order of HOUSE has last changed."""
        self._resting: defaultdict[str, dict[int, OrderReport]] = defaultdict(dict)
        """By symbol and position, the latest report of each order."""
        self._traded: dict[tuple[str, Side], OrderReport] = {}
        """By symbol and side, the latest report of each quote order that has traded and is not yet renewed."""

    def on_report(self, report: Report) -> None:
        """Apply one of HOUSE's reports."""
        if isinstance(report, MassCanceled):
            self._traded = {key: it for key, it in self._traded.items() if key[0] != report.symbol}
        elif isinstance(report, OrderRejected) and report.cl_ord_id.startswith(_QUOTE_PREFIX):
            self._traded.pop((report.symbol, Side(report.side)), None)
        elif isinstance(report, OrderReport) and report.attributes.time_in_force == TimeInForce.GOOD_TILL_CANCEL:
            self._on_order_report(report)  # only GTC: the HOUSE side of a scripted fill is an IOC order

    def _on_order_report(self, report: OrderReport) -> None:
        attributes = report.attributes
        orders, key = self._resting[attributes.symbol], (attributes.symbol, attributes.side)
        if isinstance(report, FillAmended):
            return  # it neither reopens an order nor changes its price
        self.changed_at[attributes.symbol] = report.transact_time
        if report.leaves_qty:
            orders[report.order_position] = report
        else:
            orders.pop(report.order_position, None)
        if report.cl_ord_id.startswith(_QUOTE_PREFIX):
            if report.cum_qty and report.cum_qty + report.leaves_qty == attributes.quantity:
                self._traded[key] = report
            else:
                self._traded.pop(key, None)

    def find_best(self, symbol: str, side: Side) -> OrderReport | None:
        """Return the order with the best price on a side."""
        orders = [it for it in self._resting.get(symbol, {}).values() if it.attributes.side == side]
        if traded := self._traded.get((symbol, side)):
            orders.append(traded)
        return (max if side == Side.BUY else min)(orders, key=lambda it: it.attributes.price or 0, default=None)

    def find_price(self, symbol: str, is_buy: bool) -> int | None:
        """Return the price for a market order: the ask for a buy, the bid for a sell, or else the only side quoted."""
        bid, ask = self.find_best(symbol, Side.BUY), self.find_best(symbol, Side.SELL)
        best = (ask or bid) if is_buy else (bid or ask)
        return None if best is None else (best.attributes.price or 0) * measure_units(best.units)[0]

    def plan_renewals(self) -> Iterator[ReleaseRequest]:
        """Yield the records that restore the full size of each quote that has traded."""
        for (symbol, side), report in self._traded.items():
            if report.leaves_qty:
                yield _release(
                    CancelOrder(
                        sequence_index=0,
                        msg_seq_num=0,
                        route=b"",
                        cl_ord_id=_create_id(),
                        orig_cl_ord_id=report.cl_ord_id,
                        order_position=None,
                        symbol=symbol,
                        side=side,
                    )
                )
            yield _release(
                NewOrder(
                    sequence_index=0,
                    msg_seq_num=0,
                    route=b"",
                    cl_ord_id=_create_id(_QUOTE_PREFIX),
                    attributes=report.attributes,
                    units=report.units,
                )
            )


def build_order(symbol: str, side: Side, lots: int, ticks: int, units: Units, is_quote: bool) -> ReleaseRequest:
    """Return the record that enters a GTC limit order of HOUSE."""
    attributes = OrderAttributes(
        account=None,
        symbol=symbol,
        side=side,
        order_type=OrderType.LIMIT,
        time_in_force=TimeInForce.GOOD_TILL_CANCEL,
        quantity=lots,
        price=ticks,
    )
    return _release(
        NewOrder(
            sequence_index=0,
            msg_seq_num=0,
            route=b"",
            cl_ord_id=_create_id(_QUOTE_PREFIX if is_quote else ""),
            attributes=attributes,
            units=units,
        )
    )


def build_withdrawal(symbol: str) -> ReleaseRequest:
    """Return the record that cancels all orders of HOUSE in an instrument."""
    targets = (DEFAULT_SYMBOL_PARTITION,)
    return _release(
        MassCancel(
            sequence_index=0,
            msg_seq_num=0,
            route=b"",
            request_id=_create_id(),
            scope=MassScope.SYMBOL,
            symbol=symbol,
            side=None,
            whole_participant=True,
            targets=targets,
        )
    )


def _release(request: MemberRequest) -> ReleaseRequest:
    return ReleaseRequest(
        participant=COUNTERPARTY,
        order_position=None,
        overrides=b"",
        status=None,
        session=COUNTERPARTY,
        held=None,
        request=request,
    )


def _create_id(prefix: str = "") -> str:
    return prefix + new_id().decode()
