"""Computes health as a pure function of the time and a snapshot of the database (docs/drop-copy/health.md).

`database/schema.py` describes the columns. This module also records an operator's confirmation that a quiet feed is
current.
"""

from dataclasses import dataclass, fields, replace
from typing import Any, Literal

from sqlalchemy import Connection, insert, select

from exchange.runtime.remedies import format_command
from exchange.runtime.times import SECOND_NS, UtcNs
from ordinal.dropcopy.booking.queries import describe_pending_amendment, read_order_mismatches
from ordinal.dropcopy.booking.settings import CONFIG_CHANGED
from ordinal.dropcopy.config import DropCopyConfig, VenueProfile
from ordinal.dropcopy.consumers.loop import HOLE, WATERMARK_AHEAD
from ordinal.dropcopy.consumers.reporting import REPORTING_WRITE_FAILED
from ordinal.dropcopy.database.log import LossKind, decode_loss_kind, parse_earlier_trades, read_open_holes
from ordinal.dropcopy.database.schema import confirmations, consumer_watermarks, dropcopy_log, source
from ordinal.dropcopy.database.store import Database
from ordinal.dropcopy.errors import IngestionError
from ordinal.dropcopy.remedies import format_accept_loss, format_reconcile

MAX_HOLES = 100

PROCESS_TIMEOUT_S = 10
"""The seconds of silence after which the recorder or a consumer counts as down. Each updates its row every second."""

_EARLY_CLOSE_NS = 300 * SECOND_NS
"""How long before the close a session may have had its last message, and still count as ended by the close."""


@dataclass(frozen=True)
class SourceFacts:
    """The state that the recorder last stored."""

    last_position: int
    updated_at: UtcNs | None
    connected: bool
    recovering: bool
    in_sync_at: UtcNs | None
    current_at: UtcNs | None
    reason: str | None


@dataclass(frozen=True)
class ConsumerFacts:
    """The state that a consumer last stored."""

    name: str
    watermark: int = 0
    updated_at: UtcNs | None = None
    current_at: UtcNs | None = None
    stop_code: str | None = None
    stop_detail: str | None = None
    pending_since: UtcNs | None = None
    """When the first unprocessed message was received."""


@dataclass(frozen=True)
class OpenHole:
    """A hole without a resolution."""

    id: int
    position: int
    kind: str
    detected_at: UtcNs
    detail: str

    @property
    def loss(self) -> LossKind | None:
        """What the venue has lost, if that is the cause of the hole."""
        return decode_loss_kind(self.detail)


@dataclass(frozen=True)
class Facts:
    """One snapshot of the database, with at most MAX_HOLES holes."""

    source: SourceFacts
    consumers: tuple[ConsumerFacts, ...]
    holes: tuple[OpenHole, ...]
    pending_amendment: str | None = None
    order_mismatches: tuple[str, ...] = ()


def read_facts(connection: Connection) -> Facts:
    """Read the facts, at a cost that does not depend on the length of the log."""
    pending = select(dropcopy_log.c.received_at).where(dropcopy_log.c.position == consumer_watermarks.c.watermark + 1)
    query = select(consumer_watermarks, pending.label("pending_since")).order_by(consumer_watermarks.c.name)
    consumers = tuple(_convert(ConsumerFacts, row) for row in connection.execute(query))
    holes = read_open_holes(connection, max((consumer.watermark for consumer in consumers), default=0), MAX_HOLES)
    return Facts(
        _convert(SourceFacts, connection.execute(select(source)).one()),
        consumers,
        tuple(_convert(OpenHole, row) for row in holes),
        describe_pending_amendment(connection),
        tuple(read_order_mismatches(connection)),
    )


def _convert[Record: (SourceFacts, ConsumerFacts, OpenHole)](record: type[Record], row: Any) -> Record:
    return record(*(getattr(row, field.name) for field in fields(record)))


@dataclass(frozen=True)
class ComponentCheck:
    """The health of one component. `code` and `reason` describe its most serious problem, if any."""

    name: str
    connected: bool
    caught_up: bool
    current: bool
    age_s: float | None
    code: str | None = None
    reason: str | None = None


@dataclass(frozen=True)
class ResendWindow:
    """When the venue discards the oldest message that the recorder may still need."""

    closes_at: UtcNs
    remaining_s: int


@dataclass(frozen=True)
class IngestionHealth:
    """The document of `/health/ready` and `status --json`."""

    status: Literal["ok", "degraded", "failed"]
    checks: tuple[ComponentCheck, ...]
    last_position: int | None = None
    consumers: tuple[ConsumerFacts, ...] = ()
    holes: tuple[OpenHole, ...] = ()
    resend_window: ResendWindow | None = None
    order_mismatches: tuple[str, ...] = ()
    off_hours: bool = False
    """Whether the order gate is closed only because the feed is quiet outside the venue's hours. No alert fires."""

    @property
    def is_ready(self) -> bool:
        """Whether net positions can be trusted, which opens the order gate."""
        return self.status != "failed"

    @property
    def problems(self) -> list[str]:
        """One line per failing check."""
        return [f"{check.name}: {check.code}: {check.reason}" for check in self.checks if check.code]


def assess_health(facts: Facts, config: DropCopyConfig, now: UtcNs) -> IngestionHealth:
    """Check the source and every enabled consumer."""
    consumers = {consumer.name: consumer for consumer in facts.consumers}
    checks = (
        _check_source(facts, config, now),
        *(_check_consumer(consumers.get(name, ConsumerFacts(name)), facts, config, now) for name in config.consumers),
    )
    failing = {check.name for check in checks if check.code}
    status: Literal["ok", "degraded", "failed"]
    if failing - {"reporting"}:
        status = "failed"
    elif failing:
        status = "degraded"
    else:
        status = "ok"
    return IngestionHealth(
        status=status,
        checks=checks,
        last_position=facts.source.last_position,
        consumers=facts.consumers,
        holes=facts.holes,
        resend_window=_find_resend_window(config.profile, facts.source.in_sync_at or now, now),
        order_mismatches=facts.order_mismatches,
        off_hours=_is_off_hours(checks, facts, config, now),
    )


def _is_off_hours(checks: tuple[ComponentCheck, ...], facts: Facts, config: DropCopyConfig, now: UtcNs) -> bool:
    codes = {check.code for check in checks if check.code and check.name != "reporting"}
    if not codes or codes - {"STALE", "DISCONNECTED"} or facts.holes or facts.source.recovering:
        return False
    hours, reset, until = config.monitoring.venue_hours, config.profile.reset, config.profile.no_trading_until
    closes = [hours.find_closed_since(now)] if hours else []
    if reset and until and reset.previous_reset(now) > until.previous_reset(now):
        closes.append(reset.previous_reset(now))
    # A session that was lost during trading may have missed fills, and its resend window keeps running.
    in_sync_at = facts.source.in_sync_at or now
    return any(close is not None and in_sync_at >= close - _EARLY_CLOSE_NS for close in closes)


def add_changed_files(health: IngestionHealth, change: str) -> IngestionHealth:
    """Add a FILES_CHANGED check if this process's installed files have changed. It does not close the order gate."""
    if not change:
        return health
    reason = f"{change}; restart this process, or install its release again"
    check = ComponentCheck(
        "installation", connected=True, caught_up=True, current=False, age_s=None, code="FILES_CHANGED", reason=reason
    )
    return replace(health, status="degraded" if health.is_ready else "failed", checks=(*health.checks, check))


def report_outage(reason: str) -> IngestionHealth:
    """Return the health of a pipeline whose database cannot be read."""
    return IngestionHealth(
        "failed",
        (
            ComponentCheck(
                "database",
                connected=False,
                caught_up=False,
                current=False,
                age_s=None,
                code="DATABASE_UNAVAILABLE",
                reason=reason,
            ),
        ),
    )


def _check_source(facts: Facts, config: DropCopyConfig, now: UtcNs) -> ComponentCheck:
    limit_s = config.monitoring.staleness_limit_s
    source = facts.source
    running = _is_recent(source.updated_at, PROCESS_TIMEOUT_S, now)
    connected = running and source.connected
    caught_up = connected and not source.recovering and not facts.holes
    current = connected and _is_recent(source.current_at, limit_s, now)
    code = reason = None
    if not running:
        code, reason = "NOT_RUNNING", _describe_silence("recorder", source.updated_at, now)
    elif not connected:
        code, reason = "DISCONNECTED", source.reason or "the FIX session is not logged on"
    elif facts.holes:
        code, reason = HOLE, _describe_hole(facts, config.profile, now)
        if source.recovering and source.reason:
            reason += f" ({source.reason})"
    elif source.recovering:
        code, reason = "RECOVERING", source.reason or "a resend or replay is in progress"
    elif not current:
        code, reason = "STALE", _describe_stale_source(facts, config, now)
    return ComponentCheck(
        name="source",
        connected=connected,
        caught_up=caught_up,
        current=current,
        age_s=_age_s(source.current_at, now),
        code=code,
        reason=reason,
    )


def _check_consumer(consumer: ConsumerFacts, facts: Facts, config: DropCopyConfig, now: UtcNs) -> ComponentCheck:
    limit_s = config.monitoring.staleness_limit_s
    running = _is_recent(consumer.updated_at, PROCESS_TIMEOUT_S, now)
    lag, position = facts.source.last_position - consumer.watermark, consumer.watermark + 1
    working = running and not consumer.stop_code
    caught_up = working and (lag == 0 or _is_recent(consumer.pending_since, limit_s, now))
    current = working and _is_recent(consumer.current_at, limit_s, now)
    code, reason = consumer.stop_code, None
    if code == HOLE and facts.holes:
        reason = _describe_hole(facts, config.profile, now)
    elif code and code != HOLE:
        reason = f"stopped at log position {position}: {consumer.stop_detail}"
        if code not in (WATERMARK_AHEAD, CONFIG_CHANGED, REPORTING_WRITE_FAILED):
            reason += f"; `{format_accept_loss(f'--position {position}')}` skips the message and any fill in it"
    elif consumer.name == "trades" and facts.pending_amendment:
        caught_up, code, reason = False, "UNMATCHED_AMENDMENT", facts.pending_amendment
    elif consumer.name == "trades" and facts.order_mismatches and config.profile.cum_qty != "unchecked":
        caught_up, code, reason = False, "CUM_QTY_MISMATCH", _describe_mismatches(facts.order_mismatches)
    elif not running:
        code, reason = "NOT_RUNNING", _describe_silence("consumer", consumer.updated_at, now)
    elif not caught_up:
        code, reason = "LAGGING", f"at log position {consumer.watermark} of {facts.source.last_position}"
    elif not current:
        code, reason = "STALE", _describe_staleness(consumer.current_at, limit_s, now)
    return ComponentCheck(
        name=consumer.name,
        connected=running,
        caught_up=caught_up,
        current=current,
        age_s=_age_s(consumer.current_at, now),
        code=code,
        reason=reason,
    )


def _find_resend_window(profile: VenueProfile, in_sync_at: UtcNs, now: UtcNs) -> ResendWindow | None:
    limits = []
    if profile.reset:
        limits.append(profile.reset.next_reset(in_sync_at))
    if profile.resend_window_s:
        limits.append(in_sync_at + round(profile.resend_window_s * SECOND_NS))
    return ResendWindow(min(limits), max(0, (min(limits) - now) // SECOND_NS)) if limits else None


def _is_recent(time: UtcNs | None, limit_s: float, now: UtcNs) -> bool:
    # A time far in the future is not recent either. After the clock steps back, a dead process would otherwise look
    # alive.
    return time is not None and -min(limit_s, PROCESS_TIMEOUT_S) * SECOND_NS <= now - time <= limit_s * SECOND_NS


def _age_s(time: UtcNs | None, now: UtcNs) -> float | None:
    return round((now - time) / SECOND_NS, 3) if time else None


def _describe_hole(facts: Facts, profile: VenueProfile, now: UtcNs) -> str:
    source, holes = facts.source, facts.holes
    # Prefer to show an unrecoverable hole, because it explains why the earlier holes are still open.
    hole = next((hole for hole in holes if hole.kind == "unrecoverable"), holes[0])
    description = f"hole {hole.id} at log position {hole.position}: {hole.detail}"
    if hole.loss is LossKind.ALL_DATA:  # its detail already names the only remedy
        return description
    accept = format_accept_loss(f"--hole {hole.id}")
    if hole.loss is LossKind.LATEST_RECORDS:
        list_fills = format_command("dropcopy fills", f"--hole {hole.id}")
        return (
            f"{description}; `{list_fills}` lists the booked fills that the venue no longer has;"
            f" bust those that do not stand, then run `{accept}`"
        )
    if earlier := parse_earlier_trades(hole.detail):
        reconcile = format_reconcile(hole.id, names_member=bool(earlier.members))
        return (
            f"{description} are older than this drop copy; get each member's trade file of all days, and run"
            f" `{reconcile}`; if they leave no open position, you may run `{accept}` instead"
        )
    is_trying = _is_recent(source.updated_at, PROCESS_TIMEOUT_S, now) and (source.recovering or not source.connected)
    if is_trying and profile.feed_heartbeats and hole.kind != "unrecoverable":
        return f"{description}; wait while the recorder tries to recover it"
    return f"{description}; run `{format_reconcile(hole.id)}` or `{accept}`"


def _describe_mismatches(mismatches: tuple[str, ...]) -> str:
    others = f" (`{format_command('dropcopy status')}` lists more orders)" if len(mismatches) > 1 else ""
    remedy = f"book what is missing with `{format_reconcile()}`, or run `{format_accept_loss('--order ID')}`"
    return f"{mismatches[0]}{others}; {remedy}"


def _describe_silence(role: str, updated_at: UtcNs | None, now: UtcNs) -> str:
    since = f"last reported {_age_s(updated_at, now):.0f} s ago" if updated_at else "has never reported"
    return f"the {role} {since}; start it or check its log"


def _describe_stale_source(facts: Facts, config: DropCopyConfig, now: UtcNs) -> str:
    source, profile = facts.source, config.profile
    age = _describe_staleness(source.current_at, config.monitoring.staleness_limit_s, now)
    if profile.feed_heartbeats:
        return source.reason or age
    cause = "the venue has not answered profile.probe" if profile.probe else None
    confirm = format_command("dropcopy confirm", "--by NAME --why TEXT")
    remedy = f"if you have checked that no fill is missing, run `{confirm}`"
    if not profile.probe:
        remedy += "; profile.probe lets the recorder prove a quiet feed current"
    return "; ".join(filter(None, (age, source.reason or cause, remedy)))


def _describe_staleness(current_at: UtcNs | None, limit_s: float, now: UtcNs) -> str:
    if current_at is None:
        return "not yet known to be current"
    return f"last known to be current {_age_s(current_at, now):.0f} s ago; staleness_limit_s is {limit_s:g}"


def confirm_current(database: Database, config: DropCopyConfig, who: str, why: str, now: UtcNs) -> None:
    """Record an operator's confirmation that a quiet feed is current at `now`.

    The recorder adopts it within a second. Raises IngestionError if the source has any problem besides being stale, or
    if it has feed heartbeats.
    """
    if config.profile.feed_heartbeats:
        raise IngestionError(
            f"confirm: only feed heartbeats prove this feed current; see `{format_command('dropcopy status')}`"
        )
    with database.write() as connection:
        source = assess_health(read_facts(connection), config, now).checks[0]
        if not source.caught_up:
            raise IngestionError(f"confirm: the feed is not merely quiet; first repair {source.code}: {source.reason}")
        connection.execute(insert(confirmations).values(who=who, why=why, confirmed_at=now))
