"""Rules broken on purpose, one at a time, in the product's own code: whoever checks must see it.

Each mutation gives what takes a name's place while the simulation runs. A simulator that finds nothing with a rule left
out would find nothing with the rule forgotten.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from exchange.decoding.checkpoints.checkpointer import Checkpointer
from exchange.decoding.driver import DecoderDriver
from exchange.decoding.runner import Runner
from exchange.records.positions import End, Position
from exchange.streams.levels import SEQUENCED
from exchange.streams.local import appender, client
from exchange.streams.local.sequencer import Sequencer
from exchange.streams.local.storage import log
from exchange.streams.local.storage.log_reader import LoadedLog
from exchange.streams.local.stream_writer import StreamWriter
from exchange.symbol_partition.matching.matcher import Matcher
from tests.simulation.hosting import Replacement
from tests.simulation.session_mutations import SESSION_MUTATIONS
from tests.simulation.world import World


def live_partitioner(_: World) -> Iterator[Replacement]:
    """The partitioner reads the live edge: members are told what may still be lost."""
    original = DecoderDriver.__init__

    def begin(self: DecoderDriver, make: Any, partition: str, tag: str, _: int, *others: Any) -> None:
        original(self, make, partition, tag, SEQUENCED, *others)

    yield DecoderDriver, "__init__", begin


def forgetful_writer(_: World) -> Iterator[Replacement]:
    """Writers do not publish again, on a new epoch, what they had sent in the one before."""

    class Forgetful(StreamWriter):
        sent_to = 0

        def take_unsent(self) -> Any:
            runs = super().take_unsent()
            self.sent_to = max([self.sent_to, *(run.end for run in runs)])
            return runs

        def opened(self, *arguments: Any) -> None:
            super().opened(*arguments)
            self._unsent = [run for run in self._unsent if run.first >= self.sent_to]

    yield client, "StreamWriter", Forgetful


def stale_epoch(_: World) -> Iterator[Replacement]:
    """What was derived in an epoch that has ended is published in the next one: nobody goes back."""

    def cut(self: DecoderDriver, cut: Position) -> None:
        self.block_reader.next = cut
        self.block_reader._ends = {}

    yield DecoderDriver, "cut", cut


def clock_in_a_trade(world: World) -> Iterator[Replacement]:
    """The matcher takes the time from its machine."""
    original = Matcher.outputs

    def outputs(self: Matcher, *fields: Any) -> Any:
        *others, sequencing_time, payload = fields
        now = sequencing_time if world.running is None else world.running.clock.time_ns()
        return original(self, *others, now, payload)

    yield Matcher, "outputs", outputs


def iterated_set(world: World) -> Iterator[Replacement]:
    """The end of a day goes through a set of instruments, whose order depends on the process's hash seed."""
    original = Matcher._expire

    def expire(self: Matcher, cause: Any) -> Any:
        salt = 0 if world.running is None else world.running.salt
        ordered = self.instruments
        self.instruments = dict(
            sorted(ordered.items(), key=lambda entry: hash((salt, len(entry[0]), *entry[0].encode())))
        )
        try:
            return original(self, cause)
        finally:
            self.instruments = ordered

    yield Matcher, "_expire", expire


def hasty_checkpoint(_: World) -> Iterator[Replacement]:
    """A checkpoint names output that is not settled."""

    async def at_once(self: Checkpointer, partition: str, least: End, ends: Mapping[Any, Any]) -> End:
        sequenced, *_ = await self._clients[partition].state(partition, ())
        return max(sequenced, least)

    yield Checkpointer, "_settled_end", at_once


def torn_tail_kept(_: World) -> Iterator[Replacement]:
    """Repair leaves a torn tail where it is."""
    yield log, "cut_torn_tail", lambda loaded: loaded.torn


def failed_sync_trusted(_: World) -> Iterator[Replacement]:
    """What a file shows is taken to be on disk, though a sync of it has failed."""
    original = log.cut_torn_tail

    def cut_torn_tail(loaded: LoadedLog) -> Any:
        loaded.synced = loaded.end
        return original(loaded)

    yield log, "cut_torn_tail", cut_torn_tail


def snapshot_from_elsewhere(_: World) -> Iterator[Replacement]:
    """One copy's snapshots are taken a run later than their cut says."""
    original = Runner.cut_at
    received = DecoderDriver.received

    def late(self: DecoderDriver, run: Any) -> None:
        if self._tag == "b" and self._schedule.due(run.position, run.sequencing_time):
            cut = original(self._runner, run.position)
            self._runner.receive(run)
            self._checkpointer.take(cut, self._runner.decoder)
        else:
            received(self, run)

    yield DecoderDriver, "received", late


def unsynced_settled(_: World) -> Iterator[Replacement]:
    """What is written is called settled before it is on disk."""
    original = Sequencer._seal

    def seal(self: Sequencer, appender: Any) -> None:
        original(self, appender)
        asyncio.get_running_loop().call_soon(_settle, self, appender)

    yield Sequencer, "_seal", seal


def unheard_alarm(_: World) -> Iterator[Replacement]:
    """What a copy says behind its replica is absorbed unseen."""
    yield appender, "_compare", lambda *_: None


def _settle(sequencer: Sequencer, settled: Any) -> None:
    settled.committed = [settled.sequenced for _ in settled.committed]
    for level in range(1, len(settled.committed) + 1):
        sequencer._deliver(settled, level)


Mutation = Callable[[World], Iterator[Replacement]]
MUTATIONS: Mapping[str, Mutation] = SESSION_MUTATIONS | {
    mutation.__name__: mutation
    for mutation in (
        live_partitioner, forgetful_writer, stale_epoch, clock_in_a_trade, iterated_set, hasty_checkpoint,
        torn_tail_kept, failed_sync_trusted, snapshot_from_elsewhere, unsynced_settled, unheard_alarm,
    )
}  # fmt: skip
"""By name."""

FAULTS_THAT_TELL = {
    "forgotten_fence": ("isolate", "cut"),
    "stubborn_owner": ("isolate", "cut"),
    "no_jump": ("lose_tail", "kill"),
    "silent_jump": ("lose_tail", "kill"),
    "hasty_logon": ("lose_tail", "cut", "kill"),
    "forgetful_journal": ("lose_tail", "cut"),
    "covered_report": ("lose_reports",),
    "reports_by_partition": ("strike_in_write", "lose_tail"),
    "half_a_mass_cancel": ("strike_in_send",),
    "unheard_alarm": ("flip_bit",),
    "half_a_disconnect": ("strike_in_send",),
}
"""Where few runs have the faults that a rule is there for: what goes wrong in those that break it."""
