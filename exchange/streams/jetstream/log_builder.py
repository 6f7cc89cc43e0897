"""Converts a partition's records to the messages of a JetStream log. Sans-I/O.

A move uses this to fill a cluster's logs. A reader of the new log gets the same records, with the same positions and
times. To preserve the times, each message carries its records' sequencing time in the ORIGINAL_TIME header.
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
"""The maximum size, in bytes, of a message that holds an index entry, a floor or a part of either.

Every usable server accepts this size, because indexers refuse a server with a smaller `max_payload`.
"""


class LogBuilder:
    """Turns records into the next messages of a JetStream log. `fold` is the state of that log so far.

    The builder does no I/O. The caller gets the messages from `take_messages`, and stores them.
    """

    def __init__(self, fold: PartitionFold) -> None:
        self._fold = fold
        self._messages: list[SavedMessage] = []
        self._unindexed_messages = self._unindexed_bytes = self._index_bytes = 0

    def take_messages(self) -> list[SavedMessage]:
        """Return the messages that have been built since the last call."""
        messages, self._messages = self._messages, []
        return messages

    def add_removed(self, part: RemovedPart) -> None:
        """Start the log of a partition whose oldest records have been removed by retention.

        First add the old records that retention has kept, such as reference data. Then add a floor, the message that
        tells readers where the complete part of the log begins.
        """
        fold, floor, tails = self._fold, part.floor, dict[str, StreamCursor]()
        for run in part.spared:
            if run.position == UNPLACED:
                tails.setdefault(run.stream, StreamCursor(fold.sequence, StreamFold(StreamEnd(run.first))))
            else:
                placement = Placement(fold.sequence + 1, len(run.payloads), run.position, run.sequencing_time)
                fold.placements.append(placement)
            # Give the run's message a sequence number, but do not apply it to the fold. The run is below the floor, and
            # the fold's state at the floor is copied from `floor` after this loop.
            fold.sequence += 1
            data = encode_attempt(self._build_append(run))
            self._messages.append(SavedMessage(fold.sequence, run.sequencing_time, MessageKind.ATTEMPT, data))
        fold.end, fold.sequencing_time, fold.lost_ranges = floor.end, floor.last_time, list(floor.lost_ranges)
        fold.streams = {name: StreamFold(end) for name, end in floor.stream_ends.items() if end}
        fold.clock = VenueClock()
        # Add an empty placeholder message, for the floor to point at. A reader that starts from the floor fetches that
        # message to check that the log has not been replaced, so the message must exist.
        self._add(floor.last_time, MessageKind.INDEX, PART)
        content = encode_floor(Floor(fold, tails))
        self._add(floor.last_time, MessageKind.FLOOR, self._split(content, len(content) > INLINE_FLOOR_BYTES))

    def add_run(self, run: ReadRun) -> None:
        """Append a run of records at its original partition position.

        If that position is beyond the partition's end, the original log had a lost range there. A `Skip` message is
        then added first, to jump over the range.
        """
        self._pass_time(run.sequencing_time)
        if run.position > self._fold.end:
            self._add_attempt(run.sequencing_time, Skip(self._fold.partition, epochs.LOSS_STREAM, run.position))
        self._add_attempt(run.sequencing_time, self._build_append(run))
        if is_index_entry_due(self._unindexed_messages, self._unindexed_bytes, self._index_bytes):
            self._add_index_entry()

    def complete(self, fencing_tokens: Mapping[str, int], last_time: LogTimeNs) -> None:
        """Finish the log, and end it with an index entry.

        The log's clock advances to `last_time`, the time of the venue's last record. `fencing_tokens` has the streams'
        last fencing tokens. To carry each token over, its stream is claimed with the token and then released again.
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
        """Add an empty message every MAX_CLOCK_STEP_NS, from the log's current time until just before `until`.

        Without these messages, readers would mistake a long pause between two timestamps for a jump of the clock.
        """
        if self._fold.clock.time:
            for time in range(self._fold.clock.time + MAX_CLOCK_STEP_NS, until, MAX_CLOCK_STEP_NS):
                self._add(LogTimeNs(time), MessageKind.INDEX, PART)

    def _add_index_entry(self) -> None:
        content = encode_index_entry(self._fold)
        self._add(self._fold.clock.reading, MessageKind.INDEX, self._split(content, is_forced=False))
        self._fold.trim_placements()
        self._unindexed_messages, self._unindexed_bytes, self._index_bytes = 0, 0, len(content)

    def _split(self, content: bytes, is_forced: bool) -> bytes:
        """Return the message to add for `content`, which is an encoded index entry or floor.

        Normally that is `content` itself. But if it is too large for one message, or if `is_forced` is set, it is first
        added to the log as one or more parts. The result is then a head, the message that lists those parts.
        """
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
