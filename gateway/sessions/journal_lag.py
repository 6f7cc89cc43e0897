"""Decides what a session must pause while its journal lags. Sans-I/O.

Two levels rise while the journal is behind, and each has a limit:

- The output that waits for its journal records uses memory. Above `outbound_bytes`, the input pauses, or else the
  replies to it would accumulate. Reports pause too. Other members cause them, and must not be able to keep the level
  high, because the paused input may have a cancel.
- The outbound sequence numbers that are not durable must stay within `unsettled_seq_nums`, because a failover skips
  only that many. Reports pause above half of the limit, as they can wait in the log. The input pauses above four
  fifths, as each reply consumes a number. The rest is reserved for work in progress and for heartbeats.

These levels only start a pause. It ends at a lower one, so that a session does not pause again with its next message:
once the output is below `find_resume_bytes`, or once the numbers that are not durable are back within `find_max_lag`.
"""

from typing import NamedTuple

from gateway.limits import GatewayLimits


class Pauses(NamedTuple):
    """The pauses that must start, unless they have already."""

    reports: bool
    input_until_journalled: bool
    input_until_durable: bool


def find_max_lag(limits: GatewayLimits) -> int:
    """Return how far the output may run ahead of its durable journal records before reports wait."""
    return limits.unsettled_seq_nums // 2


def find_max_ahead(limits: GatewayLimits) -> int:
    """Return how far market data may run ahead of its durable journal records, in sequence numbers."""
    return find_max_lag(limits) // 2


def find_resume_bytes(limits: GatewayLimits) -> int:
    """Return the size of the waiting output below which input and reports continue."""
    return max(1, limits.outbound_bytes // 2)


def find_pauses(held_bytes: int, not_durable: int, is_established: bool, limits: GatewayLimits) -> Pauses:
    """Return the pauses for the output that waits for the journal, and the count of numbers not yet durable."""
    is_full = held_bytes > limits.outbound_bytes
    return Pauses(
        reports=is_full or not_durable > find_max_lag(limits),
        input_until_journalled=is_full,
        input_until_durable=is_established and not_durable * 5 > limits.unsettled_seq_nums * 4,
    )
