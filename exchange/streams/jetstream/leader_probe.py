"""Asks a log's leader for its state whenever a tailer cannot rely on live messages.

A tailer notices a lost live message only when a later message arrives. Silence can therefore mean three things: the log
is idle, its last message was lost, or it has no leader. A probe tells these cases apart, because only a leader answers
it, and the answer gives the log's last sequence number (decision 70).

The leader is probed after a silence, after a reconnect, and while the log needs verifying. A failed probe is retried
until the leader answers.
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
    """Probes one log's leader, and starts a catch-up if the fold is behind. Its owner must run `run_forever`."""

    def __init__(
        self, connection: Connection, reader: NatsLogReader, known: KnownPartition, catch_up: CatchUp, silence_s: float
    ) -> None:
        self.info: LogInfo | None = None
        """The leader's answer to the last probe, or None if it did not answer."""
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
        """The number of the connection on which the last probe was answered, or 0 if that probe failed.

        If it differs from `Connection.generation`, there has been a reconnect or a failed probe since the last answer.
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
        """Start a probe in the background, unless a background probe is already running."""
        self._is_due.set()

    async def run_forever(self) -> None:
        """Probe at once, and then whenever that is due. Raises LogError."""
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
        """Fetch the log's state from the leader, and start a catch-up if needed. Raises like `fetch_info`."""
        applied, generation = self._known.latest_sequence, self._connection.generation
        self.info = info = await self._reader.fetch_info()
        if info.state.last_seq < applied:
            # The log seems to end before a message that has been applied. Either a deposed leader has answered, or the
            # log has been replaced. Verify the log to find out.
            self._catch_up.doubt_log()
        # Decide whether to catch up with the log's end. A filtered tailer normally does not, because the new messages
        # may all belong to streams that it does not follow. After an outage it does, because it has probably missed
        # messages of the followed streams too.
        needs_end = self._catch_up.policy.needs_every_message or self._has_had_outage
        self._catch_up.start_if_behind(info.state.last_seq if needs_end else 0)
        self._probed_on = generation
        self.on_leader_heard()
        return info

    def on_leader_heard(self) -> None:
        """Note that the leader has answered a probe, or has republished a message."""
        if self.error and self._catch_up.state is not TailerState.OPENING:
            log.info("partition available", partition=self._reader.partition)
        self._heard_at, self.error = self._loop.time(), ""

    def _on_failure(self, reason: str) -> None:
        if not self.error and self._connection.connected:
            log.warning("partition unavailable", partition=self._reader.partition, reason=reason)
        self.info, self.error, self._probed_on = None, reason, 0
