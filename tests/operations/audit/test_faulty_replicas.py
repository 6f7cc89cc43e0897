"""A copy that is wrong is found: by its replica's states when it remembers wrongly, by deriving again when it says so.

The copies are real ones on a real sequencer, and take a checkpoint every ten records.
"""

import os
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from exchange.decoding.checkpoints.logged_checkpoints import restore_nearest
from exchange.decoding.driver import DecoderDriver
from exchange.decoding.snapshot import whole
from exchange.hosting.process_config import Role
from exchange.records.codec import decode_fields, encode
from exchange.records.kinds import Kind
from exchange.records.platform.checkpoints import Checkpoint
from exchange.records.positions import End, Position
from exchange.records.record import Outputs
from exchange.records.trading.order_entry import OrderType, Side, TimeInForce, new_order
from exchange.records.trading.reference_data import instrument_added, participant_added
from exchange.records.trading.trade_tape import Trade
from exchange.streams.local.storage.log_reader import LogReader, open_log
from exchange.symbol_partition.matching.matcher import Matcher
from operations.audit.continuous_audit import ContinuousAudit, settled_of
from operations.audit.replay import AuditedStream, DifferenceError, audit_venue
from operations.history.record_text import payload_text
from operations.monitoring.replica_states import ReplicaStates, StateDifference
from tests.exchange.decoding.echo_venue import EchoVenue, echo_copy, echo_venue
from tests.exchange.streams.local.harness import until
from tests.operations.venues import demo_venue

REFDATA = [
    encode(instrument_added("ALFA", (1, 2, 1, 0), 1_000_000)),
    encode(participant_added("ACME", "user-1")),
]
NAMES = "checkpoints/matcher/sym-1/"
Copies = tuple[DecoderDriver, DecoderDriver]


class RightMatcher(Matcher):
    """As it should be."""

    def __init__(self) -> None:
        super().__init__("sym-1")


class ForgetfulMatcher(RightMatcher):
    """Remembers one lot too many of the order at position 15."""

    def outputs(self, position: int, *fields: object) -> Outputs:
        outputs = super().outputs(position, *fields)  # type: ignore[arg-type]
        if position == 15:
            next(reversed([*self.instruments["ALFA"].book.bids.orders()])).leaves += 1
        return outputs


class ClockReadingMatcher(RightMatcher):
    """Stamps trades with a clock of its own, which is a nanosecond ahead."""

    def outputs(self, position: int, *fields: object) -> Outputs:
        return [(place, _stamped(payload)) for place, payload in super().outputs(position, *fields)]  # type: ignore[arg-type]


def _stamped(payload: bytes) -> bytes:
    fields = decode_fields(payload)
    if fields[0] != Kind.TRADE:
        return payload
    trade = Trade(*fields)
    return encode(trade._replace(transact_time=trade.transact_time + 1))


@asynccontextmanager
async def replicas(venue: EchoVenue, *makes: Callable[[], Matcher]) -> AsyncIterator[Copies]:
    async with echo_copy(venue, makes[0], "a") as one, echo_copy(venue, makes[1], "b") as other:
        yield one, other


async def enter(venue: EchoVenue, number: int, side: Side, price: int) -> None:
    """An order, until it is answered."""
    terms = (OrderType.LIMIT, TimeInForce.DAY, 5, price)
    order = new_order(1, number, f"C{number}", None, "ALFA", side, *terms)
    await publish(venue, "orders/ACME/ACME-1", [encode(order)])
    await until(lambda: len(venue.payloads("sym-1", "tape")) >= number)


async def publish(venue: EchoVenue, stream: str, payloads: list[bytes], partition: str = "sym-1") -> None:
    writer = venue.operator.writer(partition, stream, None, from_end=True)
    await venue.operator.opened(writer)
    venue.operator.stage(writer, payloads)
    await venue.operator.settled(writer)


def difference_of(copies: Copies) -> list[StateDifference]:
    """What a monitor that has just started finds."""
    states = ReplicaStates()
    for copy in copies:
        status = copy.status()
        states.observe(Role(status["kind"], status["partition"], status["tag"]), status)
    return list(states.differences.values())


async def traded_by(venue: EchoVenue, *makes: Callable[[], Matcher]) -> list[StateDifference]:
    """Nine buys, and a sell that meets the best of them; what the replicas' states say then."""
    async with replicas(venue, *makes) as copies:
        await publish(venue, "refdata", REFDATA)
        for number in range(1, 10):
            await enter(venue, number, Side.BUY, 1000 + number)
            if number == 4:  # the cut below it must be named before the next is due, or that is passed over
                await until(lambda: all(copy.status()["checkpoint"] == 11 for copy in copies))
        await enter(venue, 10, Side.SELL, 1009)
        await until(lambda: all(copy.status()["checkpoint"] == 21 for copy in copies))
        return difference_of(copies)


def audited(data: Path) -> list[AuditedStream]:
    return audit_venue(demo_venue(), data, "sym-1", lambda name, done, total: None).streams


def first_difference(data: Path) -> DifferenceError:
    with pytest.raises(DifferenceError) as caught:
        audited(data)
    return caught.value


async def test_replicas_that_are_right_have_equal_states_and_pass_the_audit(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        assert await traded_by(venue, RightMatcher, RightMatcher) == []
    assert sorted(audited(tmp_path), key=lambda entry: entry.stream) == [
        AuditedStream("command", "checkpoints/matcher/sym-1/a", "sym-1", equal=2),
        AuditedStream("command", "checkpoints/matcher/sym-1/b", "sym-1", equal=2),
        AuditedStream("sym-1", "tape", "sym-1", equal=11),
    ]


async def test_a_copy_that_remembers_wrongly_is_found_by_its_replica_and_still_after_every_restart(
    tmp_path: Path,
) -> None:
    found = StateDifference("matcher", "sym-1", position=21, equal_at=11)
    async with echo_venue(tmp_path) as venue:
        assert await traded_by(venue, RightMatcher, ForgetfulMatcher) == [found]
        async with replicas(venue, RightMatcher, ForgetfulMatcher) as copies:
            assert difference_of(copies) == [found]


async def test_the_audit_says_which_copy_remembers_wrongly(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        await traded_by(venue, RightMatcher, ForgetfulMatcher)
    records = list(open_log(tmp_path).records("command"))
    right, wrong = (
        next(record for record in records if (record.stream, record.stream_position) == (f"{NAMES}{tag}", 1))
        for tag in ("a", "b")
    )
    spelled = payload_text(wrong.payload)
    digests = [Checkpoint(*decode_fields(record.payload)).digest.hex() for record in (wrong, right)]
    assert first_difference(tmp_path).lines == (
        f"command position {wrong.position}: checkpoints/matcher/sym-1/b[1] differs from sym-1 "
        f"(written by version {Matcher.version})",
        f"  written: {spelled}",
        f"  derived: {spelled.replace(*digests)}",
    )


async def test_a_copy_that_reads_a_clock_has_its_replica_s_state_and_is_found_by_deriving_again(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        assert await traded_by(venue, ClockReadingMatcher, ClockReadingMatcher) == []
    records = list(open_log(tmp_path).records("sym-1"))
    cause, wrote = records[23], records[25]
    right = Trade(*decode_fields(wrote.payload))._replace(transact_time=cause.sequencing_time)
    assert first_difference(tmp_path).lines == (
        "sym-1 position 25: tape[10] differs from sym-1",
        f"  written: {payload_text(wrote.payload)}",
        f"  derived: {payload_text(encode(right))}",
    )


def go_on(audit: ContinuousAudit, venue: EchoVenue) -> tuple[int, int, list[str]]:
    """From where on and how far sym-1 is proved, once all that is settled has been compared; the differences."""
    audit.go_on(settled_of(venue.sequencer.status(), venue.sequencer.status(), 1), lambda name, done, total: None)
    proof = audit.audits["sym-1"]
    return proof.begun, proof.proved, [difference.lines[0] for difference in audit.differences.values()]


async def test_an_audit_that_follows_proves_what_is_settled_since_and_stops_at_what_no_input_caused(
    tmp_path: Path,
) -> None:
    audit = ContinuousAudit(tmp_path, ["sym-1"], ["sym-1"])
    async with echo_venue(tmp_path) as venue:
        await traded_by(venue, RightMatcher, RightMatcher)
        assert go_on(audit, venue) == (22, 26, [])
        async with replicas(venue, RightMatcher, RightMatcher):
            await enter(venue, 12, Side.BUY, 1000)
        assert go_on(audit, venue) == (22, 28, [])
    async with echo_venue(tmp_path) as venue:  # another epoch
        await publish(venue, "tape", venue.payloads("sym-1", "tape")[-1:])
        proved = (22, 28, ["sym-1 position 28: tape[12] differs from sym-1"])
        assert go_on(audit, venue) == proved
        assert go_on(audit, venue) == proved


async def test_an_audit_that_follows_goes_on_when_an_epoch_has_cut_what_it_had_seen(tmp_path: Path) -> None:
    audit = ContinuousAudit(tmp_path, ["sym-1"], ["sym-1"])
    async with echo_venue(tmp_path) as venue:
        await traded_by(venue, RightMatcher, RightMatcher)
        await publish(venue, "last", [bytes(1000)], "user-1")
        assert go_on(audit, venue) == (22, 26, [])
    log = open_log(tmp_path)
    (*_, (last, _)) = log.blocks_of_all(log.partitions["user-1"].number, Position(0))
    os.truncate(log.segments[-1].path, log.segments[-1].path.stat().st_size - last.size)
    async with echo_venue(tmp_path) as venue:
        await publish(venue, "elsewhere", [b"x"])  # behind the record that binds the name
        assert go_on(audit, venue) == (22, 28, [])


async def test_a_tool_starts_at_the_last_checkpoint_at_or_below_its_position_that_verifies(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        await traded_by(venue, RightMatcher, RightMatcher)
        for tag in ("a", "b"):
            latest = Checkpoint(*decode_fields(venue.payloads("command", f"{NAMES}{tag}")[-1]))
            spoilt = latest._replace(cut=[("sym-1", None, 25, 25)], contents_at=0)
            await venue.spoil(spoilt, names=f"{NAMES}{tag}")
    log = open_log(tmp_path)
    found = {end: restore_nearest(log, RightMatcher, "sym-1", End(end)) for end in (0, 10, 11, 20, 21, 26)}
    assert {end: cut.end for end, (_, cut) in found.items()} == {0: 0, 10: 0, 11: 11, 20: 11, 21: 21, 26: 21}
    for decoder, cut in found.values():
        assert whole(decoder.snapshot()) == state_at(log, cut.end)


def state_at(log: LogReader, end: End) -> bytes:
    """The state of a matcher that has read everything below `end` from position 0."""
    matcher = RightMatcher()
    for record in log.records("sym-1", end=end):
        if matcher.reads(record.stream):
            matcher.apply(record)
    return whole(matcher.snapshot())
