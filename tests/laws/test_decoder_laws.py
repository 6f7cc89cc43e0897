"""The laws that every decoder obeys (architecture, decoders), each tested once for all of them."""

import os
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from exchange.decoding.snapshot import parts_of, whole
from exchange.records.codec import decode_fields, encode
from exchange.records.kinds import Kind
from exchange.records.positions import Nanoseconds, Position, StreamPosition
from exchange.records.record import Record
from exchange.records.trading.order_entry import new_order
from exchange.symbol_partition.user_partitioner import UserPartitioner
from gateway.messages.execution_report import render
from gateway.reports.recipients import TAKEN_IN, recipients
from gateway.sessions.mass_requests import MassRequests
from tests.laws.programs import CASES, STREAMS, Case, apply_all, program, small_pages

ROOT = Path(__file__).resolve().parents[2]
each_decoder = pytest.mark.parametrize("case", CASES, ids=[case.name for case in CASES])


@pytest.fixture(autouse=True, scope="module")
def pages_fill() -> Iterator[None]:
    with small_pages():
        yield


def test_the_program_brings_every_kind_of_record_about() -> None:
    """A law proved on inputs where nothing happens would be empty."""
    records = [record for seed in range(3) for record in program(seed, 600)]
    kinds = Counter(decode_fields(record.payload)[0] for record in records if record.stream == "tape")
    assert set(kinds) == set(range(Kind.ORDER_ACCEPTED, Kind.ORDER_RESTATED + 1))
    assert min(kinds.values()) > 10
    for case in CASES:
        inputs = [record for seed in range(3) for record in case.inputs(seed, 600)]
        assert sum(map(len, apply_all(case.make(), inputs))) > 1000


@each_decoder
def test_equal_input_gives_equal_output_and_equal_state(case: Case) -> None:
    for seed in range(3):
        records = case.inputs(seed, 600)
        first, second = case.make(), case.make()
        assert apply_all(first, records) == apply_all(second, records)
        assert whole(first.snapshot()) == whole(second.snapshot())


@each_decoder
def test_restoring_at_any_record_and_reading_the_rest_equals_never_stopping(case: Case) -> None:
    records = [record for record in case.inputs(5, 110) if case.make().reads(record.stream)]
    unbroken = case.make()
    snapshots = [whole(unbroken.snapshot())]
    outputs = []
    for record in records:
        outputs.append(list(unbroken.apply(record)))
        snapshots.append(whole(unbroken.snapshot()))
    for end, snapshot in enumerate(snapshots):
        restored = case.make()
        restored.restore(parts_of(snapshot))
        assert apply_all(restored, records[end:]) == outputs[end:]
        assert whole(restored.snapshot()) == snapshots[-1]


@each_decoder
def test_a_snapshot_survives_its_restoration(case: Case) -> None:
    decoder = case.make()
    for count, record in enumerate(case.inputs(6, 600)):
        if decoder.reads(record.stream):
            decoder.apply(record)
        if count % 7 == 0:
            snapshot = whole(decoder.snapshot())
            restored = case.make()
            restored.restore(parts_of(snapshot))
            assert whole(restored.snapshot()) == snapshot
    assert whole(decoder.snapshot()) != whole(case.make().snapshot())


@each_decoder
def test_a_lasting_part_has_the_same_bytes_in_every_snapshot(case: Case) -> None:
    """Whoever has published it once need not look at it again, whatever was restored in between."""
    decoder = case.make()
    published: dict[str, bytes] = {}
    for count, record in enumerate(case.inputs(8, 600)):
        if decoder.reads(record.stream):
            decoder.apply(record)
        parts = list(decoder.snapshot())
        assert len({part.name for part in parts}) == len(parts)
        for part in parts:
            if part.lasting:
                assert part.encode() == published.setdefault(part.name, part.encode())
        if count % 50 == 0:
            restored = case.make()
            restored.restore({part.name: published[part.name] if part.lasting else part.encode() for part in parts})
            decoder = restored
    assert len(published) > 100 or case.name != "matcher"


def test_the_hash_seed_changes_no_byte() -> None:
    """Nothing that a process draws at its start reaches an output or a state."""
    digests = {
        subprocess.run(
            [sys.executable, "-m", "tests.laws.replay_digest"],
            cwd=ROOT,
            env={**os.environ, "PYTHONHASHSEED": seed, "TZ": zone, "LC_ALL": "C"},
            capture_output=True,
            check=True,
            text=True,
        ).stdout
        for seed, zone in (("0", "UTC"), ("1", "Asia/Tokyo"), ("4242", "America/Lima"))
    }
    assert len(digests) == 1
    assert len(digests.pop().splitlines()) == 3 * len(CASES)


scalars = st.one_of(
    st.none(), st.booleans(), st.integers(-(2**63), 2**64 - 1), st.floats(), st.text(max_size=4), st.binary(max_size=4)
)
values = st.recursive(
    scalars, lambda inner: st.lists(inner, max_size=14) | st.dictionaries(scalars, inner, max_size=2), max_leaves=30
)
kinds = st.sampled_from([int(kind) for kind in Kind])
requests = [record.payload for record in program(7, 150)]


@st.composite
def altered_payloads(draw: st.DrawFn) -> bytes:
    """A payload of ours with one field replaced by anything."""
    fields = list(decode_fields(draw(st.sampled_from(requests).filter(decodes))))
    fields[draw(st.integers(0, len(fields) - 1))] = draw(values)
    return encode(fields)


def decodes(payload: bytes) -> bool:
    try:
        return len(decode_fields(payload)) > 1
    except ValueError:
        return False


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
# Drawing costs more than any decoder does: all of them are given what was drawn.
given_hostile_records = given(st.lists(st.tuples(streams, hostile_payloads), min_size=1, max_size=12))


@given_hostile_records
@settings(max_examples=300, deadline=None)
def test_apply_never_raises_and_its_state_stays_sound(hostile: Hostile) -> None:
    """Whatever the bytes, an order stream is answered, outputs are records, and the decoder goes on as it was."""
    for case in CASES:
        check_that_it_goes_on(case, hostile)


def check_that_it_goes_on(case: Case, hostile: Hostile) -> None:
    decoder = case.make()
    history = case.inputs(8, 25)
    apply_all(decoder, history)
    position = len(history)
    for stream, payload in hostile:
        position += 1
        drafts = decoder.apply(_record(position, stream, payload))
        assert drafts or not (stream.startswith("orders/") and case.name == "matcher")
        for draft in drafts:
            fields = decode_fields(draft.payload)
            assert fields[0] in list(Kind)
            assert draft.stream != "tape" or fields[1] == position
    restored = case.make()
    restored.restore(parts_of(whole(decoder.snapshot())))
    assert whole(restored.snapshot()) == whole(decoder.snapshot())
    sound = _record(position + 1, "orders/ACME/ACME-1", encode(new_order(1, 2, "FRESH", None, "ALFA", 1, 2, 0, 5, 96)))
    assert decoder.apply(sound) == restored.apply(sound)


@given_hostile_records
@settings(max_examples=300, deadline=None)
def test_a_record_rejected_unread_is_answered_whatever_it_is_and_changes_nothing(hostile: Hostile) -> None:
    """What members are told of it can be told: reports are rendered without an error."""
    for case in CASES:
        check_that_it_is_answered(case, hostile)


def check_that_it_is_answered(case: Case, hostile: Hostile) -> None:
    decoder, partitioner = case.make(), UserPartitioner("sym-1")
    history = case.inputs(8, 25)
    apply_all(decoder, history)
    apply_all(partitioner, program(8, 25))
    before = whole(decoder.snapshot())
    for place, (stream, payload) in enumerate(hostile, len(history)):
        outputs = decoder.reject_quarantined(place, stream, 0, place, place, payload)
        assert outputs
        if case.name.startswith("projection"):
            continue  # no member reads it
        for _, output in outputs:
            reports = partitioner.outputs(place, "tape", 0, place, place, output) if case.name == "matcher" else outputs
            for fields in (decode_fields(report) for _, report in reports):
                for session, _ in recipients(fields):
                    assert b"QUARANTINED" in told_of(fields, session)
    assert whole(decoder.snapshot()) == before


def told_of(fields: tuple[Any, ...], session: str) -> bytes:
    """What a session is told of a rejection; of a request on many orders when all partitions have answered."""
    if fields[0] not in TAKEN_IN:
        return render(fields, b"sym-1", session)[1]
    requests = MassRequests(session)
    messages = [requests.take(target, fields, 0) for target in dict.fromkeys(fields[13])]
    return messages[-1][1] if messages and messages[-1] is not None else b"QUARANTINED: nobody is waited for"


def _record(position: int, stream: str, payload: bytes) -> Record:
    now = Nanoseconds(position)
    return Record(Position(position), stream, StreamPosition(position * 3), now, now, payload)


@each_decoder
def test_a_decoder_declares_its_kind_and_version(case: Case) -> None:
    assert case.make().kind == case.name
    assert case.make().version.partition("+")[0].isdecimal()
