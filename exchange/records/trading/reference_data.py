"""Records that set the venue's entities, as found in the plan log and in a partition's `refdata` stream.

A record named `...Set` is an upsert: it creates its entity or replaces all of its settings. It never lifts a halt or a
kill switch, and never enables a disabled session.

Each record has the operator's name (`who`) and a reason (`why`). The record's timestamp is its sequencing time.
Decoders ignore a record that is malformed or has an invalid entity.
"""

from collections.abc import Callable
from typing import Annotated

import msgspec

from exchange.records.authors import Origin
from exchange.records.codec import MAX_INT, MAX_SCALE, Payload, try_decode
from exchange.records.kinds import Kind
from exchange.records.trading.entities import (
    DEFAULT_QUOTE_SCALE,
    WEEKDAYS,
    Account,
    Asset,
    Calendar,
    DecimalText,
    Instrument,
    InstrumentDefaults,
    Participant,
    Session,
    Token,
)
from exchange.records.trading.phases import Schedule, ZoneOffsets
from exchange.records.trading.rules import Rules

STREAM = "refdata"

REMEMBERED_ORDERS = "remembered_orders"
"""The name of the LimitSet for the minimum number of past ClOrdIDs that a matcher remembers per participant."""

REMEMBERED_ORDER_DAYS = "remembered_order_days"
"""The name of the LimitSet for the number of trading days after which a matcher may forget a ClOrdID.

This limit needs the rules of release 1.3.
"""

STALL_TIMEOUT_MS = "stall_timeout_ms"
"""The name of the LimitSet that bounds how long an order may wait for a stalled partition."""

REMEMBERED_TRADES = "remembered_trades"
"""The name of the LimitSet for the number of recent trades that can still be busted or corrected."""

MAX_OPEN_ORDERS = "max_open_orders"
"""The name of the LimitSet for the maximum number of open orders. A participant's own limit takes precedence."""

RECORDS_PER_S = "records_per_s"
"""The name of the LimitSet that gives each participant's quota of records."""

TICK_INTERVAL_MS = "tick_interval_ms"
"""The name of the LimitSet that tells decoders how much time one clock tick stands for."""

KEEPS_DAY_ORDERS = "keeps_day_orders"
"""The name of the LimitSet with which a game or a sandbox keeps its Day orders past midnight. No config can set it."""

CONFIG = Origin.CONFIG.value
"""The `who` of the records that the venue publishes from its config when it starts."""

_Text = Annotated[str, msgspec.Meta(min_length=1)]
_Positive = Annotated[int, msgspec.Meta(gt=0, le=MAX_INT)]
_Decimals = Annotated[int, msgspec.Meta(ge=0, le=MAX_SCALE)]

ValidUnits = tuple[_Positive, _Decimals, _Positive, _Decimals]
"""Like `Units`, but checked when it is decoded. Input records use this type."""


class InstrumentSet(Payload, frozen=True, tag=Kind.INSTRUMENT_SET.value):
    """Lists an instrument, or replaces its settings.

    A change of the tick size, lot size, assets or `max_price` halts the instrument and cancels its orders. From the
    rules of release 1.2 on, a change of a contract's description also cancels its orders.

    A new listing starts in the scheduled phase. It starts halted instead if `halted` is set, or if the symbol was
    delisted from this partition before.

    `quote_scale` is the number of decimal places of the quote asset. Fees are rounded to that many places.
    """

    instrument: Instrument
    halted: bool = False
    who: str = CONFIG
    why: str = ""
    quote_scale: _Decimals = DEFAULT_QUOTE_SCALE


class InstrumentDelisted(Payload, frozen=True, tag=Kind.INSTRUMENT_DELISTED.value):
    """Ends trading in a listed instrument in this partition, and cancels its orders.

    - `moved_to` is the partition that will list the instrument next, or None if this is not part of a move.
    - `settlement_price` settles a cash-settled instrument. The ledger converts its positions to cash at this price, and
      the instrument can never be listed again.
    - `repeats` is normally 0. If a decoder has skipped the settlement, the operator publishes this record again, with
      `repeats` raised by one.
    """

    symbol: _Text
    who: str = CONFIG
    why: str = ""
    moved_to: _Text | None = None
    settlement_price: DecimalText | None = None
    repeats: int = 0


class ResultAnnounced(Payload, frozen=True, tag=Kind.RESULT_ANNOUNCED.value):
    """Ends trading in a contract, and publishes its settlement price. It replaces any earlier announcement.

    Nothing is paid yet. At the venue time `settles_at`, the operator service writes an InstrumentDelisted, which
    settles the contract. If the contract moves to another partition, that partition receives this record before the
    contract's InstrumentSet.
    """

    symbol: _Text
    price: DecimalText
    settles_at: _Positive
    who: str = CONFIG
    why: str = ""


class PaymentHeld(ResultAnnounced, frozen=True, tag=Kind.PAYMENT_HELD.value):
    """Suspends the payment of an announced result, because it fell due in safe mode or under the venue's kill switch.

    The record replaces the ResultAnnounced, and repeats its fields. Market data still shows the price, but no time of
    payment. The contract is paid only after a new ResultAnnounced.
    """


class PaymentDelaySet(Payload, frozen=True, tag=Kind.PAYMENT_DELAY_SET.value):
    """Records the delay between a result's announcement and its payment. Only the plan log has this record.

    The record is in the same plan as the ResultAnnounced. If the payment is held, the operator service uses the stored
    delay to schedule the payment again.
    """

    symbol: _Text
    delay_s: _Positive
    who: str = CONFIG
    why: str = ""


class ResultWithdrawn(Payload, frozen=True, tag=Kind.RESULT_WITHDRAWN.value):
    """Withdraws the announced result that has this `price` and `settles_at`.

    The contract is then halted, unless its closing time has passed.
    """

    symbol: _Text
    price: DecimalText
    settles_at: _Positive
    who: str = CONFIG
    why: str = ""


class InstrumentDefaultsSet(Payload, frozen=True, tag=Kind.INSTRUMENT_DEFAULTS_SET.value):
    """Replaces the default settings for instruments that are added later. Only the plan log has this record."""

    defaults: InstrumentDefaults
    who: str = CONFIG
    why: str = ""


class ParticipantSet(Payload, frozen=True, tag=Kind.PARTICIPANT_SET.value):
    """Adds a participant, or replaces its settings.

    Only the participant's first ParticipantSet sets its `user_partition`, and makes the ledger deposit its
    `opening_balances`. Later ones do neither.
    """

    participant: Participant
    who: str = CONFIG
    why: str = ""


class AccountSet(Payload, frozen=True, tag=Kind.ACCOUNT_SET.value):
    """Registers an account to a participant. A later record cannot give the account to another participant."""

    account: Account
    who: str = CONFIG
    why: str = ""


class AssetSet(Payload, frozen=True, tag=Kind.ASSET_SET.value):
    """Declares an asset. The ledger receives it as a DefineAsset."""

    asset: Asset
    who: str = CONFIG
    why: str = ""


class LimitSet(Payload, frozen=True, tag=Kind.LIMIT_SET.value):
    """Sets a decoder's limit from this position on.

    `name` is the limit's key in the config, such as `max_open_orders`. The LimitSet named `rules` is special: it
    selects the rules (rules.py).
    """

    name: str
    value: _Positive
    who: str = CONFIG
    why: str = ""


class RulesSet(Payload, frozen=True, tag=Kind.RULES_SET.value):
    """Selects the rules of the whole venue. Each partition receives it as a LimitSet named `rules`.

    A release that is older than the selected rules cannot decode this record, and therefore refuses to start the venue.
    """

    rules: Rules
    who: str = CONFIG
    why: str = ""


class CalendarSet(Payload, frozen=True, tag=Kind.CALENDAR_SET.value):
    """Sets the calendar from this record's sequencing time on (exchange.reference.trading_calendar).

    `zone` has the offsets of the calendar's time zone. `initial` is set if this is the partition's first calendar, and
    the partition has not listed an instrument yet. No trading day is in progress then, so the calendar applies without
    a transition.
    """

    calendar: Calendar
    zone: ZoneOffsets
    initial: bool = False
    who: str = CONFIG
    why: str = ""

    @property
    def schedule(self) -> Schedule | None:
        """The calendar's schedule in the form that the matcher follows."""
        if (hours := self.calendar.schedule) is None:
            return None
        times = hours.times
        return Schedule(
            opening_auction=times.get("opening_auction"),
            continuous=times["continuous"],
            closing_auction=times.get("closing_auction"),
            close=times["close"],
            zone=self.zone,
            weekdays=tuple(number for number, name in enumerate(WEEKDAYS) if name in hours.weekdays),
            holidays=tuple(day.year * 10_000 + day.month * 100 + day.day for day in hours.holidays),
        )


class SessionSet(Payload, frozen=True, tag=Kind.SESSION_SET.value):
    """Adds a FIX session, or replaces its settings.

    The only symbol partition that gets this record is the session's home partition.

    `password_hash` is an argon2 hash. For the session of a member token, it is `$sha256$` and the token's hash instead.

    `account_owners` has the participant that owns each of the session's `scope_accounts`, in the same order.
    `session_owners` does the same for `scope_sessions`.
    """

    session: Session
    password_hash: _Text
    account_owners: tuple[str, ...] = ()
    session_owners: tuple[str, ...] = ()
    who: str = CONFIG
    why: str = ""

    def __post_init__(self) -> None:
        names = len(self.session.scope_accounts), len(self.session.scope_sessions)
        if names != (len(self.account_owners), len(self.session_owners)):
            raise ValueError("each account and session in the scope needs an owner")


class SessionRemoved(Payload, frozen=True, tag=Kind.SESSION_REMOVED.value):
    """Logs a FIX session out and removes it. Its orders stay in the book."""

    session: _Text
    who: str = CONFIG
    why: str = ""


class SessionDisabled(Payload, frozen=True, tag=Kind.SESSION_DISABLED.value):
    """Logs a FIX session out and rejects its Logons. With `disabled` false, it enables the session again."""

    session: _Text
    disabled: bool
    who: str = CONFIG
    why: str = ""


class TokenSet(Payload, frozen=True, tag=Kind.TOKEN_SET.value):
    """Creates or replaces a bearer token. `token_hash` is the SHA-256 of its secret, in hex."""

    token: Token
    token_hash: _Text
    who: str = CONFIG
    why: str = ""


class TokenRevoked(Payload, frozen=True, tag=Kind.TOKEN_REVOKED.value):
    """Removes a bearer token."""

    name: _Text
    who: str = CONFIG
    why: str = ""


class JoiningOpened(Payload, frozen=True, tag=Kind.JOINING_OPENED.value):
    """Lets anyone who has `join_code` become a participant. It replaces any earlier JoiningOpened.

    `participant` is the template for the new participants. Each gets the template's settings, but has its own name. The
    join code is stored in clear text, because it is so short that a hash would not protect it.
    """

    participant: Participant
    join_code: _Text
    max_participants: _Positive
    who: str = CONFIG
    why: str = ""


class JoiningClosed(Payload, frozen=True, tag=Kind.JOINING_CLOSED.value):
    """Ends joining with a code."""

    who: str = CONFIG
    why: str = ""


class ParticipantJoined(Payload, frozen=True, tag=Kind.PARTICIPANT_JOINED.value):
    """Notes that a participant has joined with a code. It is in the same plan as the participant's ParticipantSet."""

    participant: _Text
    who: str = CONFIG
    why: str = ""


class SafeModeSet(Payload, frozen=True, tag=Kind.SAFE_MODE_SET.value):
    """Enters or leaves safe mode.

    In safe mode, nothing trades and no announced result is paid. A bearer token can be used only to read, and for
    commands that restrict trading, such as cancels and halts.

    A release that cannot decode this record refuses to start the venue.
    """

    active: bool
    who: str = CONFIG
    why: str = ""


class ConfigApplied(Payload, frozen=True, tag=Kind.CONFIG_APPLIED.value):
    """Ends a plan that `ordinal apply` has taken from the venue's own files. Only the plan log has this record.

    It tells such a plan from a command, which an untouched file must not revert.
    """

    who: str = CONFIG
    why: str = ""


RefdataRecord = (
    InstrumentSet
    | InstrumentDefaultsSet
    | InstrumentDelisted
    | ResultAnnounced
    | PaymentHeld
    | PaymentDelaySet
    | ResultWithdrawn
    | ParticipantSet
    | AccountSet
    | AssetSet
    | LimitSet
    | RulesSet
    | CalendarSet
    | SessionSet
    | SessionRemoved
    | SessionDisabled
    | TokenSet
    | TokenRevoked
    | JoiningOpened
    | JoiningClosed
    | ParticipantJoined
    | SafeModeSet
    | ConfigApplied
)
"""Any record of this module.

The `refdata` stream of a symbol partition has only some of these kinds. It has no records about assets, tokens or
joining, and no RulesSet, InstrumentDefaultsSet, PaymentDelaySet or ConfigApplied.
"""

_decode: Callable[[bytes], RefdataRecord] = msgspec.msgpack.Decoder(RefdataRecord).decode


def decode_reference_data(payload: bytes) -> RefdataRecord | None:
    """Decode a `refdata` record. Return None if the payload is malformed."""
    return try_decode(_decode, payload)
