"""What an auditor does without Ordinal's code, following docs/reference/formats.md."""

import json
import struct
import subprocess
import sys
from collections.abc import Iterable, Iterator
from hashlib import sha256
from pathlib import Path
from typing import Any, NamedTuple

import msgpack
import zstandard

from tests.tidy.sources import ROOT

READER = ROOT / "examples" / "daily_volume.py"
STREAM_BOUND = 1
MOVED_FORMAT = 2


def run_reader(backup: Path) -> subprocess.CompletedProcess[str]:
    """Run the example reader to completion."""
    return subprocess.run([sys.executable, READER, backup], capture_output=True, text=True, check=False)


def select_lines(output: str, word: str) -> list[str]:
    """Return the lines that begin with a word, sorted."""
    return sorted(line for line in output.splitlines() if line.startswith(f"{word} "))


def digest_export(partition: str, export: str) -> str:
    """Return the digest of the output of `ordinal tail --raw`."""
    digest = sha256(partition.encode()).digest()
    for record in map(json.loads, export.splitlines()):
        numbers = [record[key] for key in ("position", "stream_position", "event_time", "sequencing_time")]
        stream = record["stream"].encode()
        header = b"".join(it.to_bytes(8, "little", signed=True) for it in numbers) + len(stream).to_bytes(4, "little")
        digest = sha256(digest + header + stream + bytes.fromhex(record["payload"])).digest()
    return digest.hex()


class Record(NamedTuple):
    """A record without its times."""

    partition: str
    position: int
    stream: str
    stream_position: int
    payload: bytes

    @property
    def fields(self) -> list[Any]:
        return msgpack.unpackb(self.payload, strict_map_key=False)


def check_manifest(backup: Path) -> dict[str, Any]:
    """Return a backup's manifest, after comparing the files with it."""
    manifest = json.loads((backup / "manifest.json").read_text())
    files = (path for path in backup.rglob("*") if path.is_file() and path.name != "manifest.json")
    assert {str(path.relative_to(backup)): sha256(path.read_bytes()).hexdigest() for path in files} == manifest["files"]
    return manifest


def read_ranges(segment: Path) -> list[bytes]:
    """Return each range of consecutive bytes that remains of a segment. The first begins with the segment's header."""
    if segment.exists():
        return [segment.read_bytes()]
    archive = segment.with_suffix(".archive").read_bytes()
    (rows,) = struct.unpack("<I", archive[-20:-16])
    ranges: list[bytes] = []
    end = -1
    for start, size, offset, compressed_size, _ in struct.iter_unpack("<QIQII", archive[-28 * (rows + 1) : -28]):
        chunk = zstandard.decompress(archive[offset : offset + compressed_size])
        ranges.append(ranges.pop() + chunk if start == end else chunk)
        end = start + size
    return ranges


def read_blocks(log: Path) -> Iterator[tuple[int, int, int, int, Any]]:
    """Yield the format, partition number, first position, record count and body of each block that remains."""
    for segment in sorted({path.with_suffix(".log") for path in log.glob("segment-*")}):
        first, *others = read_ranges(segment)
        for data in (first[24:], *others):
            offset = 0
            while offset < len(data):
                magic, block_format, number, position, count, size = struct.unpack_from("<4sBxH4xQ8xII", data, offset)
                assert magic == b"ORDB"
                yield block_format, number, position, count, msgpack.unpackb(data[offset + 48 : offset + 48 + size])
                offset += 48 + size


def read_records(log: Path) -> Iterator[Record]:
    """Yield every record that remains in a log, also after retention or a move."""
    blocks = list(read_blocks(log))
    partitions = {number: body[0] for form, number, _, count, body in blocks if form != MOVED_FORMAT and not count}
    streams = {(number, 0): "streams" for number in partitions}
    for block_format, number, first, count, body in blocks:
        is_moved = block_format == MOVED_FORMAT
        if not count:
            if is_moved:
                streams.update({(number, stream_number): name for stream_number, name, _ in body})
            continue
        for stream_number, stream_first, _, payloads, preceding in body:
            stream = streams[number, stream_number]
            for index, payload in enumerate(payloads):
                record = Record(partitions[number], first + preceding + index, stream, stream_first + index, payload)
                if stream == "streams" and not is_moved and record.fields[0] == STREAM_BOUND:
                    streams[number, record.fields[1]] = record.fields[2]
                yield record


def select_fields(records: Iterable[Record], stream: str, kind: int) -> list[list[Any]]:
    """Return the fields of the records of one kind in the streams of one name."""
    return [record.fields for record in records if record.stream == stream and record.fields[0] == kind]
