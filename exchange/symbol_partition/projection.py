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
from exchange.records.partitions import PartitionKind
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
from exchange.symbol_partition.drop_copy_scope import EncodedScope, Scope

VERSION = 1
"""Increment when the output or snapshot bytes of any projection change (docs/internals/decoder-versions.md)."""

_STATE = "state"


def _find_field_indexes(field: str) -> Mapping[int, int]:
    """Return the index of `field` in each kind of request or report that has it."""
    indexes = {}
    for kind in Kind:
        for module in (order_entry, trade_tape, user_feed):
            record_class = getattr(module, kind.name.title().replace("_", ""), None)  # e.g. OrderAccepted
            if record_class is not None and field in record_class._fields:
                indexes[int(kind)] = record_class._fields.index(field)
    return indexes


_SYMBOL = _find_field_indexes("symbol")
_ACCOUNT = _find_field_indexes("account")
_HALVES = slice(trade_tape.Trade._fields.index("maker"), trade_tape.Trade._fields.index("taker") + 1)
_PARTICIPANT_OF_HALF = trade_tape.TradeHalf._fields.index("participant")
_ACCOUNT_OF_HALF = trade_tape.TradeHalf._fields.index("account")
_PARTICIPANT_OF_FILL = user_feed.Fill._fields.index("participant")


class ProjectionEntry(NamedTuple):
    """A `[projection.NAME]` config table: the input partition, the output partition and the filter.

    `key` is `instrument`, `fills_of` (a participant), `account` or `records` (a kind name such as `trade`), and `value`
    is the value to match. If `key` is SCOPE, `value` is a drop-copy scope.
    """

    partition: str
    into: str
    key: str
    value: str | EncodedScope


SCOPE = "scope"


class Projection:
    """The decoder of one projection; see exchange.decoding.decoder.Decoder."""

    def __init__(self, name: str, entry: ProjectionEntry) -> None:
        self.kind = kind_of_projection(name)
        self.version = f"{VERSION}+{sha256(encode(tuple(entry))).hexdigest()[:12]}"
        self._partition = entry.partition
        self._is_user_partition = PartitionKind.of(entry.partition) is PartitionKind.USER
        self._destination = entry.into, projection_stream(entry.partition, name)
        self._matches = _FILTERS[entry.key]
        self._value: Any = entry.value
        self._projected = 0

    def reads(self, stream: str) -> bool:
        """Return True except for clock ticks and the output of projections."""
        if stream == clock.STREAM or stream.startswith(STREAMS):
            return False
        return not self._is_user_partition or scope_projection_of(stream) is None

    def apply(self, record: Record) -> Sequence[Draft]:
        """Republish the record if it matches the filter."""
        return [Draft(*destination, payload) for destination, payload in self.outputs(*record)]

    def outputs(
        self, position: int, stream: str, stream_position: int, event_time: int, sequencing_time: int, payload: bytes
    ) -> Outputs:
        """Process one record, passed as separate fields; see exchange.decoding.decoder.Decoder."""
        try:
            fields = decode_fields(payload)
        except MalformedPayloadError:
            return ()
        if not self._matches(fields, self._value):
            return ()
        self._projected += 1
        return ((self._destination_of(stream), self._encode_output(stream, stream_position, sequencing_time, payload)),)

    def reject_quarantined(
        self, position: int, stream: str, stream_position: int, event_time: int, sequencing_time: int, payload: bytes
    ) -> Outputs:
        """Publish a NotProjected marker; see exchange.decoding.decoder.Decoder."""
        return ((self._destination_of(stream), encode(not_projected(self._partition, stream, stream_position))),)

    def _destination_of(self, stream: str) -> Destination:
        return self._destination

    def _encode_output(self, stream: str, stream_position: int, sequencing_time: int, payload: bytes) -> bytes:
        return encode(projected(self._partition, stream, stream_position, sequencing_time, payload))

    def snapshot(self) -> Iterator[Part]:
        """Yield the count of matched records, which is used to compare replicas."""
        yield Part(_STATE, False, lambda: encode((0, self._projected)))

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Restore the state from a snapshot."""
        _, self._projected = decode(parts[_STATE])


class ScopeProjection(Projection):
    """Republishes, unchanged, the records of a user partition that are relevant to one drop-copy scope.

    Each user stream and feed heartbeat stream has its own output stream. An output position therefore depends on one
    input stream, which is ordered by cause, and not on how streams interleave. The output has the same guarantees as a
    user stream.
    """

    def __init__(self, name: str, entry: ProjectionEntry) -> None:
        super().__init__(name, entry)
        self._name = name
        self._scope = self._value = Scope.of(*entry.value)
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


def kind_of_projection(name: str) -> str:
    """Return a projection's decoder kind. Each has its own, because each computes a different function."""
    return f"projection.{name}"


def _matches_instrument(fields: tuple[Any, ...], symbol: str) -> bool:
    return _field_equals(fields, _SYMBOL, symbol)


def _matches_account(fields: tuple[Any, ...], account: str) -> bool:
    return _field_equals(fields, _ACCOUNT, account) or account in _get_half_fields(fields, _ACCOUNT_OF_HALF)


def _is_fill_of(fields: tuple[Any, ...], participant: str) -> bool:
    if fields[0] == Kind.FILL:
        return len(fields) > _PARTICIPANT_OF_FILL and bool(fields[_PARTICIPANT_OF_FILL] == participant)
    return participant in _get_half_fields(fields, _PARTICIPANT_OF_HALF)


def _matches_kind(fields: tuple[Any, ...], name: str) -> bool:
    return bool(fields[0] == Kind[name.upper()])


def _matches_scope(fields: tuple[Any, ...], scope: Scope) -> bool:
    return fields[0] == Kind.FEED_HEARTBEAT or scope.is_relevant(fields)


_FILTERS: Mapping[str, Callable[[tuple[Any, ...], Any], bool]] = {
    "instrument": _matches_instrument,
    "fills_of": _is_fill_of,
    "account": _matches_account,
    "records": _matches_kind,
    SCOPE: _matches_scope,
}


def _field_equals(fields: tuple[Any, ...], indexes: Mapping[int, int], value: str) -> bool:
    field_index = indexes.get(fields[0])
    return field_index is not None and len(fields) > field_index and bool(fields[field_index] == value)


def _get_half_fields(fields: tuple[Any, ...], field_index: int) -> list[Any]:
    """Return one field from both halves of a Trade, or an empty list for any other record."""
    halves = fields[_HALVES] if fields[0] == Kind.TRADE else ()
    return [half[field_index] for half in halves if type(half) is tuple and len(half) > field_index]
