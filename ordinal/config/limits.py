"""The keys of `[limits]`, with their defaults and constraints.

Each component defines its limits next to the code that enforces them (architecture, rule 15). They are collected here.
"""

from dataclasses import asdict

from ordinal.config.tables import format_value
from ordinal.errors import ConfigErrors
from ordinal.exchange.decoding.cut import CheckpointLimits
from ordinal.exchange.hosting.process_config import LimitTable, SupervisionLimits
from ordinal.exchange.ledger.limits import LedgerLimits
from ordinal.exchange.ledger.service.limits import LedgerApiLimits, LedgerServiceLimits
from ordinal.exchange.market_data.limits import MarketDataLimits
from ordinal.exchange.matching.limits import MatcherLimits
from ordinal.exchange.records.codec import MAX_PAYLOAD_BYTES
from ordinal.exchange.records.ledger.transactions import MAX_TRANSACTION_BYTES
from ordinal.exchange.records.trading.clock import BASE_TICK_MS, TICK_INTERVALS_MS
from ordinal.exchange.streams.limits import StreamLimits
from ordinal.gateway.http.limits import HttpLimits
from ordinal.gateway.limits import GatewayLimits
from ordinal.gateway.message_log.limits import MessageLogLimits
from ordinal.gateway.sessions.credentials import LogonLimits

GROUPS = (
    StreamLimits(),
    CheckpointLimits(),
    MatcherLimits(),
    LedgerLimits(),
    LogonLimits(),
    GatewayLimits(),
    MessageLogLimits(),
    MarketDataLimits(),
    HttpLimits(),
    SupervisionLimits(),
    LedgerServiceLimits(),
    LedgerApiLimits(),
)
"""Every group of limits, with its defaults. Each field is a key, so field names must be unique across groups."""

DEFAULTS: dict[str, int] = {key: default for group in GROUPS for key, default in asdict(group).items()}
"""The default of each `[limits]` key."""

_MAX_IDENTIFIER_BYTES = MAX_PAYLOAD_BYTES // 64
"""Three identifiers, at up to two encoded bytes per input byte, must fit in a matcher's input record together with a
drop-copy scope, which takes up to three quarters of it."""
_MAX_REPLAY_LOOP_PERCENT = 99
"""Replays must leave some loop time to live sessions."""
_TICKS_PER_TIMEOUT = {"stall_timeout_ms": 3, "stale_after_ms": 2, "market_data_stale_ms": 2}
"""The tick intervals that each timeout must cover, so that it cannot expire in a healthy venue."""


def read_limits(table: object, errors: ConfigErrors) -> LimitTable:
    """Read the `[limits]` table. Missing and invalid keys get their defaults; invalid ones are added to `errors`."""
    if not isinstance(table, dict):
        errors.add("limits", "not a table; allowed: [limits]")
        return LimitTable(DEFAULTS)
    values = dict(DEFAULTS)
    for key, value in table.items():
        if key not in DEFAULTS:
            errors.add(f"limits.{key}", f"no such key; allowed: {', '.join(DEFAULTS)}")
            continue
        least = min(1, DEFAULTS[key])  # a default of 0 means that a feature is off
        if type(value) is not int or not least <= value < 2**53:
            errors.add(f"limits.{key}", f"{format_value(value)} is not allowed; allowed: a whole number from {least}")
        else:
            values[key] = value
    if "tick_interval_ms" not in table:
        # A configured number of expiries per tick bounds both the ledger's pause and its rate, so neither may change.
        values["tick_interval_ms"] = BASE_TICK_MS if "hold_expiries_per_tick" in table else _longest_interval(values)
    if "hold_expiries_per_tick" not in table:
        values["hold_expiries_per_tick"] *= max(1, values["tick_interval_ms"] // BASE_TICK_MS)
    return LimitTable(values)


def _longest_interval(values: dict[str, int]) -> int:
    """Return the longest tick interval that the timeouts permit, or the shortest one if they permit none."""
    longest_ms = min(values[key] // ticks for key, ticks in _TICKS_PER_TIMEOUT.items())
    return max((interval for interval in TICK_INTERVALS_MS if interval <= longest_ms), default=BASE_TICK_MS)


def check_limits(limits: LimitTable, has_ledger: bool, errors: ConfigErrors) -> None:
    """Check each limit against its bounds and against related limits."""
    streams, fix, http = limits.select(StreamLimits), limits.select(GatewayLimits), limits.select(HttpLimits)
    if fix.identifier_bytes > _MAX_IDENTIFIER_BYTES:
        errors.add("limits.identifier_bytes", f"too large; allowed: at most {_MAX_IDENTIFIER_BYTES}")
    if fix.replay_loop_percent > _MAX_REPLAY_LOOP_PERCENT:
        errors.add("limits.replay_loop_percent", f"too large; allowed: at most {_MAX_REPLAY_LOOP_PERCENT}")
    if (percent := limits.select(LedgerServiceLimits).ledger_read_percent) > 100:
        errors.add("limits.ledger_read_percent", f"{percent} is too large; allowed: at most 100")
    _check_tick_interval(limits, errors)
    if has_ledger and streams.record_bytes < MAX_TRANSACTION_BYTES:
        allowed = f"at least {MAX_TRANSACTION_BYTES}, the size of the largest ledger transaction"
        errors.add("limits.record_bytes", f"{streams.record_bytes} is too small; allowed: {allowed}")
    if streams.delivery_interval_ms > (longest_ms := limits.select(SupervisionLimits).stale_after_ms // 2):
        allowed = f"at most {longest_ms}, half of limits.stale_after_ms"
        errors.add("limits.delivery_interval_ms", f"{streams.delivery_interval_ms} is too large; allowed: {allowed}")
    market_data = limits.select(MarketDataLimits)
    if market_data.conflation_ms > (longest_ms := market_data.market_data_stale_ms // 2):
        allowed = f"at most {longest_ms}, half of limits.market_data_stale_ms"
        errors.add("limits.conflation_ms", f"{market_data.conflation_ms} is too large; allowed: {allowed}")
    for key, value, bound_key, bound in (
        ("record_bytes", streams.record_bytes, "block_bytes", streams.block_bytes),
        ("block_bytes", streams.block_bytes, "frame_bytes", streams.frame_bytes),
        ("block_bytes", streams.block_bytes, "segment_bytes", streams.segment_bytes),
        ("message_bytes", fix.message_bytes, "record_bytes", streams.record_bytes),
        ("websocket_connections", http.websocket_connections, "http_connections", http.http_connections),
        ("heart_bt_int_min_s", fix.heart_bt_int_min_s, "heart_bt_int_max_s", fix.heart_bt_int_max_s),
    ):
        if value > bound:
            errors.add(f"limits.{key}", f"above limits.{bound_key}; allowed: at most {bound}")


def _check_tick_interval(limits: LimitTable, errors: ConfigErrors) -> None:
    """Check the tick interval, and that no timeout that waits for clock ticks can expire in a healthy venue."""
    interval_ms = limits.select(MatcherLimits).tick_interval_ms
    if interval_ms not in TICK_INTERVALS_MS:
        allowed = ", ".join(map(str, TICK_INTERVALS_MS))
        errors.add("limits.tick_interval_ms", f"{interval_ms} is not allowed; allowed: {allowed}")
        return
    for key, ticks in _TICKS_PER_TIMEOUT.items():
        # The other timeouts do not stop trading, so any value is accepted if clocks cannot tick faster.
        if limits.values[key] < ticks * interval_ms and (key == "stall_timeout_ms" or interval_ms > BASE_TICK_MS):
            allowed = f"at least {ticks * interval_ms}, {ticks} times limits.tick_interval_ms"
            errors.add(f"limits.{key}", f"{limits.values[key]} is too small; allowed: {allowed}")
