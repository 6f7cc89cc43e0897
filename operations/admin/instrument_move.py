"""Moves an instrument to another symbol partition, or lists a delisted one again (docs/decisions/0079)."""

import asyncio
from collections.abc import Iterable, Iterator
from pathlib import Path

from msgspec import structs

from exchange.records.codec import MAX_PAYLOAD_BYTES, encode
from exchange.records.positions import Position
from exchange.records.trading import moved_orders, reference_data
from exchange.records.trading.listings import Listings
from exchange.records.trading.moved_orders import ClOrdIdsMoved
from exchange.records.trading.reference_data import (
    InstrumentDelisted,
    InstrumentRelisted,
    Listing,
    ListingUpdate,
    decode_reference_data,
)
from exchange.records.trading.trade_tape import TradingPhase
from operations.admin.operator_peer import OperatorPeer
from operations.audit.matcher_replay import replay_matcher
from operations.config.venue import Venue
from operations.errors import CheckFailedError
from operations.history.venue_log import observer_config, read_log

_RECORD_BYTES = MAX_PAYLOAD_BYTES // 2
"""The size of the ClOrdIDs in one record. The rest of a payload is left for the names and the last ClOrdID."""
_STRING_HEADER_BYTES = 3
_BATCH_RECORDS = 8
"""Records that are published at a time, so that the matcher handles orders in between."""


async def move_instrument(
    venue: Venue, data_dir: Path, peer: OperatorPeer, partition: str, listing: Listing
) -> list[tuple[str, Position]]:
    """List an instrument halted in `partition`, with the settings, author and reason of `listing`.

    The instrument is first delisted from any other partition, and the ClOrdIDs of its orders are carried over. Repeat
    the call to complete an interrupted move. Returns the partition and position of each `refdata` record published.

    The caller must have opened `refdata` in every symbol partition, checked that the instrument is halted or delisted,
    and published its assets and the participants of `partition`. Raises CheckFailedError if a step is not confirmed.
    """
    symbol, published = listing.symbol, list[tuple[str, Position]]()
    listings = {
        name: Listings(map(decode_reference_data, await peer.read(name, reference_data.STREAM)))
        for name in venue.symbol_partitions
    }
    if symbol in listings[partition].listed:
        return published
    sources = [name for name, each in listings.items() if name != partition and symbol in each.latest]
    for source in sources:
        if symbol in listings[source].listed:
            delisting = InstrumentDelisted(symbol, listing.who, listing.why, partition)
            published.append(await _publish_update(peer, source, delisting))
    await peer.open(partition, moved_orders.STREAM)
    for source in sources:
        payloads = await asyncio.to_thread(_read_cl_ord_ids, venue, data_dir, source, symbol)
        for first in range(0, len(payloads), _BATCH_RECORDS):
            await peer.publish(partition, moved_orders.STREAM, payloads[first : first + _BATCH_RECORDS])
    published.append(await _publish_update(peer, partition, InstrumentRelisted(*structs.astuple(listing))))
    return published


async def _publish_update(peer: OperatorPeer, partition: str, update: ListingUpdate) -> tuple[str, Position]:
    confirmation = await peer.publish(partition, reference_data.STREAM, [encode(update)], await_matcher=True)
    return partition, confirmation.positions[0]


def _read_cl_ord_ids(venue: Venue, data_dir: Path, source: str, symbol: str) -> list[bytes]:
    """Return the records with the ClOrdIDs that the matcher of `source` remembers for a delisted instrument."""
    log = read_log(observer_config(venue, data_dir))
    matcher = replay_matcher(log, source, log.partitions[source].end, lambda *_: None)
    instrument = matcher.instruments.get(symbol)
    if instrument is None or instrument.phase is not TradingPhase.DELISTED:
        raise CheckFailedError(f"{source}: its log does not show the delisting of {symbol} yet; repeat the command")
    return [encode(part) for record in matcher.export_cl_ord_ids(symbol) for part in split_record(record)]


def split_record(record: ClOrdIdsMoved) -> Iterator[ClOrdIdsMoved]:
    """Split a record of any size into records that fit in a payload."""
    for orders in _split_ids(record.orders):
        yield structs.replace(record, orders=orders, others=())
    for others in _split_ids(record.others):
        yield structs.replace(record, orders=(), others=others)


def _split_ids(cl_ord_ids: Iterable[str]) -> Iterator[tuple[str, ...]]:
    part: list[str] = []
    size = 0
    for cl_ord_id in cl_ord_ids:
        part.append(cl_ord_id)
        size += len(cl_ord_id.encode()) + _STRING_HEADER_BYTES
        if size >= _RECORD_BYTES:
            yield tuple(part)
            part, size = [], 0
    if part:
        yield tuple(part)
