"""A projection: records of one partition that match a filter, as a stream of their own with dense positions.

For consumers that want one instrument, one member's fills, one account or one kind of record, and would otherwise read
everything to find them.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from hashlib import sha256
from typing import Any, NamedTuple

from exchange.decoding.snapshot import Part
from exchange.records.codec import MalformedPayloadError, decode, decode_fields, encode
from exchange.records.kinds import Kind
from exchange.records.partitions import is_symbol_partition
from exchange.records.platform.projection import (
    STREAMS,
    not_projected,
    projected,
    projected_user_stream,
    projection_stream,
    scope_projection_of,
)
from exchange.records.record import Destination, Draft, Outputs, Record
from exchange.records.trading import clock, order_entry, trade_tape, user_feed
from exchange.symbol_partition.drop_copy_scope import Encoded, Scope

VERSION = 1
"""Increment when the output or snapshot bytes of any projection change (docs/internals/decoder-versions.md)."""

_STATE = "state"


def _places_of(field: str) -> Mapping[int, int]:
    """Where each kind of record that members cause or are told has a field."""
    places = {}
    for kind in Kind:
        for module in (order_entry, trade_tape, user_feed):
            named = getattr(module, kind.name.title().replace("_", ""), None)  # OrderAccepted of ORDER_ACCEPTED
            if named is not None and field in named._fields:
                places[int(kind)] = named._fields.index(field)
    return places


_SYMBOL = _places_of("symbol")
_ACCOUNT = _places_of("account")
_HALVES = slice(trade_tape.Trade._fields.index("maker"), trade_tape.Trade._fields.index("taker") + 1)
_PARTICIPANT_OF_HALF = trade_tape.TradeHalf._fields.index("participant")
_ACCOUNT_OF_HALF = trade_tape.TradeHalf._fields.index("account")
_PARTICIPANT_OF_FILL = user_feed.Fill._fields.index("participant")


class ProjectionEntry(NamedTuple):
    """What `[projection.NAME]` of the config says: what is read, where it goes, and which records.

    `key` is `instrument`, `fills_of` (a participant), `account` or `records` (the name of a kind, `trade`); `value` is
    what it must be. With SCOPE it is the scope of a drop copy.
    """

    partition: str
    into: str
    key: str
    value: str | Encoded


SCOPE = "scope"


class Projection:
    """The decoder of one projection; see exchange.decoding.decoder.Decoder."""

    def __init__(self, name: str, entry: ProjectionEntry) -> None:
        self.kind = kind_of_projection(name)
        self.version = f"{VERSION}+{sha256(encode(tuple(entry))).hexdigest()[:12]}"
        self._partition = entry.partition
        self._is_of_members = not is_symbol_partition(entry.partition)
        self._destination = entry.into, projection_stream(entry.partition, name)
        self._matches = _MATCHES[entry.key]
        self._value: Any = entry.value
        self._projected = 0

    def reads(self, stream: str) -> bool:
        """Everything but ticks and what projections say."""
        if stream == clock.STREAM or stream.startswith(STREAMS):
            return False
        return not self._is_of_members or scope_projection_of(stream) is None

    def apply(self, record: Record) -> Sequence[Draft]:
        """The record again, if it matches."""
        return [Draft(*destination, payload) for destination, payload in self.outputs(*record)]

    def outputs(
        self, position: int, stream: str, stream_position: int, event_time: int, sequencing_time: int, payload: bytes
    ) -> Outputs:
        """What `apply` gives, from the fields of a record; see exchange.decoding.decoder.Decoder."""
        try:
            fields = decode_fields(payload)
        except MalformedPayloadError:
            return ()
        if not self._matches(fields, self._value):
            return ()
        self._projected += 1
        return ((self._destination_of(stream), self._republished(stream, stream_position, sequencing_time, payload)),)

    def reject_quarantined(
        self, position: int, stream: str, stream_position: int, event_time: int, sequencing_time: int, payload: bytes
    ) -> Outputs:
        """Say that it may be missing; see exchange.decoding.decoder.Decoder."""
        return ((self._destination_of(stream), encode(not_projected(self._partition, stream, stream_position))),)

    def _destination_of(self, stream: str) -> Destination:
        return self._destination

    def _republished(self, stream: str, stream_position: int, sequencing_time: int, payload: bytes) -> bytes:
        return encode(projected(self._partition, stream, stream_position, sequencing_time, payload))

    def snapshot(self) -> Iterator[Part]:
        """How many records have matched: by that the copies are compared."""
        yield Part(_STATE, False, lambda: encode((0, self._projected)))

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Take the state of a snapshot."""
        _, self._projected = decode(parts[_STATE])


class ScopeProjection(Projection):
    """What a drop copy of one scope is told of a user partition, and nothing else, as it stands there.

    Each user stream has a stream of its own here, and so have the ticks. So a record's place follows from that stream
    alone, in which causes are in order, and not from how the streams happened to meet: what holds of user streams holds
    of these.
    """

    def __init__(self, name: str, entry: ProjectionEntry) -> None:
        super().__init__(name, entry)
        self._name = name
        self._scope = self._value = Scope.of(*entry.value)
        self._into = entry.into
        self._destinations: dict[str, Destination] = {}

    def reads(self, stream: str) -> bool:
        """The user streams of whoever the scope names, and the ticks, by which a gateway sees how far this has come."""
        return self._scope.reads(stream) or stream.partition("/")[2] == user_feed.ALL_PARTICIPANTS

    def _destination_of(self, stream: str) -> Destination:
        destination = self._destinations.get(stream)
        if destination is None:
            destination = self._destinations[stream] = self._into, projected_user_stream(stream, self._name)
        return destination

    def _republished(self, stream: str, stream_position: int, sequencing_time: int, payload: bytes) -> bytes:
        return payload


def make_projection(name: str, entry: ProjectionEntry) -> Projection:
    """The decoder that an entry asks for."""
    return (ScopeProjection if entry.key == SCOPE else Projection)(name, entry)


def kind_of_projection(name: str) -> str:
    """The kind of decoder that a projection is: each is a function of its own."""
    return f"projection.{name}"


def _is_of_instrument(fields: tuple[Any, ...], symbol: str) -> bool:
    return _has(fields, _SYMBOL, symbol)


def _is_of_account(fields: tuple[Any, ...], account: str) -> bool:
    return _has(fields, _ACCOUNT, account) or account in _of_halves(fields, _ACCOUNT_OF_HALF)


def _is_fill_of(fields: tuple[Any, ...], participant: str) -> bool:
    if fields[0] == Kind.FILL:
        return len(fields) > _PARTICIPANT_OF_FILL and bool(fields[_PARTICIPANT_OF_FILL] == participant)
    return participant in _of_halves(fields, _PARTICIPANT_OF_HALF)


def _is_of_kind(fields: tuple[Any, ...], name: str) -> bool:
    return bool(fields[0] == Kind[name.upper()])


def _is_told(fields: tuple[Any, ...], scope: Scope) -> bool:
    return fields[0] == Kind.FEED_HEARTBEAT or scope.tells_of(fields)


_MATCHES: Mapping[str, Callable[[tuple[Any, ...], Any], bool]] = {
    "instrument": _is_of_instrument,
    "fills_of": _is_fill_of,
    "account": _is_of_account,
    "records": _is_of_kind,
    SCOPE: _is_told,
}


def _has(fields: tuple[Any, ...], places: Mapping[int, int], value: str) -> bool:
    place = places.get(fields[0])
    return place is not None and len(fields) > place and bool(fields[place] == value)


def _of_halves(fields: tuple[Any, ...], place: int) -> list[Any]:
    """A field of both halves of a trade; nothing of any other record."""
    halves = fields[_HALVES] if fields[0] == Kind.TRADE else ()
    return [half[place] for half in halves if type(half) is tuple and len(half) > place]
