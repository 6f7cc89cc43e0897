"""The laws that every decoder must satisfy (architecture, decoders), each tested against all decoders."""

import os
import subprocess
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from copy import deepcopy
from functools import cache, partial
from pathlib import Path
from typing import Any

import msgpack
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from exchange.matching.matcher import Matcher
from exchange.partitioners.user_partitioner import UserPartitioner
from exchange.records.codec import encode, try_decode
from exchange.records.kinds import Kind
from exchange.records.positions import Position, Record, StreamPosition
from exchange.records.registry import decode_record
from exchange.records.trading.operator_commands import is_command_stream
from exchange.records.trading.order_entry import Side
from exchange.records.trading.trade_tape import MassResponse, decode_tape
from exchange.records.trading.user_stream import decode_user_stream
from exchange.runtime.times import LogTimeNs
from gateway.messages.execution_report import render
from gateway.sessions.delivery.dispatcher import recipients
from gateway.sessions.delivery.mass_requests import MassRequests
from tests.kit.clearing_partition import funded
from tests.kit.decoders import decode_snapshot, encode_snapshot
from tests.kit.records import new_order
from tests.laws.clearing_programs import clearing_program
from tests.laws.credit_programs import credit_program
from tests.laws.programs import (
    CASES,
    STREAMS,
    Case,
    amendment_program,
    apply_all,
    news_program,
    program,
    rulebook_program,
    small_pages,
)
from tests.soak import scale_for_ci, soak_after

ROOT = Path(__file__).resolve().parents[2]
each_decoder = pytest.mark.parametrize("case", CASES, ids=[case.name for case in CASES])


@pytest.fixture(autouse=True, scope="module")
def use_small_pages() -> Iterator[None]:
    with small_pages():
        yield


@cache
def generate(inputs: Callable[[int, int], list[Record]], seed: int, length: int) -> list[Record]:
    """Return the records of a program, which several decoders and tests share."""
    return inputs(seed, length)


@pytest.mark.long
def test_programs_cover_every_tape_record_kind() -> None:
    """The laws would pass vacuously on inputs that produce no output."""
    records = [record for seed in range(3) for record in program(seed, 600)]
    kinds = Counter(decode_tape(record.payload).kind for record in records if record.stream == "tape")
    later_kinds = Kind.KILL_SWITCH_CHANGED, Kind.BAND_SET
    assert set(kinds) == {*range(Kind.ORDER_ACCEPTED, Kind.ORDER_RESTATED + 1), *later_kinds}
    assert min(kinds.values()) > 10
    kinds = Counter(decode_record(record.payload).kind for record in rulebook_program(0, 600) if record.payload)
    special = Kind.ORDER_TRIGGERED, Kind.ORDER_REDUCED, Kind.ORDER_DISPLAYED, Kind.TRADE_AMENDED
    assert all(kinds[kind] > 3 for kind in (*special, Kind.AUCTION_INDICATED))
    for case in CASES:
        inputs = [record for seed in range(3) for record in generate(case.inputs, seed, 600)]
        follows_trades = case.name in ("clearer", "marketdata", "risk") or case.inputs is amendment_program
        expected = 90 if follows_trades else 1000  # few requests change a book
        if case.inputs is news_program:
            expected = 90
        if case.name == "projection.acme":  # the fills of one participant
            expected = 50
        assert sum(map(len, apply_all(case.make(), inputs))) > expected


@pytest.mark.long
@each_decoder
def test_equal_input_gives_equal_output_and_equal_state(case: Case) -> None:
    for seed in range(3):
        records = generate(case.inputs, seed, 600)
        first, second = case.make(), case.make()
        assert apply_all(first, records) == apply_all(second, records)
        assert encode_snapshot(first.snapshot()) == encode_snapshot(second.snapshot())


@each_decoder
@pytest.mark.parametrize("step", [50, pytest.param(1, marks=pytest.mark.long)])
def test_restore_at_any_record_equals_an_uninterrupted_run(case: Case, step: int) -> None:
    records = [record for record in generate(case.inputs, 5, 110) if case.make().reads(record.stream)]
    uninterrupted = case.make()
    snapshots = [encode_snapshot(uninterrupted.snapshot())]
    outputs = []
    for record in records:
        outputs.append(list(uninterrupted.apply(*record)))
        snapshots.append(encode_snapshot(uninterrupted.snapshot()))
    for end in range(0, len(snapshots), step):
        restored = case.make()
        restored.restore(decode_snapshot(snapshots[end]))
        assert apply_all(restored, records[end:]) == outputs[end:]
        assert encode_snapshot(restored.snapshot()) == snapshots[-1]


@pytest.mark.long
@each_decoder
def test_snapshot_round_trips(case: Case) -> None:
    decoder = case.make()
    for count, record in enumerate(generate(case.inputs, 6, 600)):
        if decoder.reads(record.stream):
            decoder.apply(*record)
        if count % 7 == 0:
            snapshot = encode_snapshot(decoder.snapshot())
            restored = case.make()
            restored.restore(decode_snapshot(snapshot))
            assert encode_snapshot(restored.snapshot()) == snapshot
    has_state = encode_snapshot(decoder.snapshot()) != encode_snapshot(case.make().snapshot())
    assert has_state == (case.name != "risk")


@pytest.mark.long
@each_decoder
def test_a_lasting_part_has_the_same_bytes_in_every_snapshot(case: Case) -> None:
    """A lasting part needs to be published only once, even across restores."""
    decoder = case.make()
    published: dict[str, bytes] = {}
    for count, record in enumerate(generate(case.inputs, 8, 600)):
        if decoder.reads(record.stream):
            decoder.apply(*record)
        parts = list(decoder.snapshot())
        assert len({part.name for part in parts}) == len(parts)
        for part in parts:
            if part.immutable:
                assert part.encode() == published.setdefault(part.name, part.encode())
        if count % 50 == 0:
            restored = case.make()
            restored.restore({part.name: published[part.name] if part.immutable else part.encode() for part in parts})
            decoder = restored
    assert len(published) > 50 or case.name != "matcher"


@pytest.mark.long
@pytest.mark.parametrize("programs", soak_after(1, (1, 3)))
def test_output_is_independent_of_the_hash_seed(programs: int) -> None:
    """Output and state are independent of the process's hash seed and time zone."""
    digests = {
        subprocess.run(
            [sys.executable, "-m", "tests.laws.replay_digest", str(programs)],
            cwd=ROOT,
            env={**os.environ, "PYTHONHASHSEED": seed, "TZ": zone, "LC_ALL": "C"},
            capture_output=True,
            check=True,
            text=True,
        ).stdout
        for seed, zone in (("0", "UTC"), ("1", "Asia/Tokyo"), ("4242", "America/Lima"))
    }
    assert len(digests) == 1
    assert len(digests.pop().splitlines()) == programs * len(CASES)


scalars = st.one_of(
    st.none(), st.booleans(), st.integers(-(2**63), 2**64 - 1), st.floats(), st.text(max_size=4), st.binary(max_size=4)
)
values = st.recursive(
    scalars, lambda inner: st.lists(inner, max_size=14) | st.dictionaries(scalars, inner, max_size=2), max_leaves=30
)
kinds = st.sampled_from([int(kind) for kind in Kind])
requests = [record.payload for record in program(7, 150)]


@st.composite
def altered_payloads(draw: st.DrawFn, valid: list[bytes] = requests) -> bytes:
    """Generate a valid payload with one field replaced by an arbitrary value."""
    fields = nested = msgpack.unpackb(draw(st.sampled_from(valid).filter(decodes)))
    while (arrays := [field for field in nested if field and isinstance(field, list)]) and draw(st.booleans()):
        nested = arrays[draw(st.integers(0, len(arrays) - 1))]
    nested[draw(st.integers(0, len(nested) - 1))] = draw(values)
    return encode(fields)


def decodes(payload: bytes) -> bool:
    return try_decode(decode_record, payload) is not None


streams = st.one_of(st.sampled_from(STREAMS), st.sampled_from(("tape", "orders/ACME/ACME-1")))
hostile_payloads = st.one_of(
    st.binary(max_size=80),
    st.builds(lambda kind, rest: encode([kind, *rest]), kinds, st.lists(values, max_size=20)),
    altered_payloads(),
    st.builds(
        lambda payload, at, byte: payload[: at % 99] + bytes([byte]) + payload[at % 99 + 1 :],
        st.sampled_from(requests),
        st.integers(0, 98),
        st.integers(0, 255),
    ),
    st.builds(lambda depth: b"\x92\x2a" + b"\x91" * depth + b"\x01", st.integers(1, 2000)),
    st.builds(lambda kind, size: encode((kind, "x" * size)), kinds, st.integers(8000, 8300)),
)


Hostile = list[tuple[str, bytes]]
# Generating examples costs more than running a decoder, so all decoders share each example.
given_hostile_records = given(st.lists(st.tuples(streams, hostile_payloads), min_size=1, max_size=12))


@pytest.mark.long
@given_hostile_records
@settings(max_examples=scale_for_ci(300))
def test_apply_never_raises_and_keeps_state_consistent(hostile: Hostile) -> None:
    """For any bytes: order streams get a response, outputs are valid records, and the state remains restorable."""
    for case in CASES:
        check_survives_hostile_input(case, hostile)


def generate_history(inputs: Callable[[int, int], list[Record]]) -> list[Record]:
    return generate(inputs, 8, 25)


def check_survives_hostile_input(case: Case, hostile: Hostile) -> None:
    decoder = case.make()
    history = generate_history(case.inputs)
    apply_all(decoder, history)
    position = len(history)
    for stream, payload in hostile:
        position += 1
        outputs = decoder.apply(*_record(position, stream, payload))
        assert outputs or not (stream.startswith("orders/") and case.name == "matcher")
        for (_, to_stream), encoded in outputs:
            output = decode_record(encoded)
            assert to_stream != "tape" or output.cause == position
    restored = case.make()
    restored.restore(decode_snapshot(encode_snapshot(decoder.snapshot())))
    assert encode_snapshot(restored.snapshot()) == encode_snapshot(decoder.snapshot())
    valid = _record(
        position + 1,
        "orders/ACME/ACME-1",
        encode(new_order("FRESH", Side.BUY, quantity=5, price=96, msg_seq_num=2)),
    )
    assert decoder.apply(*valid) == restored.apply(*valid)


@pytest.mark.long
@given_hostile_records
@example(
    [
        (
            "orders/ACME/ACME-1",
            encode(new_order("\u0100", Side.BUY, quantity=5, price=96, msg_seq_num=2)),
        )
    ]
)
@settings(max_examples=scale_for_ci(300))
def test_quarantined_record_is_rejected_without_changing_state(hostile: Hostile) -> None:
    """The resulting rejects must also render as FIX messages. A skipped budget instruction suspends budgets."""
    hostile = [(stream, payload) for stream, payload in hostile if stream != "credit"]
    for case in CASES:
        if case.name != "transactor":  # it counts its rejects; see the next test
            check_quarantine_reject(case, hostile)


ledger_inputs = [record for record in clearing_program(7, 150) if record.stream not in ("transactions", "clock")]
hostile_ledger_records = st.sampled_from(ledger_inputs).flatmap(
    lambda record: st.tuples(
        st.just(record.stream), st.just(record.payload) | altered_payloads([record.payload]) | st.binary(max_size=20)
    )
)


@pytest.mark.long
@given(st.lists(hostile_ledger_records, min_size=4, max_size=12))
@settings(max_examples=scale_for_ci(100))
def test_transactor_answers_every_record_and_quarantine_changes_no_table(hostile: Hostile) -> None:
    applying, skipping = funded(ACME=5_000, BOLT=5_000), funded(ACME=5_000, BOLT=5_000)
    before = deepcopy(skipping.transactor.ledger.state)
    for stream, payload in hostile:
        assert len(applying.put(stream, payload)) == 1
        (reject,) = skipping.put(stream, payload, quarantined=True)
        assert reject.status
    applying.restart()
    after = replace(skipping.transactor.ledger.state, last_id=before.last_id, last_uses=before.last_uses)
    assert replace(after, alert_counts={}, last_alert=0) == before


credit_inputs = [record for name in ("sym-1", "clearing") for record in credit_program(name, 7, 60) if record.payload]
hostile_credit_records = st.sampled_from(credit_inputs).flatmap(
    lambda record: st.tuples(st.just(record.stream), st.just(record.payload) | altered_payloads([record.payload]))
)


@pytest.mark.long
@given(st.lists(hostile_credit_records, min_size=4, max_size=12))
@settings(max_examples=scale_for_ci(60))
def test_altered_and_reordered_credit_records_never_raise(hostile: Hostile) -> None:
    for kind, partition in (("matcher", "sym-1"), ("transactor", "clearing"), ("risk", "clearing")):
        case = next(case for case in CASES if case.name == kind)
        check_survives_hostile_input(case._replace(inputs=partial(credit_program, partition)), hostile)


@given(st.lists(hostile_credit_records, min_size=1, max_size=4))
@settings(max_examples=scale_for_ci(30))
def test_quarantined_credit_records_never_raise(hostile: Hostile) -> None:
    matcher, history = Matcher("sym-1"), credit_program("sym-1", 7, 60)
    apply_all(matcher, history)
    for position, (stream, payload) in enumerate(hostile, len(history)):
        assert matcher.reject_quarantined(position, stream, 0, position, position, payload)
    Matcher("sym-1").restore({part.name: part.encode() for part in matcher.snapshot()})


rulebook_inputs = [record for record in rulebook_program(7, 100) if record.payload]
hostile_rulebook_records = st.sampled_from(rulebook_inputs).flatmap(
    lambda record: st.tuples(st.just(record.stream), st.just(record.payload) | altered_payloads([record.payload]))
)


@pytest.mark.long
@given(st.lists(hostile_rulebook_records, min_size=4, max_size=12))
@settings(max_examples=scale_for_ci(60))
def test_altered_and_reordered_rulebook_records_never_raise(hostile: Hostile) -> None:
    for case in CASES:
        if case.inputs is rulebook_program:
            check_survives_hostile_input(case, hostile)


def check_quarantine_reject(case: Case, hostile: Hostile) -> None:
    decoder, partitioner = case.make(), UserPartitioner("sym-1")
    history = generate_history(case.inputs)
    apply_all(decoder, history)
    apply_all(partitioner, generate_history(program))
    before = encode_snapshot(decoder.snapshot())
    for position, (stream, payload) in enumerate(hostile, len(history)):
        outputs = decoder.reject_quarantined(position, stream, 0, position, position, payload)
        is_harmless = case.name == "marketdata" and is_command_stream(stream)  # it reads only the reason of a halt
        assert outputs or is_harmless or case.name == "risk"  # whose input has no sender
        if case.name.startswith(("projection", "clearer", "marketdata")):
            continue  # no member reads it
        for _, output in outputs:
            reports = (
                partitioner.apply(position, "tape", 0, position, position, output)
                if case.name == "matcher"
                else outputs
            )
            for reject in (decode_user_stream(report) for _, report in reports):
                for session, _ in recipients(reject):
                    assert b"QUARANTINED" in render_reject(reject, session)
    assert encode_snapshot(decoder.snapshot()) == before


def render_reject(reject: Any, session: str) -> bytes:
    """Render the reject that a session receives. For a mass request, simulate a response from every partition."""
    if not isinstance(reject, MassResponse):
        return render(reject, "sym-1", session)[1]
    requests = MassRequests(session)
    messages = [requests.on_record(target, reject, 0) for target in dict.fromkeys(reject.targets)]
    return messages[-1][1] if messages and messages[-1] is not None else b"QUARANTINED: no target partitions"


def _record(position: int, stream: str, payload: bytes) -> Record:
    now = LogTimeNs(position)
    return Record(Position(position), stream, StreamPosition(position * 3), now, now, payload)


@each_decoder
def test_a_decoder_declares_its_kind_and_version(case: Case) -> None:
    assert case.make().kind == case.name
    assert case.make().version.partition("+")[0].isdecimal()
