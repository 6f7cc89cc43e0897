"""The commands of docs/operators/trading-game.md work as written, for 30 members."""

import csv
import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from ordinal import ApiError, Client
from tests.kit.running_venue import running_venue
from tests.kit.waiting import DEADLINE_S, wait_until
from tests.tidy.sources import ROOT

GUIDE = (ROOT / "docs" / "operators" / "trading-game.md").read_text()
OTHERS = [f"player-{number}" for number in range(4, 31)]


def find_blocks(language: str) -> list[str]:
    return [
        text for name, text in re.findall(r"^```(\w*)\n(.*?)^```", GUIDE, re.DOTALL | re.MULTILINE) if name == language
    ]


@pytest.mark.long
def test_game_is_set_up_played_and_settled(tmp_path: Path) -> None:
    def run(commands: str) -> str:
        environment = os.environ | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
        done = subprocess.run(
            ["sh", "-ec", commands.replace("9080", str(venue.http_port))], cwd=tmp_path, env=environment,
            capture_output=True, text=True, timeout=4 * DEADLINE_S, check=False,
        )  # fmt: skip
        assert done.returncode == 0, f"{commands}\n{done.stdout}{done.stderr}"
        return done.stdout

    def read_tokens() -> dict[str, str]:
        return {row["participant"]: row["token"] for row in csv.DictReader(run("cat tokens.csv").splitlines())}

    def read_leaders() -> list[tuple[int, str, str]]:
        return [tuple(member.values()) for member in json.loads(run(leaderboard))["members"]]

    (config,), (members,), (program,), (ranking,) = map(find_blocks, ("toml", "csv", "python", ""))
    start, set_up, leaderboard, end, export = find_blocks("sh")
    assert start == "ordinal run\n" and len(set_up.splitlines()) == 3
    (tmp_path / "venue.toml").write_text(config + "[limits]\nstall_timeout_ms = 120_000\n")
    (tmp_path / "members.csv").write_text(members + "".join(f"{name},100000\n" for name in OTHERS))
    (tmp_path / "data").mkdir()
    with running_venue(tmp_path / "data" / "venue", tmp_path / "venue.toml") as venue:
        (tmp_path / "trade.py").write_text(program.replace("9080", str(venue.http_port)))
        run(set_up)
        tokens, url = read_tokens(), f"http://127.0.0.1:{venue.http_port}"
        assert list(tokens) == ["ada", "bob", "cy", *OTHERS]
        assert (tmp_path / "tokens.csv").stat().st_mode & 0o777 == 0o600

        assert run(f"python trade.py {tokens['bob']} sell 20 700") == "new\n"
        assert run(f"python trade.py {tokens['ada']} buy 20 700") == "filled\n"
        with Client(url, tokens["bob"]) as bob:
            assert bob.sell("JAR", "30", "900").status == "new"
            for enter, price, code in ((bob.sell, "900", "POSITION_LIMIT"), (bob.buy, "2001", "PRICE_ABOVE_MAXIMUM")):
                with pytest.raises(ApiError, match=code):
                    enter("JAR", "1", price)
            assert bob.buy("JAR", "1", "900").reason == "SELF_TRADE"
        for name in OTHERS:
            with Client(url, tokens[name]) as player:
                assert player.buy("JAR", "1", "600").status == "new"

        assert [venue.http(f"/api/v1/operator/{name}")[0] for name in ("sessions", "ranking")] == [401, 401]
        assert "bob" not in venue.http("/metrics")[1]

        (tmp_path / "members.csv").write_text(members.splitlines()[0] + "\nlate,100000\n")
        run(set_up)
        assert list(read_tokens()) == ["late"]

        run(end)
        wait_until(read_leaders, lambda leaders: leaders[:2] == [(1, "ada", "840.00"), (2, "cy", "0.00")])
        lines = run("ordinal admin ranking").splitlines()
        assert [*lines[:3], lines[-2].replace("  31", "   3", 1)] == ranking.splitlines()
        assert lines[-1] == "31 of 31 members; amounts in USD"
        assert "trades-all.csv: 1 rows" in run(export)
        assert run("ordinal ledger alerts; ordinal admin orders") == "none\n"
