"""Builders and samples of records.

A builder has its record's name, and keywords with the names of the fields. A test passes what it is about, and the
defaults supply the rest:

    replace_order("A2", orig_cl_ord_id="A1", price=995)

The quantities of orders are in lots, and their prices in ticks. The builders of requests check nothing, so a test can
also build one that the matcher must reject.
"""

from typing import Any

from msgspec.structs import replace

from exchange.record_text import price_text, quantity_text
from exchange.records.codec import decimal_text
from exchange.records.platform.decoder_commands import DecoderActivated, PositionQuarantined
from exchange.records.platform.epochs import RecordsLost
from exchange.records.tables import read_table
from exchange.records.trading.credit import GrantBudget, RevokeBudget
from exchange.records.trading.entities import (
    WEEKDAYS,
    Account,
    Calendar,
    Identifiers,
    Instrument,
    Participant,
    Session,
    Units,
)
from exchange.records.trading.market_data import BookChanged, InstrumentDefined, PublicTrade
from exchange.records.trading.operator_commands import AmendTrade, KillScope, KillSwitchSet, PhaseSet
from exchange.records.trading.order_entry import (
    CancelOrder,
    ChangeRequest,
    InvalidCancel,
    InvalidOrder,
    InvalidReplace,
    MassCancel,
    MassScope,
    MassStatusRequest,
    NewOrder,
    OrderAttributes,
    OrderOptions,
    OrderType,
    OrdStatus,
    PossDupRequest,
    RefusedReplace,
    ReplaceOrder,
    SessionConnected,
    Side,
    StatusRequest,
    TimeInForce,
)
from exchange.records.trading.phases import UTC, Schedule, TradingPhase, ZoneOffsets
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
from exchange.records.trading.scripts import FillOrder, ReleaseRequest
from exchange.records.trading.trade_tape import Trade, TradeHalf
from exchange.streams.api import ReadRun
from exchange.telemetry.status import TradingStatus

UNITS: Units = (1, 2, 1, 0)
"""A tick of 0.01 and a lot of 1."""
NO_IDENTIFIERS = Identifiers()


def order_attributes(
    side: int,
    *,
    quantity: int,
    price: int | None = None,
    symbol: str = "ALFA",
    order_type: int = OrderType.LIMIT,
    time_in_force: int = TimeInForce.DAY,
    account: str | None = None,
    options: OrderOptions | None = None,
) -> OrderAttributes:
    """Build the attributes of an order, by default a limit order for the day."""
    return OrderAttributes(account, symbol, side, order_type, time_in_force, quantity, price, options)


def new_order(
    cl_ord_id: str,
    side: int,
    *,
    quantity: int,
    price: int | None = None,
    symbol: str = "ALFA",
    order_type: int = OrderType.LIMIT,
    time_in_force: int = TimeInForce.DAY,
    account: str | None = None,
    options: OrderOptions | None = None,
    units: Units = UNITS,
    route: bytes = b"",
    sequence_index: int = 1,
    msg_seq_num: int = 1,
) -> NewOrder:
    """Build an order, by default a limit order for the day."""
    attributes = OrderAttributes(account, symbol, side, order_type, time_in_force, quantity, price, options)
    return NewOrder(sequence_index, msg_seq_num, route, cl_ord_id, attributes, units)


def cancel_order(
    cl_ord_id: str,
    *,
    orig_cl_ord_id: str,
    order_position: int | None = None,
    symbol: str = "ALFA",
    side: int = Side.BUY,
    route: bytes = b"",
    sequence_index: int = 1,
    msg_seq_num: int = 1,
) -> CancelOrder:
    return CancelOrder(sequence_index, msg_seq_num, route, cl_ord_id, orig_cl_ord_id, order_position, symbol, side)


def replace_order(
    cl_ord_id: str,
    *,
    orig_cl_ord_id: str,
    order_position: int | None = None,
    symbol: str = "ALFA",
    side: int = Side.BUY,
    quantity: int | None = None,
    price: int | None = None,
    order_type: int = OrderType.LIMIT,
    time_in_force: int | None = None,
    account: str | None = None,
    options: OrderOptions | None = None,
    units: Units = UNITS,
    route: bytes = b"",
    sequence_index: int = 1,
    msg_seq_num: int = 1,
) -> ReplaceOrder:
    """Build a cancel/replace, by default of a limit order. The order keeps each term that is None."""
    return ReplaceOrder(
        sequence_index, msg_seq_num, route, cl_ord_id, orig_cl_ord_id, order_position, symbol, account, side,
        order_type, time_in_force, quantity, price, units, options,
    )  # fmt: skip


def status_request(
    cl_ord_id: str,
    *,
    request_id: str | None = None,
    order_position: int | None = None,
    symbol: str = "ALFA",
    side: int = Side.BUY,
    route: bytes = b"",
    sequence_index: int = 1,
    msg_seq_num: int = 1,
) -> StatusRequest:
    return StatusRequest(sequence_index, msg_seq_num, route, request_id, cl_ord_id, order_position, symbol, side)


def mass_cancel(
    request_id: str,
    *,
    scope: int = MassScope.ALL,
    symbol: str | None = None,
    side: int | None = None,
    whole_participant: bool = False,
    targets: tuple[str, ...] = ("sym-1",),
    route: bytes = b"",
    sequence_index: int = 1,
    msg_seq_num: int = 1,
) -> MassCancel:
    """Build a mass cancel, by default of all the session's orders."""
    return MassCancel(sequence_index, msg_seq_num, route, request_id, scope, symbol, side, whole_participant, targets)


def mass_status_request(
    request_id: str,
    *,
    scope: int = MassScope.ALL,
    symbol: str | None = None,
    side: int | None = None,
    whole_participant: bool = False,
    targets: tuple[str, ...] = ("sym-1",),
    payer: str | None = None,
    route: bytes = b"",
    sequence_index: int = 1,
    msg_seq_num: int = 1,
) -> MassStatusRequest:
    """Build a mass status request, by default for all the session's orders."""
    return MassStatusRequest(
        sequence_index, msg_seq_num, route, request_id, scope, symbol, side, whole_participant, targets, payer=payer
    )


def invalid_order(
    cl_ord_id: str,
    reject_reason: RejectReason,
    *,
    detail: str = "",
    symbol: str = "ALFA",
    side: int = Side.BUY,
    account: str | None = None,
    amounts: bytes = b"",
    route: bytes = b"",
    sequence_index: int = 1,
    msg_seq_num: int = 1,
) -> InvalidOrder:
    """Build the record that a gateway writes for an order that it cannot convert or does not admit."""
    return InvalidOrder(
        sequence_index, msg_seq_num, route, cl_ord_id, account, symbol, side, reject_reason, detail, amounts
    )


def invalid_cancel(
    cl_ord_id: str,
    reject_reason: RejectReason,
    *,
    orig_cl_ord_id: str,
    detail: str = "",
    order_position: int | None = None,
    symbol: str = "ALFA",
    side: int = Side.BUY,
    route: bytes = b"",
    sequence_index: int = 1,
    msg_seq_num: int = 1,
) -> InvalidCancel:
    """Build the record that a gateway writes for a cancel that it cannot convert."""
    return InvalidCancel(
        sequence_index, msg_seq_num, route, cl_ord_id, orig_cl_ord_id, order_position, symbol, side, reject_reason,
        detail,
    )  # fmt: skip


def invalid_replace(
    cl_ord_id: str,
    reject_reason: RejectReason,
    *,
    orig_cl_ord_id: str,
    detail: str = "",
    order_position: int | None = None,
    symbol: str = "ALFA",
    side: int = Side.BUY,
    route: bytes = b"",
    sequence_index: int = 1,
    msg_seq_num: int = 1,
) -> InvalidReplace:
    """Build the record that a gateway writes for a cancel/replace that it cannot convert."""
    return InvalidReplace(
        sequence_index, msg_seq_num, route, cl_ord_id, orig_cl_ord_id, order_position, symbol, side, reject_reason,
        detail,
    )  # fmt: skip


def poss_dup_request(
    request: NewOrder | InvalidOrder | ReplaceOrder | InvalidReplace,
    *,
    orig_sending_time: int | None = None,
    sending_time: int,
    stale_after: int = 0,
    poss_resend: bool = False,
) -> PossDupRequest:
    """Flag a request as a possible duplicate, which by default is never stale. The times are in nanoseconds."""
    return PossDupRequest(orig_sending_time, sending_time, stale_after, poss_resend, request)


def session_connected(
    *,
    fencing_token: int = 1,
    gateway: str = "gateway-1",
    instance_id: int = 1,
    cancels: bool,
    grace_ticks: int = 0,
    good_till_cancel: bool = False,
    sequence_index: int = 1,
    msg_seq_num: int = 1,
) -> SessionConnected:
    """Build the record of a logon. `cancels` says whether the session has cancel on disconnect."""
    return SessionConnected(
        sequence_index, msg_seq_num, fencing_token, gateway, instance_id, cancels, grace_ticks, good_till_cancel
    )


def phase_set(
    phase: TradingPhase, *, symbol: str | None = "ALFA", duration_s: int = 0, who: str = "jane", why: str = ""
) -> PhaseSet:
    """Build the operator's command that sets an instrument's phase or, with `symbol=None`, that of all."""
    return PhaseSet(symbol, phase, duration_s, who, why)


def kill_switch_set(
    scope: KillScope, name: str = "", *, active: bool = True, who: str = "jane", why: str = ""
) -> KillSwitchSet:
    """Build the operator's command that activates a kill switch or, with `active=False`, lifts it."""
    return KillSwitchSet(scope, name, active, who, why)


def amend_trade(
    trade_cause: int,
    *,
    trade_number: int = 1,
    price: str | None = None,
    quantity: str | None = None,
    who: str = "jane",
    why: str = "",
) -> AmendTrade:
    """Build the operator's command that corrects a trade. The trade keeps each term that is None."""
    return AmendTrade(trade_cause, trade_number, price, quantity, who, why)


def bust_trade(trade_cause: int, *, trade_number: int = 1, who: str = "jane", why: str = "") -> AmendTrade:
    """Build the operator's command that busts a trade."""
    return amend_trade(trade_cause, trade_number=trade_number, quantity="0", who=who, why=why)


def records_lost(
    *, first: int = 0, intact_until: int = 0, next_id: int = 0, who: str = "ada", why: str = "it burnt"
) -> RecordsLost:
    return RecordsLost(who, why, first, intact_until, next_id)


def decoder_activated(
    decoder: str,
    *,
    partition: str = "sym-1",
    position: int,
    version: str,
    source_digest: str = "",
    who: str = "ana",
    why: str = "",
) -> DecoderActivated:
    return DecoderActivated(decoder, partition, position, version, source_digest, who, why)


def position_quarantined(
    decoder: str, *, partition: str = "sym-1", position: int, who: str = "ana", why: str = ""
) -> PositionQuarantined:
    return PositionQuarantined(decoder, partition, position, who, why)


def grant_budget(
    account: str,
    *,
    amount: int | str,
    asset: str = "USD",
    scale: int = 2,
    request: int,
    partition: str = "sym-1",
    is_short: bool = False,
    is_frozen: bool = False,
) -> GrantBudget:
    """Build the ledger's answer to the request for funds at the position `request`. `amount` is an exact amount."""
    return GrantBudget(account, asset, partition, request, amount, scale, is_short, is_frozen)


def revoke_budget(
    account: str, *, amount: int | str, asset: str = "USD", request: int, partition: str = "sym-1"
) -> RevokeBudget:
    return RevokeBudget(account, asset, partition, request, amount)


def release_request(
    participant: str,
    *,
    session: str,
    request: Any,
    held: int | None = None,
    is_rejected: bool = False,
    order_position: int | None = None,
    overrides: bytes = b"",
    status: OrdStatus | None = None,
) -> ReleaseRequest:
    """Build the step of a sandbox's script that passes a request to the matcher."""
    return ReleaseRequest(participant, order_position, overrides, status, session, held, request, is_rejected)


def fill_order(
    participant: str,
    *,
    order_position: int,
    quantity: int,
    price: int,
    overrides: bytes = b"",
    status: OrdStatus | None = None,
    is_late: bool = False,
) -> FillOrder:
    """Build the step of a sandbox's script that fills an order."""
    return FillOrder(participant, order_position, overrides, status, quantity, price, is_late)


def instrument_defined(
    symbol: str,
    *,
    units: Units = UNITS,
    max_order_qty: int = 1_000,
    price_band_bps: int | None = None,
    base_asset: str = "ALFA",
    quote_asset: str = "USD",
    min_notional: tuple[int, int] | None = None,
    name: str | None = None,
    identifiers: Identifiers = NO_IDENTIFIERS,
) -> InstrumentDefined:
    return InstrumentDefined(
        symbol, units, max_order_qty, price_band_bps, base_asset, quote_asset, min_notional, name, identifiers
    )


def book_changed(
    symbol: str,
    *,
    cause: int,
    time: int,
    levels: tuple[tuple[int, int, int, int], ...] = (),
    trade: PublicTrade | None = None,
    ends_event: bool = True,
) -> BookChanged:
    """Build a change of the public book. Each level is (side, price, quantity, number of orders)."""
    return BookChanged(symbol, cause, time, levels, trade, ends_event)


def public_trade(
    *,
    cause: int,
    number: int = 1,
    time: int,
    price: int,
    quantity: int,
    aggressor: int | None = None,
    units: Units = UNITS,
) -> PublicTrade:
    return PublicTrade(cause, number, time, price, quantity, aggressor, units)


def trading_status(**fields: Any) -> TradingStatus:
    """Build a matcher's trading status. A field that is not given is zero or empty."""
    empty = TradingStatus(tape_end=0, resting_orders=0, phases={}, orders={}, trades={}, volume={})
    return replace(empty, **fields)


def read_run(
    stream: str,
    payloads: list[bytes],
    *,
    position: int = 0,
    first: int = 0,
    event_time: int = 0,
    sequencing_time: int = 0,
) -> ReadRun:
    """Build consecutive records of a stream, as a reader receives them."""
    return ReadRun(stream, position, first, event_time, sequencing_time, payloads)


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
    attributes = order_attributes(Side.BUY, quantity=100, price=990, account=account)
    return TradeHalf(
        participant,
        session=f"{participant}-1",
        route=b"",
        order_position=5,
        cl_ord_id="C1",
        attributes=attributes,
        cum_qty=100,
        leaves_qty=0,
        notional=99_000,
    )


TRADE = Trade(
    cause=9,
    ordinal=1,
    transact_time=7,
    number=3,
    units=UNITS,
    price=990,
    quantity=100,
    maker=half("ACME", None),
    taker=half("BOLT", "HOUSE"),
)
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


def without_terms(refusal: RefusedReplace) -> InvalidReplace:
    """Return a refusal without the terms of its replace, as gateways wrote it before release 1.5."""
    return InvalidReplace(**{name: getattr(refusal, name) for name in InvalidReplace.__struct_fields__})
