"""Finds out from the stored log whether a matcher has accepted or rejected operator commands.

A rejected command has a reject on the tape, but an accepted command may leave nothing there. So a command counts as
accepted once the matcher has answered a later record. The heartbeat for a clock tick is such an answer. The search for
one command therefore reads only about one tick interval of the log, however long the history is and however quiet the
market.
"""

from collections import deque
from collections.abc import Iterable

from exchange.records.positions import Position
from exchange.records.trading import clock, trade_tape
from exchange.streams.api import History, HistoryRemovedError
from ordinal.admin.operator_peer import explain_rejection
from ordinal.api.admin_messages import CommandOutcome

_STREAMS = trade_tape.STREAM, clock.STREAM, clock.HEARTBEAT_STREAM
_NEAR_RECORDS = 1_000
"""The distance, in positions, within which a read continues to the next command instead of starting a new read.

A new read of a cluster's log is costly, because it must start at an index entry.
"""

Outcomes = dict[int, tuple[CommandOutcome, str]]
"""The outcome and any reason for a reject, by the position of the command."""


def find_outcomes(log: History, partition: str, positions: Iterable[Position]) -> Outcomes:
    """Return the outcomes of the commands at these positions of a symbol partition. Raises LogError."""
    remaining = deque(sorted(positions))
    outcomes: Outcomes = dict.fromkeys(remaining, ("waiting", ""))
    while remaining:
        try:
            _read_answers(log, partition, remaining, outcomes)
        except HistoryRemovedError:
            outcomes[remaining.popleft()] = "unknown", ""
    return outcomes


def _read_answers(log: History, partition: str, remaining: deque[Position], outcomes: Outcomes) -> None:
    """Find the outcomes of the first command in `remaining` and of those near it, and remove them from `remaining`."""
    tick_positions: dict[int, int] = {}  # each clock tick's position, by the number that its heartbeat repeats
    answered_end = 0  # the matcher has answered every record before this position
    for run in log.runs(partition, remaining[0], log.partitions[partition].end, _STREAMS.__contains__):
        if run.stream == clock.STREAM:
            tick_positions.update(enumerate(range(run.position, run.position + len(run.payloads)), run.first))
        elif run.stream == clock.HEARTBEAT_STREAM:
            answered_end = tick_positions.pop(clock.decode_heartbeat(run.payloads[-1]).tick, answered_end)
        else:
            for record in map(trade_tape.decode_tape, run.payloads):
                answered_end = record.cause
                if record.cause in outcomes and outcomes[record.cause][0] != "rejected":
                    # check every record of the command: an expiry can precede its reject
                    reason = explain_rejection(record)
                    outcomes[record.cause] = "rejected" if reason else "accepted", reason
        while remaining and remaining[0] < answered_end:
            if outcomes[position := remaining.popleft()][0] == "waiting":
                outcomes[position] = "accepted", ""
        if not remaining or remaining[0] > run.position + _NEAR_RECORDS:
            return
    remaining.clear()  # the log ends here, so those without an answer are still waiting
