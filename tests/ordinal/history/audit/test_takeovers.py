"""An operator tries to change the books in a checkpoint of another version, and real replicas continue from it."""

import json
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from msgspec import msgpack
from msgspec.structs import replace

from exchange.decoding.decoder import Part
from exchange.matching.matcher import Matcher
from exchange.records.codec import encode
from exchange.records.platform.checkpoints import OutputEnd
from ordinal.cli.app import run_command
from tests.kit.configs import write_demo
from tests.ordinal.backup.days import CHECKPOINTS, activate, list_checkpoints, run_day

pytestmark = pytest.mark.long

State = dict[str, Any]
AUDIT = ["audit", "--data", "data"]
LEAVES = 6
"""The index of that field in an OrderSnapshot."""


class OldMatcher(Matcher):
    """Writes the right output. Its snapshots have another format, and pass through `edit`."""

    version = "old"

    def __init__(self, edit: Callable[[State], object], partition: str) -> None:
        super().__init__(partition)
        self._edit = edit

    def snapshot(self) -> Iterator[Part]:
        first, *others = super().snapshot()
        state = dict(sorted(msgpack.decode(first.encode()).items()))
        self._edit(state)
        return iter([first._replace(encode=partial(msgpack.encode, state)), *others])


@pytest.fixture(autouse=True)
def venue(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    write_demo(tmp_path)


def run_old_day(edit: Callable[[State], object] = lambda _: None) -> None:
    run_day(activate("old", 0), matcher=partial(OldMatcher, edit))


def upgrade() -> None:
    run_day(activate(Matcher.version, list_checkpoints()[-1].input_end))


def enlarge_order(state: State) -> None:
    state["instruments"][0]["orders"][0][LEAVES] = 500


def reverse_queue(state: State) -> None:
    state["instruments"][0]["orders"].reverse()


def test_honest_upgrade_is_proved(capsys: pytest.CaptureFixture[str]) -> None:
    run_old_day()
    assert run_command(["backup", "1", "--data", "data"]) == 0
    run_old_day()
    upgrade()
    assert run_command(["backup", "2", "--previous", "1", "--data", "data"]) == 0
    assert run_command(AUDIT) == 0
    assert f"command {CHECKPOINTS}: 3 records match the replay of sym-1\n" in capsys.readouterr().out


@pytest.mark.parametrize("edit", [enlarge_order, reverse_queue])
def test_changed_book_is_reported(edit: Callable[[State], None], capsys: pytest.CaptureFixture[str]) -> None:
    run_old_day()
    assert run_command(["backup", "1", "--data", "data"]) == 0
    run_old_day(edit)
    upgrade()
    capsys.readouterr()
    violates_invariant = edit is enlarge_order
    assert run_command([*AUDIT, "--json"]) == (1 if violates_invariant else 4)
    printed = capsys.readouterr()
    (unproved,) = json.loads(printed.out)["not_proved"]
    assert (unproved["version"], unproved["is_checkpoint"]) == ("old", True)
    assert f"{CHECKPOINTS}[1] differs from sym-1 (written by version old); no output explains" in printed.err
    assert run_command(["backup", "2", "--previous", "1", "--data", "data"]) == 4


@pytest.mark.parametrize("edit", [enlarge_order, dict.clear])
def test_checkpoint_is_compared_before_any_version_takes_over(edit: Callable[[State], None]) -> None:
    run_old_day(edit)
    assert run_command(AUDIT) == 4


def test_ends_of_the_output_are_compared() -> None:
    run_old_day()
    forged = replace(list_checkpoints()[0], outputs=[OutputEnd("sym-1", "tape", 3, 0)])
    run_day(("command", CHECKPOINTS, encode(forged)), orders=0)
    assert run_command(AUDIT) == 4


def test_forged_checkpoint_does_not_excuse_later_output() -> None:
    run_old_day()
    upgrade()
    old, new = list_checkpoints()
    forged = replace(new, version="old", input_end=old.input_end)
    run_day(("command", "checkpoints/matcher/sym-1/b", encode(forged)), orders=0)
    assert run_command(AUDIT) == 4
    run_day(("sym-1", "tape", b"forged"), orders=0)
    assert run_command([*AUDIT, "sym-1"]) == 1


def test_state_that_a_new_snapshot_would_omit_does_not_enter_the_replay() -> None:
    def hide_order(state: State) -> None:
        """List ALFA twice. The order of the first entry is in no book, but it occupies the next ClOrdID."""
        listed = state["instruments"][0]
        participant, session, route, _, _, *others = listed["orders"][0]
        state["instruments"].insert(0, listed | {"orders": [[participant, session, route, 1, "C16", *others]]})

    run_old_day(hide_order)
    upgrade()
    assert run_command(AUDIT) == 1
