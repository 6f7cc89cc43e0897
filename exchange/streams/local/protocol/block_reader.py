"""Parses a partition's blocks for a reader, tracking positions and stream names. Sans-I/O."""

from collections.abc import Callable, Sequence

from ordinal.exchange.records.platform.bindings import StreamBound, decode_binding
from ordinal.exchange.records.positions import End, Epoch, Position, StreamEnd, StreamPosition
from ordinal.exchange.streams.api import ReadGapError, ReadRun
from ordinal.exchange.streams.local.protocol.block import (
    BINDING_NUMBER,
    BINDING_STREAM,
    HEADER_SIZE,
    parse_header,
    parse_runs,
)


class BlockReader:
    """Accepts only the next position of the partition and of each selected stream.

    The sequencer skips ignored streams, so partition positions alone would not reveal a gap. `wants` selects streams by
    name; other runs are not split into payloads. If `first` is None, reading starts at the sequencer's current end.
    """

    def __init__(self, partition: str, first: Position | None, wants: Callable[[str], bool] | None = None) -> None:
        self.partition = partition
        self.epoch = Epoch(0)
        self._wants = wants
        self.restart(first)

    def restart(self, first: Position | None) -> None:
        """Discard all positions and stream names, and continue at `first`."""
        self.next = first
        self._names: dict[int, str] = {}
        self._ends: dict[int, int] = {}
        self.ignored: dict[int, None] = {}
        """The numbers of the ignored streams bound in this epoch."""
        self._register_stream(BINDING_NUMBER, BINDING_STREAM)

    def on_subscribed(self, epoch: Epoch, start: Position, streams: Sequence[tuple[int, str, StreamEnd]]) -> None:
        """Apply the subscription reply: read from `start` in `epoch`, with the streams bound so far.

        Records on this connection belong to this epoch or to the surviving part of earlier ones. Whichever block is
        read, only the cut that ends this epoch can invalidate it.
        """
        self.epoch = epoch
        self.next = start
        self.ignored = {}
        for number, name, _ in streams:
            self._register_stream(number, name)

    def _register_stream(self, number: int, name: str) -> None:
        wanted = self._wants is None or self._wants(name)
        self._names[number] = name if wanted else ""
        if not wanted and number != BINDING_NUMBER:
            self.ignored[number] = None

    def skip_range(self, since: Position, end: Position) -> None:
        """Skip from `since` to `end`. Raises ReadGapError if `since` is beyond the next position."""
        assert self.next is not None
        if since > self.next:
            raise ReadGapError(f"{self.partition}: gap: skipped range starts at {since}, expected {self.next}")
        self.next = max(self.next, end)

    def read(self, data: bytes, since: Position, start: int = 0) -> list[ReadRun]:
        """Return the selected runs of the next block, `data[start:]`, skipping from `since` to its first position.

        Raises ReadGapError if the block or one of its runs is out of sequence.
        """
        header = parse_header(data, start)
        if since != self.next or since != header.first:
            self.skip_range(since, header.first)
        assert self.next is not None
        skip_below, names, ends = self.next, self._names, self._ends
        selected = []
        for run in parse_runs(data, start + HEADER_SIZE):
            number = run.stream
            name = names[number]
            if not name and number != BINDING_NUMBER:
                continue
            position, first, payloads = Position(header.first + run.offset), run.first, run.payloads()
            if position < skip_below:
                skip = min(skip_below - position, len(payloads))
                position, first, payloads = Position(position + skip), StreamPosition(first + skip), payloads[skip:]
            if number == BINDING_NUMBER:
                self._bind(payloads)
            if payloads and name:
                if first != ends.get(number, first):
                    raise ReadGapError(f"{self.partition} {name}: got position {first}, expected {ends[number]}")
                ends[number] = run.end
                selected.append(ReadRun(name, position, first, run.event_time, header.sequencing_time, payloads))
        self.next = Position(header.first + header.record_count)
        return selected

    def _bind(self, payloads: list[bytes]) -> None:
        for payload in payloads:
            binding = decode_binding(payload)
            if isinstance(binding, StreamBound):
                self._register_stream(binding.number, binding.name)
                self._ends[binding.number] = 0

    @property
    def end(self) -> End:
        """One more than the last position read or skipped."""
        return End(self.next or 0)
