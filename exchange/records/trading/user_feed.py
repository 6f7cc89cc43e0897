"""Records of the streams `<symbol partition>/<participant>` in a user partition: what a participant is told.

What the tape says of a participant's orders and requests arrives as it stands there, but for a Trade: that arrives as
one Fill per own half, without the counterparty. What tells of the symbol partition itself stands once, in
`<symbol partition>/*`.
"""

from typing import NamedTuple

from exchange.records.codec import Notional
from exchange.records.kinds import Kind
from exchange.records.trading.reference_data import Units

ALL_PARTICIPANTS = "*"
"""In the place of a participant, whose name it cannot be: the stream of what concerns all of a user partition."""


class Liquidity:
    """FIX LastLiquidityInd(851): which side of a trade an order was."""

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

    In a stream of its own: a member's history must not be as long as the venue has stood, nor what every tick costs
    grow with the members.
    """

    kind: int
    tick: int
    symbol_position: int
    sequencing_time: int


class NotDelivered(NamedTuple):
    """The record at `symbol_position` was quarantined: whoever it concerned was not told of it.

    Every participant of the symbol partition gets this, for whom it concerned cannot be said without reading it.
    """

    kind: int
    symbol_position: int


def beacon(tick: int, symbol_position: int, sequencing_time: int) -> FeedHeartbeat:
    """A Beacon with its kind filled in."""
    return FeedHeartbeat(Kind.FEED_HEARTBEAT, tick, symbol_position, sequencing_time)


def not_delivered(symbol_position: int) -> NotDelivered:
    """A NotDelivered with its kind filled in."""
    return NotDelivered(Kind.NOT_DELIVERED, symbol_position)


def user_stream(symbol_partition: str, participant: str) -> str:
    """The stream that carries one symbol partition's records to one participant (and its ApplID), or to EVERYBODY."""
    return f"{symbol_partition}/{participant}"


def tick_stream(stream: str) -> str:
    """Where the ticks stand that belong to a participant's stream: `sym-1/*/desk` for `sym-1/ACME/desk`."""
    symbol_partition, _, rest = stream.partition("/")
    _, slash, projection = rest.partition("/")
    return user_stream(symbol_partition, f"{ALL_PARTICIPANTS}{slash}{projection}")
