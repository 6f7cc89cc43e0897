"""Records of a symbol partition's `moved-orders` stream: what an instrument brings from another partition.

The operator writes them before the instrument is listed, so that an order that is resent after a move is a duplicate,
and so that the first new order is checked against its participant's position.
Unlike `refdata`, the stream is subject to retention.
"""

from collections.abc import Callable

import msgspec

from exchange.records.amounts import WideAmount
from exchange.records.codec import Payload
from exchange.records.kinds import Kind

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


class PositionsMoved(Payload, frozen=True, tag=Kind.POSITIONS_MOVED.value):
    """For some participants, the exact quantity of `symbol` that each has bought minus sold in the partition `source`.

    A quantity replaces any that an earlier record had for the same source and participant. `is_complete` is false if
    `source` had the instrument before the rules of release 1.1, whose earlier trades it has not counted.
    """

    symbol: str
    source: str
    quantities: dict[str, WideAmount]
    is_complete: bool = True


MovedRecord = ClOrdIdsMoved | PositionsMoved

decode_moved_orders: Callable[[bytes], MovedRecord] = msgspec.msgpack.Decoder(MovedRecord).decode
"""Decode and validate a record of the stream. Raises one of DECODE_ERRORS if it is malformed."""
