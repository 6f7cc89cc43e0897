"""Checks that the tape states each fee at the rate that was in force at the fill, and that no fraction is lost.

A fill reports its fee rounded towards zero to a cent, and any whole cents that the fractions have added up to. Only a
checked buyer can pay those late, and a rebate gets them only from the other side's fee. The trades checker compares
these fees with the members' reports, and the balances checker with the ledger.
"""

from collections import defaultdict
from fractions import Fraction
from math import floor, trunc

from ordinal.exchange.records.trading.order_entry import Side
from ordinal.exchange.records.trading.trade_tape import Trade, TradeAmended
from tests.simulation.checkers.evidence import Evidence
from tests.simulation.checkers.payments import Terms, read_fee, read_value

Rates = tuple[Fraction, Fraction]
Carried = defaultdict[str, Fraction]
"""By participant, its exact fees minus the reported ones, in cents."""


def check(evidence: Evidence) -> None:
    """Raise AssertionError for the first wrong fee."""
    for partition in evidence.symbol_partitions():
        terms, carried = Terms(), defaultdict[str, Fraction](Fraction)
        standing: dict[tuple[int, int], tuple[Trade | TradeAmended, Rates]] = {}
        for _, record in evidence.list_events(partition):
            terms.apply(record)
            if isinstance(record, Trade):
                rates = _find_rates(terms, record)
                standing[record.cause, record.number] = record, rates
                _check_trade(terms, record, rates, carried)
            elif isinstance(record, TradeAmended):
                old, rates = standing[record.trade_cause, record.trade_number]
                standing[record.trade_cause, record.trade_number] = record, rates
                _carry(old, rates, carried, -1)
                if record.quantity:
                    _check_correction(record, rates)
                    _carry(record, rates, carried, 1)


def _find_rates(terms: Terms, trade: Trade) -> Rates:
    maker, taker = (terms.find_rates(half.participant, trade.symbol) for half in (trade.maker, trade.taker))
    return (max(maker[0], Fraction()), max(taker[0], Fraction())) if trade.is_auction else (maker[0], taker[1])


def _carry(trade: Trade | TradeAmended, rates: Rates, carried: Carried, sign: int) -> None:
    for half, rate in zip((trade.maker, trade.taker), rates, strict=True):
        carried[half.participant] += sign * 100 * (rate * read_value(trade) - read_fee(half))


def _check_trade(terms: Terms, trade: Trade, rates: Rates, carried: Carried) -> None:
    value, income = 100 * read_value(trade), 100 * (read_fee(trade.maker) + read_fee(trade.taker))
    sides = sorted(zip((trade.maker, trade.taker), rates, strict=True), key=lambda side: side[1] < 0)
    for half, rate in sides:
        name, rounded = half.participant, trunc(rate * value)
        carried[name] += rate * value - rounded
        extra = 100 * read_fee(half) - rounded
        if rate <= 0:
            least = most = -max(0, min(floor(-carried[name]), income - extra)) if rate else 0
        elif terms.participants[name].credit_check and half.attributes.side == Side.BUY:
            least, most = 0, max(0, floor(carried[name]))
        else:
            least = most = max(0, floor(min(carried[name], value - rounded)))
        assert least <= extra <= most, f"the fee of {name} must be {rounded + most} cents: {trade}"
        carried[name] -= extra


def _check_correction(trade: TradeAmended, rates: Rates) -> None:
    for half, rate in zip((trade.maker, trade.taker), rates, strict=True):
        cents = trunc(100 * rate * read_value(trade))
        assert 100 * read_fee(half) == cents, f"the fee of {half.participant} must be {cents} cents: {trade}"
