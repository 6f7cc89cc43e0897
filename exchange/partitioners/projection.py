"""A projection: copies the records of one partition that match a filter to a stream of their own.

It serves consumers that want one instrument, one member's fills, one account or one kind of record. They would
otherwise have to read everything to find those.

A projection can stop receiving the records that a consumer wants: when an instrument moves to another partition, or
when the filter is changed. To the consumer, that would look like a quiet market. The projection therefore writes a
notice in both cases.

The filter is part of the decoder's version, so a new filter means a new version. That version starts from a checkpoint,
and detects the change by comparing its filter with the one in the snapshot.
"""

from collections.abc import Callable, Iterator, Mapping
from functools import partial
from hashlib import sha256

import msgspec

from exchange.decoding.decoder import Part
from exchange.records.codec import Payload, encode, try_decode
from exchange.records.kinds import Kind
from exchange.records.platform.projection import (
    STREAMS,
    FilterChanged,
    InstrumentMoved,
    NotProjected,
    Projected,
    ProjectionEntry,
    kind_of_projection,
    projection_stream,
)
from exchange.records.positions import Outputs
from exchange.records.registry import SCHEMAS, decode_record
from exchange.records.trading import clock, market_data, reference_data, user_stream
from exchange.records.trading.order_entry import (
    ChangeRequest,
    InvalidOrder,
    MassRequest,
    NewOrder,
    PossDupRequest,
    RefusedReplace,
    ReplaceOrder,
    StatusRequest,
)
from exchange.records.trading.reference_data import InstrumentDelisted, LimitSet
from exchange.records.trading.rules import RULES, find_rules
from exchange.records.trading.trade_tape import (
    AuctionIndicated,
    BandSet,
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
from exchange.runtime.times import UtcNs

VERSION = 5
"""Increment when the output or snapshot bytes of any projection change (docs/internals/decoder-versions.md)."""

_STATE = "state"


class _State(msgspec.Struct, array_like=True):
    """The state of a projection. A snapshot from before release 1.2 has only the first field."""

    projected: int
    """The number of records that have passed the filter.

    It is in the snapshot so that the comparison of the replicas' states covers it.
    """
    announces_moves: bool = False
    entry: ProjectionEntry | None = None
    """The projection's config at the time of its latest output.

    If the current config differs, the projection writes a FilterChanged before any further output.
    """


class Projection:
    """The decoder of one projection; see exchange.decoding.decoder.Decoder."""

    def __init__(self, name: str, entry: ProjectionEntry) -> None:
        self.kind = kind_of_projection(name)
        self.version = f"{VERSION}+{sha256(encode(tuple(entry))).hexdigest()[:12]}"
        self._entry = entry
        self._destination = entry.into, projection_stream(entry.partition, name)
        self._matches = partial(_FILTERS[entry.key], entry.value)
        self._state = _State(0, entry=entry)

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
        """Return the output of one record; see exchange.decoding.decoder.Decoder."""
        outputs = self._announce_filter()
        record = try_decode(decode_record, payload)
        if record is not None and self._matches(record):
            self._state.projected += 1
            outputs.append(Projected(self._entry.partition, stream, stream_position, sequencing_time, payload))
        if record is not None and stream == reference_data.STREAM:
            outputs += self._on_reference_data(record)
        return [(self._destination, encode(output)) for output in outputs]

    def _announce_filter(self) -> list[Payload]:
        if self._state.entry == self._entry:
            return []
        self._state.entry = self._entry
        return [FilterChanged(self._entry.key, self._entry.value)]

    def _on_reference_data(self, record: Payload) -> list[Payload]:
        if isinstance(record, LimitSet) and record.name == RULES:
            self._state.announces_moves = find_rules(record.value).projection_reports_moves
        if not (isinstance(record, InstrumentDelisted) and record.moved_to and self._state.announces_moves):
            return []
        is_affected = self._entry.key != "instrument" or self._entry.value == record.symbol
        return [InstrumentMoved(self._entry.partition, record.symbol, record.moved_to)] if is_affected else []

    def reject_quarantined(
        self,
        position: int,
        stream: str,
        stream_position: int,
        event_time: UtcNs,
        sequencing_time: UtcNs,
        payload: bytes,
    ) -> Outputs:
        """Publish a NotProjected marker; see exchange.decoding.decoder.Decoder."""
        outputs = [*self._announce_filter(), NotProjected(self._entry.partition, stream, stream_position)]
        return [(self._destination, encode(output)) for output in outputs]

    def snapshot(self) -> Iterator[Part]:
        """Yield the state."""
        yield Part(_STATE, immutable=False, encode=lambda: encode(msgspec.structs.astuple(self._state)))

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Restore the state from a snapshot."""
        self._state = msgspec.msgpack.decode(parts[_STATE], type=_State)
        self._state.entry = self._state.entry or self._entry


def _matches_instrument(symbol: str, record: Payload) -> bool:
    match record:
        case OrderReport() | NewOrder():
            return record.attributes.symbol == symbol
        case Trade() | OrderRejected() | StatusUnknown() | MassResponse() | InstrumentStateChanged() | ListingChanged():
            return record.symbol == symbol
        case OrderDisplayed() | AuctionIndicated() | TradeAmended() | ContractSettled():
            return record.symbol == symbol
        case TermsSet() | OpenInterestCounted() | BandSet():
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
        case RefusedReplace():
            return record.terms.account == account
        case PossDupRequest():
            return _matches_account(account, record.request)
    return False


def _is_fill_of(participant: str, record: Payload) -> bool:
    if isinstance(record, Trade | TradeAmended):
        return participant in (record.maker.participant, record.taker.participant)
    return isinstance(record, user_stream.Fill | user_stream.FillAmended) and record.participant == participant


def _matches_kind(name: str, record: Payload) -> bool:
    return isinstance(record, SCHEMAS.get(Kind[name.upper()], ()))


_FILTERS: Mapping[str, Callable[[str, Payload], bool]] = {
    "instrument": _matches_instrument,
    "fills_of": _is_fill_of,
    "account": _matches_account,
    "records": _matches_kind,
}
