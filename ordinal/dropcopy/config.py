"""The tables of the drop-copy config, and the loading of a config file on top of its venue profile."""

import datetime as dt
import os
import re
import ssl
import tomllib
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple, Self, get_args
from urllib.parse import quote, unquote
from zoneinfo import ZoneInfo

from pydantic import (
    AfterValidator,
    AwareDatetime,
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    NonNegativeInt,
    PositiveInt,
    ValidationError,
    ValidationInfo,
    WrapValidator,
    model_validator,
)

from exchange.runtime.certificate_trust import create_verifying_context
from exchange.runtime.files import find_paths
from exchange.runtime.times import DAY_NS, MICROSECOND_NS, SECOND_NS, UtcNs
from gateway.fix.codec.messages import ROUTING_TAGS
from gateway.fix.dictionary.tags import Tag
from ordinal.config_paths import (
    AmbiguousPathError,
    Placement,
    locate,
    place_data_dir,
    place_relative,
    warn_if_beside_target,
)
from ordinal.dropcopy.errors import InvalidInputError, reason_of
from ordinal.dropcopy.trade_dates import TradeDates

Weekday = Literal["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"]
_WEEKDAYS: tuple[Weekday, ...] = get_args(Weekday)

_SAMPLE_WEEK: UtcNs = 20_458 * DAY_NS  # 5 January 2026
_UNIX_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_SESSION_TAGS = (
    Tag.BEGIN_STRING,
    Tag.BODY_LENGTH,
    Tag.CHECK_SUM,
    Tag.MSG_SEQ_NUM,
    Tag.MSG_TYPE,
    Tag.POSS_DUP_FLAG,
    Tag.SENDER_COMP_ID,
    Tag.SENDING_TIME,
    Tag.TARGET_COMP_ID,
    Tag.ENCRYPT_METHOD,
    Tag.HEART_BT_INT,
    Tag.ORIG_SENDING_TIME,
    Tag.RESET_SEQ_NUM_FLAG,
    Tag.DEFAULT_APPL_VER_ID,
)
SESSION_TAGS = frozenset(map(int, _SESSION_TAGS))
"""The tags that the FIX session sets itself."""
_ROUTING_TAGS = sorted(map(int, ROUTING_TAGS))
_REQUEST_ID_TAGS = {"H": Tag.ORD_STATUS_REQ_ID, "AF": Tag.MASS_STATUS_REQ_ID, "AD": Tag.TRADE_REQUEST_ID}

_PROFILES = Path(__file__).with_name("profiles")
_SQLITE = "sqlite:///"
_RELATIVE_SQLITE = re.compile(f"{_SQLITE}(?!:memory:)[^/?]")


def _parse_local_time(value: object, parse: Callable[[object], dt.time]) -> dt.time:
    with suppress(ValidationError):
        if not (time := parse(value)).tzinfo:
            return time
    raise ValueError('expected a local time such as "16:00", from "00:00" to "23:59"')


LocalTime = Annotated[dt.time, WrapValidator(_parse_local_time)]


class ResetCalendar(BaseModel):
    """A weekly schedule of resets: a local time on some days of the week.

    If a daylight saving change skips or repeats that local time, the UTC offset from before the change applies.
    """

    model_config = ConfigDict(extra="forbid", frozen=True)

    days: tuple[Weekday, ...] = Field(default=_WEEKDAYS, min_length=1)
    time: LocalTime
    time_zone: ZoneInfo

    def previous_reset(self, now: UtcNs) -> UtcNs:
        """Return the last reset at or before `now`."""
        return max(reset for reset in self._resets_around(now) if reset <= now)

    def next_reset(self, now: UtcNs) -> UtcNs:
        """Return the first reset after `now`."""
        return min(reset for reset in self._resets_around(now) if reset > now)

    def _resets_around(self, now: UtcNs) -> list[UtcNs]:
        today = dt.datetime.fromtimestamp(now // SECOND_NS, self.time_zone).date()
        days = (today + dt.timedelta(offset) for offset in range(-8, 9))
        return [
            int(dt.datetime.combine(day, self.time, self.time_zone).timestamp()) * SECOND_NS
            for day in days
            if _WEEKDAYS[day.weekday()] in self.days
        ]


class Address(NamedTuple):
    """A TCP endpoint."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


def _parse_address(value: object) -> Address:
    host, _, port = str(value).rpartition(":")
    if not host or not port.isdecimal() or int(port) > 65535:
        raise ValueError("expected HOST:PORT")
    return Address(host.strip("[]"), int(port))


def _resolve_file(path: Path, info: ValidationInfo) -> Path:
    return path if info.context is None else locate(info.context, place_relative(path))


def _resolve_output(path: Path, info: ValidationInfo) -> Path:
    return path if info.context is None else _locate_data(info.context, place_relative(path))


def _locate_data(config: Path, place: Placement) -> Path:
    warn_if_beside_target(config, place, "name it in the config by its absolute path")
    return locate(config, place)


def _wrap_in_list(value: object) -> object:
    return [value] if isinstance(value, int) else value


HostPort = Annotated[Address, BeforeValidator(_parse_address)]
File = Annotated[Path, AfterValidator(_resolve_file)]
"""A file to read, relative to the config's directory."""
OutputDirectory = Annotated[Path, AfterValidator(_resolve_output)]
Name = Annotated[str, Field(pattern=r"^[ -~]+$")]
Seconds = Annotated[float, Field(gt=0, allow_inf_nan=False)]
FixFields = dict[Annotated[int, Field(gt=0)], Annotated[Name, Field(coerce_numbers_to_str=True)]]
"""FIX field values by tag, in the order in which they are sent."""


def encode_values(fields: Mapping[int, str]) -> dict[bytes, bytes]:
    """Convert configured fields to the bytes of the FIX engine."""
    return {b"%d" % tag: value.encode() for tag, value in fields.items()}


class StrictTable(BaseModel):
    """A TOML table. Unknown keys are rejected, because a misspelled key would leave the default in force."""

    model_config = ConfigDict(extra="forbid", frozen=True)


class Tls(StrictTable):
    """`[source.tls]`. An empty table verifies the venue against the system's certificate authorities."""

    authorities: File | None = None
    certificate: File | None = None
    key: File | None = None

    def create_context(self) -> ssl.SSLContext:
        """Load the PEM files. Raise InvalidInputError if one is unusable."""
        if self.key and not self.certificate:
            raise InvalidInputError("source.tls.certificate: missing; it is required with source.tls.key")
        try:
            context = create_verifying_context(self.authorities)
            if self.certificate:
                context.load_cert_chain(self.certificate, self.key)
        except OSError as error:
            raise InvalidInputError(f"source.tls: {reason_of(error)}; allowed: readable PEM files") from error
        return context


class SourceTable(StrictTable):
    """`[source]`: the FIX session. The CompIDs are those of the recorder's outbound messages."""

    connect: HostPort
    sender_comp_id: Name
    target_comp_id: Name
    fix_version: Literal["FIX.4.2", "FIX.4.4", "FIX.5.0SP2"] = "FIX.4.4"
    heartbeat_s: int = Field(default=10, ge=1)
    username: Name | None = None
    password: str | None = Field(default=None, repr=False)
    password_env: Name | None = None
    signing_secret_env: Name | None = None
    """The environment variable with the secret for `profile.logon_hook`. The secret itself is never sent."""
    tls: Tls | None = None
    plain_tcp: bool = False
    """Allows credentials to be sent beyond loopback without `tls`."""

    @model_validator(mode="after")
    def _check_password(self) -> Self:
        if self.password is not None and self.password_env is not None:
            raise ValueError("password and password_env are both set; remove one")
        return self

    @property
    def identity(self) -> str:
        """The name under which a database knows this source."""
        return f"{self.sender_comp_id}->{self.target_comp_id}"

    def read_password(self) -> str | None:
        """Return Password(554), if any. Raise InvalidInputError if its environment variable is not set."""
        if self.password_env is None:
            return self.password
        if self.password_env not in os.environ:
            raise InvalidInputError(f"source.password_env: {self.password_env} is not set; export the password in it")
        return os.environ[self.password_env]

    def read_signing_secret(self) -> str:
        """Return the secret, or an empty string. Raise InvalidInputError if its environment variable is not set."""
        if (name := self.signing_secret_env) and name not in os.environ:
            raise InvalidInputError(f"source.signing_secret_env: {name} is not set; export the secret in it")
        return os.environ[name] if name else ""


class Probe(StrictTable):
    """`[profile.probe]`: a harmless request. The venue's answer proves that a quiet feed is still current."""

    msg_type: Literal["H", "AF", "AD"]
    fields: FixFields = {}
    id_tag: int | None = Field(default=None, gt=0)

    @property
    def request_id_tag(self) -> int:
        """The tag that holds the recorder's request ID, and that the answer must repeat."""
        return self.id_tag or int(_REQUEST_ID_TAGS[self.msg_type])


class VenueProfile(StrictTable):
    """`[profile]`: how a venue identifies, pairs and recovers fills. `name` selects the defaults in `profiles/`."""

    name: str
    exec_ids: Literal["unique", "reused"]
    """Whether ExecIDs may repeat after a reset. If they may, each reset starts a new trade generation."""
    exec_ids_per_symbol: bool
    """Whether two symbols may use the same ExecID."""
    exec_ids_per_side: bool
    """Whether a buy and a sell may use the same ExecID."""
    unscheduled_resets: tuple[AwareDatetime, ...] = ()
    """The times of resets outside the `reset` schedule. They restart sequence numbers, and ExecIDs if reused."""
    symbol_tag: Annotated[tuple[PositiveInt, ...], BeforeValidator(_wrap_in_list), Field(min_length=1)]
    """The tags whose values, joined with spaces, name a contract. Only the first is required in a report."""
    contract_tags: tuple[PositiveInt, ...]
    """The tags in which the fills of one symbol must agree."""
    account_party_role: NonNegativeInt | None = None
    """The PartyRole(452) of the party whose PartyID(448) is the account, or 0 if no party is."""
    cum_qty: Literal["net", "gross", "unchecked"]
    """Whether the venue's CumQty(14) is `net` or `gross` of busts and corrections. `unchecked` turns its check off."""
    fills_may_predate_log: bool
    """Whether an order's first known CumQty may include fills from before the log began, without being a mismatch."""
    fill_exec_ids: bool
    """Whether FillExecID(1363) identifies a fill, as ExecID(17) does. Otherwise it only numbers a report's fills."""
    fills_in_status_reports: bool
    """Whether the venue reports new fills with ExecType(150) I."""
    legs_reported: bool
    """Whether the venue reports each leg of a spread beside its summary."""
    transact_time_optional: bool
    """Whether SendingTime(52) stands in for a missing TransactTime(60)."""
    trade_capture_id_tag: int = Field(gt=0)
    """The tag of a TradeCaptureReport that holds the fill's ExecID."""
    ignored_msg_types: tuple[Name, ...] = ()
    """Further MsgTypes that never carry a trade at this venue."""
    wrapped_reports: bool = False
    """Whether reports arrive in the XmlData(213) of an XMLnonFIX(n) message."""
    pairing: Literal["none", "trade_id", "exec_id"]
    """The ID that the two halves of a trade share, by which they are paired."""
    trade_id_tag: int = Field(gt=0)
    both_halves: bool
    """Whether the venue reports both halves of every trade. Otherwise one half alone is complete."""
    lone_half_timeout_s: Seconds
    gap_fills_only_admin: bool
    """Whether the venue guarantees that a gap fill never covers an application message."""
    feed_heartbeats: bool
    """Whether to verify the feed with Ordinal's feed heartbeats, and recover holes with its trade replay."""
    reset: ResetCalendar | None = None
    resend_window_s: Seconds | None = None
    """How long the venue keeps each message for resends, if that is limited."""
    no_trading_until: ResetCalendar | None = None
    """The end of the no-trading period, which starts with the venue's Logout at a `reset`."""
    header_fields: FixFields = {}
    logon_fields: FixFields = {}
    logon_hook: File | None = None
    resend_request_messages: int | None = Field(default=None, ge=1)
    """The most messages that one ResendRequest may ask for."""
    subscription: FixFields | None = None
    """The fields of a TradeCaptureReportRequest that follows each Logon."""
    probe: Probe | None = None

    @property
    def resets_at_logon(self) -> bool:
        """Whether each Logon has ResetSeqNumFlag(141)=Y."""
        return self.logon_fields.get(int(Tag.RESET_SEQ_NUM_FLAG)) == "Y"

    @model_validator(mode="after")
    def _check_session(self) -> Self:
        if self.no_trading_until and self.reset in (None, self.no_trading_until):
            raise ValueError("no_trading_until needs an earlier reset; set reset to the time of the venue's Logout")
        if self.reset and self.no_trading_until and _spans_a_reset(self.reset, self.no_trading_until):
            raise ValueError(
                "no_trading_until lies beyond the next reset; give reset only the days on which trading ends"
            )
        if others := self.header_fields.keys() - _ROUTING_TAGS:
            raise ValueError(f"header_fields has tag {min(others)}; allowed: {', '.join(map(str, _ROUTING_TAGS))}")
        reset_flag, credentials = int(Tag.RESET_SEQ_NUM_FLAG), {int(Tag.USERNAME), int(Tag.PASSWORD)}
        if self.logon_fields.get(reset_flag, "Y") not in ("Y", "N"):
            raise ValueError(f'logon_fields has 141 = "{self.logon_fields[reset_flag]}"; allowed: "Y" or "N"')
        if self.feed_heartbeats and (self.probe or self.subscription is not None):
            raise ValueError("feed_heartbeats already proves the feed current; remove probe and subscription")
        if self.subscription and self.subscription.get(int(Tag.SUBSCRIPTION_REQUEST_TYPE), "1") != "1":
            raise ValueError('subscription needs 263 = "1", because other requests miss the trades of an outage')
        taken = SESSION_TAGS.union(self.header_fields)
        conflicts = {
            "logon_fields": self.logon_fields.keys() & (taken - {reset_flag} | credentials),
            "subscription": (self.subscription or {}).keys() & (taken | {int(Tag.TRADE_REQUEST_ID)}),
            "probe.fields": self.probe and self.probe.fields.keys() & (taken | {self.probe.request_id_tag}),
        }
        for key, tags in conflicts.items():
            if tags:
                raise ValueError(f"{key} has tag {min(tags)}, which the recorder or another key sets; remove it")
        return self

    @model_validator(mode="after")
    def _check_identity(self) -> Self:
        if self.exec_ids == "reused" and self.reset is None:
            raise ValueError('exec_ids is "reused" but reset is missing; set the time at which ExecIDs restart')
        if {"8", "AE"} <= set(self.ignored_msg_types):
            raise ValueError('ignored_msg_types has both "8" and "AE", so no fill would be booked; remove one')
        if self.fills_in_status_reports and self.cum_qty == "unchecked":
            raise ValueError(
                'fills_in_status_reports needs CumQty to recognize a repeated fill; remove cum_qty = "unchecked"'
            )
        if self.both_halves and self.pairing == "none":
            raise ValueError('both_halves is set but pairing is "none"; allowed: "trade_id" or "exec_id"')
        return self


def _spans_a_reset(resets: ResetCalendar, until: ResetCalendar) -> bool:
    """Return whether any no-trading period of a sample week contains a further reset."""
    starts = (resets.next_reset(_SAMPLE_WEEK + day * DAY_NS) for day in range(7))
    return any(resets.next_reset(start) < until.next_reset(start) for start in starts)


def to_nanoseconds(moment: datetime) -> UtcNs:
    """Convert a time with a UTC offset to nanoseconds since 1970 UTC."""
    return (moment - _UNIX_EPOCH) // timedelta(microseconds=1) * MICROSECOND_NS


class InstrumentTerms(StrictTable):
    """`[[instrument]]`: a symbol's terms. They apply from `effective` until the symbol's next entry takes effect."""

    symbol: str
    """The symbol, or a prefix followed by `*`. The longest match applies."""
    effective: AwareDatetime = _UNIX_EPOCH
    multiplier: Decimal = Field(default=Decimal(1), gt=0)
    fee_rate: Decimal = Decimal(0)
    """The fee, as a fraction of a fill's absolute value. It is negative for a rebate."""
    open_positions: Literal["keep_price", "keep_cost"] | None = None
    """Whether an open position keeps its price or its cost when the multiplier changes. If unset, booking stops."""

    @property
    def effective_at(self) -> UtcNs:
        """`effective` in nanoseconds since 1970 UTC."""
        return to_nanoseconds(self.effective)


class Booking(StrictTable):
    """`[booking]`: the accounts, fees and trade dates of fills."""

    default_account: Name
    """The account of a fill without Account(1)."""
    placeholder_account: Name = "UNMATCHED"
    accounts: tuple[Name, ...] = ()
    """The member's accounts. In a TradeCaptureReport with two sides, only the sides of these accounts are booked."""
    fees: Literal["reported", "configured"] = "reported"
    """Whether a fee that the venue reports takes precedence over the instrument's `fee_rate`."""
    day_end: LocalTime = dt.time()
    time_zone: ZoneInfo = ZoneInfo("UTC")

    @property
    def trade_dates(self) -> TradeDates:
        """The member's days."""
        return TradeDates(self.day_end.replace(microsecond=0), self.time_zone)


class Reporting(StrictTable):
    """`[reporting]`: enables the Parquet copy."""

    directory: OutputDirectory


class VenueHours(StrictTable):
    """`monitoring.venue_hours`: when the venue trades. If `open` is not before `close`, it is on the previous day."""

    days: tuple[Weekday, ...] = Field(default=_WEEKDAYS[:5], min_length=1)
    open: LocalTime
    close: LocalTime
    time_zone: ZoneInfo
    holidays: frozenset[dt.date] = frozenset()

    def find_closed_since(self, now: UtcNs) -> UtcNs | None:
        """Return the time of the last close, or None while the venue is open."""
        day = datetime.fromtimestamp(now // SECOND_NS, self.time_zone).date() + timedelta(1)
        while True:
            if _WEEKDAYS[day.weekday()] in self.days and day not in self.holidays:
                opens, closes = (datetime.combine(day, time, self.time_zone) for time in (self.open, self.close))
                if self.close == dt.time():  # the midnight that ends the day
                    closes += timedelta(1)
                elif self.open >= self.close:
                    opens -= timedelta(1)
                if to_nanoseconds(opens) <= now:
                    return to_nanoseconds(closes) if to_nanoseconds(closes) <= now else None
            day -= timedelta(1)


class Monitoring(StrictTable):
    """`[monitoring]`: the health endpoints, and the age at which the books are stale."""

    http: HostPort = Address("127.0.0.1", 9180)
    http_hosts: tuple[Annotated[str, Field(pattern=r"^[a-z0-9_-]+(\.[a-z0-9_-]+)*$")], ...] = ()
    staleness_limit_s: Seconds = 30
    venue_hours: VenueHours | None = None


class DropCopyConfig(StrictTable):
    """A whole config file."""

    database: str = Field(repr=False)
    """`sqlite:///PATH` or `postgresql://USER@HOST/NAME`."""
    source: SourceTable
    profile: VenueProfile
    booking: Booking
    instrument: tuple[InstrumentTerms, ...] = ()
    reporting: Reporting | None = None
    monitoring: Monitoring = Monitoring()

    @property
    def consumers(self) -> tuple[str, ...]:
        """The names of the enabled consumers."""
        return ("trades", "reporting") if self.reporting else ("trades",)

    @model_validator(mode="after")
    def _check_signing(self) -> Self:
        if self.source.signing_secret_env and not self.profile.logon_hook:
            raise ValueError("source.signing_secret_env: nothing uses it; set profile.logon_hook, or remove it")
        return self

    @model_validator(mode="after")
    def _check_instruments(self) -> Self:
        seen = set()
        for entry in self.instrument:
            if (entry.symbol, entry.effective) in seen:
                raise ValueError(f"instrument: {entry.symbol} has two entries effective {entry.effective}; remove one")
            seen.add((entry.symbol, entry.effective))
        return self


def load_config(file: Path, overrides: Mapping[str, Any] | None = None) -> DropCopyConfig:
    """Load a config. `overrides` has the shape of the file; its values take precedence unless they are None.

    Paths in the file are relative to it, and a database in `overrides` is relative to the working directory.
    Raises InvalidInputError with one line per problem, naming the file, the key and what is allowed.
    """
    tables, overrides = _read(file), overrides or {}
    if overrides.get("database") is None:
        try:
            tables["database"] = _locate_database(tables.get("database"), file)
        except AmbiguousPathError as error:
            raise InvalidInputError(f"{file}: database: {error}, or choose one with --db") from error
    tables = _merge({"profile": {"name": "generic"}}, tables, overrides)
    if not isinstance(tables["profile"], dict):
        raise InvalidInputError(f'{file}: profile: not a table; allowed: [profile] with name = "..."')
    name, names = tables["profile"]["name"], sorted(path.stem for path in find_paths(_PROFILES, "*.toml"))
    if name not in names:
        raise InvalidInputError(f"{file}: profile.name: {name!r} is not allowed; allowed: {', '.join(names)}")
    tables["profile"] = _merge(_read(_PROFILES / "generic.toml"), _read(_PROFILES / f"{name}.toml"), tables["profile"])
    try:
        return DropCopyConfig.model_validate(tables, context=file)
    except ValidationError as error:
        raise InvalidInputError("\n".join(f"{file}: {_describe(problem)}" for problem in error.errors())) from None


def _locate_database(url: object, file: Path) -> object:
    """Return the default database, or the configured one with a relative SQLite path made absolute."""
    if url is None:
        return _SQLITE + quote(bytes(_locate_data(file, lambda config: place_data_dir(config) / "dropcopy.db")))
    if isinstance(url, str) and _RELATIVE_SQLITE.match(url):
        name, mark, query = url.removeprefix(_SQLITE).partition("?")
        return _SQLITE + quote(bytes(_locate_data(file, place_relative(unquote(name))))) + mark + query
    return url


def _read(file: Path) -> dict[str, Any]:
    try:
        return tomllib.loads(file.read_text(), parse_float=Decimal)
    except OSError as error:
        raise InvalidInputError(f"{file}: {error.strerror}; allowed: a readable file") from error
    except ValueError as error:
        raise InvalidInputError(f"{file}: not TOML: {reason_of(error)}") from error


def _merge(*layers: Mapping[str, Any]) -> dict[str, Any]:
    merged: dict[str, Any] = {}
    for layer in layers:
        for key, value in layer.items():
            if isinstance(value, dict):
                below = merged.get(key)
                merged[key] = _merge(below if isinstance(below, dict) else {}, value)
            elif value is not None:
                merged[key] = value
    return merged


def _describe(problem: Mapping[str, Any]) -> str:
    location = problem["loc"]
    key = "".join(f"[{part + 1}]" if isinstance(part, int) else f".{part}" for part in location).lstrip(".")
    if problem["type"] == "extra_forbidden":
        return f"{key}: no such key; allowed: {', '.join(_table_at(location[:-1]).model_fields)}"
    if problem["type"] == "missing":
        return f"{key}: missing; it is required"
    # Reword two phrases that pydantic puts in many of its messages.
    message: str = problem["msg"].removeprefix("Value error, ").replace("Input should be", "expected")
    # Do not quote the password, or a table that may contain it.
    if isinstance(problem["input"], dict | list) or key == "source.password":
        return f"{key}: {message}" if key else message
    return f'{key}: "{problem["input"]}" is not allowed; {message}'


def _table_at(location: tuple[str | int, ...]) -> type[BaseModel]:
    table: Any = DropCopyConfig
    for part in location:
        if isinstance(part, str):
            annotation = table.model_fields[part].annotation
            arguments = get_args(annotation)
            table = arguments[0] if arguments else annotation  # unwraps `T | None` and `tuple[T, ...]`
    return table  # type: ignore[no-any-return]
