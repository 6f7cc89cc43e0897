"""Runs a decoder, and tracks its input position and the record count of each output stream. Sans-I/O.

`DecoderDriver` drives a runner in production, and tests drive it directly. Cold start, restart and recovery share one
code path: create the decoder, restore the snapshot if there is one, and read forward.

A record that crashes a decoder can be quarantined, and every reader must then skip it in the same way. Replicas,
auditors and tools must all wrap their decoders with `under_quarantine`, or they would compute different output.
"""

from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass
from itertools import chain
from typing import NamedTuple

import msgspec

from exchange.decoding.decoder import Decoder, Part
from exchange.records.positions import Destination, End, Outputs, Position, StreamPosition
from exchange.runtime.reasons import kind_and_reason
from exchange.runtime.times import SECOND_NS, LogTimeNs, UtcNs
from exchange.streams.api import ReadRun

_NO_DESTINATION: Destination = ("", "")


@dataclass(frozen=True, slots=True)
class CheckpointLimits:
    """The intervals between checkpoints, which bound the replay after a restart. Either one triggers a checkpoint."""

    checkpoint_records: int = 200_000
    """Input positions between checkpoints. A higher value means fewer snapshots but longer restarts."""
    checkpoint_s: int = 600
    """Seconds of sequencing time between two checkpoints."""


class Cut(NamedTuple):
    """A point between two records: all input below `end` is applied, and `emitted` counts each stream's output."""

    end: End
    emitted: Mapping[Destination, int]


class CutSchedule:
    """Decides when a checkpoint is due: whenever the position or the time crosses a multiple of its interval.

    The cut always falls between two runs of input. The schedule depends only on the input, so both replicas cut at the
    same positions, and their snapshots can be compared.
    """

    def __init__(self, records: int, interval_s: int) -> None:
        self._records = records
        self._interval_ns = interval_s * SECOND_NS
        self._next_position = 0
        self._next_time: UtcNs = 0

    def due(self, position: Position, sequencing_time: LogTimeNs) -> bool:
        """Return whether to cut before the run at `position` is applied.

        Call this once for every run of input or of ticks. The first call only starts the schedule, and returns False. A
        cut is also due if the time has stepped back into an earlier interval.
        """
        if position < self._next_position and 0 < self._next_time - sequencing_time <= self._interval_ns:
            return False
        is_first = self._next_position == 0
        self._next_position = (position // self._records + 1) * self._records
        self._next_time = (sequencing_time // self._interval_ns + 1) * self._interval_ns
        return not is_first


class Output(msgspec.Struct, frozen=True, gc=False):
    """Output records for one stream. `first` is the stream position of the first of them (architecture, rule 2)."""

    destination: Destination
    first: StreamPosition
    payloads: list[bytes]


_MAX_REASON_LENGTH = 200


class DecoderCrashedError(Exception):
    """A decoder raised an exception. Its state is no longer usable, but its earlier output is valid."""

    def __init__(self, position: Position, stream: str, error: Exception) -> None:
        super().__init__(kind_and_reason(error)[:_MAX_REASON_LENGTH])  # an error may quote a long client message
        self.position = position
        self.stream = stream


def apply_run(decoder: Decoder, run: ReadRun, outputs: list[Outputs]) -> None:
    """Apply records in order, and append one entry per record to `outputs`. Replicas, auditors and tools all use this.

    Raises DecoderCrashedError for a record that the decoder cannot apply. `outputs` then has the output of the records
    before it.
    """
    apply, stream, event_time, sequencing_time = decoder.apply, run.stream, run.event_time, run.sequencing_time
    offset = run.first - run.position
    for position, payload in enumerate(run.payloads, run.position):
        try:
            outputs.append(apply(position, stream, position + offset, event_time, sequencing_time, payload))
        except Exception as error:
            raise DecoderCrashedError(Position(position), stream, error) from error


class Runner:
    """One decoder over one input partition."""

    def __init__(self, make_decoder: Callable[[], Decoder]) -> None:
        self._make_decoder = make_decoder
        self.decoder = make_decoder()
        self.applied = End(0)
        """The end of the applied input, including streams that the decoder does not read. The driver advances it."""
        self.emitted: dict[Destination, int] = {}
        self.outputs: list[Outputs] = []
        """The output of each record that was applied since the last call of `_collect`, one entry per record."""
        self._collected: dict[Destination, list[bytes]] = {}

    def resume(self, cut: Cut, parts: Mapping[str, bytes]) -> None:
        """Reset to `cut` with the snapshot `parts`, or with the initial state if there are none.

        This is also how a decoder recovers if a sequencer crash loses input that it has already applied. It never
        patches its state (architecture, rule 5).
        """
        self.decoder = self._make_decoder()
        if parts:
            self.decoder.restore(parts)
        self.applied = cut.end
        self.emitted = dict(cut.emitted)
        self.outputs, self._collected = [], {}

    def cut_at(self, position: Position) -> Cut:
        """Return the cut at `position`. All earlier input must have been received, and no later input."""
        self._collect()
        emitted = dict(self.emitted)
        for destination, payloads in self._collected.items():
            emitted[destination] = emitted.get(destination, 0) + len(payloads)
        return Cut(End(position), emitted)

    def receive(self, run: ReadRun) -> None:
        """Apply records in order and buffer their output for `to_publish`.

        Raises DecoderCrashedError for a record that the decoder cannot apply. Earlier output remains valid.
        """
        apply_run(self.decoder, run, self.outputs)

    def _collect(self) -> None:
        last = _NO_DESTINATION
        buffer: list[bytes] = []
        for destination, payload in chain.from_iterable(self.outputs):
            # Look up the buffer only when the destination changes. Consecutive outputs usually share one.
            if destination is not last:
                buffer = self._collected.setdefault(destination, [])
                last = destination
            buffer.append(payload)
        self.outputs.clear()

    def to_publish(self) -> list[Output]:
        """Return the output emitted since the last call, with its positions."""
        if self.outputs:
            self._collect()
        if not self._collected:
            return []
        outputs = []
        for key, payloads in self._collected.items():
            first = self.emitted.get(key, 0)
            self.emitted[key] = first + len(payloads)
            outputs.append(Output(key, StreamPosition(first), payloads))
        self._collected = {}
        return outputs


def under_quarantine(decoder: Decoder, positions: Collection[int]) -> Decoder:
    """Wrap a decoder so that the input records at `positions` are rejected instead of applied."""
    return _QuarantineWrapper(decoder, positions) if positions else decoder


class _QuarantineWrapper:
    """A decoder that rejects the quarantined records, and passes all others to the wrapped decoder.

    After the last quarantined position, `apply` is replaced by the wrapped decoder's method, so the check costs
    nothing.
    """

    def __init__(self, decoder: Decoder, positions: Collection[int]) -> None:
        self._decoder = decoder
        self._positions = frozenset(positions)
        self._last = max(positions)
        self.kind = decoder.kind
        self.version = decoder.version
        self.apply = self._apply

    def reads(self, stream: str) -> bool:
        return self._decoder.reads(stream)

    def _apply(
        self,
        position: int,
        stream: str,
        stream_position: int,
        event_time: UtcNs,
        sequencing_time: UtcNs,
        payload: bytes,
    ) -> Outputs:
        if position in self._positions:
            return self.reject_quarantined(position, stream, stream_position, event_time, sequencing_time, payload)
        if position > self._last:
            self.apply = self._decoder.apply
        return self._decoder.apply(position, stream, stream_position, event_time, sequencing_time, payload)

    def reject_quarantined(
        self,
        position: int,
        stream: str,
        stream_position: int,
        event_time: UtcNs,
        sequencing_time: UtcNs,
        payload: bytes,
    ) -> Outputs:
        return self._decoder.reject_quarantined(position, stream, stream_position, event_time, sequencing_time, payload)

    def snapshot(self) -> Iterator[Part]:
        return self._decoder.snapshot()

    def restore(self, parts: Mapping[str, bytes]) -> None:
        self._decoder.restore(parts)
