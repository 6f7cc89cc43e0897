"""Every fault passes through a real monitor and the shipped rules on Prometheus, and raises an alert that names it."""

import json
import re
import subprocess
from dataclasses import replace
from functools import cache
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from exchange.hosting.process_config import ProcessConfig
from exchange.records.trading.phases import TradingPhase
from exchange.telemetry.problems import Code
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import plan_processes
from ordinal.config.venue import Venue
from ordinal.monitor import monitor as monitor_module
from ordinal.monitor.monitor import Monitor
from ordinal.monitor.remedies import REMEDIES
from tests.kit.configs import MONITORING, SEPARATE_CLUSTER, write_demo
from tests.kit.records import trading_status
from tests.ordinal.monitor import faults
from tests.ordinal.monitor.faults import IN_A_CLUSTER, ON_ONE_HOST, Fault, Inject, Round
from tests.ordinal.monitor.prometheus_server import RULES, require_prometheus
from tests.tidy.sources import ROOT

MORE_PROCESSES = """
[process.committer-2]
runs = ["committer"]
directory = "second-disk"
[process.auditor-1]
runs = ["auditor:sym-1"]
"""
LASTING = Fault(
    "degraded",
    ("partitioner-b PROCESS_DOWN", "certificate CERTIFICATE_EXPIRING"),
    (faults.report_certificate("CERTIFICATE_EXPIRING"), faults.stop("partitioner-b")),
)
OWN_ALERTS = {
    "SAFE_MODE": "OrdinalSafeMode",
    "STORE_FAULT": "OrdinalServerStoreFault",
    "BAND_BLOCKS_TRADING": "OrdinalBandBlocksTrading",
}
FURTHER_ALERTS = {
    "REPLICAS_DIFFER": "OrdinalOutputDiffers",
    "AUDIT_MISMATCH": "OrdinalOutputDiffers",
    "PAYMENT_OVERDUE": "OrdinalResultAwaitsPayment",
}
USED_BY_RULES = frozenset(re.findall(r"ordinal_\w+", RULES))
Scrape = dict[str, str]
"""The value of each series."""


@cache
def plan_monitor(venue_file: Path) -> tuple[Venue, ProcessConfig]:
    venue = load_venue(venue_file)
    return venue, plan_processes(venue, Path("/nowhere"))["monitor-1" if venue.nodes else "monitor"]


class Watch:
    """A monitor, and the status client that answers its polls. Its clock advances by two seconds for each."""

    relay = None

    def __init__(self, venue_file: Path, data_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self._venue, config = plan_monitor(venue_file)
        self._now = 0
        monkeypatch.setattr(monitor_module, "time", SimpleNamespace(monotonic=lambda: self._now))
        data_dir.mkdir()
        own_class = type("OwnMonitor", (Monitor,), {})  # a fault may replace one of its properties
        self.monitor = own_class(replace(config, data_dir=str(data_dir)), self, dict)
        self.monitor.tokens = {}

    async def fetch(self, name: str) -> Any:
        if name not in self._round.hosts:
            raise FileNotFoundError
        if self._round.hosts[name] is None:
            raise TimeoutError
        return self._round.hosts[name]

    async def fetch_record(self, name: str) -> None:
        return None

    async def scrape_after(self, *steps: Inject, polls: int = 4) -> Scrape:
        for _ in range(polls):
            self._now += 2
            self._round = Round(self._venue, self.monitor, end=10 * self._now)
            for step in steps:
                step(self._round)
            await self.monitor.poll_once()
        lines = self.monitor.render_metrics(has_sessions=True).decode().splitlines()
        scrape = dict(line.rsplit(" ", 1) for line in lines if re.split("[{ ]", line)[0] in USED_BY_RULES)
        scrape = {name: value for name, value in scrape.items() if "_check{" not in name or '"command"' in name}
        # A counter that stays at 0 raises nothing, and there are hundreds.
        return {name: value for name, value in scrape.items() if value != "0.0" or "reject" not in name} | {"up": "1"}


@pytest.fixture(scope="module")
def one_host(tmp_path_factory: pytest.TempPathFactory) -> Path:
    two_disks = ("settle_level = 1", "settle_level = 2")
    return write_demo(tmp_path_factory.mktemp("causes"), two_disks, append=MORE_PROCESSES, clearing=True)


@pytest.mark.parametrize(("participants", "status"), [(1, "ok"), (2, "degraded")])
async def test_band_that_rejects_one_participant_has_a_series_but_leaves_health_alone(
    one_host: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, participants: int, status: str
) -> None:
    watch = Watch(one_host, tmp_path / "data", monkeypatch)
    trading = trading_status(blocked_by_band={"ALFA": participants})
    scrape = await watch.scrape_after(faults.change_first_replica("matcher-a", trading=trading))
    assert scrape['ordinal_band_blocked_participants{symbol="ALFA"}'] == f"{participants}.0"
    health = watch.monitor.health
    has_command = any("instrument change ALFA --set reference_price=PRICE && " in it.reason for it in health.checks)
    assert (health.status, has_command) == (status, status == "degraded")


def name_causes(watch: Watch) -> list[str]:
    return [f"{cause.check} {cause.code}" for cause in watch.monitor.health.causes]


async def test_an_outage_comes_first_but_hides_no_earlier_fault(
    one_host: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    watch = Watch(one_host, tmp_path / "data", monkeypatch)
    earlier = (faults.FAIL_RETENTION, faults.report_certificate("CERTIFICATE_EXPIRING"))
    await watch.scrape_after(*earlier, polls=16)
    await watch.scrape_after(*earlier, *faults.FILL_FIRST_DISK)
    assert [(cause.check, cause.code, cause.rank) for cause in watch.monitor.health.causes] == [
        ("sequencer", "DISK_FULL", 1),
        ("sequencer retention", "RETENTION_FAILING", 4),
        ("certificate", "CERTIFICATE_EXPIRING", 5),
    ]


def list_series(job: str, scrapes: list[Scrape]) -> list[dict[str, str]]:
    """Return promtool's input for the successive scrapes of one job."""
    series = []
    for name in dict.fromkeys(name for scrape in scrapes for name in scrape):
        metric, _, labels = name.removesuffix("}").partition("{")
        values = " ".join(scrape.get(name, "stale") for scrape in scrapes)
        series.append({"series": f'{metric}{{job="{job}",instance="m",{labels}}}', "values": values})
    return series


def run_promtool(directory: Path, interval: str, test: dict[str, Any]) -> None:
    require_prometheus()
    document = {
        "rule_files": [str(MONITORING / "alerts.yml")],
        "evaluation_interval": interval,
        "tests": [{"interval": interval, **test}],
    }
    (file := directory / "tests.yml").write_text(json.dumps(document))
    result = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr


def expect_alerts(job: str, status: str, causes: list[tuple[str, str]]) -> dict[str, Any]:
    """Return the test that exactly the alerts for these causes fire in the sixth minute."""
    alerts = ['alertname="OrdinalFailed"'] * (status == "failed")
    for check, code in causes:
        name = OWN_ALERTS.get(code)
        alerts.append(f'alertname="{name}"' if name else f'alertname="OrdinalProblem", check="{check}", code="{code}"')
        alerts += [f'alertname="{FURTHER_ALERTS[code]}"'] if code in FURTHER_ALERTS else []
    return {
        "expr": f'count by (alertname, check, code) (ALERTS{{job="{job}", alertstate="firing"}})',
        "eval_time": "6m",
        "exp_samples": [{"labels": f"{{{labels}}}", "value": 1} for labels in alerts],
    }


def expect_page(job: str, causes: list[tuple[str, str]]) -> dict[str, Any]:
    named = ", ".join(f"{check} reports {code}" for check, code in causes)
    return {
        "exp_labels": {"job": job, "severity": "critical"},
        "exp_annotations": {
            "summary": f"The health of {job} is failed: {named}.",
            "runbook": "docs/venue/monitoring.md#ordinalfailed",
        },
    }


def test_every_code_has_a_fault_a_remedy_and_a_row_in_the_reference() -> None:
    injected = {cause.split()[-1] for fault in (*ON_ONE_HOST, *IN_A_CLUSTER) for cause in fault.causes}
    documented = re.findall(r"^\| `([A-Z_]+)` \|", (ROOT / "docs/reference/health.md").read_text(), re.MULTILINE)
    assert injected == {code.value for code in Code}
    assert list(REMEDIES) == list(Code)
    assert documented == [code.name for code in Code]


def test_only_an_assessment_makes_health() -> None:
    """Otherwise a check could fail without a code, and so without an alert that names it."""
    files = (file for package in ("exchange", "gateway", "ordinal") for file in (ROOT / package).rglob("*.py"))
    makers = [file.name for file in files if re.search(r"(?<!class )\b(Check|Health)\(", file.read_text())]
    assert makers == ["problems.py", "assessment.py"]


@pytest.mark.long
@pytest.mark.parametrize("earlier", [Fault("ok", (), ()), LASTING], ids=["alone", "beside other faults"])
async def test_each_fault_raises_one_alert_that_names_it(
    one_host: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, earlier: Fault
) -> None:
    cases = [(one_host, fault) for fault in ON_ONE_HOST]
    cases += [] if earlier.steps else [(SEPARATE_CLUSTER, fault) for fault in IN_A_CLUSTER]
    series, alerts, pages = [], [], []
    for number, (venue_file, fault) in enumerate(cases):
        job = f"ordinal-{number}"
        watch = Watch(venue_file, tmp_path / job, monkeypatch)
        before = await watch.scrape_after(*earlier.steps, polls=2)
        after = await watch.scrape_after(*earlier.steps, *fault.steps)
        health, named = watch.monitor.health, name_causes(watch)
        assert (health.status, sorted(named)) == (fault.status, sorted({*earlier.causes, *fault.causes}))
        if fault.status == "failed" or not earlier.causes:
            assert named[0] == fault.causes[0]
        causes = [(it.check, it.code) for it in health.causes]
        series += list_series(job, [before] * 3 + [after] * 4)
        alerts.append(expect_alerts(job, fault.status, causes))
        pages += [expect_page(job, causes)] * (fault.status == "failed")
    paging = [{"alertname": "OrdinalFailed", "eval_time": "6m", "exp_alerts": pages}]
    run_promtool(tmp_path, "1m", {"input_series": series, "promql_expr_test": alerts, "alert_rule_test": paging})


@pytest.mark.long
async def test_a_start_planned_restarts_and_a_closed_market_raise_no_alert(
    one_host: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    closed = trading_status(phases={"ALFA": TradingPhase.CLOSED.name})
    close = faults.change_first_replica("matcher-a", trading=closed)
    down = {"up": "0"}
    scrapes = []
    for run in range(4):  # one scrape every 15 seconds
        watch = Watch(one_host, tmp_path / str(run), monkeypatch)
        started = faults.change("gateway-1", started=run * 10**9)
        watch.monitor.tokens = None
        scrapes += [down, await watch.scrape_after(faults.disconnect_all, polls=1)]
        watch.monitor.tokens, watch.monitor.describe_member_outage = {}, str
        healthy = await watch.scrape_after(started, close)
        scrapes += [healthy, await watch.scrape_after(faults.stop("gateway-1"), close), healthy, healthy]
    scrapes += [healthy] * 16
    ever = {"expr": 'last_over_time(ALERTS{alertstate="firing"}[1h])', "eval_time": "9m45s", "exp_samples": []}
    run_promtool(tmp_path, "15s", {"input_series": list_series("ordinal", scrapes), "promql_expr_test": [ever]})
