"""Checks that the tape states each fee at the rate that was in force at the fill, rounded towards zero to a cent.

Fees below a cent are carried forward, and never charged before they add up to one. Only a checked buyer can pay late.
The trades checker compares these fees with the members' reports, and the balances checker with the ledger.
"""

from collections import defaultdict
from fractions import Fraction
from math import trunc

from ordinal.exchange.records.trading.order_entry import Side
from ordinal.exchange.records.trading.trade_tape import Trade, TradeAmended
from tests.simulation.checkers.evidence import Evidence
from tests.simulation.checkers.payments import Terms, read_fee, read_value


def check(evidence: Evidence) -> None:
    """Raise AssertionError for the first wrong fee."""
    for partition in evidence.symbol_partitions():
        terms, carried = Terms(), defaultdict[str, Fraction](Fraction)
        rates: dict[tuple[int, int], tuple[Fraction, Fraction]] = {}
        for _, record in evidence.list_events(partition):
            terms.apply(record)
            if isinstance(record, Trade):
                rates[record.cause, record.number] = _find_rates(terms, record)
                _check_trade(terms, record, rates[record.cause, record.number], carried)
            elif isinstance(record, TradeAmended) and record.quantity:
                _check_fees(record, rates[record.trade_cause, record.trade_number])


def _find_rates(terms: Terms, trade: Trade) -> tuple[Fraction, Fraction]:
    maker, taker = (terms.find_rates(half.participant, trade.symbol) for half in (trade.maker, trade.taker))
    return (max(maker[0], Fraction()), max(taker[0], Fraction())) if trade.is_auction else (maker[0], taker[1])


def _check_trade(terms: Terms, trade: Trade, rates: tuple[Fraction, Fraction], carried: dict[str, Fraction]) -> None:
    for half, rate in zip((trade.maker, trade.taker), rates, strict=True):
        name, exact, paid = half.participant, 100 * rate * read_value(trade), 100 * read_fee(half)
        allowed = {trunc(exact)}
        if 0 < exact < 1:
            carried[name] += exact
            if carried[name] >= 1:
                may_wait = terms.participants[name].credit_check and half.attributes.side == Side.BUY
                allowed = {0, 1} if may_wait else {1}
            carried[name] -= paid
        assert paid in allowed, f"the fee of {name} must be {max(allowed)} cents: {trade}"


def _check_fees(trade: TradeAmended, rates: tuple[Fraction, Fraction]) -> None:
    for half, rate in zip((trade.maker, trade.taker), rates, strict=True):
        cents = trunc(100 * rate * read_value(trade))
        assert 100 * read_fee(half) == cents, f"the fee of {half.participant} must be {cents} cents: {trade}"
