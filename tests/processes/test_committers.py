"""Extra committers as processes: what a disk takes with it, and what it cannot."""

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from bench.load_client import LoadClient
from bench.order_program import seeded_program
from bench.venue_config import COMP_IDS, CONFIG
from bench.venue_process import VenueError, VenueProcess, venue_on
from exchange.records.codec import decode_fields
from exchange.records.kinds import Kind
from exchange.records.platform import epochs
from exchange.records.record import Record
from exchange.streams.local.storage.log_reader import open_log
from tests.processes.audits import assert_audit_holds
from tests.processes.test_kills import DEADLINE_S, RATE, load_with_kills

SECONDS = 1
OTHER_DISK = "other-disk"


def config_with_committer(directory: Path, settle_level: int) -> Path:
    """The bench's venue with a second committer."""
    text = CONFIG.read_text()
    assert text.count("settle_level = 1 ") == 1
    text = text.replace("settle_level = 1 ", f"settle_level = {settle_level} ")
    text += f'\n[process.committer-2]\nruns = ["committer"]\ndirectory = "{OTHER_DISK}"\n'
    shutil.copy(CONFIG.with_name("bench.credentials.toml"), directory)
    file = directory / "venue.toml"
    file.write_text(text)
    return file


def ordinal(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [str(Path(sys.executable).with_name("ordinal")), *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=False)


async def trade(venue: VenueProcess) -> None:
    """A few thousand orders, all answered."""
    await venue.wait_until_open()
    program = seeded_program(RATE * SECONDS, len(COMP_IDS), 1)
    client = await LoadClient.connect(venue.host, venue.order_entry_port, COMP_IDS)
    client.load(program, window=0)
    await client.run_rate(program.turns, RATE, DEADLINE_S)
    await client.close()


async def ends(venue: VenueProcess, level: str) -> dict[str, int]:
    return {entry["name"]: entry["levels"][level] for entry in (await venue.status("sequencer"))["partitions"]}


def records(data: Path, upto: dict[str, int]) -> dict[str, list[Record]]:
    """The first records of each partition."""
    log = open_log(data)
    return {name: list(log.records(name))[:end] for name, end in upto.items()}


async def crash(venue: VenueProcess) -> None:
    """Every process of the venue dies at once."""
    for pid in (await venue.processes()).values():
        os.kill(pid, signal.SIGKILL)


async def test_kills_of_a_committer_under_load_lose_nothing_and_it_catches_up(scratch: Path) -> None:
    await load_with_kills(("committer-2",), 1, scratch, config_with_committer(scratch, settle_level=2))


async def test_a_log_lost_at_level_2_comes_back_with_all_that_two_committers_had(scratch: Path) -> None:
    config, data = config_with_committer(scratch, settle_level=2), scratch / "data"
    with venue_on(data, scratch / "venue.log", config) as venue:
        await trade(venue)
        settled = await ends(venue, "committed:2")
        await crash(venue)
    before = records(data, settled)
    (data / "log").rename(scratch / "burnt")
    with venue_on(data, scratch / "venue.log", config) as venue:
        await trade(venue)
    assert records(data, settled) == before
    assert sum(map(len, before.values())) > RATE
    assert_audit_holds(config, data)


async def test_a_venue_opens_without_a_committer_that_it_can_do_without(scratch: Path) -> None:
    config, data = config_with_committer(scratch, settle_level=1), scratch / "data"
    with venue_on(data, scratch / "venue.log", config) as venue:
        await venue.wait_until_open()
    shutil.rmtree(data / OTHER_DISK)
    (data / OTHER_DISK).write_text("no directory")
    with venue_on(data, scratch / "venue.log", config) as venue:
        await venue.wait_until_open(without="committer-2")
        states = {entry["name"]: entry["state"] for entry in (await venue.status("node"))["processes"]}
        assert states["committer-2"] != "running"
        client = await LoadClient.connect(venue.host, venue.order_entry_port, COMP_IDS)
        await client.close()


async def test_a_log_lost_at_level_1_is_rejected_until_somebody_answers_for_it(scratch: Path) -> None:
    config, data = config_with_committer(scratch, settle_level=1), scratch / "data"
    with venue_on(data, scratch / "venue.log", config) as venue:
        await trade(venue)
    accept = ("admin", str(config), "accept-loss", "--data", str(data), "--by", "ada", "--why", "it burnt")
    there = ordinal(*accept)
    assert (there.returncode, there.stderr) == (2, f"{data}/log: the log is there; allowed: when it is gone\n")
    (data / "log").rename(scratch / "burnt")
    for level in (1, 2):  # more is promised from now on, and nothing of what was
        config = config_with_committer(scratch, settle_level=level)
        with (
            pytest.raises(
                VenueError, match=f"go on without: ordinal admin CONFIG accept-loss --data {data} --why TEXT"
            ),
            venue_on(data, scratch / "venue.log", config) as venue,
        ):
            await venue.wait_until_open()
    config = config_with_committer(scratch, settle_level=1)
    assert ordinal(*accept).stdout == (
        f"loss accepted: the next start on {data} goes on with the longest log that is left\n"
    )
    with venue_on(data, scratch / "venue.log", config) as venue:
        await trade(venue)
    log = open_log(data)
    told = [decode_fields(record.payload) for record in log.records("command") if record.stream == epochs.STREAM]
    assert [fields for fields in told if fields[0] == Kind.LOSS_ACCEPTED] == [(Kind.LOSS_ACCEPTED, "ada", "it burnt")]
    copy = open_log(data / OTHER_DISK)
    assert copy.end == log.end
    assert copy.copied(0, log.end) == log.copied(0, log.end)
    assert_audit_holds(config, data)
