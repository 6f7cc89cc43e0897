"""Warns when memory or a fixed limit is nearly used up, while the operator still has time to plan a restart."""

from collections.abc import Iterator, Mapping, Sequence

from exchange.ledger.limits import LedgerLimits
from exchange.records.ledger.names import SYSTEM_ACCOUNTS
from exchange.streams.limits import MEMBER_STREAMS
from exchange.telemetry.problems import Code, Finding
from exchange.telemetry.status import LedgerStatus
from ordinal.config.stream_capacity import describe_remedy

WARNING_PERCENT = 90
MEMORY_WARNING_PERCENT = 75
"""The share of the host's memory at which to warn.

It is low, because the child processes of checkpoints and queries need the rest.
"""


def check_capacity(
    ledgers: Sequence[LedgerStatus], limits: LedgerLimits, streams: Mapping[str, int]
) -> Iterator[Finding]:
    """Yield the check `capacity` if a limit is nearly reached.

    `streams` gives, for each partition, the number of streams that the participants and sessions can need.
    """
    usage = [
        (f"member_streams of partition {partition}", used, MEMBER_STREAMS, describe_remedy(partition))
        for partition, used in streams.items()
    ]
    if ledgers:
        ledger, remedy = max(ledgers, key=lambda it: it.position), "raise it, and restart the venue"
        usage += [
            ("limits.ledger_accounts", ledger.accounts - len(SYSTEM_ACCOUNTS), limits.ledger_accounts, remedy),
            ("limits.ledger_assets", ledger.assets, limits.ledger_assets, remedy),
            ("limits.ledger_functions", ledger.functions, limits.ledger_functions, remedy),
        ]
    reasons = [
        f"{name}: {used} of {allowed} are in use; {remedy}"
        for name, used, allowed, remedy in usage
        if 100 * used >= WARNING_PERCENT * allowed
    ]
    if reasons:
        yield Finding.from_fault("capacity", Code.CAPACITY_LOW, "; ".join(reasons))


def check_memory(resident_bytes: Mapping[str, int], host_bytes: int) -> Iterator[Finding]:
    """Yield the check `memory` if the processes use most of the host's memory. `resident_bytes` is by process."""
    used_bytes = sum(resident_bytes.values())
    if 100 * used_bytes >= MEMORY_WARNING_PERCENT * host_bytes:
        largest = max(resident_bytes, key=resident_bytes.__getitem__)
        reason = (
            f"the venue uses {used_bytes >> 20} of this host's {host_bytes >> 20} MiB, and process {largest} the most; "
            "add memory, or lower limits.remembered_order_days (docs/venue/capacity.md)"
        )
        yield Finding.from_fault("memory", Code.MEMORY_LOW, reason)
