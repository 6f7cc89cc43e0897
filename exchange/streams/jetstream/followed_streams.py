"""Manages the per-stream NATS subscriptions of a process that needs only some streams of a partition.

A stream is *followed* while `FilteredTailer` receives its new messages and keeps its state up to date.
"""

from collections import deque
from collections.abc import Awaitable, Callable, Collection, Iterable
from functools import partial

from nats.aio.msg import Msg

from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.log_reader import NatsLogReader
from exchange.streams.jetstream.subjects import is_permanent_stream


class FollowedStreams:
    """The streams of a partition that this process *follows*, which means that it receives their new messages.

    `names` lists the streams. Each has its own NATS subscription, which calls `on_message(stream, message)`.
    """

    def __init__(
        self, connection: Connection, log: NatsLogReader, on_message: Callable[[str, Msg], Awaitable[None]]
    ) -> None:
        self.names: set[str] = set()
        self.subscribed: set[str] = set()
        """The streams that have a NATS subscription. A stream is added here first, and may join `names` only later."""
        self._connection = connection
        self._log = log
        self._on_message = on_message
        self._recent: set[str] = set()
        """The recently used streams, which the next call of `drop_unused` will keep."""
        self._heard: set[str] = set()
        """The streams that have had a message since the last call of `has_lost_message`."""
        self._unchecked: deque[str] = deque()
        """A round-robin queue of idle streams. Each call of `has_lost_message` checks the next one for a lost message.

        An idle stream that has a subscriber in this process is not queued, because it is checked in every call.
        """

    def add(self, stream: str) -> None:
        """Subscribe to a stream and add it to `names`. If it is already there, mark it as still in use."""
        self.subscribe(stream)
        self.names.add(stream)

    def subscribe(self, stream: str) -> None:
        """Subscribe to a stream's messages, but do not add the stream to `names` yet."""
        self._recent.add(stream)
        if stream not in self.subscribed:
            self.subscribed.add(stream)
            self._connection.subscribe(self._subject_of(stream), partial(self._receive, stream))

    async def _receive(self, stream: str, message: Msg) -> None:
        self._heard.add(stream)
        await self._on_message(stream, message)

    def drop_unused(self, in_use: Iterable[str]) -> None:
        """Unsubscribe from the streams that are no longer used.

        A stream is kept if it is in `in_use` now, or was at the previous call. It is also kept if it has been passed to
        `add` or `subscribe` since that call.
        """
        recent, self._recent = self._recent, set(in_use)
        self._drop(self.subscribed - recent - self._recent)

    def drop_all(self) -> None:
        """Unsubscribe from every stream."""
        self._drop(set(self.subscribed))

    def _drop(self, streams: set[str]) -> None:
        self.names -= streams
        self.subscribed -= streams
        for stream in streams:
            self._connection.unsubscribe(self._subject_of(stream))

    def _subject_of(self, stream: str) -> str:
        return self._connection.subjects.live_stream(self._log.partition, stream)

    async def has_lost_message(self, awaited: Collection[str], sequence_of: Callable[[str], int]) -> bool:
        """Return whether a followed stream has lost a message: the log has it, but it never reached this process.

        Only idle streams are checked, which are those that have received nothing since the previous call. Every idle
        stream in `awaited` is checked, because a subscriber may be waiting for its messages. There can be many other
        idle streams, so each call checks only one of them, round-robin.

        `sequence_of(stream)` returns the sequence number up to which the stream's messages have been applied. Raises
        ConnectionError.
        """
        silent, self._heard = self.names - self._heard, set()
        streams = silent.intersection(awaited) | self._pick_next(silent.difference(awaited))
        # Group the streams by the subject to search, with one request per group. The permanent streams, such as
        # reference data, share one wildcard subject. They are nearly always idle, so each would otherwise need its own
        # request in every call.
        permanent = self._connection.subjects.log(self._log.partition, "permanent.>")
        groups: dict[str, list[str]] = {}
        for stream in sorted(streams):
            subject = permanent if is_permanent_stream(stream) else self._log.subject_of(stream)
            groups.setdefault(subject, []).append(stream)
        for subject, group in groups.items():
            found = await self._log.find_first(subject, min(map(sequence_of, group)) + 1)
            # The message that was found is lost only if it has still not been applied. It may have arrived during the
            # search, so call `sequence_of` again.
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
