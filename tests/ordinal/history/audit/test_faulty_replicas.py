"""Faulty replicas are detected: wrong state by comparing checkpoints, and wrong output by replay.

The replicas run against a real sequencer and take a checkpoint every ten records.
"""

import os
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import msgspec
import pytest

from exchange.decoding.checkpoints.restore import restore_nearest
from exchange.decoding.driver import DecoderDriver
from exchange.hosting.decoders import DECODERS
from exchange.hosting.engine import open_local_history
from exchange.hosting.process_config import Role
from exchange.matching.matcher import Matcher
from exchange.record_text import payload_text
from exchange.records.codec import encode
from exchange.records.platform.checkpoints import decode_checkpoint
from exchange.records.positions import End, Outputs, Position
from exchange.records.registry import decode_record
from exchange.records.trading.order_entry import Side
from exchange.records.trading.trade_tape import Trade, decode_tape
from exchange.streams.api import History
from ordinal.history.audit.continuous_audit import ContinuousAudit, merge_durable_ends
from ordinal.history.audit.replay import AuditedStream, DifferenceError, audit_venue
from ordinal.history.venue_log import observer_config
from ordinal.monitor.health import ReplicaStates, StateDifference
from tests.exchange.decoding.echo_venue import EchoVenue, echo_replica, echo_venue
from tests.kit.configs import demo_venue
from tests.kit.decoders import encode_snapshot
from tests.kit.local_streams import append, open_log
from tests.kit.records import amend, instrument_set, new_order, participant_set
from tests.kit.waiting import until

pytestmark = pytest.mark.long

REFDATA = [
    encode(instrument_set("ALFA")),
    encode(participant_set("ACME")),
]
CHECKPOINTS = "checkpoints/matcher/sym-1/"
Replicas = tuple[DecoderDriver, DecoderDriver]


class CorrectMatcher(Matcher):
    """The unmodified matcher."""

    def __init__(self) -> None:
        super().__init__("sym-1")


class CorruptStateMatcher(CorrectMatcher):
    """Stores one lot too many for the order at position 15."""

    def apply(self, position: int, *fields: object) -> Outputs:
        outputs = super().apply(position, *fields)  # type: ignore[arg-type]
        if position == 15:
            next(reversed([*self.instruments["ALFA"].book.bids.orders()])).leaves += 1
        return outputs


class ClockReadingMatcher(CorrectMatcher):
    """Timestamps trades with its own clock, which is one nanosecond ahead."""

    def apply(self, position: int, *fields: object) -> Outputs:
        return [(destination, _stamped(payload)) for destination, payload in super().apply(position, *fields)]  # type: ignore[arg-type]


def _stamped(payload: bytes) -> bytes:
    trade = decode_record(payload)
    if not isinstance(trade, Trade):
        return payload
    return encode(amend(trade, transact_time=trade.transact_time + 1))


@asynccontextmanager
async def replicas(venue: EchoVenue, *factories: Callable[[], Matcher]) -> AsyncIterator[Replicas]:
    async with echo_replica(venue, factories[0], "a") as one, echo_replica(venue, factories[1], "b") as other:
        yield one, other


async def enter(venue: EchoVenue, number: int, side: Side, price: int) -> None:
    """Publish an order and wait for the matcher's response."""
    order = new_order(f"C{number}", side, quantity=5, price=price, msg_seq_num=number)
    await publish(venue, "orders/ACME/ACME-1", [encode(order)])
    await until(lambda: len(venue.payloads("sym-1", "tape")) >= number)


async def publish(venue: EchoVenue, stream: str, payloads: list[bytes], partition: str = "sym-1") -> None:
    await append(venue.operator, partition, stream, payloads)


def state_differences(drivers: Replicas) -> list[StateDifference]:
    """Return the state differences that a newly started monitor would find."""
    states = ReplicaStates()
    for driver in drivers:
        status = driver.status()
        states.observe(Role(status.kind, status.partition, status.tag), status)
    return list(states.differences.values())


async def run_trades(venue: EchoVenue, *factories: Callable[[], Matcher]) -> list[StateDifference]:
    """Enter nine buys and a sell that matches the best one. Return the replicas' state differences."""
    async with replicas(venue, *factories) as drivers:
        await publish(venue, "refdata", REFDATA)
        for number in range(1, 10):
            await enter(venue, number, Side.BUY, 1000 + number)
            if number == 4:  # a checkpoint is skipped if the previous one is not published yet
                await until(lambda: all(driver.status().checkpoint.end == 11 for driver in drivers))
        await enter(venue, 10, Side.SELL, 1009)
        await until(lambda: all(driver.status().checkpoint.end == 21 for driver in drivers))
        return state_differences(drivers)


def audited(data: Path) -> list[AuditedStream]:
    return audit_venue(demo_venue(), data, "sym-1", lambda name, done, total: None).streams


def first_difference(data: Path) -> DifferenceError:
    with pytest.raises(DifferenceError) as caught:
        audited(data)
    return caught.value


async def test_correct_replicas_have_equal_states_and_pass_the_audit(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        assert await run_trades(venue, CorrectMatcher, CorrectMatcher) == []
    assert sorted(audited(tmp_path), key=lambda entry: entry.stream) == [
        AuditedStream("command", "checkpoints/matcher/sym-1/a", "sym-1", equal=2),
        AuditedStream("command", "checkpoints/matcher/sym-1/b", "sym-1", equal=2),
        AuditedStream("sym-1", "heartbeat", "sym-1"),
        AuditedStream("sym-1", "tape", "sym-1", equal=11),
    ]


async def test_state_difference_is_detected_before_and_after_a_restart(
    tmp_path: Path,
) -> None:
    found = StateDifference("matcher", "sym-1", position=21, equal_at=11)
    async with echo_venue(tmp_path) as venue:
        assert await run_trades(venue, CorrectMatcher, CorruptStateMatcher) == [found]
        async with replicas(venue, CorrectMatcher, CorruptStateMatcher) as drivers:
            assert state_differences(drivers) == [found]


async def test_audit_identifies_the_replica_with_corrupt_state(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        await run_trades(venue, CorrectMatcher, CorruptStateMatcher)
    records = list(open_local_history(tmp_path).records("command"))
    right, wrong = (
        next(record for record in records if (record.stream, record.stream_position) == (f"{CHECKPOINTS}{tag}", 1))
        for tag in ("a", "b")
    )
    written_text = payload_text(wrong.payload)
    digests = [decode_checkpoint(record.payload).digest.hex() for record in (wrong, right)]
    assert first_difference(tmp_path).lines == (
        f"command position {wrong.position}: checkpoints/matcher/sym-1/b[1] differs from sym-1 "
        f"(written by version {Matcher.version})",
        f"  written: {written_text}",
        f"  derived: {written_text.replace(*digests)}",
    )


async def test_clock_reading_replica_passes_state_comparison_but_fails_replay(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        assert await run_trades(venue, ClockReadingMatcher, ClockReadingMatcher) == []
    records = list(open_local_history(tmp_path).records("sym-1"))
    cause, wrote = records[23], records[25]
    right = amend(decode_tape(wrote.payload), transact_time=cause.sequencing_time)
    assert first_difference(tmp_path).lines == (
        "sym-1 position 25: tape[10] differs from sym-1",
        f"  written: {payload_text(wrote.payload)}",
        f"  derived: {payload_text(encode(right))}",
    )


def advance(audit: ContinuousAudit, venue: EchoVenue) -> tuple[int, int, list[str]]:
    """Audit all durable records. Return the start and end of sym-1's verified range, and the differences."""
    audit.advance(
        merge_durable_ends(venue.sequencer.status().partitions, venue.sequencer.status().partitions, 1),
        lambda name, done, total: None,
    )
    proof = audit.audits["sym-1"]
    return proof.start, proof.proved, [difference.lines[0] for difference in audit.differences.values()]


async def test_continuous_audit_advances_until_a_record_without_a_cause(
    tmp_path: Path,
) -> None:
    audit = ContinuousAudit(observer_config(demo_venue(), tmp_path), ["sym-1"], DECODERS, ["sym-1"])
    async with echo_venue(tmp_path) as venue:
        await run_trades(venue, CorrectMatcher, CorrectMatcher)
        assert advance(audit, venue) == (22, 26, [])
        async with replicas(venue, CorrectMatcher, CorrectMatcher):
            await enter(venue, 12, Side.BUY, 1000)
        assert advance(audit, venue) == (22, 28, [])
    async with echo_venue(tmp_path) as venue:  # another epoch
        await publish(venue, "tape", venue.payloads("sym-1", "tape")[-1:])
        proved = (22, 28, ["sym-1 position 28: tape[12] differs from sym-1"])
        assert advance(audit, venue) == proved
        assert advance(audit, venue) == proved


async def test_continuous_audit_survives_truncation_by_a_new_epoch(tmp_path: Path) -> None:
    audit = ContinuousAudit(observer_config(demo_venue(), tmp_path), ["sym-1"], DECODERS, ["sym-1"])
    async with echo_venue(tmp_path) as venue:
        await run_trades(venue, CorrectMatcher, CorrectMatcher)
        await publish(venue, "last", [bytes(1000)], "user-1")
        assert advance(audit, venue) == (22, 26, [])
    log = open_log(tmp_path)
    (*_, (last, _)) = filter(None, log.blocks(log.partitions["user-1"].number, Position(0)))
    os.truncate(log.segments[-1].path, log.segments[-1].path.stat().st_size - last.size)
    async with echo_venue(tmp_path) as venue:
        await publish(venue, "elsewhere", [b"x"])  # preceded by the record that binds the stream name
        assert advance(audit, venue) == (22, 28, [])


async def test_restore_uses_the_last_valid_checkpoint_at_or_below_the_position(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        await run_trades(venue, CorrectMatcher, CorrectMatcher)
        for tag in ("a", "b"):
            latest = decode_checkpoint(venue.payloads("command", f"{CHECKPOINTS}{tag}")[-1])
            corrupt = msgspec.structs.replace(latest, input_end=25, outputs=[], contents_position=0)
            await venue.write_checkpoints(corrupt, names=f"{CHECKPOINTS}{tag}")
    log = open_local_history(tmp_path)
    found = {end: restore_nearest(log, CorrectMatcher, "sym-1", End(end)) for end in (0, 10, 11, 20, 21, 26)}
    assert {end: cut.end for end, (_, cut) in found.items()} == {0: 0, 10: 0, 11: 11, 20: 11, 21: 21, 26: 21}
    for decoder, cut in found.values():
        assert encode_snapshot(decoder.snapshot()) == state_at(log, cut.end)


def state_at(log: History, end: End) -> bytes:
    """Return the state of a matcher that has read positions 0 to `end` (exclusive)."""
    matcher = CorrectMatcher()
    for record in log.records("sym-1", end=end):
        if matcher.reads(record.stream):
            matcher.apply(*record)
    return encode_snapshot(matcher.snapshot())
