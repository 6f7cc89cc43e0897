"""Decides what a session must pause while its journal lags. Sans-I/O.

Two quantities grow while the journal is behind, and each has a limit:

- The bytes of output that wait for their journal records. They use memory. Above `outbound_bytes`, the input pauses, so
  that no further replies accumulate. Reports pause too. Otherwise other members' trades could keep the buffer full, and
  so block a cancel that waits in the paused input.
- The outbound sequence numbers that are not durable yet. Their count must stay within `unsettled_seq_nums`, because a
  failover skips only that many. Above half of the limit, reports pause, as they can wait in the log. Above four fifths,
  the input pauses too, as each reply uses a number. The last fifth is reserved for work in progress and for heartbeats.

The input resumes at a lower threshold than it pauses at, so that the next message does not pause it again. The waiting
output must fall below `find_resume_bytes`. The count of sequence numbers must fall to `find_max_lag`.
"""

from typing import NamedTuple

from gateway.limits import GatewayLimits


class Pauses(NamedTuple):
    """The pauses that the journal's lag requires. Some may be in effect already."""

    reports: bool
    input_until_journalled: bool
    input_until_durable: bool


def find_max_lag(limits: GatewayLimits) -> int:
    """Return how many outbound sequence numbers may wait to become durable before reports pause."""
    return limits.unsettled_seq_nums // 2


def find_max_ahead(limits: GatewayLimits) -> int:
    """Return by how many sequence numbers a market data session may send ahead of its durable journal."""
    return find_max_lag(limits) // 2


def find_resume_bytes(limits: GatewayLimits) -> int:
    """Return the threshold, in bytes of output that waits for the journal, below which input and reports resume."""
    return max(1, limits.outbound_bytes // 2)


def find_pauses(held_bytes: int, not_durable: int, is_established: bool, limits: GatewayLimits) -> Pauses:
    """Return the pauses that a session needs.

    `held_bytes` is the size of the output that waits for the journal. `not_durable` is the count of outbound sequence
    numbers that are not durable yet.
    """
    is_full = held_bytes > limits.outbound_bytes
    return Pauses(
        reports=is_full or not_durable > find_max_lag(limits),
        input_until_journalled=is_full,
        input_until_durable=is_established and not_durable * 5 > limits.unsettled_seq_nums * 4,
    )
