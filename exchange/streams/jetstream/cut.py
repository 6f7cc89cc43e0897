"""Chooses where a backup ends in each log of a trading cluster, so that it has no effect without its cause.

The logs have different leaders, whose clocks may differ by more than the time from a cause to its effect. The cut
therefore uses no clock. A cause is committed before its effect is written (architecture, rule 3). So if the end of the
effect's log is read first, and that of the cause's log afterwards, the second includes the cause of everything below
the first. The ends are read in stages, against the flow of the records: journals and checkpoints first, orders last.

Some records flow the other way. The ledger grants budgets to the matchers, an operator's command leads to records in
any partition, and a session's claim on its journal leads to claims on its order streams. These are rare compared with
the few milliseconds that the stages take. If one was stored meanwhile, the cut is discarded and taken again.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass

from exchange.records.partitions import CLEARING, COMMAND, SESSION, STATE, PartitionKind
from exchange.streams.jetstream.messages import Append, Claim, NatsLogEntry

_STAGES = (SESSION, COMMAND), (STATE,), (PartitionKind.USER,), (CLEARING,), (PartitionKind.SYMBOL,)
READINGS = len(_STAGES) + 2
"""The number of times that all ends are read: before the stages, once for each, and after them."""

Readings = Sequence[Mapping[str, int]]
"""The last sequence number of every log at each reading. A reading begins after the one before has ended."""


def _find_reading(partition: str) -> int:
    """Return the index of the reading that gives a partition's end."""
    kind = PartitionKind.of(partition)
    return next(index for index, stage in enumerate(_STAGES, 1) if partition in stage or kind in stage)


def select_ends(readings: Readings) -> dict[str, int]:
    """Return the last sequence number of each log in the cut."""
    return {partition: readings[_find_reading(partition)][partition] for partition in readings[0]}


@dataclass(frozen=True, slots=True)
class Writers:
    """Says who writes a stream, given its partition and its name. `find_input` returns a decoder's input partition."""

    is_operator: Callable[[str, str], bool]
    find_input: Callable[[str, str], str | None]


def find_crossing(readings: Readings, entries: Iterable[NatsLogEntry], writers: Writers) -> str:
    """Name a stream whose entry may separate an effect from its cause, or return "" if the cut is consistent.

    `entries` are those of any logs from the first reading to the last.
    """
    for entry in entries:
        if not isinstance(attempt := entry.attempt, Append | Claim):
            continue
        partition, stream, own = attempt.partition, attempt.stream, _find_reading(attempt.partition)
        if entry.sequence > readings[own][partition]:  # a cause that the cut lacks
            crosses = partition == SESSION if isinstance(attempt, Claim) else writers.is_operator(partition, stream)
        elif (source := writers.find_input(partition, stream)) not in (None, partition):  # an effect that it has
            assert source is not None
            crosses = entry.sequence > readings[_find_reading(source) - 1][partition]
        else:
            crosses = False
        if crosses:
            return f"{partition} {stream}"
    return ""
