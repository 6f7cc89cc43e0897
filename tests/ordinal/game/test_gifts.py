"""Which players are flagged, in single examples and in simulated classes."""

from collections import Counter
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import NamedTuple

import pytest

from ordinal.api.admin_messages import ClearedTrade
from ordinal.game.case import load_case
from ordinal.game.gifts import PriceAdvantages, find_gifts
from tests.ordinal.game.simulated_class import BUY, HABITS, MAKER, PLAYERS, SELL, SimulatedRound

LARGEST_PAYOUT = Decimal(5_000)
MARKET = [f"buyer{number} seller{number} 1 48" for number in range(5)]


def find_givers(*trades: str, result: int = 50) -> dict[str, Decimal]:
    """Return the givers of ada. A trade is written as `BUYER SELLER QUANTITY PRICE`, one in each second."""
    advantages, time, pnls = PriceAdvantages(), datetime.now(UTC), Counter()
    rows = [trade.split() for trade in trades]
    cleared = [
        ClearedTrade(
            "trade",
            trade_id="",
            time=time + timedelta(seconds=second),
            symbol="JAR",
            price=Decimal(price),
            quantity=Decimal(size),
            buyer=buyer,
            seller=seller,
        )
        for second, (buyer, seller, size, price) in enumerate(rows)
    ]
    for trade in cleared:
        gain = trade.quantity * (result - trade.price)
        pnls.update({trade.buyer: gain, trade.seller: -gain})
    advantages.add_contract(cleared, load_case("estimate").contracts[0], Decimal(result))
    return find_gifts([advantages], pnls, LARGEST_PAYOUT).get("ada", {})


@pytest.mark.parametrize(
    ("trades", "givers"),
    [
        (["ada bob 10 1"], {"bob": 490}),
        ([*MARKET, "ada bob 10 1", *MARKET], {"bob": 470}),
        ([*MARKET, "ada bob 5 1", "eve fay 1 48", "dee ada 5 99", *MARKET], {"bob": 235, "dee": 255}),
        ([*MARKET, "cy bob 10 1", "ada cy 10 1", *MARKET], {"cy": 470}),
        ([*MARKET, *["ada bob 50 47", "bob ada 50 49"] * 5, *MARKET], {"bob": 500}),
        (
            [*(f"bob house-1 5 {price}" for price in (52, 56, 60, 64)), "house-1 ada 5 64", "house-1 ada 5 60"],
            {"bob": 120},
        ),
        ([*MARKET, *["cy dee 1 1", "dee cy 1 1"] * 5, "ada bob 10 1", *MARKET], {"bob": 470}),
        (["cy dee 1 1", "ada bob 10 1", *MARKET], {"bob": 470}),
        ([*MARKET, "ada bob 10 1", "cy dee 1 1"], {"bob": 470}),
    ],
    ids=[
        "no market",
        "below the market",
        "split",
        "middleman",
        "inside the spread",
        "through the house",
        "false market",
        "false market at the start",
        "false market at the end",
    ],
)
def test_gift_is_flagged(trades: list[str], givers: dict[str, int]) -> None:
    assert find_givers(*trades) == givers


def test_gift_is_flagged_even_if_the_contract_pays_nothing() -> None:
    assert find_givers(*MARKET, "ada bob 10 1", "cy ada 10 48", *MARKET, result=0) == {"bob": 470}


@pytest.mark.parametrize(
    "trades",
    [
        ["ada bob 1 46.5"],
        ["eve fay 1 20", "ada bob 50 20", "eve fay 1 20"],
        [*["house-1 house-2 1 20"] * 5, "ada bob 50 20", *MARKET],
        ["ada house-1 5 30", "ada house-1 5 34", "house-2 ada 5 40"],
        [*MARKET, "ada bob 10 1", "bob ada 10 1", *MARKET],
    ],
    ids=["small", "at the market's price", "before the market has read the news", "from the house", "given back"],
)
def test_gain_is_not_flagged(trades: list[str]) -> None:
    assert find_givers(*trades) == {}


def test_last_prices_of_a_round_count_only_if_those_before_the_trade_confirm_them() -> None:
    last = ["ada bob 20 20", "cy dee 1 20", "eve fay 1 20"]
    assert find_givers(*MARKET, "gil hal 1 20", "ivy jo 1 20", *last) == {}
    assert find_givers(*MARKET, *last) == {"bob": 560}


def test_without_a_market_only_a_price_beyond_both_the_average_and_the_result_is_a_gift() -> None:
    assert find_givers("bob ada 20 50", result=31) == {}
    assert find_givers("bob ada 20 50", "ada cy 20 11", result=31) == {"cy": 400}


def test_small_advantage_is_flagged_only_if_it_decides_a_top_rank() -> None:
    gift = [*MARKET, "ada bob 5 18", *MARKET]
    assert find_givers("cy house-1 5 20", *gift) == {"bob": 150}
    assert find_givers("ada house-1 50 20", *gift) == {}


def test_advantage_that_decides_a_lower_rank_does_not_hide_the_one_that_wins() -> None:
    winner, third = ["ada house-1 10 20", "ada bob 5 18"], ["cy dee 6 18"]
    second_and_fourth = ["eve house-1 20 30", "fay house-1 5 30"]
    assert find_givers(*second_and_fourth, *MARKET, *winner, *MARKET, *third, *MARKET) == {"bob": 150}


class Game(NamedTuple):
    flagged: set[str]
    first_three: list[str]


def play(
    case: str, habits: str, seed: int, cheat: Callable[[SimulatedRound], None] | None = None, size: int = 30
) -> Game:
    """Play a game of three rounds with `size` players. `cheat` acts in the middle of the last."""
    rounds, pnls = [], Counter()
    for number in (1, 2, 3):
        played, advantages = SimulatedRound(case, HABITS[habits], seed, number), PriceAdvantages()
        players = PLAYERS[3:size] if cheat and number == 3 else PLAYERS[:size]
        played.play(90, players)
        if cheat and number == 3:
            cheat(played)
        played.play(180 - played.second, players)
        advantages.add_contract(played.trades, played.contract, played.result)
        rounds.append(advantages)
        pnls.update(played.compute_pnls())
    return Game(set(find_gifts(rounds, pnls, LARGEST_PAYOUT)), [player for player, _ in pnls.most_common(3)])


@pytest.mark.long
@pytest.mark.parametrize("seeds", [range(100, 101), pytest.param(range(101, 150), marks=pytest.mark.soak)])
@pytest.mark.parametrize("habits", HABITS)
@pytest.mark.parametrize("case", ["estimate", "yes-or-no"])
def test_honest_class_has_at_most_one_flag(case: str, habits: str, seeds: range) -> None:
    assert [seed for seed in seeds if len(play(case, habits, seed).flagged) > 1] == []


@pytest.mark.parametrize("case", ["estimate", "yes-or-no"])
def test_honest_class_of_ten_has_at_most_one_flag_even_if_its_prices_jump(case: str) -> None:
    assert len(play(case, "wild", 100, size=10).flagged) <= 1


def give(played: SimulatedRound, giver: str, taker: str) -> None:
    """Trade 25 contracts at 40 from the market's price."""
    market = round(played.price)
    played.trade(*((taker, giver, market - 40) if market > 50 else (giver, taker, market + 40)), 25)
    played.price = market


def give_through_a_middleman(played: SimulatedRound) -> None:
    give(played, "p2", "p1")
    played.play(5, PLAYERS[3:])
    give(played, "p1", "p0")


def give_through_the_house(played: SimulatedRound) -> None:
    """Push the maker's price away while the class looks elsewhere, and trade back against it."""
    side = BUY if played.price < 50 else SELL
    for player, direction in (("p1", side), ("p0", -side)):
        for step in range(10):
            price = round(played.price) + 4 * direction * (step > 0 or player == "p1")
            played.trade(*((player, MAKER) if direction == BUY else (MAKER, player)), price, 5)
            played.second += 1


@pytest.mark.long
@pytest.mark.parametrize("seeds", [range(100, 101), pytest.param(range(101, 120), marks=pytest.mark.soak)])
@pytest.mark.parametrize("cheat", [give_through_a_middleman, give_through_the_house])
@pytest.mark.parametrize("case", ["estimate", "yes-or-no"])
def test_gift_with_a_detour_stands_out_in_a_class(
    case: str, cheat: Callable[[SimulatedRound], None], seeds: range
) -> None:
    games = [play(case, "stubborn", seed, cheat) for seed in seeds]
    missed = [game for game in games if "p0" not in game.flagged]
    assert len(missed) <= len(games) // 10
    assert [game for game in missed if "p0" in game.first_three] == []
