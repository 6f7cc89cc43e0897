"""Chooses where a backup of a running cluster ends in each log, so that it includes the cause of every effect.

These end points are the backup's *cut*. The cut cannot be chosen by time, because the logs have different leaders. The
leaders' clocks may differ by more than the time from a cause to its effect.

The cut relies on order instead: a cause is committed before its effect is written (architecture, rule 3). For example,
suppose that the end of a user partition is read first, and the end of a symbol partition afterwards. For every report
that the cut includes, it then also includes the trade that caused the report. So the ends are read in stages, effects
before causes: journals and checkpoints first, orders last.

For some records, that order is wrong: the cause is in an earlier stage than the effect. The ledger grants budgets to
the matchers, an operator's command leads to records in any partition, and a session's claim on its journal leads to
claims on its order streams. If such a record is stored during the stages, the cut might include an effect without its
cause. `find_crossing` detects that risk, and the cut is then discarded and taken again. Such records are rare, and the
stages take only a few milliseconds.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass

from exchange.records.partitions import CLEARING, COMMAND, SESSION, STATE, PartitionKind
from exchange.streams.jetstream.messages import Append, Claim, NatsLogEntry

_STAGES = (SESSION, COMMAND), (STATE,), (PartitionKind.USER,), (CLEARING,), (PartitionKind.SYMBOL,)
READINGS = len(_STAGES) + 2
"""How many times a backup reads the ends of all logs: once for each of `_STAGES`, plus once before and once after."""

Readings = Sequence[Mapping[str, int]]
"""The ends of all logs, read several times in a row. Each reading maps a partition to its last sequence number.

A reading starts only after the previous reading has finished.
"""


def _find_reading(partition: str) -> int:
    """Return the index, in `Readings`, of the reading that decides where `partition` ends in the backup."""
    kind = PartitionKind.of(partition)
    return next(index for index, stage in enumerate(_STAGES, 1) if partition in stage or kind in stage)


def select_ends(readings: Readings) -> dict[str, int]:
    """Return, for each partition, the sequence number of the last message that the backup includes."""
    return {partition: readings[_find_reading(partition)][partition] for partition in readings[0]}


@dataclass(frozen=True, slots=True)
class Writers:
    """Two functions that tell who writes a stream. Each takes a partition and a stream name.

    - `is_operator` returns whether the stream is written by operator commands.
    - `find_input` applies to a stream that a decoder writes, and returns the partition that the decoder reads. For any
      other stream, it returns None.
    """

    is_operator: Callable[[str, str], bool]
    find_input: Callable[[str, str], str | None]


def find_crossing(readings: Readings, entries: Iterable[NatsLogEntry], writers: Writers) -> str:
    """Check whether the backup might include an effect without its cause.

    If it might, return the partition and the name of the first offending stream, as text. Otherwise return "".

    `readings` has the ends of all logs, read several times in a row. `entries` are the messages that the logs stored
    between the first reading and the last.
    """
    for entry in entries:
        if not isinstance(attempt := entry.attempt, Append | Claim):
            continue
        partition, stream, own = attempt.partition, attempt.stream, _find_reading(attempt.partition)
        if entry.sequence > readings[own][partition]:
            # The backup excludes this entry, so check whether it might include the entry's effects. That is possible
            # for a claim on a session journal and for an operator's command. Both can cause records in other
            # partitions, whose ends may have been read later.
            crosses = partition == SESSION if isinstance(attempt, Claim) else writers.is_operator(partition, stream)
        # The backup includes this entry, so check whether the backup might exclude the entry's cause. If a decoder
        # wrote the entry, the cause is in that decoder's input partition, `source`. Take the reading just before the
        # one that decides where `source` ends. If it already included the entry, the backup surely includes the cause,
        # because a cause is stored before its effect.
        elif (source := writers.find_input(partition, stream)) not in (None, partition):
            assert source is not None
            crosses = entry.sequence > readings[_find_reading(source) - 1][partition]
        else:
            crosses = False
        if crosses:
            return f"{partition} {stream}"
    return ""
