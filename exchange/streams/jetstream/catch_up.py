"""Fetches the log messages that a process has missed. Every lost message is recovered this way (decision 270).

A *tailer* keeps a process's fold of one partition up to date. The NATS leader pushes each new message to the tailer, as
a *live* message, but a live message can be lost. A *catch-up* fetches the missing messages from the log.

The *target* is the sequence number that the fold must reach. Any code that learns of a missing message raises the
target. One task then fetches batches until the fold has reached the target. Live messages keep arriving meanwhile. A
live message that cannot be applied yet is *early*. It waits in a queue, so that it need not be fetched too.

A fold is valid only for the log from which it was built. But the log can be replaced while a process is disconnected,
for example by an old copy of the servers' disks. So after each reconnect, and after any other sign of a replacement,
the task first *verifies* that the log still has the last message that was applied. Until then, every live message
counts as early (architecture, rule 13).

`LogTailer` and `FilteredTailer` both use this loop. They differ only in their `CatchUpPolicy`.
"""

import asyncio
from collections import deque
from enum import Enum, auto
from typing import NamedTuple, Protocol

from exchange.runtime.reasons import reason_of
from exchange.runtime.times import MonotonicSeconds
from exchange.streams.api import HistoryRemovedError
from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.known_partition import KnownPartition
from exchange.streams.jetstream.log_reader import NatsLogReader
from exchange.streams.jetstream.messages import NatsLogEntry

RETRY_S = 0.1
_EARLY_BYTES, ENTRY_BYTES = 8 * 1024 * 1024, 512
"""The maximum bytes of live messages that may wait to be applied, and the overhead in bytes counted per message.

Above the maximum, the oldest waiting messages are dropped. They are fetched from the log later.
"""


class TailerState(Enum):
    """Whether a tailer's fold can be used. A tailer starts as OPENING, and then becomes OPEN.

    Only an indexer's tailer is ever PAUSED, while another indexer reads the log.
    """

    OPENING = auto()
    """The fold cannot be used yet, because the tailer is still reading the messages stored before it started."""
    OPEN = auto()
    """The fold is valid, and missing messages are fetched."""
    PAUSED = auto()
    """The fold is valid, but grows out of date. The tailer fetches no messages, and only polls the leader's status."""


class LiveMessage(NamedTuple):
    """A newly committed log message, which the NATS leader has pushed to this process.

    `predecessor` is the sequence number of the previous message of the same `stream`. Only a `FilteredTailer` sets
    `stream` and `predecessor`.
    """

    entry: NatsLogEntry
    stream: str = ""
    predecessor: int = 0


class CatchUpPolicy(Protocol):
    """The steps of a catch-up that depend on whether the process reads the whole log or only some streams."""

    needs_every_message: bool
    """Whether the fold must apply every message of the log. If False, it may skip the streams that are not needed."""

    async def search_index_if_due(self, *, is_forced: bool) -> bool:
        """Skip unneeded messages by loading the fold from a later index entry. Return whether the index was searched.

        A tailer that needs every message never skips. `is_forced` means that retention has removed the fold's next
        message, so that skipping is the only way forward.
        """

    def apply_early(self) -> int:
        """Apply the queued live messages that can be applied now.

        Return the sequence number up to which the caller must fetch messages from the log.
        """


class CatchUp:
    """Fetches missing messages from a partition's log, and applies them to `known.fold`.

    It fetches until the fold has reached the sequence number `target`. The owner of this object must run `run_forever`.
    """

    def __init__(
        self, connection: Connection, log: NatsLogReader, known: KnownPartition, policy: CatchUpPolicy
    ) -> None:
        self.policy = policy
        """Decides whether messages may be skipped, and how the queued live messages are applied.

        Do not cache it across an await. A `FilteredTailer` replaces it when that tailer starts to read the whole log.
        """
        self.state = TailerState.OPENING
        self.target = 0
        self.early: deque[LiveMessage] = deque()
        self.error = ""
        """The reason that the last read failed, or "" once the catch-up has resumed."""
        self.index_searched_at: MonotonicSeconds = float("-inf")
        self._connection = connection
        self._log = log
        self._known = known
        self._early_bytes = 0
        self._verified_on = 0
        """The value of `Connection.generation` when `_verify` last checked the log, or 0 if a new check is needed.

        Each reconnect increases the generation. The two values then differ, so the log is checked again.
        """
        self._is_due = asyncio.Event()

    @property
    def needs_verifying(self) -> bool:
        """Whether the log may have been replaced by another copy. If so, live messages wait until it is verified."""
        return not self._verified_on or self._verified_on != self._connection.generation

    def doubt_log(self) -> None:
        """Make the next catch-up verify the log, because the log may have been replaced by another copy."""
        self._verified_on = 0

    def raise_target(self, sequence: int) -> None:
        """Record that the fold must reach at least the sequence number `sequence`. Do not start fetching yet."""
        if sequence > self.target:  # cheaper than `max`, and this runs for every live message
            self.target = sequence

    def start(self) -> None:
        """Wake the task that fetches missing messages, unless it is already at work."""
        self._is_due.set()

    def start_if_behind(self, sequence: int) -> None:
        """Record that the fold must reach `sequence`, and start a catch-up if one is needed.

        One is needed if the fold is behind its target, or if the log must be verified. A paused tailer starts none.
        """
        self.raise_target(sequence)
        is_behind = self.needs_verifying or self._known.fold.sequence < self.target
        if is_behind and self.state is not TailerState.PAUSED:
            self.start()

    # --- early messages: live messages that cannot be applied yet

    def keep_early(self, live: LiveMessage) -> None:
        """Queue a live message that cannot be applied yet, and start to fetch the messages that come before it."""
        self.early.append(live)
        self._early_bytes += live.entry.size + ENTRY_BYTES
        while self._early_bytes > _EARLY_BYTES:
            self.raise_target(self.take_early().entry.sequence)  # drop the oldest message, and fetch it later
        self.start()

    def take_early(self) -> LiveMessage:
        """Remove and return the oldest of the live messages that are waiting to be applied."""
        self._early_bytes -= self.early[0].entry.size + ENTRY_BYTES
        return self.early.popleft()

    def drop_early(self) -> None:
        """Discard all live messages that are waiting to be applied."""
        self.early.clear()
        self._early_bytes = 0

    # --- the task

    async def run_forever(self) -> None:
        """Fetch the missing messages each time that `start` is called. Retry after a failed read. Raises LogError."""
        while True:
            await self._is_due.wait()
            try:
                await self._catch_up()
            except ConnectionError as error:
                self.error = reason_of(error)
                self._known.wake_waiters()
                await asyncio.sleep(RETRY_S)
            else:
                self._is_due.clear()

    async def _catch_up(self) -> None:
        known = self._known
        if self.state is TailerState.OPENING and not known.fold.sequence:
            known.fold = await self._log.find_fold()
            self.index_searched_at = asyncio.get_running_loop().time()
        # Remember the sequence number that the fold must reach as of now. Once the fold gets there, the tailer becomes
        # OPEN. `self.target` cannot serve for this: it keeps rising on a busy log, so a slow reader might never reach
        # it.
        first_target = self.target
        while True:
            while self.needs_verifying:
                await self._verify()
            if await self.policy.search_index_if_due(is_forced=False):
                # Start over. The connection may have failed over during the search, and the log must then be verified
                # again.
                continue
            self.error = ""
            last = self.policy.apply_early()
            if known.fold.sequence >= first_target:
                if self.state is TailerState.OPENING:
                    self.state = TailerState.OPEN
                known.wake_waiters()
            if known.fold.sequence >= self.target or self.state is TailerState.PAUSED:
                return
            await self._fetch_next(last)

    async def _fetch_next(self, last: int) -> None:
        """Fetch the next batch of messages, up to the sequence number `last` at most, and apply it to the fold.

        If retention has removed the next message, skip ahead to an index entry instead. Raises HistoryRemovedError if
        that would skip a needed message.
        """
        try:
            entries = await self._log.fetch_next(self._known.fold.sequence, last)
        except HistoryRemovedError:
            if not await self.policy.search_index_if_due(is_forced=True):
                raise
        else:
            for entry in entries:
                self._known.apply(entry)

    async def _verify(self) -> None:
        """Check that the log has not been replaced: it must still have the last applied message. Raises LogError."""
        generation = self._connection.generation
        sequence, clock = self._known.ahead.find_latest(self._known.fold)
        try:
            await self._log.verify(sequence, clock.reading)
        except HistoryRemovedError:
            # Retention has removed the last applied message, so the log cannot be checked. That is fatal if the process
            # needs every message. If it needs only some streams, carry on: the removed messages may all belong to other
            # streams. If a needed message was among them, the next `search_index_if_due` raises an error.
            if self.policy.needs_every_message:
                raise
        self._verified_on = generation
