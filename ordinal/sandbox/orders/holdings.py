"""Sums each participant's fills into positions, because a sandbox has no ledger to book them. Sans-I/O."""

from collections import Counter, defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field

from exchange.ledger.holdings import RESTATABLE_TRADES, Cost, Holding, Lot
from exchange.records.amounts import to_exact
from exchange.records.trading.entities import Instrument
from exchange.records.trading.fees import compute_fee
from exchange.records.trading.order_entry import BOOK_SIDES, Side
from exchange.records.trading.user_stream import Fill, FillAmended


@dataclass(slots=True)
class _Traded:
    """A participant's fills in one instrument. `fees` are by asset, and `lots` give the average price."""

    bought: int = 0
    paid: int = 0
    fees: Counter[str] = field(default_factory=Counter)
    lots: Holding = field(default_factory=Holding)

    def add(self, report: Fill | FillAmended, lots: int, ticks: int, sign: int) -> None:
        tick, tick_decimals, lot, lot_decimals = report.units
        bought = sign * lots * lot if BOOK_SIDES[report.attributes.side] == Side.BUY else -sign * lots * lot
        self.bought += to_exact(bought, lot_decimals)
        self.paid += to_exact(bought * ticks * tick, lot_decimals + tick_decimals)
        if (fee := report.fee) is not None:
            amount = compute_fee(fee.rate, ticks, lots, report.units, fee.asset, fee.decimals).amount
            self.fees[fee.asset] += sign * to_exact(int(amount), fee.decimals)


class Holdings:
    """The holdings of all participants. All amounts are fixed-point integers, as `to_exact` returns them."""

    def __init__(self) -> None:
        self._traded: defaultdict[str, defaultdict[str, _Traded]] = defaultdict(lambda: defaultdict(_Traded))
        """By participant and symbol."""

    def book(self, report: Fill | FillAmended) -> None:
        """Apply a fill, a correction or a bust."""
        traded = self._traded[report.participant][report.attributes.symbol]
        before, recent = traded.bought, traded.lots.recent
        if isinstance(report, Fill):
            cause, ticks = report.cause, report.last_px
            traded.add(report, report.last_qty, ticks, 1)
        else:
            cause, ticks = report.trade_cause, report.price
            traded.add(report, report.old_quantity, report.old_price, -1)
            traded.add(report, report.quantity, ticks, 1)
        tick, tick_decimals, _, _ = report.units
        lot = Lot(
            stream="",
            cause=cause,
            number=report.trade_number,
            quantity=traded.bought - before,
            price=ticks * tick,
            price_decimals=tick_decimals,
            quote="",
        )
        is_second_side = bool(recent) and (recent[-1].cause, recent[-1].number) == (lot.cause, lot.number)
        if is_second_side or isinstance(report, FillAmended):  # the two sides of a self-trade cancel out
            traded.lots.restate(lot)
            return
        recent.append(lot)
        if len(recent) == 2 * RESTATABLE_TRADES:
            traded.lots.forget_older()

    def sum_positions(
        self, participant: str, instruments: Mapping[str, Instrument]
    ) -> dict[str, tuple[Cost, Counter[str]]]:
        """Return a participant's positions by base asset, each as its cost and its net flow in each asset."""
        positions: dict[str, tuple[Cost, Counter[str]]] = {}
        for symbol, traded in self._traded.get(participant, {}).items():
            base, quote = instruments[symbol].base_asset, instruments[symbol].quote_asset
            found = traded.lots.earlier.add(traded.lots.recent)
            cost, flows = Cost(found.quantity, found.price, quote), Counter({base: traded.bought})
            flows[quote] -= traded.paid
            flows.subtract(traded.fees)
            # Several instruments have this base asset. The order of their trades is unknown, so there is no average
            # price.
            if base in positions:
                flows.update(positions[base][1])
                cost = Cost(flows[base])
            positions[base] = cost, flows
        return positions
