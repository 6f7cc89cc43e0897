"""Carries an instrument's ClOrdIDs and positions to its new partition.

No resent order then executes twice, and new orders are checked against the positions that their participants have.

Each partition detects duplicate ClOrdIDs on its own, so the new one must have them before it lists the instrument.
"""

from collections.abc import Iterable

from exchange.records.trading import moved_orders
from ordinal.admin.operator_peer import OperatorPeer
from ordinal.admin.queries.log_queries import LogQueries
from ordinal.admin.queries.replays import ExportInstruments

_BATCH_RECORDS = 8
"""Records that are published at a time, so that the matcher handles orders in between."""


async def carry_instruments(
    peer: OperatorPeer,
    queries: LogQueries,
    symbols: list[str],
    sources: Iterable[str],
    target: str,
    has_cl_ord_ids: bool,
) -> None:
    """Publish to `target` what the partitions `sources` remember of some instruments, and wait until it is durable.

    Call this after an instrument is delisted and before it is listed in `target`, which must have all participants.
    Repeating it is harmless. Raises UnreachableError or CheckFailedError if a partition does not respond.
    """
    await peer.open(target, moved_orders.STREAM)
    for source in sources:
        payloads = await queries.run(
            ExportInstruments(source, await peer.partition_end(source), symbols, has_cl_ord_ids)
        )
        for first in range(0, len(payloads), _BATCH_RECORDS):
            await peer.publish(target, moved_orders.STREAM, payloads[first : first + _BATCH_RECORDS])
