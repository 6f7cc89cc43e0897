"""The files in config/monitoring, checked with Debian's Prometheus against the demo and a member's ingester."""

import asyncio
import json
import os
import re
import signal
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import NamedTuple

import psycopg
import pytest

from exchange.telemetry.status import OVERDUE_MS
from tests.kit.configs import MONITORING, replace_once, write_demo
from tests.kit.fix_client import FixClient, utc_now
from tests.kit.operations import administer, edit_config
from tests.kit.postgres import BINARIES, PostgresServer
from tests.kit.program import ORDINAL
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import wait_for
from tests.kit.wire import split_tags
from tests.ordinal.dropcopy.rig import CONFIG
from tests.ordinal.dropcopy.system.deployment import Deployment
from tests.ordinal.monitor.prometheus_server import RULES, Prometheus, require_prometheus, running_prometheus
from tests.soak import soak_after
from tests.tidy.sources import ROOT

ALERTS = re.findall(r"- alert: (\w+)", RULES)
DASHBOARDS = {
    file.stem: json.loads(file.read_text()) for file in (MONITORING / "grafana" / "dashboards").glob("*.json")
}
PAGE = ROOT / "docs" / "venue" / "monitoring.md"
PROMETHEUS_OFFSET = 90
QUIET_WAIT_S = 8
"""The rules' wait while nothing is broken. It lets a busy machine miss a few scrapes."""
SHORT_WINDOWS = (
    ("ordinal_dropcopy_ready[1m]", "ordinal_dropcopy_ready[2s]"),
    ('"report_rejected"}[5m]', '"report_rejected"}[5s]'),
    ("offset 5m", "offset 5s"),
    ("[30s]", "[2s]"),
    ("unread_seconds[5m]", "unread_seconds[2s]"),
)
GATE_CLOSED = "OrdinalIngesterGateClosed"
LIMITS = "\n[limits]\ntick_interval_ms = 1_000\nstall_timeout_ms = 120_000\nhang_timeout_s = 120\n"
"""The demo's own clock. The supervisor does not end a process that the test has suspended."""
ONLY_ALFA = '[[instrument]]\nsymbol = "ALFA"\neffective = 2020-01-01T00:00:00Z\n'


@pytest.fixture
def installed() -> None:
    require_prometheus()
    if not BINARIES.exists():
        report = pytest.fail if os.environ.get("CI") == "true" else pytest.skip
        report("PostgreSQL is not installed (Debian: apt-get install postgresql)")


@pytest.mark.long
@pytest.mark.usefixtures("installed")
@pytest.mark.parametrize("command", ["check config prometheus.yml", "test rules alerts.test.yml alerts-daily.test.yml"])
def test_promtool_passes(command: str) -> None:
    result = subprocess.run(["promtool", *command.split()], cwd=MONITORING, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr


def test_the_alert_for_unread_reports_has_the_threshold_of_the_status_and_the_console() -> None:
    expression = RULES.partition("alert: OrdinalDropCopyUnread\n")[2].partition("for:")[0]
    assert {1_000 * int(seconds) for seconds in re.findall(r"> (\d+)", expression)} == {OVERDUE_MS}


def test_every_alert_has_a_runbook_entry_and_a_firing_case() -> None:
    assert re.findall(r"runbook: (\S+)", RULES) == [f"{PAGE.relative_to(ROOT)}#{name.lower()}" for name in ALERTS]
    assert re.findall(r"^### (Ordinal\w+)$", PAGE.read_text(), re.MULTILINE) == ALERTS
    assert set(re.findall(r"- alertname: (\w+)", (MONITORING / "alerts.test.yml").read_text())) == set(ALERTS)


def test_a_panel_with_a_colour_is_red_without_data() -> None:
    unknown = {"type": "special", "options": {"match": "null", "result": {"text": "unknown", "color": "red"}}}
    stats = [panel for dashboard in DASHBOARDS.values() for panel in dashboard["panels"] if panel["type"] == "stat"]
    assert [it["title"] for it in stats if unknown not in it["fieldConfig"]["defaults"].get("mappings", ())] == []


def find_top_query(title: str) -> str:
    (panel,) = (it for it in DASHBOARDS["ordinal"]["panels"] if it["title"] == title and it["gridPos"]["y"] <= 8)
    return panel["targets"][0]["expr"].replace("$instance", "m")


@pytest.mark.long
@pytest.mark.usefixtures("installed")
def test_top_of_the_dashboard_shows_causes_alerts_and_unread_drop_copies(tmp_path: Path) -> None:
    titles = "What is wrong", "Firing alerts", "Unread drop copies", "Age of the last backup"
    causes, alerts, unread, backup = map(find_top_query, titles)
    health = 'ordinal_health{{instance="m", status="{}"}}'.format
    disk = '{instance="m", check="sequencer", code="DISK_FULL"}'
    alert = 'ALERTS{{alertname="Ordinal{}", alertstate="{}", severity="{}"}}'.format
    session = 'ordinal_session_drop_copy_unread_seconds{{instance="m", session="{}"}}'.format
    oldest = 'ordinal_drop_copy_unread_seconds{instance="m"}'
    cases = [
        (causes, {health("ok"): 1, health("failed"): 0}, {'{check="nothing", code="is wrong"}': 0}),
        (causes, {health("ok"): 0, health("failed"): 0, f"ordinal_problem{disk}": 1}, {disk: 1}),
        (causes, {health("ok"): 0, health("failed"): 1, f"ordinal_problem{disk}": 1}, {disk: 2}),
        (backup, {'ordinal_last_backup_time_seconds{instance="m"}': 0}, {'{instance="m"}': -1}),
        (alerts, {alert("DropCopyUnread", "pending", "critical"): 1}, {'{alertname="none"}': 0}),
        (
            alerts,
            {alert("IngesterDown", "firing", "critical"): 1, alert("Degraded", "firing", "warning"): 1},
            {'{alertname="OrdinalIngesterDown"}': 3, '{alertname="OrdinalDegraded"}': 2},
        ),
        (unread, {session("ACME-DC"): 95, session("BOLT-DC"): 2, oldest: 95}, {'{session="ACME-DC"}': 95}),
        (unread, {oldest: 95}, {'{session="oldest"}': 95}),  # Prometheus has no token
        (unread, {'ordinal_health{instance="m", status="ok"}': 1}, {'{session="none"}': 0}),  # no drop copy exists
        (unread, {'ordinal_health{instance="m", status="ok"}': 0}, {}),
    ]
    check_queries(tmp_path, cases)


@pytest.mark.long
@pytest.mark.usefixtures("installed")
def test_dashboard_of_a_large_venue_has_counts_and_names_the_exceptions(tmp_path: Path) -> None:
    def name(metric: str, **labels: str) -> str:
        return metric + format_labels(instance="m", **labels)

    def format_labels(**labels: str) -> str:
        return "{" + ", ".join(f'{key}="{value}"' for key, value in labels.items()) + "}"

    healthy = {name("ordinal_health", status="ok"): 1}
    venue = {name("ordinal_health", status="failed"): 1, name("ordinal_problem", check="log", code="DISK_FULL"): 1}
    for number in range(100):
        status = {7: "halted", 8: "volatility_auction"}.get(number, "continuous")
        venue[name("ordinal_instrument_status", symbol=f"S{number}", status=status)] = 1
        venue[name("ordinal_process_up", process=f"p{number}")] = int(number != 9)
        venue[name("ordinal_process_resident_bytes", process=f"p{number}")] = number
        venue[name("ordinal_problem", check=f"p{number}", code="LAGGING")] = 1
        venue[name("ordinal_session_drop_copy_unread_seconds", session=f"DC{number}")] = number
    by_status = {'{status="continuous"}': 98, '{status="halted"}': 1, '{status="volatility_auction"}': 1}
    stopped = {'{symbol="S7", status="halted"}': 1, '{symbol="S8", status="volatility_auction"}': 1}
    causes = {'{check="100 checks:", code="LAGGING"}': 2, name("", check="log", code="DISK_FULL"): 2}
    unread = {format_labels(session=f"DC{number}"): number for number in range(61, 100)}
    largest = {name("ordinal_process_resident_bytes", process=f"p{number}"): number for number in range(90, 100)}
    cases = [
        (find_query("What is wrong"), venue, causes),
        (find_query("Unread drop copies"), venue, {'{session="39 sessions"}': 99}),
        (find_query("Instruments by status"), venue, by_status),
        (find_query("Instruments that are halted"), venue, stopped),
        (find_query("Instruments that are halted"), healthy, {'{symbol="none"}': 0}),
        (find_query("Instruments that are halted"), {}, {}),  # the monitor is down
        (find_query("Processes that are down"), venue, {'{process="p9"}': 0}),
        (find_query("Drop copies that are unread"), venue, unread),
        (find_query("Memory"), venue, largest),
    ]
    check_queries(tmp_path, cases)


def find_query(title: str) -> str:
    (panel,) = (it for it in DASHBOARDS["ordinal"]["panels"] if it["title"].startswith(title))
    return panel["targets"][0]["expr"].replace("$instance", "m").replace("$__range", "15m")


def check_queries(tmp_path: Path, cases: list[tuple[str, dict[str, int], dict[str, int]]]) -> None:
    """Check the samples that each query returns for the given series."""
    tests = [
        {
            "interval": "1m",
            "input_series": [{"series": name, "values": str(value)} for name, value in series.items()],
            "promql_expr_test": [{"expr": query, "exp_samples": [{"labels": it, "value": shown[it]} for it in shown]}],
        }
        for query, series, shown in cases
    ]
    (file := tmp_path / "tests.yml").write_text(json.dumps({"tests": tests}))
    result = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr


class FillPath(NamedTuple):
    """What a fill passes on its way to ACME's books. The recorder and the consumer are separate processes."""

    venue: RunningVenue
    member: Deployment
    postgres: PostgresServer


# --- the untouched demo


@contextmanager
def running_bots(venue: RunningVenue) -> Iterator[None]:
    """Run the bots apart from the venue, so that they can be stopped. That cancels their orders."""
    options = ["--data", venue.data, "--port-base", str(venue.port_base)]
    with subprocess.Popen([ORDINAL, "process", venue.config, "bots", *options]) as bots:
        try:
            yield
        finally:
            bots.terminate()


async def end_the_day(venue: RunningVenue) -> None:
    """Move the day end to the next few seconds, and wait until it has expired an order."""
    acme = await venue.logged_on("ACME-1")
    await acme.send(acme.frame("D", f"11=DAY|55=ALFA|54=1|60={utc_now()}|38=1|40=2|44=1.00|59=0|"))
    await acme.until("|11=DAY|")
    before, day_end = 'day_end = "00:00"', 0.0
    while day_end < time.time():  # a time that passed before it was applied does not end this day
        day_end = int(time.time()) + 5
        after = time.strftime('day_end = "%H:%M:%S"', time.gmtime(day_end))
        edit_config(venue.config, (before, after))
        venue.output("apply")
        before = after
    await acme.until("|150=C|")
    await acme.log_off()


def check_demo_is_quiet(prometheus: Prometheus, venue: RunningVenue) -> None:
    prometheus.wait_for_data("count(up) == 3")
    prometheus.shorten_rules(QUIET_WAIT_S, *SHORT_WINDOWS)
    with running_bots(venue):
        prometheus.wait_for_data("ordinal_trades_total > 0")
        asyncio.run(end_the_day(venue))
        prometheus.wait_for_data(f"timestamp(ordinal_health) > {time.time() + QUIET_WAIT_S + 3}")
    assert prometheus.list_past_alerts() == set()


# --- faults


async def fill(venue: RunningVenue, seller: str, symbol: str) -> None:
    """Sell one unit to BOLT."""
    cl_ord_id = f"{seller}-{symbol}"
    for session, side in ((seller, "sell"), ("BOLT-1", "buy")):
        client = await venue.logged_on(session)
        await client.order(cl_ord_id, f"{side} 1 {symbol} 9.90")
        await client.until(f"|11={cl_ord_id}|")
        await client.log_off()


async def check_faulty_readers(prometheus: Prometheus, venue: RunningVenue) -> None:
    """BOLT's drop copy first leaves a fill unread, and then rejects it."""
    prometheus.shorten_rules(0, *SHORT_WINDOWS, (") > 60", ") > 2"))
    reader = await venue.logged_on("BOLT-DC", port=venue.drop_copy_port)
    await fill(venue, "CRUX-1", "ALFA")
    prometheus.wait_for_alerts("OrdinalDropCopyUnread BOLT-DC")
    report = split_tags((await reader.until("|150=F|"))[-1])
    await reader.send(reader.frame("3", f"45={report['34']}|372=8|373=0|"))
    await reader.log_off()
    wait_for(lambda: "OrdinalReportsRejected BOLT-DC" in prometheus.list_past_alerts(), True)
    prometheus.wait_for_alerts()
    forgetful = await FixClient.connect(venue.drop_copy_port, "BOLT-DC")
    await forgetful.log_on()  # with MsgSeqNum 1, but only once: the alert would last for 15 minutes
    await forgetful.until("MSG_SEQ_NUM_TOO_LOW")
    prometheus.wait_for_data('ordinal_session_recent_rejected_logons{session="BOLT-DC"} == 1')
    # BOLT gets more fills, and a disabled session raises nothing.
    administer(venue, "session", "disable", "BOLT-DC")


def freeze(*roles: str) -> Callable[[FillPath], AbstractContextManager[None]]:
    return lambda path: path.venue.paused(*dict.fromkeys(map(path.venue.find, roles)))


@contextmanager
def disable_session(path: FillPath) -> Iterator[None]:
    administer(path.venue, "session", "disable", "ACME-DC")
    yield
    administer(path.venue, "session", "enable", "ACME-DC")


@contextmanager
def kill_process(path: FillPath, name: str) -> Iterator[None]:
    path.member.stop(name)
    yield
    path.member.start(name)


@contextmanager
def kill_database(path: FillPath) -> Iterator[None]:
    path.postgres.kill()
    yield
    path.postgres.start()


@contextmanager
def block_booking(path: FillPath) -> Iterator[None]:
    with psycopg.connect(path.postgres.url) as connection:
        connection.execute("SELECT FROM consumer_watermarks FOR UPDATE")
        yield


@contextmanager
def open_hole(path: FillPath) -> Iterator[None]:
    """Store the hole that a recorder stores when the venue no longer has the messages that it missed."""
    path.member.stop("record", signal.SIGTERM)
    with psycopg.connect(path.postgres.url) as connection:
        (hole,) = connection.execute(
            "INSERT INTO holes (position, kind, epoch, detected_at, detail)"
            " SELECT last_position + 1, 'unrecoverable', epoch, 1, 'history removed' FROM source RETURNING id"
        ).fetchone()
    path.member.start("record")
    yield
    path.member.command("accept-loss", "--hole", str(hole), "--by", "ann", "--why", "nothing traded")


@contextmanager
def fill_unknown_symbol(path: FillPath) -> Iterator[None]:
    asyncio.run(fill(path.venue, "ACME-1", "GAMA"))
    yield
    with (path.member.directory / "dropcopy.toml").open("a") as config:
        config.write(ONLY_ALFA.replace("ALFA", "GAMA"))
    path.member.stop("consume")
    path.member.start("consume")


def close_gate(*causes: str) -> tuple[str, ...]:
    """Return the alerts of an ingester whose checks report these codes."""
    return GATE_CLOSED, *(f"OrdinalIngesterFault {cause}" for cause in causes)


def fail_venue(*processes: str) -> tuple[str, ...]:
    """Return the alerts of a venue that has stopped because these processes do not answer."""
    return "OrdinalFailed", *(f"OrdinalProblem {it} PROCESS_DOWN" for it in processes), *close_gate("source STALE")


FAULTS: dict[str, tuple[Callable[[FillPath], AbstractContextManager[None]], tuple[str, ...]]] = {
    "sequencer frozen": (freeze("sequencer"), fail_venue("sequencer")),
    "one matcher frozen": (freeze("matcher:sym-1:b"), ("OrdinalProblem matcher-b PROCESS_DOWN",)),
    "matchers and partitioners frozen": (
        freeze("matcher:sym-1:a", "matcher:sym-1:b"),
        fail_venue("matcher-a", "matcher-b"),
    ),
    "gateway frozen": (freeze("gateway"), fail_venue("gateway-1")),
    "monitor frozen": (freeze("monitor"), ("OrdinalMonitorDown",)),
    "session disabled": (disable_session, close_gate("source DISCONNECTED")),
    "recorder killed": (lambda path: kill_process(path, "record"), close_gate("source NOT_RUNNING")),
    "hole": (open_hole, close_gate("source HOLE", "trades HOLE")),
    "database killed": (kill_database, close_gate("database DATABASE_UNAVAILABLE")),
    "ingester killed": (lambda path: kill_process(path, "consume"), ("OrdinalIngesterDown",)),
    "ingester frozen": (lambda path: path.member.paused("consume"), ("OrdinalIngesterDown",)),
    "booking blocked": (block_booking, close_gate("trades NOT_RUNNING")),
    "unbookable fill": (fill_unknown_symbol, close_gate("trades UNBOOKABLE_MESSAGE")),
}
ONE_FAULT_PER_ALERT = ("sequencer frozen", "monitor frozen", "ingester killed", "unbookable fill")
"""The other faults raise the same alerts with other labels."""


def check_faults(prometheus: Prometheus, path: FillPath, names: Iterable[str]) -> None:
    prometheus.shorten_rules(0, *SHORT_WINDOWS)
    for name in names:
        cause, alerts = FAULTS[name]
        print(time.strftime("%X"), name)  # shown if the test fails
        with cause(path):
            prometheus.wait_for_alerts(*alerts)
        # The alerts of a short outage can clear before its consequences have.
        path.venue.wait_until_healthy()
        path.member.wait_until_healthy()
        prometheus.wait_for_alerts()
    assert [(row["symbol"], row["quantity"]) for row in path.member.positions()] == [("GAMA", "-1")]


# --- metrics and queries


async def trade(venue: RunningVenue, prefix: str) -> None:
    """Have four orders accepted and one rejected. 65 ALFA trade, and a bid remains in ALFA and in GAMA."""
    acme = await venue.logged_on("ACME-1")
    orders = ("buy 100 ALFA 9.90", "sell 40 ALFA 9.90", "sell 25 ALFA 9.90", "buy 7 GAMA 1.00", "buy 1 ALFA 9.905")
    for number, terms in enumerate(orders):
        await acme.order(f"{prefix}{number}", terms)
        await acme.until(f"|11={prefix}{number}|")
    await acme.log_off()


def check_trading_metrics(prometheus: Prometheus) -> None:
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
        wait_for(lambda expression=expression, label=label: prometheus.query(expression, label), expected)


def check_dashboard(prometheus: Prometheus, name: str, metric: str, selector: str) -> None:
    """Run every query on the instance that exports `metric`, which the dashboard must offer by `selector`."""
    (instance,) = prometheus.query(f"count by (instance) ({metric})", "instance")
    assert DASHBOARDS[name]["templating"]["list"][1]["query"] == f"label_values({selector}, instance)"
    for target in (target for panel in DASHBOARDS[name]["panels"] for target in panel["targets"]):
        expression = target["expr"].replace("$instance", instance).replace("$__interval", "1s")
        expression = expression.replace("$__rate_interval", "1h").replace("$__range", "1h")
        if "ordinal_dropcopy_problem" in expression:  # it had series only during the faults
            expression = f"last_over_time({expression}[1h])"
        prometheus.wait_for_data(expression)
        assert set(re.findall(r"{{(\w+)}}", target["legendFormat"])) <= set(prometheus.select(expression)[0]["metric"])


def check_rules(prometheus: Prometheus) -> None:
    """Check that every rule runs, and that the series that it selects have been exported."""
    rules = prometheus.list_rules()
    names = [*ALERTS, "job:ordinal_trading_stopped"]
    assert sorted((rule["name"], rule["health"]) for rule in rules) == sorted((name, "ok") for name in names)
    # The demo has no auditor (test_metrics.py) and no NATS servers (tests/cluster/test_stores.py).
    # Nor does it have a contract (tests/ordinal/admin/test_authority.py).
    absent = {"ordinal_audit_difference", "ordinal_server_store_fault", "ordinal_unpaid_result"}
    absent.add("ordinal_band_blocked_participants")  # no band blocks its trading (test_causes.py)
    absent.add("ordinal_dropcopy_feed_lag_seconds")  # its member has no consumer (test_change_feed.py)
    selectors = {it for rule in rules for it in re.findall(r"(?<!:)\b(?:up|ordinal_\w+)\b(?:{[^}]*})?", rule["query"])}
    for selector in selectors - absent:
        prometheus.wait_for_data(f"last_over_time({selector}[1h])")


def select_since(start: float) -> str:
    """Return a range that reaches back to about `start`."""
    return f"[{int(time.time() - start) + 1}s]"


def check_replay_is_not_counted(prometheus: Prometheus, venue: RunningVenue) -> None:
    """Kill both matchers. They replay the first round of trading."""
    start = time.time()
    venue.kill("matcher-a", "matcher-b")
    restarted = f'count(ordinal_service_start_time_seconds{{process=~"matcher-."}} > {start}) == 2'
    prometheus.wait_for_data(f"{restarted} and count(ordinal_resting_orders) == 2")
    prometheus.wait_for_data('sum(ordinal_process_crashes_total{process=~"matcher-."}) == 2')
    asyncio.run(trade(venue, "B"))
    wait_for(lambda: prometheus.query("ordinal_resting_orders", "partition"), {"sym-1": 1, "sym-2": 2})
    wait_for(
        lambda: prometheus.query(f"max_over_time(ordinal_orders_total{select_since(start)}) > 0"),
        {"ALFA": 6, "GAMA": 2},
    )
    assert prometheus.query("ordinal_volume_total > 0") == {"ALFA": 130}
    assert prometheus.query(f"sum(resets(ordinal_orders_total{select_since(start)}))") == {"": 0}


def check_moved_instrument(prometheus: Prometheus, venue: RunningVenue) -> None:
    """Move ALFA to another partition with a lot of 5, and trade there."""
    old, new = (
        f'"ALFA"\npartition = "{name}"\ntick = "0.01"\nlot = "{lot}"' for name, lot in (("sym-1", 1), ("sym-2", 5))
    )
    edit_config(venue.config, (old, new))
    administer(venue, "instrument", "halt", "ALFA")
    venue.output("apply")
    administer(venue, "instrument", "resume", "ALFA")
    asyncio.run(trade(venue, "C"))
    wait_for(lambda: prometheus.query("ordinal_volume_total > 0", "partition"), {"sym-1": 130, "sym-2": 65})
    statuses = 'ordinal_instrument_status{symbol="ALFA"} == 1'
    wait_for(lambda: prometheus.query(statuses, "status"), {"delisted": 1, "continuous": 1})
    wait_for(lambda: prometheus.query("ordinal_resting_orders", "partition"), {"sym-1": 0, "sym-2": 4})


def check_metrics(prometheus: Prometheus, venue: RunningVenue) -> None:
    killed_at = time.time()
    venue.kill("gateway-1", "services")  # their counters start again
    restarted = f'count(ordinal_service_start_time_seconds{{service=~"gateway|monitor"}} > {killed_at}) == 3'
    prometheus.wait_for_data(f"{restarted} and count(ordinal_orders_total) == 4")
    venue.wait_until_healthy()
    asyncio.run(trade(venue, "A"))
    administer(venue, "instrument", "halt", "BETA")
    check_trading_metrics(prometheus)
    prometheus.wait_for_alerts("OrdinalInstrumentHalted BETA")
    check_dashboard(prometheus, "ordinal", "ordinal_health", "ordinal_health")
    check_dashboard(prometheus, "dropcopy", "ordinal_dropcopy_ready", 'up{job=~"dropcopy.*"}')
    check_rules(prometheus)
    check_replay_is_not_counted(prometheus, venue)
    check_moved_instrument(prometheus, venue)


@pytest.mark.long
@pytest.mark.usefixtures("installed")
@pytest.mark.parametrize("faults", soak_after(1, [ONE_FAULT_PER_ALERT, FAULTS]), ids=len)
def test_each_fault_between_a_fill_and_the_books_raises_its_alert(tmp_path: Path, faults: Iterable[str]) -> None:
    sections = {"clearing": True, "market_data": True, "bots": True, "funded": True}
    config = write_demo(tmp_path, append=LIMITS, layout="standard", **sections)
    limits = ("staleness_limit_s = 10", "staleness_limit_s = 4"), ("[profile]\n", "[profile]\nresend_window_s = 3600\n")
    ingestion = replace_once(CONFIG.read_text(), *limits) + ONLY_ALFA
    with (
        running_venue(tmp_path / "data", config) as venue,
        PostgresServer() as postgres,
        Deployment(tmp_path, ingestion, postgres.url, venue.drop_copy_port) as member,
    ):
        member.start("record")
        member.start("consume")
        venue.wait_until_healthy()
        member.wait_until_healthy()
        ports = venue.port_base + PROMETHEUS_OFFSET, venue.http_port, member.http_port
        with running_prometheus(tmp_path / "prometheus", *ports) as prometheus:
            check_demo_is_quiet(prometheus, venue)
            asyncio.run(check_faulty_readers(prometheus, venue))
            check_faults(prometheus, FillPath(venue, member, postgres), faults)
            check_metrics(prometheus, venue)
