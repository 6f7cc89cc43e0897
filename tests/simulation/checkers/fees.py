"""Checks that the tape states each fee at the rate and the basis of the fill, and that no fraction is lost.

A fill reports its fee rounded towards zero to a cent, and any whole cents that the fractions have added up to. Only a
checked buyer, or either side in a collateralized contract, can pay those late. A negative sum is paid back only from
the trade's fees. The trades checker compares these fees with the members' reports, and the balances checker with the
ledger.
"""

from collections import defaultdict
from fractions import Fraction
from math import floor, trunc
from typing import NamedTuple

from exchange.records.trading.order_entry import Side
from exchange.records.trading.trade_tape import Trade, TradeAmended, TradeHalf
from tests.simulation.checkers.evidence import Evidence
from tests.simulation.checkers.payments import EXACT, ListedTerms, read_fee, read_quantity, read_value


class Rates(NamedTuple):
    """The terms of a fill. `max_price` is None unless its fees are symmetric."""

    maker: Fraction
    taker: Fraction
    max_price: Fraction | None

    def list_fees(self, trade: Trade | TradeAmended) -> list[tuple[TradeHalf, Fraction, Fraction]]:
        """Return each side with its rate, and its fee in cents to the precision with which fractions are carried."""
        base = read_value(trade)
        if self.max_price is not None:
            base *= 1 - base / read_quantity(trade) / self.max_price
        sides = (trade.maker, self.maker), (trade.taker, self.taker)
        return [(half, rate, 100 * trunc(rate * base / EXACT) * EXACT) for half, rate in sides]


Carried = defaultdict[str, Fraction]
"""By participant, its exact fees minus the reported ones, in cents."""


def check(evidence: Evidence) -> None:
    """Raise AssertionError for the first wrong fee."""
    for partition in evidence.symbol_partitions():
        terms, carried = ListedTerms(), defaultdict[str, Fraction](Fraction)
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


def _find_rates(terms: ListedTerms, trade: Trade) -> Rates:
    maker, taker = (terms.find_rates(half.participant, trade.symbol) for half in (trade.maker, trade.taker))
    instrument = terms.instruments[trade.symbol]
    max_price = Fraction(str(instrument.max_price)) if instrument.fee_basis == "symmetric" else None
    if trade.is_auction:
        return Rates(max(maker[0], Fraction()), max(taker[0], Fraction()), max_price)
    return Rates(maker[0], taker[1], max_price)


def _carry(trade: Trade | TradeAmended, rates: Rates, carried: Carried, sign: int) -> None:
    for half, _, exact in rates.list_fees(trade):
        carried[half.participant] += sign * (exact - 100 * read_fee(half))


def _check_trade(terms: ListedTerms, trade: Trade, rates: Rates, carried: Carried) -> None:
    value, income = 100 * read_value(trade), 100 * (read_fee(trade.maker) + read_fee(trade.taker))
    for half, rate, exact in rates.list_fees(trade):
        name, rounded = half.participant, trunc(exact)
        due, extra = carried[name] + exact - rounded, 100 * read_fee(half) - rounded
        carried[name] = due - extra
        if trade.maker.participant == trade.taker.participant:
            continue  # both sides change one sum, in an order that the reference matcher checks
        if due < 0 and rate:
            is_limited = income == 0 or (rate > 0 and not read_fee(half)) or (income < 0 and not extra)
            assert trunc(due) <= extra <= 0, f"{name} was paid back more than {-due} cents: {trade}"
            assert extra == trunc(due) or is_limited, f"{name} must be paid back {-trunc(due)} cents: {trade}"
            assert income >= 0 or not extra, f"the venue pays a carried cent to {name}: {trade}"
        elif rate <= 0:
            assert not extra, f"the rebate of {name} must be {-rounded} cents: {trade}"
        elif terms.participants[name].credit_check and (
            half.attributes.side == Side.BUY or terms.instruments[trade.symbol].max_price
        ):
            assert 0 <= extra <= floor(due), f"the fee of {name} must be at most {rounded + floor(due)} cents: {trade}"
        else:
            extra_due = max(0, floor(min(due, value - rounded)))
            assert extra == extra_due, f"the fee of {name} must be {rounded + extra_due} cents: {trade}"


def _check_correction(trade: TradeAmended, rates: Rates) -> None:
    for half, _, exact in rates.list_fees(trade):
        cents = trunc(exact)
        assert 100 * read_fee(half) == cents, f"the fee of {half.participant} must be {cents} cents: {trade}"
