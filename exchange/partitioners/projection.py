"""A projection: records of one partition that match a filter, as a stream of their own with dense positions.

For consumers that want one instrument, one member's fills, one account or one kind of record, and would otherwise read
everything to find them.
"""

from collections.abc import Callable, Iterator, Mapping
from functools import partial
from hashlib import sha256

import msgspec

from ordinal.exchange.decoding.decoder import Part
from ordinal.exchange.records.codec import DECODE_ERRORS, Payload, encode
from ordinal.exchange.records.kinds import Kind
from ordinal.exchange.records.platform.projection import (
    STREAMS,
    NotProjected,
    Projected,
    ProjectionEntry,
    kind_of_projection,
    projection_stream,
)
from ordinal.exchange.records.positions import Outputs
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
    ContractSettled,
    InstrumentStateChanged,
    ListingChanged,
    MassResponse,
    OpenInterestCounted,
    OrderDisplayed,
    OrderRejected,
    OrderReport,
    RequestRejected,
    StatusUnknown,
    TermsSet,
    Trade,
    TradeAmended,
)
from ordinal.times import UtcNs

VERSION = 4
"""Increment when the output or snapshot bytes of any projection change (docs/internals/decoder-versions.md)."""

_STATE = "state"


class Projection:
    """The decoder of one projection; see ordinal.exchange.decoding.decoder.Decoder."""

    def __init__(self, name: str, entry: ProjectionEntry) -> None:
        self.kind = kind_of_projection(name)
        self.version = f"{VERSION}+{sha256(encode(tuple(entry))).hexdigest()[:12]}"
        self._partition = entry.partition
        self._destination = entry.into, projection_stream(entry.partition, name)
        self._matches = partial(_FILTERS[entry.key], entry.value)
        self._projected = 0

    def reads(self, stream: str) -> bool:
        """Return True except for clock ticks, market data and the output of projections."""
        return stream not in (clock.STREAM, market_data.STREAM) and not stream.startswith(STREAMS)

    def apply(
        self,
        position: int,
        stream: str,
        stream_position: int,
        event_time: UtcNs,
        sequencing_time: UtcNs,
        payload: bytes,
    ) -> Outputs:
        """Return the output of one record; see ordinal.exchange.decoding.decoder.Decoder."""
        try:
            record = decode_record(payload)
        except DECODE_ERRORS:
            return ()
        if not self._matches(record):
            return ()
        self._projected += 1
        projected = Projected(self._partition, stream, stream_position, sequencing_time, payload)
        return ((self._destination, encode(projected)),)

    def reject_quarantined(
        self,
        position: int,
        stream: str,
        stream_position: int,
        event_time: UtcNs,
        sequencing_time: UtcNs,
        payload: bytes,
    ) -> Outputs:
        """Publish a NotProjected marker; see ordinal.exchange.decoding.decoder.Decoder."""
        return ((self._destination, encode(NotProjected(self._partition, stream, stream_position))),)

    def snapshot(self) -> Iterator[Part]:
        """Yield the count of matched records, which is used to compare replicas."""
        yield Part(_STATE, False, lambda: encode((self._projected,)))

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Restore the state from a snapshot."""
        (self._projected,) = msgspec.msgpack.decode(parts[_STATE], type=tuple[int])


def _matches_instrument(symbol: str, record: Payload) -> bool:
    match record:
        case OrderReport() | NewOrder():
            return record.attributes.symbol == symbol
        case Trade() | OrderRejected() | StatusUnknown() | MassResponse() | InstrumentStateChanged() | ListingChanged():
            return record.symbol == symbol
        case OrderDisplayed() | AuctionIndicated() | TradeAmended() | ContractSettled():
            return record.symbol == symbol
        case TermsSet() | OpenInterestCounted():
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


_FILTERS: Mapping[str, Callable[[str, Payload], bool]] = {
    "instrument": _matches_instrument,
    "fills_of": _is_fill_of,
    "account": _matches_account,
    "records": _matches_kind,
}
