"""The streams of one partition whose republished messages a filtered tailer receives."""

from collections import deque
from collections.abc import Awaitable, Callable, Collection, Iterable
from functools import partial

from nats.aio.msg import Msg

from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.log_reader import NatsLogReader
from exchange.streams.jetstream.subjects import is_permanent_stream


class FollowedStreams:
    """Subscribes to the subject of each stream in `names`, and calls `on_message(stream, message)` for its messages."""

    def __init__(
        self, connection: Connection, log: NatsLogReader, on_message: Callable[[str, Msg], Awaitable[None]]
    ) -> None:
        self.names: set[str] = set()
        self.subscribed: set[str] = set()
        """The streams that have a NATS subscription: those in `names`, and those that are about to be added to it."""
        self._connection = connection
        self._log = log
        self._on_message = on_message
        self._recent: set[str] = set()
        """The streams that were in use at the last call of `drop_unused`, or have been used since that call."""
        self._heard: set[str] = set()
        """The streams that have had a message since the last call of `has_lost_message`."""
        self._unchecked: deque[str] = deque()
        """The silent streams without a subscriber, in the order in which `has_lost_message` will check them."""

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
        """Stop following the streams that have been unused since the previous call, unless they are in `in_use`."""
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
        """Search the log for a lost message of the streams that have been silent, and return whether there is one.

        Each call checks all silent streams in `awaited`, because a subscriber may be waiting for their messages. There
        can be many other silent streams, so each call checks only one of them, round-robin.

        `sequence_of` returns the sequence number up to which a stream has been applied. Raises ConnectionError.
        """
        silent, self._heard = self.names - self._heard, set()
        streams = silent.intersection(awaited) | self._pick_next(silent.difference(awaited))
        # Check all permanent streams with one wildcard request. They are nearly always silent, so each would otherwise
        # need its own request in every call.
        permanent = self._connection.subjects.log(self._log.partition, "permanent.>")
        groups: dict[str, list[str]] = {}
        for stream in sorted(streams):
            subject = permanent if is_permanent_stream(stream) else self._log.subject_of(stream)
            groups.setdefault(subject, []).append(stream)
        for subject, group in groups.items():
            found = await self._log.find_first(subject, min(map(sequence_of, group)) + 1)
            # Call `sequence_of` again, because the message may have arrived live during the request.
            if found is not None and found > min(map(sequence_of, group)):
                return True
        return False

    def _pick_next(self, streams: set[str]) -> set[str]:
        """Return the next of `streams` in round-robin order, as a set. The set is empty if there are no streams."""
        while self._unchecked and self._unchecked[0] not in streams:
            self._unchecked.popleft()
        if not self._unchecked:
            self._unchecked.extend(sorted(streams))
        return {self._unchecked.popleft()} if self._unchecked else set()
