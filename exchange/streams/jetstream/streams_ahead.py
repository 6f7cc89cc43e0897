"""Applies new messages to single streams, without waiting for the fold of the whole partition. Sans-I/O.

The partition's fold needs every message of the log, in order. But the state of one stream depends only on the messages
on that stream's subject. When the leader republishes a message, it names the previous message on the same subject. If
that previous message has been applied, nothing is missing, and the new message can be applied at once.

The stream is then *ahead* of the partition's fold. Its new records have no partition positions yet, because a partition
position counts the records of all streams.

Any other message is left to the partition's fold. So this module is only a fast path: it finds the same records and
owners as the fold will find later (decision 270).
"""

from collections.abc import Iterable, Sequence
from copy import copy

from exchange.streams.api import UNPLACED, ReadRun
from exchange.streams.jetstream.fold import PartitionFold, StreamFold, place_records
from exchange.streams.jetstream.log_reader import StreamCursor, cursor_in
from exchange.streams.jetstream.messages import Append, NatsLogEntry
from exchange.streams.venue_time import VenueClock


class StreamsAhead:
    """Holds the state of each stream that has received messages which the partition's fold has not reached yet.

    Such a stream is *ahead* of the fold. The caller passes the current fold to the methods.
    """

    def __init__(self) -> None:
        self._cursors: dict[str, StreamCursor] = {}
        self._sequence = 0
        """The sequence number of the latest message that `try_apply` has applied. `_clock` has its venue time."""
        self._clock = VenueClock()

    def cursor_of(self, fold: PartitionFold, stream: str) -> StreamCursor:
        """Return the latest known state of a stream, from here or from `fold`. The caller must not modify it."""
        cursor = self._cursors.get(stream)
        return cursor if cursor is not None and cursor.sequence > fold.sequence else cursor_in(fold, stream)

    def has_applied(self, entry: NatsLogEntry) -> bool:
        """Return whether `try_apply` has already applied an entry, before the partition's fold reached it."""
        cursor = None if entry.attempt is None else self._cursors.get(entry.attempt.stream)
        return cursor is not None and cursor.sequence >= entry.sequence

    def find_latest(self, fold: PartitionFold) -> tuple[int, VenueClock]:
        """Return the sequence number of the latest applied message, and the venue clock as of that message.

        The message may have been applied by `try_apply` or by `fold`.
        """
        return (self._sequence, self._clock) if self._sequence > fold.sequence else (fold.sequence, fold.clock)

    def try_apply(
        self, fold: PartitionFold, stream: str, entry: NatsLogEntry, predecessor: int
    ) -> Sequence[ReadRun] | None:
        """Try to apply a new entry to its own stream, before the partition's fold has reached the entry.

        Return the appended records. Return None if the entry cannot be applied here, and must wait for the fold.

        `predecessor` is the sequence number of the previous message on the stream's subject, or 0 if there is none.
        With 0, the entry always waits for the fold. The stream may be new, but it is also possible that retention has
        removed earlier messages that this process has never seen.
        """
        known, state = self.cursor_of(fold, stream)
        latest, clock = self.find_latest(fold)
        clock = VenueClock(clock.time, clock.reading)
        clock.advance(entry.time)
        # Leave the entry to the partition's fold in two cases:
        # - The stream's previous message has not been applied, so records may be missing.
        # - Venue time differs from the message's timestamp, as after a clock step. The sequencing time then depends on
        #   the timestamps of the other streams' messages too, and only the fold sees those.
        if not 0 < predecessor <= known or not clock.agrees:
            return None
        if known == fold.sequence:
            state = copy(state)
        self._cursors[stream] = StreamCursor(entry.sequence, state)
        if entry.sequence > latest:
            self._sequence, self._clock = entry.sequence, clock
        attempt = entry.attempt
        if attempt is None or not (count := state.apply(attempt)):
            return ()
        assert isinstance(attempt, Append)
        return place_records(attempt, count, UNPLACED, clock.time)

    def would_miss(self, fold: PartitionFold, later: PartitionFold, streams: Iterable[str]) -> bool:
        """Return whether jumping from `fold` to the `later` fold would miss a record or a claim of any of `streams`.

        Records and claims that `try_apply` has already applied do not count as missed.
        """
        return any(
            _measure_progress(cursor_in(later, stream).state) > _measure_progress(self.cursor_of(fold, stream).state)
            for stream in streams
        )

    def drop_passed(self, fold: PartitionFold) -> None:
        """Forget the state of each stream that the partition's fold has caught up with."""
        self._cursors = {stream: cursor for stream, cursor in self._cursors.items() if cursor.sequence > fold.sequence}


def _measure_progress(state: StreamFold) -> tuple[int, int]:
    """Return a key for comparing two states of a stream. Each new claim or record makes the key greater."""
    return state.fencing_token, state.end
