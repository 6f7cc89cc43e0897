"""The ledger service's health check and metrics."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from exchange.hosting.polling import PollResult
from exchange.records.ledger.names import SYSTEM_ACCOUNTS
from exchange.telemetry.status import (
    DecoderHostStatus,
    Health,
    LedgerIndexes,
    LedgerStatus,
    LinkStatus,
    PartitionStatus,
)
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import plan_processes
from ordinal.monitor.health import HealthEvaluator
from ordinal.monitor.metrics import VenueCollector
from tests.kit.configs import LEDGER, demo_venue
from tests.ordinal.monitor.demo_status import decoder_status, monitor_config, process_status, sequencer_status

STATUS = LedgerStatus(
    reason="",
    indexes=LedgerIndexes(9, 8, 7),
    position=0,
    in_flight=1,
    in_flight_age_ns=0,
    waiting_requests=2,
    accounts=3,
    holds=4,
    transactions={"ok": 5},
    alerts={"overdraft": 6},
    failed_submissions={},
    log_reads=0,
    ready=True,
)


def evaluate(config: Path, changes: dict, down: tuple[str, ...]) -> Health:
    """Return the health after five seconds of ten clock ticks each."""
    venue = load_venue(config)
    evaluator = HealthEvaluator(plan_processes(venue, Path("/nowhere"))["monitor"])
    for second in range(6):
        end = 10 * second
        partitions = [PartitionStatus(name, 1, {"sequenced": end, "committed:1": end}) for name in venue.partitions]
        statuses = {
            host.name: DecoderHostStatus(
                [decoder_status(role, end) for role in host.roles if role.kind not in down], ready=True
            )
            for host in venue.processes_running("decoders")
        } | {
            "sequencer": replace(sequencer_status(end), partitions=partitions),
            "gateway-1": process_status("gateway-1", end),
            "gateway-md": process_status("gateway-1", end),
            "ledger": None if "ledger" in down else replace(STATUS, **{"position": end} | changes),
        }
        polled = {name: PollResult(status, "" if status else "is down", second) for name, status in statuses.items()}
        health = evaluator.assess(polled, second).summarize()
    return health


@pytest.mark.parametrize(
    ("config", "unhealthy"), [(demo_venue(clearing=True, market_data=True).file, "degraded"), (LEDGER, "failed")]
)
@pytest.mark.parametrize(
    ("changes", "down", "expected"),
    [
        ({}, (), (True, True, True, "")),
        ({}, ("ledger",), (False, False, False, "ledger is down")),
        ({"sequencers": {"s": LinkStatus(False, "lost")}}, (), (False, False, False, "not connected to s: lost")),
        ({"ready": False, "reason": "catching up"}, (), (True, False, False, "catching up")),
        ({"position": 3}, (), (True, False, False, "position 3 has not moved for 5.0 s; position 3 of 50")),
        ({"in_flight_age_ns": 3 * 10**9}, (), (True, True, False, "an operation has been in flight for 3.0 s")),
        ({}, ("transactor",), (True, True, False, "no transactor is working")),
    ],
)
def test_each_condition_has_its_reason(
    config: Path, unhealthy: str, changes: dict, down: tuple, expected: tuple
) -> None:
    health = evaluate(config, changes, down)
    (check,) = (check for check in health.checks if check.name == "ledger")
    assert (check.connected, check.caught_up, check.current, check.reason) == expected
    assert health.status == (unhealthy if check.reason else "ok")


@pytest.mark.parametrize(("ready", "alerts"), [(True, 6), (False, None)])
def test_alert_counters_are_not_exported_while_catching_up(ready: bool, alerts: int | None) -> None:
    collector = VenueCollector(monitor_config())
    collector.observe({"ledger": PollResult(replace(STATUS, ready=ready), "", 0)}, Health("ok", ()))
    samples = {
        (each.name, *each.labels.values()): each.value for family in collector.collect() for each in family.samples
    }
    assert [samples["ordinal_ledger_index", "ledger", index] for index in ("compute", "commit", "snapshot")] == [
        9,
        8,
        7,
    ]
    assert samples.get(("ordinal_ledger_alerts_total", "ledger", "overdraft")) == alerts


@pytest.mark.parametrize(
    ("table", "used", "limit"), [("accounts", 900_000, 1_000_000), ("assets", 9_000, 10_000), ("functions", 231, 256)]
)
def test_health_warns_before_a_table_is_full(table: str, used: int, limit: int) -> None:
    count = used + len(SYSTEM_ACCOUNTS) if table == "accounts" else used
    assert evaluate(LEDGER, {table: count - 1}, ()).status == "ok"
    health = evaluate(LEDGER, {table: count}, ())
    assert health.status == "degraded"
    assert {check.name: check.reason for check in health.checks if check.reason} == {
        "capacity": f"limits.ledger_{table}: {used} of {limit} are in use; raise it, and restart the venue"
    }
