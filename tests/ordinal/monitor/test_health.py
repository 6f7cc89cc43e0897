"""Health requires connected, caught up and current, and reports each condition with its reason."""

import os
from collections.abc import Callable
from dataclasses import replace
from functools import partial

import pytest
from msgspec import structs, to_builtins

from exchange.hosting.polling import PollResult
from exchange.hosting.process_config import CommitterEntry, Role
from exchange.hosting.status_client import NODE
from exchange.telemetry.status import (
    Check,
    CheckpointStatus,
    ChildStatus,
    CommitterLinkStatus,
    CommitterStatus,
    DecoderHostStatus,
    DecoderStatus,
    FollowerStatus,
    Health,
    HostStatus,
    LinkStatus,
    NodeStatus,
    ReaderStatus,
    ReplicaDifference,
)
from ordinal.monitor.health import HealthEvaluator
from tests.ordinal.monitor.demo_status import decoder_status, monitor_config, process_status, round_at

Round = dict[str, PollResult]
Fault = Callable[[Round, float], None]


def evaluate_with(fault: Fault, seconds: float = 10.0) -> Health:
    """Return the health after three healthy seconds and `seconds` more with the fault applied to every round."""
    evaluator = HealthEvaluator(monitor_config())
    now = 0.0
    while now <= 3.0:
        evaluator.assess(round_at(now), now).summarize()
        now += 0.5
    while True:
        results = round_at(now)
        fault(results, now)
        health = evaluator.assess(results, now).summarize()
        if now >= 3.0 + seconds:
            return health
        now += 0.5


def unhealthy(health: Health) -> list[Check]:
    return [check for check in health.checks if check.reason or not (check.alive and check.caught_up)]


def stop_processes(*names: str) -> Fault:
    """Return a fault that stops the named processes."""

    def fault(results: Round, now: float) -> None:
        for name in names:
            results[name] = PollResult(None, "is not running", 3.0)

    return fault


def decoders_of(results: Round, process: str) -> list[DecoderStatus]:
    status = results[process].status
    assert status is not None
    return status.decoders


def test_process_of_release_1_5_that_has_started_later_is_named() -> None:
    def run_release(known_rules: int, results: Round, now: float) -> None:
        gateway = {"gateway": results["gateway-1"].status}
        results["gateway-1"] = PollResult(HostStatus(gateway, ready=True, known_rules=known_rules), "", now)

    assert evaluate_with(partial(run_release, 7)).status == "ok"
    health = evaluate_with(partial(run_release, 6))
    assert (health.status, [check.name for check in unhealthy(health)]) == ("degraded", ["installation"])
    assert "cannot run beside release 1.5, which runs in gateway-1;" in unhealthy(health)[0].reason


def test_idle_venue_is_ok_with_a_check_per_partition_replica_and_gateway() -> None:
    health = evaluate_with(lambda results, now: None)
    assert (health.status, unhealthy(health)) == ("ok", [])
    assert [check.name for check in health.checks] == [
        "sym-1", "sym-2", "user-1", "user-2", "command", "state", "session",
        "matcher:sym-1:a", "matcher:sym-2:a", "matcher:sym-1:b", "matcher:sym-2:b",
        "partitioner:sym-1:a", "partitioner:sym-2:a", "partitioner:sym-1:b", "partitioner:sym-2:b",
        "clock:sym-1:a", "clock:sym-2:a", "clock:sym-1:b", "clock:sym-2:b",
        "gateway-1",
    ]  # fmt: skip


def test_lag_is_ignored_on_the_first_poll() -> None:
    """Otherwise every start-up would log a warning. Lag counts from the second poll."""
    evaluator = HealthEvaluator(monitor_config())
    for second, status in ((5.0, "ok"), (5.5, "degraded")):
        results = round_at(second)
        results["matcher-a"] = PollResult(process_status("matcher-a", 48), "", second)
        assert evaluator.assess(results, second).summarize().status == status


def test_losing_one_of_a_pair_is_degraded() -> None:
    health = evaluate_with(stop_processes("matcher-a"))
    assert health.status == "degraded"
    assert unhealthy(health) == [
        Check(
            "matcher:sym-1:a",
            connected=False,
            caught_up=False,
            current=False,
            age_s=10.0,
            reason="matcher-a is not running",
        ),
        Check(
            "matcher:sym-2:a",
            connected=False,
            caught_up=False,
            current=False,
            age_s=10.0,
            reason="matcher-a is not running",
        ),
    ]


def test_losing_both_of_a_pair_is_failed() -> None:
    assert evaluate_with(stop_processes("partitioner-a", "partitioner-b")).status == "failed"


def test_losing_one_of_each_pair_is_degraded() -> None:
    assert evaluate_with(stop_processes("matcher-a", "partitioner-b", "clock-a")).status == "degraded"


def test_losing_the_sequencer_is_failed() -> None:
    health = evaluate_with(stop_processes("sequencer"))
    assert health.status == "failed"
    assert health.checks[0] == Check(
        "sym-1", connected=False, caught_up=False, current=False, age_s=10.0, reason="sequencer is not running"
    )


def test_losing_all_gateways_is_failed() -> None:
    health = evaluate_with(stop_processes("gateway-1"))
    assert health.status == "failed"
    assert unhealthy(health) == [
        Check(
            "gateway-1", connected=False, caught_up=False, current=False, age_s=10.0, reason="gateway-1 is not running"
        )
    ]


def test_market_data_gateway_does_not_keep_the_venue_trading() -> None:
    def serve_only_market_data(results: Round, now: float) -> None:
        results["gateway-1"].status.purposes = ("market_data",)

    assert evaluate_with(serve_only_market_data).status == "failed"


def test_a_frozen_decoder_that_still_answers_is_stale() -> None:
    def freeze(results: Round, now: float) -> None:
        for decoder in decoders_of(results, "matcher-a"):
            decoder.position = 30

    health = evaluate_with(freeze)
    assert health.status == "degraded"
    assert unhealthy(health) == [
        Check(
            name,
            connected=True,
            caught_up=False,
            current=False,
            age_s=10.0,
            reason="position 30 has not moved for 10.0 s; position 30 of 130",
        )
        for name in ("matcher:sym-1:a", "matcher:sym-2:a")
    ]


def test_two_frozen_decoders_are_failed() -> None:
    def freeze(results: Round, now: float) -> None:
        for process in ("matcher-a", "matcher-b"):
            for decoder in decoders_of(results, process):
                decoder.position = 30

    assert evaluate_with(freeze).status == "failed"


def test_a_decoder_that_lags_is_not_caught_up_and_its_pair_still_trades() -> None:
    def lag(results: Round, now: float) -> None:
        for process in ("partitioner-a", "partitioner-b"):
            for decoder in decoders_of(results, process):
                decoder.position -= 25

    health = evaluate_with(lag)
    assert health.status == "degraded"
    assert unhealthy(health)[0] == Check(
        "partitioner:sym-1:a", connected=True, caught_up=False, current=True, age_s=0.0, reason="position 105 of 130"
    )


def test_a_delay_below_the_limit_is_caught_up() -> None:
    def lag(results: Round, now: float) -> None:
        for decoder in decoders_of(results, "matcher-a"):
            decoder.position -= 19

    assert evaluate_with(lag).status == "ok"


def test_partition_without_ticks_fails_but_its_readers_do_not() -> None:
    def stop_time(results: Round, now: float) -> None:
        results.update(round_at(3.0))

    health = evaluate_with(stop_time)
    assert health.status == "failed"
    assert [check for check in unhealthy(health) if not check.name.startswith("clock")] == [
        Check(
            name,
            connected=True,
            caught_up=True,
            current=False,
            age_s=10.0,
            reason="nothing was sequenced for 10.0 s: no clock ticks reach it",
        )
        for name in ("sym-1", "sym-2", "user-1", "user-2")
    ]


def test_log_failure_is_reported_with_its_reason() -> None:
    def fill_disk(results: Round, now: float) -> None:
        status = results["sequencer"].status
        assert status is not None
        status.log.failed = "No space left on device (log)"

    health = evaluate_with(fill_disk, seconds=0.5)
    assert health.status == "failed"
    assert health.checks[0] == Check(
        "sym-1",
        connected=True,
        caught_up=True,
        current=False,
        age_s=0.0,
        reason="the log failed: No space left on device (log)",
    )


def test_a_nearly_full_disk_is_degraded() -> None:
    def fill_disk(results: Round, now: float) -> None:
        status = results["sequencer"].status
        assert status is not None
        status.log.free_bytes_low, status.log.free_bytes = True, 1024

    health = evaluate_with(fill_disk)
    assert health.status == "degraded"
    assert health.checks[0] == Check(
        "sym-1",
        connected=True,
        caught_up=True,
        current=True,
        age_s=0.0,
        reason="the disk is nearly full: 1024 bytes free",
    )


def with_committer(settle_level: int, stalled_from: float, damaged: str = "") -> Health:
    """Return the health of a venue whose second committer stops syncing at second `stalled_from`."""
    entry = CommitterEntry("/other-disk", "/run/committer-2.streams.sock", "sequencer")
    evaluator = HealthEvaluator(replace(monitor_config(), settle_level=settle_level, committers={"committer-2": entry}))
    health = Health("", ())
    for step in range(20):
        now = step / 2
        results, synced = round_at(now), int(10 * min(now, stalled_from))
        sequencer = results["sequencer"].status
        assert sequencer is not None
        link = CommitterLinkStatus(connected=True, reason="", position=synced, end=int(10 * now))
        sequencer.committers = {"committer-2": link}
        for partition in sequencer.partitions:
            partition.levels = partition.levels | {"committed:2": synced}
        results["committer-2"] = PollResult(
            CommitterStatus([], FollowerStatus(True, synced, 10**10), ready=True), "", now
        )
        if damaged:
            results[damaged].status.damage = ["segment-00000002.log: damaged"]
        health = evaluator.assess(results, now).summarize()
    return health


def test_a_committer_that_falls_behind_is_degraded_while_others_sync() -> None:
    assert (with_committer(1, 99.0).status, unhealthy(with_committer(1, 99.0))) == ("ok", [])
    health = with_committer(1, 4.0)
    assert health.status == "degraded"
    assert unhealthy(health) == [
        Check(
            "committer-2",
            connected=True,
            caught_up=False,
            current=False,
            age_s=5.5,
            reason="position 40 has not moved for 5.5 s; position 40 of 95",
        )
    ]


def test_damage_is_failed_in_a_sequencer_log_and_degraded_in_a_committer_log() -> None:
    for process, status in (("sequencer", "failed"), ("committer-2", "degraded")):
        health = with_committer(1, 99.0, damaged=process)
        (check,) = unhealthy(health)
        assert (health.status, check.name) == (status, f"{process} log")
        assert check.reason.startswith("segment-00000002.log: damaged; restore the file")


def test_a_stopped_scrub_is_degraded() -> None:
    results = round_at(1.0)
    results["sequencer"].status.scrub_failure = "ValueError: bad index"
    health = HealthEvaluator(monitor_config()).assess(results, 1.0).summarize()
    reason = "the log is no longer checked for damage: ValueError: bad index; restart sequencer"
    assert (health.status, unhealthy(health)) == (
        "degraded",
        [Check("sequencer scrub", connected=True, caught_up=True, current=False, age_s=0.0, reason=reason)],
    )


def test_an_index_that_cannot_be_stored_is_degraded() -> None:
    results = round_at(1.0)
    results["sequencer"].status.index_failure = "catalog: Is a directory"
    health = HealthEvaluator(monitor_config()).assess(results, 1.0).summarize()
    reason = "the log's index cannot be updated, so starts get slower: catalog: Is a directory"
    assert health.status == "degraded"
    assert unhealthy(health) == [
        Check("sequencer index", connected=True, caught_up=True, current=False, age_s=0.0, reason=reason)
    ]


def test_failing_retention_and_checkpoints_are_degraded() -> None:
    results = round_at(1.0)
    results["sequencer"].status.retention.failure = "segment-00000002.log: Permission denied"
    decoders_of(results, "matcher-a")[1].checkpoint = CheckpointStatus(
        end=10, digests={}, longest_pause_ns=0, child_failures=3, failure="out of memory"
    )
    health = HealthEvaluator(monitor_config()).assess(results, 1.0).summarize()
    assert health.status == "degraded"
    assert [(check.name, check.reason) for check in unhealthy(health)] == [
        ("sequencer retention", "retention has stopped at segment-00000002.log: Permission denied"),
        ("matcher-a checkpoints", "the checkpoints of matcher sym-2 keep failing: out of memory"),
    ]


def test_stalled_committer_required_for_durability_is_failed() -> None:
    assert with_committer(2, 99.0).status == "ok"
    health = with_committer(2, 4.0)
    assert health.status == "failed"
    assert unhealthy(health)[0] == Check(
        "sym-1",
        connected=True,
        caught_up=False,
        current=False,
        age_s=0.0,
        reason="nothing became durable for 5.5 s; committed:2 40 of 95",
    )


def test_stalled_partition_is_failed() -> None:
    def stall(results: Round, now: float) -> None:
        status = results["gateway-1"].status
        assert status is not None
        status.stalled_partitions = ["sym-2"]

    health = evaluate_with(stall)
    assert health.status == "failed"
    assert unhealthy(health) == [
        Check(
            "gateway-1",
            connected=True,
            caught_up=True,
            current=False,
            age_s=0.0,
            reason="sym-2 is stalled: orders are rejected",
        )
    ]


def test_drop_copy_that_cannot_be_measured_is_degraded() -> None:
    def fail_measurement(results: Round, now: float) -> None:
        status = results["gateway-1"].status
        assert status is not None
        status.unmeasured_drop_copies = 1

    health = evaluate_with(fail_measurement)
    assert health.status == "degraded"
    assert [check.reason for check in unhealthy(health)] == [
        'a drop copy cannot be measured, so it raises no alert: see the log line "drop copy cannot be measured"'
    ]


def test_a_long_wait_for_turns_is_degraded() -> None:
    def overload(results: Round, now: float) -> None:
        status = results["gateway-1"].status
        assert status is not None
        status.input_wait_ms = 12_500

    health = evaluate_with(overload)
    reasons = [check.reason for check in unhealthy(health)]
    assert (health.status, reasons) == ("degraded", ["order entry is overloaded: orders wait 12 s for their turn"])


def test_a_full_port_is_degraded() -> None:
    def fill_port(results: Round, now: float) -> None:
        status = results["gateway-1"].status
        assert status is not None
        status.full_ports = [9001]

    health = evaluate_with(fill_port)
    assert health.status == "degraded"
    assert [check.reason for check in unhealthy(health)] == [
        "port 9001 accepts no connections: raise RLIMIT_NOFILE or limits.connections"
    ]


def test_replicas_that_differ_are_failed() -> None:
    def differ(results: Round, now: float) -> None:
        status = results["sequencer"].status
        assert status is not None
        status.replica_differences = [ReplicaDifference(partition="sym-1", stream="tape", stream_position=7)]

    health = evaluate_with(differ)
    assert health.status == "failed"
    assert unhealthy(health) == [
        Check("sym-1", connected=True, caught_up=True, current=True, age_s=0.0, reason="replicas differ at tape 7")
    ]


def test_state_mismatch_is_failed_even_while_one_replica_is_down() -> None:
    def differ(results: Round, now: float) -> None:
        for process, digest in (("matcher-a", "aa"), ("matcher-b", "bb")):
            decoders_of(results, process)[1].checkpoint = CheckpointStatus(
                40, {10: "00", 20: "11", 30: digest, 40: digest}, 0
            )
        if now > 5:
            stop_processes("matcher-b")(results, now)

    health = evaluate_with(differ, seconds=1.0)
    reason = "replica states differ at position 30, and were equal at 20"
    assert health.status == "failed"
    assert unhealthy(health) == [
        Check(f"matcher:sym-2:{tag}", connected=True, caught_up=True, current=True, age_s=0.0, reason=reason)
        for tag in ("a", "b")
    ]
    found = {"decoder": "matcher", "partition": "sym-2", "position": 30, "equal_at": 20}
    assert to_builtins(health)["state_differences"] == (found,)
    assert (evaluate_with(differ).status, to_builtins(evaluate_with(differ))["state_differences"]) == (
        "failed",
        (found,),
    )


def test_states_of_different_versions_are_not_compared() -> None:
    def upgrade(results: Round, now: float) -> None:
        for process, digest in (("matcher-a", "aa"), ("matcher-b", "bb")):
            decoder = decoders_of(results, process)[0]
            decoder.checkpoint, decoder.version = CheckpointStatus(10, {10: digest}, 0), digest

    assert evaluate_with(upgrade).status == "ok"


def with_auditor(fault: Callable[[DecoderStatus], DecoderStatus | None]) -> Health:
    """Return the health of the demo with an auditor of sym-1, ten seconds after a fault in the auditor."""
    config = monitor_config()
    assert config.monitor is not None
    monitor = replace(
        config.monitor,
        roles={**config.monitor.roles, "auditor-1": ("auditor:sym-1",)},
    )
    evaluator = HealthEvaluator(replace(config, monitor=monitor))
    for step in range(27):
        now = step / 2
        auditor = decoder_status(Role.parse("auditor:sym-1"), int(10 * now))
        if now > 3:
            auditor = fault(auditor)
        status = DecoderHostStatus(ready=True, decoders=[auditor]) if auditor else None
        health = evaluator.assess(
            round_at(now) | {"auditor-1": PollResult(status, "is not running", now)}, now
        ).summarize()
    return health


def test_audit_mismatch_is_failed_and_a_stopped_auditor_is_degraded() -> None:
    mismatch = "sym-1 position 16: tape[1] differs from sym-1"
    health = with_auditor(lambda auditor: structs.replace(auditor, difference=mismatch, position=16))
    reason = f"{mismatch}; position 16 has not moved for 9.5 s; position 16 of 130"
    assert (health.status, unhealthy(health)) == (
        "failed",
        [Check("auditor:sym-1", connected=True, caught_up=False, current=False, age_s=9.5, reason=reason)],
    )
    health = with_auditor(lambda auditor: None)
    gone = Check(
        "auditor:sym-1", connected=False, caught_up=False, current=False, age_s=10.0, reason="auditor-1 is not running"
    )
    assert (health.status, unhealthy(health)) == ("degraded", [gone])


def test_a_process_cut_off_from_the_sequencer_is_not_connected() -> None:
    def cut_off(results: Round, now: float) -> None:
        status = results["gateway-1"].status
        assert status is not None
        status.sequencers = {"sequencer": LinkStatus(connected=False, reason="connection lost")}

    health = evaluate_with(cut_off)
    assert health.status == "failed"
    assert unhealthy(health) == [
        Check(
            "gateway-1",
            connected=False,
            caught_up=False,
            current=False,
            age_s=10.0,
            reason="not connected to sequencer: connection lost",
        )
    ]


def test_failed_process_reports_the_supervisors_reason() -> None:
    def give_up(results: Round, now: float) -> None:
        stop_processes("clock-a")(results, now)
        process = ChildStatus(name="clock-a", pid=None, state="failed", deaths=5, last_death="exit code 1")
        results[NODE] = PollResult(NodeStatus([process], ready=True), "", now)

    health = evaluate_with(give_up)
    assert health.status == "degraded"
    assert {check.reason for check in unhealthy(health)} == {"clock-a is failed: exit code 1"}


def test_restarted_decoder_is_healthy_once_caught_up() -> None:
    evaluator = HealthEvaluator(monitor_config())
    statuses = []
    for step in range(40):
        now = step / 2
        results = round_at(now)
        if 5 <= now < 10:
            stop_processes("matcher-b")(results, now)
        elif 10 <= now < 12:
            for decoder in decoders_of(results, "matcher-b"):
                decoder.position = int((now - 10) * 60)  # replays from position 0
        statuses.append(evaluator.assess(results, now).summarize().status)
    assert statuses[:10] == ["ok"] * 10
    assert statuses[10:20] == ["degraded"] * 10
    assert statuses[-10:] == ["ok"] * 10


def test_user_partition_without_participants_needs_no_ticks() -> None:
    config = monitor_config()
    for without, status in (((), "failed"), (("user-2",), "ok")):
        evaluator = HealthEvaluator(config)
        for now in (3.0, 6.0, 9.0):
            results = round_at(now)
            sequencer = results["sequencer"].status
            assert sequencer is not None
            for partition in sequencer.partitions:
                if partition.name == "user-2":
                    partition.levels = {"sequenced": 1, "committed:1": 1}
            gateway = results["gateway-1"].status
            assert gateway is not None
            gateway.user_partitions["user-2"] = ReaderStatus(1)
            health = evaluator.assess(results, now, without).summarize()
        assert health.status == status


def test_health_uses_only_the_monotonic_clock() -> None:
    """The wall clock of no process is read: stepping every wall time by an hour changes nothing."""
    evaluator = HealthEvaluator(monitor_config())
    for step in range(20):
        results = round_at(step / 2)
        if step > 10:
            for name, polled in results.items():
                if polled.status is not None:
                    results[name] = replace(polled, status=structs.replace(polled.status, now=-3_600_000_000_000))
        assert evaluator.assess(results, step / 2).summarize().status == "ok"


def test_disk_is_named_only_if_a_sequencer_that_waits_for_it_makes_no_progress() -> None:
    def sync(results: Round, now: float) -> None:
        results[NODE] = PollResult(NodeStatus([], disk_waits=["sequencer"], ready=True), "", now)

    def stall(results: Round, now: float) -> None:
        sync(results, now)
        results["sequencer"] = PollResult(None, "did not answer within 2 s", 3.0)

    assert evaluate_with(sync).status == "ok"
    health = evaluate_with(stall)
    reason = "the disk of /nowhere has stalled (docs/venue/storage.md, Recover from a stalled disk)"
    assert (health.status, health.checks[0].name, health.checks[0].reason) == ("failed", "sequencer disk", reason)


@pytest.mark.parametrize(("durable", "first_check"), [(30, "sym-1"), (29, "sequencer disk")])
def test_disk_of_a_silent_partition_is_named_only_if_records_wait_for_it(durable: int, first_check: str) -> None:
    """An activation stops the clocks, and the supervisor may then see the sequencer in a normal sync."""

    def stop_ticks(results: Round, now: float) -> None:
        results[NODE] = PollResult(NodeStatus([], disk_waits=["sequencer"], ready=True), "", now)
        results["sequencer"].status.partitions[0].levels = {"sequenced": 30, "committed:1": durable}

    health = evaluate_with(stop_ticks)
    assert (health.status, unhealthy(health)[0].name) == ("failed", first_check)


def test_health_warns_before_members_have_used_up_the_streams() -> None:
    evaluator = HealthEvaluator(monitor_config())
    evaluator.member_streams = {"user-1": 85_500, "user-2": 85_499}
    assert [
        check.reason for check in evaluator.assess(round_at(1.0), 1.0).summarize().checks if check.name == "capacity"
    ] == ["member_streams of partition user-1: 85500 of 95000 are in use; give new participants another user_partition"]


def test_health_warns_before_the_processes_have_used_up_the_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    def grow_matchers(mib: int, results: Round, now: float) -> None:
        for name in ("matcher-a", "matcher-b"):
            results[name] = PollResult(structs.replace(results[name].status, rss_bytes=mib << 20), "", now)

    monkeypatch.setattr(os, "sysconf", {"SC_PHYS_PAGES": 1 << 21, "SC_PAGE_SIZE": 4096}.get)
    assert evaluate_with(partial(grow_matchers, 3_071)).status == "ok"
    health = evaluate_with(partial(grow_matchers, 3_072))
    assert health.status == "degraded"
    assert [check.reason for check in unhealthy(health)] == [
        "the venue uses 6144 of this host's 8192 MiB, and process matcher-a the most; "
        "add memory, or lower limits.remembered_order_days (docs/venue/capacity.md)"
    ]
