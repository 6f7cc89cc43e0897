"""Finds out from the stored log what a matcher has made of operator commands.

A reject is on the tape, but an accepted command may leave nothing there. It counts as accepted once the matcher has
answered a later record, if only with the heartbeat for a clock tick. The read for a command therefore ends within
about a tick of the answer, however long the history is and however quiet the market.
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
"""A read goes on to a command that is this near, because a new read of a cluster's log starts at an index entry."""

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
    """Move the first command, and those near it, from `remaining` to `outcomes`."""
    tick_positions: dict[int, int] = {}  # by the tick's number, which its heartbeat repeats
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
                    reason = explain_rejection(record)  # an expiry that was due can precede a reject
                    outcomes[record.cause] = "rejected" if reason else "accepted", reason
        while remaining and remaining[0] < answered_end:
            if outcomes[position := remaining.popleft()][0] == "waiting":
                outcomes[position] = "accepted", ""
        if not remaining or remaining[0] > run.position + _NEAR_RECORDS:
            return
    remaining.clear()  # the log ends here, so those without an answer are still waiting
