"""Connected, caught up and current are three facts; health needs all three and reports each with its reason."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from exchange.hosting.process_config import CommitterEntry, Role
from operations.monitoring.health import NODE, Check, Health, HealthEvaluator
from operations.monitoring.status_poller import Polled
from tests.operations.monitoring.demo_status import decoder_status, monitor_config, round_at

Round = dict[str, Polled]
Spoil = Callable[[Round, float], None]


def judged(spoil: Spoil, seconds: float = 10.0) -> Health:
    """The verdict after three good seconds and `seconds` more in which every round is spoilt."""
    judge = HealthEvaluator(monitor_config())
    now = 0.0
    while now <= 3.0:
        judge.judge(round_at(now), now)
        now += 0.5
    while True:
        answers = round_at(now)
        spoil(answers, now)
        health = judge.judge(answers, now)
        if now >= 3.0 + seconds:
            return health
        now += 0.5


def unwell(health: Health) -> list[Check]:
    return [check for check in health.checks if check.reason or not (check.alive and check.caught_up)]


def dies(*names: str) -> Spoil:
    """The processes are gone."""

    def spoil(answers: Round, now: float) -> None:
        for name in names:
            answers[name] = Polled(None, "does not run", 3.0)

    return spoil


def decoders_of(answers: Round, process: str) -> list[dict[str, Any]]:
    status = answers[process].status
    assert status is not None
    decoders: list[dict[str, Any]] = status["decoders"]
    return decoders


def test_a_quiet_venue_is_ok_with_a_check_for_each_partition_copy_and_gateway() -> None:
    health = judged(lambda answers, now: None)
    assert (health.status, unwell(health)) == ("ok", [])
    assert [check.name for check in health.checks] == [
        "sym-1", "sym-2", "user-1", "user-2", "command", "state", "session",
        "matcher:sym-1:a", "matcher:sym-2:a", "matcher:sym-1:b", "matcher:sym-2:b",
        "partitioner:sym-1:a", "partitioner:sym-2:a", "partitioner:sym-1:b", "partitioner:sym-2:b",
        "clock:sym-1:a", "clock:sym-2:a", "clock:sym-1:b", "clock:sym-2:b",
        "gateway-1",
    ]  # fmt: skip


def test_what_is_on_its_way_at_the_first_look_is_not_behind() -> None:
    """Else every start would begin with a warning; what has not come by the next look is behind."""
    judge = HealthEvaluator(monitor_config())
    for second, status in ((5.0, "ok"), (5.5, "degraded")):
        answers = round_at(second)
        answers["matcher-a"] = Polled(status("matcher-a", 48), "", second)
        assert judge.judge(answers, second).status == status


def test_losing_one_of_a_pair_is_degraded() -> None:
    health = judged(dies("matcher-a"))
    assert health.status == "degraded"
    assert unwell(health) == [
        Check("matcher:sym-1:a", False, False, False, 10.0, "matcher-a does not run"),
        Check("matcher:sym-2:a", False, False, False, 10.0, "matcher-a does not run"),
    ]


def test_losing_both_of_a_pair_is_failed() -> None:
    assert judged(dies("partitioner-a", "partitioner-b")).status == "failed"


def test_losing_one_of_each_pair_is_degraded() -> None:
    assert judged(dies("matcher-a", "partitioner-b", "clock-a")).status == "degraded"


def test_losing_the_sequencer_is_failed() -> None:
    health = judged(dies("sequencer"))
    assert health.status == "failed"
    assert health.checks[0] == Check("sym-1", False, False, False, 10.0, "sequencer does not run")


def test_losing_all_gateways_is_failed() -> None:
    health = judged(dies("gateway-1"))
    assert health.status == "failed"
    assert unwell(health) == [Check("gateway-1", False, False, False, 10.0, "gateway-1 does not run")]


def test_a_frozen_decoder_that_still_answers_is_stale() -> None:
    def freeze(answers: Round, now: float) -> None:
        for decoder in decoders_of(answers, "matcher-a"):
            decoder["position"] = 30

    health = judged(freeze)
    assert health.status == "degraded"
    assert unwell(health) == [
        Check(name, True, False, False, 10.0, "position 30 has not moved for 10.0 s; position 30 of 130")
        for name in ("matcher:sym-1:a", "matcher:sym-2:a")
    ]


def test_two_frozen_decoders_are_failed() -> None:
    def freeze(answers: Round, now: float) -> None:
        for process in ("matcher-a", "matcher-b"):
            for decoder in decoders_of(answers, process):
                decoder["position"] = 30

    assert judged(freeze).status == "failed"


def test_a_decoder_that_lags_is_not_caught_up_and_its_pair_still_trades() -> None:
    def lag(answers: Round, now: float) -> None:
        for process in ("partitioner-a", "partitioner-b"):
            for decoder in decoders_of(answers, process):
                decoder["position"] -= 25

    health = judged(lag)
    assert health.status == "degraded"
    assert unwell(health)[0] == Check("partitioner:sym-1:a", True, False, True, 0.0, "position 105 of 130")


def test_a_delay_below_the_limit_is_caught_up() -> None:
    def lag(answers: Round, now: float) -> None:
        for decoder in decoders_of(answers, "matcher-a"):
            decoder["position"] -= 19

    assert judged(lag).status == "ok"


def test_a_partition_without_ticks_is_failed_and_its_readers_are_not_to_blame() -> None:
    def stop_time(answers: Round, now: float) -> None:
        answers.update(round_at(3.0))

    health = judged(stop_time)
    assert health.status == "failed"
    assert [check for check in unwell(health) if not check.name.startswith("clock")] == [
        Check(name, True, True, False, 10.0, "nothing was sequenced for 10.0 s: no clock ticks reach it")
        for name in ("sym-1", "sym-2", "user-1", "user-2")
    ]


def test_a_log_that_failed_is_failed_with_its_reason() -> None:
    def fill_disk(answers: Round, now: float) -> None:
        status = answers["sequencer"].status
        assert status is not None
        status["log"]["failed"] = "No space left on device (log)"

    health = judged(fill_disk, seconds=0.5)
    assert health.status == "failed"
    assert health.checks[0] == Check("sym-1", True, True, False, 0.0, "the log failed: No space left on device (log)")


def test_a_nearly_full_disk_is_degraded() -> None:
    def fill_disk(answers: Round, now: float) -> None:
        status = answers["sequencer"].status
        assert status is not None
        status["log"] |= {"free_bytes_low": True, "free_bytes": 1024}

    health = judged(fill_disk)
    assert health.status == "degraded"
    assert health.checks[0] == Check("sym-1", True, True, True, 0.0, "the disk is nearly full: 1024 bytes free")


def with_committer(settle_level: int, held_from: float, damaged: str = "") -> Health:
    """The verdict on a venue whose second committer syncs nothing more from that second on."""
    entry = CommitterEntry("/other-disk", "/run/committer-2.streams.sock", "sequencer")
    judge = HealthEvaluator(replace(monitor_config(), settle_level=settle_level, committers={"committer-2": entry}))
    health = Health("", ())
    for step in range(20):
        now = step / 2
        answers, held = round_at(now), int(10 * min(now, held_from))
        sequencer = answers["sequencer"].status
        assert sequencer is not None
        link = {"connected": True, "reason": "", "position": held, "end": int(10 * now)}
        sequencer["committers"] = {"committer-2": link}
        for partition in sequencer["partitions"]:
            partition["levels"] = partition["levels"] | {"committed:2": held}
        answers["committer-2"] = Polled({"ready": True}, "", now)
        if damaged:
            answers[damaged].status["damage"] = ["segment-00000002.log: damaged"]
        health = judge.judge(answers, now)
    return health


def test_a_committer_that_falls_behind_is_degraded_while_others_settle() -> None:
    assert (with_committer(1, 99.0).status, unwell(with_committer(1, 99.0))) == ("ok", [])
    health = with_committer(1, 4.0)
    assert health.status == "degraded"
    assert unwell(health) == [
        Check("committer-2", True, False, False, 5.5, "position 40 has not moved for 5.5 s; position 40 of 95")
    ]


def test_damage_is_failed_in_the_sequencers_log_and_degraded_in_a_copy() -> None:
    for process, status in (("sequencer", "failed"), ("committer-2", "degraded")):
        health = with_committer(1, 99.0, damaged=process)
        (check,) = unwell(health)
        assert (health.status, check.name) == (status, f"{process} log")
        assert check.reason.startswith("segment-00000002.log: damaged; restore the file")


def test_a_committer_that_settling_waits_for_is_failed() -> None:
    assert with_committer(2, 99.0).status == "ok"
    health = with_committer(2, 4.0)
    assert health.status == "failed"
    assert unwell(health)[0] == Check(
        "sym-1", True, False, False, 0.0, "nothing was settled for 5.5 s; committed:2 40 of 95"
    )


def test_a_closed_gate_is_failed() -> None:
    def close_gate(answers: Round, now: float) -> None:
        status = answers["gateway-1"].status
        assert status is not None
        status["stalled_partitions"] = ["sym-2"]

    health = judged(close_gate)
    assert health.status == "failed"
    assert unwell(health) == [Check("gateway-1", True, True, False, 0.0, "sym-2 is stalled: orders are rejected")]


def test_a_full_port_is_degraded() -> None:
    def fill_port(answers: Round, now: float) -> None:
        status = answers["gateway-1"].status
        assert status is not None
        status["full_ports"] = [9001]

    health = judged(fill_port)
    assert health.status == "degraded"
    assert [check.reason for check in unwell(health)] == [
        "port 9001 accepts no connections: raise RLIMIT_NOFILE or limits.connections"
    ]


def test_replicas_that_differ_are_failed() -> None:
    def differ(answers: Round, now: float) -> None:
        status = answers["sequencer"].status
        assert status is not None
        status["replica_differences"] = [{"partition": "sym-1", "stream": "tape", "stream_position": 7}]

    health = judged(differ)
    assert health.status == "failed"
    assert unwell(health) == [Check("sym-1", True, True, True, 0.0, "replicas differ at tape 7")]


def test_copies_with_different_states_are_failed_also_while_one_of_them_is_away() -> None:
    def differ(answers: Round, now: float) -> None:
        for process, digest in (("matcher-a", "aa"), ("matcher-b", "bb")):
            decoders_of(answers, process)[1]["digests"] = [[10, "00"], [20, "11"], [30, digest], [40, digest]]
        if now > 5:
            dies("matcher-b")(answers, now)

    health = judged(differ, seconds=1.0)
    reason = "the states of its copies differ at position 30, and were equal at 20"
    assert health.status == "failed"
    assert unwell(health) == [Check(f"matcher:sym-2:{tag}", True, True, True, 0.0, reason) for tag in ("a", "b")]
    found = {"decoder": "matcher", "partition": "sym-2", "position": 30, "equal_at": 20}
    assert health.to_json()["state_differences"] == [found]
    assert (judged(differ).status, judged(differ).to_json()["state_differences"]) == ("failed", [found])


def test_copies_of_two_versions_have_states_that_cannot_be_compared() -> None:
    def upgrade(answers: Round, now: float) -> None:
        for process, digest in (("matcher-a", "aa"), ("matcher-b", "bb")):
            decoders_of(answers, process)[0] |= {"digests": [[10, digest]], "version": digest}

    assert judged(upgrade).status == "ok"


def audited(spoil: Callable[[dict[str, Any]], None]) -> Health:
    """The verdict on the demo with an auditor of sym-1, ten seconds after something befell that."""
    config = monitor_config()
    assert config.monitor is not None
    monitor = replace(
        config.monitor,
        processes=(*config.monitor.processes, "auditor-1"),
        decoder_roles={**config.monitor.decoder_roles, "auditor-1": ("auditor:sym-1",)},
    )
    judge = HealthEvaluator(replace(config, monitor=monitor))
    for step in range(27):
        now = step / 2
        fact = decoder_status(Role.parse("auditor:sym-1"), int(10 * now)) | {"difference": None}
        if now > 3:
            spoil(fact)
        status = {"ready": True, "decoders": [fact]} if fact else None
        health = judge.judge(round_at(now) | {"auditor-1": Polled(status, "does not run", now)}, now)
    return health


def test_an_auditor_that_found_a_difference_is_failed_and_one_that_is_gone_stops_no_trading() -> None:
    place = "sym-1 position 16: tape[1] differs from sym-1"
    health = audited(lambda fact: fact.update(difference=place, position=16))
    reason = f"{place}; position 16 has not moved for 9.5 s; position 16 of 130"
    assert (health.status, unwell(health)) == ("failed", [Check("auditor:sym-1", True, False, False, 9.5, reason)])
    health = audited(lambda fact: fact.clear())
    gone = Check("auditor:sym-1", False, False, False, 10.0, "auditor-1 does not run")
    assert (health.status, unwell(health)) == ("degraded", [gone])


def test_a_process_cut_off_from_the_sequencer_is_not_connected() -> None:
    def cut_off(answers: Round, now: float) -> None:
        status = answers["gateway-1"].status
        assert status is not None
        status["sequencers"] = {"sequencer": {"connected": False, "reason": "connection lost"}}

    health = judged(cut_off)
    assert health.status == "failed"
    assert unwell(health) == [
        Check("gateway-1", False, False, False, 10.0, "not connected to sequencer: connection lost")
    ]


def test_a_process_given_up_says_so() -> None:
    def give_up(answers: Round, now: float) -> None:
        dies("clock-a")(answers, now)
        process = {"name": "clock-a", "pid": None, "state": "failed", "deaths": 5, "last_death": "exit code 1"}
        answers[NODE] = Polled({"processes": [process]}, "", now)

    health = judged(give_up)
    assert health.status == "degraded"
    assert {check.reason for check in unwell(health)} == {"clock-a is failed: exit code 1"}


def test_a_restarted_decoder_is_well_again_when_it_has_caught_up() -> None:
    judge = HealthEvaluator(monitor_config())
    statuses = []
    for step in range(40):
        now = step / 2
        answers = round_at(now)
        if 5 <= now < 10:
            dies("matcher-b")(answers, now)
        elif 10 <= now < 12:
            for decoder in decoders_of(answers, "matcher-b"):
                decoder["position"] = int((now - 10) * 60)  # replays from position 0
        statuses.append(judge.judge(answers, now).status)
    assert statuses[:10] == ["ok"] * 10
    assert statuses[10:20] == ["degraded"] * 10
    assert statuses[-10:] == ["ok"] * 10


def test_a_partition_that_is_gained_has_time_to_begin_and_then_counts_like_all_others() -> None:
    config = monitor_config()
    before = replace(config, partitions=config.partitions[1:])
    judge = HealthEvaluator(before)
    for now, has_begun, status in (
        (3.0, True, "ok"), (3.5, False, "degraded"), (33.0, False, "degraded"), (33.5, False, "failed"),
        (34.0, True, "ok"), (34.5, False, "failed"),
    ):  # fmt: skip
        if now == 3.5:
            judge.expect(config)
        answers = round_at(now)
        if not has_begun:
            for process in ("matcher-a", "matcher-b"):
                del decoders_of(answers, process)[0]
        assert (now, judge.judge(answers, now).status) == (now, status)


def test_a_user_partition_without_participants_has_no_ticks_to_wait_for() -> None:
    config = monitor_config()
    assert config.monitor is not None
    for without, status in (((), "failed"), (("user-2",), "ok")):
        judge = HealthEvaluator(replace(config, monitor=replace(config.monitor, without_participants=without)))
        for now in (3.0, 6.0, 9.0):
            answers = round_at(now)
            told = answers["sequencer"].status
            assert told is not None
            for partition in told["partitions"]:
                if partition["name"] == "user-2":
                    partition["levels"] = {"sequenced": 1, "committed:1": 1}
            gateway = answers["gateway-1"].status
            assert gateway is not None
            gateway["user_partitions"]["user-2"] = {"position": 1}
            health = judge.judge(answers, now)
        assert health.status == status


def test_rounds_are_judged_by_the_monotonic_clock_alone() -> None:
    """The wall clock of no process is read: stepping every wall time by an hour changes nothing."""
    judge = HealthEvaluator(monitor_config())
    for step in range(20):
        answers = round_at(step / 2)
        if step > 10:
            for name, polled in answers.items():
                if polled.status is not None:
                    answers[name] = replace(polled, status=polled.status | {"now": -3_600_000_000_000})
        assert judge.judge(answers, step / 2).status == "ok"
