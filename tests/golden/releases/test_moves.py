"""The log of every release can move to a cluster and back, whatever retention or a restore has done to it."""

from datetime import timedelta
from pathlib import Path

import pytest

from exchange.hosting.engine import open_local_history
from exchange.records.positions import Position, Record
from exchange.streams.api import HistoryRemovedError
from tests.golden.releases.recorder import RELEASES, copy_as_data, unpack, using
from tests.kit.fake_clock import FakeClock, needs_libfaketime
from tests.kit.fix_client import FixClient, values
from tests.kit.moves import Place, choose_place, move, try_move
from tests.ordinal.history.audit.outsider import run_reader, select_lines

pytestmark = pytest.mark.long


def unpack_venue(release: str, backup: str, directory: Path) -> Place:
    unpacked = unpack(release, directory)
    copy_as_data(unpacked / backup, directory / "first")
    return choose_place(unpacked / backup / "config/venue.toml", directory / "first")


def read_retained(place: Place) -> dict[str, list[Record]]:
    """Return the records of each partition from its floor on."""
    history = open_local_history(place.data)
    firsts = dict.fromkeys(history.partitions, 0) | {name: it.end for name, it in history.find_floors().items()}
    return {name: list(history.records(name, Position(first))) for name, first in firsts.items()}


def assert_has(place: Place, expected: dict[str, list[Record]]) -> None:
    history = place.read()
    for name, records in expected.items():
        if records:
            assert list(history.records(name, records[0].position))[: len(records)] == records, name


def move_there_and_back(first: Place) -> Place:
    """Return the place in which the venue ends, after checking that every record has come along."""
    cluster, last = first.as_cluster("cluster", nodes=1), first.as_host("last")
    expected = read_retained(first)
    with cluster.running_servers():
        move(first, cluster)
        assert_has(cluster, expected)
        move(cluster, last)
    assert_has(last, expected)
    return last


@pytest.mark.parametrize("release", [RELEASES[0], *(pytest.param(it, marks=pytest.mark.soak) for it in RELEASES[1:])])
def test_the_published_digests_of_a_release_hold_after_a_move(release: str, tmp_path: Path) -> None:
    last = move_there_and_back(unpack_venue(release, "backup", tmp_path))
    audit = last.run("audit", "--verify", str(tmp_path / release / "digests.txt"))
    assert audit.returncode == 0, audit.stdout + audit.stderr
    (last.data / "manifest.json").touch()  # the log's clock is years ahead, so it cannot be backed up
    assert select_lines(run_reader(last.data).stdout, "digest") == select_lines(audit.stdout, "digest")


def test_a_damaged_copy_in_a_cluster_is_found(tmp_path: Path) -> None:
    first = unpack_venue(RELEASES[-1], "backup", tmp_path)
    cluster = first.as_cluster("cluster", nodes=1)
    with cluster.running_servers():
        move(first, cluster, "--prepare")
    with cluster.running_servers():  # at its start, a server would cut the damage off, and the move would continue
        block = min(cluster.data.glob("n1/nats-1/jetstream/*/streams/*session/msgs/*.blk"))
        content = bytearray(block.read_bytes())
        content[len(content) // 3] ^= 1
        block.write_bytes(content)
        for options in (["--prepare"], []):
            refused = try_move(first, cluster, *options)
            assert (refused.returncode, "\nThe copy is damaged, " in refused.stderr) == (1, True), refused.stderr
    assert first.read().partitions


def test_a_lost_range_moves(tmp_path: Path) -> None:
    first = unpack_venue(RELEASES[-1], "after-restore", tmp_path)
    lost_ranges = first.read().partitions["sym-1"].lost_ranges
    last = move_there_and_back(first)
    assert len(lost_ranges) == 1
    assert last.read().partitions["sym-1"].lost_ranges == lost_ranges
    assert last.run("audit").returncode == 0


@needs_libfaketime
@pytest.mark.parametrize("release", [pytest.param(RELEASES[0], marks=pytest.mark.soak), RELEASES[-1]])
async def test_a_venue_continues_with_what_retention_has_left(release: str, tmp_path: Path) -> None:
    last = move_there_and_back(unpack_venue(release, "after-removal", tmp_path))
    with pytest.raises(HistoryRemovedError):
        next(last.read().records("sym-1"))
    clock = FakeClock(tmp_path)
    clock.set_shift(timedelta(hours=1))
    with using(clock), last.running() as venue:
        acme = await FixClient.connect(venue.order_entry_port, "ACME-1", 11)
        await acme.log_on("98=0|108=30|554=demo|")
        bolt = await venue.logged_on("BOLT-1")
        await bolt.order("AFTER-THE-MOVE", "buy 10 ALFA 10.00")
        assert values(await acme.until("|32=10|"), 11)[-1] == "ICEBERG"
        backup = last.run("backup", str(tmp_path / "backup"))
    assert backup.returncode in (0, 4), backup.stderr
    venue.assert_no_role_failed()
    venue.assert_no_events("checkpoint rejected")
