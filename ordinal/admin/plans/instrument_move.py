"""Copies an instrument's used ClOrdIDs, net positions and last price to its new partition.

Each partition detects duplicate ClOrdIDs on its own. The new one must get them before it lists the instrument, or a
resent order could execute twice. It needs the net positions and the last price to check new orders against them.
"""

from collections.abc import Iterable

from exchange.records.trading import moved_orders
from ordinal.admin.operator_peer import OperatorPeer
from ordinal.admin.queries.log_queries import LogQueries
from ordinal.admin.queries.replays import ExportInstruments

_BATCH_RECORDS = 8
"""The number of records that are published at a time, so that the matcher can handle orders between the batches."""


async def carry_instruments(
    peer: OperatorPeer,
    queries: LogQueries,
    symbols: list[str],
    sources: Iterable[str],
    target: str,
    has_cl_ord_ids: bool,
) -> None:
    """Copy some instruments' net positions and last prices from `sources` to `target`, and wait until durable.

    With `has_cl_ord_ids`, the used ClOrdIDs are copied too. Call this after the sources have delisted an instrument,
    and before `target` lists it. `target` must already have all participants.

    Repeating it is harmless. Raises UnreachableError or CheckFailedError if a partition does not respond.
    """
    await peer.open(target, moved_orders.STREAM)
    for source in sources:
        payloads = await queries.run(
            ExportInstruments(source, await peer.partition_end(source), symbols, has_cl_ord_ids)
        )
        for first in range(0, len(payloads), _BATCH_RECORDS):
            await peer.publish(target, moved_orders.STREAM, payloads[first : first + _BATCH_RECORDS])
