"""The audit replays the input and reports the first published record that differs."""

import json
import re
from pathlib import Path

import pytest

from exchange.records.codec import encode
from exchange.records.platform.decoder_commands import DecoderActivated
from exchange.records.trading.clock import TICK_PAYLOAD
from exchange.records.trading.order_entry import OrderType, Side, TimeInForce
from exchange.records.trading.trade_tape import decode_tape
from exchange.streams.local.storage.log_reader import open_log
from exchange.streams.local.storage.retention import REMOVE
from exchange.symbol_partition.matching.matcher import Matcher
from exchange.symbol_partition.user_partitioner import UserPartitioner
from operations.admin.reference_data import configured_entries
from operations.audit.replay import AuditedStream, DifferenceError, audit_venue
from operations.errors import UnreachableError, UsageError
from operations.history.record_text import describe_payload, payload_text
from tests.exchange.decoding.rederive import rederive
from tests.exchange.streams.local.storage.test_retention import SEALED, retain, write
from tests.operations.running_demo import ordinal
from tests.operations.venues import DEMO, demo_venue
from tests.operations.written_log import Writes, write_log
from tests.records import amend, new_order


def order(number: int, side: Side, quantity: int) -> bytes:
    return encode(
        new_order(1, number, f"C{number}", None, "ALFA", side, OrderType.LIMIT, TimeInForce.DAY, quantity, 1050)
    )


REFDATA = [encode(entry) for entry in configured_entries(demo_venue(), "sym-1")]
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


def audit(directory: Path, only: str | None = None) -> list[AuditedStream]:
    return audit_venue(demo_venue(), directory, only, lambda name, done, total: None).streams


def difference(directory: Path) -> list[str]:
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


async def test_correct_log_has_no_difference(tmp_path: Path) -> None:
    await write_log(tmp_path, await sequence_trade(tmp_path))
    assert audit(tmp_path) == [
        *TAPES,
        AuditedStream("user-1", "sym-1/*", "sym-1", equal=1),
        AuditedStream("user-1", "sym-1/ACME", "sym-1", equal=2),
        AuditedStream("user-2", "sym-1/*", "sym-1", equal=1),
        AuditedStream("user-2", "sym-1/BOLT", "sym-1", equal=2),
    ]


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
    removed = re.fullmatch(rf"{tmp_path}/log/segment-00000001\.archive: removed from byte \d+ on\n", done.stderr)
    assert (done.returncode, removed is not None) == (1, True), done.stderr


async def activate_matcher(directory: Path, *versions: str) -> None:
    activations = [encode(DecoderActivated("matcher", "sym-1", 0, version, "", "ana", "")) for version in versions]
    await write_log(directory, [("command", "operator", None, activations)])


async def test_equal_bytes_prove_the_output_of_another_version(tmp_path: Path) -> None:
    await sequence_trade(tmp_path)
    await activate_matcher(tmp_path, "0")
    assert audit_venue(demo_venue(), tmp_path, "sym-1", lambda *_: None) == (TAPES[:2], [])


async def test_a_mismatch_names_the_version_that_wrote_the_record(tmp_path: Path) -> None:
    tape = await sequence_input(tmp_path)
    await write_log(tmp_path, [("sym-1", "tape", "a", [tape[1]])])
    mismatch = "sym-1 position 17: tape[0] differs from sym-1 (written by version {})"
    await activate_matcher(tmp_path, "0")
    report = audit_venue(demo_venue(), tmp_path, "sym-1", lambda *_: None)
    assert report.unproved == [("matcher", "sym-1", 0, 18, "0", mismatch.format(0))]
    await activate_matcher(tmp_path, "0", Matcher.version)
    assert difference(tmp_path)[0] == mismatch.format(Matcher.version)
