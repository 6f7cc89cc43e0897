"""Prometheus metrics of a health result. Labels never come from traffic."""

from collections.abc import Mapping

from prometheus_client import CollectorRegistry, Gauge, generate_latest

from ordinal.dropcopy.monitoring.health import Health


def render_metrics(health: Health) -> bytes:
    """Return the Prometheus text format. A series whose value is unknown is left out."""
    registry = CollectorRegistry()

    def add(name: str, summary: str, value: float) -> None:
        Gauge(f"ordinal_dropcopy_{name}", summary, registry=registry).set(value)

    def add_each(name: str, summary: str, label: str, values: Mapping[str, float | None]) -> None:
        gauge = Gauge(f"ordinal_dropcopy_{name}", summary, [label], registry=registry)
        for key, value in values.items():
            if value is not None:
                gauge.labels(key).set(value)

    checks, consumers = health.checks, health.consumers
    add("ready", "1 if the order gate is open.", health.is_ready)
    add("database_up", "1 if the database can be read.", health.last_position is not None)
    if health.last_position is not None:
        add("log_position", "The last position of the log.", health.last_position)
        add("open_holes", "Holes without a resolution.", len(health.holes))
    if health.resend_window:
        add("resend_window_seconds", "Time left to request a resend.", health.resend_window.remaining_s)
    add_each("connected", "1 if logged on or running.", "check", {it.name: it.connected for it in checks})
    add_each("caught_up", "1 if no work is overdue.", "check", {it.name: it.caught_up for it in checks})
    add_each("current", "1 if within the staleness limit.", "check", {it.name: it.current for it in checks})
    add_each("age_seconds", "Time since last known to be current.", "check", {it.name: it.age_s for it in checks})
    add_each("watermark", "The last position processed.", "consumer", {it.name: it.watermark for it in consumers})
    add_each(
        "stopped", "1 if at a hole or another stop.", "consumer", {it.name: bool(it.stop_code) for it in consumers}
    )
    return generate_latest(registry)
