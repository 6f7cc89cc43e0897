"""Recompute each trading day's volume per instrument, and each partition's digest, from a backup.

This reader follows docs/reference/formats.md and imports nothing from Ordinal:

    pip install msgpack zstandard
    python daily_volume.py BACKUP
"""

import struct
import sys
import zlib
from collections import defaultdict
from datetime import date, datetime, time, timedelta
from decimal import Decimal, getcontext
from hashlib import sha256
from pathlib import Path
from zoneinfo import ZoneInfo

import msgpack
import zstandard

SEGMENT_HEADER = struct.Struct("<8sIIQ")
BLOCK_HEADER = struct.Struct("<4sBxHIQqIIQI")
ARCHIVE_ROW = struct.Struct("<QIQII")
ARCHIVE_TRAILER = struct.Struct("<QIII8s")
DIGEST_HEADER = struct.Struct("<QQqqI")
MOVED = 2  # the format of the blocks that a move has written
STREAM_BOUND, TRADE, CALENDAR_SET, TRADE_AMENDED = 1, 42, 180, 221
TAPE_KINDS = {*range(40, 58), 145, 150, 173, 182, *range(200, 205), 213, 221, 267, 311, 312, 321, 420, 431}


def require(condition, problem):
    if not condition:
        sys.exit(problem)


def read_segment(path):
    """Return the bytes of a segment, from its file or else from its archive."""
    if path.exists():
        return path.read_bytes()
    data = path.with_suffix(".archive").read_bytes()
    segment_size, count, _, version, magic = ARCHIVE_TRAILER.unpack(data[-ARCHIVE_TRAILER.size :])
    require((magic, version) == (b"ORDARCHV", 2), f"{path}: unknown archive format")
    table = data[-ARCHIVE_TRAILER.size - count * ARCHIVE_ROW.size : -ARCHIVE_TRAILER.size]
    chunks = [data[offset : offset + size] for _, _, offset, size, _ in ARCHIVE_ROW.iter_unpack(table)]
    segment = b"".join(map(zstandard.decompress, chunks))
    require(len(segment) == segment_size, f"{path}: retention has removed records")
    return segment


def read_blocks(log):
    """Yield the format, partition number, first position, sequencing time, record count and body of each block."""
    log_offset = 0
    for path in sorted({path.with_suffix(".log") for path in log.glob("segment-*")}):
        data, offset = read_segment(path), SEGMENT_HEADER.size
        magic, version, _, base = SEGMENT_HEADER.unpack_from(data)
        require((magic, version) == (b"ORDINALS", 5), f"{path}: unknown segment format")
        require(base == log_offset, f"{path}: blocks are missing before it")
        while offset < len(data):
            magic, version, number, _, first, sequenced, count, size, _, crc = BLOCK_HEADER.unpack_from(data, offset)
            start = offset + BLOCK_HEADER.size
            body = data[start : start + size]
            is_intact = (magic, crc) == (b"ORDB", zlib.crc32(data[offset : start - 4] + body))
            require(is_intact and version in (1, MOVED), f"{path}: damaged at byte {offset}")
            yield version, number, first, sequenced, count, msgpack.unpackb(body)
            offset = start + size
        log_offset += len(data) - SEGMENT_HEADER.size


class Partition:
    """Follows the records of one partition, and adds its trades to `volumes`."""

    def __init__(self, name, volumes):
        self.name, self.volumes = name, volumes
        self.end, self.digest = 0, sha256(name.encode()).digest()
        self.streams = {0: "streams"}
        self.calendar, self.carried = {}, (None, 0)
        self.trade_days = {}

    def read_block(self, version, first, sequenced, runs):
        require(first == self.end, f"{self.name}: expected position {self.end}, found {first}")
        for number, stream_first, event_time, payloads, _ in runs:
            stream = self.streams[number]
            for stream_position, payload in enumerate(payloads, stream_first):
                header = DIGEST_HEADER.pack(self.end, stream_position, event_time, sequenced, len(stream.encode()))
                self.digest = sha256(self.digest + header + stream.encode() + payload).digest()
                self.end += 1
                if stream in ("refdata", "tape") or (stream == "streams" and version != MOVED):
                    record = msgpack.unpackb(payload, strict_map_key=False)
                    # A later release may add a kind that changes volumes.
                    require(stream != "tape" or record[0] in TAPE_KINDS, f"{self.name}: unknown kind {record[0]}")
                    self.read_record(record, sequenced)

    def read_record(self, record, sequenced):
        """Apply a record. docs/reference/records.md names the fields at these indexes."""
        if record[0] == STREAM_BOUND:
            self.streams[record[1]] = record[2]
        elif record[0] == CALENDAR_SET:
            day, old_end = self.find_day(sequenced)
            self.calendar = record[1]
            if not record[3]:  # the day in progress keeps its date, and also its end if the new one has passed
                self.carried = day, self.find_end(day) if self.find_end(day) > sequenced else old_end
        elif record[0] == TRADE:
            day = self.trade_days[record[1]] = self.find_day(record[3])[0]
            self.add_volume(day, maker=record[8], units=record[5], lots=record[7])
        elif record[0] == TRADE_AMENDED:  # a bust has the quantity 0
            day = self.trade_days[record[4]]
            self.add_volume(day, maker=record[15], units=record[10], lots=record[14] - record[12])

    def find_day(self, nanoseconds):
        """Return the trading day of a time, and its end. A day is named by the local date of its last second."""
        days = (date(1970, 1, 1) + timedelta(nanoseconds // (86_400 * 10**9) + offset) for offset in range(-1, 3))
        return next(it for it in (self.carried, *((day, self.find_end(day)) for day in days)) if nanoseconds < it[1])

    def find_end(self, day):
        day_end = time.fromisoformat(self.calendar.get("day_end", "00:00"))
        zone = ZoneInfo(self.calendar.get("time_zone", "UTC"))
        return int(datetime.combine(day + timedelta(day_end == time(0)), day_end, zone).timestamp()) * 10**9

    def add_volume(self, day, maker, units, lots):
        symbol = maker[5][1]
        _, _, lot_mantissa, lot_decimals = units
        self.volumes[day, symbol] += Decimal(lots * lot_mantissa).scaleb(-lot_decimals)


def main(backup):
    require((backup / "manifest.json").exists(), f"{backup}: not a complete backup")
    getcontext().prec = 80  # so that no sum is rounded
    volumes = defaultdict(Decimal)
    for log in (backup / "log", *sorted(backup.glob("sequencers/*/log"))):
        partitions = {}
        for version, number, first, sequenced, count, body in read_blocks(log):
            if count:
                partitions[number].read_block(version, first, sequenced, body)
            elif version == MOVED:
                partitions[number].streams |= {stream: name for stream, name, _ in body}
                partitions[number].end = first
            else:  # an epoch begins, at a later position if records were lost
                partitions.setdefault(number, Partition(body[0], volumes)).end = first
        for partition in partitions.values():
            print("digest", partition.name, partition.end, partition.digest.hex())
    for (day, symbol), volume in sorted(volumes.items()):
        print("volume", day, symbol, f"{volume:f}")


if __name__ == "__main__":
    require(len(sys.argv) == 2, "usage: python daily_volume.py BACKUP")
    main(Path(sys.argv[1]))
