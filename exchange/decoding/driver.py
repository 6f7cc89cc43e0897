"""What drives a decoder in a process: reads blocks through a stream client, publishes what they cause."""

import time
from collections.abc import Callable, Mapping

from exchange.decoding.checkpoints.checkpointer import Checkpointer, Encode, Resumption
from exchange.decoding.checkpoints.forked_encoding import encode_in_child
from exchange.decoding.checkpoints.stored_snapshot import decompressed
from exchange.decoding.cut import CutSchedule
from exchange.decoding.decisions import UNDECIDED, Decision, Decisions
from exchange.decoding.decoder import Decoder
from exchange.decoding.limits import CheckpointLimits
from exchange.decoding.quarantine import under_quarantine
from exchange.decoding.runner import DecoderCrashedError, Runner
from exchange.records.platform.decoder_commands import PositionQuarantined
from exchange.records.positions import End, Position, StreamEnd, StreamPosition
from exchange.streams.local.client import StreamClient
from exchange.streams.local.protocol.block_reader import BlockReader, ReadRun
from exchange.streams.local.stream_writer import StreamWriter
from exchange.telemetry.log import logger
from exchange.telemetry.status import ProcessStatus

log = logger()


class DecoderDriver:
    """One copy of a decoder.

    Into the partition it reads it may write from the live edge, into others only what settled input has caused
    (architecture, rule 3).

    `clients` maps each partition to the client of the sequencer that it is homed on. Nothing is read before `start`.

    A record that crashes the decoder crashes it again after every restart, and its replica too. So the copy stands still
    before it, and its process lives on with whatever else it runs, until the operator has decided.
    """

    def __init__(
        self,
        make_decoder: Callable[[], Decoder],
        partition: str,
        tag: str,
        level: int,
        clients: Mapping[str, StreamClient],
        limits: CheckpointLimits,
        encode: Encode = encode_in_child,
    ) -> None:
        self.level = level
        self.streams: tuple[str, ...] | None = None
        self.partition = partition
        self._tag = tag
        self._clients = clients
        self._limits = limits
        self._make_decoder = make_decoder
        self._decisions = UNDECIDED
        self._runner = Runner(self._make)
        self._checkpointer = Checkpointer(self.decoder.kind, partition, tag, clients, encode)
        self.block_reader = BlockReader(partition, Position(0))
        self._writers: dict[tuple[str, str], StreamWriter] = {}
        self._input_end = End(0)
        self._received_ns = time.monotonic_ns()
        self._longest_hold_ns = 0
        self._rewinds = 0
        self._stopped = ""

    def _make(self) -> Decoder:
        self.decoder = self._make_decoder()
        """As it stands; for others to read."""
        return under_quarantine(self.decoder, self._decisions.quarantined)

    async def start(self, decisions: Decisions = UNDECIDED) -> None:
        """Go on from the latest checkpoint, obeying what is decided by now. Its client must be connecting."""
        self._decisions = decisions
        await self._checkpointer.open(self.decoder.version, decisions.since, self._resume)
        self._clients[self.partition].subscribe(self)

    def _resume(self, resumption: Resumption) -> None:
        cut, parts = resumption
        self._runner.resume(cut, decompressed(parts))
        self._stopped = ""
        self._schedule = CutSchedule(self._limits.checkpoint_records, self._limits.checkpoint_s)
        self.block_reader = BlockReader(self.partition, Position(cut.end), wants=self.decoder.reads)
        log.info("decoder resumes", partition=self.partition, decoder=self.decoder.kind, position=cut.end)

    def subscribed(self, ends: dict[str, StreamEnd]) -> None:
        """Reading begins or goes on: nothing to prepare."""

    def cut(self, cut: Position) -> None:
        """Go back to the last checkpoint."""
        log.warning("decoder rewinds", partition=self.partition, applied=self._runner.applied, cut=cut)
        self._rewinds += 1
        self._checkpointer.abandon()
        self._resume(self._checkpointer.latest)
        for destination, writer in self._writers.items():
            writer.restart(StreamPosition(self._runner.emitted.get(destination, 0)))

    def received(self, run: ReadRun) -> None:
        """Records of the input partition, in order."""
        if self._stopped:
            return
        if self._schedule.due(run.position, run.sequencing_time):
            began = time.monotonic_ns()
            self._checkpointer.take(self._runner.cut_at(run.position), self._runner.decoder)
            self._longest_hold_ns = max(self._longest_hold_ns, time.monotonic_ns() - began)
        try:
            self._runner.receive(run)
        except DecoderCrashedError as crash:
            self._stop_before(crash)

    def stand_still(self, reason: str) -> None:
        """Apply nothing from here on, whatever is read: the operator has to decide. `reason` is what he is told."""
        self._stopped = reason

    async def finish(self) -> None:
        """Stop here, and leave a checkpoint for whoever goes on."""
        if self._stopped or not self._runner.applied or not self._clients[self.partition].connected:
            return
        self.stand_still("stops")
        await self._checkpointer.finish(self._runner.cut_at(Position(self._runner.applied)), self.decoder)

    def _stop_before(self, crash: DecoderCrashedError) -> None:
        kind, partition, position = self.decoder.kind, self.partition, crash.position
        log.error(
            "decoder crashed", decoder=kind, partition=partition, tag=self._tag, position=position,
            stream=crash.stream, reason=str(crash), exc_info=crash,
        )  # fmt: skip
        self.stand_still(
            f"crashed by {partition} position {position} of {crash.stream} ({crash}): "
            f"ordinal admin CONFIG quarantine {partition} {position} --decoder {kind} --why TEXT"
        )
        self._runner.passed(End(position))
        self._publish()

    def level_passed(self, end: End) -> None:
        """The input level stands at `end`; after the last run of a block, publish what the block caused."""
        self._input_end = max(self._input_end, end)
        self._received_ns = time.monotonic_ns()
        if not self._stopped:
            self._runner.passed(self.block_reader.end)
            self._publish()

    def _publish(self) -> None:
        for partition, stream, first, payloads in self._runner.to_publish():
            client = self._clients[partition]
            writer = self._writers.get((partition, stream))
            if writer is None:
                writer = self._writers[partition, stream] = client.writer(partition, stream, self._tag)
                writer.restart(first)
            client.stage(writer, payloads)

    def must_obey(self, decision: Decision) -> bool:
        """Whether a decision that was made since it started is about this copy."""
        if (decision.decoder, decision.partition) != (self.decoder.kind, self.partition):
            return False
        return not isinstance(decision, PositionQuarantined) or decision.position >= self._runner.applied

    def status(self) -> ProcessStatus:
        """How far this copy has come; `position` and `input_end` are ends. `stopped` says why it stands still.

        `checkpoint_hold_ns` is the longest time for which taking a checkpoint has held it up.
        """
        decoder = self.decoder
        return {
            "name": decoder.kind,
            "kind": decoder.kind,
            "tag": self._tag,
            "partition": self.partition,
            "position": self._runner.applied,
            "input_end": self._input_end,
            "version": decoder.version,
            "rewinds": self._rewinds,
            "stopped": self._stopped,
            **self._checkpointer.status(),
            "checkpoint_hold_ns": self._longest_hold_ns,
            "age_ns": time.monotonic_ns() - self._received_ns,
        }
