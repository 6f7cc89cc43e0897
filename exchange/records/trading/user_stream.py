"""Records of the `<symbol partition>/<participant>` streams in a user partition: each participant's reports.

Tape records about a participant's orders and requests arrive unchanged, with two exceptions. For a Trade, each side
gets a Fill. For a TradeAmended, each side gets a FillAmended. Neither names the counterparty.

When a contract is settled, every participant receives a ContractSettled. Each holder of a position then receives a
PositionSettled. Heartbeats concern the whole symbol partition, so each user partition gets only one copy, in the stream
`<symbol partition>/*`.
"""

from collections.abc import Callable
from enum import IntEnum

import msgspec

from exchange.records.codec import Payload
from exchange.records.kinds import Kind
from exchange.records.trading.fees import Fee
from exchange.records.trading.news import NewsDelivered
from exchange.records.trading.order_entry import OrdStatus
from exchange.records.trading.trade_tape import (
    ContractSettled,
    OrderReport,
    PositionSettled,
    ReportPayload,
    TapeRecord,
)
from exchange.runtime.times import UtcNs


class Liquidity(IntEnum):
    """FIX LastLiquidityInd(851): whether the order was the maker, was the taker, or traded in an auction."""

    ADDED = 1
    REMOVED = 2
    AUCTION = 4


class Fill(OrderReport, frozen=True, tag=Kind.FILL.value):
    """One order's half of a trade. `last_px` is in ticks and `last_qty` in lots."""

    last_px: int
    last_qty: int
    liquidity: Liquidity
    trade_number: int
    fee: Fee | None = None


class FillAmended(OrderReport, frozen=True, tag=Kind.FILL_AMENDED.value):
    """One order's half of a bust or a correction. See TradeAmended for the fields. A bust has `quantity` 0.

    `ref_cause` and `ref_ordinal` identify this order's previous report of the trade, and form the ExecRefID(19).
    """

    trade_cause: int
    trade_number: int
    trade_time: UtcNs
    ref_cause: int
    ref_ordinal: int
    old_price: int
    old_quantity: int
    price: int
    quantity: int
    liquidity: Liquidity
    ord_status: OrdStatus
    fee: Fee | None = None

    @property
    def last_qty(self) -> int:
        """LastQty(32) in lots: the corrected quantity, or the quantity that was busted."""
        return self.quantity or self.old_quantity


class FeedHeartbeat(Payload, frozen=True, tag=Kind.FEED_HEARTBEAT.value):
    """A matcher heartbeat that the user partitioner has forwarded.

    It shows that the partitioner has delivered every record of the symbol partition below `symbol_position`.
    `sequencing_time` is the time of the clock tick that the matcher acknowledged.

    Heartbeats go to one shared stream per user partition. If each member's stream had them, those streams would grow
    even without trading, and each clock tick would cost a record per member.
    """

    symbol_position: int
    sequencing_time: UtcNs


class NotDelivered(Payload, frozen=True, tag=Kind.NOT_DELIVERED.value):
    """The record at `symbol_position` was quarantined and not delivered.

    The user partitioner has not read that record, and so does not know its recipient. It therefore sends this notice to
    every participant of the symbol partition.
    """

    symbol_position: int


UserStreamPayload = (
    ReportPayload
    | Fill
    | FillAmended
    | ContractSettled
    | PositionSettled
    | FeedHeartbeat
    | NotDelivered
    | NewsDelivered
)
"""A record of a user stream or of a news stream."""

decode_user_stream: Callable[[bytes], UserStreamPayload] = msgspec.msgpack.Decoder(UserStreamPayload).decode
"""Decode and validate a record of a user stream. Raises one of DECODE_ERRORS if it is malformed."""


def cause_of(record: UserStreamPayload) -> int:
    """Return the symbol partition position of a record's cause. For a non-tape record, this is `symbol_position`."""
    return record.cause if isinstance(record, TapeRecord) else record.symbol_position


def user_stream(symbol_partition: str, participant: str) -> str:
    """Return the name (and ApplID) of the stream from a symbol partition to a participant or to ALL_PARTICIPANTS."""
    return f"{symbol_partition}/{participant}"
