"""What the operator has decided about the decoders of one kind on one partition."""

from collections.abc import Iterable
from typing import NamedTuple

from exchange.records.codec import decode
from exchange.records.kinds import Kind
from exchange.records.partitions import COMMAND
from exchange.records.platform.decoder_commands import STREAM, DecoderActivated, DecoderSuspended, PositionQuarantined
from exchange.records.positions import End
from exchange.streams.local.storage.log_reader import RecordLog

Decision = PositionQuarantined | DecoderActivated | DecoderSuspended

_CLASSES: dict[int, type[Decision]] = {
    Kind.POSITION_QUARANTINED: PositionQuarantined,
    Kind.DECODER_ACTIVATED: DecoderActivated,
    Kind.DECODER_SUSPENDED: DecoderSuspended,
}


class Stretch(NamedTuple):
    """From input position `first` on, up to the next stretch, the output is what `version` makes of it."""

    first: End
    version: str
    source_digest: str


class Decisions(NamedTuple):
    """The decisions that decoders of one kind obey on one partition."""

    quarantined: frozenset[int] = frozenset()
    """Positions of the input that are rejected unread."""
    stretches: tuple[Stretch, ...] = ()
    suspended: bool = False

    @property
    def since(self) -> End:
        """Where the last stretch begins."""
        return self.stretches[-1].first if self.stretches else End(0)

    @property
    def version(self) -> str | None:
        """The version that is active; None when none is."""
        return self.stretches[-1].version if self.stretches and not self.suspended else None

    def version_at(self, position: int) -> str | None:
        """Return the version that processed an input position, or None if none had been activated by then."""
        return next((stretch.version for stretch in reversed(self.stretches) if stretch.first <= position), None)


UNDECIDED = Decisions()


def decode_decision(payload: bytes) -> Decision:
    """A record of the command partition's `operator` stream.

    KeyError for a kind that this version does not know: what it may not do cannot be guessed.
    """
    fields = decode(payload)
    return _CLASSES[fields[0]](*fields)


def decisions_about(kind: str, partition: str, decided: Iterable[Decision]) -> Decisions:
    """Those of all decisions, in their order, that are about one kind of decoder and one partition."""
    quarantined: set[int] = set()
    stretches: list[Stretch] = []
    suspended = False
    for decision in decided:
        if (decision.decoder, decision.partition) != (kind, partition):
            continue
        if isinstance(decision, PositionQuarantined):
            quarantined.add(decision.position)
        elif isinstance(decision, DecoderSuspended):
            suspended = True
        else:
            suspended = False
            if not stretches or stretches[-1].version != decision.version:
                stretches.append(Stretch(End(decision.position), decision.version, decision.source_digest))
    return Decisions(frozenset(quarantined), tuple(stretches), suspended)


def logged_decisions(log: RecordLog, kind: str, partition: str) -> Decisions:
    """What a log says of them: tools obey them as copies do."""
    payloads = (record.payload for record in log.stream_records(COMMAND, STREAM))
    return decisions_about(kind, partition, map(decode_decision, payloads))
