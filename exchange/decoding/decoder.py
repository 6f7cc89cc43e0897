"""The contract of a decoder, and the named parts in which it gives its state (architecture, decoders).

Much of a state may be append-only. It is split into parts that never change once full, so each is encoded and published
once and later snapshots refer to it.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple, Protocol

from ordinal.exchange.records.positions import Outputs


class Part(NamedTuple):
    """One part of a snapshot.

    `name` is unique within the snapshot. An `immutable` part has the same bytes in every snapshot of the same history
    that contains it, even after a restore. `encode` computes the canonical bytes on demand, and is valid until the
    decoder applies its next record.
    """

    name: str
    immutable: bool
    encode: Callable[[], bytes]


class Decoder(Protocol):
    """A deterministic function of its input partition (architecture, rule 1).

    It must not use a clock, randomness, files, the network, logging, floats or hash order.

    tests/laws checks these laws for every decoder: replays give equal output; restoring at k and reading the rest
    equals never stopping; `snapshot(restore(s)) == s`; an immutable part never changes; bytes do not depend on
    PYTHONHASHSEED; `apply` never raises.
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
        self, position: int, stream: str, stream_position: int, event_time: int, sequencing_time: int, payload: bytes
    ) -> Outputs:
        """Apply one record and return all its output. Invalid input produces a reject record, never an exception.

        The arguments are the fields of a Record, passed separately so that the runner need not allocate one.
        """

    def reject_quarantined(
        self, position: int, stream: str, stream_position: int, event_time: int, sequencing_time: int, payload: bytes
    ) -> Outputs:
        """Return the output for a quarantined record: a reject to its sender, and nothing else.

        Called instead of `apply`. It must not raise, and should run as little as possible of the code that the record
        may crash. It may change state only to record the reject, such as by counting it.
        """

    def snapshot(self) -> Iterator[Part]:
        """Yield the state as named parts, each with a canonical encoding."""

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Restore the state from all parts of a snapshot, keyed by name. Called only on a new decoder."""
