"""A start continues this venue's whole history, or refuses and names the way out."""

import os
import re
import shutil
import signal
from pathlib import Path

import pytest

from exchange.hosting.engine import open_local_history
from ordinal.config.loader import load_venue
from tests.kit.configs import set_trial, write_demo
from tests.kit.fix_client import summarize_reports, values
from tests.kit.operations import admin, administer, edit_config
from tests.kit.own_data import copy_folder, create_venue, list_fills, read_refusal, start_venue, trade, write_venue
from tests.kit.program import assert_audit_passes, ordinal
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.long

FAILED_START = "main: failed before the venue was open: log cannot be used: "
SECOND_SEQUENCER = """
[partition.user-2]
home = "other"

[process.other]
runs = ["sequencer"]
"""


def read_files(directory: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def run_on(folder: Path, command: str, *arguments: str) -> tuple[int, str]:
    """Run a command on the venue of a folder. Return its exit code and all its output."""
    done = ordinal(command, str(folder / "venue.toml"), *arguments, "--data", str(folder / "data"))
    return done.returncode, done.stdout + done.stderr


def read_advised_id(venue: RunningVenue) -> str:
    warnings = venue.wait_for_events("the venue has no ID")
    (advised,) = {re.findall(r"add id = '(\w+)'", warning["remedy"])[0] for warning in warnings}
    return advised


async def test_snapshot_of_the_first_disk_is_repaired_from_the_second(scratch: Path) -> None:
    folder = scratch / "venue"
    config = create_venue(folder, disks=2)
    with start_venue(folder) as venue:
        fills = await trade(venue, 2)
        with venue.paused("main"):
            copy_folder(folder / "data", scratch / "snapshot")
        fills += await trade(venue, 10)
        administer(venue, "kill", "participant", "ACME")
    copy_folder(scratch / "snapshot", folder / "data")
    with start_venue(folder) as venue:
        member = await venue.logged_on("ACME-1")
        await member.order("after", "sell 1 ALFA 9.90")
        assert summarize_reports((await member.until("|11=after|"))[-1:]) == [("8", "KILL_SWITCH")]
    assert list_fills(folder / "data") == fills
    assert_audit_passes(config, folder / "data")


@pytest.mark.parametrize("settle_level", [1, 2])
async def test_second_disk_that_a_copy_has_used_is_refused(scratch: Path, settle_level: int) -> None:
    folder, staging = scratch / "venue", scratch / "staging"
    edit_config(create_venue(folder, 2, settle_level), ('"../second"', f'"{scratch}/second"'))
    with start_venue(folder) as venue:
        fills = await trade(venue, 2)
    copy_folder(folder, staging)
    with start_venue(staging) as venue:
        await trade(venue, 2)
    code, refusal = read_refusal(folder)
    assert (code, re.sub("started at [^;]+", "started at TIME", refusal)) == (
        1,
        f"{FAILED_START}{folder}/data/log and {scratch}/second/log disagree: the log of committer-2 has an epoch that "
        "the sequencer's log lacks, and was last started at TIME; find out which is right before you move either "
        "(docs/venue/troubleshooting.md, Two logs that disagree)",
    )
    (scratch / "second/log").rename(scratch / "used by staging")
    with start_venue(folder) as venue:
        fills += await trade(venue, 1)
    assert list_fills(folder / "data") == fills


async def test_empty_second_disk_is_filled_only_when_asked(scratch: Path) -> None:
    folder, second = scratch / "venue", scratch / "second"
    config = create_venue(folder)
    with start_venue(folder) as venue:
        fills = await trade(venue, 1)
    edit_config(
        config, ("settle_level = 1", f'second_disk = "{second}"'), ("[limits]", "[limits]\ncrashes_per_minute = 1")
    )
    second.mkdir()
    assert read_refusal(folder) == (
        1,
        f"committer-2: failed before the venue was open: log cannot be used: {second}: has no copy of the log; "
        f"mount the second disk; if it is a new one, run `ordinal admin {config} fill-disk --data {folder}/data`; "
        "to trade without it, set durability.settle_level = 1",
    )
    edit_config(config, ("second_disk", "settle_level = 1\nsecond_disk"))
    with start_venue(folder) as venue:
        fills += await trade(venue, 1)
    assert list(second.iterdir()) == []
    edit_config(config, ("settle_level = 1\n", ""))
    assert run_on(folder, "admin", "fill-disk") == (0, f"{second}: the venue will copy its log there\n")
    with start_venue(folder) as venue:
        fills += await trade(venue, 1)
    for number in (*second.glob("disk-number"), *folder.glob("data/disk-number-*")):  # as release 1.4 leaves it
        number.unlink()
    with start_venue(folder) as venue:
        fills += await trade(venue, 1)
    assert list_fills(second) == fills

    assert run_on(folder, "backup", str(scratch / "backup"))[0] == 0
    (folder / "data").rename(scratch / "lost")
    second.rename(scratch / "not mounted")
    code, output = run_on(folder, "restore", str(scratch / "backup"))
    assert (code, f"ONE STEP REMAINS: the venue needs its second disk, {second}. " in output) == (0, True)
    assert f"{second}: has no copy of the log" in read_refusal(folder)[1]
    (scratch / "not mounted").rename(second)
    assert f"{second}: is not the disk that the venue has last used" in read_refusal(folder)[1]


def test_existing_venue_with_both_logs_on_one_disk_opens_degraded(scratch: Path) -> None:
    config = write_demo(scratch, ("settle_level = 1", f'second_disk = "{scratch}/second"'), layout="single")
    with running_venue(scratch / "data", config) as venue:
        wait_until(lambda: venue.run("status").stdout, lambda status: status.startswith("health: ok"))
    with running_venue(scratch / "data", set_trial(config, False)) as venue:
        problem = f"{scratch}/second is on the file system of the first disk"
        status = wait_until(lambda: venue.run("status").stdout, lambda it: "degraded" in it and problem in it)
    assert status.startswith("health: degraded")


async def test_empty_first_disk_is_filled_from_the_second_only_when_asked(scratch: Path) -> None:
    folder = scratch / "venue"
    create_venue(folder, disks=2)
    with start_venue(folder) as venue:
        fills = await trade(venue, 2)
    (folder / "data").rename(scratch / "not mounted")
    (folder / "data").mkdir()
    assert "a start alone does not create one" in read_refusal(folder)[1]
    assert list((folder / "data").iterdir()) == []
    code, output = run_on(folder, "admin", "fill-disk")
    assert code == 0
    assert re.match(f"{folder}/data: the next start.* recovers the log.* from .*/second\n", output)
    with start_venue(folder) as venue:
        assert "SAFE MODE" in venue.printed
        venue.output("admin", "leave-safe-mode")
        fills += await trade(venue, 1)
    assert list_fills(folder / "data") == fills


def test_copy_without_its_mark_is_refused(scratch: Path) -> None:
    folder = scratch / "venue"
    create_venue(folder)
    start_venue(folder).stop()
    (folder / "data/has-run").unlink()
    assert "the log may be an incomplete copy, because the file has-run is missing" in read_refusal(folder)[1]


async def test_newest_segment_can_be_put_back_after_a_refusal(scratch: Path) -> None:
    folder = scratch / "venue"
    create_venue(folder)
    with start_venue(folder) as venue:
        fills = await trade(venue, 10)
    (folder / "data/has-run").write_bytes(b"")  # as release 1.3 leaves it, so that only the log's files show the loss
    newest = max(folder.glob("data/log/segment-*.log"))
    newest.rename(scratch / "not copied")
    assert read_refusal(folder) == (
        1,
        f"{FAILED_START}{folder}/data/log: the log has lost its end, or has been replaced, and no other committer is "
        "guaranteed to have all durable records; restore the log, or accept the loss: "
        f"ordinal admin {folder}/venue.toml accept-loss --why TEXT --data {folder}/data",
    )
    (scratch / "not copied").rename(newest)
    with start_venue(folder) as venue:
        fills += await trade(venue, 1)
    assert list_fills(folder / "data") == fills


async def test_mark_follows_the_log_of_a_venue_that_is_killed(scratch: Path) -> None:
    folder = scratch / "venue"
    edit_config(create_venue(folder), ("segment_blocks = 60", "segment_blocks = 100_000"))
    segment, mark = folder / "data/log/segment-00000001.log", folder / "data/has-run"
    with start_venue(folder) as venue:
        earlier = segment.read_bytes()
        await trade(venue, 2)
        after_trades = mark.read_bytes()
        wait_until(mark.read_bytes, after_trades.__ne__)
        for pid in (await venue.processes()).values():
            os.kill(pid, signal.SIGKILL)
    segment.write_bytes(earlier)
    assert "has lost its end" in run_on(folder, "backup", str(scratch / "backup"))[1]
    assert "the log has lost its end" in read_refusal(folder)[1]


@pytest.mark.parametrize("loss", ["snapshot", "newest segment", "disk"])
async def test_accepted_loss_issues_no_id_again(scratch: Path, loss: str) -> None:
    folder, data = scratch / "venue", scratch / "venue" / "data"
    config = create_venue(folder)
    with start_venue(folder) as venue:
        await trade(venue, 2)
    copy_folder(data, scratch / "snapshot")
    with start_venue(folder) as venue:
        await trade(venue, 10)
    if loss == "snapshot":
        copy_folder(scratch / "snapshot", data)
    elif loss == "newest segment":
        max(data.glob("log/segment-*.log")).unlink()
    else:
        shutil.rmtree(data)
        data.mkdir()
    assert admin(venue, "accept-loss", "--why", loss)[0] == 0
    with start_venue(folder) as venue:
        assert "REJECTS NEW ORDERS until you leave safe mode" in venue.printed
        administer(venue, "leave-safe-mode")
        admin(venue, "instrument", "resume", "ALFA")  # an empty log has no halts
        member = await venue.logged_on("ACME-1")
        await member.order("after", "sell 1 ALFA 9.90")
        (order_id,) = values((await member.until("|11=after|"))[-1:], 37)
        assert int(order_id.removeprefix("sym-1-")) > 10**15
    with start_venue(folder) as venue:
        assert venue.printed.startswith("venue is open")
    assert_audit_passes(config, data)


@pytest.mark.parametrize("deleted", ["data", "data/log"])
async def test_running_venue_stops_trading_when_its_log_is_deleted(scratch: Path, deleted: str) -> None:
    folder = scratch / "venue"
    config = create_venue(folder)
    edit_config(config, ("segment_blocks = 60\n", ""))  # creating the next segment would fail too
    with start_venue(folder) as venue:
        await trade(venue, 1)
        shutil.rmtree(folder / deleted, ignore_errors=True)  # the venue may create a file in it meanwhile
        (failure, *_) = venue.wait_for_events("log failed, appending stopped")
        assert failure["reason"].startswith("The open segment was deleted, moved or replaced")
        venue.wait_for_events("process failed", child="main")


def test_other_venues_config_changes_nothing(scratch: Path) -> None:
    folder, other, without_id = scratch / "venue", scratch / "other", scratch / "old"
    own_id, other_id = load_venue(create_venue(folder)).id, load_venue(write_venue(other)).id
    write_venue(without_id, has_id=False)
    for each in (other, without_id):
        (each / "data").symlink_to(folder / "data")
    mismatch = (
        f'{other}/venue.toml: venue.id: "{other_id}", but {other}/data/log belongs to the venue "{own_id}"; '
        "use the config of that venue, or the data of this one"
    )
    with start_venue(folder):
        assert run_on(other, "apply") == (2, f"{mismatch}\n")
    before = read_files(folder)
    assert read_refusal(other) == (2, mismatch)
    for command in (
        ["process", "operator"],
        ["create"],
        ["backup", str(scratch / "b")],
        ["admin", "accept-loss", "--why", "x"],
    ):
        assert run_on(other, *command) == (2, f"{mismatch}\n")
    assert read_refusal(without_id) == (
        2,
        f"{without_id}/venue.toml: venue.id: missing, but {without_id}/data/log belongs to a venue with an ID; "
        f'check that this is the right data, and use its config, which has id = "{own_id}" in [venue]',
    )
    assert read_files(folder) == before


async def test_venue_without_an_id_is_told_the_only_one_that_it_accepts(scratch: Path) -> None:
    folder = scratch / "venue"
    config = write_venue(folder, disks=2, has_id=False)
    with start_venue(folder) as venue:
        fills, advised = await trade(venue, 1), read_advised_id(venue)
    assert run_on(folder, "backup", str(scratch / "before"))[0] == 0
    edit_config(config, ('id = ""', 'id = "0123456789abcdef"'))
    assert read_refusal(folder) == (
        2,
        f'{config}: venue.id: "0123456789abcdef", but {folder}/data/log has no ID, '
        "so it is another venue's or an incomplete copy; "
        f'if you are giving this venue its first ID, set id = "{advised}"',
    )
    edit_config(config, ("0123456789abcdef", advised))
    with start_venue(folder) as venue:
        fills += await trade(venue, 1)
        venue.assert_no_events("the venue has no ID")
    assert [(folder / disk / "log/venue-id").read_text() for disk in ("data", "second")] == [f"{advised}\n"] * 2
    for disk in ("data", "second"):
        shutil.rmtree(folder / disk)
    assert "a start alone does not create one" in read_refusal(folder)[1]
    assert run_on(folder, "restore", str(scratch / "before"))[0] == 0
    assert run_on(folder, "admin", "fill-disk")[0] == 0  # both directories are on one disk here
    with start_venue(folder) as venue:
        assert "continued from the log" in venue.printed
    assert list_fills(folder / "data") == fills[:1]


def test_backup_is_restored_only_for_its_venue(scratch: Path) -> None:
    folder, other, backup = scratch / "venue", scratch / "other", scratch / "backup"
    own_id = load_venue(create_venue(folder)).id
    write_venue(other)
    with start_venue(folder):
        assert run_on(folder, "backup", str(backup))[0] == 0
    code, output = run_on(other, "restore", str(backup))
    assert (code, f'but {backup}/log belongs to the venue "{own_id}"' in output) == (2, True)
    assert not (other / "data").exists()


def test_repeated_restore_deletes_no_log_that_was_put_back(scratch: Path) -> None:
    folder, backup = scratch / "venue", scratch / "backup"
    create_venue(folder)
    with start_venue(folder):
        assert run_on(folder, "backup", str(backup))[0] == 0
    (folder / "data/restoring").touch()  # as an interrupted restore leaves it
    before = read_files(folder / "data/log")
    code, output = run_on(folder, "restore", str(backup))
    assert (code, "has a log that is not a part of this backup" in output) == (2, True)
    assert read_files(folder / "data/log") == before


def test_interrupted_first_start_can_be_repeated(scratch: Path) -> None:
    folder = scratch / "venue"
    create_venue(folder, disks=2)
    (folder / "second").write_text("no directory, so the first start waits for its committer")
    with RunningVenue(folder / "data", folder / "venue.toml") as venue:
        venue.wait_for_events("waiting for committers")
        venue.stop(signal.SIGKILL)
    (folder / "second").unlink()
    with start_venue(folder) as venue:
        assert "NEW VENUE" in venue.printed
    assert run_on(folder, "create") == (
        2,
        f"{folder}/data: a venue has run here, so nothing was changed; start it, or choose another --data\n",
    )


def test_log_of_a_further_sequencer_is_created_once_and_then_checked(scratch: Path) -> None:
    folder, further = scratch / "venue", scratch / "venue/data/sequencers/other"
    config = create_venue(folder)
    start_venue(folder).stop()
    edit_config(config, append=SECOND_SEQUENCER)
    assert "if this sequencer has never run, use `ordinal create" in read_refusal(folder)[1]
    assert run_on(folder, "create")[0] == 0
    start_venue(folder).stop()
    copy_folder(further, scratch / "snapshot")
    start_venue(folder).stop()
    assert "user-2" in open_local_history(folder / "data").partitions
    copy_folder(scratch / "snapshot", further)
    assert f"{further}/log: the log has lost its end" in read_refusal(folder)[1]
    shutil.rmtree(further)
    assert f"{further}/log: the log is missing" in read_refusal(folder)[1]
    assert run_on(folder, "create")[0] == 2
    edit_config(config, (SECOND_SEQUENCER, '\n[partition.user-2]\nhome = "main"\n'))
    assert f"process.other: missing or changed, but {further} has a log" in read_refusal(folder)[1]


def test_kill_switch_is_not_pending_for_a_venue_that_runs_elsewhere(scratch: Path) -> None:
    folder, earlier = scratch / "venue", scratch / "earlier"
    config = create_venue(folder)
    with start_venue(folder) as venue:
        copy_folder(folder / "data", earlier)
        done = ordinal("admin", str(config), "kill", "venue", "--data", str(earlier))
    assert (done.returncode, done.stderr.splitlines()[1:]) == (
        3,
        [
            f"NOT IN FORCE: the kill switch of the venue is kept in {earlier}, but no venue is running there, and "
            f"another process has the venue's port {venue.order_entry_port}",
            "It applies only if the venue starts there. Repeat the command with the right --data",
        ],
    )


def test_backup_and_restore_need_neither_the_tls_files_nor_the_earlier_name(scratch: Path) -> None:
    folder, backups = scratch / "venue", scratch / "backups"
    config = create_venue(folder)
    start_venue(folder).stop()
    assert run_on(folder, "backup", str(backups / "first"))[0] == 0
    tls = '\n[tls]\ncertificate = "absent.pem"\nkey = "absent.pem"\n'
    edit_config(config, ("[venue]", '[venue]\nname = "renamed"'), append=tls)
    code, output = run_on(folder, "backup", "--add", str(backups))
    assert (code, f"continues the audit of {backups}/first" in output) == (0, True)
    assert re.match(rf"{backups}/\d{{4}}-\d\d-\d\dT\d{{6}}Z: backup of renamed", output)
    shutil.rmtree(folder / "data")
    code, output = run_on(folder, "restore", str(backups / "first"))
    assert (code, "a backup has no TLS files, so install them before the start" in output) == (0, True)
