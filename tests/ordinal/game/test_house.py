"""The quotes of a maker, and the quantity of a taker."""

from decimal import Decimal
from fractions import Fraction

from hypothesis import given
from hypothesis import strategies as st

from ordinal.game.case import Bot, load_case
from ordinal.game.draws import Estimate
from ordinal.game.house import Market, Quote, compute_neutral_position, compute_quotes, compute_take

CASE = load_case("estimate")
MAKER = CASE.bots[0]


def estimate(lowest: int, mean: float, highest: int) -> Estimate:
    return Estimate(Fraction(lowest), Fraction(mean), Fraction(highest))


def create_market(known: Estimate, neutral_position: int = 0) -> Market:
    return Market("BEANS-1", CASE.contracts[0], known, neutral_position)


def quote(known: Estimate, position: int, neutral_position: int = 0) -> dict[str, tuple[str, int]]:
    quotes = compute_quotes(MAKER, create_market(known, neutral_position), position)
    return {side: (str(price), quantity) for side, (price, quantity) in quotes.items()}


def test_quotes_follow_the_position_and_stay_within_the_limits() -> None:
    assert quote(estimate(0, 50, 100), 0) == {"buy": ("48.0", 5), "sell": ("52.0", 5)}
    assert quote(estimate(0, 50, 100), -5) == {"buy": ("52.0", 5), "sell": ("56.0", 5)}
    assert quote(estimate(0, 50, 100), 1) == {"buy": ("47.0", 5), "sell": ("51.5", 5)}
    assert quote(estimate(0, 50, 100), 48) == {"buy": ("9.5", 2), "sell": ("14.0", 5)}
    assert quote(estimate(0, 50, 100), 50) == {"sell": ("12.0", 5)}
    assert quote(estimate(0, 20, 100), 40) == {"sell": ("0.5", 5)}


def test_quotes_stay_within_the_possible_results() -> None:
    assert quote(estimate(20, 50, 80), -45) == {"buy": ("79.5", 5), "sell": ("80.0", 5)}
    assert quote(estimate(20, 50, 80), 45) == {"buy": ("20.0", 5), "sell": ("20.5", 5)}
    assert quote(estimate(78, 79, 80), 0) == {"buy": ("78.0", 5), "sell": ("80.0", 5)}
    assert quote(estimate(78, 78, 78), 0) == {}


def test_news_is_not_added_to_a_skew_that_has_anticipated_it() -> None:
    def quote_after(old: Estimate, position: int, new: Estimate) -> list[str]:
        neutral_position = compute_neutral_position(MAKER, create_market(old), position, new)
        return [price for price, _ in quote(new, position, neutral_position).values()]

    jar, merger = estimate(20, 50, 80), estimate(0, 50, 100)
    assert quote_after(jar, -35, estimate(68, 74, 80)) == ["72.0", "76.0"]  # from a price of 78
    assert quote_after(jar, -35, estimate(20, 32, 44)) == ["34.0", "38.0"]
    assert quote_after(merger, -10, estimate(0, 70, 100)) == ["68.0", "72.0"]  # from 58
    assert quote_after(merger, -45, estimate(0, 70, 100)) == ["84.0", "88.0"]  # from 86, which good news must not lower
    assert quote_after(merger, -45, estimate(0, 30, 100)) == ["64.0", "68.0"]


def test_taker_takes_only_what_it_could_trade_in_either_direction() -> None:
    taker, market = Bot(kind="taker", spread=Decimal(2), size=5), create_market(estimate(20, 50, 80))

    def take(position: int = 0, bid_quantity: int = 9, ask_price: int = 52) -> int:
        return compute_take(taker, market, position, Quote(Decimal(50), bid_quantity), Quote(Decimal(ask_price), 9))

    assert [take(position) for position in (-50, -48, 0, 48, 50)] == [0, 2, 5, 2, 0]
    assert (take(bid_quantity=1), take(ask_price=53)) == (1, 0)
    spreads = [(Quote(Decimal(bid), 9), Quote(Decimal(bid + 1), 9)) for bid in (19, 20, 79, 80)]
    assert [compute_take(taker, market, 0, *it) for it in spreads] == [0, 5, 5, 0]


_ESTIMATES = st.lists(st.integers(0, 100), min_size=3, max_size=3).map(lambda it: estimate(*sorted(it)))


@given(st.lists(st.tuples(_ESTIMATES, st.lists(st.integers(-5, 5), max_size=20)), min_size=1, max_size=4))
def test_pushing_the_price_around_never_gains_even_across_news(periods: list[tuple[Estimate, list[int]]]) -> None:
    """Each trade is valued at the mean result of its time, which is its worth to someone without private news."""
    market, position, gain = create_market(periods[0][0]), 0, Fraction(0)
    for known, purchases in periods:
        if known.highest - known.lowest <= market.estimate.highest - market.estimate.lowest:  # as after any signal
            market = create_market(known, compute_neutral_position(MAKER, market, -position, known))
        for wanted in purchases:
            if offer := compute_quotes(MAKER, market, -position).get("sell" if wanted > 0 else "buy"):
                assert market.estimate.lowest <= offer.price <= market.estimate.highest
                bought = max(-offer.quantity, min(wanted, offer.quantity))
                position, gain = position + bought, gain + bought * (market.estimate.mean - Fraction(offer.price))
            assert gain <= 0
