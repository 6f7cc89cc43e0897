"""Records for people and tools: a payload as the names and values that its kind says."""

from collections.abc import Mapping
from datetime import UTC, datetime
from enum import IntEnum
from typing import Any

from exchange.records.codec import MalformedPayloadError, decode_fields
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
    """The class of a kind has its name: OrderAccepted of ORDER_ACCEPTED."""
    name = kind.name.title().replace("_", "")
    return next(getattr(module, name) for module in _MODULES if hasattr(module, name))


_CLASSES: Mapping[Kind, Any] = {kind: _class_of(kind) for kind in Kind if kind is not Kind.TICK}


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
"""By field: what its numbers are called."""
HIDDEN = "***"
"""In place of a password's hash: whoever has it can try passwords at leisure."""
_NANOSECONDS = 1_000_000_000


def describe_payload(payload: bytes) -> tuple[str, dict[str, Any]]:
    """(name of the kind, fields by name, bytes in hex). What no version of ours wrote is `unreadable`, in hex too.

    The `request` of a PossDupRequest is shown the same way, with its `kind` in front.
    """
    try:
        kind, named = _describe(decode_fields(payload))
    except (MalformedPayloadError, ValueError, TypeError, IndexError):
        return "unreadable", {"bytes": payload.hex()}
    if kind == "sent_again":
        named["request"] = _request(named["request"])
    return kind, named


def _describe(fields: tuple[Any, ...]) -> tuple[str, dict[str, Any]]:
    """ValueError, TypeError or IndexError for the fields of no record."""
    kind = Kind(fields[0])
    if kind is Kind.TICK:
        return "tick", {}
    named = _with_route(_CLASSES[kind], fields)
    del named["kind"]
    if "password_hash" in named:
        named["password_hash"] = HIDDEN
    if type(named.get("options")) is tuple:
        named["options"] = reference_data.SessionOptions(*named["options"])._asdict()
    for half in ("maker", "taker"):
        if half in named:
            named[half] = _trade_half(named[half])
    return kind.name.lower(), {name: _in_hex(value) for name, value in named.items()}


def _with_route(record: Any, fields: tuple[Any, ...]) -> dict[str, Any]:
    """The fields by the names of a record's class, and behind them its `route` as FIX text, if it has one."""
    fields, route = (fields, b"") if len(fields) <= len(record._fields) else split_route(fields)
    named: dict[str, Any] = record(*fields)._asdict()
    return named | {"route": route.decode("latin-1").replace("\x01", "|")} if route else named


def _in_hex(value: Any) -> Any:
    """A value without bytes, however deep they lie: JSON has none."""
    if type(value) is bytes:
        return value.hex()
    return tuple(map(_in_hex, value)) if type(value) is tuple else value


def _trade_half(fields: Any) -> Any:
    try:
        return _with_route(trade_tape.TradeHalf, fields)
    except TypeError:
        return fields


def _request(fields: Any) -> Any:
    try:
        kind, named = _describe(fields)
    except (ValueError, TypeError, IndexError):
        return fields
    return {"kind": kind} | named


def record_to_json(record: Record) -> dict[str, Any]:
    """What `--json` prints: positions, times in integer nanoseconds UTC, and the payload by name."""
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
    """One line for a human: position, time, stream and its position, kind, values."""
    kind, payload = describe_payload(record.payload)
    values = " ".join(f"{name}={value_text(name, value)}" for name, value in payload.items())
    place = f"{record.stream}[{record.stream_position}]"
    return f"{record.position:>10}  {time_text(record.sequencing_time)}  {place:<28} {kind:<16} {values}".rstrip()


def payload_text(payload: bytes) -> str:
    """A payload alone, in one line."""
    kind, fields = describe_payload(payload)
    return " ".join([kind, *(f"{name}={value_text(name, value)}" for name, value in fields.items())])


def printable(text: str) -> str:
    """Text that others wrote, for a terminal: what it would obey or hide is shown as Python escapes it, `\\x1b`."""
    return "".join(char if char.isprintable() else repr(char)[1:-1] for char in text)


def value_text(name: str, value: Any) -> str:
    """A value of a payload for a human: enumerations by name, text as `printable` shows it."""
    if value is None:
        return "-"
    if isinstance(value, dict):
        return "{" + " ".join(f"{inner}={value_text(inner, item)}" for inner, item in value.items()) + "}"
    if isinstance(value, tuple | list):
        return ",".join(value_text("", item) for item in value)
    return _NAMES[name].get(value, str(value)) if name in _NAMES else printable(str(value))


def price_text(ticks: int, units: Units) -> str:
    """A price as the instrument's ticks write it: `10.50`."""
    return decimal_text(ticks * units[0], units[1]).decode()


def quantity_text(lots: int, units: Units) -> str:
    """A quantity as the instrument's lots write it."""
    return decimal_text(lots * units[2], units[3]).decode()


def time_text(nanoseconds: int) -> str:
    """An instant as ISO 8601 UTC with microseconds."""
    seconds, rest = divmod(nanoseconds, _NANOSECONDS)
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%S}.{rest // 1000:06d}Z"
