"""Part `floods`: how long a halt, a cancel and a FIX order take while the HTTP port is flooded.

This is the worst case: the flood has the same address and port as the operator and the member, and each of their
requests opens a new connection. If the flood evicts such a connection, the table says so, and has a further row for
requests from another address.
"""

import asyncio
import ssl
import time
from collections.abc import Awaitable, Iterable
from contextlib import AsyncExitStack, closing, suppress
from itertools import count
from pathlib import Path
from typing import Any

import aiohttp
import trustme
import uvloop

from bench.machine import read_cpu_us
from bench.options import Options
from bench.targets import DEADLINE_S, start_module, start_venue
from docs.generators.figures import Cell, Table
from tests.kit.configs import DISTANT_DAY_END, write_demo
from tests.kit.fix_client import FixClient
from tests.kit.load import http_flood
from tests.kit.running_venue import RunningVenue, VenueError

PROBES = 10
SETUPS = (("standard", False), ("single", False), ("single", True))
"""Each layout, and whether it has TLS."""
NO_FLOOD = "None"
_PAUSE_S = 0.2
_COLUMNS = ["The flood", "Halt, ms", "Cancel, ms", "FIX order, ms", "Health, ms", "The venue's CPU, %"]
_ids = count()


def measure(
    options: Options,
    scratch: Path,
    forms: Iterable[str] = (NO_FLOOD, *http_flood.FORMS),
    setups: Iterable[tuple[str, bool]] = SETUPS,
) -> list[Table]:
    """Return a table for each setup. Raise VenueError if a request fails, or the venue is not healthy."""
    probes, tables = options.resize(PROBES), []
    for number, (layout, has_tls) in enumerate(setups):
        rows = uvloop.run(_measure(_write_config(scratch / f"flood-{number}", layout, has_tls), has_tls, forms, probes))
        setup = f"`{layout}` with TLS" if has_tls else f"`{layout}`"
        title = f"The slowest of {probes} requests beside {http_flood.CONNECTIONS} flooding connections, in {setup}"
        tables.append(Table(title, _COLUMNS, rows))
    return tables


def _write_config(directory: Path, layout: str, has_tls: bool) -> Path:
    tls = '\n[tls]\ncertificate = "venue.pem"\nkey = "venue.pem"\n' if has_tls else ""
    config = write_demo(directory, DISTANT_DAY_END, append=tls, clearing=True, market_data=True, layout=layout)
    trustme.CA().issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(directory / "venue.pem")
    return config


async def _measure(config: Path, has_tls: bool, forms: Iterable[str], probes: int) -> list[list[Cell]]:
    async with AsyncExitStack() as stack:
        venue = await start_venue(stack, config)
        await asyncio.to_thread(venue.wait_for_banner)
        tls: ssl.SSLContext | bool = has_tls and http_flood.create_client_context()
        url = f"{'https' if has_tls else 'http'}://{venue.host}:{venue.http_port}"
        http = aiohttp.ClientSession(url, connector=aiohttp.TCPConnector(force_close=True, ssl=tls))
        await stack.enter_async_context(http)
        fix = None if has_tls else stack.enter_context(closing(await venue.logged_on("BOLT-1")))  # it has no TLS
        async with asyncio.timeout(DEADLINE_S):
            while not (await http.head("/health/ready")).ok:  # noqa: ASYNC110
                await asyncio.sleep(_PAUSE_S)
        await _probe(http, fix)
        connector = aiohttp.TCPConnector(force_close=True, ssl=tls, local_addr=("127.0.0.2", 0))
        elsewhere = await stack.enter_async_context(aiohttp.ClientSession(url, connector=connector))
        rows: list[list[Cell]] = []
        for form in forms:
            try:
                rows.append(await _measure_form(venue, http, fix, form, probes))
            except aiohttp.ClientConnectionError:
                rows.append([f"{form}: a request from the same address failed", *[None] * (len(_COLUMNS) - 1)])
                with suppress(VenueError):  # the failed probe may have left it halted
                    await _call(elsewhere, "POST", "/api/v1/admin/instruments/BETA/resume", "demo", {})
                _, *figures = await _measure_form(venue, elsewhere, fix, form, probes)
                rows.append([f"{form}, with requests from another address", *figures])
        return rows


async def _measure_form(
    venue: RunningVenue, http: aiohttp.ClientSession, fix: FixClient | None, form: str, probes: int
) -> list[Cell]:
    pids, times = await venue.processes(), []
    async with AsyncExitStack() as stack:
        if form != NO_FLOOD:
            arguments = (str(venue.http_port), form, *(["tls"] if fix is None else []))
            process = await start_module(stack, http_flood.__name__, *arguments)
            if not await process.stdout.readline():
                raise VenueError(f"the flood did not start: {form}")
        began, cpu_us = time.monotonic(), sum(read_cpu_us(pids).values())
        for _ in range(probes):
            times.append(await _probe(http, fix))
            await asyncio.sleep(_PAUSE_S)
        percent = (sum(read_cpu_us(pids).values()) - cpu_us) / (time.monotonic() - began) / 1e4
    return [form, *(None if None in column else max(column) for column in zip(*times, strict=True)), percent]


async def _probe(http: aiohttp.ClientSession, fix: FixClient | None) -> list[float | None]:
    """Return the milliseconds for a halt, a cancel, a FIX order and a health check."""
    name = f"probe-{next(_ids)}"
    terms = {"client_order_id": name, "symbol": "ALFA", "side": "buy", "quantity": "1", "price": "1.00"}
    order = await _call(http, "POST", "/api/v1/orders", "acme", terms)
    times = [
        await _time(_call(http, "POST", "/api/v1/admin/instruments/BETA/halt", "demo", {})),
        await _time(_call(http, "DELETE", f"/api/v1/orders/{order['order_id']}", "acme")),
        None if fix is None else await _time(_enter_by_fix(fix, name)),
        await _time(_call(http, "GET", "/health/ready")),
    ]
    await _call(http, "POST", "/api/v1/admin/instruments/BETA/resume", "demo", {})
    return times


async def _time(work: Awaitable[object]) -> float:
    start = time.perf_counter()
    await work
    return (time.perf_counter() - start) * 1e3


async def _call(http: aiohttp.ClientSession, method: str, path: str, token: str = "", body: object = None) -> Any:
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    async with http.request(method, path, json=body, headers=headers) as response:
        if response.status != 200:
            raise VenueError(f"{method} {path}: {await response.text()}")
        return await response.json()


async def _enter_by_fix(fix: FixClient, name: str) -> None:
    await fix.order(name, "buy 1 ALFA 1.00")
    if "|150=0|" not in (report := (await fix.until(f"|11={name}|"))[-1]):
        raise VenueError(report)
