"""A sequencer appends the pending commands ahead of later orders, and removes them once they are durable."""

import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from exchange.hosting import pending_commands
from exchange.hosting.pending_commands import PendingCommand, PendingCommands
from exchange.hosting.pending_publisher import PendingPublisher
from exchange.records.trading.operator_commands import InstrumentHalted, KillScope
from tests.kit.fix_client import summarize_reports
from tests.kit.in_process_venue import Venue
from tests.kit.in_process_venue import venue as in_process_venue
from tests.kit.records import kill_switch_set
from tests.kit.waiting import until

KILL = kill_switch_set(KillScope.PARTICIPANT, "ACME", who="user:ana")


@pytest.fixture
async def venue() -> AsyncIterator[Venue]:
    async with in_process_venue() as running:
        yield running


def start_feed(venue: Venue, store: PendingCommands) -> PendingPublisher:
    publisher = PendingPublisher(venue.sequencer, store, lambda: time.time_ns() + venue.passed_ns)
    publisher.start()
    return publisher


def count_pending_records(venue: Venue) -> list[int]:
    streams = (venue.sequencer.appenders[name].stream("emergency/pending") for name in ("sym-1", "sym-2"))
    return [0 if stream is None else stream.end for stream in streams]


async def test_sequencer_that_was_only_stalled_takes_a_command_before_the_next_order(
    venue: Venue, tmp_path: Path
) -> None:
    store = PendingCommands(tmp_path)
    start_feed(venue, store)
    client = await venue.logged_on("ACME-1")
    await store.add([PendingCommand(KILL, "sym-1", 1)])
    venue.passed_ns += 100_000_000
    await client.order("A1", "buy 10 ALFA 9.90")
    assert summarize_reports(await client.frames(1)) == [("8", "KILL_SWITCH")]
    await until(lambda: not store.read())
    assert count_pending_records(venue) == [1, 0]


async def test_command_stays_pending_until_it_is_durable(venue: Venue, tmp_path: Path) -> None:
    store = PendingCommands(tmp_path)
    await store.add([PendingCommand(KILL, "sym-1", 1)])
    venue.hold_disk("sym-1")
    publisher = start_feed(venue, store)
    await until(lambda: venue.sequencer.log.end > venue.sequencer.log.synced)
    publisher.close()
    await venue.crash()
    await venue.start_sequencer()
    assert (count_pending_records(venue), len(store.read())) == ([0, 0], 1)
    start_feed(venue, store)
    await until(lambda: not store.read())
    assert count_pending_records(venue) == [1, 0]


async def test_what_no_partition_here_can_take_stays_pending(venue: Venue, tmp_path: Path) -> None:
    store = PendingCommands(tmp_path)
    others = [PendingCommand(KILL, "sym-3", 1), PendingCommand(InstrumentHalted("NOPE", "ana", ""), None, 2)]
    await store.add([*others, PendingCommand(InstrumentHalted("GAMA", "ana", ""), None, 3)])
    start_feed(venue, store)
    await until(lambda: store.read() == others)
    assert count_pending_records(venue) == [0, 1]


async def test_spare_file_counts_while_the_data_directory_cannot_be_read(
    venue: Venue, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pending_commands, "SPARE_DIRECTORY", tmp_path)
    store = PendingCommands(tmp_path)
    start_feed(venue, store)
    client = await venue.logged_on("ACME-1")
    store.path.mkdir()
    await store.add([PendingCommand(KILL, "sym-1", 1)])
    venue.passed_ns += 100_000_000
    await client.order("A1", "buy 10 ALFA 9.90")
    assert summarize_reports(await client.frames(1)) == [("8", "KILL_SWITCH")]
