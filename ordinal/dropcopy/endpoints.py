"""The ingester's HTTP endpoints and Prometheus metrics.

Health is read from the database, so each process reports on all components. No metric label takes its value from a
message, so the number of series is bounded.
"""

import asyncio
import errno
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import asdict

from aiohttp import web
from prometheus_client import CONTENT_TYPE_LATEST, CollectorRegistry, Gauge, generate_latest
from sqlalchemy import Connection

from exchange.runtime.installation import INSTALLATION
from exchange.runtime.output import count_dropped_lines
from exchange.runtime.reasons import is_temporary, suggest_listen_remedy
from ordinal.api.addresses import is_loopback
from ordinal.api.errors import ApiError
from ordinal.dropcopy.config import Address, DropCopyConfig, Monitoring
from ordinal.dropcopy.database.change_feed import FeedConsumer, read_feed_consumers
from ordinal.dropcopy.database.store import Database
from ordinal.dropcopy.errors import IngestionError, InvalidInputError
from ordinal.dropcopy.health import (
    ConsumerFacts,
    IngestionHealth,
    add_changed_files,
    assess_health,
    read_facts,
    report_outage,
)
from ordinal.http.connections import error_response
from ordinal.http.limits import ListenerLimits
from ordinal.http.listener import HttpListener, bind_tcp
from ordinal.http.sites import ANY_HOST, Site, check_fetch_site, list_hosts, protect_site

READ_TIMEOUT_S = 2
_LIMITS = ListenerLimits(
    connections=256, timeout_ms=10_000, header_bytes=8_190, connections_key="ingestion_connections"
)


class _SharedQuery[Result]:
    """A query that concurrent callers share, so that a hung database blocks only one thread."""

    def __init__(self, database: Database, identity: str, read: Callable[[Connection], Result]) -> None:
        self._database, self._identity, self._read = database, identity, read
        self._query: asyncio.Future[Result | str] | None = None

    async def run(self) -> Result | str:
        """Return the result, or why there is none, within READ_TIMEOUT_S."""
        if self._query is None or self._query.done():
            self._query = asyncio.get_running_loop().run_in_executor(None, self._execute)
        done, _ = await asyncio.wait([self._query], timeout=READ_TIMEOUT_S)
        return done.pop().result() if done else f"{self._database.name} did not answer within {READ_TIMEOUT_S} s"

    def _execute(self) -> Result | str:
        try:
            self._database.verify(self._identity)
            with self._database.read() as connection:
                return self._read(connection)
        except IngestionError as error:
            return error.problem


class HealthProbe:
    """Reads health on demand. Members' consumers have a query of their own, so that none can close the order gate."""

    def __init__(self, database: Database, config: DropCopyConfig) -> None:
        self._config, identity = config, config.source.identity
        self._facts = _SharedQuery(database, identity, read_facts)
        self._feed_consumers = _SharedQuery(database, identity, lambda it: read_feed_consumers(it, time.time_ns()))

    async def read_health(self) -> IngestionHealth:
        """Return the health within READ_TIMEOUT_S."""
        facts = await self._facts.run()
        health = report_outage(facts) if isinstance(facts, str) else assess_health(facts, self._config, time.time_ns())
        return add_changed_files(health, INSTALLATION.find_change())

    async def read_feed_consumers(self) -> Sequence[FeedConsumer]:
        """Return the members' consumers, or none if they cannot be read within READ_TIMEOUT_S."""
        consumers = await self._feed_consumers.run()
        return () if isinstance(consumers, str) else consumers


@asynccontextmanager
async def serve_http(probe: HealthProbe, monitoring: Monitoring) -> AsyncIterator[Address]:
    """Serve the endpoints and yield the bound address. Raise InvalidInputError if it cannot be bound."""

    async def live(_: web.Request) -> web.Response:
        return _respond({"status": "ok"}, healthy=True)

    async def ready(_: web.Request) -> web.Response:
        health = await probe.read_health()
        return _respond(asdict(health), health.is_ready)

    async def order_gate(request: web.Request) -> web.Response:
        try:
            check_fetch_site(request.headers)
        except ApiError as error:
            return error_response(error)
        health = await probe.read_health()
        return _respond(
            {"open": health.is_ready, "reasons": [] if health.is_ready else health.problems}, health.is_ready
        )

    async def metrics(_: web.Request) -> web.Response:
        health = await probe.read_health()
        consumers = () if health.last_position is None else await probe.read_feed_consumers()
        return web.Response(body=render_metrics(health, consumers), headers={"Content-Type": CONTENT_TYPE_LATEST})

    app = web.Application()
    routes = {"/health/live": live, "/health/ready": ready, "/order-gate": order_gate, "/metrics": metrics}
    app.add_routes(web.get(path, handler) for path, handler in routes.items())
    protect_site(app, _describe_site(monitoring))
    address = monitoring.http
    try:
        listening = bind_tcp(*address, _LIMITS)
    except OSError as error:
        # Python appends the address to the system's error text. Cut it off, because the message already has it.
        reason = str(error.strerror).partition(" (while")[0].lower()
        problem = f"monitoring.http: cannot listen on {address}: {reason}"
        if is_temporary(error):
            raise IngestionError(f"{problem}; {suggest_listen_remedy(error)}") from error
        remedy = "choose another address with --http"
        if error.errno == errno.EADDRINUSE:
            remedy = f"if an earlier ingester still runs or is frozen, end it first; otherwise {remedy}"
        raise InvalidInputError(f"{problem}; {remedy}") from error
    listener = HttpListener(listening, app, _LIMITS)
    try:
        yield Address(*listening.getsockname()[:2])
    finally:
        await listener.close()


def _describe_site(monitoring: Monitoring) -> Site:
    host, names = monitoring.http.host, monitoring.http_hosts
    # On a non-loopback address, accept any Host header unless the config lists names. A remote order management system
    # may use any name, and would take a 403 for a closed order gate.
    if not names and not is_loopback(host):
        names = (ANY_HOST,)
    remedies = "add the name to monitoring.http_hosts", "web pages cannot use this port"
    return Site(list_hosts((host, *names)), (), *remedies, is_local=not names)


def _respond(document: object, healthy: bool) -> web.Response:
    return web.json_response(document, status=200 if healthy else 503)


def render_metrics(health: IngestionHealth, feed: Sequence[FeedConsumer] = ()) -> bytes:
    """Return the Prometheus text format. A series whose value is unknown is left out."""
    registry = CollectorRegistry()

    def add(name: str, summary: str, value: float) -> None:
        Gauge(f"ordinal_dropcopy_{name}", summary, registry=registry).set(value)

    def add_each(name: str, summary: str, label: str, values: Mapping[str, float | None]) -> None:
        gauge = Gauge(f"ordinal_dropcopy_{name}", summary, [label], registry=registry)
        for key, value in values.items():
            if value is not None:
                gauge.labels(key).set(value)

    checks = health.checks
    add("ready", "1 if the order gate is open.", health.is_ready)
    add("off_hours", "1 if only a quiet feed outside the venue's hours closes the order gate.", health.off_hours)
    add("database_up", "1 if the database can be read.", health.last_position is not None)
    add("log_lines_dropped", "Lines that this process could not write to stderr.", count_dropped_lines())
    if health.last_position is not None:
        add("log_position", "The last position of the log.", health.last_position)
        add("open_holes", "Holes without a resolution.", len(health.holes))
    if health.resend_window:
        add("resend_window_seconds", "Time left to request a resend.", health.resend_window.remaining_s)
    add_each("connected", "1 if logged on or running.", "check", {it.name: it.connected for it in checks})
    add_each("caught_up", "1 if no work is overdue.", "check", {it.name: it.caught_up for it in checks})
    add_each("current", "1 if within the staleness limit.", "check", {it.name: it.current for it in checks})
    add_each("age_seconds", "Time since last known to be current.", "check", {it.name: it.age_s for it in checks})
    problem = Gauge("ordinal_dropcopy_problem", "1 for a failing check.", ["check", "code"], registry=registry)
    for check in checks:
        if check.code:
            problem.labels(check.name, check.code).set(1)
    # Take the consumers' names from the checks. The database lacks a row for a consumer that has never run, and still
    # has one for a consumer that was disabled.
    stored = {consumer.name: consumer for consumer in health.consumers}
    names = [check.name for check in checks if check.name not in ("source", "database", "installation")]
    consumers = [stored.get(name, ConsumerFacts(name)) for name in names]
    running = {check.name for check in checks if check.connected}
    stops = {it.name: bool(it.stop_code) for it in consumers if it.stop_code or it.name in running}
    add_each("watermark", "The last position processed.", "consumer", {it.name: it.watermark for it in consumers})
    add_each("stopped", "1 if at a hole or another stop.", "consumer", stops)
    add_each("feed_lag_changes", "Changes not yet processed.", "consumer", {it.name: it.lag for it in feed})
    add_each("feed_lag_seconds", "Age of the oldest such change.", "consumer", {it.name: it.lag_s for it in feed})
    return generate_latest(registry)
