"""The fold, which computes a partition's records from the messages in its JetStream log. Sans-I/O and deterministic.

Each message is an *attempt* to change a stream. JetStream stores every attempt, even a duplicate or a write by a fenced
writer, and only puts them in order. Every reader applies the positional rule and fencing to the attempts, and so
arrives at the same records, positions and owners (decision 69). Any change to these rules requires a new
`messages.FORMAT`.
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
"""The epoch of every partition on JetStream.

It never changes. Readers see only committed messages, so a leader election never takes back a record that was read.
"""
_MAX_PLACEMENTS = 1024
"""The length of `PartitionFold.placements` above which the list is trimmed. Trimming waits for the next index entry."""
_KEPT_PLACEMENTS = 256
"""The number of items that remain in `PartitionFold.placements` after the list is trimmed. The newest remain.

The list is trimmed when the fold reaches an index entry, because that entry has a copy of the list. But the copy may
lack the newest items: the log can store more messages while the entry is on its way from the indexer. That is why the
list is not emptied.
"""
_INTERVAL_MESSAGES, _INTERVAL_BYTES = 1000, 8 * 1024 * 1024
"""The usual interval between two index entries, in messages and in bytes. Whichever is reached first counts.

A reader starts from an index entry, so it reads up to about this much of the log before the record that it wants. After
a large entry, _LOG_BYTES_PER_INDEX_BYTE can make the interval longer.
"""
_LOG_BYTES_PER_INDEX_BYTE = 10
"""The growth of a log that is needed before the next index entry, as a multiple of the previous entry's size.

For example, after an entry of 1 MB, the next is due only after 10 MB of messages. The index thus takes up at most about
a tenth of the log. Entries that an indexer writes for other reasons, as on an idle log, ignore this limit.
"""
_TRIMMED = b"trimmed:"
"""The prefix that marks an index entry whose `placements` list has been trimmed, and so is incomplete.

The prefix makes release 1.2 ignore the entry. That release assumes that the list is complete, so it would miss the
records that are not listed.
"""


class StreamFold(msgspec.Struct, array_like=True, gc=False):
    """The state of one stream, as computed from that stream's messages alone.

    - `owner` is the (process, instance) that holds `fencing_token`. It is None if the stream was never claimed, or if
      its owner has released it.
    - `is_shared` means that two replicas write the stream. Such a stream cannot be claimed.
    - `lead_tag` is the tag of the replica that appended last, which counts as the lead replica.
    """

    end: StreamEnd = StreamEnd(0)
    fencing_token: int = 0
    owner: tuple[str, str] | None = None
    is_shared: bool = False
    lead_tag: str | None = None

    def apply(self, attempt: Attempt) -> int:
        """Apply one of the stream's messages, and return how many new records it appends.

        Leading records that the stream already has are skipped, so the new records are always the message's last ones.

        An append is ignored if its fencing token differs from the stream's. It is also ignored if it would leave a gap
        in the stream. A gap is not an error, because a leader election can lose the preceding message. The writer then
        resends both messages.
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
    """The location of some records in the log, with which a reader can fetch them directly.

    They are the last `count` records of the message with the sequence number `sequence`. The first of them has the
    partition position `position`, and all have the same `sequencing_time`.
    """

    sequence: int
    count: int
    position: Position
    sequencing_time: LogTimeNs

    @property
    def end(self) -> End:
        """The partition position that follows the last of these records."""
        return End(self.position + self.count)


class Excerpt(msgspec.Struct, array_like=True, frozen=True):
    """The location of an excerpt, which is a message with copies of commands and reference data (`excerpts.py`).

    The excerpt has the sequence number `sequence`. It covers the partition positions from the previous excerpt's end up
    to `end`. `stream_ends` has, for each stream in the excerpt, the stream position after its last copied record.
    """

    sequence: int
    end: End
    stream_ends: dict[str, int]


class PartitionFold(msgspec.Struct, array_like=True):
    """The state of a partition, as computed from its log up to and including the message number `sequence`.

    - `clock` derives venue time from the timestamps that the NATS leaders put on the messages.
    - `sequencing_time` is the sequencing time of the last record.
    - `placements` says which messages hold the records of the permanent streams, which retention never removes. The
      list starts at the partition position `placed_from`. Its older items are in earlier index entries and in the
      floor.
    - `first_fenced` says where each fenced writer was first rejected. It maps a stream and an outdated fencing token to
      the sequence number of the first append that was rejected with that token.
    - `lost_ranges` are the ranges of positions that were skipped after a restore from a backup.
    - `excerpts` lists the excerpts. It is not computed from the log: an indexer sets it before it stores the fold as an
      index entry.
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
        """Shorten `placements` if it is long, so that index entries do not grow with every operator command."""
        if len(self.placements) > _MAX_PLACEMENTS:
            self.placements = self.placements[-_KEPT_PLACEMENTS:]
            self.placed_from = self.placements[0].position

    def places(self, position: int) -> bool:
        """Return whether `placements` covers a partition position. The list covers `placed_from` up to `end`."""
        return self.placed_from <= position < self.end

    def is_fenced(self, entry: NatsLogEntry) -> bool:
        """Return whether `entry` is known to be a fenced append, which is ignored because its token is outdated."""
        if not isinstance(attempt := entry.attempt, Append):
            return False
        first = self.first_fenced.get(attempt.stream, {}).get(attempt.fencing_token)
        return first is not None and first <= entry.sequence

    def end_of(self, stream: str) -> StreamEnd:
        """Return a stream's end, which is 0 if it does not exist."""
        state = self.streams.get(stream)
        return StreamEnd(0) if state is None else state.end


def place_records(attempt: Append, count: int, position: Position, sequencing_time: LogTimeNs) -> list[ReadRun]:
    """Return the last `count` records of an `Append` as runs, with partition positions from `position` on.

    If the partition positions are not known, `position` is UNPLACED, and so is the position of every run.
    """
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
    except zstandard.ZstdError, msgspec.DecodeError:
        return None
