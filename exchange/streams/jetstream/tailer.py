"""Tails the whole log of one partition: applies every message to the fold, in order, from the last index entry on.

The leader republishes each committed message on a core NATS subject. These *live* messages are fast, but their delivery
is not guaranteed. So a tailer uses them only as a speed-up, and is correct without them (decision 70). It has three
parts, and each part uses only the ones listed before it:

1. `KnownPartition` holds the fold, and tells the rest of the process about each change.
2. `CatchUp` fetches the messages that the fold lacks.
3. `LeaderProbe` asks the leader for the log's end after a silence, to find out whether the fold lacks any messages.

With these parts alone, a tailer polls the log. That is fast enough for an indexer, because no order waits for it. Other
tailers also subscribe to the live messages. They apply a live message at once if it is the fold's next message, and
otherwise start a catch-up.

`filtered_tailer.py` builds on this tailer, for a process that needs only some of the streams.
"""

from contextlib import suppress

from nats.aio.msg import Msg

from exchange.streams.api import HistoryRemovedError
from exchange.streams.jetstream.catch_up import CatchUp, LiveMessage, TailerState
from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.fold import PartitionFold
from exchange.streams.jetstream.known_partition import FoldListener, KnownPartition
from exchange.streams.jetstream.leader_probe import LeaderProbe
from exchange.streams.jetstream.log_info import LogInfo
from exchange.streams.jetstream.log_reader import NatsLogReader


class LogTailer:
    """Reads every new message of a partition's log, and applies it to the partition's fold.

    If the tailer has heard nothing from the leader for `poll_s`, it asks the leader for the log's end, and fetches any
    missing messages. The silence is checked only on the connection's periodic timer, so the request may be sent a
    little later than `poll_s`.

    `CatchUp` does the fetching. It calls back `search_index_if_due` and `apply_early` to decide what to fetch.
    """

    needs_every_message = True

    def __init__(self, connection: Connection, partition: str, listener: FoldListener, poll_s: float) -> None:
        self.log = NatsLogReader(connection, partition)
        self.known = KnownPartition(connection, partition, listener)
        self.catch_up = CatchUp(connection, self.log, self.known, policy=self)
        self.probe = LeaderProbe(connection, self.log, self.known, self.catch_up, poll_s)
        self._connection = connection
        connection.spawn(self.probe.run_forever())
        connection.spawn(self.catch_up.run_forever())

    @property
    def fold(self) -> PartitionFold:
        """The partition's fold, which is valid once `is_open`."""
        return self.known.fold

    @property
    def info(self) -> LogInfo | None:
        """The log's state as the leader reported it when last asked, or None if the leader did not answer."""
        return self.probe.info

    @property
    def is_open(self) -> bool:
        """Whether the tailer has caught up with the log once, so that `fold` is valid. A pause does not reset this."""
        return self.catch_up.state is not TailerState.OPENING

    @property
    def reason(self) -> str:
        """The reason that the fold may be out of date, or ""."""
        failure = self._connection.reason or self.probe.error or self.catch_up.error
        return failure or ("" if self.is_open else f"{self.log.partition} is not open yet")

    async def sync(self) -> None:
        """Wait until the fold has every message committed before this call. Raises ConnectionError or LogError."""
        info = await self.probe.ask_leader()
        self.log.check_current(info)
        last = max(info.state.last_seq, self.known.latest_sequence)
        self.catch_up.start_if_behind(last)
        while not self.is_open or self.fold.sequence < last:
            await self.known.wait_for_change()
            if self.catch_up.error:
                raise ConnectionError(self.catch_up.error)

    # --- live messages

    def subscribe(self) -> None:
        """Subscribe to the messages that the leader republishes as it commits them.

        Also ask the leader for the log's end, so that the messages from before the subscription are fetched.
        """
        self._connection.subscribe(self._connection.subjects.live(self.log.partition), self._on_live_message)
        self.probe.start()

    async def _on_live_message(self, message: Msg) -> None:
        known, catch_up = self.known, self.catch_up
        try:
            entry = self.log.parse(message)
            self.probe.on_leader_heard()
            catch_up.raise_target(entry.sequence)
            if entry.sequence == known.fold.sequence + 1 and not catch_up.needs_verifying:
                known.apply(entry)
                return
            if entry.sequence <= known.fold.sequence:
                # The fold has already applied a message with this sequence number. Usually that is harmless: the tailer
                # fetched the same message before it arrived live. But the log may also have been replaced by an older
                # copy, so that sequence numbers are being reused. Tell `CatchUp` to check for that.
                catch_up.doubt_log()
            catch_up.keep_early(LiveMessage(entry))
        except Exception as error:
            # Fail the connection, so that the error is not lost. If it were raised, nats-py would only log it.
            self._connection.fail(error)

    # --- the `CatchUpPolicy` methods, which `CatchUp` calls while it fetches missing messages

    async def search_index_if_due(self, *, is_forced: bool) -> bool:
        """Return False, because this tailer never skips ahead to an index entry. Its listener needs every message."""
        return False

    def apply_early(self) -> int:
        """Apply the queued messages that arrived out of order. Stop at the first gap in their sequence numbers.

        Return the sequence number up to which to fetch next. That is the last one of that gap. If the queue is now
        empty, it is the last sequence number known to exist.
        """
        early = self.catch_up.early
        while early and early[0].entry.sequence <= self.fold.sequence + 1:
            self.known.apply(self.catch_up.take_early().entry)
        return early[0].entry.sequence - 1 if early else self.catch_up.target

    # --- pausing, while another indexer reads the log

    @property
    def is_paused(self) -> bool:
        """Whether the tailer has stopped fetching messages, so that its fold is out of date. It still polls `info`."""
        return self.catch_up.state is TailerState.PAUSED

    def pause(self) -> None:
        """Stop fetching messages. Call this only if `is_open` is true, and `subscribe` has never been called."""
        self.catch_up.state = TailerState.PAUSED

    async def resume(self) -> None:
        """End a pause, and read on from the log's current end.

        Raises ConnectionError or LogError, in which case the tailer stays paused.
        """
        # Skip the messages that were stored during the pause, because retention may have removed some of them.
        await self.skip_to_end()
        self.catch_up.state = TailerState.OPEN

    async def skip_to_end(self) -> None:
        """Bring a paused tailer's fold up to date, without passing the skipped messages to the listener.

        This loads the last index entry, and applies only the messages after it. Raises ConnectionError or LogError.
        """
        info = await self.log.fetch_info()
        with suppress(HistoryRemovedError):
            await self.log.verify(self.fold.sequence, self.fold.clock.reading)
        fold = await self.log.find_fold()
        while fold.sequence < info.state.last_seq:
            for entry in await self.log.fetch_next(fold.sequence, info.state.last_seq):
                fold.apply(entry)
        if self.is_paused and fold.sequence > self.fold.sequence:
            self.known.fold = fold
