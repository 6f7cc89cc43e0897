"""The streams of one partition whose republished messages a filtered tailer receives."""

from collections import deque
from collections.abc import Awaitable, Callable, Collection, Iterable
from functools import partial

from nats.aio.msg import Msg

from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.log_reader import NatsLogReader
from exchange.streams.jetstream.subjects import is_permanent_stream


class FollowedStreams:
    """Subscribes to the subject of each stream in `names`, and passes its messages to `on_message` with that name."""

    def __init__(
        self, connection: Connection, log: NatsLogReader, on_message: Callable[[str, Msg], Awaitable[None]]
    ) -> None:
        self.names: set[str] = set()
        self.subscribed: set[str] = set()
        """`names`, and the streams that are about to be added."""
        self._connection = connection
        self._log = log
        self._on_message = on_message
        self._recent: set[str] = set()
        """The streams that were in use at the last call of `drop_unused`, or have been since."""
        self._heard: set[str] = set()
        """The streams that have had a message since the last search."""
        self._turns: deque[str] = deque()
        """The streams without a subscriber that have yet to be searched in this round."""

    def add(self, stream: str) -> None:
        """Follow a stream, or note that it is still in use."""
        self.subscribe(stream)
        self.names.add(stream)

    def subscribe(self, stream: str) -> None:
        """Receive a stream's messages, but do not count it as followed yet."""
        self._recent.add(stream)
        if stream not in self.subscribed:
            self.subscribed.add(stream)
            self._connection.subscribe(self._subject_of(stream), partial(self._receive, stream))

    async def _receive(self, stream: str, message: Msg) -> None:
        self._heard.add(stream)
        await self._on_message(stream, message)

    def drop_unused(self, in_use: Iterable[str]) -> None:
        """Stop following the streams that are not `in_use`, and have not been since the previous call."""
        recent, self._recent = self._recent, set(in_use)
        self._drop(self.subscribed - recent - self._recent)

    def drop_all(self) -> None:
        """Stop following every stream."""
        self._drop(set(self.subscribed))

    def _drop(self, streams: set[str]) -> None:
        self.names -= streams
        self.subscribed -= streams
        for stream in streams:
            self._connection.unsubscribe(self._subject_of(stream))

    def _subject_of(self, stream: str) -> str:
        return self._connection.subjects.live_stream(self._log.partition, stream)

    async def has_lost_message(self, awaited: Collection[str], sequence_of: Callable[[str], int]) -> bool:
        """Return whether the log has a message of a silent stream that has not arrived.

        A subscriber may be waiting for that message, so each call covers all `awaited` streams. The others may be
        many, and take turns. `sequence_of` returns the sequence number up to which a stream is known.
        Raises ConnectionError.
        """
        silent, self._heard = self.names - self._heard, set()
        streams = silent.intersection(awaited) | self._take_turn(silent.difference(awaited))
        # One request covers all permanent streams, which are silent nearly always.
        permanent = self._connection.subjects.log(self._log.partition, "permanent.>")
        groups: dict[str, list[str]] = {}
        for stream in sorted(streams):
            subject = permanent if is_permanent_stream(stream) else self._log.subject_of(stream)
            groups.setdefault(subject, []).append(stream)
        for subject, group in groups.items():
            found = await self._log.find_first(subject, min(map(sequence_of, group)) + 1)
            if found is not None and found > min(map(sequence_of, group)):  # it may have arrived meanwhile
                return True
        return False

    def _take_turn(self, streams: set[str]) -> set[str]:
        """Return the one of `streams` whose turn it is, unless there are none."""
        while self._turns and self._turns[0] not in streams:
            self._turns.popleft()
        if not self._turns:
            self._turns.extend(sorted(streams))
        return {self._turns.popleft()} if self._turns else set()
