"""Records of a symbol partition's `moved-orders` stream: the ClOrdIDs that an instrument brings from another partition.

The operator writes them before the instrument is listed, so that an order that is resent after a move is a duplicate.
Unlike `refdata`, the stream is subject to retention.
"""

from collections.abc import Callable

import msgspec

from ordinal.exchange.records.codec import Payload
from ordinal.exchange.records.kinds import Kind

STREAM = "moved-orders"


class ClOrdIdsMoved(Payload, frozen=True, tag=Kind.CL_ORD_IDS_MOVED.value):
    """ClOrdIDs that a participant used in the partition `source`.

    `orders` identify orders in the instrument `symbol`. `others` identify no known order, such as rejected requests.
    """

    symbol: str
    source: str
    participant: str
    orders: tuple[str, ...]
    others: tuple[str, ...]


decode_moved_orders: Callable[[bytes], ClOrdIdsMoved] = msgspec.msgpack.Decoder(ClOrdIdsMoved).decode
"""Decode and validate a record of the stream. Raises one of DECODE_ERRORS if it is malformed."""
