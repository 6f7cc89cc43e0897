"""Records of the `<symbol partition>/<participant>` streams in a user partition: each participant's reports.

Tape records about a participant's orders and requests arrive unchanged, except that a Trade becomes one Fill per side
that the participant owns, without the counterparty. Records about the symbol partition itself are written once, to
`<symbol partition>/*`.
"""

from typing import NamedTuple

from exchange.records.codec import Notional
from exchange.records.kinds import Kind
from exchange.records.trading.reference_data import Units

ALL_PARTICIPANTS = "*"
"""Replaces the participant name in the stream shared by a whole user partition. Not a valid participant name."""


class Liquidity:
    """FIX LastLiquidityInd(851): whether the order was the maker or the taker."""

    ADDED = 1
    REMOVED = 2


class Fill(NamedTuple):
    """One order's half of a trade, with the order's state after it; see TradeHalf for the units."""

    kind: int
    cause: int
    ordinal: int
    transact_time: int
    participant: str
    session: str
    order_position: int
    cl_ord_id: str
    account: str | None
    symbol: str
    units: Units
    side: int
    order_type: int
    time_in_force: int
    quantity: int
    price: int | None
    cumulative: int
    leaves: int
    notional: Notional
    last_price: int
    last_quantity: int
    liquidity: int
    trade_number: int


class FeedHeartbeat(NamedTuple):
    """A matcher heartbeat, seen downstream: everything below `symbol_position` has been delivered.

    `sequencing_time` is that of the clock tick which the matcher acknowledged.

    Heartbeats have a shared stream, so that a member's history does not grow with uptime and the cost of a clock tick
    does not grow with the number of members.
    """

    kind: int
    tick: int
    symbol_position: int
    sequencing_time: int


class NotDelivered(NamedTuple):
    """The record at `symbol_position` was quarantined and not delivered.

    Every participant of the symbol partition receives this, because the recipient of an unread record is unknown.
    """

    kind: int
    symbol_position: int


def feed_heartbeat(tick: int, symbol_position: int, sequencing_time: int) -> FeedHeartbeat:
    """Build a FeedHeartbeat record."""
    return FeedHeartbeat(Kind.FEED_HEARTBEAT, tick, symbol_position, sequencing_time)


def not_delivered(symbol_position: int) -> NotDelivered:
    """Build a NotDelivered record."""
    return NotDelivered(Kind.NOT_DELIVERED, symbol_position)


def user_stream(symbol_partition: str, participant: str) -> str:
    """Return the name (and ApplID) of the stream from a symbol partition to a participant or to ALL_PARTICIPANTS."""
    return f"{symbol_partition}/{participant}"


def feed_heartbeat_stream(stream: str) -> str:
    """Return the feed heartbeat stream for a user stream: `sym-1/*/desk` for `sym-1/ACME/desk`."""
    symbol_partition, _, rest = stream.partition("/")
    _, slash, projection = rest.partition("/")
    return user_stream(symbol_partition, f"{ALL_PARTICIPANTS}{slash}{projection}")
