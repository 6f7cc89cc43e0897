"""Moves between two data directories, which need no server. The golden logs stand for a venue at several ages."""

import errno
import shutil
import time
from contextlib import nullcontext
from pathlib import Path

import pytest
from msgspec.structs import replace

from exchange.hosting.engine import open_local_history
from exchange.hosting.pending_commands import PendingCommands
from exchange.hosting.safe_mode_request import SafeModeRequest, save_request
from exchange.records.positions import Position
from exchange.runtime.times import SECOND_NS
from exchange.streams.api import HistoryRemovedError, ignore_progress
from exchange.streams.local.storage.move_markers import INCOMPLETE_MARKER, load_move_marker, save_move_marker
from ordinal.backup.move import move_venue
from ordinal.config.deployment import Deployment
from ordinal.config.loader import load_venue
from ordinal.errors import CheckFailedError
from ordinal.supervisor.data_directory import write_deployment
from tests.golden.releases.recorder import RELEASES, copy_as_data, unpack
from tests.kit.configs import replace_once, set_trial
from tests.kit.moves import Place, choose_place, move, try_move

pytestmark = pytest.mark.long

NOT_MOVED = "The venue has not moved, and "


@pytest.fixture
def old(tmp_path: Path) -> Place:
    release = unpack(RELEASES[-1], tmp_path)
    copy_as_data(release / "backup", tmp_path / "old")
    return choose_place(set_trial(release / "backup/config/venue.toml", True), tmp_path / "old")


def replace_log(place: Place, backup: str) -> None:
    """Give the venue the log that it has later: `after-removal` or `after-restore`."""
    shutil.rmtree(place.data)
    copy_as_data(place.config.parents[2] / backup, place.data)


def refuse(old: Place, new: Place, *options: str) -> str:
    done = try_move(old, new, *options)
    assert done.returncode in (1, 2, 3), done.stdout + done.stderr
    assert "Traceback" not in done.stderr
    return done.stderr


def add_second_disk(place: Place, directory: str) -> Place:
    place.config.write_text(
        replace_once(place.config.read_text(), ("settle_level = 1", f'second_disk = "{directory}"'))
    )
    return place


def flip_bit(directory: Path | str) -> Path:
    """Damage the oldest segment of a log, which no later round of a move reads."""
    segment = Path(directory, "log/segment-00000001.log")
    content = bytearray(segment.read_bytes())
    content[len(content) // 2] ^= 1
    segment.write_bytes(content)
    return segment


@pytest.mark.parametrize(("disk", "options"), [("", ["--prepare"]), ("", []), ("-2", ["--prepare"])])
def test_the_old_log_is_not_retired_for_a_damaged_copy(old: Place, disk: str, options: list[str]) -> None:
    new = old.as_host("new")
    move(old, add_second_disk(new, f"{new.data}-2"), "--prepare")
    segment = flip_bit(f"{new.data}{disk}")
    damage, remedy, state = refuse(old, new, *options).splitlines()
    assert f"{segment}: damaged at log offset " in damage
    assert remedy == (
        "The copy is damaged, so check its disks. Restore nothing, but prepare a new copy; "
        "move that whole directory away, or choose another"
    )
    assert state.startswith(NOT_MOVED)
    assert load_move_marker(new.data / "log" / INCOMPLETE_MARKER).checked_at is None


@pytest.mark.parametrize(("hours", "is_read_again"), [(1, False), (25, True)])
def test_the_last_run_reads_unchanged_files_again_only_after_a_day(
    old: Place, monkeypatch: pytest.MonkeyPatch, hours: int, is_read_again: bool
) -> None:
    new = old.as_host("new")
    move(old, new, "--prepare")
    flip_bit(new.data)
    # Date the check after the damage, which then looks like one that has not changed the file's time.
    marker, checked_at = new.data / "log" / INCOMPLETE_MARKER, time.time_ns() + 60 * SECOND_NS
    save_move_marker(marker, replace(load_move_marker(marker), checked_at=checked_at))
    monkeypatch.setattr(time, "time_ns", lambda: checked_at + hours * 3600 * SECOND_NS)
    deployments = (Deployment(load_venue(it.config, it.port_base), it.data) for it in (old, new))
    with pytest.raises(CheckFailedError, match="The copy is damaged") if is_read_again else nullcontext():
        move_venue(*deployments, ignore_progress)


def test_a_second_disk_that_both_configs_name_is_left_alone(old: Place) -> None:
    shutil.copytree(old.data, second := f"{old.data}-2")
    new = old.beside("new", add_second_disk(old, second).config.read_text())
    assert refuse(old, new, "--prepare").splitlines()[0] == (
        f"{second}: has the log of {old.config}, which the venue still needs; "
        f"leave it as it is, and choose another directory as durability.second_disk of {new.config}"
    )
    assert not new.data.exists()


def test_a_new_second_disk_must_be_mounted(old: Place) -> None:
    new = add_second_disk(old.as_host("new"), f"{old.data}-2")
    set_trial(new.config, False)
    assert f"{old.data}-2: this second disk is on the file system of {new.data}" in refuse(old, new, "--prepare")


def test_no_repair_accepts_a_retired_disk(old: Place) -> None:
    new, backup = old.as_host("new"), str(old.config.parents[1])
    shutil.copytree(old.data, second := f"{old.data}-2")
    move(add_second_disk(old, second), new)
    for retired in (old.data, second):
        for command in (["restore", backup], ["admin", "fill-disk"], ["admin", "accept-loss", "--why", "test"]):
            done = old.run(*command)
            assert done.returncode == 2
            assert done.stderr.startswith(f"{retired}/log: is retired, because the venue has moved to {new.config}")
            assert "away" not in done.stderr
        assert not (old.data / "safe-mode.json").exists()
        shutil.rmtree(old.data)  # the first disk is lost
        old.data.mkdir()


def test_a_prepared_copy_cannot_open_and_the_old_venue_is_untouched(old: Place) -> None:
    new, before = old.as_host("new"), {path: path.read_bytes() for path in old.data.glob("log/*")}
    assert move(old, new, "--prepare").startswith("copied ")
    assert move(old, new, "--prepare").startswith("copied 0 records, and verified the whole copy; ")
    assert {path: path.read_bytes() for path in old.data.glob("log/*")} == before
    for command in (["run"], ["backup", str(old.data.with_name("backup"))], ["audit"]):
        assert "is being filled by a move, which is not complete; repeat ordinal move" in new.run(*command).stderr


def test_old_pending_commands_that_cannot_be_removed_are_reported(old: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    async def fail(*_: object) -> None:
        raise OSError(errno.EROFS, "Read-only file system")

    monkeypatch.setattr(PendingCommands, "remove", fail)
    deployments = (Deployment(load_venue(it.config, it.port_base), it.data) for it in (old, old.as_host("new")))
    warning, outcome, *_ = move_venue(*deployments, ignore_progress)
    assert "the old pending commands could not be removed: Read-only file system; delete this file" in warning
    assert outcome.startswith("the venue has moved")


def test_a_venue_moves_once(old: Place) -> None:
    new = old.as_host("new")
    first = move(old, new)
    ends = {name: it.end for name, it in new.read().partitions.items()}
    assert move(old, new) == first
    assert {name: it.end for name, it in new.read().partitions.items()} == ends
    assert f"the venue has moved to {new.config}" in refuse(old, old.as_host("other"))
    assert "--prepare: too late" in refuse(old, new, "--prepare")
    shutil.rmtree(new.data)  # it may have traded meanwhile
    assert "a retired log cannot move again" in refuse(old, new)


def test_a_copy_is_continued_across_a_lost_range(old: Place) -> None:
    new = old.as_host("new")
    move(old, new, "--prepare")
    replace_log(old, "after-restore")
    expected = list(old.read().records("sym-1"))
    move(old, new)
    assert list(new.read().records("sym-1"))[: len(expected)] == expected


def test_a_copy_of_records_that_the_venue_has_lost_is_refused(old: Place) -> None:
    new = old.as_host("new")
    replace_log(old, "after-restore")
    move(old, new, "--prepare")
    replace_log(old, "backup")
    error = refuse(old, new)
    assert "or was made before a restore; move that whole directory away, or choose another" in error
    assert NOT_MOVED in error


def test_a_copy_that_retention_has_overtaken_begins_again(old: Place) -> None:
    new = old.as_host("new")
    for later in old.data.glob("log/segment-*"):
        if later.name > "segment-00000004":
            later.unlink()
    move(old, new, "--prepare")
    replace_log(old, "after-removal")
    floor = open_local_history(old.data).find_floors()["sym-1"].end
    expected = [list(old.read().stream_records("sym-1", "refdata")), list(old.read().records("sym-1", floor))]
    move(old, new)
    history = new.read()
    assert list(history.stream_records("sym-1", "refdata")) == expected[0]
    assert list(history.records("sym-1", floor))[:-1] == expected[1]
    for name in history.partitions.keys() - {"command"}:
        with pytest.raises(HistoryRemovedError):
            next(history.records(name, Position(1)))


@pytest.mark.parametrize(
    ("change", "error"),
    [
        (("id = '", "id = 'f0"), "venue.id: "),
        (('comp_id = "ORDINAL"', 'comp_id = "OTHER"'), 'venue.comp_id: "OTHER", but the venue has "ORDINAL"'),
        (('host = "127.0.0.1"', 'host = "192.0.2.1"'), '"192.0.2.1" is not allowed with plain TCP'),
        (("[limits]\n", "[limits]\nlog_free_bytes = 1_000_000_000_000_000\n"), "would leave less than limits.log_free"),
    ],
)
def test_an_unfit_config_is_reported_while_the_venue_can_still_trade(
    old: Place, change: tuple[str, str], error: str
) -> None:
    assert error in refuse(old, old.beside("new", replace_once(old.config.read_text(), change)), "--prepare")
    assert old.read().partitions


def test_a_config_that_lacks_a_partition_is_refused(old: Place) -> None:
    new = old.beside("new", old.config.read_text().replace('"user-2"', '"user-1"'))
    assert "partition.user-2: missing, but the log has this partition" in refuse(old, new, "--prepare")


def test_credentials_that_would_revoke_a_token_are_refused(old: Place) -> None:
    credentials = old.config.with_name("demo.credentials.toml").read_text()
    old.config.with_name("new.credentials.toml").write_text(credentials.partition("[tokens.")[0])
    new = old.beside("new", old.config.read_text().replace("demo.credentials", "new.credentials"))
    assert "tokens.demo: missing or changed; copy it from " in refuse(old, new, "--prepare")


def test_a_cluster_needs_a_new_generation(old: Place) -> None:
    error = refuse(old, old.as_cluster("new", nodes=3, generation=0), "--prepare")
    assert "jetstream.generation: missing, but a move begins a new generation" in error


def test_a_second_disk_cannot_be_filled_after_removal(old: Place) -> None:
    replace_log(old, "after-removal")
    text = replace_once(old.config.read_text(), ("settle_level = 1", f'second_disk = "{old.data}-second"'))
    assert "a second disk needs the whole history" in refuse(old, old.beside("new", text), "--prepare")


def test_a_second_disk_that_is_not_mounted_could_not_be_retired(old: Place) -> None:
    new = old.as_host("new")
    old.config.write_text(replace_once(old.config.read_text(), ("settle_level = 1", f'second_disk = "{old.data}-2"')))
    assert f"{old.data}-2: has no log; mount its disk" in refuse(old, new, "--prepare")


def test_no_log_is_overwritten(old: Place) -> None:
    new = old.as_host("new")
    shutil.copytree(old.data, new.data)
    error = refuse(old, new, "--prepare")
    assert f"{new.data}: has a venue's data, which a move never overwrites" in error
    assert NOT_MOVED in error
    assert "is the data directory of both configs" in refuse(old, old)


def test_a_second_disk_that_is_added_later_is_not_overwritten_either(old: Place) -> None:
    new = old.as_host("new")
    move(old, new, "--prepare")
    shutil.copytree(old.data, f"{old.data}-2")
    new.config.write_text(replace_once(new.config.read_text(), ("settle_level = 1", f'second_disk = "{old.data}-2"')))
    assert f"{old.data}-2: has a log, which a move never overwrites" in refuse(old, new)


def test_a_snapshot_of_a_prepared_copy_cannot_be_completed_too(old: Place) -> None:
    new, twin = old.as_host("new"), old.as_host("twin")
    move(old, new, "--prepare")
    shutil.copytree(new.data, twin.data)
    move(old, new)
    assert f"the venue has moved to {new.config}" in refuse(old, twin)
    shutil.rmtree(new.data)
    twin.data.rename(new.data)
    assert "a retired log cannot move again" in refuse(old, new)


def test_no_command_suggests_starting_a_retired_venue_again(old: Place) -> None:
    move(old, old.as_host("new"))
    for command in (["create"], ["admin", "accept-loss", "--why", "test"], ["admin", "kill", "venue"]):
        error = old.run(*command).stderr
        assert "the venue has moved to" in error
        assert not any(advice in error for advice in ("start it", "away first", "until it succeeds"))


def test_a_directory_in_which_a_venue_has_run_is_refused_even_without_its_log(old: Place) -> None:
    new = old.as_host("new")
    shutil.copytree(old.data, new.data, ignore=shutil.ignore_patterns("log"))
    assert "has a venue's data, which a move never overwrites" in refuse(old, new, "--prepare")


def test_a_second_disk_that_the_config_no_longer_names_would_not_be_retired(old: Place) -> None:
    text = replace_once(old.config.read_text(), ("settle_level = 1", f'second_disk = "{old.data}-2"'))
    (old.data / "run").mkdir()
    write_deployment(load_venue(old.beside("started", text).config), old.data)
    assert f"the venue was last started with {old.data}-2" in refuse(old, old.as_host("new"), "--prepare")


def test_a_nearly_full_disk_stops_only_a_copy_that_could_fill_it_during_trading(old: Place) -> None:
    new = old.as_host("new")
    old.config.write_text(old.config.read_text().replace("[limits]\n", f"[limits]\nlog_free_bytes = {10**15}\n"))
    assert f"{old.data}: the copy would leave less than limits.log_free_bytes" in refuse(old, new, "--prepare")
    move(old, new)


def test_a_log_that_has_lost_its_end_does_not_move(old: Place) -> None:
    max(old.data.glob("log/segment-*.log")).unlink()
    assert "the log has lost its end" in refuse(old, old.as_host("new"))


def test_a_request_for_safe_mode_is_not_left_behind(old: Place) -> None:
    save_request(old.data, SafeModeRequest("user:ops", "restored"))
    assert "has a request for safe mode that is not in its log yet" in refuse(old, old.as_host("new"))


def test_accepted_damage_is_reported(old: Place) -> None:
    (old.data / "log/segment-00000001.lost-100-200").touch()
    assert "has accepted damage, and a move cannot leave such a hole" in refuse(old, old.as_host("new"), "--prepare")
