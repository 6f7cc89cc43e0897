"""The fold: derives a partition's records from the attempts in its log. Sans-I/O and deterministic.

JetStream only orders the attempts. Every reader applies the positional rule and fencing to them, and so arrives at the
same records, positions and owners (decision 69). Any change to these rules requires a new `messages.FORMAT`.
"""

from collections.abc import Sequence

import msgspec
import zstandard

from exchange.records.platform import epochs, venue_time
from exchange.records.positions import Count, End, Epoch, Position, StreamEnd, StreamPosition
from exchange.runtime.times import LogTimeNs
from exchange.streams.api import UNPLACED, ReadRun
from exchange.streams.jetstream.messages import Append, Attempt, Claim, NatsLogEntry, Release, Share, Skip
from exchange.streams.jetstream.subjects import is_permanent_stream
from exchange.streams.positional_rule import absorbed_count
from exchange.streams.venue_time import VenueClock

EPOCH = Epoch(1)
"""The only epoch. Readers see only committed messages, so a leader election never removes a record."""
_MAX_PLACEMENTS = 1024
"""The number of placements above which a fold drops its old ones, when it reaches the next index entry."""
_KEPT_PLACEMENTS = 256
"""The number of newest placements that a fold keeps when it drops the old ones.

A fold drops placements when it reaches an index entry, because readers can find them in that entry from then on. But
the entry may lack the newest placements: the log can store more messages while the entry is on its way from the
indexer.
"""
_INTERVAL_MESSAGES, _INTERVAL_BYTES = 1000, 8 * 1024 * 1024
"""The amount of log between two index entries, in messages or in bytes, whichever is reached first.

A reader starts from an index entry, so it folds up to about this much before it reaches the record that it wants.
"""
_LOG_BYTES_PER_INDEX_BYTE = 10
"""The bytes by which a log must grow between two index entries, for each byte of the earlier entry.

Large entries are thus written less often, and the index takes up at most a tenth of the log.
"""
_TRIMMED = b"trimmed:"
"""The prefix of an index entry from which old placements have been dropped.

The prefix makes release 1.2 ignore the entry. Release 1.2 expects an entry to have all placements, so it would miss the
records whose placements were dropped.
"""


class StreamFold(msgspec.Struct, array_like=True, gc=False):
    """The state of one stream. It depends only on that stream's attempts.

    `owner` is the (process, instance) that holds `fencing_token`, or None after a release. `lead_tag` is the tag of the
    lead replica, which is the replica that appended last.
    """

    end: StreamEnd = StreamEnd(0)
    fencing_token: int = 0
    owner: tuple[str, str] | None = None
    is_shared: bool = False
    lead_tag: str | None = None

    def apply(self, attempt: Attempt) -> int:
        """Apply an attempt, and return how many records it appends. These are always the attempt's last records.

        An append that starts beyond the stream's end is ignored. That is not an error, because a leader election can
        lose the preceding message. The writer then resends both messages.
        """
        if isinstance(attempt, Append):
            if attempt.fencing_token != self.fencing_token:
                return 0
            count = Count(attempt.count)
            absorbed = absorbed_count(self.end, attempt.first, count)
            if absorbed is None or absorbed == count:
                return 0
            self.end, self.lead_tag = StreamEnd(attempt.first + count), attempt.tag
            return count - absorbed
        if isinstance(attempt, Claim):
            if attempt.fencing_token > self.fencing_token and not self.is_shared:
                self.fencing_token, self.owner = attempt.fencing_token, (attempt.process, attempt.instance)
        elif isinstance(attempt, Release):
            if attempt.fencing_token == self.fencing_token:
                self.owner = None
        elif isinstance(attempt, Share) and not self.fencing_token:
            self.is_shared = True
        return 0


class Placement(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """Says which message holds some records, so that a reader can fetch them without folding the log.

    The last `count` records of the message at `sequence` were appended at `sequencing_time`. The first of them got the
    partition position `position`.
    """

    sequence: int
    count: int
    position: Position
    sequencing_time: LogTimeNs

    @property
    def end(self) -> End:
        """The partition's end after the message."""
        return End(self.position + self.count)


class Excerpt(msgspec.Struct, array_like=True, frozen=True):
    """Locates an excerpt, which is a message with copies of the start-up streams' records (`excerpts.py`).

    The excerpt is stored at `sequence`. It covers the partition positions from the previous excerpt's end up to `end`.
    `stream_ends` gives the end of each stream that has records in this excerpt.
    """

    sequence: int
    end: End
    stream_ends: dict[str, int]


class PartitionFold(msgspec.Struct, array_like=True):
    """The state of a partition after the message at `sequence`.

    - `clock` derives venue time from the leaders' timestamps.
    - `sequencing_time` is the sequencing time of the last record.
    - `placements` locates the records of the permanent streams, which retention never removes. It starts at the
      position `placed_from`. Older placements are in earlier index entries and in the floor.
    - `first_fenced` has the sequence number of each fenced writer's first rejected append, by stream and fencing token.
    - `lost_ranges` are the positions that restores have skipped.
    - `excerpts` is not derived from the attempts. An indexer sets it, so that its index entries list the excerpts.
    """

    partition: str
    sequence: int = 0
    clock: VenueClock = msgspec.field(default_factory=VenueClock)
    end: End = End(0)
    sequencing_time: LogTimeNs = LogTimeNs(0)
    streams: dict[str, StreamFold] = {}
    placements: list[Placement] = []
    first_fenced: dict[str, dict[int, int]] = {}
    lost_ranges: list[tuple[End, Position]] = []
    placed_from: Position = Position(0)
    excerpts: list[Excerpt] = []

    def apply(self, entry: NatsLogEntry) -> Sequence[ReadRun]:
        """Apply the next entry of the log, and return the records that it appends."""
        assert entry.sequence == self.sequence + 1, "the caller checks for missing messages"
        self.sequence = entry.sequence
        self.clock.advance(entry.time)
        attempt = entry.attempt
        if attempt is None:
            if entry.is_index:
                self.trim_placements()
            return ()
        stream = self.streams.get(attempt.stream)
        if stream is None:
            stream = self.streams[attempt.stream] = StreamFold()
        count = stream.apply(attempt)
        if not count:
            if isinstance(attempt, Append) and attempt.fencing_token < stream.fencing_token:
                self.first_fenced.setdefault(attempt.stream, {}).setdefault(attempt.fencing_token, entry.sequence)
            elif isinstance(attempt, Skip) and attempt.stream == epochs.LOSS_STREAM and attempt.position > self.end:
                self.lost_ranges.append((self.end, Position(attempt.position)))
                self.end = End(attempt.position)
            return ()
        assert isinstance(attempt, Append)
        if attempt.stream == venue_time.STREAM:
            self.clock.time = entry.time
        self.sequencing_time = self.clock.time
        position, self.end = Position(self.end), End(self.end + count)
        if is_permanent_stream(attempt.stream):
            self.placements.append(Placement(entry.sequence, count, position, self.sequencing_time))
        return place_records(attempt, count, position, self.sequencing_time)

    def trim_placements(self) -> None:
        """Drop old placements if there are many, so that index entries do not grow with the number of commands."""
        if len(self.placements) > _MAX_PLACEMENTS:
            self.placements = self.placements[-_KEPT_PLACEMENTS:]
            self.placed_from = self.placements[0].position

    def places(self, position: int) -> bool:
        """Return whether a partition position is within the range that `placements` covers."""
        return self.placed_from <= position < self.end

    def is_fenced(self, entry: NatsLogEntry) -> bool:
        """Return whether an entry is known to be an append that came after its writer was fenced."""
        if not isinstance(attempt := entry.attempt, Append):
            return False
        first = self.first_fenced.get(attempt.stream, {}).get(attempt.fencing_token)
        return first is not None and first <= entry.sequence

    def end_of(self, stream: str) -> StreamEnd:
        """Return a stream's end, which is 0 if it does not exist."""
        state = self.streams.get(stream)
        return StreamEnd(0) if state is None else state.end


def place_records(attempt: Append, count: int, position: Position, sequencing_time: LogTimeNs) -> list[ReadRun]:
    """Return the last `count` records of an attempt as runs that start at `position`, which may be UNPLACED."""
    runs = []
    skip = attempt.count - count
    first = attempt.first + skip
    for event_time, payloads in attempt.runs:
        if skip < len(payloads):
            kept = payloads[skip:] if skip else payloads
            runs.append(ReadRun(attempt.stream, position, StreamPosition(first), event_time, sequencing_time, kept))
            first += len(kept)
            if position != UNPLACED:
                position = Position(position + len(kept))
        skip = max(0, skip - len(payloads))
    return runs


def copy_fold(fold: PartitionFold) -> PartitionFold:
    """Return a deep copy of a fold. With many streams, `copy.deepcopy` would block the event loop for too long."""
    return msgspec.msgpack.decode(msgspec.msgpack.encode(fold), type=PartitionFold)


def is_index_entry_due(messages: int, size: int, entry_size: int) -> bool:
    """Return whether a log needs another index entry.

    The previous entry had `entry_size` bytes. Since then, the log has grown by `messages` messages and `size` bytes.
    """
    is_far = messages >= _INTERVAL_MESSAGES or size >= _INTERVAL_BYTES
    return is_far and size >= entry_size * _LOG_BYTES_PER_INDEX_BYTE


def encode_index_entry(fold: PartitionFold) -> bytes:
    """Encode a fold's state as an index entry, from which a reader can resume."""
    prefix = _TRIMMED if fold.placed_from else b""
    return prefix + zstandard.ZstdCompressor(write_checksum=True).compress(msgspec.msgpack.encode(fold))


def decode_index_entry(data: bytes) -> PartitionFold | None:
    """Decode an index entry, or return None if it is malformed."""
    try:
        return msgspec.msgpack.decode(zstandard.decompress(data.removeprefix(_TRIMMED)), type=PartitionFold)
    except (zstandard.ZstdError, msgspec.DecodeError):
        return None
