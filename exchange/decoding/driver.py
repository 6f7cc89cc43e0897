"""Drives a decoder in a process: reads its input through a stream client and publishes the output."""

import gc
import time
from collections.abc import Callable, Mapping

from exchange.decoding.checkpoints.checkpointer import Checkpointer, Encode, ResumePoint
from exchange.decoding.checkpoints.forked_encoding import encode_in_child
from exchange.decoding.checkpoints.stored_snapshot import decompress_parts
from exchange.decoding.decisions import NO_DECISIONS, Decisions
from exchange.decoding.decoder import Decoder
from exchange.decoding.runner import (
    CheckpointLimits,
    CutSchedule,
    DecoderCrashedError,
    Runner,
    under_quarantine,
)
from exchange.records.platform.decoder_commands import PairDecision, PositionQuarantined
from exchange.records.positions import End, Position, StreamEnd, StreamPosition
from exchange.runtime.reasons import kind_and_reason
from exchange.streams.api import LogError, Publication, ReadRun, StreamClient, StreamClientError
from exchange.streams.limits import StreamLimits
from exchange.telemetry.log import logger
from exchange.telemetry.status import DecoderStatus, RecordInProgress

log = logger()

_PROGRESS_RECORDS = 32
_PROGRESS_INTERVAL_NS = 200_000_000


class _RecordInterrupted(BaseException):
    """Aborts a decoder in the middle of a record. It is a BaseException, so that `except Exception` cannot catch it."""

    def __init__(self, record: RecordInProgress) -> None:
        super().__init__(record)
        self.record = record


class DecoderDriver:
    """Runs one replica of a decoder: feeds it its input, publishes its output and takes its checkpoints.

    Reading begins when `start` is called. Output to the input partition may come from input that is not durable yet.
    Output to other partitions must come from durable input (architecture, rule 3).

    - `clients` maps each partition to the client of its sequencer.
    - `interval_ms` is the delivery interval of the input, or 0 for none.
    - `on_progress` is called a few times per second while records are applied, even if the event loop is blocked.

    Retention cannot remove records that a replica's checkpoints still need. Two measures keep an idle replica from
    holding retention back:

    - The streams for which `has_ticks` is true advance the checkpoint schedule, even if the decoder does not read them.
    - An unchanged snapshot part is written again about every `history_s` seconds or sooner, so that its old copy can be
      removed.

    A record that crashes the decoder would crash both replicas after every restart. The replica therefore stops before
    that record until the operator intervenes, and the process keeps running its other roles. The replica also stops if
    the operator interrupts a record that takes too long, and then calls `on_interrupted`. An error of the stream
    client or of the log restarts the whole service. Any other exception stops only this replica, until its process is
    restarted.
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
        interval_ms: int = 0,
        on_progress: Callable[[], None] = lambda: None,
        has_ticks: Callable[[str], bool] = lambda _: False,
        history_s: int = StreamLimits().history_s,
    ) -> None:
        self.on_interrupted: Callable[[], None] = lambda: None
        self._applying: tuple[ReadRun, int] | None = None
        """The run that is being applied, and the length of `Runner.outputs` before that run.

        Each applied record adds one entry to `outputs`, so `find_record` can work out which record is in progress.
        """
        self.partition = partition
        self._tag = tag
        self._level = level
        self._interval_ms = interval_ms
        self._on_progress = on_progress
        self._progress_due_ns = 0
        self._has_ticks = has_ticks
        self._unread_ticks: set[str] = set()
        """The streams that are received only to advance the checkpoint schedule."""
        self._clients = clients
        self._limits = limits
        self._make_decoder = make_decoder
        self._decisions = NO_DECISIONS
        self._runner = Runner(self._create_decoder)
        max_reuse = history_s // limits.checkpoint_s
        self._checkpointer = Checkpointer(self.decoder.kind, partition, tag, clients, max_reuse, encode)
        self._writers: dict[tuple[str, str], Publication] = {}
        self._input_end = End(0)
        self._subscribed_ends: Mapping[str, StreamEnd] | None = None
        self._received_ns = time.monotonic_ns()
        self._longest_pause_ns = 0
        self._rewinds = 0
        self._stopped = ""
        self._interrupted_at: int | None = None

    def _create_decoder(self) -> Decoder:
        self.decoder = self._make_decoder()
        """The current decoder instance, for read-only use."""
        return under_quarantine(self.decoder, self._decisions.quarantined)

    async def start(self, decisions: Decisions = NO_DECISIONS) -> None:
        """Resume from the latest checkpoint under the operator's `decisions`. The clients must have been started."""
        self._decisions = decisions
        try:
            await self._checkpointer.open(self.decoder.version, decisions.since, self._resume)
        except Exception as error:
            self.fail(error)
            return
        # Pass `self._wants`, and not `self.decoder.reads`. A rewind replaces the decoder, and the subscription would
        # keep using the old one.
        self._subscription = self._clients[self.partition].subscribe(
            self.partition,
            self,
            self._level,
            self._resumed_at,
            wants=self._wants,
            interval_ms=self._interval_ms,
            replica_group=self.decoder.kind,
        )

    def _wants(self, stream: str) -> bool:
        """Return whether to receive a stream. Note it in `_unread_ticks` if it is needed only for its ticks.

        Both engines call this before they deliver a stream, so `on_records` can rely on `_unread_ticks`.
        """
        if self.decoder.reads(stream):
            return True
        if self._has_ticks(stream):
            self._unread_ticks.add(stream)
        return stream in self._unread_ticks

    def _resume(self, resume_point: ResumePoint) -> None:
        cut, parts = resume_point
        had_state = self._runner.applied > 0
        self._runner.resume(cut, decompress_parts(parts))
        if had_state and not gc.isenabled():
            # Free the old decoder's state. It has reference cycles, such as between the orders of a price level, and
            # automatic collection is off.
            gc.collect()
        self._stopped, self._interrupted_at = "", None
        self._schedule = CutSchedule(self._limits.checkpoint_records, self._limits.checkpoint_s)
        self._resumed_at = Position(cut.end)
        log.info("decoder resumed", partition=self.partition, decoder=self.decoder.kind, position=cut.end)

    def on_subscribed(self, ends: dict[str, StreamEnd]) -> None:
        """Note each stream's current end. The replica counts as replaying until its own output reaches that end."""
        self._subscribed_ends = ends

    def live_end(self, stream: str) -> int | None:
        """Return the end that this replica has computed for an output stream in its input partition.

        Returns None while the replica is stopped, or is still replaying output that the stream already has.
        """
        if self._stopped or self._subscribed_ends is None:
            return None
        end = self._runner.cut_at(Position(self._runner.applied)).emitted.get((self.partition, stream), 0)
        return end if end >= self._subscribed_ends.get(stream, 0) else None

    def on_truncated(self, cut: Position) -> Position:
        """Rewind to the latest checkpoint after the partition was truncated."""
        log.warning(
            "decoder rewinding to its checkpoint", partition=self.partition, applied=self._runner.applied, cut=cut
        )
        self._rewinds += 1
        self._checkpointer.abandon()
        try:
            self._resume(self._checkpointer.latest)
        except Exception as error:
            self.fail(error)
            return cut
        for destination, writer in self._writers.items():
            writer.restart(StreamPosition(self._runner.emitted.get(destination, 0)))
        return self._resumed_at

    def on_records(self, run: ReadRun) -> None:
        """Apply the next run of input records, first starting a checkpoint if one is due."""
        if self._stopped:
            return
        try:
            if self._schedule.due(run.position, run.sequencing_time):
                self._take_checkpoint(run)
            if run.stream in self._unread_ticks:
                return
            parts = (run,) if len(run.payloads) <= _PROGRESS_RECORDS else _split_run(run)
            for part in parts:
                self._applying = part, len(self._runner.outputs)
                self._runner.receive(part)
                self._applying = None
                if (now := time.monotonic_ns()) >= self._progress_due_ns:
                    self._progress_due_ns = now + _PROGRESS_INTERVAL_NS
                    self._on_progress()
        except _RecordInterrupted as interruption:
            self._stop_interrupted(interruption.record)
        except DecoderCrashedError as crash:
            self._applying = None
            self._stop_crashed(crash)
        except Exception as error:
            self._applying = None
            self.fail(error)

    def find_record(self) -> RecordInProgress | None:
        """Return the record that is being applied, or None if there is none or it is quarantined.

        Another thread may call this.
        """
        if (applying := self._applying) is None:
            return None
        run, earlier_outputs = applying
        index = len(self._runner.outputs) - earlier_outputs
        if not 0 <= index < len(run.payloads) or run.position + index in self._decisions.quarantined:
            return None
        return RecordInProgress(self.decoder.kind, self.partition, run.position + index, run.stream)

    def interrupt(self, record: RecordInProgress) -> None:
        """Abort the record that `find_record` has just returned, by raising. Call this only from a signal handler."""
        self._applying = None
        # Stop the replica before raising, because the exception may get lost: Python ignores it if the signal arrived
        # during a finalizer. The replica must publish nothing more even then.
        self.stop_applying(f"was interrupted in {record}; restart its process")
        raise _RecordInterrupted(record)

    def _take_checkpoint(self, before: ReadRun) -> None:
        started = time.monotonic_ns()
        self._checkpointer.take(self._runner.cut_at(before.position), self._runner.decoder)
        self._longest_pause_ns = max(self._longest_pause_ns, time.monotonic_ns() - started)

    def stop_applying(self, reason: str) -> None:
        """Stop applying input. `reason` is shown to the operator."""
        self._stopped = reason

    def fail(self, error: Exception) -> None:
        """Stop this replica after an unexpected error. The other roles of its process continue."""
        # An error of the client or the log is not this replica's fault. Fail the client instead, which restarts the
        # service with a new client.
        if isinstance(error, StreamClientError | LogError):
            self._clients[self.partition].fail(error)
            return
        kind, reason = self.decoder.kind, kind_and_reason(error)
        log.error(
            "replica failed", decoder=kind, partition=self.partition, tag=self._tag, reason=reason, exc_info=error
        )
        self.stop_applying(f"failed with {reason}; restart its process")
        self._clients[self.partition].leave_replica_group(self)

    def close(self) -> None:
        """Cancel the checkpoint in progress, if any."""
        self._checkpointer.abandon()

    async def finish(self) -> None:
        """Stop and write a final checkpoint for the next start."""
        if self._stopped or not self._runner.applied or not self._clients[self.partition].connected:
            return
        self.stop_applying("shutting down")
        await self._checkpointer.finish(self._runner.cut_at(Position(self._runner.applied)), self.decoder)

    def _stop_crashed(self, crash: DecoderCrashedError) -> None:
        kind, partition, position = self.decoder.kind, self.partition, crash.position
        log.error(
            "decoder crashed",
            decoder=kind,
            partition=partition,
            tag=self._tag,
            position=position,
            stream=crash.stream,
            reason=str(crash),
            exc_info=crash,
        )
        record = RecordInProgress(kind, partition, position, crash.stream)
        self._stop_before(record, f"crashed by {record} ({crash}): {record.quarantine_command}")

    def _stop_interrupted(self, record: RecordInProgress) -> None:
        log.warning("decoder interrupted", decoder=record.kind, tag=self._tag, record=str(record))
        self._stop_before(record, f"was interrupted in {record}, and tries it again unless it is quarantined")
        self._interrupted_at = time.monotonic_ns()
        self.on_interrupted()

    def _stop_before(self, record: RecordInProgress, reason: str) -> None:
        self.stop_applying(reason)
        self._runner.applied = End(record.position)
        self._publish()

    def on_level(self, end: End) -> None:
        """Note that the input is available up to `end`, and publish the output of the blocks just read."""
        if end > self._input_end:
            self._input_end = end
        self._received_ns = time.monotonic_ns()
        if self._stopped:
            return
        try:
            self._runner.applied = self._subscription.end
            self._publish()
        except Exception as error:
            self.fail(error)

    def _publish(self) -> None:
        for output in self._runner.to_publish():
            writer = self._writers.get(output.destination)
            if writer is None:
                partition, stream = output.destination
                writer = self._clients[partition].publication(partition, stream, self._tag)
                writer.restart(output.first)
                self._writers[output.destination] = writer
            writer.stage(output.payloads)

    def is_affected_by(self, decision: PairDecision) -> bool:
        """Whether an operator decision made after start-up affects this replica.

        The decision must name this replica's decoder kind and partition. A quarantine counts only if the replica has
        yet to apply the quarantined record.
        """
        if (decision.decoder, decision.partition) != (self.decoder.kind, self.partition):
            return False
        return not isinstance(decision, PositionQuarantined) or decision.position >= self._runner.applied

    def status(self) -> DecoderStatus:
        """Return this replica's progress."""
        decoder = self.decoder
        return DecoderStatus(
            kind=decoder.kind,
            tag=self._tag,
            partition=self.partition,
            position=self._runner.applied,
            input_end=self._input_end,
            version=decoder.version,
            emitted=sum(self._runner.emitted.values()),
            rewinds=self._rewinds,
            stopped=self._stopped,
            interrupted_ns=None if self._interrupted_at is None else time.monotonic_ns() - self._interrupted_at,
            checkpoint=self._checkpointer.status(self._longest_pause_ns),
            age_ns=time.monotonic_ns() - self._received_ns,
        )


def _split_run(run: ReadRun) -> list[ReadRun]:
    return [run.slice(start, start + _PROGRESS_RECORDS) for start in range(0, len(run.payloads), _PROGRESS_RECORDS)]
