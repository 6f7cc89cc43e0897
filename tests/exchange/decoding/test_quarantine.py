"""Quarantined positions are rejected identically by every reader, wherever it starts."""

from pathlib import Path

import pytest

from exchange.decoding.decisions import NO_DECISIONS, Decisions, VersionRange, decisions_about
from exchange.decoding.runner import under_quarantine
from exchange.records.platform.decoder_commands import DecoderSuspended
from exchange.records.positions import End, Position, Record, StreamPosition
from exchange.runtime.times import LogTimeNs
from tests.exchange.decoding.echo import Echo
from tests.exchange.decoding.echo_venue import echo_replica, echo_venue
from tests.kit.decoders import rederive
from tests.kit.records import decoder_activated, position_quarantined
from tests.kit.waiting import until

RECORDS = [
    Record(
        position=Position(index),
        stream="in",
        stream_position=StreamPosition(index),
        event_time=LogTimeNs(1),
        sequencing_time=LogTimeNs(2),
        payload=payload,
    )
    for index, payload in enumerate((b"a", b"b", b"crash", b"d", b"crash", b"f", b"g"))
]
DERIVED = [b"1 a", b"2 b", b"unread 2", b"3 d", b"unread 4", b"4 f", b"5 g"]


def test_a_quarantined_record_is_rejected_and_never_applied() -> None:
    assert [output.payload for output in rederive(lambda: under_quarantine(Echo(), {2, 4}), RECORDS)] == DERIVED


@pytest.mark.parametrize("end", range(7))
def test_a_decoder_that_is_restored_anywhere_rejects_the_same_records(end: int) -> None:
    decoder = under_quarantine(Echo(), {2, 4})
    first = [payload for record in RECORDS[:end] for _, payload in decoder.apply(*record)]
    restored = under_quarantine(Echo(), {2, 4})
    restored.restore({part.name: part.encode() for part in decoder.snapshot()})
    assert first + [payload for record in RECORDS[end:] for _, payload in restored.apply(*record)] == DERIVED


def test_decisions_are_filtered_by_decoder_kind_and_partition() -> None:
    history = [
        position_quarantined("echo", position=7),
        position_quarantined("echo", partition="sym-2", position=8),
        position_quarantined("matcher", position=9),
        decoder_activated("echo", partition="sym-2", position=10, version="one", source_digest="0f"),
        position_quarantined("echo", position=11),
    ]
    assert decisions_about("echo", "sym-1", history) == Decisions(frozenset((7, 11)))


def test_versions_have_ranges_and_none_is_active_while_suspended() -> None:
    history = [
        decoder_activated("echo", position=0, version="one", source_digest="0f"),
        DecoderSuspended("echo", "sym-1", "ana", ""),
        decoder_activated("echo", position=0, version="one", source_digest="0f", why="resumed"),
        decoder_activated("echo", position=40, version="two", source_digest="1e"),
    ]
    version_ranges = (VersionRange(End(0), "one", "0f"), VersionRange(End(40), "two", "1e"))
    active = decisions_about("echo", "sym-1", history)
    assert (active, active.version, active.since) == (Decisions(version_ranges=version_ranges), "two", 40)
    assert [active.version_at(position) for position in (0, 39, 40)] == ["one", "one", "two"]
    suspended = decisions_about("echo", "sym-1", history[:2])
    assert (suspended.version, suspended.since, NO_DECISIONS.version, NO_DECISIONS.version_at(0)) == (
        None,
        0,
        None,
        None,
    )
    rolled_back = decisions_about(
        "echo", "sym-1", [*history, decoder_activated("echo", position=70, version="one", source_digest="0f")]
    )
    assert (rolled_back.version_at(69), rolled_back.version_at(70)) == ("two", "one")


async def test_replica_stops_before_a_poison_record_and_publishes_earlier_output(
    tmp_path: Path,
) -> None:
    async with echo_venue(tmp_path) as venue:
        async with echo_replica(venue) as driver:
            await venue.publish(2)
            await (await venue.sequence(b"crash")).wait_until_durable()
            await venue.publish(2)
            await until(lambda: driver.status().input_end == 6)
            assert driver.status().position == 3
            assert driver.status().stopped == (
                "crashed by sym-1 position 3 of in (ValueError: cannot): "
                "ordinal admin quarantine sym-1 3 --decoder echo --why TEXT"
            )
            assert driver.is_affected_by(position_quarantined("echo", position=3))
            assert not driver.is_affected_by(position_quarantined("echo", position=2))
            assert not driver.is_affected_by(position_quarantined("echo", partition="sym-2", position=3))
            assert not driver.is_affected_by(position_quarantined("matcher", position=3))
        assert venue.payloads("user-1", "even") + venue.payloads("user-1", "odd") == [b"2 x", b"1 x"]
        async with echo_replica(venue, decisions=Decisions(frozenset((3,)))) as driver:
            await until(lambda: driver.status().position == 6)
            assert driver.status().stopped == ""
            await until(lambda: len(venue.payloads("user-1", "even")) == 3)
        assert venue.payloads("user-1", "even") == [b"2 x", b"unread 3", b"3 x"]
        assert venue.payloads("user-1", "odd") == [b"1 x", b"4 x"]
