"""Chooses where a backup of a running cluster ends in each log, so that it contains no effect without its cause.

The logs have different leaders, whose clocks may differ by more than the time from a cause to its effect. So the cut
cannot be chosen by time. It relies on order instead: a cause is committed before its effect is written (architecture,
rule 3). For example, suppose that the end of a user partition is read first, and the end of a symbol partition
afterwards. The symbol partition's end then includes the trade behind every report below the user partition's end. The
ends are therefore read in stages, against the flow of the records: journals and checkpoints first, orders last.

Some records flow the other way. The ledger grants budgets to the matchers, an operator's command leads to records in
any partition, and a session's claim on its journal leads to claims on its order streams. Such records are rare, and the
stages take only a few milliseconds. If one is stored during the stages, the cut is discarded and taken again.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass

from exchange.records.partitions import CLEARING, COMMAND, SESSION, STATE, PartitionKind
from exchange.streams.jetstream.messages import Append, Claim, NatsLogEntry

_STAGES = (SESSION, COMMAND), (STATE,), (PartitionKind.USER,), (CLEARING,), (PartitionKind.SYMBOL,)
READINGS = len(_STAGES) + 2
"""How many times the ends of all logs are read: once before the stages, once in each stage, and once afterwards."""

Readings = Sequence[Mapping[str, int]]
"""A list of readings, each with the last sequence number of every log. Successive readings do not overlap in time."""


def _find_reading(partition: str) -> int:
    """Return the index of the reading from which the cut takes a partition's end."""
    kind = PartitionKind.of(partition)
    return next(index for index, stage in enumerate(_STAGES, 1) if partition in stage or kind in stage)


def select_ends(readings: Readings) -> dict[str, int]:
    """Return the last sequence number of each log in the cut."""
    return {partition: readings[_find_reading(partition)][partition] for partition in readings[0]}


@dataclass(frozen=True, slots=True)
class Writers:
    """Functions that say who writes a stream. Each takes the partition and the stream's name.

    `is_operator` returns whether operator commands write the stream. `find_input` returns the input partition of the
    decoder that writes it, or None if no decoder does.
    """

    is_operator: Callable[[str, str], bool]
    find_input: Callable[[str, str], str | None]


def find_crossing(readings: Readings, entries: Iterable[NatsLogEntry], writers: Writers) -> str:
    """Check whether the cut may contain an effect without its cause. Return the offending stream, or "" if none.

    `entries` are the messages that the logs stored between the first reading and the last.
    """
    for entry in entries:
        if not isinstance(attempt := entry.attempt, Append | Claim):
            continue
        partition, stream, own = attempt.partition, attempt.stream, _find_reading(attempt.partition)
        if entry.sequence > readings[own][partition]:
            # The entry is outside the cut. If it is a claim on a journal or an operator's command, its effects in other
            # partitions may be inside the cut.
            crosses = partition == SESSION if isinstance(attempt, Claim) else writers.is_operator(partition, stream)
        # The entry is inside the cut. If its writer is a decoder that reads another partition, the entry's cause may be
        # outside the cut. The cause is surely inside only if the entry was already stored at the reading before the one
        # that fixed the source partition's end.
        elif (source := writers.find_input(partition, stream)) not in (None, partition):
            assert source is not None
            crosses = entry.sequence > readings[_find_reading(source) - 1][partition]
        else:
            crosses = False
        if crosses:
            return f"{partition} {stream}"
    return ""
