"""Formats records as text or JSON, with the field names of their kind."""

import re
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from enum import IntEnum
from typing import TypedDict

import msgspec

from exchange.records.codec import DECODE_ERRORS, Payload, decimal_text
from exchange.records.platform.projection import Projected
from exchange.records.positions import Record
from exchange.records.registry import decode_record
from exchange.records.tables import Table
from exchange.records.trading import order_entry
from exchange.records.trading.entities import ANY_PRECISION, Units
from exchange.records.trading.operator_commands import KillScope
from exchange.records.trading.trade_tape import Fee
from exchange.runtime.times import MICROSECOND_NS, SECOND_NS, UtcNs


def _names_of(enumeration: type[IntEnum]) -> Mapping[int, str]:
    return {int(member): member.name for member in enumeration}


_NAMES: Mapping[str, Mapping[int, str]] = {
    "side": _names_of(order_entry.Side),
    "order_type": _names_of(order_entry.OrderType),
    "time_in_force": _names_of(order_entry.TimeInForce),
    "scope": _names_of(order_entry.MassScope),
}
"""The names of enum members, by field name and value.

These fields are decoded as plain numbers, because a member may send a value that the venue does not support.
"""
_FIX_FIELDS = ("route", "amounts", "echo", "overrides", "message")
"""The record fields that hold encoded FIX. They are shown as text, with `|` in place of SOH."""
TIME_FIELDS = ("expire_time", "closes_at", "settles_at", "read_at")
"""The fields whose nanoseconds are shown to people as a date and time."""
UNIX_EPOCH = datetime.fromtimestamp(0, UTC)

HIDDEN = "***"
"""The placeholder for a secret: a join code, or the hash of a password or token.

A hash is a secret too, because it would let an attacker test guesses offline.
"""
_FORMULA_START = re.compile(r"""(^|;)(?=[ "]*[=+\-@\uff1d\uff0b\uff0d\uff20'])""")
"""Matches the start of a CSV cell that a spreadsheet could run as a formula (CWE-1236).

It also matches a cell that starts with an apostrophe, because the escape character must itself be escaped. The text
after a semicolon counts as a new cell, because some locales use the semicolon as the separator.
"""


def describe_payload(payload: bytes) -> tuple[str, dict[str, object]]:
    """Return the kind's name and the fields by name. Bytes are shown in hex, except that FIX is shown as text.

    Secrets are replaced by HIDDEN. An unknown or malformed payload has the kind `unreadable` and is shown in hex. The
    `request` of a PossDupRequest and the `record` of a Projected are decoded too, and start with their `kind`.
    """
    if not payload:
        return "tick", {}
    try:
        record = decode_record(payload)
    except DECODE_ERRORS:
        return "unreadable", {"bytes": payload.hex()}
    return record.kind.name.lower(), _describe_struct(record)


def _describe_struct(struct: msgspec.Struct) -> dict[str, object]:
    fields = {name: _describe_value(name, value) for name, value in msgspec.structs.asdict(struct).items()}
    # Decode the inner record, so that its secrets are hidden too. Shown in hex, it could reveal a password hash.
    if isinstance(struct, Projected):
        kind, inner = describe_payload(struct.record)
        fields["record"] = {"kind": kind} | inner
    return fields


def _describe_value(name: str, value: object) -> object:
    """Convert the value of field `name` to types that JSON supports."""
    if name in ("password_hash", "token_hash", "join_code"):
        return HIDDEN
    # Convert a KillScope to its name here. Its field is called `scope`, and `value_text` reads a number in such a field
    # as a MassScope.
    if isinstance(value, KillScope):
        return value.name.lower()
    if isinstance(value, Payload):
        return {"kind": value.kind.name.lower()} | _describe_struct(value)
    if isinstance(value, order_entry.OrderOptions):
        return {option: setting for option, setting in _describe_struct(value).items() if setting}
    if isinstance(value, Table):
        return msgspec.to_builtins(value)
    if isinstance(value, msgspec.Struct):
        return _describe_struct(value)
    if isinstance(value, tuple | list):
        return tuple(_describe_value(name, item) for item in value)
    if isinstance(value, bytes):
        return value.decode("latin-1").replace("\x01", "|") if name in _FIX_FIELDS else value.hex()
    return value


class RecordJson(TypedDict):
    """A line of `ordinal tail --json`. Times are in nanoseconds UTC, and `payload` holds the fields by name."""

    position: int
    stream: str
    stream_position: int
    kind: str
    event_time: UtcNs
    sequencing_time: UtcNs
    payload: Mapping[str, object]


def record_to_json(record: Record) -> RecordJson:
    """Return the `--json` form of a record."""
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


def record_to_raw_json(record: Record) -> dict[str, object]:
    """Return the `--raw` form of a record, which loses nothing: the payload is in hexadecimal."""
    return record._asdict() | {"payload": record.payload.hex()}


def record_to_line(record: Record) -> str:
    """Format a record as one line: position, time, stream, stream position, kind and fields."""
    return json_to_line(record_to_json(record))


def json_to_line(record: RecordJson) -> str:
    """Format a result of `record_to_json` as one line."""
    values = " ".join(f"{name}={value_text(name, value)}" for name, value in record["payload"].items())
    time, location = time_text(record["sequencing_time"]), f"{record['stream']}[{record['stream_position']}]"
    return f"{record['position']:>10}  {time}  {location:<28} {record['kind']:<16} {values}".rstrip()


def payload_text(payload: bytes) -> str:
    """Format a payload as one line."""
    kind, fields = describe_payload(payload)
    return " ".join([kind, *(f"{name}={value_text(name, value)}" for name, value in fields.items())])


def printable(text: str) -> str:
    """Make untrusted text safe for a terminal by escaping non-printable characters, such as `\\x1b`."""
    if text.isprintable():
        return text
    return "".join(char if char.isprintable() else repr(char)[1:-1] for char in text)


def escape_cell(text: str) -> str:
    """Make a CSV cell safe to open: escape control characters, and put an apostrophe before a possible formula."""
    return escape_formulas(printable(text))


def escape_formulas(text: str) -> str:
    """Put an apostrophe before each possible formula in a CSV cell. The text must have no control characters."""
    return _FORMULA_START.sub(r"\1'", text)


def value_text(name: str, value: object) -> str:
    """Format a field value, with enums by name and text escaped by `printable`."""
    if value is None:
        return "-"
    if isinstance(value, IntEnum):
        return value.name
    if name in TIME_FIELDS and isinstance(value, int):
        return time_text(value)
    if isinstance(value, dict):
        pairs = (f"{printable(str(key))}={value_text(str(key), item)}" for key, item in value.items())
        return "{" + " ".join(pairs) + "}"
    if isinstance(value, tuple | list):
        return ",".join(value_text("", item) for item in value)
    return _NAMES[name].get(value, str(value)) if name in _NAMES and isinstance(value, int) else printable(str(value))


def price_text(ticks: int, units: Units) -> str:
    """Format a price in ticks with the decimals of the tick size: `10.50`."""
    mantissa, decimals, _, _ = units
    return _format_in_units(ticks * mantissa, decimals, units)


def quantity_text(lots: int, units: Units) -> str:
    """Format a quantity in lots with the decimals of the lot size."""
    _, _, mantissa, decimals = units
    return _format_in_units(lots * mantissa, decimals, units)


def fee_text(fee: Fee) -> str:
    """Format the amount of a fee, without its asset: `4.22`, or `-1.05` for a rebate."""
    return decimal_text(int(fee.amount), fee.decimals).decode()


def find_fee_currency(fee: Fee) -> str | None:
    """Return a fee's asset as a currency code for members, or None if the asset's name is not alphanumeric."""
    return fee.asset if fee.asset.isalnum() else None


def _format_in_units(value: int, decimals: int, units: Units) -> str:
    return shortest_text(value, decimals) if units == ANY_PRECISION else decimal_text(value, decimals).decode()


def shortest_text(value: int, decimals: int) -> str:
    """Format value / 10**decimals without trailing zeros. `decimals` must be above 0."""
    return decimal_text(value, decimals).rstrip(b"0").rstrip(b".").decode()


def to_datetime(time: UtcNs) -> datetime:
    """Convert a time to a datetime in UTC, rounded down to a microsecond."""
    return UNIX_EPOCH + timedelta(0, 0, time // MICROSECOND_NS)


def to_nanoseconds(moment: datetime) -> UtcNs:
    """Convert a time with a UTC offset to nanoseconds since 1970 UTC."""
    return (moment - UNIX_EPOCH) // timedelta(microseconds=1) * MICROSECOND_NS


def time_text(nanoseconds: UtcNs) -> str:
    """Format a timestamp as ISO 8601 UTC with microseconds."""
    seconds, rest = divmod(nanoseconds, SECOND_NS)
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%S}.{rest // MICROSECOND_NS:06d}Z"
