"""Builds a log from records, so that folding it yields the same records, positions and times. Sans-I/O.

A move uses this to fill a cluster's logs. Each message carries its records' sequencing time in the ORIGINAL_TIME
header.
"""

from collections.abc import Mapping

from exchange.records.platform import epochs
from exchange.records.platform.venue_time import MAX_CLOCK_STEP_NS
from exchange.records.positions import StreamEnd
from exchange.runtime.times import LogTimeNs
from exchange.streams.api import UNPLACED, ReadRun
from exchange.streams.jetstream.fold import PartitionFold, Placement, StreamFold, encode_index_entry, is_index_entry_due
from exchange.streams.jetstream.log_reader import STORED_OVERHEAD_BYTES, Floor, StreamCursor, encode_floor
from exchange.streams.jetstream.messages import Append, Attempt, Claim, NatsLogEntry, Release, Skip, encode_attempt
from exchange.streams.jetstream.parts import ENVELOPE_BYTES, PART, Head, encode_head, split_into_parts
from exchange.streams.jetstream.publication import MESSAGE_BYTES
from exchange.streams.jetstream.retainer import INLINE_FLOOR_BYTES
from exchange.streams.jetstream.saved_file import MessageKind, SavedMessage
from exchange.streams.moving import RemovedPart
from exchange.streams.venue_time import VenueClock

_MAX_PAYLOAD = MESSAGE_BYTES + ENVELOPE_BYTES
"""The size limit of a built message. It is the smallest `max_payload` that a venue accepts from a server."""


class LogBuilder:
    """Continues the log whose state is `fold`. The caller stores what `take_messages` returns."""

    def __init__(self, fold: PartitionFold) -> None:
        self._fold = fold
        self._messages: list[SavedMessage] = []
        self._unindexed_messages = self._unindexed_bytes = self._index_bytes = 0

    def take_messages(self) -> list[SavedMessage]:
        """Return the messages that have been built since the last call."""
        messages, self._messages = self._messages, []
        return messages

    def add_removed(self, part: RemovedPart) -> None:
        """Begin a log as retention would have left it: with the messages kept below the floor, and then the floor."""
        fold, floor, tails = self._fold, part.floor, dict[str, StreamCursor]()
        for run in part.spared:
            if run.position == UNPLACED:
                tails.setdefault(run.stream, StreamCursor(fold.sequence, StreamFold(StreamEnd(run.first))))
            else:
                placement = Placement(fold.sequence + 1, len(run.payloads), run.position, run.sequencing_time)
                fold.placements.append(placement)
            # This run's message lies below the floor, where no reader folds. So give it a sequence number, but do not
            # apply it to the fold.
            fold.sequence += 1
            data = encode_attempt(self._build_append(run))
            self._messages.append(SavedMessage(fold.sequence, run.sequencing_time, MessageKind.ATTEMPT, data))
        fold.end, fold.sequencing_time, fold.lost_ranges = floor.end, floor.last_time, list(floor.lost_ranges)
        fold.streams = {name: StreamFold(end) for name, end in floor.stream_ends.items() if end}
        fold.clock = VenueClock()
        # Add an empty placeholder at the sequence number that the floor refers to. Readers fetch the message there to
        # verify the log, so it must exist.
        self._add(floor.last_time, MessageKind.INDEX, PART)
        content = encode_floor(Floor(fold, tails))
        self._add(floor.last_time, MessageKind.FLOOR, self._split(content, len(content) > INLINE_FLOOR_BYTES))

    def add_run(self, run: ReadRun) -> None:
        """Append a run. If the run begins beyond the partition's end, first add a `Skip` over the lost range."""
        self._pass_time(run.sequencing_time)
        if run.position > self._fold.end:
            self._add_attempt(run.sequencing_time, Skip(self._fold.partition, epochs.LOSS_STREAM, run.position))
        self._add_attempt(run.sequencing_time, self._build_append(run))
        if is_index_entry_due(self._unindexed_messages, self._unindexed_bytes, self._index_bytes):
            self._add_index_entry()

    def complete(self, fencing_tokens: Mapping[str, int], last_time: LogTimeNs) -> None:
        """Finish the log, and end it with an index entry.

        The log's clock advances to `last_time`, the time of the venue's last record. Each stream in `fencing_tokens` is
        claimed with its token and then released, so that it keeps the token but has no owner.
        """
        self._pass_time(last_time)
        self._add(last_time, MessageKind.INDEX, PART)
        for stream, token in fencing_tokens.items():
            self._add_attempt(last_time, Claim(self._fold.partition, stream, token, "", ""))
            self._add_attempt(last_time, Release(self._fold.partition, stream, token))
        self._add_index_entry()

    def _build_append(self, run: ReadRun) -> Append:
        token = self._fold.streams.get(run.stream, StreamFold()).fencing_token
        return Append(self._fold.partition, run.stream, run.first, token, None, [(run.event_time, run.payloads)])

    def _pass_time(self, until: LogTimeNs) -> None:
        """Fill a long idle period with empty messages. Otherwise the fold would mistake it for a clock step."""
        if self._fold.clock.time:
            for time in range(self._fold.clock.time + MAX_CLOCK_STEP_NS, until, MAX_CLOCK_STEP_NS):
                self._add(LogTimeNs(time), MessageKind.INDEX, PART)

    def _add_index_entry(self) -> None:
        content = encode_index_entry(self._fold)
        self._add(self._fold.clock.reading, MessageKind.INDEX, self._split(content, is_forced=False))
        self._fold.trim_placements()
        self._unindexed_messages, self._unindexed_bytes, self._index_bytes = 0, 0, len(content)

    def _split(self, content: bytes, is_forced: bool) -> bytes:
        """Return `content` if it fits in a message. Otherwise add its parts, and return their head."""
        sequences = []
        for part in split_into_parts(content, _MAX_PAYLOAD, is_forced=is_forced):
            self._add(self._fold.clock.reading, MessageKind.INDEX, part)
            sequences.append(self._fold.sequence)
        return encode_head(Head(sequences, len(content))) if sequences else content

    def _add_attempt(self, time: LogTimeNs, attempt: Attempt) -> None:
        self._add(time, MessageKind.ATTEMPT, encode_attempt(attempt), attempt)

    def _add(self, time: LogTimeNs, kind: MessageKind, data: bytes, attempt: Attempt | None = None) -> None:
        sequence = self._fold.sequence + 1
        self._messages.append(SavedMessage(sequence, time, kind, data))
        self._fold.apply(NatsLogEntry(sequence, time, len(data), attempt))
        self._unindexed_messages += 1
        self._unindexed_bytes += len(data) + STORED_OVERHEAD_BYTES
