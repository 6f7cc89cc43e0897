"""The keys of `[limits]`, with their defaults and constraints.

Each component defines its limits next to the code that enforces them (architecture, rule 15). A limit is a config key
only if an operator has a reason to change it (decision 117).
"""

from exchange.decoding.runner import CheckpointLimits
from exchange.hosting.process_config import LimitTable, SupervisionLimits
from exchange.ledger.limits import LedgerLimits
from exchange.ledger.service.limits import LedgerServiceLimits
from exchange.market_data.feed import MarketDataLimits
from exchange.matching.limits import MatcherLimits
from exchange.records.tables import format_value
from exchange.records.trading.clock import BASE_TICK_MS, TICK_INTERVALS_MS
from exchange.streams.limits import StreamLimits
from gateway.limits import GatewayLimits
from gateway.message_log.writer import MessageLogLimits
from ordinal.config.errors import ConfigErrors
from ordinal.http.limits import HttpLimits

KEYS: dict[type, tuple[str, ...]] = {
    StreamLimits: (
        "segment_bytes",
        "segment_blocks",
        "log_free_bytes",
        "scrub_bytes_per_s",
        "history_s",
        "owner_grace_ms",
    ),
    CheckpointLimits: ("checkpoint_records", "checkpoint_s"),
    GatewayLimits: (
        "logon_timeout_s",
        "sending_time_skew_s",
        "failed_logons",
        "connections",
        "pending_connections",
        "connections_per_s",
        "throttle_orders",
        "throttle_window_ms",
        "throttle_burst",
        "messages_per_s",
        "market_data_subscriptions",
        "cpus_awake_ms",
    ),
    MessageLogLimits: ("message_log_bytes",),
    MatcherLimits: (
        "remembered_orders",
        "remembered_order_days",
        "remembered_trades",
        "max_open_orders",
        "records_per_s",
        "stall_timeout_ms",
        "tick_interval_ms",
    ),
    MarketDataLimits: ("conflation_ms", "market_data_stale_ms"),
    HttpLimits: (
        "http_connections",
        "http_client_timeout_ms",
        "websocket_connections",
        "websocket_subscriptions",
        "websocket_buffer_bytes",
    ),
    LedgerLimits: (
        "deduplication_window",
        "ledger_accounts",
        "ledger_assets",
        "open_holds",
        "ledger_functions",
        "function_values",
    ),
    LedgerServiceLimits: ("ledger_timeout_ms",),
    SupervisionLimits: ("crashes_per_minute", "hang_timeout_s", "cluster_wait_s", "stop_grace_ms", "stale_after_ms"),
}
"""For each group of limits, the fields that a config can set. All other fields always have their defaults."""

DEFAULTS: dict[str, int] = {key: getattr(group(), key) for group, keys in KEYS.items() for key in keys}
"""The default of each `[limits]` key."""

_CENTURY_DAYS = 36_500

_TICKS_PER_TIMEOUT = {"stall_timeout_ms": 3, "stale_after_ms": 2, "market_data_stale_ms": 2}
"""The minimum of each timeout, in tick intervals. A shorter timeout could expire in a healthy venue."""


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
        values["tick_interval_ms"] = _longest_interval(values)
    if "remembered_orders" in table and "remembered_order_days" not in table:
        # The operator may have promised members that many remembered ClOrdIDs, so do not forget any by age.
        values["remembered_order_days"] = _CENTURY_DAYS
    return LimitTable(values)


def _longest_interval(values: dict[str, int]) -> int:
    """Return the longest tick interval that the timeouts permit, or the shortest one if they permit none."""
    longest_ms = min(values[key] // ticks for key, ticks in _TICKS_PER_TIMEOUT.items())
    return max((interval for interval in TICK_INTERVALS_MS if interval <= longest_ms), default=BASE_TICK_MS)


def check_limits(limits: LimitTable, errors: ConfigErrors) -> None:
    """Check each limit against the limits that it depends on."""
    streams, http = limits.select(StreamLimits), limits.select(HttpLimits)
    _check_tick_interval(limits, errors)
    stale_ms, least_ms = limits.select(SupervisionLimits).stale_after_ms, 2 * streams.delivery_interval_ms
    if stale_ms < least_ms:
        errors.add("limits.stale_after_ms", f"{stale_ms} is too small; allowed: at least {least_ms}")
    market_data = limits.select(MarketDataLimits)
    if market_data.conflation_ms > (longest_ms := market_data.market_data_stale_ms // 2):
        allowed = f"at most {longest_ms}, half of limits.market_data_stale_ms"
        errors.add("limits.conflation_ms", f"{market_data.conflation_ms} is too large; allowed: {allowed}")
    if http.websocket_connections > http.http_connections:
        allowed = f"at most {http.http_connections}"
        errors.add("limits.websocket_connections", f"above limits.http_connections; allowed: {allowed}")


def _check_tick_interval(limits: LimitTable, errors: ConfigErrors) -> None:
    """Check the tick interval, and that no timeout that waits for clock ticks can expire in a healthy venue."""
    interval_ms = limits.select(MatcherLimits).tick_interval_ms
    if interval_ms not in TICK_INTERVALS_MS:
        allowed = ", ".join(map(str, TICK_INTERVALS_MS))
        errors.add("limits.tick_interval_ms", f"{interval_ms} is not allowed; allowed: {allowed}")
        return
    for key, ticks in _TICKS_PER_TIMEOUT.items():
        # Only `stall_timeout_ms` stops trading when it expires. The other timeouts may be too short if the tick
        # interval is already the shortest possible.
        if limits.values[key] < ticks * interval_ms and (key == "stall_timeout_ms" or interval_ms > BASE_TICK_MS):
            allowed = f"at least {ticks * interval_ms}, {ticks} times limits.tick_interval_ms"
            errors.add(f"limits.{key}", f"{limits.values[key]} is too small; allowed: {allowed}")
