"""Checks that the tape states each fee at the rate that was in force at the fill, rounded towards zero to a cent.

The trades checker compares these fees with the members' reports, and the balances checker with the ledger.
"""

from fractions import Fraction
from math import trunc

from ordinal.exchange.records.trading.trade_tape import Trade, TradeAmended
from tests.simulation.checkers.evidence import Evidence
from tests.simulation.checkers.payments import Terms, read_fee, read_value


def check(evidence: Evidence) -> None:
    """Raise AssertionError for the first wrong fee."""
    for partition in evidence.symbol_partitions():
        terms = Terms()
        rates: dict[tuple[int, int], tuple[Fraction, Fraction]] = {}
        for _, record in evidence.list_events(partition):
            terms.apply(record)
            if isinstance(record, Trade):
                rates[record.cause, record.number] = _find_rates(terms, record)
                _check_fees(record, rates[record.cause, record.number])
            elif isinstance(record, TradeAmended) and record.quantity:
                _check_fees(record, rates[record.trade_cause, record.trade_number])


def _find_rates(terms: Terms, trade: Trade) -> tuple[Fraction, Fraction]:
    maker, taker = (terms.find_rates(half.participant, trade.symbol) for half in (trade.maker, trade.taker))
    return (max(maker[0], Fraction()), max(taker[0], Fraction())) if trade.is_auction else (maker[0], taker[1])


def _check_fees(trade: Trade | TradeAmended, rates: tuple[Fraction, Fraction]) -> None:
    for half, rate in zip((trade.maker, trade.taker), rates, strict=True):
        cents = trunc(100 * rate * read_value(trade))
        assert 100 * read_fee(half) == cents, f"the fee of {half.participant} must be {cents} cents: {trade}"
