"""The HTTP endpoints. Every answer comes from the database, so each process reports on all components."""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import asdict

from aiohttp import web
from prometheus_client import CONTENT_TYPE_LATEST

from ordinal.dropcopy.config.model import Address, DropCopyConfig
from ordinal.dropcopy.database.store import Database
from ordinal.dropcopy.errors import IngestionError, InvalidInputError
from ordinal.dropcopy.monitoring.facts import Facts, read_facts
from ordinal.dropcopy.monitoring.health import Health, assess_health, report_outage
from ordinal.dropcopy.monitoring.metrics import render_metrics

READ_TIMEOUT_S = 2


class HealthProbe:
    """Reads health on demand. Concurrent callers share one query, so a hung database blocks only one thread."""

    def __init__(self, database: Database, config: DropCopyConfig) -> None:
        self._database, self._config = database, config
        self._query: asyncio.Future[Facts | str] | None = None

    async def read_health(self) -> Health:
        """Return the health within READ_TIMEOUT_S."""
        if self._query is None or self._query.done():
            self._query = asyncio.get_running_loop().run_in_executor(None, self._read_facts)
        done, _ = await asyncio.wait([self._query], timeout=READ_TIMEOUT_S)
        facts = done.pop().result() if done else f"{self._database.name} did not answer within {READ_TIMEOUT_S} s"
        return report_outage(facts) if isinstance(facts, str) else assess_health(facts, self._config, time.time_ns())

    def _read_facts(self) -> Facts | str:
        try:
            self._database.verify(self._config.source.identity)
            with self._database.read() as connection:
                return read_facts(connection)
        except IngestionError as error:
            return str(error).removeprefix("database: ")


@asynccontextmanager
async def serve_http(probe: HealthProbe, address: Address) -> AsyncIterator[Address]:
    """Serve the endpoints and yield the bound address. Raise InvalidInputError if it cannot be bound."""

    async def live(_: web.Request) -> web.Response:
        return _respond({"status": "ok"}, True)

    async def ready(_: web.Request) -> web.Response:
        health = await probe.read_health()
        return _respond(asdict(health), health.is_ready)

    async def order_gate(_: web.Request) -> web.Response:
        health = await probe.read_health()
        return _respond(
            {"open": health.is_ready, "reasons": [] if health.is_ready else health.problems}, health.is_ready
        )

    async def metrics(_: web.Request) -> web.Response:
        return web.Response(
            body=render_metrics(await probe.read_health()), headers={"Content-Type": CONTENT_TYPE_LATEST}
        )

    app = web.Application()
    routes = {"/health/live": live, "/health/ready": ready, "/order-gate": order_gate, "/metrics": metrics}
    app.add_routes(web.get(path, handler) for path, handler in routes.items())
    runner = web.AppRunner(app, access_log=None, shutdown_timeout=READ_TIMEOUT_S)
    await runner.setup()
    try:
        try:
            await web.TCPSite(runner, *address).start()
        except OSError as error:
            reason = str(error.strerror).rpartition(": ")[2]
            raise InvalidInputError(
                f"monitoring.http: cannot listen on {address}: {reason}; choose another address with --http"
            ) from error
        yield Address(*runner.addresses[0][:2])
    finally:
        await runner.cleanup()


def _respond(document: object, healthy: bool) -> web.Response:
    return web.json_response(document, status=200 if healthy else 503, headers={"Cache-Control": "no-store"})
