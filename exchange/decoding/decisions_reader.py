"""Follows the operator's decisions in the command partition for the decoders of a process."""

import asyncio
from collections.abc import Callable

from ordinal.exchange.records.partitions import COMMAND
from ordinal.exchange.records.platform.decoder_commands import STREAM, Decision, decode_decision
from ordinal.exchange.records.positions import End, Position, StreamEnd
from ordinal.exchange.streams.api import ReadRun, StreamClient


class DecisionsReader:
    """After `read`, `history` lists the settled decisions in order. `on_decision` is called for each later one."""

    def __init__(self, client: StreamClient, settle_level: int, on_decision: Callable[[Decision], None]) -> None:
        self._client = client
        self._level = settle_level
        self._on_decision = on_decision
        self._target_end = StreamEnd(0)
        self._caught_up = asyncio.Event()
        self.history: list[Decision] = []

    async def read(self) -> None:
        """Read all existing decisions, continuing across sequencer reconnects."""
        self._client.subscribe(COMMAND, self, self._level, Position(0), (STREAM,))
        await self._caught_up.wait()

    def on_subscribed(self, ends: dict[str, StreamEnd]) -> None:
        """Record the stream's current end. `read` waits until the decisions below it are settled."""
        self._target_end = ends.get(STREAM, StreamEnd(0))
        self._check_caught_up()

    def on_truncated(self, cut: Position) -> Position:
        """Resume at the truncation point. Settled decisions always survive a new epoch."""
        return cut

    def on_records(self, run: ReadRun) -> None:
        """Store settled decisions, skipping any that a new epoch delivers again."""
        if run.stream != STREAM:
            return  # stream bindings
        for payload in run.payloads[max(0, len(self.history) - run.first) :]:
            self.history.append(decode_decision(payload))
            if self._caught_up.is_set():
                self._on_decision(self.history[-1])

    def on_level(self, end: End) -> None:
        """Check after each batch of blocks whether the reader has caught up."""
        self._check_caught_up()

    def _check_caught_up(self) -> None:
        if len(self.history) >= self._target_end:
            self._caught_up.set()
