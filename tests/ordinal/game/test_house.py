"""The quotes of a maker, and the quantity of a taker."""

from decimal import Decimal
from fractions import Fraction

from hypothesis import given
from hypothesis import strategies as st

from ordinal.game.case import Bot, load_case
from ordinal.game.house import Market, Quote, compute_quotes, compute_take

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


def test_taker_takes_only_what_it_could_trade_in_either_direction() -> None:
    taker, market = Bot(kind="taker", spread=Decimal(2), size=5), Market("BEANS-1", CASE.contracts[0], Fraction(50))

    def take(position: int = 0, bid_quantity: int = 9, ask_price: int = 52) -> int:
        return compute_take(taker, market, position, Quote(Decimal(50), bid_quantity), Quote(Decimal(ask_price), 9))

    assert [take(position) for position in (-50, -48, 0, 48, 50)] == [0, 2, 5, 2, 0]
    assert (take(bid_quantity=1), take(ask_price=53)) == (1, 0)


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
