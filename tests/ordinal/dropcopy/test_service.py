"""The service restarts its roles, and its endpoints fail closed."""

import asyncio
import time
from contextlib import asynccontextmanager, closing, suppress

import aiohttp
import pytest
from sqlalchemy import text, update

from ordinal.dropcopy import service
from ordinal.dropcopy.config import Monitoring
from ordinal.dropcopy.database.schema import source
from ordinal.dropcopy.database.store import Database
from ordinal.dropcopy.endpoints import serve_http
from ordinal.dropcopy.errors import IngestionError, InvalidInputError, RoleLockError
from ordinal.dropcopy.health import IngestionHealth
from tests.kit.ports import free_port
from tests.kit.site_checks import assert_site_is_protected
from tests.ordinal.dropcopy.booking.books import fill
from tests.ordinal.dropcopy.rig import append, make_config


async def report_live_source(lock, stop):
    def report():
        with lock.write() as connection:
            connection.execute(
                update(source).values(connected=True, updated_at=time.time_ns(), current_at=time.time_ns())
            )

    while not stop.is_set():
        await asyncio.to_thread(report)
        await asyncio.sleep(0.05)


@asynccontextmanager
async def running(url, **roles):
    """Run the service. Yield a function that polls a path until it contains a text, and returns the HTTP status."""
    config, stop = make_config(database=url, monitoring={"http": f"127.0.0.1:{free_port()}"}), asyncio.Event()
    roles |= {"recorder": report_live_source, "trades": service.create_role("trades", config)}
    task = asyncio.create_task(service.run_service(config, roles, True, stop))

    async def expect(path, wanted):
        async with asyncio.timeout(60):
            while True:
                with suppress(aiohttp.ClientConnectorError):
                    async with aiohttp.request("GET", f"http://{config.monitoring.http}{path}") as response:
                        if wanted in await response.text():
                            return response.status
                await asyncio.sleep(0.05)

    try:
        yield expect
    finally:
        stop.set()
        await task


@pytest.mark.long
async def test_the_gate_is_closed_during_a_database_outage(postgres):
    url = postgres.create_schema()
    postgres.kill()
    async with running(url) as expect:
        for _ in range(2):
            assert await expect("/order-gate", '"open": false, "reasons": ["database: DATABASE_UNAVAILABLE') == 503
            assert await expect("/health/ready", '"status": "failed"') == 503
            assert await expect("/metrics", "ordinal_dropcopy_database_up 0.0") == 200
            assert await expect("/health/live", "ok") == 200
            await asyncio.to_thread(postgres.start)
            with closing(Database(url)) as database, suppress(InvalidInputError):
                database.verify("ACME-DC->ORDINAL")
                with database.write() as connection:  # only restarted roles can turn health green again
                    connection.execute(
                        text("UPDATE source SET updated_at = 0; UPDATE consumer_watermarks SET updated_at = 0")
                    )
            assert await expect("/order-gate", '{"open": true, "reasons": []}') == 200
            postgres.kill()


@pytest.mark.long
async def test_the_gate_is_closed_while_the_database_hangs(postgres):
    url = postgres.create_schema()
    async with running(url) as expect:
        assert await expect("/order-gate", "true") == 200
        with closing(Database(url)) as database, database.write() as connection:
            connection.execute(text("LOCK TABLE source"))
            assert await expect("/order-gate", "did not answer") == 503


async def test_a_members_consumer_has_a_lag_but_cannot_close_the_gate(database, database_url):
    append(database, fill("E1", extra="37="))
    with database.write() as connection:
        connection.execute(text("INSERT INTO dropcopy_consumers VALUES ('trades', 0)"))
    async with running(database_url) as expect:
        assert await expect("/metrics", 'ordinal_dropcopy_feed_lag_changes{consumer="trades"} 1.0') == 200
        assert await expect("/metrics", 'ordinal_dropcopy_feed_lag_seconds{consumer="trades"}') == 200
        assert await expect("/health/ready", '"status": "ok"') == 200
        if not database.file:
            with database.write() as connection:
                connection.execute(text("LOCK TABLE dropcopy_consumers"))
                assert await expect("/metrics", "ordinal_dropcopy_ready 1.0") == 200


class HealthyProbe:
    async def read_health(self):
        return IngestionHealth("ok", ())


async def test_other_sites_cannot_use_the_port():
    async with serve_http(HealthyProbe(), Monitoring(http=f"127.0.0.1:{free_port()}")) as address:
        await assert_site_is_protected(f"http://{address}/order-gate")


async def test_an_address_that_is_not_there_yet_is_no_invalid_input():
    with pytest.raises(IngestionError, match="start again once this host has that address, or correct it") as raised:
        async with serve_http(HealthyProbe(), Monitoring(http="198.51.100.7:9180")):
            pass
    assert raised.type is IngestionError


@pytest.mark.parametrize(
    ("host", "names", "statuses"),
    [
        ("127.0.0.1", [], [403, 403, 403]),
        ("127.0.0.1", ["dropcopy"], [200, 403, 200]),
        ("0.0.0.0", [], [200, 200, 200]),
        ("0.0.0.0", ["dropcopy"], [200, 403, 200]),
    ],
)
async def test_the_gate_is_served_under_the_allowed_names(host, names, statuses):
    async with serve_http(HealthyProbe(), Monitoring(http=f"{host}:{free_port()}", http_hosts=names)) as address:
        found = []
        for path, name in (("order-gate", "dropcopy:9180"), ("order-gate", "other"), ("metrics", "other")):
            async with aiohttp.request("GET", f"http://127.0.0.1:{address.port}/{path}", headers={"Host": name}) as it:
                found.append(it.status)
    assert found == statuses


async def test_a_failing_role_is_restarted_alone_and_logged_once(tmp_path, caplog):
    attempts = asyncio.Queue()

    async def fail(lock, stop):
        attempts.put_nowait(None)
        raise OSError("disk full")

    async with running(f"sqlite:///{tmp_path}/db", reporting=fail) as expect, asyncio.timeout(60):
        for _ in range(3):
            await attempts.get()
        assert await expect("/health/ready", '"status": "ok"') == 200
    assert caplog.messages.count("reporting: disk full; retrying") == 1


async def test_a_second_recorder_exits(database, database_url, monkeypatch):
    monkeypatch.setattr(service, "MAX_BACKOFF_S", 0.2)
    with database.lock("recorder"), pytest.raises(RoleLockError, match="recorder: another process holds this role"):
        await service.run_service(
            make_config(database=database_url), {"recorder": report_live_source}, False, asyncio.Event()
        )
