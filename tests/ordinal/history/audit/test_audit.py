"""The audit replays the input and reports the first published record that differs."""

import json
import re
from collections import Counter
from pathlib import Path

import pytest

from exchange.decoding.checkpoints.stored_snapshot import (
    StoredPart,
    contents_records,
    digest_of,
    encode_part,
    split_into_records,
)
from exchange.hosting.decoders import DECODERS
from exchange.hosting.engine import open_local_history
from exchange.matching.matcher import Matcher
from exchange.partitioners.user_partitioner import UserPartitioner
from exchange.record_text import describe_payload, payload_text
from exchange.records.codec import encode
from exchange.records.platform.checkpoints import Checkpoint, OutputEnd
from exchange.records.positions import End, StreamPosition
from exchange.records.trading.clock import TICK_PAYLOAD
from exchange.records.trading.order_entry import Side
from exchange.records.trading.trade_tape import decode_tape
from exchange.streams.api import LogError
from exchange.streams.retention import REMOVE
from ordinal.errors import UnreachableError, UsageError
from ordinal.history.audit import workers
from ordinal.history.audit.replay import AuditedStream, DifferenceError, PartitionAudit, audit_venue, log_ends
from tests.exchange.streams.local.storage.bit_rot import flip_bit, locate
from tests.exchange.streams.local.storage.sealed_log import SEALED, retain, write
from tests.kit.configs import DEMO, demo_venue
from tests.kit.decoders import rederive
from tests.kit.local_streams import open_log
from tests.kit.logs import Writes, write_log
from tests.kit.program import ordinal
from tests.kit.records import SYM_1_REFDATA, amend, decoder_activated, new_order


def order(number: int, side: Side, quantity: int) -> bytes:
    return encode(new_order(f"C{number}", side, quantity=quantity, price=1050, msg_seq_num=number))


REFDATA = [encode(entry) for entry in SYM_1_REFDATA]
INPUT: Writes = [
    ("sym-1", "refdata", None, REFDATA),
    ("sym-1", "orders/ACME/ACME-1", None, [order(1, Side.SELL, 100)]),
    ("sym-1", "orders/BOLT/BOLT-1", None, [order(2, Side.BUY, 40)]),
    ("sym-1", "clock", "a", [TICK_PAYLOAD]),
]


async def sequence_input(directory: Path) -> list[bytes]:
    """Write a log with the input for one trade, and return the tape that a matcher derives from it.

    Output contains sequencing times, so it must be derived from the same log that it is written to.
    """
    await write_log(directory, INPUT)
    outputs = rederive(lambda: Matcher("sym-1"), open_log(directory).records("sym-1"))
    *tape, heartbeat = (output.payload for output in outputs)
    await write_log(directory, [("sym-1", "heartbeat", "a", [heartbeat])])
    return tape


async def sequence_trade(directory: Path) -> Writes:
    """Write a log with input and tape, and return the writes that a partitioner would make."""
    tape = await sequence_input(directory)
    await write_log(directory, [("sym-1", "tape", "a", tape)])
    outputs = rederive(lambda: UserPartitioner("sym-1"), open_log(directory).records("sym-1"))
    return [(output.partition, output.stream, "a", [output.payload]) for output in outputs]


def audit(directory: Path, only: str | None = None, jobs: int = 1) -> list[AuditedStream]:
    return audit_venue(demo_venue(), directory, only, lambda name, done, total: None, jobs=jobs).streams


def difference(directory: Path) -> list[str]:
    """Return the first difference."""
    with pytest.raises(DifferenceError) as caught:
        audit(directory)
    assert caught.value.exit_code == 1
    return list(caught.value.lines)


TAPES = [
    AuditedStream("sym-1", "tape", "sym-1", equal=3),
    AuditedStream("sym-1", "heartbeat", "sym-1", equal=1),
    AuditedStream("sym-2", "tape", "sym-2"),
    AuditedStream("sym-2", "heartbeat", "sym-2"),
]


@pytest.mark.long
async def test_workers_report_the_same_difference(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(workers, "MIN_RECORDS", 0)
    *writes, (partition, stream, tag, _) = await sequence_trade(tmp_path)
    await write_log(tmp_path, [*writes, (partition, stream, tag, [b"invented"])])
    with pytest.raises(DifferenceError) as alone:
        audit(tmp_path)
    with pytest.raises(DifferenceError) as parallel:
        audit(tmp_path, jobs=2)
    assert (parallel.value.lines, parallel.value.difference) == (alone.value.lines, alone.value.difference)


async def test_correct_log_has_no_difference(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(workers, "MIN_RECORDS", 0)
    await write_log(tmp_path, await sequence_trade(tmp_path))
    assert (
        audit(tmp_path, jobs=2)
        == audit(tmp_path)
        == [
            *TAPES,
            AuditedStream("user-1", "sym-1/*", "sym-1", equal=1),
            AuditedStream("user-1", "sym-1/ACME", "sym-1", equal=2),
            AuditedStream("user-2", "sym-1/*", "sym-1", equal=1),
            AuditedStream("user-2", "sym-1/BOLT", "sym-1", equal=2),
        ]
    )


async def test_unwritten_output_is_counted_but_is_not_a_difference(tmp_path: Path) -> None:
    writes = await sequence_trade(tmp_path)
    await write_log(tmp_path, writes[:3])
    assert (writes[2][:2], audit(tmp_path)) == (
        ("user-1", "sym-1/ACME"),
        [
            *TAPES,
            AuditedStream("user-1", "sym-1/*", "sym-1", equal=1),
            AuditedStream("user-1", "sym-1/ACME", "sym-1", equal=1, unwritten=1),
            AuditedStream("user-2", "sym-1/*", "sym-1", equal=1),
            AuditedStream("user-2", "sym-1/BOLT", "sym-1", unwritten=2),
        ],
    )


async def test_user_partitions_share_one_replay(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    await write_log(tmp_path, await sequence_trade(tmp_path))
    applied: Counter[int] = Counter()
    apply = UserPartitioner.apply
    monkeypatch.setattr(UserPartitioner, "apply", lambda it, at, *rest: applied.update([at]) or apply(it, at, *rest))
    audit(tmp_path)
    assert set(applied.values()) == {1}


@pytest.mark.parametrize("order", [("user-1", "user-2"), ("user-2", "user-1")])
async def test_earliest_difference_of_the_user_partitions_is_reported(tmp_path: Path, order: tuple[str, str]) -> None:
    await write_log(tmp_path, await sequence_trade(tmp_path))
    for partition in order:
        await write_log(tmp_path, [(partition, "sym-1/CRUX", "a", [b"invented"])])
    assert re.fullmatch(rf"{order[0]} position \d+: sym-1/CRUX\[0\] differs from sym-1", difference(tmp_path)[0])


async def test_one_partition_can_be_audited_alone(tmp_path: Path) -> None:
    await write_log(tmp_path, await sequence_trade(tmp_path))
    assert audit(tmp_path, "sym-1") == TAPES[:2]
    with pytest.raises(UsageError):
        audit(tmp_path, "sym-9")


async def test_altered_record_is_the_first_difference(tmp_path: Path) -> None:
    tape = await sequence_input(tmp_path)
    forged = encode(amend(decode_tape(tape[1]), session="C9"))
    await write_log(tmp_path, [("sym-1", "tape", "a", [tape[0], forged, tape[2]])])
    assert difference(tmp_path) == [
        "sym-1 position 18: tape[1] differs from sym-1",
        f"  written: {payload_text(forged)}",
        f"  derived: {payload_text(tape[1])}",
    ]


async def test_difference_is_reported_as_json(tmp_path: Path) -> None:
    tape = await sequence_input(tmp_path)
    await write_log(tmp_path, [("sym-1", "tape", "a", [tape[1]])])
    done = ordinal("audit", str(DEMO), "--data", str(tmp_path), "--json")
    reported = json.loads(done.stdout)["difference"]
    assert done.returncode == 1
    assert [reported[key] for key in ("partition", "position", "stream", "stream_position", "source")] == [
        "sym-1", 17, "tape", 0, "sym-1",
    ]  # fmt: skip
    assert (reported["kind"], reported["payload"]) == describe_as_json(tape[1])
    assert (reported["derived"]["kind"], reported["derived"]["payload"]) == describe_as_json(tape[0])


def describe_as_json(payload: bytes) -> tuple[str, object]:
    kind, fields = describe_payload(payload)
    return kind, json.loads(json.dumps(fields))


async def test_record_without_a_cause_is_a_difference(tmp_path: Path) -> None:
    tape = await sequence_input(tmp_path)
    await write_log(tmp_path, [("sym-1", "tape", "a", [*tape, tape[2]])])
    assert difference(tmp_path) == [
        "sym-1 position 20: tape[3] differs from sym-1",
        f"  written: {payload_text(tape[2])}",
        "  derived: nothing: no input caused it",
    ]


async def test_a_report_to_the_wrong_participant_is_a_difference(tmp_path: Path) -> None:
    own = [payloads for _, stream, _, payloads in await sequence_trade(tmp_path) if stream == "sym-1/ACME"]
    payloads = own[1]
    await write_log(tmp_path, [("user-1", "sym-1/CRUX", "a", payloads)])
    assert difference(tmp_path)[:2] == [
        "user-1 position 1: sym-1/CRUX[0] differs from sym-1",
        f"  written: {payload_text(payloads[0])}",
    ]


async def test_output_of_a_pair_that_the_venue_lacks_is_a_difference(tmp_path: Path) -> None:
    await write_log(tmp_path, [("user-1", stream, "a", [TICK_PAYLOAD]) for stream in ("sym-1/ACME/old", "sym-9/ACME")])
    assert difference(tmp_path)[0] == "user-1 position 3: sym-9/ACME[0] differs from the configured decoders"


def test_a_directory_where_no_venue_has_run_cannot_be_audited(tmp_path: Path) -> None:
    with pytest.raises(UnreachableError):
        audit(tmp_path / "none")


async def test_removed_history_is_reported_in_one_line(tmp_path: Path) -> None:
    await write(tmp_path)
    await retain(tmp_path, REMOVE, SEALED)
    done = ordinal("tail", str(DEMO), "sym-1", "--data", str(tmp_path))
    assert done.returncode == 1
    assert re.sub(r"byte \d+", "byte N", done.stderr) == (
        f"part of this range is no longer in the log: {tmp_path}/log/segment-00000001.archive: "
        "removed from byte N on; choose a later range, or pass a backup to --data\n"
    )


@pytest.mark.long
@pytest.mark.parametrize("stream", [None, "orders/A/1", "tape"])
async def test_tail_last_shows_what_retention_has_left(tmp_path: Path, stream: str | None) -> None:
    written = [record.position for record in await write(tmp_path) if stream in (None, record.stream)]
    await retain(tmp_path, REMOVE, SEALED)
    selection = ("--stream", stream) if stream else ()
    done = ordinal("tail", str(DEMO), "sym-1", "--data", str(tmp_path), "--json", "--last", "100000", *selection)
    shown = [json.loads(line)["position"] for line in done.stdout.splitlines()]
    notice = f"only {len(shown)} records are left after retention; pass a backup to --data for older ones\n"
    assert (done.returncode, done.stderr) == (0, "" if stream == "tape" else notice)
    assert shown == written[-len(shown) :]
    assert (shown == written) == (stream == "tape")  # which retention keeps


async def test_damage_after_the_last_record_is_reported(tmp_path: Path) -> None:
    await write_log(tmp_path, await sequence_trade(tmp_path))
    log = open_local_history(tmp_path)
    flip_bit(*locate(open_log(tmp_path), "user-2", "sym-1/*", -1))
    audit = PartitionAudit(log, "sym-1", DECODERS, ["sym-1"], from_checkpoint=False)
    with pytest.raises(LogError, match="checksum does not match"):
        audit.advance(log, log.partitions["sym-1"].end, log_ends(log), lambda *_: None)


async def write_checkpoint(directory: Path, end: int, state_end: int | None = None, tape_end: int = 0) -> None:
    """Write a log's only checkpoint, at input position `end` but with the state at `state_end`."""
    matcher = Matcher("sym-1")
    list(rederive(lambda: matcher, open_local_history(directory).records("sym-1", end=End(state_end or end))))
    encoded = [encode_part(part) for part in matcher.snapshot()]
    parts = [StoredPart(name, digest, StreamPosition(at), 1) for at, (name, digest, *_) in enumerate(encoded)]
    pieces = [piece for name, _, data, _ in encoded for piece in split_into_records(name, data or b"")]
    outputs = [OutputEnd("sym-1", "tape", tape_end, 0)]
    checkpoint = Checkpoint(
        "matcher",
        partition="sym-1",
        tag="a",
        version=Matcher.version,
        source_digest="",
        input_end=end,
        outputs=outputs,
        first_part_position=0,
        contents_position=len(parts),
        contents_pieces=1,
        digest=digest_of(parts),
    )
    await write_log(
        directory,
        [
            ("state", "matcher/sym-1/a", "a", [*pieces, *contents_records(parts)]),
            ("command", "checkpoints/matcher/sym-1/a", "a", [encode(checkpoint)]),
        ],
    )


THREE_ORDERS: Writes = [
    INPUT[0],
    ("sym-1", "orders/ACME/ACME-1", None, [order(number, Side.SELL, 100) for number in (1, 2, 3)]),
]
"""One run of orders, at positions 9 to 11."""


async def sequence_three_orders(directory: Path) -> list[bytes]:
    await write_log(directory, THREE_ORDERS)
    return [output.payload for output in rederive(lambda: Matcher("sym-1"), open_log(directory).records("sym-1"))]


async def test_checkpoint_within_a_run_is_compared(tmp_path: Path) -> None:
    await write_log(tmp_path, [("sym-1", "tape", "a", await sequence_three_orders(tmp_path))])
    await write_checkpoint(tmp_path, 10, tape_end=1)
    assert [(entry.stream, entry.equal) for entry in audit(tmp_path, "sym-1")] == [
        ("tape", 3), ("heartbeat", 0), ("checkpoints/matcher/sym-1/a", 1),
    ]  # fmt: skip


async def test_difference_in_another_partition_precedes_a_fault_after_the_last_output(tmp_path: Path) -> None:
    await sequence_three_orders(tmp_path)
    await write_checkpoint(tmp_path, 11, state_end=12)
    assert "checkpoints/matcher/sym-1/a[0] differs from sym-1" in difference(tmp_path)[0]
    await write_log(tmp_path, [("user-1", "sym-1/ACME", "a", [TICK_PAYLOAD])])
    assert difference(tmp_path)[0] == "user-1 position 1: sym-1/ACME[0] differs from sym-1"


async def test_difference_precedes_a_crash_later_in_the_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    tape = await sequence_three_orders(tmp_path)
    await write_log(tmp_path, [("sym-1", "tape", "a", [tape[0], tape[0], tape[2]])])
    apply = Matcher.apply
    monkeypatch.setattr(Matcher, "apply", lambda self, at, *fields: 1 / 0 if at == 11 else apply(self, at, *fields))
    assert difference(tmp_path)[0] == "sym-1 position 14: tape[1] differs from sym-1"


async def activate_matcher(directory: Path, *versions: str) -> None:
    activations = [encode(decoder_activated("matcher", position=0, version=version)) for version in versions]
    await write_log(directory, [("command", "operator", None, activations)])


async def test_equal_bytes_prove_the_output_of_another_version(tmp_path: Path) -> None:
    await sequence_trade(tmp_path)
    await activate_matcher(tmp_path, "0")
    assert audit_venue(demo_venue(), tmp_path, "sym-1", lambda *_: None)[:2] == (TAPES[:2], [])


async def write_upgrade(directory: Path, *answered: int) -> None:
    """Write one run with the output of the `answered` orders. Version 0 wrote one record for the first two orders."""
    tape = await sequence_three_orders(directory)
    await write_log(directory, [("sym-1", "tape", "a", [tape[index] for index in answered])])
    await write_checkpoint(directory, 11, tape_end=1)
    ranges = ((0, "0"), (11, Matcher.version))
    versions = [
        encode(decoder_activated("matcher", position=position, version=version)) for position, version in ranges
    ]
    await write_log(directory, [("command", "operator", None, versions)])


async def test_output_after_an_upgrade_is_not_proved_by_the_earlier_replay(tmp_path: Path) -> None:
    await write_upgrade(tmp_path, 0, 1)
    assert difference(tmp_path)[0].startswith("sym-1 position 14: tape[1] differs from sym-1")


async def test_run_that_spans_an_upgrade_is_compared_with_both_replays(tmp_path: Path) -> None:
    await write_upgrade(tmp_path, 0, 2)
    report = audit_venue(demo_venue(), tmp_path, "sym-1", lambda *_: None)
    assert report.streams[0] == AuditedStream("sym-1", "tape", "sym-1", equal=2)
    reason = "sym-1 tape[1] is derived but was never written"
    assert report.unproved == [("matcher", "sym-1", 0, 11, "0", reason, False)]


@pytest.mark.parametrize("end", [0, 11])
async def test_staged_change_of_version_does_not_bring_in_a_state(tmp_path: Path, end: int) -> None:
    await sequence_three_orders(tmp_path)
    await write_checkpoint(tmp_path, end, state_end=10, tape_end=2 if end else 0)
    ranges = ((0, Matcher.version), (11, "0"), (11, Matcher.version))
    versions = [
        encode(decoder_activated("matcher", position=position, version=version)) for position, version in ranges
    ]
    await write_log(tmp_path, [("command", "operator", None, versions)])
    assert "checkpoints/matcher/sym-1/a[0] differs from sym-1" in difference(tmp_path)[0]


async def test_a_mismatch_names_the_version_that_wrote_the_record(tmp_path: Path) -> None:
    tape = await sequence_input(tmp_path)
    await write_log(tmp_path, [("sym-1", "tape", "a", [tape[1]])])
    mismatch = "sym-1 position 17: tape[0] differs from sym-1 (written by version {})"
    await activate_matcher(tmp_path, "0")
    report = audit_venue(demo_venue(), tmp_path, "sym-1", lambda *_: None)
    assert report.unproved == [("matcher", "sym-1", 0, 18, "0", mismatch.format(0), False)]
    await activate_matcher(tmp_path, "0", Matcher.version)
    assert difference(tmp_path)[0] == mismatch.format(Matcher.version)
