"""Skipping other partitions' blocks unverified never hides damage to the partition being read."""

from collections.abc import Iterator
from pathlib import Path

from exchange.records.positions import Position
from exchange.streams.api import LogError
from exchange.streams.local.protocol.block import BlockHeader
from exchange.streams.local.storage.segment import SEGMENT_HEADER_SIZE
from tests.exchange.streams.local.storage.bit_rot import flip_bit
from tests.kit.local_streams import open_log
from tests.kit.logs import write_log


def read(blocks: Iterator[tuple[BlockHeader, bytes]]) -> list[int | str]:
    """Return the end of each block, followed by "error" and its message if reading fails."""
    found: list[int | str] = []
    try:
        found.extend(header.end for header, _ in blocks)
    except LogError as error:
        found += ["error", str(error)]
    return found


async def test_skimming_equals_verified_reading_whichever_byte_is_damaged(tmp_path: Path) -> None:
    await write_log(tmp_path, [(name, "s", None, [b"x"]) for name in ("sym-1", "sym-2") * 3])
    log = open_log(tmp_path)
    number, path = log.partitions["sym-1"].number, log.segments[0].path
    outcomes = set()
    for offset in range(SEGMENT_HEADER_SIZE, SEGMENT_HEADER_SIZE + log.end):
        flip_bit(path, offset)
        skimmed = read(log.skim_blocks(number, Position(0)))
        assert skimmed == read(filter(None, log.blocks(number, Position(0)))), offset
        outcomes.add(tuple(skimmed[:-1] if "error" in skimmed else skimmed))
        flip_bit(path, offset)
    assert outcomes == {(1, 2, 3, 4), *((*ends, "error") for ends in ((), (1,), (1, 2), (1, 2, 3), (1, 2, 3, 4)))}
