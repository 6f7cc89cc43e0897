"""The contract of a decoder: its methods, the parts of its state, and its declaration (architecture, decoders).

A snapshot consists of named parts. Append-only state, such as past trades, can be split into parts that never change
once they are full. Later snapshots refer to the stored copy of such a part. It is written again only in an occasional
full snapshot, so that retention can remove the old copy.

Hosting, access, config checks, audit and monitoring are derived from the declaration, a `DecoderSpec`.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from enum import Enum, auto
from fnmatch import fnmatchcase
from typing import NamedTuple, Protocol

from exchange.records.partitions import PartitionKind
from exchange.records.positions import Outputs
from exchange.runtime.times import UtcNs

ANY_SOURCE = "*"
"""Stands for every input partition of a decoder."""


class Part(NamedTuple):
    """One part of a snapshot, with a `name` that is unique within that snapshot.

    An `immutable` part has the same bytes in every later snapshot that contains it, even after a restore. `encode`
    computes the canonical bytes on demand. It may be called only until the decoder applies its next record.
    """

    name: str
    immutable: bool
    encode: Callable[[], bytes]


class Decoder(Protocol):
    """A deterministic function of its input partition (architecture, rule 1).

    It must not use a clock, randomness, files, the network, logging, floats or hash order. tests/laws checks these laws
    for every decoder:

    - Every replay gives the same output.
    - Restoring a snapshot and reading on gives the same result as never having stopped.
    - `snapshot(restore(s)) == s`.
    - An immutable part never changes.
    - No bytes depend on PYTHONHASHSEED.
    - `apply` never raises.
    """

    @property
    def kind(self) -> str:
        """The role's name: `matcher`, `partitioner`."""

    @property
    def version(self) -> str:
        """The declared version number; a projection appends `+` and a digest of its filter.

        Decoders of equal kind and version produce equal output and snapshot bytes (docs/internals/decoder-versions.md).
        """

    def reads(self, stream: str) -> bool:
        """Whether records of this stream are input. A decoder does not read its own output streams."""

    def apply(
        self,
        position: int,
        stream: str,
        stream_position: int,
        event_time: UtcNs,
        sequencing_time: UtcNs,
        payload: bytes,
    ) -> Outputs:
        """Apply one record and return all its output. Invalid input produces a reject record, never an exception.

        The arguments are the fields of a Record, passed separately so that the runner need not allocate one.
        """

    def reject_quarantined(
        self,
        position: int,
        stream: str,
        stream_position: int,
        event_time: UtcNs,
        sequencing_time: UtcNs,
        payload: bytes,
    ) -> Outputs:
        """Return the output for a quarantined record: usually only a reject to its sender.

        This is called instead of `apply`. It must not raise, so it should avoid any code that might fail on this
        record. It may change the state for only two reasons:

        - To record the reject, for example by counting it.
        - To stop using state that is wrong because the record was skipped. A matcher does this with a credit budget.
        """

    def snapshot(self) -> Iterator[Part]:
        """Yield the state as named parts, each with a canonical encoding."""

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Restore the state from all parts of a snapshot, keyed by name. Called only on a new decoder."""


class ReadLevel(Enum):
    """When a decoder reads a record: as soon as it is sequenced, or once it is durable."""

    SEQUENCED = auto()
    DURABLE = auto()


class SnapshotMode(Enum):
    """Where a snapshot is encoded. Forking avoids a long pause for a large state, but is slower for a small one."""

    FORKED = auto()
    IN_PROCESS = auto()


@dataclass(frozen=True, slots=True)
class OutputStreams:
    """Streams that a decoder writes.

    - `pattern` matches the streams' names. `{source}` stands for the name of the input partition, and `*` matches one
      part of a name between slashes.
    - `into` selects the target: all partitions of a kind, one partition by name, or None for the input partition.
    - An `optional` stream is empty in most venues, so the audit lists it only once it has records.
    """

    pattern: str
    into: PartitionKind | str | None = None
    optional: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class DecoderSpec:
    """One kind of decoder. A replica pair of it runs on each input partition, as the roles `KIND:PARTITION:TAG`."""

    kind: str
    factory: Callable[[str], Decoder]
    """Creates a decoder in its initial state, given the name of its input partition."""
    input: PartitionKind | str
    """The partitions on which the decoder runs: all partitions of a kind, or one partition by name."""
    outputs: tuple[OutputStreams, ...]
    read_level: ReadLevel = ReadLevel.DURABLE
    max_interval_ms: int | None = 0
    """The longest delivery interval for the input, in milliseconds: how long records may wait to form a batch.

    Keep 0 if an order waits for the output. With None, the interval is the venue's `delivery_interval_ms`.
    """
    snapshot_mode: SnapshotMode = SnapshotMode.IN_PROCESS
    required: bool = True
    """Whether a venue must run this decoder, provided that it has the decoder's input and output partitions.

    Health is `failed` while both replicas of a required decoder are down. The clearing decoders are an exception,
    because a market can trade without them.
    """

    def limit_interval(self, venue_interval_ms: int) -> int:
        """Return the delivery interval of the input in milliseconds, given the venue's `delivery_interval_ms`."""
        return venue_interval_ms if self.max_interval_ms is None else min(venue_interval_ms, self.max_interval_ms)

    def __post_init__(self) -> None:
        # A decoder that writes to another partition must read only durable input. Otherwise a crash could lose an input
        # record, while the output that it caused survived in the other partition (architecture, rule 3).
        if self.read_level is ReadLevel.SEQUENCED and self.writes_other_partitions:
            raise ValueError(f"{self.kind}: read_level is SEQUENCED, but it writes to another partition; use DURABLE")

    @property
    def writes_other_partitions(self) -> bool:
        """Whether any output may go to a partition other than the input."""
        return any(output.into is not None for output in self.outputs)

    def reads(self, partition: str) -> bool:
        """Return whether the decoder can run on `partition`."""
        return _selects(self.input, partition)

    def output_patterns(self, target: str, source: str = ANY_SOURCE) -> tuple[str, ...]:
        """Return the patterns of the streams that the decoder writes in partition `target` when it reads `source`."""
        own = self.input if source == ANY_SOURCE else source
        return tuple(
            output.pattern.format(source=source) for output in self.outputs if _selects(output.into or own, target)
        )

    def writes(self, target: str, stream: str, source: str = ANY_SOURCE) -> bool:
        """Return whether the decoder writes `stream` in partition `target` when it reads partition `source`."""
        return any(
            stream.count("/") == pattern.count("/") and fnmatchcase(stream, pattern)
            for pattern in self.output_patterns(target, source)
        )


def _selects(selector: PartitionKind | str, partition: str) -> bool:
    return selector in (partition, PartitionKind.of(partition))
