"""Records of a symbol partition's `moved-orders` stream: the history of an instrument that moves to this partition.

The operator service writes them before it lists the instrument here. The matcher needs the old ClOrdIDs to detect
duplicates, because a member may resend an order after the move. The matcher also needs the old net positions and the
last price, because the checks of a new order depend on them.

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

    `orders` has the ClOrdIDs of orders in the instrument `symbol`. It also has those of the orders that an earlier move
    brought to `source`, because their instrument is not known. `others` has the ClOrdIDs that belong to no known order,
    such as those of rejected requests.
    """

    symbol: str
    source: str
    participant: str
    orders: tuple[str, ...]
    others: tuple[str, ...]


class PositionsMoved(Payload, frozen=True, tag=Kind.POSITIONS_MOVED.value):
    """The net positions in `symbol` that participants have built up in the partition `source`.

    `quantities` gives, by participant, the quantity bought minus the quantity sold in `source`. The quantities are
    *exact amounts*: integers in units of 10**-36. One record need not list every participant. Each quantity replaces
    any earlier one for the same source and participant.

    `is_complete` is false if the instrument was listed in `source` while the rules of release 1.0 applied. Matchers did
    not count positions under those rules, so the trades of that time are missing from the quantities.
    """

    symbol: str
    source: str
    quantities: dict[str, WideAmount]
    is_complete: bool = True


class LastPriceMoved(Payload, frozen=True, tag=Kind.LAST_PRICE_MOVED.value):
    """The prices with which `symbol` has left another partition, as exact amounts: integers in units of 10**-36.

    `price` is that of the last trade that stands, or nil. `reference_price` is the operator's, or nil, and
    `awaits_trade` says whether that still takes precedence. `assets` are the base and the quote asset.

    `departures` counts how often the instrument had left any partition by then. The record with the highest count
    applies, and of several such records, the latest.
    """

    symbol: str
    departures: int
    assets: tuple[str, str]
    price: WideAmount | None
    reference_price: WideAmount | None
    awaits_trade: bool


MovedRecord = ClOrdIdsMoved | PositionsMoved | LastPriceMoved

decode_moved_orders: Callable[[bytes], MovedRecord] = msgspec.msgpack.Decoder(MovedRecord).decode
"""Decode and validate a record of the stream. Raises one of DECODE_ERRORS if it is malformed."""
