"""The user partitioner: splits a symbol partition's trade tape into one stream per participant.

Each participant has one stream per symbol partition, in its user partition. A tape record goes only to the participants
involved (architecture, sessions: delivery). A matcher heartbeat goes to each user partition once.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from msgpack import unpackb

from exchange.decoding.snapshot import Part
from exchange.records.codec import decode, encode
from exchange.records.kinds import Kind
from exchange.records.record import Destination, Draft, Outputs, Record
from exchange.records.trading import heartbeat, reference_data, trade_tape
from exchange.records.trading.reference_data import ParticipantAdded, decode_reference_data
from exchange.records.trading.user_feed import ALL_PARTICIPANTS, Liquidity, feed_heartbeat, not_delivered, user_stream
from exchange.symbol_partition.order_rules import decode_input

VERSION = 1
"""Increment when the output or snapshot bytes of the partitioner change (docs/internals/decoder-versions.md)."""


_TRADE = int(Kind.TRADE)
_FILL = int(Kind.FILL)
_ADDED = Liquidity.ADDED
_REMOVED = Liquidity.REMOVED
_TAPE = trade_tape.STREAM
_INPUT_STREAMS = (_TAPE, heartbeat.STREAM, reference_data.STREAM)
_FORWARDED = tuple(
    map(
        int,
        (
            Kind.ORDER_ACCEPTED, Kind.ORDER_CANCELED, Kind.ORDER_REPLACED, Kind.ORDER_EXPIRED, Kind.ORDER_REJECTED,
            Kind.CANCEL_REJECTED, Kind.REPLACE_REJECTED, Kind.ORDER_STATUS, Kind.STATUS_UNKNOWN, Kind.MASS_CANCELED,
            Kind.MASS_STATUS_REPORTED, Kind.CONNECTION_STATE_REPORTED, Kind.ORDER_LISTED, Kind.ORDER_RESTATED,
        ),
    )
)  # fmt: skip
_PARTICIPANT = 4
_TRADE_FIELDS = len(trade_tape.Trade._fields)
_HALF_FIELDS = (len(trade_tape.TradeHalf._fields), len(trade_tape.TradeHalf._fields) + 1)
"""Without and with a route (exchange.records.trading.routes)."""
_SNAPSHOT_FORMAT = 2
_STATE = "state"


class UserPartitioner:
    """The decoder of kind `partitioner` for one symbol partition; see exchange.decoding.decoder.Decoder."""

    kind = "partitioner"
    version = str(VERSION)

    def __init__(self, partition: str) -> None:
        self._partition = partition
        self._destinations: dict[str, Destination] = {}
        self._heartbeat_destinations: dict[Destination, None] = {}

    def reads(self, stream: str) -> bool:
        """Return True for the tape, heartbeats and reference data. Requests are seen only through their responses."""
        return stream in _INPUT_STREAMS

    def apply(self, record: Record) -> Sequence[Draft]:
        """Return the user stream records for one input; none if it is malformed or its participant is unknown."""
        return [Draft(*destination, payload) for destination, payload in self.outputs(*record)]

    def outputs(
        self, position: int, stream: str, stream_position: int, event_time: int, sequencing_time: int, payload: bytes
    ) -> Outputs:
        """Process one record, passed as separate fields; see exchange.decoding.decoder.Decoder."""
        if stream == _TAPE:
            return self._deliver(payload)
        if stream == heartbeat.STREAM:
            return self._deliver_heartbeats(position, payload)
        if stream == reference_data.STREAM:
            self._on_reference_data(payload)
        return ()

    def reject_quarantined(
        self, position: int, stream: str, stream_position: int, event_time: int, sequencing_time: int, payload: bytes
    ) -> Outputs:
        """Send NotDelivered to every participant; see exchange.decoding.decoder.Decoder."""
        output = encode(not_delivered(position))
        return [(destination, output) for destination in self._destinations.values()]

    def _deliver(self, payload: bytes) -> Outputs:
        try:
            fields = unpackb(payload, use_list=False)
        except Exception:  # msgpack raises many exception types, all of which mean a malformed payload
            return ()
        if type(fields) is not tuple or not fields:
            return ()
        kind = fields[0]
        if type(kind) is not int:
            return ()
        if kind == _TRADE:
            return self._deliver_fills(fields)
        if kind not in _FORWARDED or len(fields) <= _PARTICIPANT:
            return ()
        participant = fields[_PARTICIPANT]
        destination = self._destinations.get(participant) if type(participant) is str else None
        if destination is None:
            return ()
        return ((destination, payload),)

    def _deliver_fills(self, trade: tuple[Any, ...]) -> Outputs:
        if len(trade) != _TRADE_FIELDS or type(trade[2]) is not int:
            return ()
        _, cause, ordinal, now, number, symbol, units, price, quantity, maker, taker = trade
        outputs: list[tuple[Destination, bytes]] = []
        for half, liquidity in ((maker, _ADDED), (taker, _REMOVED)):
            if type(half) is not tuple or len(half) not in _HALF_FIELDS or type(half[0]) is not str:
                return ()
            destination = self._destinations.get(half[0])
            if destination is not None:
                # Field order must match Fill. The half supplies the fields from participant to notional,
                # with the instrument between its account and its side.
                (
                    participant, session, order_position, cl_ord_id, account, side, order_type, time_in_force,
                    ordered, limit, cumulative, leaves, notional, *route,
                ) = half  # fmt: skip
                fill = (
                    _FILL, cause, ordinal, now, participant, session, order_position, cl_ord_id, account, symbol, units,
                    side, order_type, time_in_force, ordered, limit, cumulative, leaves, notional, price, quantity,
                    liquidity, number, *route,
                )  # fmt: skip
                try:
                    payload = encode(fill)
                except (ValueError, OverflowError):  # too deeply nested or too large to be a valid record
                    return ()
                outputs.append((destination, payload))
            ordinal += 1
        return outputs

    def _deliver_heartbeats(self, position: int, payload: bytes) -> Outputs:
        fields = decode_input(payload)
        if tuple(map(type, fields)) != (int, int, int) or fields[0] != Kind.MATCHER_HEARTBEAT:
            return ()
        _, tick, tick_time = fields
        output = encode(feed_heartbeat(tick, position, tick_time))
        return [(destination, output) for destination in self._heartbeat_destinations]

    def _on_reference_data(self, payload: bytes) -> None:
        added = decode_reference_data(payload)
        if isinstance(added, ParticipantAdded) and added.participant not in self._destinations:
            self._add_participant(added.participant, added.user_partition)

    def _add_participant(self, participant: str, user_partition: str) -> None:
        self._destinations[participant] = (user_partition, user_stream(self._partition, participant))
        self._heartbeat_destinations[user_partition, user_stream(self._partition, ALL_PARTICIPANTS)] = None

    def snapshot(self) -> Iterator[Part]:
        """Yield the mapping of participants to user partitions, in creation order."""
        yield Part(_STATE, False, self._encode_state)

    def _encode_state(self) -> bytes:
        return encode(
            (
                _SNAPSHOT_FORMAT,
                [(participant, user_partition) for participant, (user_partition, _) in self._destinations.items()],
            )
        )

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Restore the state from a snapshot. Raises ValueError if its format is unsupported."""
        state = decode(parts[_STATE])
        if state[0] != _SNAPSHOT_FORMAT:
            raise ValueError(
                f"partitioner snapshot has format {state[0]}; this version reads format {_SNAPSHOT_FORMAT}"
            )
        for participant, user_partition in state[1]:
            self._add_participant(participant, user_partition)
