"""Metrics: positions as gauges so that lag is a subtraction, and label sets that no traffic can grow."""

import dataclasses

import pytest
from msgspec.structs import replace
from prometheus_client import CollectorRegistry, generate_latest

from exchange.hosting.polling import PollResult
from exchange.telemetry.status import (
    CheckpointStatus,
    DecoderHostStatus,
    DecoderStatus,
    KillSwitchStatus,
    RejectedLogon,
    UnreadReports,
)
from gateway.messages.rejects import CODES
from ordinal.monitor.health import HealthEvaluator
from ordinal.monitor.metrics import VenueCollector
from tests.kit.records import trading_status
from tests.ordinal.monitor.demo_status import ACME_SESSION, monitor_config, round_at


def scrape(*rounds: dict[str, PollResult] | set[str]) -> dict[str, float]:
    """Return the value of each sample after these rounds. A set has the contracts that are settled from then on."""
    collector, evaluator = VenueCollector(monitor_config()), HealthEvaluator(monitor_config())
    for results in rounds:
        if isinstance(results, set):
            collector.settled = results
            continue
        collector.observe(results, evaluator.assess(results, 1.0).summarize())
    registry = CollectorRegistry(auto_describe=False)
    registry.register(collector)
    lines = generate_latest(registry).decode().splitlines()
    return {name: float(value) for name, _, value in (line.rpartition(" ") for line in lines if line[0] != "#")}


def test_positions_are_ends_by_partition_and_level_and_by_decoder() -> None:
    samples = scrape(round_at(100.0))
    assert samples['ordinal_position{level="sequenced",partition="sym-1"}'] == 1000.0
    assert samples['ordinal_position{level="committed:1",partition="user-2"}'] == 1000.0
    assert samples['ordinal_decoder_position{decoder="matcher",partition="sym-1",tag="a"}'] == 1000.0
    assert samples['ordinal_decoder_position{decoder="partitioner",partition="sym-2",tag="b"}'] == 1000.0


def test_records_are_counted_by_writer_kind() -> None:
    samples = scrape(round_at(1.0))
    assert {
        name: value
        for name, value in samples.items()
        if name.startswith(("ordinal_records_appended", "ordinal_absorbed"))
    } == {
        'ordinal_records_appended_total{partition="sym-1",tag="a",writer="matcher"}': 5.0,
        'ordinal_records_appended_total{partition="sym-1",tag="b",writer="matcher"}': 3.0,
        'ordinal_records_appended_total{partition="sym-1",tag="",writer="gateway"}': 9.0,
        'ordinal_absorbed_total{partition="sym-1",tag="a",writer="matcher"}': 3.0,
        'ordinal_absorbed_total{partition="sym-1",tag="b",writer="matcher"}': 5.0,
    }


DEAD = PollResult(None, "is not running", None)
KILL_SWITCH = 'ordinal_kill_switches{partition="sym-1",scope="session"}'
HALT = 'ordinal_instrument_status{partition="sym-1",status="halted",symbol="ALFA"}'


def market_round(*, has_faults: bool) -> dict[str, PollResult]:
    """Return a round in which the matchers have finished their replay. The faults are a kill switch and a halt."""
    results = round_at(1.0)
    phases = {"ALFA": "HALTED" if has_faults else "CONTINUOUS", "BETA": "CONTINUOUS"}
    for name in ("matcher-a", "matcher-b"):
        status = results[name].status
        status.decoders[0].trading = trading_status(tape_end=1, phases=phases)
        status.decoders[1].trading = trading_status(tape_end=1)
        status.kill_switches = [
            KillSwitchStatus("session", name="ACME-1", partition="sym-1", who="ana", why="")
        ] * has_faults
    return results


def select(samples: dict[str, float], prefix: str) -> dict[str, float]:
    return {name: value for name, value in samples.items() if name.startswith(prefix)}


def test_kill_switch_counts_once_for_both_matchers() -> None:
    samples = select(scrape(market_round(has_faults=True)), "ordinal_kill_switches")
    assert (len(samples), sum(samples.values()), samples[KILL_SWITCH]) == (6, 1, 1)


@pytest.mark.parametrize("matchers", [{"matcher-a": DEAD, "matcher-b": DEAD}, {}], ids=["dead", "replaying"])
def test_only_faults_outlast_the_matchers(matchers: dict[str, PollResult]) -> None:
    rounds = market_round(has_faults=True), round_at(1.0) | matchers
    samples = scrape(*rounds)
    assert select(samples, "ordinal_kill_switches") == {KILL_SWITCH: 1}
    assert [name for name, value in select(samples, "ordinal_instrument_status").items() if value] == [HALT]
    samples = scrape(*rounds, market_round(has_faults=False))
    assert (samples[KILL_SWITCH], samples[HALT]) == (0, 0)


def test_a_matcher_that_has_stopped_does_not_keep_a_kill_switch_active() -> None:
    results = market_round(has_faults=False)
    results["matcher-b"] = market_round(has_faults=True)["matcher-b"]
    results["matcher-b"].status.decoders[0].trading = None
    assert scrape(results)[KILL_SWITCH] == 0


def test_only_a_mismatch_outlasts_the_auditor() -> None:
    def audited(**fields: str) -> dict[str, PollResult]:
        role = DecoderStatus(kind="auditor", partition="sym-1", tag=None, position=1, input_end=1, age_ns=0, **fields)
        return round_at(1.0) | {"auditor": PollResult(DecoderHostStatus([role], ready=True), "", 1.0)}

    def read(*rounds: dict[str, PollResult]) -> float | None:
        return scrape(*rounds).get('ordinal_audit_difference{partition="sym-1"}')

    dead, mismatch = round_at(1.0) | {"auditor": DEAD}, audited(difference="tape 7")
    assert [read(audited()), read(audited(), dead), read(audited(stopped="another version"))] == [0, None, None]
    assert [read(mismatch), read(mismatch, dead), read(mismatch, dead, audited())] == [1, 1, 0]


def test_traffic_adds_no_series() -> None:
    quiet, busy = round_at(1.0), round_at(1.0)
    status = busy["sequencer"].status
    assert status is not None
    status.appended["sym-1"] |= {f"orders/M{n}/M{n}-1": {"": n} for n in range(500)}
    gateway = busy["gateway-1"].status
    assert gateway is not None
    gateway.rejected_logons = [RejectedLogon(time=n, session=f"X{n}", reason="unknown session") for n in range(100)]
    assert scrape(busy).keys() == scrape(quiet).keys()


def large_round(size: int, orders: dict[str, int], halted: range = range(0)) -> dict[str, PollResult]:
    """Return a round with `size` instruments and sessions. Only the last session is logged on."""
    results = round_at(1.0)
    phases = {f"S{n}": "HALTED" if n in halted else "CONTINUOUS" for n in range(size)}
    results["matcher-a"].status.decoders[0].trading = trading_status(
        tape_end=sum(orders.values()), phases=phases, orders=orders
    )
    sessions = [replace(ACME_SESSION, name=f"M{n}", connected=n == size - 1) for n in range(size)]
    results["gateway-1"].status.sessions = sessions
    return results


def test_series_do_not_grow_with_a_large_venue() -> None:
    def count_series(size: int) -> int:
        return len(scrape(large_round(size, {}), large_round(size, {f"S{n}": 1 for n in range(size)}, range(size))))

    assert count_series(1_000) == count_series(5_000) < 5_000


def test_large_venue_names_what_is_active_and_keeps_its_totals() -> None:
    orders = {"S4999": 7} | {f"S{n}": 1 for n in range(1_000)}
    samples = scrape(
        large_round(5_000, {}), large_round(5_000, {"S4999": 2}), large_round(5_000, orders, range(4_000, 4_001))
    )
    assert samples['ordinal_orders_total{partition="sym-1",symbol="S4999"}'] == 7
    assert samples['ordinal_orders_total{partition="sym-1",symbol="(other)"}'] == 751
    halted = [name for name, value in samples.items() if value and 'status="halted"' in name]
    assert halted == ['ordinal_instrument_status{partition="sym-1",status="halted",symbol="S4000"}']
    assert samples['ordinal_session_connected{gateway="gateway-1",session="M4999"}'] == 1
    assert samples['ordinal_sessions_logged_on{gateway="gateway-1"}'] == 1


def test_settled_contract_has_no_series() -> None:
    samples = scrape(large_round(2, {}), large_round(2, {"S0": 1}), {"S0"}, large_round(2, {"S0": 1}))
    assert {name.split('symbol="')[1] for name in samples if "symbol=" in name} == {'S1"}'}


def test_settled_contracts_free_their_names_and_no_counter_falls() -> None:
    orders = {f"S{n}": 1 for n in range(260)}
    settled = {f"S{n}" for n in range(255)}
    samples = scrape(large_round(260, {}), large_round(260, orders), settled, large_round(261, orders | {"S260": 3}))
    assert {name: value for name, value in samples.items() if name.startswith("ordinal_orders_total")} == {
        'ordinal_orders_total{partition="sym-1",symbol="(other)"}': 10,
        'ordinal_orders_total{partition="sym-1",symbol="S260"}': 3,
    }


def scrape_drop_copy(*views: dict[str, object]) -> dict[str, float]:
    """Return the drop-copy samples if each of several gateways has this view of ACME-DC."""
    results = round_at(1.0)
    first = results["gateway-1"]
    for number, view in enumerate(views, 1):
        name = f"gateway-{number}"
        row = replace(ACME_SESSION, name="ACME-DC", gateway=name, purpose="drop_copy", **{"connected": False} | view)
        results[name] = dataclasses.replace(
            first, status=replace(first.status, name=name, sessions=[row], purposes=("drop_copy",))
        )
    return {name.removeprefix("ordinal_"): value for name, value in scrape(results).items() if "_drop_copy_" in name}


def test_drop_copy_that_is_not_logged_on_has_an_age_and_a_lag() -> None:
    assert scrape_drop_copy({"unread": UnreadReports(95_000, 800)}, {"unread": None}) == {
        "drop_copy_unread_seconds": 95,
        'session_drop_copy_unread_seconds{session="ACME-DC"}': 95,
        'drop_copy_lag_records{gateway="gateway-1"}': 800,
        'drop_copy_lag_records{gateway="gateway-2"}': 800,
        'session_drop_copy_lag_records{gateway="gateway-1",session="ACME-DC"}': 800,
        'session_drop_copy_lag_records{gateway="gateway-2",session="ACME-DC"}': 800,
    }


@pytest.mark.parametrize(
    ("unread", "age", "lag"),
    [(UnreadReports(19_000, 27_000), 19, 0), (UnreadReports(61_000, 27_000), 61, 27_000), (None, None, 0)],
    ids=["healthy on a busy market", "reads nothing", "not measured"],
)
def test_owner_of_a_drop_copy_decides_its_metrics(unread: UnreadReports | None, age: int | None, lag: int) -> None:
    owner = {"connected": True, "drop_copy_lag": 0, "unread": unread}
    samples = scrape_drop_copy(owner, {"unread": UnreadReports(99_000, 50_000)})
    assert samples.get("drop_copy_unread_seconds") == age
    assert [samples[f'drop_copy_lag_records{{gateway="gateway-{number}"}}'] for number in (1, 2)] == [lag, 0]


def test_client_events_start_at_zero() -> None:
    results = round_at(1.0)
    gateway = results["gateway-1"].status
    gateway.client_events = {"drop_copy": {}, "order_entry": {"report_rejected": 2}}
    gateway.sessions = [replace(ACME_SESSION, events={"report_rejected": 2})]
    assert {name: value for name, value in scrape(results).items() if "report_rejected" in name} == {
        'ordinal_client_events_total{event="report_rejected",gateway="gateway-1",purpose="drop_copy"}': 0,
        'ordinal_client_events_total{event="report_rejected",gateway="gateway-1",purpose="order_entry"}': 2,
        'ordinal_session_events_total{event="report_rejected",gateway="gateway-1",purpose="order_entry",'
        'session="ACME-1"}': 2,
    }


def test_only_sessions_with_rejected_logons_are_named() -> None:
    results = round_at(1.0)
    results["gateway-1"].status.sessions = [ACME_SESSION, replace(ACME_SESSION, name="ACME-2", rejected_logons=4)]
    assert {name: value for name, value in scrape(results).items() if "recent_rejected_logons" in name} == {
        "ordinal_recent_rejected_logons": 4,
        'ordinal_session_recent_rejected_logons{session="ACME-2"}': 4,
    }


def test_rejects_are_counted_only_for_known_codes() -> None:
    results = round_at(1.0)
    gateway = results["gateway-1"].status
    assert gateway is not None
    gateway.rejections = {"PRICE_OFF_TICK": 3, "SESSION_RESET": 1} | {f"X{n}": n for n in range(100)}
    samples = {name: value for name, value in scrape(results).items() if name.startswith("ordinal_rejects")}
    assert {name: value for name, value in samples.items() if value} == {
        'ordinal_rejects_total{code="PRICE_OFF_TICK",gateway="gateway-1"}': 3.0,
        'ordinal_rejects_total{code="SESSION_RESET",gateway="gateway-1"}': 1.0,
    }
    assert samples.keys() == {f'ordinal_rejects_total{{code="{code}",gateway="gateway-1"}}' for code in CODES}


def test_metrics_and_health_agree() -> None:
    results = round_at(1.0)
    results["clock-b"] = PollResult(None, "is not running", None)
    samples = scrape(results)
    assert samples['ordinal_health{status="degraded"}'] == 1.0
    assert samples['ordinal_health{status="ok"}'] == 0.0
    assert samples['ordinal_check{check="clock:sym-1:b",condition="connected"}'] == 0.0
    assert samples['ordinal_process_up{process="clock-b"}'] == 0.0


def test_states_that_differ_are_shown_by_decoder_and_partition() -> None:
    results = round_at(1.0)
    for process, digest in (("matcher-a", "aa"), ("matcher-b", "bb")):
        status = results[process].status
        assert status is not None
        for decoder in status.decoders:
            decoder.checkpoint = CheckpointStatus(10, {10: digest if decoder.partition == "sym-2" else "00"}, 0)
    assert {name: value for name, value in scrape(results).items() if "replica_states" in name} == {
        'ordinal_replica_states_differ{decoder="matcher",partition="sym-1"}': 0.0,
        'ordinal_replica_states_differ{decoder="matcher",partition="sym-2"}': 1.0,
    }
    assert select(scrape(results, results | {"matcher-a": DEAD, "matcher-b": DEAD}), "ordinal_replica_states") == {
        'ordinal_replica_states_differ{decoder="matcher",partition="sym-2"}': 1.0
    }
