"""The public API across restarts and failures of the venue."""

import asyncio
from pathlib import Path

import pytest

from ordinal.http.tokens import hash_token
from tests.kit.configs import write_demo
from tests.kit.operations import add_credentials, edit_config
from tests.kit.program import checkout
from tests.kit.running_venue import running_venue
from tests.kit.waiting import DEADLINE_S
from tests.ordinal.web.public_api.api_client import ApiClient, open_api

pytestmark = pytest.mark.long

LIMITS = "\n[limits]\nstall_timeout_ms = 120_000\nmarket_data_stale_ms = 2_000\n"
MARKET_DATA = """
[process.marketdata-a]
runs = ["marketdata:sym-1:a"]
"""


async def fetch_status(api: ApiClient, path: str, **headers: str) -> int:
    async with api.session.get(path, headers=headers) as response:
        return response.status


async def test_restart_adds_market_data_host_names_and_tokens(tmp_path: Path) -> None:
    config = write_demo(tmp_path, append=LIMITS)
    with running_venue(tmp_path / "data", config) as venue:
        async with open_api(venue) as api:
            status, error = await api.get("instruments")
            assert (status, error["code"]) == (404, "market_data_disabled")
            assert await fetch_status(api, "/", Host="venue.test") == 403
    edit_config(config, ("[venue]\n", '[venue]\nhttp_hosts = ["venue.test"]\n'), append=MARKET_DATA)
    add_credentials(tmp_path, f'\n[tokens.boss]\nsha256 = "{hash_token("secret")}"\nrole = "viewer"\n')
    with running_venue(tmp_path / "data", config, None, "--allow-demo-credentials") as venue:
        async with open_api(venue) as api:
            await api.wait_for("book", symbol="ALFA")
            assert await fetch_status(api, "/", Host="venue.test") == 200
            assert await fetch_status(api, "/api/v1/operator/sessions") == 401
            assert await fetch_status(api, "/api/v1/operator/sessions", Authorization="Bearer secret") == 200


async def test_monitor_outlives_its_feed_and_the_sequencer(tmp_path: Path) -> None:
    fault = tmp_path / "fault"
    handler = "    def on_level(self, end: End) -> None:\n"
    check = f"import os, sys; assert not (sys.argv[1].endswith('monitor.json') and os.path.exists('{fault}'))"
    sources = checkout(tmp_path / "sources", ("exchange/market_data/feed.py", handler, f"{handler}        {check}\n"))
    with running_venue(tmp_path / "data", write_demo(tmp_path, append=LIMITS + MARKET_DATA), sources) as venue:
        async with open_api(venue) as api:
            pids = venue.pids()
            await (await venue.logged_on("ACME-1")).order("A", "buy 1 ALFA 2")
            before = await api.wait_for("book", lambda book: book["bids"] and not book["stale"], symbol="ALFA")
            stream = await api.connect()
            with venue.paused("sequencer"):
                async with asyncio.timeout(DEADLINE_S):
                    while (await stream.receive(heartbeats=True))["stale_symbols"] != ["ALFA", "BETA"]:
                        pass
                assert await api.get("book", symbol="ALFA") == (200, before | {"stale": True})
                fault.touch()
            assert await stream.wait_closed() == (1012, "the market data feed has stopped; reconnect and subscribe")
            status, error = await api.get("book", symbol="ALFA")
            assert (status, error["code"]) == (503, "not_ready")
            assert [await fetch_status(api, path) for path in ("/health/live", "/metrics")] == [200, 200]
            assert venue.reasons()["public API"].startswith("its market data feed has failed: ")
            fault.unlink()
            await api.wait_for("book", lambda book: book == before, symbol="ALFA")
            assert "public API" not in venue.reasons()
            assert venue.pids()["monitor"] == pids["monitor"]
