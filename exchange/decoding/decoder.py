"""The contract of a decoder (architecture, decoders)."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Protocol

from exchange.decoding.snapshot import Part
from exchange.records.record import Draft, Outputs, Record


class Decoder(Protocol):
    """A deterministic function of its input partition (architecture, rule 1).

    No clock, randomness, file, network, logging, float or hash order.

    The laws, tested once for all decoders in tests/laws: equal replay; restoring at k and reading the rest equals
    never stopping; `snapshot(restore(s)) == s`; a lasting part never changes; equal bytes under different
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

    def apply(self, record: Record) -> Sequence[Draft]:
        """The whole consequence of one record. Total: a bad input gives a rejection record, never an exception."""

    def outputs(
        self, position: int, stream: str, stream_position: int, event_time: int, sequencing_time: int, payload: bytes
    ) -> Outputs:
        """What `apply` gives, from a record's fields: for the runner, which makes no Record and no Draft per record.

        A payload with where it goes. `apply` is this with names, and nothing else.
        """

    def reject_quarantined(
        self, position: int, stream: str, stream_position: int, event_time: int, sequencing_time: int, payload: bytes
    ) -> Outputs:
        """The whole consequence of a quarantined record: who asked is answered, and nothing else happens.

        Called instead of `outputs`. Changes no state, never raises, and goes through as little of the code that the
        record may crash as an answer needs.
        """

    def snapshot(self) -> Iterator[Part]:
        """The state as named parts, each of canonical bytes."""

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Take the state of a snapshot: every part of it, by name. Called on a fresh decoder only."""
