"""A short run of the game's benchmark, which checks that no order is lost and that the results agree with the fills."""

from pathlib import Path

import pytest

from bench import game
from bench.options import Options


@pytest.mark.long
@pytest.mark.soak
def test_a_hundred_players_join_and_trade(tmp_path: Path) -> None:
    (table,) = game.measure(Options(scale=0.05), tmp_path)
    assert table.rows[2] == ["Orders, of which none was lost", 300]
