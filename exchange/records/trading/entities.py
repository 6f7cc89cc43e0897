"""The entities of a venue: instruments, participants, accounts, sessions, assets, the calendar and tokens.

One struct describes an entity everywhere: in the config file, in the body of a request, in a record and in memory. Its
fields hold the values as the operator wrote them, such as "0.05". Properties convert those to integers. No entity
contains a password or a hash, so all of them are safe to show.

A key that the previous release lacks is annotated with `Since` (CONTRIBUTING.md, Adding a key to an entity).
"""

import re
from collections.abc import Iterator, Mapping
from datetime import date
from ipaddress import ip_network
from itertools import pairwise
from typing import Annotated, Literal, NamedTuple, get_args

from msgspec import Meta, structs

from exchange.records.codec import MAX_INT, MAX_SCALE, decimal_text
from exchange.records.tables import ACCEPTS_DATE_TIME, ACCEPTS_INTEGER, Problem, Table, list_keys, not_allowed
from exchange.records.trading.additions import Since
from exchange.records.trading.rules import Rules
from exchange.runtime.patterns import matching
from exchange.runtime.times import DAY_S, MICROSECOND_NS, SECOND_NS, UtcNs

Units = tuple[int, int, int, int]
"""(tick mantissa, tick decimals, lot mantissa, lot decimals): a tick of 0.05 and a lot of 1 are (5, 2, 1, 0)."""

ANY_PRECISION: Units = (1, 9, 1, 8)
"""The units of an instrument that a sandbox lists automatically, when a client first uses its symbol.

Prices and quantities in these units are shown without trailing zeros.
"""

RATE_DECIMALS = 8
"""A fee rate is an integer with this many decimal places: 0.1% is 100,000."""

ALL_SYMBOLS = "*"
"""The wildcard in a participant's table of fee rates. Its rate applies to every symbol that the table does not name."""

DISPLAY_NAME_CHARACTERS = 40
"""The maximum length of a display name, in Unicode code points."""

MAX_SETTLEMENT_DELAY_S = 30 * DAY_S
"""The longest delay that may be set between the announcement of a result and its payment."""

# These defaults must be constants, because a record omits any key that has its default value. If the default partition
# depended on the config, adding a partition could change that default. An existing record would then place its entity
# in another partition.
DEFAULT_SYMBOL_PARTITION = "sym-1"
DEFAULT_USER_PARTITION = "user-1"
DEFAULT_QUOTE_ASSET = "USD"
DEFAULT_QUOTE_SCALE = 2

SYMBOL_PATTERN = "[A-Za-z0-9^]([A-Za-z0-9_./:+=&^ -]{0,30}[A-Za-z0-9_./:+=&^-])?"
"""The pattern of a symbol. It allows `/` and `:`, because a symbol is never part of a stream name or a file path."""

_NAME = "[A-Za-z0-9][A-Za-z0-9_.-]{0,31}"
_QUANTITY = r"(0|[1-9][0-9]{0,18})(\.[0-9]{1,9})?"
_PAIR = re.compile(r"(?P<base>[A-Z0-9]+)/(?P<quote>[A-Z]{3,5})")
"""Matches a symbol that names its two assets, such as BTC/USD.

The quote asset needs at least three letters, so that a share class such as BRK/B does not match.
"""
_NOTIONAL_TEXT = 'an amount above 0 of up to 18 digits: an integer, or text in quotes such as "0.5"'
_NETWORKS_TEXT = 'networks or addresses in brackets and quotes, such as ["10.1.0.0/16", "::1"]'

Name = Annotated[str, matching(_NAME, "1 to 32 of A-Z a-z 0-9 _ . - in quotes")]
Symbol = Annotated[
    str,
    matching(
        SYMBOL_PATTERN,
        "1 to 32 of A-Z a-z 0-9 _ . - / : + = & ^ and inner spaces in quotes, starting with a letter, a digit or ^",
    ),
]
DecimalText = Annotated[
    str, matching(r"(0|[1-9][0-9]{0,8})(\.[0-9]{1,9})?", 'decimal text in quotes such as "0.01" (never a number)')
]
Quantity = Annotated[
    str,
    matching(_QUANTITY, 'a quantity in the units of OrderQty(38): an integer, or decimal text in quotes such as "0.5"'),
    ACCEPTS_INTEGER,
]
TimeOfDay = Annotated[
    str,
    matching("([01][0-9]|2[0-3]):[0-5][0-9](:[0-5][0-9])?", 'a time of day, in quotes such as "09:30" or "09:30:15"'),
]
TimeZone = Annotated[
    str, Meta(max_length=64, description='an IANA time zone name, in quotes such as "America/New_York"')
]
RESET_SCHEDULE_TEXT = '"daily" or a weekday, a time of day and a time zone, such as "daily 17:00 America/New_York"'
ResetScheduleText = Annotated[str, Meta(max_length=96, description=RESET_SCHEDULE_TEXT)]

_Notional = Annotated[str, matching(_QUANTITY, _NOTIONAL_TEXT), ACCEPTS_INTEGER]
_Percent = Annotated[
    str,
    matching(
        r"(0|[1-9][0-9]{0,3})(\.[0-9]{1,2})?",
        'percent in quotes such as "10" or "2.5", below 10000, with two decimals at most',
    ),
]
_Protection = Annotated[
    str,
    matching(
        r"(0|[1-9][0-9]{0,8})(\.[0-9]{1,9})?|(0|[1-9][0-9]?)(\.[0-9]{1,2})?%",
        'a price distance in quotes such as "0.50", or a percentage below 100 such as "5%", with two decimals at most',
    ),
]
_RATE = r"-?([1-4]?[0-9](\.[0-9]{1,6})?|50)"
_Rate = Annotated[
    str,
    matching(_RATE, 'percent in quotes such as "0.1", or "-0.02" for a rebate; up to 50, with up to six decimals'),
]
_Rates = Annotated[
    dict[Annotated[str, matching(rf"\*|{SYMBOL_PATTERN}")], Annotated[str, matching(_RATE)]],
    Meta(max_length=500, description='percent in quotes by symbol, such as { "*" = "0.1", AAPL = "-0.02" }; up to 500'),
]
_Amounts = Annotated[
    dict[Symbol, Annotated[str, matching(_QUANTITY)]],
    Meta(max_length=100, description='amounts by asset, such as { USD = "1000.50", AAPL = 100 }; up to 100'),
    ACCEPTS_INTEGER,
]
_Title = Annotated[str, matching(r"[^\x00-\x1f\x7f-\x9f]{1,128}", "1 to 128 printable characters in quotes")]
_DisplayName = Annotated[
    str,
    matching(
        rf"[^\x00-\x1f\x7f-\x9f]{{1,{DISPLAY_NAME_CHARACTERS}}}",
        f"1 to {DISPLAY_NAME_CHARACTERS} printable characters of any script, in quotes",
    ),
]
_Description = Annotated[
    str,
    matching(r"[^\x00-\x09\x0b-\x1f\x7f-\x9f]{1,1000}", "1 to 1000 printable characters or line breaks, in quotes"),
]
_CLOCK = "(?:[01][0-9]|2[0-3]):[0-5][0-9]"
_MOMENT = re.compile(
    rf"(2[01][0-9]{{2}}-[0-9]{{2}}-[0-9]{{2}})[Tt ]({_CLOCK}:[0-5][0-9])(?:\.([0-9]{{1,9}}))?(?:[Zz]|([+-])({_CLOCK}))"
)
_MOMENT_TEXT = 'an RFC 3339 time with its offset from UTC, such as "2027-03-01T17:00:00Z", from 2000 to 2199'
_Moment = Annotated[str, matching(_MOMENT.pattern, _MOMENT_TEXT), ACCEPTS_DATE_TIME]
_SymbolPartition = Annotated[str, matching(_NAME, "the name of a symbol partition")]
_CompId = Annotated[str, matching(f"{_NAME}(@{_NAME})?", "1 to 32 of A-Z a-z 0-9 _ . - in quotes")]
"""A CompID. Only the session of a member token has the form `TOKEN@MONITOR` (see `name_token_session`)."""
_Owner = Annotated[str, matching(_NAME, "the name of a participant")]
_Seconds = Annotated[int, Meta(ge=0, le=86_400, description="seconds, 0 to 86400")]
_AuctionLength = Annotated[int, Meta(ge=1, le=86_400, description="seconds, 1 to 86400")]
_Delay = Annotated[int, Meta(ge=0, le=MAX_SETTLEMENT_DELAY_S, description=f"seconds, 0 to {MAX_SETTLEMENT_DELAY_S}")]

FeeBasis = Literal["value", "symmetric"]
"""The amount that a fee rate applies to.

With "value", it is the trade's value. With "symmetric", it is that value times (max_price - price) / max_price.
"""
Purpose = Literal["order_entry", "drop_copy", "market_data"]
"""The FIX port that a session uses."""
TokenRole = Literal["viewer", "market_operator", "treasury", "administrator", "trader", "onboarding"]
_Weekday = Literal["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"]
WEEKDAYS: tuple[_Weekday, ...] = get_args(_Weekday)


class Identifiers(Table, frozen=True, kw_only=True):
    """An instrument's standard identifiers, such as its ISIN. No two listed instruments of a venue may share one."""

    isin: Annotated[str, matching("[A-Z]{2}[A-Z0-9]{9}[0-9]", '12 characters such as "GB00BH4HKS39"')] | None = None
    cusip: Annotated[str, matching("[A-Z0-9*@#]{9}", '9 characters such as "037833100"')] | None = None
    sedol: Annotated[str, matching("[A-Z0-9]{7}", '7 characters such as "BH4HKS3"')] | None = None
    ric: Annotated[str, matching("[!-~]{1,32}", '1 to 32 ASCII characters without spaces, such as "VOD.L"')] | None = (
        None
    )
    figi: Annotated[str, matching("[A-Z0-9]{12}", '12 characters such as "BBG000C6K6G9"')] | None = None

    def items(self) -> list[tuple[str, str]]:
        """Return the kind and the value of each identifier that is set."""
        return [(kind, value) for kind, value in structs.asdict(self).items() if value is not None]


NO_IDENTIFIERS = Identifiers()


class Instrument(Table, frozen=True, kw_only=True):
    """Something that is traded in one order book (docs/reference/config.md)."""

    symbol: Symbol
    name: _Title | None = None
    identifiers: Annotated[Identifiers, Meta(description='a table such as { isin = "GB00BH4HKS39" }')] = NO_IDENTIFIERS
    partition: _SymbolPartition = DEFAULT_SYMBOL_PARTITION
    tick: DecimalText
    lot: DecimalText
    largest_order: Quantity
    price_band: _Percent | None = None
    base: Symbol | None = None
    quote: Symbol | None = None
    price_protection: _Protection | None = None
    reference_price: DecimalText | None = None
    volatility_auction_s: _AuctionLength | None = None
    min_notional: _Notional | None = None
    maker_fee: _Rate | None = None
    taker_fee: _Rate | None = None
    cash_settled: bool = False
    max_price: DecimalText | None = None
    max_position: Quantity | None = None
    description: _Description | None = None
    closes_at: _Moment | None = None
    min_settlement_delay_s: _Delay | None = None
    fee_basis: FeeBasis | None = None

    def find_problems(self) -> Iterator[Problem]:
        for key in ("tick", "lot", "price_band"):
            if (value := getattr(self, key)) is not None and not _parse_mantissa(value):
                yield Problem(key, "zero; allowed: a decimal above zero in quotes")
        yield from self.check_quantity("largest_order", self.largest_order, MAX_INT)
        if self.price_protection is not None and not (self.protection_ticks or self.protection_bps):
            allowed = f'a positive multiple of the tick size {self.tick}, or a percentage above zero such as "5%"'
            yield not_allowed("price_protection", self.price_protection, allowed)
        for key in ("reference_price", "max_price"):
            if (price := getattr(self, key)) is not None and not _count_steps(price, self.tick):
                yield not_allowed(key, price, f"a positive multiple of the tick size {self.tick}")
        if self.fee_basis == "symmetric" and self.max_price is None:
            yield Problem("fee_basis", '"symmetric" needs max_price; set that, or remove the key')
        if self.volatility_auction_s is not None and self.price_band is None:
            yield Problem("volatility_auction_s", "unused without price_band; add a price band or remove the key")
        yield from _check_notional("min_notional", self.min_notional)
        if self.cash_settled and self.base is not None:
            yield Problem("base", "not allowed with cash_settled, because a contract is its own asset; remove the key")
        for key in ("max_price", "min_settlement_delay_s"):
            if getattr(self, key) and not self.cash_settled:
                yield Problem(key, "unused without cash_settled; set cash_settled = true, or remove the key")
        if self.max_price_ticks and (self.reference_ticks or 0) > self.max_price_ticks:
            yield not_allowed("reference_price", self.reference_price, f"at most max_price, which is {self.max_price}")
        if self.max_position is not None:
            yield from self.check_quantity("max_position", self.max_position, MAX_INT)
        if self.closes_at is not None and self.closing_time is None:
            yield not_allowed("closes_at", self.closes_at, _MOMENT_TEXT)

    def check_quantity(self, key: str, quantity: str, max_lots: int) -> Iterator[Problem]:
        """Yield a problem for `key` if `quantity` is not a whole number of lots between 1 and `max_lots`."""
        mantissa, decimals = parse_decimal(self.lot)
        if mantissa and not 1 <= self.count_lots(quantity) <= max_lots:
            lot, largest = (_format_quantity(lots * mantissa, decimals) for lots in (1, max_lots))
            yield Problem(
                key, f"{quantity} is not allowed; allowed: a multiple of the lot size, from {lot} to {largest}"
            )

    def count_lots(self, quantity: str) -> int:
        """Convert a quantity to lots. Return 0 if it is not a multiple of the lot size."""
        return _count_steps(quantity, self.lot)

    @property
    def units(self) -> Units:
        """The tick size and the lot size as integers."""
        return parse_decimal(self.tick) + parse_decimal(self.lot)

    @property
    def max_order_qty(self) -> int:
        """The largest order, in lots."""
        return self.count_lots(self.largest_order)

    @property
    def price_band_bps(self) -> int | None:
        """The price band in basis points: 1,000 is 10%."""
        return None if self.price_band is None else _count_steps(self.price_band, "0.01")

    @property
    def protection_ticks(self) -> int | None:
        """The price protection in ticks. None if it is a percentage or is not set."""
        text = self.price_protection
        return None if text is None or text.endswith("%") else _count_steps(text, self.tick)

    @property
    def protection_bps(self) -> int | None:
        """The price protection in basis points, if it is a percentage."""
        text = self.price_protection
        return _count_steps(text.removesuffix("%"), "0.01") if text is not None and text.endswith("%") else None

    @property
    def reference_ticks(self) -> int | None:
        """The reference price, in ticks."""
        return None if self.reference_price is None else _count_steps(self.reference_price, self.tick)

    @property
    def max_price_ticks(self) -> int | None:
        """The most that one unit of a collateralized contract can pay, in ticks."""
        return None if self.max_price is None else _count_steps(self.max_price, self.tick)

    @property
    def max_position_lots(self) -> int | None:
        """The largest long or short position that a participant may have, in lots."""
        return None if self.max_position is None else self.count_lots(self.max_position)

    @property
    def closing_time(self) -> UtcNs | None:
        """The time from which the instrument does not trade."""
        return None if self.closes_at is None else _parse_moment(self.closes_at)

    @property
    def min_value(self) -> tuple[int, int] | None:
        """`min_notional` as (mantissa, decimals)."""
        return None if self.min_notional is None else parse_decimal(self.min_notional)

    @property
    def fee_rates(self) -> tuple[int, int]:
        """The maker's and the taker's rate, with RATE_DECIMALS decimal places."""
        return parse_rate(self.maker_fee or "0"), parse_rate(self.taker_fee or "0")

    @property
    def base_asset(self) -> str:
        """The asset that the seller delivers.

        The default is the symbol, or its first part if the symbol is a pair such as BTC/USD. A contract is always its
        own asset.
        """
        if self.cash_settled:
            return self.symbol
        return self.base or (pair["base"] if (pair := _PAIR.fullmatch(self.symbol)) else self.symbol)

    @property
    def quote_asset(self) -> str:
        """The asset that the buyer pays, in which prices are quoted."""
        return self.quote or (pair["quote"] if (pair := _PAIR.fullmatch(self.symbol)) else DEFAULT_QUOTE_ASSET)


class InstrumentDefaults(Table, frozen=True, kw_only=True):
    """The config's `[instrument_defaults]`: values for the keys that are omitted when an instrument is added.

    `min_settlement_delay_s` applies only to contracts, and `fee_basis` only to contracts with a `max_price`.
    `price_band` applies only without a `max_price`, and `volatility_auction_s` only with a band.
    """

    price_protection: _Protection | None = None
    maker_fee: _Rate | None = None
    taker_fee: _Rate | None = None
    fee_basis: FeeBasis | None = None
    max_position: Quantity | None = None
    min_settlement_delay_s: _Delay | None = None
    price_band: Annotated[_Percent, Since(Rules.RELEASE_2_1)] | None = None
    volatility_auction_s: Annotated[_AuctionLength, Since(Rules.RELEASE_2_1)] | None = None

    def find_problems(self) -> Iterator[Problem]:
        for key in ("price_protection", "max_position", "price_band"):
            if (value := getattr(self, key)) is not None and not _parse_mantissa(value.removesuffix("%")):
                yield Problem(key, "zero; allowed: a value above zero")


NO_INSTRUMENT_DEFAULTS = InstrumentDefaults()


class Asset(Table, frozen=True, kw_only=True):
    """Something that the ledger holds, with a minor unit of 10**-scale."""

    name: Symbol
    scale: Annotated[int, Meta(ge=0, le=MAX_SCALE, description=f"the number of decimal places, 0 to {MAX_SCALE}")]


SelfTradePrevention = Literal["cancel_newest", "cancel_oldest", "cancel_both", "decrement"]
"""A mode of self-trade prevention as the operator writes it: the name of a SelfTradeMode, in lower case."""
_PreventionOrOff = Annotated[
    Literal[SelfTradePrevention, "off"], Since(Rules.RELEASE_2_1, only=lambda mode: mode == "off")
]
"""A participant's mode. "off" exempts it from the venue's default, as a broker needs."""


class ParticipantLimits(NamedTuple):
    """The limits that a matcher keeps for a participant. Snapshots store them as an array, so add new fields last."""

    max_notional: tuple[int, int] | None = None
    """The maximum value of an order in its quote asset, as (mantissa, decimals)."""
    max_open_orders: int | None = None


class Participant(Table, frozen=True, kw_only=True):
    """A member of the venue, whose reports go to `user_partition`."""

    name: Name
    user_partition: Annotated[str, matching(_NAME, "the name of a user partition")] = DEFAULT_USER_PARTITION
    credit_check: bool = False
    max_notional: _Notional | None = None
    max_open_orders: Annotated[int, Meta(ge=1, le=10**9, description="1 to 1000000000")] | None = None
    maker_fees: _Rates = {}
    taker_fees: _Rates = {}
    credit_lines: _Amounts = {}
    opening_balances: _Amounts = {}
    leaderboard: bool = False
    self_trade_prevention: _PreventionOrOff | None = None
    display_name: _DisplayName | None = None

    def find_problems(self) -> Iterator[Problem]:
        return _check_notional("max_notional", self.max_notional)

    @property
    def limits(self) -> ParticipantLimits:
        """The participant's own limits on its orders."""
        return ParticipantLimits(
            max_notional=None if self.max_notional is None else parse_decimal(self.max_notional),
            max_open_orders=self.max_open_orders,
        )


class Account(Table, frozen=True, kw_only=True):
    """A value of Account(1) that is registered to one participant. No other participant may use it.

    A participant with registered accounts may use only those. A participant with none may use any unregistered account.
    """

    name: Name
    participant: _Owner


_KEYS_BY_PURPOSE = {
    "order_entry": (
        "cancel_on_disconnect",
        "disconnect_grace_s",
        "cancel_good_till_cancel",
        "cancel_on_logout",
        "mass_cancel",
        "throttle",
        "default_account",
        "stale_after_s",
        "orders_at_logon",
        "self_trade_prevention",
        "echo_tags",
        "read_only",
    ),
    "drop_copy": ("scope_participants", "scope_accounts", "scope_sessions", "feed_heartbeat_s", "occasional_reader"),
}
"""For each purpose, the keys that only a session with that purpose may set."""


class Session(Table, frozen=True, kw_only=True):
    """A participant's FIX session, which may log on at any gateway (docs/reference/config.md)."""

    comp_id: _CompId
    participant: _Owner
    purpose: Purpose = "order_entry"
    home_partition: _SymbolPartition = DEFAULT_SYMBOL_PARTITION
    committed: Annotated[int, Meta(ge=1, le=3, description="settle_level to the number of committers")] | None = None
    cancel_on_disconnect: bool = False
    disconnect_grace_s: _Seconds = 0
    cancel_good_till_cancel: bool = False
    cancel_on_logout: bool = False
    mass_cancel: Literal["session", "participant"] = "session"
    throttle: bool = False
    default_account: Annotated[str, matching(_NAME, "an account of the same participant")] | None = None
    stale_after_s: Annotated[int, Meta(ge=0, le=86_400, description="seconds, 0 to 86400; 0: never")] = 30
    orders_at_logon: bool = False
    self_trade_prevention: SelfTradePrevention | None = None
    scope_participants: Annotated[tuple[Name, ...], Meta(description="names of participants, in brackets")] = ()
    scope_accounts: Annotated[
        tuple[Name, ...], Meta(description='accounts in brackets and quotes, such as ["A1"]')
    ] = ()
    scope_sessions: Annotated[tuple[Name, ...], Meta(description="order-entry sessions, in brackets")] = ()
    feed_heartbeat_s: Annotated[int, Meta(ge=0, le=86_400, description="seconds, 0 to 86400; 0: no feed heartbeat")] = 0
    dialect: Literal["strict", "quickfixj", "quickfixn", "extended"] = "strict"
    addresses: Annotated[tuple[str, ...], Meta(description=_NETWORKS_TEXT)] = ()
    versions: Annotated[
        tuple[Literal["FIX.4.2", "FIX.4.4", "FIX.5.0SP2"], ...],
        Meta(description='"FIX.4.2", "FIX.4.4" and "FIX.5.0SP2" in brackets, or a subset; default: all'),
    ] = ()
    time_decimals: Annotated[Literal[0, 3, 6], Meta(description="0, 3 or 6; default: 3 in FIX.4.2, else 6")] | None = (
        None
    )
    ignored_tags: Annotated[
        tuple[Annotated[int, Meta(ge=1, le=10**9)], ...], Meta(description="tags in brackets, such as [5001, 9303]")
    ] = ()
    echo_tags: Annotated[
        tuple[Annotated[int, Meta(ge=5_000, le=39_999)], ...],
        Meta(max_length=32, description="up to 32 tags from 5000 to 39999 in brackets, such as [5001, 9303]"),
    ] = ()
    sequence_reset: bool = True
    reset_notice_s: Annotated[int, Meta(ge=0, le=86_400, description="seconds, 0 to 86400; 0: no notice")] = 0
    password_change: bool = False
    read_only: bool = False
    occasional_reader: bool = False

    def find_problems(self) -> Iterator[Problem]:
        keys = list_keys(Session)
        for purpose, names in _KEYS_BY_PURPOSE.items():
            if purpose == self.purpose:
                continue
            for name in names:
                if getattr(self, name) != keys[name].default:
                    yield Problem(name, f'unused; requires purpose = "{purpose}"')
        for address in self.addresses:
            try:
                ip_network(address.encode("ascii").decode())
            except ValueError:
                yield not_allowed("addresses", address, _NETWORKS_TEXT)

    @property
    def identity(self) -> tuple[str, str, str]:
        """The settings that cannot change: the participant, the purpose and the home partition."""
        return self.participant, self.purpose, self.home_partition


class TradingHours(Table, frozen=True, kw_only=True):
    """The local times at which the phases of a trading day begin: the config's `[schedule]`."""

    opening_auction: TimeOfDay | None = None
    continuous: TimeOfDay
    closing_auction: TimeOfDay | None = None
    close: TimeOfDay
    weekdays: Annotated[
        tuple[_Weekday, ...],
        Meta(
            min_length=1, max_length=7, description='one or more of ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"]'
        ),
    ] = WEEKDAYS[:5]
    holidays: Annotated[
        tuple[date, ...], Meta(max_length=500, description='up to 500 dates in brackets, such as ["2027-01-01"]')
    ] = ()

    def find_problems(self) -> Iterator[Problem]:
        for (earlier_key, earlier), (key, time) in pairwise(self.times.items()):
            if time <= earlier:
                allowed = f'a time after {earlier_key} ("{getattr(self, earlier_key)}") on the same day'
                yield not_allowed(key, getattr(self, key), allowed)

    @property
    def times(self) -> dict[str, int]:
        """The start of each phase that is set, in seconds after local midnight. The keys are in chronological order."""
        keys = ("opening_auction", "continuous", "closing_auction", "close")
        return {key: _parse_time_of_day(text) for key in keys if (text := getattr(self, key)) is not None}


class Calendar(Table, frozen=True, kw_only=True):
    """The venue's days: when they end, when sequence numbers are reset, and when trading takes place.

    Without `day_end`, the trade date changes and Day orders expire at midnight. Without `schedule`, trading is
    continuous.
    """

    day_end: TimeOfDay | None = None
    time_zone: TimeZone = "UTC"
    session_reset: ResetScheduleText = ""
    schedule: Annotated[TradingHours, Meta(description="a table with the times of the phases")] | None = None

    @property
    def day_end_s(self) -> int | None:
        """The day end in seconds after local midnight."""
        return None if self.day_end is None else _parse_time_of_day(self.day_end)


class Token(Table, frozen=True, kw_only=True):
    """A bearer token of the HTTP APIs.

    - A token with `accounts` may read only those ledger accounts.
    - A token with a `participant` is a member token. It may use only the member API and that participant's ledger
      account.
    - A token with `shared_references` uses the same set of ledger references as the command line and the other such
      tokens. Any of them can therefore safely retry an operation that another has submitted.
    """

    name: Name
    role: TokenRole
    accounts: (
        Annotated[
            tuple[Annotated[str, matching("[!-~]{1,128}")], ...],
            Meta(min_length=1, max_length=400, description='1 to 400 account names, such as ["ACME"]'),
        ]
        | None
    ) = None
    participant: _Owner | None = None
    shared_references: bool = False

    def find_problems(self) -> Iterator[Problem]:
        if self.shared_references and self.readable_accounts is not None:
            yield Problem("shared_references", "not allowed here; allowed: without participant and accounts")
        # With shared references, an onboarding token could use up a reference that the treasury needs later.
        if self.shared_references and self.role == "onboarding":
            yield Problem("shared_references", 'not allowed with role "onboarding"')
        if self.participant is None and self.role == "trader":
            yield Problem("participant", 'missing; the role "trader" needs the name of a participant')
        if self.participant is not None and (self.role not in ("trader", "viewer") or self.accounts is not None):
            yield Problem("participant", 'not allowed here; allowed: with "trader" or "viewer", and without accounts')
        if self.accounts is not None and self.role != "viewer":
            yield Problem("accounts", f'not allowed with role "{self.role}"; allowed: with "viewer"')

    @property
    def readable_accounts(self) -> tuple[str, ...] | None:
        """The ledger accounts to which the token is limited. None if it has neither `accounts` nor a `participant`."""
        return self.accounts if self.participant is None else (self.participant,)


NAME_KEYS: Mapping[type[Table], str] = {
    Instrument: "symbol",
    Participant: "name",
    Account: "name",
    Session: "comp_id",
    Asset: "name",
    Token: "name",
}
"""The key that names each kind of entity."""


def name_token_session(token: str, monitor: str) -> str:
    """Return the CompID of a member token's FIX session. `monitor` names the process that holds the session."""
    return f"{token}@{monitor}"


def find_token_name(comp_id: str) -> str | None:
    """Return the name of the member token that a session belongs to, or None for an ordinary FIX session."""
    name, separator, _ = comp_id.partition("@")
    return name if separator else None


CLOSE_OUT_SESSIONS = "close-out:"
"""The prefix of the session name on a close-out order. It cannot clash with a CompID, which has no colon."""


def name_close_out_session(recipient: str) -> str:
    """Return the session name for a close-out order. `recipient` is the CompID that gets its reports, or empty."""
    return f"{CLOSE_OUT_SESSIONS}{recipient}"


def find_recipient(session: str) -> str:
    """Return the CompID that gets an order's reports: the order's session name, without any close-out prefix."""
    return session.removeprefix(CLOSE_OUT_SESSIONS)


def parse_decimal(text: str) -> tuple[int, int]:
    """Parse `"0.05"` as (5, 2). Trailing zeros set the display precision, so `"0.10"` is (10, 2)."""
    whole, _, fraction = text.partition(".")
    return int(whole + fraction), len(fraction)


def parse_rate(percent: str) -> int:
    """Convert a fee in percent to an integer rate with RATE_DECIMALS decimal places: "0.1" becomes 100,000."""
    mantissa, decimals = parse_decimal(percent)
    factor: int = 10 ** (RATE_DECIMALS - 2 - decimals)
    return mantissa * factor


def _parse_mantissa(text: str) -> int:
    mantissa, _ = parse_decimal(text)
    return mantissa


def _count_steps(text: str, step_text: str) -> int:
    """Return `text` divided by `step_text`, both decimal text. Return 0 if the result is not a whole number."""
    (value, decimals), (step, step_decimals) = parse_decimal(text), parse_decimal(step_text)
    if not step:
        return 0
    steps, rest = divmod(value * 10**step_decimals, step * 10**decimals)
    return 0 if rest else int(steps)


def _check_notional(key: str, text: str | None) -> Iterator[Problem]:
    if text is not None and not 0 < _parse_mantissa(text) < 10**18:
        yield not_allowed(key, text, _NOTIONAL_TEXT)


def _format_quantity(mantissa: int, decimals: int) -> str:
    """Format a quantity as a config value: `100` or `"0.5"`."""
    whole, _, fraction = decimal_text(mantissa, decimals).decode().partition(".")
    return f'"{whole}.{fraction.rstrip("0")}"' if fraction.strip("0") else whole


def _parse_moment(text: str) -> UtcNs | None:
    """Parse an RFC 3339 time, and round it down to a microsecond. Return None if it is malformed or does not exist."""
    if (match := _MOMENT.fullmatch(text)) is None:
        return None
    day, time_of_day, fraction, sign, offset = match.groups("0")
    try:
        days = (date.fromisoformat(day) - date(1970, 1, 1)).days
    except ValueError:
        return None
    offset_s = -_parse_time_of_day(offset) if sign == "-" else _parse_time_of_day(offset)
    seconds = days * DAY_S + _parse_time_of_day(time_of_day) - offset_s
    return seconds * SECOND_NS + int(fraction[:6].ljust(6, "0")) * MICROSECOND_NS


def _parse_time_of_day(text: str) -> int:
    return sum(int(part) * unit for part, unit in zip(text.split(":"), (3600, 60, 1), strict=False))
