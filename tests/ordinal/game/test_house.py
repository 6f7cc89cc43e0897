"""The quotes of a maker."""

from decimal import Decimal
from fractions import Fraction

from hypothesis import given
from hypothesis import strategies as st

from ordinal.game.case import load_case
from ordinal.game.house import Market, compute_quotes

CASE = load_case("estimate")
MAKER = CASE.bots[0]


def quote(expected: int, position: int) -> dict[str, tuple[str, int]]:
    quotes = compute_quotes(MAKER, Market("BEANS-1", CASE.contracts[0], Fraction(expected)), position)
    return {side: (str(price), quantity) for side, (price, quantity) in quotes.items()}


def test_quotes_follow_the_position_and_stay_within_the_limits() -> None:
    assert quote(50, 0) == {"buy": ("48.0", 5), "sell": ("52.0", 5)}
    assert quote(50, -5) == {"buy": ("52.0", 5), "sell": ("56.0", 5)}
    assert quote(50, 1) == {"buy": ("47.0", 5), "sell": ("51.5", 5)}
    assert quote(50, 48) == {"buy": ("9.5", 2), "sell": ("14.0", 5)}
    assert quote(50, 50) == {"sell": ("12.0", 5)}
    assert quote(20, 40) == {"sell": ("0.5", 5)}


@given(st.integers(20, 80), st.lists(st.integers(-5, 5), max_size=40))
def test_pushing_the_price_around_never_gains(expected: int, purchases: list[int]) -> None:
    market = Market("BEANS-1", CASE.contracts[0], Fraction(expected))
    position, cash = 0, Decimal(0)

    def trade(wanted: int) -> None:
        nonlocal position, cash
        if offer := compute_quotes(MAKER, market, -position).get("sell" if wanted > 0 else "buy"):
            bought = max(-offer.quantity, min(wanted, offer.quantity))
            position, cash = position + bought, cash - bought * offer.price

    for wanted in purchases:
        trade(wanted)
    while position:
        trade(-position)
    assert cash <= 0
