"""The files in config/monitoring, checked with Debian's Prometheus against a running venue."""

import asyncio
import json
import os
import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import pytest

from tests.kit.configs import CONFIGS, write_demo
from tests.kit.operations import administer, edit_config
from tests.kit.running_venue import RunningVenue, http, running_venue
from tests.kit.waiting import wait_for
from tests.tidy.sources import ROOT

MONITORING = CONFIGS / "monitoring"
RULES = (MONITORING / "alerts.yml").read_text()
ALERTS = re.findall(r"- alert: (\w+)", RULES)
DASHBOARD = json.loads((MONITORING / "grafana" / "dashboards" / "ordinal.json").read_text())
PAGE = ROOT / "docs" / "venue" / "monitoring.md"
PROMETHEUS_OFFSET = 90


@pytest.fixture
def installed() -> None:
    if shutil.which("prometheus") is None or shutil.which("promtool") is None:
        report = pytest.fail if os.environ.get("CI") == "true" else pytest.skip
        report("Prometheus is not installed (Debian: apt-get install prometheus)")


@pytest.mark.long
@pytest.mark.usefixtures("installed")
@pytest.mark.parametrize("command", ["check config prometheus.yml", "test rules alerts.test.yml"])
def test_promtool_passes(command: str) -> None:
    result = subprocess.run(["promtool", *command.split()], cwd=MONITORING, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr


def test_every_alert_has_a_runbook_entry_and_a_firing_case() -> None:
    assert re.findall(r"runbook: (\S+)", RULES) == [f"{PAGE.relative_to(ROOT)}#{name.lower()}" for name in ALERTS]
    assert re.findall(r"^### (Ordinal\w+)$", PAGE.read_text(), re.MULTILINE) == ALERTS
    assert re.findall(r"- alertname: (\w+)", (MONITORING / "alerts.test.yml").read_text()) == ALERTS


@contextmanager
def running_prometheus(directory: Path, venue: RunningVenue) -> Iterator[int]:
    """Run Prometheus on the shipped files, with the venue as its target and shorter intervals. Yield its port."""
    shutil.copytree(MONITORING, directory)
    for name, old, new in (("prometheus.yml", ": 5s", ": 1s"), ("targets.yml", ":9080", f":{venue.http_port}")):
        (directory / name).write_text((directory / name).read_text().replace(old, new))
    port = venue.port_base + PROMETHEUS_OFFSET
    options = ["--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address=127.0.0.1:{port}"]
    with subprocess.Popen(["prometheus", *options], cwd=directory) as server:
        try:
            wait_for(lambda: http(port, "/-/ready")[0], 200)
            yield port
        finally:
            server.kill()


def call(port: int, path: str, **parameters: str) -> Any:
    status, body = http(port, f"/api/v1/{path}?{urlencode(parameters)}")
    assert status == 200, (parameters, body)
    return json.loads(body)["data"]


def query(port: int, expression: str, label: str = "symbol") -> dict[str, float]:
    """Return the result by the values of one label."""
    rows = call(port, "query", query=expression)["result"]
    found = {row["metric"].get(label, ""): float(row["value"][1]) for row in rows}
    assert len(found) == len(rows)
    return found


def has_data(port: int, expression: str) -> bool:
    return any(row["value"][1] != "NaN" for row in call(port, "query", query=expression)["result"])


async def trade(venue: RunningVenue, prefix: str) -> None:
    """Have four orders accepted and one rejected. 65 ALFA trade, and a bid remains in ALFA and in GAMA."""
    acme = await venue.logged_on("ACME-1")
    orders = ("buy 100 ALFA 9.90", "sell 40 ALFA 9.90", "sell 25 ALFA 9.90", "buy 7 GAMA 1.00", "buy 1 ALFA 9.905")
    for number, terms in enumerate(orders):
        await acme.order(f"{prefix}{number}", terms)
        await acme.until(f"|11={prefix}{number}|")
    await acme.log_off()


def check_trading_metrics(port: int) -> None:
    for expression, label, expected in (
        ("ordinal_orders_total", "symbol", {"ALFA": 3, "BETA": 0, "GAMA": 1, "DLTA": 0}),
        ("ordinal_trades_total", "symbol", {"ALFA": 2, "BETA": 0, "GAMA": 0, "DLTA": 0}),
        ("ordinal_volume_total > 0", "symbol", {"ALFA": 65}),
        ("ordinal_rejects_total > 0", "code", {"PRICE_OFF_TICK": 1}),
        ("ordinal_resting_orders", "partition", {"sym-1": 1, "sym-2": 1}),
        ('ordinal_instrument_status{status="halted"}', "symbol", {"ALFA": 0, "BETA": 1, "GAMA": 0, "DLTA": 0}),
        ("ordinal_order_latency_seconds_count", "gateway", {"gateway-1": 5}),
        ('ordinal_order_latency_seconds_bucket{le="+Inf"}', "gateway", {"gateway-1": 5}),
        ("ordinal_drop_copy_lag_records", "gateway", {"gateway-1": 0}),
    ):
        wait_for(lambda expression=expression, label=label: query(port, expression, label), expected)


def check_dashboard(port: int) -> None:
    (instance,) = query(port, "count by (instance) (ordinal_health)", "instance")
    assert DASHBOARD["templating"]["list"][1]["query"] == "label_values(ordinal_health, instance)"
    for target in (target for panel in DASHBOARD["panels"] for target in panel["targets"]):
        expression = target["expr"].replace("$instance", instance).replace("$__rate_interval", "1h")
        wait_for(lambda expression=expression: (expression, has_data(port, expression)), (expression, True))
        labels = call(port, "query", query=expression)["result"][0]["metric"]
        assert set(re.findall(r"{{(\w+)}}", target["legendFormat"])) <= set(labels)


def check_alerts(port: int) -> None:
    """Run every rule, and check that the venue exports the series that it selects."""
    (group,) = call(port, "rules")["groups"]
    assert [rule["name"] for rule in group["rules"]] == ALERTS
    for rule in group["rules"]:
        call(port, "query", query=rule["query"])
        for selector in re.findall(r"\b(?:up|ordinal_\w+)\b(?:{[^}]*})?", rule["query"]):
            if selector == "ordinal_server_store_fault":  # only a cluster has it; see tests/cluster/test_stores.py
                continue
            wait_for(lambda selector=selector: (selector, has_data(port, selector)), (selector, True))
    halted = 'ALERTS{alertname="OrdinalInstrumentHalted"}'
    wait_for(lambda: query(port, halted), {"BETA": 1})


def check_replay_is_not_counted(port: int, venue: RunningVenue) -> None:
    """Kill both matchers. They have no checkpoint, so they replay the first round of trading."""
    venue.kill("matcher-a", "matcher-b")
    restarted = f'count(ordinal_service_start_time_seconds{{process=~"matcher-."}} > {time.time()}) == 2'
    wait_for(lambda: has_data(port, f"{restarted} and count(ordinal_resting_orders) == 2"), True)
    asyncio.run(trade(venue, "B"))
    wait_for(lambda: query(port, "ordinal_resting_orders", "partition"), {"sym-1": 1, "sym-2": 2})
    wait_for(lambda: query(port, "max_over_time(ordinal_orders_total[1h]) > 0"), {"ALFA": 6, "GAMA": 2})
    assert query(port, "ordinal_volume_total > 0") == {"ALFA": 130}
    assert query(port, "sum(resets(ordinal_orders_total[1h]))") == {"": 0}


def check_moved_instrument(port: int, venue: RunningVenue) -> None:
    """Move ALFA to another partition with a lot of 5, and trade there."""
    old, new = (
        f'"ALFA"\npartition = "{name}"\ntick = "0.01"\nlot = "{lot}"' for name, lot in (("sym-1", 1), ("sym-2", 5))
    )
    edit_config(venue.config, (old, new))
    administer(venue, "instrument", "halt", "ALFA")
    venue.output("apply")
    administer(venue, "instrument", "resume", "ALFA")
    asyncio.run(trade(venue, "C"))
    wait_for(lambda: query(port, "ordinal_volume_total > 0", "partition"), {"sym-1": 130, "sym-2": 65})
    statuses = 'ordinal_instrument_status{symbol="ALFA"} == 1'
    wait_for(lambda: query(port, statuses, "status"), {"delisted": 1, "continuous": 1})
    wait_for(lambda: query(port, "ordinal_resting_orders", "partition"), {"sym-1": 0, "sym-2": 4})


@pytest.mark.long
@pytest.mark.usefixtures("installed")
def test_prometheus_scrapes_the_venue_and_answers_every_query(tmp_path: Path) -> None:
    added = (
        '\n[process.auditor]\nruns = ["auditor:sym-1"]\n\n[limits]\nstall_timeout_ms = 120_000\nhang_timeout_s = 120\n'
    )
    config = write_demo(tmp_path, append=added, clearing=True)
    with running_venue(tmp_path / "data", config) as venue, running_prometheus(tmp_path / "prometheus", venue) as port:
        # A rate needs a sample from before the events.
        for expression in ("count(ordinal_orders_total) == 4", "ordinal_order_latency_seconds_count"):
            wait_for(lambda expression=expression: has_data(port, expression), True)
        asyncio.run(trade(venue, "A"))
        administer(venue, "instrument", "halt", "BETA")
        check_trading_metrics(port)
        check_dashboard(port)
        check_alerts(port)
        check_replay_is_not_counted(port, venue)
        check_moved_instrument(port, venue)
