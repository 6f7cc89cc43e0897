"""A game of each release continues with its links, players, orders and results. game_sample.py has what was played."""

from pathlib import Path
from typing import Any

import pytest

from ordinal import ApiError, Client
from tests.golden.releases.recorder import unpack
from tests.golden.releases.samples import list_samples, read_notes
from tests.kit.running_game import RunningGame
from tests.kit.running_venue import records

pytestmark = pytest.mark.long


def summarize_players(results: dict[str, Any]) -> list[tuple[object, ...]]:
    """Return each player's name and PnL, and then its PnL, volume and private signal in each round."""
    return [
        (
            player["name"],
            player["pnl"],
            *((it["pnl"], it["volume"], *(news["signal"] for news in it["private_news"])) for it in player["rounds"]),
        )
        for player in results["players"]
    ]


def summarize_rounds(results: dict[str, Any]) -> list[tuple[object, ...]]:
    """Return each contract's symbol, result and last price."""
    contracts = (contract for each in results["rounds"] for contract in each["contracts"])
    return [(it["symbol"], it["result"], it["prices"][-1]["price"]) for it in contracts]


@pytest.mark.parametrize("name", list_samples("game"))
def test_a_paused_game_is_played_to_its_end(name: str, tmp_path: Path) -> None:
    sample = unpack(name, tmp_path)
    notes = read_notes(sample)
    tokens = notes["tokens"]
    with (
        RunningGame(sample / "data", sample / "beans.toml") as game,
        Client(game.url, tokens["Ada"]) as ada,
        Client(game.url, tokens["Bob"]) as bob,
    ):
        assert (game.teacher_token, game.join_code) == (tokens["teacher"], notes["join_code"])
        state = game.call("game")
        assert [state[key] for key in ("title", "game", "round", "phase", "players")] == ["Beans", 2, 2, "paused", 2]
        with pytest.raises(ApiError) as removed:
            game.call("game/player", token=tokens["Cyd"])
        assert removed.value.code == "unauthorized"
        assert "keeps_day_orders" in [fields.get("name") for *_, fields in records(game.venue, "sym-1", "refdata")]
        first = game.call("game/results?game=1")
        assert summarize_rounds(first) == [("BEANS-1", "60", "50")]
        assert summarize_players(first) == [
            ("Bob", "20.00", ("20.00", 2, "50")),
            ("Cyd", "0.00", ("0.00", 0, "74")),
            ("Ada", "-20.00", ("-20.00", 2, "79")),
        ]

        game.command("start", 2)
        assert bob.buy("BEANS-3", 2, 56).status == "filled"  # by the offer that Ada has left
        game.command("next-round", 2)
        game.command("start", 3)
        bob.sell("BEANS-4", 1, 50)
        ada.buy("BEANS-4", 1, 50)
        assert game.command("next-round", 3)["phase"] == "ended"

        second = game.call("game/results")
        assert summarize_rounds(second) == [("BEANS-2", "41", "46"), ("BEANS-3", "46", "56"), ("BEANS-4", "68", "50")]
        assert summarize_players(second) == [
            ("Ada", "57.00", ("-17.00", 4, "24"), ("56.00", 6, "52"), ("18.00", 1, "53")),
            ("Bob", "-62.00", ("12.00", 3, "51"), ("-56.00", 6, "66"), ("-18.00", 1, "79")),
        ]
        trades = game.call(f"game/players/{ada.get_identity().participant}/trades")["trades"]
        assert [(it["round"], it["seller"], it["buyer"], it["quantity"], it["price"]) for it in trades] == [
            (3, "Bob", "Ada", 1, "50"),
            (2, "Ada", "Bob", 2, "56"),
            (2, "Ada", "Bob", 4, "55"),
            (1, "Cyd", "Ada", 1, "46"),
            (1, "Bob", "Ada", 3, "45"),
        ]
        assert [it.headline.removeprefix("Your estimate is ") for it in ada.list_news()] == ["53", "52", "24", "79"]
    game.venue.assert_no_role_failed()
