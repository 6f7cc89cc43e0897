"""Records of a symbol partition's `refdata` stream.

An instrument is identified by its creation order (architecture, time and reference data). Each record has the
operator's name (`who`) and a reason (`why`); its sequencing time is the timestamp. Decoders ignore a record that is
malformed or adds an existing entry.
"""

from collections.abc import Callable, Iterable
from typing import Annotated, NamedTuple

import msgspec

from ordinal.exchange.records.codec import MAX_INT, Options, Payload, try_decode
from ordinal.exchange.records.kinds import Kind
from ordinal.exchange.records.trading.phases import Schedule, ZoneOffsets

STREAM = "refdata"

Units = tuple[int, int, int, int]
"""(tick mantissa, tick decimals, lot mantissa, lot decimals): a tick of 0.05 and a lot of 1 are (5, 2, 1, 0)."""

STALL_TIMEOUT_MS = "stall_timeout_ms"
"""The name of the LimitSet that bounds how long an order may wait for a stalled partition."""

REMEMBERED_TRADES = "remembered_trades"
"""The name of the LimitSet that sizes the window of trades which can be busted or corrected."""

MAX_OPEN_ORDERS = "max_open_orders"
"""The name of the LimitSet that bounds the open orders of a participant without a limit of its own."""

RECORDS_PER_S = "records_per_s"
"""The name of the LimitSet that gives each participant's quota of records."""

TICK_INTERVAL_MS = "tick_interval_ms"
"""The name of the LimitSet that tells decoders how much time one clock tick stands for."""

CONFIG = "config"
"""The `who` of records published from the config file."""

DEFAULT_QUOTE_ASSET = "USD"

_Text = Annotated[str, msgspec.Meta(min_length=1)]
_StreamNamePart = Annotated[str, msgspec.Meta(pattern="^[^/]+$")]
_Positive = Annotated[int, msgspec.Meta(gt=0, le=MAX_INT)]
_TimeOfDay = Annotated[int, msgspec.Meta(ge=0, le=86_399)]
_Decimals = Annotated[int, msgspec.Meta(ge=0, le=18)]
"""10**18 is the largest power of ten that fits in a record."""

ValidUnits = tuple[_Positive, _Decimals, _Positive, _Decimals]
"""`Units` in an input record, where they are validated."""


class InstrumentOptions(Options, frozen=True):
    """The optional settings of an instrument.

    - `price_band_bps`: the maximum distance of a limit price from the last trade price, in basis points (1,000 is 10%).
    - `base`, `quote`: the assets of its trades. None selects the default; see Listing.
    - `protection_ticks`: the maximum distance at which a market or stop order trades from the best or its stop price.
    - `reference_price`: in ticks, the reference price of auctions until the first trade.
    - `volatility_auction_s`: if set, a trade outside the price band starts an auction of this duration instead.
    - `min_notional`: the smallest value of one order in the quote asset, as (mantissa, decimals).
    """

    price_band_bps: _Positive | None = None
    base: _Text | None = None
    quote: _Text | None = None
    protection_ticks: _Positive | None = None
    reference_price: _Positive | None = None
    volatility_auction_s: _Positive | None = None
    min_notional: tuple[_Positive, _Decimals] | None = None


class Listing(Payload, frozen=True):
    """The base of the records with all settings of an instrument. `units` is a `Units`; `max_order_qty` is in lots."""

    symbol: _Text
    units: ValidUnits
    max_order_qty: _Positive
    who: str = CONFIG
    why: str = ""
    options: InstrumentOptions = InstrumentOptions()

    @property
    def base_asset(self) -> str:
        """The asset that the seller delivers. The default is the symbol."""
        return self.options.base or self.symbol

    @property
    def quote_asset(self) -> str:
        """The asset that the buyer pays, in which prices are quoted."""
        return self.options.quote or DEFAULT_QUOTE_ASSET


class InstrumentAdded(Listing, frozen=True, tag=Kind.INSTRUMENT_ADDED.value):
    """Lists an instrument in this partition, open for trading. A symbol that was delisted here is listed halted."""


class InstrumentRelisted(Listing, frozen=True, tag=Kind.INSTRUMENT_RELISTED.value):
    """Lists an instrument halted, after it was delisted in this partition or another one."""


class InstrumentChanged(Listing, frozen=True, tag=Kind.INSTRUMENT_CHANGED.value):
    """Replaces the settings of a listed instrument. New units or assets halt it and cancel its orders."""


class InstrumentDelisted(Payload, frozen=True, tag=Kind.INSTRUMENT_DELISTED.value):
    """Ends trading in a listed instrument in this partition, and cancels its orders.

    `moved_to` is the partition that will list the instrument next, or None if this is not part of a move.
    """

    symbol: _Text
    who: str = CONFIG
    why: str = ""
    moved_to: _Text | None = None


class ParticipantOptions(Options, frozen=True):
    """The optional settings of a participant.

    - `credit_check`: whether the matcher checks its orders against budgets from the ledger.
    """

    credit_check: bool = False


class ParticipantAdded(Payload, frozen=True, tag=Kind.PARTICIPANT_ADDED.value):
    """A participant may trade in this partition; its reports go to `user_partition`."""

    participant: _StreamNamePart
    user_partition: _Text
    who: str = CONFIG
    why: str = ""
    options: ParticipantOptions = ParticipantOptions()


class ParticipantLimitsSet(Payload, frozen=True, tag=Kind.PARTICIPANT_LIMITS_SET.value):
    """Replaces a participant's limits in this partition. None means no limit.

    `max_notional` is the largest value of one order in its quote asset, as (mantissa, decimals).
    """

    participant: _StreamNamePart
    max_notional: tuple[_Positive, _Decimals] | None
    max_open_orders: _Positive | None
    who: str = CONFIG
    why: str = ""


class LimitSet(Payload, frozen=True, tag=Kind.LIMIT_SET.value):
    """Sets a matcher limit from this position on. `name` is its key in the config's `[limits]` table."""

    name: str
    value: _Positive
    who: str = CONFIG
    why: str = ""


class CalendarSet(Payload, frozen=True, tag=Kind.CALENDAR_SET.value):
    """Sets or changes the day end and the time zone (ordinal.exchange.reference.trading_calendar).

    `time_of_day` is in seconds after local midnight. If it is None, the trade date changes at midnight and Day orders
    never expire. `initial` is set if the partition has not listed an instrument yet, and so has no day in progress.
    """

    time_of_day: _TimeOfDay | None
    zone: ZoneOffsets
    initial: bool = False
    who: str = CONFIG
    why: str = ""


class ScheduleSet(Payload, frozen=True, tag=Kind.SCHEDULE_SET.value):
    """Sets or changes the schedule of trading phases. None removes it."""

    schedule: Schedule | None
    who: str = CONFIG
    why: str = ""


class SessionOptions(Options, frozen=True):
    """The optional keys of a session's config table, under the same names.

    - `committed`: the level that a report waits for. None means the venue's settle level.
    - `scope_participants`, `scope_accounts`, `scope_sessions`: their union is a drop-copy session's scope.
    - `default_account`: applied to orders that have no account.
    - `dialect`: an ordinal.gateway.messages.dictionary.wire_format.Dialect.
    - `addresses`: the allowed client networks, such as `10.1.0.0/16`. Empty allows any.
    - `versions`: the allowed ordinal.gateway.fix.dictionary.tags.Version values. Empty allows any.
    - `time_decimals`: fractional-second digits in outbound timestamps. None means the FIX version's precision.
    - `ignored_tags`: tags that are tolerated in messages for which FIX does not define them.
    - `sequence_reset`: whether the client may send SequenceReset in reset mode.
    - `reset_notice_s`: seconds of notice before a scheduled reset. 0 disables the notice.
    - `password_change`: whether a Logon may carry NewPassword(925).
    - `stale_after_s`: resent orders and replaces that are older than this are rejected. 0 disables the check.
    - `orders_at_logon`: whether the status of the session's live orders is reported after each Logon.
    - `self_trade_prevention`: the lowercase name of the SelfTradeMode for orders that have none.
    """

    committed: int | None = None
    cancel_on_disconnect: bool = False
    disconnect_grace_s: int = 0
    cancel_good_till_cancel: bool = False
    cancel_on_logout: bool = False
    mass_cancel: str = "session"
    throttle: bool = False
    scope_participants: tuple[str, ...] = ()
    scope_accounts: tuple[str, ...] = ()
    scope_sessions: tuple[str, ...] = ()
    feed_heartbeat_s: int = 0
    default_account: str | None = None
    dialect: str = "strict"
    addresses: tuple[str, ...] = ()
    versions: tuple[str, ...] = ()
    time_decimals: int | None = None
    ignored_tags: tuple[int, ...] = ()
    sequence_reset: bool = True
    reset_notice_s: int = 0
    password_change: bool = False
    stale_after_s: int = 30
    orders_at_logon: bool = False
    self_trade_prevention: str | None = None


NO_OPTIONS = SessionOptions()


class SessionAdded(Payload, frozen=True, tag=Kind.SESSION_ADDED.value):
    """A FIX session of a participant may log on, at any gateway.

    Written to the session's home partition only. `purpose` names the session's port. `password_hash` is an
    argon2 hash.
    """

    session: _StreamNamePart
    participant: _StreamNamePart
    purpose: _Text
    password_hash: _Text
    who: str = CONFIG
    why: str = ""
    options: SessionOptions = NO_OPTIONS


class SessionConfigured(Payload, frozen=True, tag=Kind.SESSION_CONFIGURED.value):
    """Sets all settings of a FIX session that the config defines. They apply from the session's next Logon.

    Written to the session's home partition. It supersedes a SessionAdded. Gateways get the password hash from the
    credentials file, so that it stays out of the log.
    """

    session: _StreamNamePart
    participant: _StreamNamePart
    purpose: _Text
    who: str = CONFIG
    why: str = ""
    options: SessionOptions = NO_OPTIONS


class SessionRemoved(Payload, frozen=True, tag=Kind.SESSION_REMOVED.value):
    """Revokes the preceding SessionAdded or SessionConfigured. Written to the session's home partition."""

    session: _Text
    who: str = CONFIG
    why: str = ""


class SessionDisabled(Payload, frozen=True, tag=Kind.SESSION_DISABLED.value):
    """Logs a FIX session out, and rejects its Logons until it is enabled. Written to the session's home partition."""

    session: _Text
    who: str
    why: str


class SessionEnabled(Payload, frozen=True, tag=Kind.SESSION_ENABLED.value):
    """Allows a disabled FIX session to log on again."""

    session: _Text
    who: str
    why: str


class AccountAdded(Payload, frozen=True, tag=Kind.ACCOUNT_ADDED.value):
    """Registers an account to one participant. Other participants' orders may not use it.

    A participant with registered accounts may use only those. A participant with none may use any unregistered account.
    """

    account: _Text
    participant: _Text
    who: str = CONFIG
    why: str = ""


class OwnedName(NamedTuple):
    """An account or session with its owner."""

    name: str
    participant: str


class DropCopyScopeSet(Payload, frozen=True, tag=Kind.DROP_COPY_SCOPE_SET.value):
    """Sets the scope of a drop-copy session: the union of the listed participants, accounts and sessions.

    Written to the session's home partition. Drop copies that were already sent are unaffected, even when resent.
    """

    session: _Text
    participants: tuple[str, ...]
    accounts: tuple[OwnedName, ...]
    sessions: tuple[OwnedName, ...]
    who: str = CONFIG
    why: str = ""


class ResetScheduleSet(Payload, frozen=True, tag=Kind.RESET_SCHEDULE_SET.value):
    """Sets the schedule of automatic sequence number resets, from this record's sequencing time on.

    Earlier scheduled resets are unaffected. `schedule` uses the config syntax; empty means never
    (ordinal.gateway.sessions.reset_schedule).
    """

    schedule: str
    who: str = CONFIG
    why: str = ""


ListingUpdate = InstrumentRelisted | InstrumentChanged | InstrumentDelisted
"""Records that supersede an instrument's listing; see ordinal.exchange.records.trading.reference_data."""

_SessionUpdate = SessionConfigured | SessionRemoved | SessionDisabled | SessionEnabled

RefdataRecord = (
    InstrumentAdded
    | ListingUpdate
    | ParticipantAdded
    | ParticipantLimitsSet
    | AccountAdded
    | LimitSet
    | CalendarSet
    | ScheduleSet
    | SessionAdded
    | _SessionUpdate
    | DropCopyScopeSet
    | ResetScheduleSet
)
"""Any record of the stream."""

_decode: Callable[[bytes], RefdataRecord] = msgspec.msgpack.Decoder(RefdataRecord).decode


def decode_reference_data(payload: bytes) -> RefdataRecord | None:
    """Decode a `refdata` record. Return None if the payload is malformed."""
    return try_decode(_decode, payload)


class Listings:
    """The instruments of one symbol partition after `records`. A symbol is in `listed` or `delisted`, never both."""

    def __init__(self, records: Iterable[RefdataRecord | None] = ()) -> None:
        self.listed: dict[str, Listing] = {}
        """The current settings of each listed instrument, by symbol."""
        self.delisted: dict[str, InstrumentDelisted] = {}
        self.latest: dict[str, Listing] = {}
        """The latest settings of each listed or delisted instrument."""
        for record in records:
            self.apply(record)

    def apply(self, record: RefdataRecord | None) -> bool:
        """Apply the next record of the stream. Return whether it listed, changed or delisted an instrument."""
        match record:
            case InstrumentAdded() | InstrumentRelisted() if record.symbol not in self.listed:
                self.listed[record.symbol] = self.latest[record.symbol] = record
                self.delisted.pop(record.symbol, None)
            case InstrumentChanged() if record.symbol in self.listed:
                self.listed[record.symbol] = self.latest[record.symbol] = record
            case InstrumentDelisted() if record.symbol in self.listed:
                del self.listed[record.symbol]
                self.delisted[record.symbol] = record
            case _:
                return False
        return True
