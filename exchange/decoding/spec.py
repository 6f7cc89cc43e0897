"""The declaration of a decoder kind, from which hosting, access, config checks, audit and monitoring are derived."""

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum, auto
from fnmatch import fnmatchcase

from ordinal.exchange.decoding.decoder import Decoder
from ordinal.exchange.records.partitions import PartitionKind

ANY_SOURCE = "*"
"""Stands for every input partition of a decoder."""


class ReadLevel(Enum):
    """When a decoder reads a record: as soon as it is sequenced, or once it is settled."""

    SEQUENCED = auto()
    SETTLED = auto()


class SnapshotMode(Enum):
    """Where a snapshot is encoded. Forking avoids a long pause for a large state, but is slower for a small one."""

    FORKED = auto()
    IN_PROCESS = auto()


@dataclass(frozen=True, slots=True)
class OutputStreams:
    """Streams that a decoder writes.

    In `pattern`, `{source}` is the name of the input partition and `*` matches one part of a name between slashes.
    `into` is every partition of a kind, one partition by name, or None for the input partition. An `optional` stream
    is empty in most venues, so the audit lists it only once it has records.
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
    """Every partition of a kind, or one partition by name."""
    outputs: tuple[OutputStreams, ...]
    start_order: int
    """Decoders start in ascending order and stop in descending order. Clocks have the order 0."""
    read_level: ReadLevel = ReadLevel.SETTLED
    batched: bool = False
    """Whether input arrives once per `delivery_interval_ms`. Set it unless a client waits for the output."""
    snapshot_mode: SnapshotMode = SnapshotMode.IN_PROCESS
    required: bool = True
    """Whether a venue with its input and output partitions must run it.

    Health is `failed` while a required pair is down, except that a market can trade without clearing.
    """

    def __post_init__(self) -> None:
        # A new epoch may discard unsettled input, but not its effects in another partition (architecture, rule 3).
        if self.read_level is ReadLevel.SEQUENCED and self.writes_other_partitions:
            raise ValueError(f"{self.kind}: read_level is SEQUENCED, but it writes to another partition; use SETTLED")

    @property
    def writes_other_partitions(self) -> bool:
        """Whether any output may go to a partition other than the input."""
        return any(output.into is not None for output in self.outputs)

    def reads(self, partition: str) -> bool:
        """Return whether the decoder can run on `partition`."""
        return _selects(self.input, partition)

    def output_patterns(self, target: str, source: str = ANY_SOURCE) -> tuple[str, ...]:
        """Return the patterns of the streams in partition `target` that the pair on partition `source` writes."""
        own = self.input if source == ANY_SOURCE else source
        return tuple(
            output.pattern.format(source=source) for output in self.outputs if _selects(output.into or own, target)
        )

    def writes(self, target: str, stream: str, source: str = ANY_SOURCE) -> bool:
        """Return whether the pair on partition `source` writes `stream` in partition `target`."""
        return any(
            stream.count("/") == pattern.count("/") and fnmatchcase(stream, pattern)
            for pattern in self.output_patterns(target, source)
        )


def _selects(selector: PartitionKind | str, partition: str) -> bool:
    return selector in (partition, PartitionKind.of(partition))
