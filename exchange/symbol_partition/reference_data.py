"""Decodes a symbol partition's `refdata` stream.

Decoders ignore a record that is malformed or adds an existing entry. Operator commands are validated before they are
published, so a decoder only has to avoid raising (architecture, rule 10).
"""

from itertools import chain
from typing import Any, Final

from exchange.records.kinds import Kind
from exchange.records.trading.reference_data import (
    NO_OPTIONS,
    AccountAdded,
    DayEndSet,
    DropCopyScopeSet,
    InstrumentAdded,
    LimitSet,
    ParticipantAdded,
    ResetScheduleSet,
    SessionAdded,
    SessionOptions,
    SessionRemoved,
)
from exchange.symbol_partition.order_rules import MAX_INT, decode_input

MAX_DECIMALS = 18
"""The maximum decimal places of a tick or lot size: 10**18 is the largest power of ten that fits in a record."""

MAX_TIME_OF_DAY_S = 86_399
"""The last second of a day. Trading days end on a whole second."""

_DROP_COPY_SCOPE_TYPES = ((int, str, tuple, tuple, tuple, str, str), (int, str, tuple, tuple, tuple, str, str, tuple))

ReferenceData = InstrumentAdded | ParticipantAdded | LimitSet | DayEndSet | SessionAdded | AccountAdded
"""Records that add reference data."""


ReferenceDataChange = SessionRemoved | DropCopyScopeSet | ResetScheduleSet
"""Records that change reference data. A later one supersedes an earlier one."""


def decode_reference_data(payload: bytes) -> ReferenceData | ReferenceDataChange | None:
    """Decode a `refdata` record. Return None if the payload is malformed."""
    fields = decode_input(payload)
    kind = fields[0]
    if kind == Kind.INSTRUMENT_ADDED and _is_instrument(fields):
        return InstrumentAdded(*fields)
    if kind == Kind.PARTICIPANT_ADDED and _is_participant(fields):
        return ParticipantAdded(*fields)
    if kind == Kind.LIMIT_SET and _is_limit(fields):
        return LimitSet(*fields)
    if kind == Kind.DAY_END_SET and _is_day_end(fields):
        return DayEndSet(*fields)
    if kind == Kind.SESSION_ADDED and _is_session(fields):
        return SessionAdded(*fields)._replace(options=SessionOptions(*fields[4]))
    if kind == Kind.SESSION_REMOVED and _is_removal(fields):
        return SessionRemoved(*fields)
    if kind == Kind.ACCOUNT_ADDED and _is_account(fields):
        return AccountAdded(*fields)
    if kind == Kind.DROP_COPY_SCOPE_SET and _is_drop_copy_scope(fields):
        return DropCopyScopeSet(*fields)
    if kind == Kind.RESET_SCHEDULE_SET and tuple(map(type, fields)) == (int, str, str, str):
        return ResetScheduleSet(*fields)
    return None


def _is_instrument(fields: tuple[Any, ...]) -> bool:
    types = tuple(map(type, fields))
    if types[:4] != (int, str, tuple, int) or types[5:] != (str, str) or types[4] not in (int, type(None)):
        return False
    _, symbol, units, largest_order, price_band = fields[:5]
    return (
        symbol != ""
        and tuple(map(type, units)) == (int, int, int, int)
        and all(0 < mantissa <= MAX_INT for mantissa in units[::2])
        and all(0 <= decimals <= MAX_DECIMALS for decimals in units[1::2])
        and 0 < largest_order <= MAX_INT
        and (price_band is None or 0 < price_band <= MAX_INT)
    )


def _is_participant(fields: tuple[Any, ...]) -> bool:
    # The participant name is a component of stream names, so it may not contain a slash.
    return tuple(map(type, fields)) == (int, str, str, str, str) and "" not in fields[1:3] and "/" not in fields[1]


def _is_limit(fields: tuple[Any, ...]) -> bool:
    return tuple(map(type, fields)) == (int, str, int, str, str) and 0 < fields[2] <= MAX_INT


def _is_day_end(fields: tuple[Any, ...]) -> bool:
    return tuple(map(type, fields)) == (int, int, str, str) and 0 <= fields[1] <= MAX_TIME_OF_DAY_S


_OPTIONAL_TYPES: Final = {"committed": int, "default_account": str, "time_decimals": int}
_ELEMENT_TYPES: Final = {"ignored_tags": int}
"""The element types of list options. The default is str."""


def _is_session(fields: tuple[Any, ...]) -> bool:
    return (
        tuple(map(type, fields)) == (int, str, str, str, tuple, str, str, str)
        and "" not in (*fields[1:4], fields[5])
        and "/" not in fields[1] + fields[2]
        and _are_options(fields[4])
    )


def _are_options(fields: tuple[Any, ...]) -> bool:
    """Return whether the fields are valid SessionOptions. Records from earlier versions may have fewer fields."""
    if len(fields) > len(NO_OPTIONS):
        return False
    return all(_is_option(name, value) for name, value in SessionOptions(*fields)._asdict().items())


def _is_option(name: str, value: Any) -> bool:
    if name in _OPTIONAL_TYPES:
        return value is None or type(value) is _OPTIONAL_TYPES[name]
    default = getattr(NO_OPTIONS, name)
    is_list = type(default) is tuple
    return type(value) is type(default) and (
        not is_list or all(type(each) is _ELEMENT_TYPES.get(name, str) for each in value)
    )


def _is_removal(fields: tuple[Any, ...]) -> bool:
    return tuple(map(type, fields)) == (int, str, str, str) and fields[1] != ""


def _is_account(fields: tuple[Any, ...]) -> bool:
    return tuple(map(type, fields)) == (int, *[str] * 4) and "" not in fields[1:3]


def _is_drop_copy_scope(fields: tuple[Any, ...]) -> bool:
    """Return whether the fields are a well-formed DropCopyScopeSet. Older records have no `projections`."""
    if tuple(map(type, fields)) not in _DROP_COPY_SCOPE_TYPES or fields[1] == "":
        return False
    _, _, participants, accounts, sessions, _, _, *projections = fields
    return all(type(participant) is str for participant in participants) and all(
        type(owned) is tuple and tuple(map(type, owned)) == (str, str)
        for owned in (*accounts, *sessions, *chain(*projections))
    )
