"""Records the directory of `ordinal game`: one finished game, and a second one that is paused in round 2 of 3."""

from pathlib import Path

from tests.golden.releases.samples import in_the_past, write_notes
from tests.kit.running_game import Player, RunningGame

# The seed fixes the draws. The maker's quotes are too wide to trade with the players.
_CASE = """\
title = "Beans"
rounds = 3
round_s = 3600
cash = 1000
seed = "the seed of the sample"

[[contract]]
symbol = "BEANS"
name = "Beans in the jar"
description = "Pays 1 USD for each bean."
max_price = 100
max_position = 50
between = [20, 80]
step = 1

[[news]]
to = "each"
headline = "Your estimate is {signal}"
error = 20

[[bot]]
kind = "maker"
spread = 60
"""


def trade(seller: Player, buyer: Player, symbol: str, quantity: int, price: int) -> None:
    seller.client.sell(symbol, quantity, price)
    assert buyer.client.buy(symbol, quantity, price).status == "filled"


def record_game(sample: Path, scratch: Path) -> None:
    (case := sample / "beans.toml").write_text(_CASE)
    with in_the_past(scratch), RunningGame(scratch / "data", case) as game:
        ada, bob, cyd = map(game.join, ("Ada", "Bob", "Cyd"))
        game.command("start", 1)
        trade(ada, bob, "BEANS-1", 2, 50)
        game.command("end", 1)

        game.command("again", 1)
        game.command("start", 1)
        trade(bob, ada, "BEANS-2", 3, 45)
        trade(cyd, ada, "BEANS-2", 1, 46)
        game.call(f"game/players/{cyd.participant}/remove", b"")
        game.command("next-round", 1)
        game.command("start", 2)
        trade(ada, bob, "BEANS-3", 4, 55)
        ada.client.sell("BEANS-3", 5, 56, time_in_force="gtc")
        game.command("pause", 2)
    (scratch / "data").move_into(sample)
    tokens = {"teacher": game.teacher_token, "Ada": ada.token, "Bob": bob.token, "Cyd": cyd.token}
    write_notes(sample, {"join_code": game.join_code, "tokens": tokens})
