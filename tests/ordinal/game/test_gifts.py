"""Which winners are flagged. The contract pays 50."""

from datetime import UTC, datetime, timedelta
from decimal import Decimal

from ordinal.client.admin_messages import ClearedTrade
from ordinal.game.gifts import Gains


def find_givers(*trades: str) -> dict[str, Decimal]:
    """Return the givers of ada. A trade is written as `BUYER SELLER QUANTITY PRICE`, one in each second."""
    gains, time = Gains(), datetime.now(UTC)
    rows = [trade.split() for trade in trades]
    cleared = [
        ClearedTrade("trade", "", time + timedelta(seconds=second), "JAR", Decimal(price), Decimal(size), buyer, seller)
        for second, (buyer, seller, size, price) in enumerate(rows)
    ]
    gains.add_contract(cleared, Decimal(50), Decimal(100))
    return gains.find_givers("ada")


def test_gains_from_one_counterparty_are_flagged() -> None:
    assert find_givers("ada bob 10 1", "ada cy 5 48") == {"bob": 490}


def test_gains_from_many_who_also_lose_to_others_are_not() -> None:
    trades = [f"{buyer} {seller} 5 45" for buyer in ("ada", "eve", "fay") for seller in ("bob", "cy", "dee")]
    assert find_givers(*trades) == {}


def test_loser_is_not_flagged() -> None:
    assert find_givers("ada bob 1 40", "ada cy 5 60") == {}


def test_gift_that_is_split_between_friends_is_flagged() -> None:
    assert find_givers("ada bob 5 1", "ada cy 5 1", "dee ada 5 99") == {"bob": 245, "cy": 245, "dee": 245}


def test_gift_that_is_hidden_among_other_trades_is_flagged() -> None:
    noise = ["ada cy 20 20", "cy eve 20 20", "dee ada 20 20", "eve dee 20 20"]
    assert find_givers("ada bob 10 1", *noise) == {"bob": 490}


def test_gift_through_a_middleman_flags_the_middleman() -> None:
    assert find_givers("cy bob 10 1", "ada cy 10 1") == {"cy": 490}


MARKET = ["eve fay 1 48"] * 5


def test_gifts_that_are_split_between_two_winners_are_flagged() -> None:
    gifts = ["ada bob 5 1", "ada cy 5 1", "dee bob 5 1", "dee cy 5 1"]
    assert find_givers(*MARKET, *gifts, *MARKET) == {"bob": 245, "cy": 245}


def test_gift_that_is_less_than_the_honest_gains_is_flagged() -> None:
    assert find_givers("ada house-1 50 44", *MARKET, "bob ada 5 99", *MARKET) == {"bob": 245}


def test_first_trade_after_news_is_not_flagged() -> None:
    before, after = ["eve fay 1 20"] * 5, ["eve fay 1 48"] * 5
    assert find_givers("ada house-1 10 20", *before, "ada bob 5 20", *after) == {}


def test_gains_from_the_house_are_no_gift() -> None:
    assert find_givers("ada house-1 5 30", "ada house-1 5 34", "house-2 ada 5 40") == {}


def test_gift_through_the_house_is_flagged() -> None:
    pushes = [f"bob house-1 5 {price}" for price in (52, 56, 60, 64)]
    assert find_givers(*pushes, "house-1 ada 5 64", "house-1 ada 5 60") == {"bob": 120}
