"""Builders and samples of trading records."""

from typing import Any

from msgspec.structs import replace

from exchange.record_text import price_text, quantity_text
from exchange.records.codec import decimal_text
from exchange.records.tables import read_table
from exchange.records.trading.entities import (
    WEEKDAYS,
    Account,
    Calendar,
    Instrument,
    Participant,
    Session,
    Units,
)
from exchange.records.trading.order_entry import (
    ChangeRequest,
    NewOrder,
    OrderAttributes,
    RefusedReplace,
    ReplaceOrder,
    Side,
)
from exchange.records.trading.phases import UTC, Schedule, ZoneOffsets
from exchange.records.trading.reference_data import (
    AccountSet,
    CalendarSet,
    InstrumentSet,
    LimitSet,
    ParticipantSet,
    RefdataRecord,
    SessionSet,
)
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.rules import LATEST_RULES, RULES
from exchange.records.trading.trade_tape import Trade, TradeHalf

UNITS: Units = (1, 2, 1, 0)
"""A tick of 0.01 and a lot of 1."""


def new_order(
    sequence_index: int, msg_seq_num: int, cl_ord_id: str, *attributes: Any, units: Units = UNITS
) -> NewOrder:
    """Build a NewOrder without a route. `attributes` are the fields of OrderAttributes."""
    return NewOrder(sequence_index, msg_seq_num, b"", cl_ord_id, OrderAttributes(*attributes), units)


def amend(record: Any, **changes: Any) -> Any:
    """Return a copy of a record with changed fields. A name that the record lacks changes its OrderAttributes."""
    nested = {name: changes.pop(name) for name in list(changes) if name not in record.__struct_fields__}
    if nested:
        changes["attributes"] = replace(record.attributes, **nested)
    return replace(record, **changes)


def rules_set(rules: int = LATEST_RULES) -> LimitSet:
    """Return the first reference data of a new venue. Without it, a decoder follows the rules of release 1.0."""
    return LimitSet(RULES, rules)


def instrument_set(
    symbol: str,
    units: Units = UNITS,
    max_order_qty: int = 1_000_000,
    *,
    halted: bool = False,
    price_band_bps: int | None = None,
    protection_ticks: int | None = None,
    reference_ticks: int | None = None,
    **keys: Any,
) -> InstrumentSet:
    """Build an instrument's record from the matcher's units. `keys` are further keys of its config table."""
    table = {
        "symbol": symbol,
        "tick": price_text(1, units),
        "lot": quantity_text(1, units),
        "largest_order": quantity_text(max_order_qty, units),
        "price_band": price_band_bps and decimal_text(price_band_bps, 2).decode(),
        "price_protection": protection_ticks and price_text(protection_ticks, units),
        "reference_price": reference_ticks and price_text(reference_ticks, units),
    }
    return InstrumentSet(read_table(Instrument, table | keys), halted)


def participant_set(name: str, user_partition: str = "user-1", **keys: Any) -> ParticipantSet:
    """Build a participant's record from the keys of its config table."""
    return ParticipantSet(read_table(Participant, {"name": name, "user_partition": user_partition} | keys))


def account_set(name: str, participant: str) -> AccountSet:
    return AccountSet(Account(name=name, participant=participant))


def session_set(comp_id: str, password_hash: str = "hash", **keys: Any) -> SessionSet:
    """Build a session's record from the keys of its config table. A session or account belongs to its name's prefix."""
    session = read_table(Session, {"comp_id": comp_id, "participant": comp_id.split("-")[0]} | keys)
    owners = (tuple(name.split("-")[0] for name in names) for names in (session.scope_accounts, session.scope_sessions))
    return SessionSet(session, password_hash, *owners)


def calendar_set(
    day_end: int | None = None, zone: ZoneOffsets = UTC, initial: bool = False, schedule: Schedule | None = None
) -> CalendarSet:
    """Build a calendar's record from the matcher's units. A schedule brings its own zone."""
    table: dict[str, Any] = {"day_end": _format_time(day_end)}
    if schedule is not None:
        zone, keys = schedule.zone, ("opening_auction", "continuous", "closing_auction", "close")
        table["schedule"] = {key: _format_time(getattr(schedule, key)) for key in keys} | {
            "weekdays": [WEEKDAYS[number] for number in schedule.weekdays],
            "holidays": [f"{day // 10_000}-{day // 100 % 100:02}-{day % 100:02}" for day in schedule.holidays],
        }
    return CalendarSet(read_table(Calendar, table | {"time_zone": zone.name}), zone, initial)


def _format_time(seconds: int | None) -> str | None:
    return None if seconds is None else f"{seconds // 3600:02}:{seconds // 60 % 60:02}:{seconds % 60:02}"


def day_end_at(time_of_day: int) -> CalendarSet:
    """Build the initial calendar of a venue in UTC whose days end `time_of_day` seconds after midnight."""
    return calendar_set(time_of_day, initial=True)


def half(participant: str, account: str | None) -> TradeHalf:
    attributes = OrderAttributes(account, "ALFA", Side.BUY, 2, 0, 100, 990)
    return TradeHalf(participant, f"{participant}-1", b"", 5, "C1", attributes, 100, 0, 99_000)


TRADE = Trade(9, 1, 7, 3, UNITS, 990, 100, half("ACME", None), half("BOLT", "HOUSE"))
SYM_1_REFDATA: list[RefdataRecord] = [
    LimitSet("remembered_orders", 100_000),
    day_end_at(0),
    instrument_set("ALFA"),
    instrument_set("BETA"),
    participant_set("ACME"),
    participant_set("BOLT", "user-2"),
    participant_set("CRUX"),
]


def refuse(replace: ReplaceOrder, reason: RejectReason = RejectReason.THROTTLED) -> RefusedReplace:
    """Build the record that a gateway writes for a replace that it does not admit."""
    shared = {name: getattr(replace, name) for name in ChangeRequest.__struct_fields__}
    return RefusedReplace(**shared | {"side": replace.side}, reject_reason=reason, detail="", terms=replace)
