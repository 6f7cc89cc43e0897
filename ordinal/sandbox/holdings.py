"""What each participant's fills add up to. A sandbox has no ledger that would book them. Sans-I/O."""

from collections import Counter, defaultdict
from collections.abc import Mapping

from ordinal.exchange.records.amounts import to_exact
from ordinal.exchange.records.trading.entities import Instrument
from ordinal.exchange.records.trading.fees import compute_fee
from ordinal.exchange.records.trading.order_entry import BOOK_SIDES, Side
from ordinal.exchange.records.trading.user_feed import Fill, FillAmended


class Holdings:
    """Amounts are exact, as `to_exact` gives them. Each counter is by symbol, and `_fees` by asset."""

    def __init__(self) -> None:
        self._bought: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self._paid: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self._fees: defaultdict[str, Counter[str]] = defaultdict(Counter)

    def book(self, report: Fill | FillAmended) -> None:
        """Apply a fill, a correction or a bust."""
        if isinstance(report, Fill):
            self._add(report, report.last_qty, report.last_px, 1)
        else:
            self._add(report, report.old_quantity, report.old_price, -1)
            self._add(report, report.quantity, report.price, 1)

    def _add(self, report: Fill | FillAmended, lots: int, ticks: int, sign: int) -> None:
        tick, tick_decimals, lot, lot_decimals = report.units
        participant, symbol = report.participant, report.attributes.symbol
        bought = sign * lots * lot if BOOK_SIDES[report.attributes.side] == Side.BUY else -sign * lots * lot
        self._bought[participant][symbol] += to_exact(bought, lot_decimals)
        self._paid[participant][symbol] += to_exact(bought * ticks * tick, lot_decimals + tick_decimals)
        if (fee := report.fee) is not None:
            amount = compute_fee(fee.rate, ticks, lots, report.units, fee.asset, fee.decimals).amount
            self._fees[participant][fee.asset] += sign * to_exact(int(amount), fee.decimals)

    def sum_assets(self, participant: str, instruments: Mapping[str, Instrument]) -> Counter[str]:
        """Return the amount of each asset that a participant has gained by trading."""
        totals: Counter[str] = Counter()
        for symbol, bought in self._bought.get(participant, Counter()).items():
            totals[instruments[symbol].base_asset] += bought
            totals[instruments[symbol].quote_asset] -= self._paid[participant][symbol]
        totals.subtract(self._fees.get(participant, Counter()))
        return totals
