"""Folds single streams ahead of their partition, without the messages of the other streams. Sans-I/O.

The state of a stream depends only on the messages on its own subject. Each republished message names its predecessor on
that subject. If that predecessor has been applied, nothing is missing, and the message can be applied at once. The
stream is then *ahead* of the partition's fold. Its new records have no partition positions yet, because a partition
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
    """The streams that are ahead of a partition's fold. The caller passes the current fold to each method."""

    def __init__(self) -> None:
        self._cursors: dict[str, StreamCursor] = {}
        self._sequence = 0
        """The sequence number of the latest message that was applied ahead. `_clock` has that message's venue time."""
        self._clock = VenueClock()

    def cursor_of(self, fold: PartitionFold, stream: str) -> StreamCursor:
        """Return the latest known state of a stream, which the caller must not change."""
        cursor = self._cursors.get(stream)
        return cursor if cursor is not None and cursor.sequence > fold.sequence else cursor_in(fold, stream)

    def has_applied(self, entry: NatsLogEntry) -> bool:
        """Return whether an entry that the fold has just reached was already applied to its stream alone."""
        cursor = None if entry.attempt is None else self._cursors.get(entry.attempt.stream)
        return cursor is not None and cursor.sequence >= entry.sequence

    def find_latest(self, fold: PartitionFold) -> tuple[int, VenueClock]:
        """Return the sequence number of the latest message applied here or by the fold, and the clock after it."""
        return (self._sequence, self._clock) if self._sequence > fold.sequence else (fold.sequence, fold.clock)

    def try_apply(
        self, fold: PartitionFold, stream: str, entry: NatsLogEntry, predecessor: int
    ) -> Sequence[ReadRun] | None:
        """Apply a new entry to its stream, and return the appended records. Return None to leave it to the fold.

        `predecessor` is the sequence number of the previous message on the stream's subject, or 0 if there is none. An
        entry without a predecessor is left to the fold. Its stream may be new, but retention may also have removed
        earlier messages that this process has never seen.
        """
        known, state = self.cursor_of(fold, stream)
        latest, clock = self.find_latest(fold)
        clock = VenueClock(clock.time, clock.reading)
        clock.advance(entry.time)
        # Leave the entry to the fold if its predecessor has not been applied, or if venue time differs from the
        # message's timestamp. In the second case, the records' sequencing time depends on the timestamps of all
        # streams' messages, and only the fold sees those.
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
