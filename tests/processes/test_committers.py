"""Extra committer processes: catch-up after a kill, and recovery from a lost disk at each `settle_level`."""

import os
import shutil
import signal
from functools import partial
from pathlib import Path

import pytest

from exchange.records.platform import epochs
from exchange.records.positions import Record
from tests.kit.fix_client import FixClient, values
from tests.kit.load.client import LoadClient
from tests.kit.load.config import COMP_IDS, CONFIG
from tests.kit.load.fix_text import PASSWORD
from tests.kit.load.order_program import seeded_program
from tests.kit.local_streams import open_log
from tests.kit.operations import USER, administer, run_admin
from tests.kit.program import assert_audit_passes
from tests.kit.running_venue import RunningVenue, VenueError, running_venue
from tests.kit.waiting import DEADLINE_S
from tests.processes.kills import RATE, load_with_kills

pytestmark = pytest.mark.long

SECONDS = 1
OTHER_DISK = "other-disk"


def config_with_committer(directory: Path, settle_level: int) -> Path:
    """Write the bench config with a second committer."""
    text = CONFIG.read_text()
    assert text.count("settle_level = 1 ") == 1
    text = text.replace("settle_level = 1 ", f"settle_level = {settle_level} ")
    text += f'\n[process.committer-2]\nruns = ["committer"]\ndirectory = "{OTHER_DISK}"\n'
    shutil.copy(CONFIG.with_name("bench.credentials.toml"), directory)
    file = directory / "venue.toml"
    file.write_text(text)
    return file


async def trade(venue: RunningVenue) -> None:
    """Send orders for a second, and wait for the responses."""
    program = seeded_program(RATE * SECONDS, len(COMP_IDS), 1)
    client = await LoadClient.connect(venue.host, venue.order_entry_port, COMP_IDS)
    client.load(program, window=0)
    await client.run_rate(program.turns, RATE, DEADLINE_S)
    await client.close()


async def ends(venue: RunningVenue, level: str) -> dict[str, int]:
    return {entry.name: entry.levels[level] for entry in (await venue.status("sequencer")).partitions}


def records(data: Path, upto: dict[str, int]) -> dict[str, list[Record]]:
    """Return each partition's records below the given end."""
    log = open_log(data)
    return {name: list(log.records(name))[:end] for name, end in upto.items()}


async def crash(venue: RunningVenue) -> None:
    """Kill all of the venue's processes."""
    for pid in (await venue.processes()).values():
        os.kill(pid, signal.SIGKILL)


async def test_kills_of_a_committer_under_load_lose_nothing_and_it_catches_up(scratch: Path) -> None:
    await load_with_kills(("committer",), 1, config_with_committer(scratch, settle_level=2))


async def test_lost_log_is_restored_at_settle_level_2(scratch: Path) -> None:
    config, data = config_with_committer(scratch, settle_level=2), scratch / "data"
    with running_venue(data, config) as venue:
        await trade(venue)
        durable = await ends(venue, "committed:2")
        await crash(venue)
    before = records(data, durable)
    (data / "log").rename(scratch / "burnt")
    with running_venue(data, config) as venue:
        await trade(venue)
    assert records(data, durable) == before
    assert sum(map(len, before.values())) > RATE
    assert_audit_passes(config, data)


async def test_second_disk_is_filled_while_trading_and_then_required(scratch: Path) -> None:
    data = scratch / "data"
    with running_venue(data, CONFIG) as venue:
        await trade(venue)
    with running_venue(data, config_with_committer(scratch, settle_level=1)) as venue:
        await trade(venue)
        venue.wait_until_healthy()
    with running_venue(data, config_with_committer(scratch, settle_level=2)) as venue:
        durable = await ends(venue, "committed:2")
        assert [event["log_offset"] > 0 for event in venue.wait_for_events("replication started", 2)] == [False, True]
    assert records(data / OTHER_DISK, durable) == records(data, durable)


@pytest.mark.soak
async def test_venue_opens_without_an_optional_committer(scratch: Path) -> None:
    config, data = config_with_committer(scratch, settle_level=1), scratch / "data"
    with running_venue(data, config) as venue:
        venue.stop()
    shutil.rmtree(data / OTHER_DISK)
    (data / OTHER_DISK).write_text("no directory")
    with RunningVenue(data, config) as venue:
        await venue.wait_until_open(without="committer-2")
        states = {entry.name: entry.state for entry in (await venue.status("node")).processes}
        assert states["committer-2"] != "running"
        client = await LoadClient.connect(venue.host, venue.order_entry_port, COMP_IDS)
        await client.close()


async def test_lost_log_at_settle_level_1_requires_accept_loss(scratch: Path) -> None:
    config, data = config_with_committer(scratch, settle_level=1), scratch / "data"
    with running_venue(data, config) as venue:
        await trade(venue)
        accept = partial(run_admin, venue, "accept-loss", "--why", "it burnt")
        running = accept()
        assert (running.returncode, running.stderr) == (
            2,
            f"{data}: has a log, and the venue is running; stop it first\n",
        )
    (data / "log").rename(scratch / "burnt")
    for level in (1, 2):  # raising `settle_level` does not protect earlier records
        config = config_with_committer(scratch, settle_level=level)
        with (
            pytest.raises(
                VenueError, match=f"accept the loss: ordinal admin {config} accept-loss --why TEXT --data {data}"
            ),
            running_venue(data, config),
        ):
            pass
    config = config_with_committer(scratch, settle_level=1)
    assert accept().stdout == (
        f"loss accepted: the next start on {data} will use the longest remaining log, in safe mode\n"
    )
    with running_venue(data, config) as venue:
        assert administer(venue, "leave-safe-mode").startswith("safe mode left; ")
        administer(venue, "instrument", "resume", "ALFA")
        member = await FixClient.connect(venue.order_entry_port, "CRUX-2")
        await member.log_on(f"98=0|108=30|141=Y|554={PASSWORD}|")
        await member.until("|148=DATA_LOST|")
        await member.order("after-B", "buy 1 ALFA 10.00")
        await member.order("after-S", "sell 1 ALFA 10.00")
        await member.until("|11=after-S|")
        (order_id,) = values((await member.until("|150=F|"))[-1:], 37)
        assert int(order_id.removeprefix("sym-1-")) > 10**15
        member.close()
    log = open_log(data)
    commands = [
        epochs.decode_epoch_record(record.payload)
        for record in log.records("command")
        if record.stream == epochs.STREAM
    ]
    assert [command for command in commands if isinstance(command, epochs.LossAccepted)] == [
        epochs.LossAccepted(USER, "it burnt")
    ]
    follower = open_log(data / OTHER_DISK)
    assert follower.end == log.end
    assert follower.read_raw_blocks(0, log.end) == log.read_raw_blocks(0, log.end)
    assert_audit_passes(config, data)
