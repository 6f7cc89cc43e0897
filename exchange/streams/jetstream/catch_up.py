"""Fetches the messages that a tailer's fold lacks. Every lost message is recovered this way (decision 270).

The *target* is the sequence number that the fold must reach. Any code that learns of a missing message raises the
target. One task then fetches batches until the fold has reached it. Live messages keep arriving meanwhile. A live
message that cannot be applied yet is *early*. It waits in a queue, so that it need not be fetched too.

A fold is valid only for the log from which it was built. But the log can be replaced while a process is disconnected,
for example by an old copy of the servers' disks. So after each reconnect, and after any other sign of a replacement,
the task first *verifies* that the log still has the last message that was applied. Until then, every live message
counts as early (architecture, rule 13).

The whole and the filtered tailer both use this loop. They differ only in their `CatchUpPolicy`.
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
"""The size limit of the queue of early messages, and the memory overhead that is counted for each message.

Above the limit, the oldest messages are dropped from the queue, and are fetched instead.
"""


class TailerState(Enum):
    """Whether a tailer's fold can be used. A tailer starts as OPENING, and then alternates between OPEN and PAUSED."""

    OPENING = auto()
    """The fold is not valid yet. It has not reached the end that the log had when the tailer started."""
    OPEN = auto()
    """The fold is valid, and missing messages are fetched."""
    PAUSED = auto()
    """The fold is valid, but nothing is fetched, so it grows out of date. The leader is still probed."""


class LiveMessage(NamedTuple):
    """A message that the leader has republished.

    `predecessor` is the sequence number of the stream's previous message. Only a filtered tailer sets `stream` and
    `predecessor`.
    """

    entry: NatsLogEntry
    stream: str = ""
    predecessor: int = 0


class CatchUpPolicy(Protocol):
    """The decisions that a catch-up leaves to its tailer."""

    needs_every_message: bool
    """Whether the fold must keep up with the log's end, and apply every message without skipping any."""

    async def search_index_if_due(self, *, is_forced: bool) -> bool:
        """Move the fold ahead to a later index entry, if the tailer may. Return whether the index was searched.

        `is_forced` means that retention has removed the fold's next message, so that skipping is the only way forward.
        """

    def apply_early(self) -> int:
        """Apply the early messages that can be applied now. Return the sequence number to fetch up to."""


class CatchUp:
    """Brings the fold of `known` to the target. Its owner must run `run_forever`."""

    def __init__(
        self, connection: Connection, log: NatsLogReader, known: KnownPartition, policy: CatchUpPolicy
    ) -> None:
        self.policy = policy
        """The current policy. It can change during any await, when a filtered tailer switches to the whole log."""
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
        """The number of the connection on which the log was last verified, or 0 if it must be verified again.

        Each reconnect increases `Connection.generation`, and so makes a new verification necessary.
        """
        self._is_due = asyncio.Event()

    @property
    def needs_verifying(self) -> bool:
        """Whether the log may have been replaced, so that no live message may be applied."""
        return not self._verified_on or self._verified_on != self._connection.generation

    def doubt_log(self) -> None:
        """Note a sign that the log has been replaced. The next catch-up verifies it."""
        self._verified_on = 0

    def raise_target(self, sequence: int) -> None:
        """Note that the fold must reach a sequence number. This alone starts no catch-up."""
        if sequence > self.target:  # cheaper than `max`, and this runs for every live message
            self.target = sequence

    def start(self) -> None:
        """Start a catch-up, unless one is running."""
        self._is_due.set()

    def start_if_behind(self, sequence: int) -> None:
        """Raise the target, and start a catch-up if there is anything to fetch or to verify."""
        self.raise_target(sequence)
        is_behind = self.needs_verifying or self._known.fold.sequence < self.target
        if is_behind and self.state is not TailerState.PAUSED:
            self.start()

    # --- early messages

    def keep_early(self, live: LiveMessage) -> None:
        """Queue a message that cannot be applied yet, and start a catch-up."""
        self.early.append(live)
        self._early_bytes += live.entry.size + ENTRY_BYTES
        while self._early_bytes > _EARLY_BYTES:
            self.raise_target(self.take_early().entry.sequence)  # drop the oldest message, and fetch it later
        self.start()

    def take_early(self) -> LiveMessage:
        """Remove and return the oldest early message."""
        self._early_bytes -= self.early[0].entry.size + ENTRY_BYTES
        return self.early.popleft()

    def drop_early(self) -> None:
        """Forget all early messages."""
        self.early.clear()
        self._early_bytes = 0

    # --- the task

    async def run_forever(self) -> None:
        """Catch up whenever that is due, and retry after a failed read. Raises LogError."""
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
        # The tailer counts as open once it reaches the target as it is at this point. The target keeps rising on a busy
        # log, so a slow reader might never reach the latest target.
        first_target = self.target
        while True:
            while self.needs_verifying:
                await self._verify()
            if await self.policy.search_index_if_due(is_forced=False):
                continue  # start over, because a reconnect during the search calls for a new verification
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
        """Apply the next batch of messages, up to the sequence number `last`."""
        try:
            entries = await self._log.fetch_next(self._known.fold.sequence, last)
        except HistoryRemovedError:
            if not await self.policy.search_index_if_due(is_forced=True):
                raise
        else:
            for entry in entries:
                self._known.apply(entry)

    async def _verify(self) -> None:
        """Raise LogError unless the log still has the latest message that has been applied."""
        generation = self._connection.generation
        sequence, clock = self._known.ahead.find_latest(self._known.fold)
        try:
            await self._log.verify(sequence, clock.reading)
        except HistoryRemovedError:
            # Retention has removed the message, so it cannot be compared. That is fatal for a tailer of the whole log.
            # A filtered tailer has lost nothing unless a removed message belonged to one of its streams, and its next
            # `search_index_if_due` checks for that.
            if self.policy.needs_every_message:
                raise
        self._verified_on = generation
