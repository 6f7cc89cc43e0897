"""An invalid status document becomes a health reason, and never stops the monitor."""

import asyncio
from pathlib import Path
from unittest.mock import create_autospec

import pytest
from aiohttp.test_utils import TestClient, TestServer
from msgspec.json import encode

from exchange.hosting.status_client import StatusClient
from exchange.records.trading.reference_data import ResultAnnounced
from exchange.runtime.operating_system import listen_unix
from exchange.streams.api import LogError, StreamClient
from ordinal.http.limits import HttpLimits
from ordinal.monitor.monitor import Monitor
from ordinal.web.application import build_application
from ordinal.web.public_api.server import PublicApi
from ordinal.web.public_api.source import MarketDataSource
from tests.kit.waiting import until
from tests.ordinal.monitor.demo_status import hosted, monitor_config, process_status

SEQUENCER = encode(hosted("sequencer", process_status("sequencer", 10)))
MALFORMED = "sequencer sent a malformed status document ({}): check that all processes run the same release"


@pytest.mark.parametrize(
    ("document", "reason"),
    [
        (SEQUENCER[:-1], MALFORMED.format("Input data was truncated")),
        (b"[]", MALFORMED.format("Expected `object`, got `array`")),
        (b'{"ready": true}', MALFORMED.format("Object missing required field `type`")),
        (
            SEQUENCER.replace(b"4096", b'"many"'),
            MALFORMED.format("Expected `int`, got `str` - at `$.services[...].log.bytes`"),
        ),
        (encode(hosted("gateway", process_status("gateway-1", 10))), "sequencer is starting"),
    ],
    ids=["truncated", "not an object", "missing field", "wrong field type", "without the service"],
)
async def test_invalid_status_fails_health_with_a_reason(tmp_path: Path, document: bytes, reason: str) -> None:
    class Reply(asyncio.Protocol):
        def connection_made(self, transport: asyncio.Transport) -> None:
            transport.write(document)
            transport.close()

    monitor = Monitor(monitor_config(), StatusClient(tmp_path), dict)
    async with await listen_unix(Reply, tmp_path / "sequencer.sock"):
        await monitor.poll_once()
    api = PublicApi(
        MarketDataSource(monitor.config, dict, lambda: monitor.entities),
        HttpLimits(),
        monitor.disconnects,
        lambda: monitor.tokens,
    )
    async with TestClient(TestServer(build_application(monitor, api))) as client:
        ready, metrics, console = [await client.get(path) for path in ("/health/ready", "/metrics", "/")]
        assert (ready.status, metrics.status, console.status) == (503, 200, 200)
        with_token = await client.get("/metrics", headers={"Authorization": "Bearer not-read-yet"})
        assert await with_token.text() == await metrics.text()
        assert (await ready.json())["checks"][0] == {
            "name": "sym-1", "connected": False, "caught_up": False, "current": False, "age_s": 0.0, "reason": reason,
        }  # fmt: skip


@pytest.mark.parametrize(("now_s", "is_overdue"), [(109, False), (110, True)])
async def test_an_overdue_payment_shows_in_health(tmp_path: Path, now_s: int, is_overdue: bool) -> None:
    class StoppedClock(Monitor):
        venue_time = now_s * 10**9

    monitor = StoppedClock(monitor_config(), StatusClient(tmp_path), dict)
    monitor.tokens = {}
    for symbol, due_s in (("SNOW", 3_600), ("RAIN", 100)):
        monitor.entities.apply(ResultAnnounced(symbol, "1", due_s * 10**9))
    await monitor.poll_once()
    reason = "the payment of RAIN has been due since 1970-01-01T00:01:40.000000Z; the monitor's log has the cause"
    assert [it.reason for it in monitor.health.checks if it.name == "settlements"] == [reason] * is_overdue


async def test_the_monitor_is_not_ready_before_it_has_read_the_tokens(tmp_path: Path) -> None:
    health = Monitor(monitor_config(), StatusClient(tmp_path), dict).health
    assert (health.status, health.checks[-1].name, health.checks[-1].reason) == (
        "failed", "tokens", "the monitor has not read the plan log yet",
    )  # fmt: skip


async def test_a_monitor_that_has_lost_the_plan_log_says_so(tmp_path: Path) -> None:
    client = create_autospec(StreamClient, instance=True)
    client.failed = asyncio.get_running_loop().create_future()
    client.failed.set_exception(LogError("access denied"))
    monitor = Monitor(monitor_config(), StatusClient(tmp_path), lambda: {"command": client})
    monitor.tokens = {}
    watching = asyncio.create_task(monitor.watch())
    await until(lambda: monitor.health.checks[-1].name == "tokens")
    watching.cancel()
    await asyncio.wait([watching])
    assert monitor.health.checks[-1].reason == "changes of tokens do not reach the monitor: LogError: access denied"
