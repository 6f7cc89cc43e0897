"""Blocks and runs as bytes."""

import struct
import zlib

import pytest

from ordinal.exchange.records.positions import Count, Epoch, Position, StreamPosition
from ordinal.exchange.streams.local.protocol.block import (
    HEADER_SIZE,
    DamagedBlockError,
    MalformedRunError,
    checked_header,
    filter_block,
    make_run,
    parse_runs,
    place_run,
    seal_block,
    select_runs,
    tail_of_run,
)
from ordinal.times import LogTimeNs

RUN_OF_THREE = make_run(7, StreamPosition(5), LogTimeNs(11), [b"one", b"", b"three"])


def block_of(*runs: bytes, count: int = 3) -> bytes:
    return seal_block(2, Epoch(4), Position(100), LogTimeNs(99), Count(count), 64, b"".join(runs))


def test_run_layout() -> None:
    assert RUN_OF_THREE.data == (
        struct.pack("<IIQqII", 7, 0, 5, 11, 3, 20) + struct.pack("<III", 3, 0, 5) + b"onethree"
    )
    assert RUN_OF_THREE.payloads() == [b"one", b"", b"three"]
    assert RUN_OF_THREE.end == 8


def test_block_layout_and_checksum() -> None:
    placed = place_run(RUN_OF_THREE, 9, 2)
    block = block_of(placed.data)
    header = struct.pack("<4sBxHIQqIIQ", b"ORDB", 1, 2, 4, 100, 99, 3, len(placed.data), 64)
    assert block == header + struct.pack("<I", zlib.crc32(header + placed.data)) + placed.data
    assert list(parse_runs(block, HEADER_SIZE)) == [placed]
    assert placed.payloads() == RUN_OF_THREE.payloads()
    assert (placed.stream, placed.offset, placed.first) == (9, 2, 5)


@pytest.mark.parametrize("skip", [0, 1, 2])
def test_tail_of_run_keeps_the_last_records(skip: int) -> None:
    payloads = [b"one", b"", b"three"]
    tail = tail_of_run(RUN_OF_THREE, skip)
    assert tail.payloads() == payloads[skip:]
    assert tail.first == 5 + skip
    assert parse_runs(tail.data)[0] == tail


def test_any_flipped_bit_is_detected() -> None:
    block = block_of(RUN_OF_THREE.data)
    assert checked_header(block).end == 103
    for index in range(len(block)):
        damaged = bytearray(block)
        damaged[index] ^= 1
        with pytest.raises(DamagedBlockError):
            checked_header(bytes(damaged))


def test_any_truncation_is_detected() -> None:
    block = block_of(RUN_OF_THREE.data)
    for size in range(len(block)):
        with pytest.raises(DamagedBlockError):
            checked_header(block[:size])


@pytest.mark.parametrize(
    ("bytes_", "reason"),
    [
        (RUN_OF_THREE.data[:20], "a run header is truncated"),
        (RUN_OF_THREE.data[:-1], "a run of 3 records in 20 bytes does not fit"),
        (struct.pack("<IIQqII", 7, 0, 5, 11, 0, 0), "a run of 0 records in 0 bytes does not fit"),
        (struct.pack("<IIQqII", 7, 0, 5, 11, 9, 20) + bytes(20), "a run of 9 records in 20 bytes does not fit"),
        (
            struct.pack("<IIQqIII", 7, 0, 5, 11, 1, 6, 3) + b"ab",
            "the lengths of a run do not add up to its size",
        ),
    ],
)
def test_malformed_runs_are_rejected_with_a_reason(bytes_: bytes, reason: str) -> None:
    with pytest.raises(MalformedRunError, match=reason):
        list(parse_runs(bytes_))
    with pytest.raises(MalformedRunError, match=reason):
        select_runs(block_of(bytes_), {7})


def test_only_selected_runs_are_split_into_payloads() -> None:
    block = block_of(place_run(RUN_OF_THREE, 1, 0).data, place_run(RUN_OF_THREE, 2, 3).data, count=6)
    assert select_runs(block, {2}) == [(2, 3, 5, 11, [b"one", b"", b"three"])]


def test_filtered_block_keeps_positions_and_drops_other_streams() -> None:
    first = place_run(make_run(0, StreamPosition(0), LogTimeNs(1), [b"a"]), 1, 0)
    second = place_run(make_run(0, StreamPosition(9), LogTimeNs(1), [b"b", b"c"]), 2, 1)
    block = block_of(first.data, second.data)
    filtered = filter_block(block, frozenset((2,)))
    assert filtered is not None
    assert checked_header(filtered).first == 100
    assert checked_header(filtered).end == 103
    assert list(parse_runs(filtered, HEADER_SIZE)) == [second]
    assert filter_block(block, frozenset((3,))) is None
