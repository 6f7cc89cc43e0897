"""Folds single streams ahead of their partition, without the messages of the other streams. Sans-I/O.

The state of a stream depends only on the messages on its own subject, and a republished message names the previous one
on that subject. If that predecessor has been applied, nothing is missing, and the message can be applied at once. The
stream is then *ahead* of the partition's fold. Its new records have no partition positions, because those count the
records of all streams.

Any other message is left to the partition's fold. So this is only a short cut: it finds the same records and owners as
that fold will (decision 270).
"""

from collections.abc import Iterable, Sequence
from copy import copy

from exchange.streams.api import UNPLACED, ReadRun
from exchange.streams.jetstream.fold import PartitionFold, StreamFold, place_records
from exchange.streams.jetstream.log_reader import StreamCursor, cursor_in
from exchange.streams.jetstream.messages import Append, NatsLogEntry
from exchange.streams.venue_time import VenueClock


class StreamsAhead:
    """The streams that are ahead of a partition's fold. Each method takes that fold in its current state."""

    def __init__(self) -> None:
        self._cursors: dict[str, StreamCursor] = {}
        self._sequence = 0
        """The latest message that has been applied here. `_clock` is as of that message."""
        self._clock = VenueClock()

    def cursor_of(self, fold: PartitionFold, stream: str) -> StreamCursor:
        """Return the latest known state of a stream, which the caller must not change."""
        cursor = self._cursors.get(stream)
        return cursor if cursor is not None and cursor.sequence > fold.sequence else cursor_in(fold, stream)

    def has_applied(self, entry: NatsLogEntry) -> bool:
        """Return whether an entry, which the fold has only now reached, has already been applied to its stream."""
        cursor = None if entry.attempt is None else self._cursors.get(entry.attempt.stream)
        return cursor is not None and cursor.sequence >= entry.sequence

    def find_latest(self, fold: PartitionFold) -> tuple[int, VenueClock]:
        """Return the sequence number of the latest message applied here or by the fold, and the clock after it."""
        return (self._sequence, self._clock) if self._sequence > fold.sequence else (fold.sequence, fold.clock)

    def try_apply(
        self, fold: PartitionFold, stream: str, entry: NatsLogEntry, predecessor: int
    ) -> Sequence[ReadRun] | None:
        """Apply a new entry of a stream, and return the records that it appends, or None to leave it to the fold.

        `predecessor` is the sequence number of the previous message on the stream's subject. It is 0 for a new stream,
        but also if retention has removed messages that this process has never seen.
        """
        known, state = self.cursor_of(fold, stream)
        latest, clock = self.find_latest(fold)
        clock = VenueClock(clock.time, clock.reading)
        clock.advance(entry.time)
        # While venue time differs from the leader's clock, it depends on the messages of other streams.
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
        """Return whether a skip from `fold` to `later` would pass an unseen record or claim of any of `streams`."""
        return any(
            _measure_progress(cursor_in(later, stream).state) > _measure_progress(self.cursor_of(fold, stream).state)
            for stream in streams
        )

    def drop_passed(self, fold: PartitionFold) -> None:
        """Forget the streams that are no longer ahead."""
        self._cursors = {stream: cursor for stream, cursor in self._cursors.items() if cursor.sequence > fold.sequence}


def _measure_progress(state: StreamFold) -> tuple[int, int]:
    """Return a value that grows with each claim and each record of a stream."""
    return state.fencing_token, state.end
