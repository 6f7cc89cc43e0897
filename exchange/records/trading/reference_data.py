"""Records of a symbol partition's `refdata` stream.

An instrument's identity is its creation order (architecture, time and reference data). Each record says who published
it (`who`, the operator's name) and `why`; when is its sequencing time.
"""

from typing import NamedTuple

from exchange.records.kinds import Kind

STREAM = "refdata"

Units = tuple[int, int, int, int]
"""(tick mantissa, tick decimals, lot mantissa, lot decimals): a tick of 0.05 and a lot of 1 are (5, 2, 1, 0)."""

STALL_TIMEOUT_MS = "stall_timeout_ms"
"""The name of the LimitSet that bounds how long an order may wait for a stalled partition."""

CONFIG = "config"
"""`who` of what was published because the config has it."""


class InstrumentAdded(NamedTuple):
    """An instrument begins to trade in this partition.

    `largest_order` in lots. `price_band` is how far a limit price may lie from the last trade's, in hundredths of a
    percent of it (1,000 is 10 %); None for no band.
    """

    kind: int
    symbol: str
    units: Units
    largest_order: int
    price_band: int | None
    who: str
    why: str


class ParticipantAdded(NamedTuple):
    """A participant may trade in this partition; its reports go to `user_partition`."""

    kind: int
    participant: str
    user_partition: str
    who: str
    why: str


class LimitSet(NamedTuple):
    """A limit of the matcher takes a value from this position on. `name` is the key in `[limits]` of the config."""

    kind: int
    name: str
    value: int
    who: str
    why: str


class DayEndSet(NamedTuple):
    """When Day orders end: `time_of_day` in seconds after midnight UTC, 0 to 86,399."""

    kind: int
    time_of_day: int
    who: str
    why: str


class SessionOptions(NamedTuple):
    """What a session is served with: the optional keys of its table in the config, by the same names.

    `committed` is the level that a report waits for; None: the level at which the venue settles. Of a drop copy
    `copies_participants`, `copies_accounts` and `copies_sessions` are what it is sent, all three together, or
    `copies_projections`. Orders that name no account have the `default_account`, if there is one. `dialect` is a
    gateway.fix.dictionary.dialect.Dialect. Its client comes from one of `addresses`, networks such as `10.1.0.0/16`; none: from
    anywhere. It speaks one of `versions`, each a gateway.fix.dictionary.version.Version; none: any. `time_decimals` are those of a
    second in what it is sent; None: as many as the version has. `ignored_tags` may stand where FIX does not have them.
    `sequence_reset`: the client may set its numbers by SequenceReset in reset mode. It is told of a scheduled reset
    `reset_notice_s` seconds before; 0: not at all. With `password_change` a Logon may bring a NewPassword(925). Orders
    and replacements that come again more than `stale_after_s` seconds after they were first sent are rejected; 0: none
    are. `orders_at_logon`: each Logon is followed by the state of the session's live orders.
    """

    committed: int | None = None
    cancel_on_disconnect: bool = False
    disconnect_grace_s: int = 0
    cancel_good_till_cancel: bool = False
    cancel_on_logout: bool = False
    mass_cancel: str = "session"
    throttle: bool = False
    copies_participants: tuple[str, ...] = ()
    copies_accounts: tuple[str, ...] = ()
    copies_sessions: tuple[str, ...] = ()
    copies_projections: tuple[str, ...] = ()
    beacon_s: int = 0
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


NO_OPTIONS = SessionOptions()


class SessionAdded(NamedTuple):
    """A FIX session of a participant may log on, at any gateway.

    Written to the session's home partition only. `purpose` is `order_entry` or `drop_copy`. `password_hash` is an
    argon2 hash.
    """

    kind: int
    session: str
    participant: str
    purpose: str
    options: SessionOptions
    password_hash: str
    who: str
    why: str


class SessionRemoved(NamedTuple):
    """A FIX session that was added may log on no more, until it is added again.

    Written to the session's home partition. It says nothing of a session that the gateway has from the config.
    """

    kind: int
    session: str
    who: str
    why: str


class AccountAdded(NamedTuple):
    """An account of one participant: nobody else's orders may name it.

    From its first account on, a participant's orders may name no account that was not added; without any, all but those
    of others.
    """

    kind: int
    account: str
    participant: str
    who: str
    why: str


Owned = tuple[str, str]
"""An account, a session or a projection, and the participant that it belongs to, or whose streams it reads."""


class DropCopyScopeSet(NamedTuple):
    """What the drop-copy session `session` is sent from here on: what concerns any of those named.

    It is read where `projections` have it, each of one participant's streams; without any, in the user streams.

    Written to the session's home partition. A copy that was sent before stays what it was, also when it is sent again.
    """

    kind: int
    session: str
    participants: tuple[str, ...]
    accounts: tuple[Owned, ...]
    sessions: tuple[Owned, ...]
    who: str
    why: str
    projections: tuple[Owned, ...] = ()


class ResetScheduleSet(NamedTuple):
    """When the numbers of FIX sessions begin again by themselves, from this record's time on.

    Instants of the schedule before it stay as they were. `schedule` is as in the config, empty for never
    (gateway.sessions.reset_schedule).
    """

    kind: int
    schedule: str
    who: str
    why: str


def instrument_added(
    symbol: str, units: Units, largest_order: int, price_band: int | None = None, who: str = CONFIG, why: str = ""
) -> InstrumentAdded:
    """An InstrumentAdded with its kind filled in."""
    return InstrumentAdded(Kind.INSTRUMENT_ADDED, symbol, units, largest_order, price_band, who, why)


def participant_added(participant: str, user_partition: str, who: str = CONFIG, why: str = "") -> ParticipantAdded:
    """A ParticipantAdded with its kind filled in."""
    return ParticipantAdded(Kind.PARTICIPANT_ADDED, participant, user_partition, who, why)


def limit_set(name: str, value: int, who: str = CONFIG, why: str = "") -> LimitSet:
    """A LimitSet with its kind filled in."""
    return LimitSet(Kind.LIMIT_SET, name, value, who, why)


def day_end_set(time_of_day: int, who: str = CONFIG, why: str = "") -> DayEndSet:
    """A DayEndSet with its kind filled in."""
    return DayEndSet(Kind.DAY_END_SET, time_of_day, who, why)


def session_added(
    session: str,
    participant: str,
    purpose: str,
    password_hash: str,
    who: str,
    why: str,
    options: SessionOptions = NO_OPTIONS,
) -> SessionAdded:
    """A SessionAdded with its kind filled in."""
    return SessionAdded(Kind.SESSION_ADDED, session, participant, purpose, options, password_hash, who, why)


def session_removed(session: str, who: str, why: str) -> SessionRemoved:
    """A SessionRemoved with its kind filled in."""
    return SessionRemoved(Kind.SESSION_REMOVED, session, who, why)


def account_added(account: str, participant: str, who: str = CONFIG, why: str = "") -> AccountAdded:
    """An AccountAdded with its kind filled in."""
    return AccountAdded(Kind.ACCOUNT_ADDED, account, participant, who, why)


def drop_copy_scope_set(
    session: str,
    participants: tuple[str, ...],
    accounts: tuple[Owned, ...],
    sessions: tuple[Owned, ...],
    who: str,
    why: str,
    projections: tuple[Owned, ...] = (),
) -> DropCopyScopeSet:
    """A DropCopyScopeSet with its kind filled in."""
    return DropCopyScopeSet(Kind.DROP_COPY_SCOPE_SET, session, participants, accounts, sessions, who, why, projections)


def reset_schedule_set(schedule: str, who: str = CONFIG, why: str = "") -> ResetScheduleSet:
    """A ResetScheduleSet with its kind filled in."""
    return ResetScheduleSet(Kind.RESET_SCHEDULE_SET, schedule, who, why)
