"""The user partitioner: splits a symbol partition's trade tape into one stream per participant.

Each participant has one stream per symbol partition, in its user partition. A report goes only to the participant that
it concerns (architecture, sessions: delivery). A contract's settlement goes to every participant. A matcher heartbeat
goes to each user partition once. The partitioner also copies the operator's news to the news streams.
"""

from collections.abc import Iterable, Iterator, Mapping

import msgspec

from exchange.decoding.decoder import Part
from exchange.records.codec import DECODE_ERRORS, encode, try_decode
from exchange.records.partitions import ALL_PARTICIPANTS, PartitionKind
from exchange.records.positions import Destination, Outputs
from exchange.records.trading import clock, news, reference_data, trade_tape
from exchange.records.trading.news import NewsDelivered, news_stream
from exchange.records.trading.order_entry import OrdStatus
from exchange.records.trading.reference_data import ParticipantSet, decode_reference_data
from exchange.records.trading.trade_tape import (
    ContractSettled,
    OrderAccepted,
    PositionSettled,
    Report,
    TapeRecord,
    Trade,
    TradeAmended,
    TradeHalf,
    decode_tape,
)
from exchange.records.trading.user_stream import (
    FeedHeartbeat,
    Fill,
    FillAmended,
    Liquidity,
    NotDelivered,
    user_stream,
)
from exchange.runtime.times import UtcNs

VERSION = 9
"""Increment when the output or snapshot bytes of the partitioner change (docs/internals/decoder-versions.md)."""

_ADDED = Liquidity.ADDED
_REMOVED = Liquidity.REMOVED
_AUCTION = Liquidity.AUCTION
_ADDRESSED = (Report, PositionSettled)
_TAPE = trade_tape.STREAM
_INPUT_STREAMS = (_TAPE, clock.HEARTBEAT_STREAM, reference_data.STREAM, news.STREAM)
_STATE = "state"
_decode_state = msgspec.msgpack.Decoder(list[tuple[str, str]]).decode


class UserPartitioner:
    """The decoder of kind `partitioner` for one symbol partition; see exchange.decoding.decoder.Decoder."""

    kind = "partitioner"
    version = str(VERSION)

    def __init__(self, partition: str) -> None:
        self._partition = partition
        self._destinations: dict[str, Destination] = {}
        self._heartbeat_destinations: dict[Destination, None] = {}

    def reads(self, stream: str) -> bool:
        """Return True for the tape, heartbeats, reference data and news."""
        return stream in _INPUT_STREAMS

    def apply(
        self,
        position: int,
        stream: str,
        stream_position: int,
        event_time: UtcNs,
        sequencing_time: UtcNs,
        payload: bytes,
    ) -> Outputs:
        """Return the output of one record; see exchange.decoding.decoder.Decoder."""
        if stream == _TAPE:
            try:
                record = decode_tape(payload)
            except DECODE_ERRORS:
                return ()
            if type(record) is Trade:
                return self._deliver_fills(split_trade(record))
            # An OrderAccepted is in _ADDRESSED too. It is tested first because it is frequent, and comparing the type
            # is faster than `isinstance`.
            if type(record) is OrderAccepted or isinstance(record, _ADDRESSED):
                destination = self._destinations.get(record.participant)
                return () if destination is None else ((destination, payload),)
            # Send a settlement to every participant, because the partitioner does not know who has a position.
            if isinstance(record, ContractSettled):
                return [(destination, payload) for destination in self._destinations.values()]
            return self._deliver_fills(split_tape_record(record))
        if stream == clock.HEARTBEAT_STREAM:
            return self._deliver_heartbeats(position, payload)
        if stream == reference_data.STREAM:
            self._on_reference_data(payload)
        elif stream == news.STREAM:
            return self._deliver_news(position, sequencing_time, payload)
        return ()

    def reject_quarantined(
        self,
        position: int,
        stream: str,
        stream_position: int,
        event_time: UtcNs,
        sequencing_time: UtcNs,
        payload: bytes,
    ) -> Outputs:
        """Send NotDelivered to every participant; see exchange.decoding.decoder.Decoder."""
        output = encode(NotDelivered(position))
        return [(destination, output) for destination in self._destinations.values()]

    def _deliver_fills(self, fills: Iterable[Report]) -> Outputs:
        outputs: list[tuple[Destination, bytes]] = []
        for fill in fills:
            destination = self._destinations.get(fill.participant)
            if destination is not None:
                try:
                    outputs.append((destination, encode(fill)))
                except OverflowError:
                    # The taker's `ordinal` is the maker's plus one. In a malformed Trade, that sum can exceed 64 bits.
                    # Drop both fills then.
                    return ()
        return outputs

    def _deliver_heartbeats(self, position: int, payload: bytes) -> Outputs:
        record = try_decode(clock.decode_heartbeat, payload)
        if record is None:
            return ()
        output = encode(FeedHeartbeat(position, record.tick_time))
        return [(destination, output) for destination in self._heartbeat_destinations]

    def _deliver_news(self, position: int, now: UtcNs, payload: bytes) -> Outputs:
        record = try_decode(news.decode_published, payload)
        if record is None or PartitionKind.of(record.public_partition) is not PartitionKind.USER:
            return ()
        is_private = record.participants is not None
        names = self._destinations if record.participants is None else record.participants
        recipients = [(self._destinations[name][0], name) for name in names if name in self._destinations]
        if not is_private:
            recipients.append((record.public_partition, ALL_PARTICIPANTS))
        output = encode(NewsDelivered(position, now, record.id, record.headline, record.text, is_private))
        return [((partition, news_stream(self._partition, name)), output) for partition, name in recipients]

    def _on_reference_data(self, payload: bytes) -> None:
        record = decode_reference_data(payload)
        if isinstance(record, ParticipantSet) and record.participant.name not in self._destinations:
            self._add_participant(record.participant.name, record.participant.user_partition)

    def _add_participant(self, participant: str, user_partition: str) -> None:
        self._destinations[participant] = (user_partition, user_stream(self._partition, participant))
        self._heartbeat_destinations[user_partition, user_stream(self._partition, ALL_PARTICIPANTS)] = None

    def snapshot(self) -> Iterator[Part]:
        """Yield the mapping of participants to user partitions, in creation order."""
        yield Part(_STATE, immutable=False, encode=self._encode_state)

    def _encode_state(self) -> bytes:
        return encode([(participant, partition) for participant, (partition, _) in self._destinations.items()])

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Restore the state from a snapshot. Raises ValueError if it is malformed."""
        for participant, user_partition in _decode_state(parts[_STATE]):
            self._add_participant(participant, user_partition)


def split_tape_record(record: TapeRecord) -> tuple[Report, ...]:
    """Return the reports that participants receive for a tape record."""
    if isinstance(record, Trade):
        return split_trade(record)
    if isinstance(record, TradeAmended):
        return split_amendment(record)
    return (record,) if isinstance(record, Report) else ()


def split_amendment(amended: TradeAmended) -> tuple[FillAmended, FillAmended]:
    """Return the maker's and the taker's report of a bust or correction."""

    def build(half: TradeHalf, offset: int, liquidity: Liquidity, ord_status: OrdStatus) -> FillAmended:
        return FillAmended(
            cause=amended.cause,
            ordinal=amended.ordinal + offset,
            transact_time=amended.transact_time,
            participant=half.participant,
            session=half.session,
            route=half.route,
            order_position=half.order_position,
            cl_ord_id=half.cl_ord_id,
            attributes=half.attributes,
            units=amended.units,
            cum_qty=half.cum_qty,
            leaves_qty=half.leaves_qty,
            notional=half.notional,
            trade_cause=amended.trade_cause,
            trade_number=amended.trade_number,
            trade_time=amended.trade_time,
            ref_cause=amended.ref_cause,
            ref_ordinal=amended.ref_ordinal + offset,
            old_price=amended.old_price,
            old_quantity=amended.old_quantity,
            price=amended.price,
            quantity=amended.quantity,
            liquidity=_AUCTION if amended.is_auction else liquidity,
            ord_status=ord_status,
            fee=half.fee,
        )

    return (
        build(amended.maker, 0, _ADDED, amended.maker_status),
        build(amended.taker, 1, _REMOVED, amended.taker_status),
    )


def split_trade(trade: Trade) -> tuple[Fill, Fill]:
    """Return the maker's fill and the taker's fill. Neither identifies the counterparty."""
    return (
        _build_fill(trade, trade.maker, trade.ordinal, _AUCTION if trade.is_auction else _ADDED),
        _build_fill(trade, trade.taker, trade.ordinal + 1, _AUCTION if trade.is_auction else _REMOVED),
    )


def _build_fill(trade: Trade, half: TradeHalf, ordinal: int, liquidity: Liquidity) -> Fill:
    # Pass the arguments by position, which is faster: for over 15 keyword arguments, CPython builds a dict.
    return Fill(
        trade.cause,
        ordinal,
        trade.transact_time,
        half.participant,
        half.session,
        half.route,
        half.order_position,
        half.cl_ord_id,
        half.attributes,
        trade.units,
        half.cum_qty,
        half.leaves_qty,
        half.notional,
        trade.price,
        trade.quantity,
        liquidity,
        trade.number,
        half.fee,
    )
