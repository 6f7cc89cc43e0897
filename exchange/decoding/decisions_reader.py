"""Follows the operator's decisions in the command partition for the decoders of a process."""

import asyncio
from collections.abc import Callable

from exchange.decoding.decisions import Decision, decode_decision
from exchange.records.partitions import COMMAND
from exchange.records.platform.decoder_commands import STREAM
from exchange.records.positions import End, Position, StreamEnd
from exchange.streams.local.client import StreamClient
from exchange.streams.local.protocol.block_reader import BlockReader, ReadRun


class DecisionsReader:
    """`made` are the settled decisions, in order, once `read` has ended; `decided` is called with each later one."""

    def __init__(self, client: StreamClient, settle_level: int, decided: Callable[[Decision], None]) -> None:
        self.level = settle_level
        self.streams: tuple[str, ...] | None = (STREAM,)
        self.block_reader = BlockReader(COMMAND, Position(0))
        self._client = client
        self._decided = decided
        self._known = StreamEnd(0)
        self._caught_up = asyncio.Event()
        self.made: list[Decision] = []

    async def read(self) -> None:
        """Read what is decided by now, however often the sequencer goes away meanwhile."""
        self._client.subscribe(self)
        await self._caught_up.wait()

    def subscribed(self, ends: dict[str, StreamEnd]) -> None:
        """Reading begins or goes on; `read` waits for what there is now, until it is settled."""
        self._known = ends.get(STREAM, StreamEnd(0))
        self._look()

    def cut(self, cut: Position) -> None:
        """A new epoch: what was settled has survived it."""
        self.block_reader = BlockReader(COMMAND, cut)

    def received(self, run: ReadRun) -> None:
        """Settled decisions; those that a new epoch brings back are known."""
        if run.stream != STREAM:
            return  # what binds names to streams
        for payload in run.payloads[max(0, len(self.made) - run.first) :]:
            self.made.append(decode_decision(payload))
            if self._caught_up.is_set():
                self._decided(self.made[-1])

    def level_passed(self, end: End) -> None:
        """After the last run of a block."""
        self._look()

    def _look(self) -> None:
        if len(self.made) >= self._known:
            self._caught_up.set()
