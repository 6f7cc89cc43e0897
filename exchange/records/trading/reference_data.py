"""Records of a symbol partition's `refdata` stream.

An instrument is identified by its creation order (architecture, time and reference data). Each record has the
operator's name (`who`) and a reason (`why`); its sequencing time is the timestamp.
"""

from typing import NamedTuple

from exchange.records.kinds import Kind

STREAM = "refdata"

Units = tuple[int, int, int, int]
"""(tick mantissa, tick decimals, lot mantissa, lot decimals): a tick of 0.05 and a lot of 1 are (5, 2, 1, 0)."""

STALL_TIMEOUT_MS = "stall_timeout_ms"
"""The name of the LimitSet that bounds how long an order may wait for a stalled partition."""

CONFIG = "config"
"""The `who` of records published from the config file."""


class InstrumentAdded(NamedTuple):
    """Lists an instrument in this partition.

    `largest_order` is in lots. `price_band` is the maximum distance of a limit price from the last trade price, in
    basis points (1,000 is 10%), or None for no band.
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
    """Sets a matcher limit from this position on. `name` is its key in the config's `[limits]` table."""

    kind: int
    name: str
    value: int
    who: str
    why: str


class DayEndSet(NamedTuple):
    """Sets when Day orders expire. `time_of_day` is in seconds after midnight UTC, 0 to 86,399."""

    kind: int
    time_of_day: int
    who: str
    why: str


class SessionOptions(NamedTuple):
    """The optional keys of a session's config table, under the same names.

    - `committed`: the level that a report waits for. None means the venue's settle level.
    - `scope_participants`, `scope_accounts`, `scope_sessions`: their union is a drop-copy session's scope.
      `scope_projections` is the alternative to these three.
    - `default_account`: applied to orders that have no account.
    - `dialect`: a gateway.fix.dictionary.dialect.Dialect.
    - `addresses`: the allowed client networks, such as `10.1.0.0/16`. Empty allows any.
    - `versions`: the allowed gateway.fix.dictionary.version.Version values. Empty allows any.
    - `time_decimals`: fractional-second digits in outbound timestamps. None means the FIX version's precision.
    - `ignored_tags`: tags that are tolerated in messages for which FIX does not define them.
    - `sequence_reset`: whether the client may send SequenceReset in reset mode.
    - `reset_notice_s`: seconds of notice before a scheduled reset. 0 disables the notice.
    - `password_change`: whether a Logon may carry NewPassword(925).
    - `stale_after_s`: resent orders and replaces that are older than this are rejected. 0 disables the check.
    - `orders_at_logon`: whether the status of the session's live orders is reported after each Logon.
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
    scope_projections: tuple[str, ...] = ()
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
    """Prevents a previously added FIX session from logging on, until it is added again.

    Written to the session's home partition. It does not affect sessions that the gateway loads from the config.
    """

    kind: int
    session: str
    who: str
    why: str


class AccountAdded(NamedTuple):
    """Registers an account to one participant. Other participants' orders may not use it.

    A participant with registered accounts may use only those. A participant with none may use any unregistered account.
    """

    kind: int
    account: str
    participant: str
    who: str
    why: str


OwnedName = tuple[str, str]
"""(name, participant): an account or session with its owner, or a projection with the participant that it reads."""


class DropCopyScopeSet(NamedTuple):
    """Sets the scope of a drop-copy session: the union of the listed participants, accounts and sessions.

    The session reads from `projections`, each covering one participant's streams, or from the user streams if there are
    none.

    Written to the session's home partition. Drop copies that were already sent are unaffected, even when resent.
    """

    kind: int
    session: str
    participants: tuple[str, ...]
    accounts: tuple[OwnedName, ...]
    sessions: tuple[OwnedName, ...]
    who: str
    why: str
    projections: tuple[OwnedName, ...] = ()


class ResetScheduleSet(NamedTuple):
    """Sets the schedule of automatic sequence number resets, from this record's sequencing time on.

    Earlier scheduled resets are unaffected. `schedule` uses the config syntax; empty means never
    (gateway.sessions.reset_schedule).
    """

    kind: int
    schedule: str
    who: str
    why: str


def instrument_added(
    symbol: str, units: Units, largest_order: int, price_band: int | None = None, who: str = CONFIG, why: str = ""
) -> InstrumentAdded:
    """Build an InstrumentAdded record."""
    return InstrumentAdded(Kind.INSTRUMENT_ADDED, symbol, units, largest_order, price_band, who, why)


def participant_added(participant: str, user_partition: str, who: str = CONFIG, why: str = "") -> ParticipantAdded:
    """Build a ParticipantAdded record."""
    return ParticipantAdded(Kind.PARTICIPANT_ADDED, participant, user_partition, who, why)


def limit_set(name: str, value: int, who: str = CONFIG, why: str = "") -> LimitSet:
    """Build a LimitSet record."""
    return LimitSet(Kind.LIMIT_SET, name, value, who, why)


def day_end_set(time_of_day: int, who: str = CONFIG, why: str = "") -> DayEndSet:
    """Build a DayEndSet record."""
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
    """Build a SessionAdded record."""
    return SessionAdded(Kind.SESSION_ADDED, session, participant, purpose, options, password_hash, who, why)


def session_removed(session: str, who: str, why: str) -> SessionRemoved:
    """Build a SessionRemoved record."""
    return SessionRemoved(Kind.SESSION_REMOVED, session, who, why)


def account_added(account: str, participant: str, who: str = CONFIG, why: str = "") -> AccountAdded:
    """Build an AccountAdded record."""
    return AccountAdded(Kind.ACCOUNT_ADDED, account, participant, who, why)


def drop_copy_scope_set(
    session: str,
    participants: tuple[str, ...],
    accounts: tuple[OwnedName, ...],
    sessions: tuple[OwnedName, ...],
    who: str,
    why: str,
    projections: tuple[OwnedName, ...] = (),
) -> DropCopyScopeSet:
    """Build a DropCopyScopeSet record."""
    return DropCopyScopeSet(Kind.DROP_COPY_SCOPE_SET, session, participants, accounts, sessions, who, why, projections)


def reset_schedule_set(schedule: str, who: str = CONFIG, why: str = "") -> ResetScheduleSet:
    """Build a ResetScheduleSet record."""
    return ResetScheduleSet(Kind.RESET_SCHEDULE_SET, schedule, who, why)
