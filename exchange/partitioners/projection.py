"""A projection: records of one partition that match a filter, as a stream of their own with dense positions.

For consumers that want one instrument, one member's fills, one account or one kind of record, and would otherwise read
everything to find them.
"""

from collections.abc import Callable, Iterator, Mapping
from functools import partial
from hashlib import sha256

import msgspec

from ordinal.exchange.decoding.decoder import Part
from ordinal.exchange.partitioners.projection_entry import SCOPE, ProjectionEntry, kind_of_projection
from ordinal.exchange.records.codec import DECODE_ERRORS, Payload, encode
from ordinal.exchange.records.kinds import Kind
from ordinal.exchange.records.partitions import PartitionKind
from ordinal.exchange.records.platform.projection import (
    STREAMS,
    NotProjected,
    Projected,
    projected_user_stream,
    projection_stream,
    scope_projection_of,
)
from ordinal.exchange.records.positions import Destination, Outputs
from ordinal.exchange.records.registry import SCHEMAS, decode_record
from ordinal.exchange.records.trading import clock, market_data, user_feed
from ordinal.exchange.records.trading.order_entry import (
    ChangeRequest,
    InvalidOrder,
    MassRequest,
    NewOrder,
    PossDupRequest,
    ReplaceOrder,
    StatusRequest,
)
from ordinal.exchange.records.trading.trade_tape import (
    AuctionIndicated,
    InstrumentStateChanged,
    ListingChanged,
    MassResponse,
    OrderDisplayed,
    OrderRejected,
    OrderReport,
    RequestRejected,
    StatusUnknown,
    Trade,
    TradeAmended,
)
from ordinal.exchange.reference.drop_copy_scope import Scope

VERSION = 4
"""Increment when the output or snapshot bytes of any projection change (docs/internals/decoder-versions.md)."""

_STATE = "state"


class Projection:
    """The decoder of one projection; see ordinal.exchange.decoding.decoder.Decoder."""

    def __init__(self, name: str, entry: ProjectionEntry) -> None:
        self.kind = kind_of_projection(name)
        self.version = f"{VERSION}+{sha256(encode(tuple(entry))).hexdigest()[:12]}"
        self._partition = entry.partition
        self._is_user_partition = PartitionKind.of(entry.partition) is PartitionKind.USER
        self._destination = entry.into, projection_stream(entry.partition, name)
        self._matches = _build_filter(entry)
        self._projected = 0

    def reads(self, stream: str) -> bool:
        """Return True except for clock ticks, market data and the output of projections."""
        if stream in (clock.STREAM, market_data.STREAM) or stream.startswith(STREAMS):
            return False
        return not self._is_user_partition or scope_projection_of(stream) is None

    def apply(
        self, position: int, stream: str, stream_position: int, event_time: int, sequencing_time: int, payload: bytes
    ) -> Outputs:
        """Return the output of one record; see ordinal.exchange.decoding.decoder.Decoder."""
        try:
            record = decode_record(payload)
        except DECODE_ERRORS:
            return ()
        if not self._matches(record):
            return ()
        self._projected += 1
        return ((self._destination_of(stream), self._encode_output(stream, stream_position, sequencing_time, payload)),)

    def reject_quarantined(
        self, position: int, stream: str, stream_position: int, event_time: int, sequencing_time: int, payload: bytes
    ) -> Outputs:
        """Publish a NotProjected marker; see ordinal.exchange.decoding.decoder.Decoder."""
        return ((self._destination_of(stream), encode(NotProjected(self._partition, stream, stream_position))),)

    def _destination_of(self, stream: str) -> Destination:
        return self._destination

    def _encode_output(self, stream: str, stream_position: int, sequencing_time: int, payload: bytes) -> bytes:
        return encode(Projected(self._partition, stream, stream_position, sequencing_time, payload))

    def snapshot(self) -> Iterator[Part]:
        """Yield the count of matched records, which is used to compare replicas."""
        yield Part(_STATE, False, lambda: encode((self._projected,)))

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Restore the state from a snapshot."""
        (self._projected,) = msgspec.msgpack.decode(parts[_STATE], type=tuple[int])


class ScopeProjection(Projection):
    """Republishes, unchanged, the records of a user partition that are relevant to one drop-copy scope.

    Each user stream and feed heartbeat stream has its own output stream. An output position therefore depends on one
    input stream, which is ordered by cause, and not on how streams interleave. The output has the same guarantees as a
    user stream.
    """

    def __init__(self, name: str, entry: ProjectionEntry) -> None:
        super().__init__(name, entry)
        self._name = name
        self._scope = Scope.of(*entry.value)
        self._into = entry.into
        self._destinations: dict[str, Destination] = {}

    def reads(self, stream: str) -> bool:
        """Return True for the user streams in scope, and for feed heartbeats, which show gateways the progress."""
        return self._scope.reads(stream) or stream.partition("/")[2] == user_feed.ALL_PARTICIPANTS

    def _destination_of(self, stream: str) -> Destination:
        destination = self._destinations.get(stream)
        if destination is None:
            destination = self._destinations[stream] = self._into, projected_user_stream(stream, self._name)
        return destination

    def _encode_output(self, stream: str, stream_position: int, sequencing_time: int, payload: bytes) -> bytes:
        return payload


def make_projection(name: str, entry: ProjectionEntry) -> Projection:
    """Create the decoder for a config entry."""
    return (ScopeProjection if entry.key == SCOPE else Projection)(name, entry)


def _build_filter(entry: ProjectionEntry) -> Callable[[Payload], bool]:
    if isinstance(entry.value, str):
        return partial(_FILTERS[entry.key], entry.value)
    return partial(_matches_scope, Scope.of(*entry.value))


def _matches_instrument(symbol: str, record: Payload) -> bool:
    match record:
        case OrderReport() | NewOrder():
            return record.attributes.symbol == symbol
        case Trade() | OrderRejected() | StatusUnknown() | MassResponse() | InstrumentStateChanged() | ListingChanged():
            return record.symbol == symbol
        case OrderDisplayed() | AuctionIndicated() | TradeAmended():
            return record.symbol == symbol
        case ChangeRequest() | StatusRequest() | InvalidOrder() | MassRequest():
            return record.symbol == symbol
        case PossDupRequest():
            return _matches_instrument(symbol, record.request)
    return False


def _matches_account(account: str, record: Payload) -> bool:
    match record:
        case OrderReport() | NewOrder():
            return record.attributes.account == account
        case Trade() | TradeAmended():
            return account in (record.maker.attributes.account, record.taker.attributes.account)
        case ReplaceOrder() | InvalidOrder() | OrderRejected() | RequestRejected():
            return record.account == account
        case PossDupRequest():
            return _matches_account(account, record.request)
    return False


def _is_fill_of(participant: str, record: Payload) -> bool:
    if isinstance(record, Trade | TradeAmended):
        return participant in (record.maker.participant, record.taker.participant)
    return isinstance(record, user_feed.Fill | user_feed.FillAmended) and record.participant == participant


def _matches_kind(name: str, record: Payload) -> bool:
    return isinstance(record, SCHEMAS.get(Kind[name.upper()], ()))


def _matches_scope(scope: Scope, record: Payload) -> bool:
    return type(record) is user_feed.FeedHeartbeat or scope.is_relevant(record)


_FILTERS: Mapping[str, Callable[[str, Payload], bool]] = {
    "instrument": _matches_instrument,
    "fills_of": _is_fill_of,
    "account": _matches_account,
    "records": _matches_kind,
}
