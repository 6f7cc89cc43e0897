"""Blocks and runs as bytes."""

import struct
import zlib

import pytest

from exchange.records.positions import Count, Epoch, Position, StreamPosition
from exchange.runtime.times import LogTimeNs
from exchange.streams.local.protocol.block import (
    HEADER_SIZE,
    DamagedBlockError,
    MalformedRunError,
    Run,
    checked_header,
    encode_runs,
    filter_block,
    parse_runs,
    seal_block,
)

RUN_OF_THREE = Run(7, first=StreamPosition(5), event_time=LogTimeNs(11), payloads=[b"one", b"", b"three"], offset=2)
BODY = b"\x91\x95\x07\x05\x0b\x93\xc4\x03one\xc4\x00\xc4\x05three\x02"


def block_of(*runs: Run, count: int = 3) -> bytes:
    return seal_block(2, Epoch(4), Position(100), LogTimeNs(99), Count(count), 64, encode_runs(list(runs)))


def test_block_layout_and_checksum() -> None:
    block = block_of(RUN_OF_THREE)
    header = struct.pack("<4sBxHIQqIIQ", b"ORDB", 1, 2, 4, 100, 99, 3, len(BODY), 64)
    assert block == header + struct.pack("<I", zlib.crc32(header + BODY)) + BODY
    assert parse_runs(block, HEADER_SIZE) == [RUN_OF_THREE]
    assert RUN_OF_THREE.end == 8


def test_any_flipped_bit_is_detected() -> None:
    block = block_of(RUN_OF_THREE)
    assert checked_header(block).end == 103
    for index in range(len(block)):
        damaged = bytearray(block)
        damaged[index] ^= 1
        with pytest.raises(DamagedBlockError):
            checked_header(bytes(damaged))


def test_any_truncation_is_detected() -> None:
    block = block_of(RUN_OF_THREE)
    for size in range(len(block)):
        with pytest.raises(DamagedBlockError):
            checked_header(block[:size])


@pytest.mark.parametrize(
    ("bytes_", "reason"),
    [
        (BODY[:-1], "truncated"),
        (BODY + b"\x00", "trailing characters"),
        (b"\xdd\x00\x10\x00\x00", "truncated"),
        (b"\x91\x95\x07\x05\x0b\x90\x00", "of length >= 1"),
        (b"\x91\x95\xff\x05\x0b\x91\xc4\x00\x00", "Expected `int` >= 0"),
        (b"\x91\x95\x07\x05\x0b\x91\x01\x00", "Expected `bytes`, got `int`"),
    ],
)
def test_malformed_runs_are_rejected_with_a_reason(bytes_: bytes, reason: str) -> None:
    with pytest.raises(MalformedRunError, match=reason):
        parse_runs(bytes_)


def test_filtered_block_keeps_positions_and_drops_other_streams() -> None:
    first = Run(1, first=StreamPosition(0), event_time=LogTimeNs(1), payloads=[b"a"], offset=0)
    second = Run(2, first=StreamPosition(9), event_time=LogTimeNs(1), payloads=[b"b", b"c"], offset=1)
    block = block_of(first, second)
    filtered = filter_block(block, frozenset((2,)))
    assert filtered is not None
    assert checked_header(filtered).first == 100
    assert checked_header(filtered).end == 103
    assert list(parse_runs(filtered, HEADER_SIZE)) == [second]
    assert filter_block(block, frozenset((3,))) is None
