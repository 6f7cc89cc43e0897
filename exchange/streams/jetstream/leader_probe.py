"""Probes a log's leader, to find out whether this process has missed any messages.

The leader republishes each message that it commits, but those copies can be lost. A reader notices a loss only when a
later message arrives. Silence can therefore mean three things: the log is idle, its last message was lost, or it has no
leader. A *probe* is a request for the log's state. It tells these cases apart, because only a leader answers it, and
the answer gives the log's last sequence number (decision 70).

The leader is probed after a silence, after a reconnect, and while the reader suspects that the log has been replaced. A
failed probe is retried until the leader answers.
"""

import asyncio

from exchange.runtime.reasons import reason_of
from exchange.runtime.times import MonotonicSeconds
from exchange.streams.jetstream.catch_up import RETRY_S, CatchUp, TailerState
from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.known_partition import KnownPartition
from exchange.streams.jetstream.log_info import LogInfo
from exchange.streams.jetstream.log_reader import NatsLogReader
from exchange.telemetry.log import logger

log = logger()


class LeaderProbe:
    """Asks a log's leader where the log ends, and starts a catch-up to fetch any messages that this process lacks.

    The caller must run `run_forever` as a task.
    """

    def __init__(
        self, connection: Connection, reader: NatsLogReader, known: KnownPartition, catch_up: CatchUp, silence_s: float
    ) -> None:
        self.info: LogInfo | None = None
        """The log's state as the leader last reported it, or None if the leader did not answer the last request."""
        self.error = f"{reader.partition} is not open yet"
        """The reason that the leader counts as unreachable, or ""."""
        self._connection = connection
        self._reader = reader
        self._known = known
        self._catch_up = catch_up
        self._silence_s = silence_s
        self._loop = asyncio.get_running_loop()
        self._heard_at: MonotonicSeconds = float("-inf")
        self._probed_on = 0
        """The value of `Connection.generation` at the leader's last answer, or 0 if the last request failed.

        `generation` increases with each reconnect. So if the two values differ, there has been an outage since the
        leader last answered.
        """
        self._is_due = asyncio.Event()
        connection.on_beat.append(self._on_beat)

    @property
    def _has_had_outage(self) -> bool:
        return self._probed_on != self._connection.generation

    def _on_beat(self) -> None:
        is_silent = self._loop.time() >= self._heard_at + self._silence_s
        if self._catch_up.needs_verifying or self._has_had_outage or is_silent:
            self.start()

    def start(self) -> None:
        """Ask the leader for the log's state in the background, unless such a request is already in progress."""
        self._is_due.set()

    async def run_forever(self) -> None:
        """Ask the leader for the log's state at once, and again after each `start`. Raises LogError.

        A request that gets no answer is retried until the leader answers.
        """
        while True:
            try:
                await self.ask_leader()
            except ConnectionError as error:
                self._on_failure(reason_of(error))
                await asyncio.sleep(RETRY_S)
            if not self.error:
                self._is_due.clear()
                await self._is_due.wait()

    async def ask_leader(self) -> LogInfo:
        """Fetch the log's state from the leader, and start fetching any missed messages.

        Raises ConnectionError or LogError.
        """
        applied, generation = self._known.latest_sequence, self._connection.generation
        self.info = info = await self._reader.fetch_info()
        if info.state.last_seq < applied:
            # The leader says that the log ends before a message that this process has already applied. Either the
            # answer came from an outdated leader, or the log has been replaced by an older copy. To find out which,
            # have the catch-up check that the log still contains that message.
            self._catch_up.doubt_log()
        # Decide whether to fetch all messages up to the log's end. A reader that needs only some streams normally does
        # not, because the new messages may all belong to other streams. After an outage it does, because it has
        # probably missed messages of its own streams too.
        needs_end = self._catch_up.policy.needs_every_message or self._has_had_outage
        self._catch_up.start_if_behind(info.state.last_seq if needs_end else 0)
        self._probed_on = generation
        self.on_leader_heard()
        return info

    def on_leader_heard(self) -> None:
        """Note that the leader is reachable, because an answer or a newly committed message has arrived from it."""
        if self.error and self._catch_up.state is not TailerState.OPENING:
            log.info("partition available", partition=self._reader.partition)
        self._heard_at, self.error = self._loop.time(), ""

    def _on_failure(self, reason: str) -> None:
        if not self.error and self._connection.connected:
            log.warning("partition unavailable", partition=self._reader.partition, reason=reason)
        self.info, self.error, self._probed_on = None, reason, 0
