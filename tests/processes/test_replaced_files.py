"""Whatever happens to one file or folder of a stopped venue, a start refuses or has every fill that was reported."""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from exchange.runtime.operating_system import read_activity
from tests.kit.own_data import copy_folder, create_venue, list_fills, start_venue, trade
from tests.kit.waiting import wait_until
from tests.soak import soak_except

pytestmark = pytest.mark.long

REMOVED, SAME_RUN, EARLIER_RUN, OTHER_VENUE = CHANGES = "removed", "same run", "earlier run", "other venue"
"""A path is removed, or replaced with that of the copy with this name."""
DURABILITIES = ((1, 1), (2, 2), (2, 1))
"""Pairs of the number of disks and `settle_level`."""
UNDETECTABLE = {(1, SAME_RUN, "data"), (1, EARLIER_RUN, "data")}
"""The cases that docs/venue/troubleshooting.md lists, as (disks, change, path): the only disk goes back as a whole."""
NOT_READ = ("data/run/", "data/messages/")
"""A start reads nothing in these folders, so only `make soak` changes their files one by one."""


async def build_venue(root: Path, disks: int, settle_level: int) -> list[str]:
    """Run a venue twice, with a copy after the first run and one during the second. Return its reported fills."""
    folder = root / "venue"
    create_venue(folder, disks, settle_level)
    with start_venue(folder) as venue:
        fills = await trade(venue, 3)
    copy_folder(folder, root / EARLIER_RUN)
    with start_venue(folder) as venue:
        fills += await trade(venue, 3)
        pids = venue.pids()
        with venue.paused(*pids):
            wait_until(lambda: all(read_activity(pid)[0] for pid in pids.values()))  # a rename may still be under way
            copy_folder(folder, root / SAME_RUN)
        fills += await trade(venue, 6)
    assert len(list(folder.glob("data/log/segment-*.log"))) >= 3
    return fills


def list_paths(folder: Path, is_exhaustive: bool) -> Iterator[str]:
    for path in sorted(folder.rglob("*")):
        name = str(path.relative_to(folder))
        if is_exhaustive or not name.startswith(NOT_READ):
            yield name


def replace_path(path: Path, replacement: Path | None) -> None:
    if path.is_dir():
        shutil.rmtree(path)
    else:
        path.unlink()
    if replacement is not None:
        (shutil.copytree if replacement.is_dir() else shutil.copy)(replacement, path)


def is_unchanged(path: Path, replacement: Path) -> bool:
    return not replacement.exists() or (path.is_file() and path.read_bytes() == replacement.read_bytes())


@pytest.mark.parametrize(
    ("disks", "settle_level", "is_exhaustive"),
    soak_except(
        [(1, 1, False), (2, 2, False)],
        [(1, 1, False), (2, 2, False), *((*durability, True) for durability in DURABILITIES)],
    ),
)
async def test_start_refuses_or_has_every_reported_fill(
    scratch: Path, disks: int, settle_level: int, is_exhaustive: bool
) -> None:
    reported = await build_venue(scratch, disks, settle_level)
    await build_venue(scratch / "other", disks, settle_level)
    copy_folder(scratch / "other" / "venue", scratch / OTHER_VENUE)
    folder, original = scratch / "venue", scratch / "original"
    copy_folder(folder, original)

    outcomes: dict[tuple[str, str], str] = {}
    for name in list_paths(original, is_exhaustive):
        for change in CHANGES:
            replacement = None if change == REMOVED else scratch / change / name
            if replacement is not None and is_unchanged(original / name, replacement):
                continue
            copy_folder(original, folder)
            replace_path(folder / name, replacement)
            outcomes[change, name] = describe_start(folder, reported)

    lossy = {(disks, *case) for case, outcome in outcomes.items() if outcome == "lost fills"}
    assert lossy == {case for case in UNDETECTABLE if case[0] == disks}
    # A start that always refused would pass so far.
    harmless = ["data/run", "data/messages", "data/log/segment-00000001.index"]
    repairable = ["second/log", "data/log", "data/has-run"] if settle_level > 1 else []
    assert {outcomes[REMOVED, name] for name in harmless + repairable} == {"complete"}
    assert settle_level == 1 or outcomes[REMOVED, "second"] == "refused"  # it may be a disk that is not mounted


def describe_start(folder: Path, reported: list[str]) -> str:
    """Start a venue, and say whether it has refused, is complete or has lost fills."""
    config = folder / "venue.toml"
    if not config.exists():
        return "refused"
    with start_venue(folder) as venue:
        if not venue.printed:
            last_line = venue.log.read_text().splitlines()[-1]
            assert venue.process.returncode in (1, 2), last_line
            assert "Traceback" not in venue.log.read_text(), last_line
            return "refused"
    return "complete" if list_fills(folder / "data") == reported else "lost fills"
