"""Formats records as text or JSON, with the field names of their kind."""

from collections.abc import Mapping
from datetime import UTC, datetime
from enum import IntEnum
from typing import Any

import msgspec

from exchange.records.codec import MalformedPayloadError, Payload, decode_fields
from exchange.records.decimal_text import decimal_text
from exchange.records.kinds import Kind
from exchange.records.platform import (
    bindings,
    checkpoints,
    damage,
    decoder_commands,
    epochs,
    passwords,
    projection,
    session_journal,
)
from exchange.records.record import Record
from exchange.records.registry import SCHEMAS, decode_record
from exchange.records.trading import (
    connection_state,
    heartbeat,
    operator_commands,
    order_entry,
    reference_data,
    trade_tape,
    user_feed,
)
from exchange.records.trading.cancel_reasons import CancelReason
from exchange.records.trading.reference_data import Units
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.routes import split_route

_MODULES = (
    bindings, checkpoints, damage, decoder_commands, epochs, heartbeat, operator_commands, order_entry, passwords,
    connection_state, projection, reference_data, session_journal, trade_tape, user_feed,
)  # fmt: skip


def _class_of(kind: Kind) -> Any:
    """Find a kind's record class by name: OrderAccepted for ORDER_ACCEPTED."""
    name = kind.name.title().replace("_", "")
    return next(getattr(module, name) for module in _MODULES if hasattr(module, name))


_CLASSES: Mapping[Kind, Any] = {kind: _class_of(kind) for kind in Kind if kind not in (Kind.TICK, *SCHEMAS)}


def _names_of(enumeration: type[IntEnum]) -> Mapping[int, str]:
    return {int(member): member.name for member in enumeration}


_NAMES: Mapping[str, Mapping[int, str]] = {
    "side": _names_of(order_entry.Side),
    "order_type": _names_of(order_entry.OrderType),
    "time_in_force": _names_of(order_entry.TimeInForce),
    "reject_reason": _names_of(RejectReason),
    "reason": _names_of(CancelReason),
    "liquidity": {user_feed.Liquidity.ADDED: "ADDED", user_feed.Liquidity.REMOVED: "REMOVED"},
    "ord_status": _names_of(order_entry.OrdStatus),
    "scope": _names_of(order_entry.MassScope),
}
"""Enum member names, by field name and value."""
HIDDEN = "***"
"""Shown instead of a password hash, which would allow offline guessing."""
_NANOSECONDS = 1_000_000_000


def describe_payload(payload: bytes) -> tuple[str, dict[str, Any]]:
    """Return the kind's name and the fields by name, with bytes in hex.

    An unknown or malformed payload has the kind `unreadable` and is shown in hex. The `request` of a PossDupRequest is
    decoded too, and starts with its `kind`.
    """
    try:
        fields = decode_fields(payload)
        if fields[0] in SCHEMAS:
            record = decode_record(payload)
            return record.kind.name.lower(), _describe_struct(record)
        kind, named = _describe(fields)
    except (msgspec.DecodeError, MalformedPayloadError, ValueError, TypeError, IndexError):
        return "unreadable", {"bytes": payload.hex()}
    if kind == "poss_dup_request":
        named["request"] = _describe_request(named["request"])
    return kind, named


def _describe_struct(struct: msgspec.Struct) -> dict[str, object]:
    return {name: _describe_value(name, value) for name, value in msgspec.structs.asdict(struct).items()}


def _describe_value(name: str, value: object) -> object:
    """Convert the value of field `name` to types that JSON supports."""
    if name == "password_hash":
        return HIDDEN
    if isinstance(value, Payload):
        return {"kind": value.kind.name.lower()} | _describe_struct(value)
    if isinstance(value, msgspec.Struct):
        return _describe_struct(value)
    if isinstance(value, tuple | list):
        return tuple(_describe_value(name, item) for item in value)
    if isinstance(value, bytes):
        return value.decode("latin-1").replace("\x01", "|") if name == "route" else value.hex()
    return value


def _describe(fields: tuple[Any, ...]) -> tuple[str, dict[str, Any]]:
    """Name a record's kind and fields. Raise ValueError, TypeError or IndexError if they are not a valid record."""
    kind = Kind(fields[0])
    if kind is Kind.TICK:
        return "tick", {}
    named = _name_fields(_CLASSES[kind], fields)
    del named["kind"]
    if "password_hash" in named:
        named["password_hash"] = HIDDEN
    for half in ("maker", "taker"):
        if half in named:
            named[half] = _describe_trade_half(named[half])
    return kind.name.lower(), {name: _hex_encode(value) for name, value in named.items()}


def _name_fields(record: Any, fields: tuple[Any, ...]) -> dict[str, Any]:
    """Name the fields after the record class. Append any reply routing fields as FIX text, under `route`."""
    fields, route = (fields, b"") if len(fields) <= len(record._fields) else split_route(fields)
    named: dict[str, Any] = record(*fields)._asdict()
    return named | {"route": route.decode("latin-1").replace("\x01", "|")} if route else named


def _hex_encode(value: Any) -> Any:
    """Convert bytes to hex recursively, because JSON has no bytes type."""
    if type(value) is bytes:
        return value.hex()
    return tuple(map(_hex_encode, value)) if type(value) is tuple else value


def _describe_trade_half(fields: Any) -> Any:
    try:
        return _name_fields(trade_tape.TradeHalf, fields)
    except TypeError:
        return fields


def _describe_request(fields: Any) -> Any:
    try:
        kind, named = _describe(fields)
    except (ValueError, TypeError, IndexError):
        return fields
    return {"kind": kind} | named


def record_to_json(record: Record) -> dict[str, Any]:
    """Return the `--json` form: positions, times in integer nanoseconds UTC, and the payload fields by name."""
    kind, payload = describe_payload(record.payload)
    return {
        "position": record.position,
        "stream": record.stream,
        "stream_position": record.stream_position,
        "kind": kind,
        "event_time": record.event_time,
        "sequencing_time": record.sequencing_time,
        "payload": payload,
    }


def record_to_line(record: Record) -> str:
    """Format a record as one line: position, time, stream, stream position, kind and fields."""
    kind, payload = describe_payload(record.payload)
    values = " ".join(f"{name}={value_text(name, value)}" for name, value in payload.items())
    location = f"{record.stream}[{record.stream_position}]"
    return f"{record.position:>10}  {time_text(record.sequencing_time)}  {location:<28} {kind:<16} {values}".rstrip()


def payload_text(payload: bytes) -> str:
    """Format a payload as one line."""
    kind, fields = describe_payload(payload)
    return " ".join([kind, *(f"{name}={value_text(name, value)}" for name, value in fields.items())])


def printable(text: str) -> str:
    """Make untrusted text safe for a terminal by escaping non-printable characters, such as `\\x1b`."""
    return "".join(char if char.isprintable() else repr(char)[1:-1] for char in text)


def value_text(name: str, value: Any) -> str:
    """Format a field value, with enums by name and text escaped by `printable`."""
    if value is None:
        return "-"
    if isinstance(value, IntEnum):
        return value.name
    if isinstance(value, dict):
        return "{" + " ".join(f"{printable(inner)}={value_text(inner, item)}" for inner, item in value.items()) + "}"
    if isinstance(value, tuple | list):
        return ",".join(value_text("", item) for item in value)
    return _NAMES[name].get(value, str(value)) if name in _NAMES else printable(str(value))


def price_text(ticks: int, units: Units) -> str:
    """Format a price in ticks with the decimals of the tick size: `10.50`."""
    return decimal_text(ticks * units[0], units[1]).decode()


def quantity_text(lots: int, units: Units) -> str:
    """Format a quantity in lots with the decimals of the lot size."""
    return decimal_text(lots * units[2], units[3]).decode()


def time_text(nanoseconds: int) -> str:
    """Format a timestamp as ISO 8601 UTC with microseconds."""
    seconds, rest = divmod(nanoseconds, _NANOSECONDS)
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%S}.{rest // 1000:06d}Z"
