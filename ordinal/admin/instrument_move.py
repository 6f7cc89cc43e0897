"""Carries an instrument's ClOrdIDs to its new partition, so that no resent order executes twice (decision 79)."""

from collections.abc import Iterable

from ordinal.admin.log_queries import LogQueries
from ordinal.admin.operator_peer import OperatorPeer
from ordinal.admin.replays import ExportClOrdIds
from ordinal.exchange.records.trading import moved_orders

_BATCH_RECORDS = 8
"""Records that are published at a time, so that the matcher handles orders in between."""


async def carry_cl_ord_ids(
    peer: OperatorPeer, queries: LogQueries, symbol: str, sources: Iterable[str], target: str
) -> None:
    """Publish to `target` the ClOrdIDs that the partitions `sources` remember for a symbol, and wait until they settle.

    Call this after the instrument is delisted and before it is listed in `target`, which must have all participants.
    Repeating it is harmless. Raises UnreachableError or CheckFailedError if a partition does not respond.
    """
    await peer.open(target, moved_orders.STREAM)
    for source in sources:
        payloads = await queries.run(ExportClOrdIds(source, await peer.partition_end(source), symbol))
        for first in range(0, len(payloads), _BATCH_RECORDS):
            await peer.publish(target, moved_orders.STREAM, payloads[first : first + _BATCH_RECORDS])
