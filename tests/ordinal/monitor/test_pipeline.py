"""The pipeline document: stages, rates and events."""

from datetime import UTC, datetime
from pathlib import Path

import msgspec
from msgspec.structs import replace

from exchange.hosting.polling import NOT_POLLED, PollResult
from exchange.hosting.process_config import ProcessConfig
from exchange.hosting.status_client import NODE
from exchange.runtime.times import DAY_NS
from exchange.telemetry.status import Check, ChildStatus, Health, KillSwitchStatus, NodeStatus, ProcessState
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import plan_processes
from ordinal.monitor.health import HealthEvaluator
from ordinal.monitor.pipeline import Component, Pipeline, PipelineObserver
from tests.kit.configs import CLEARING_DEMO, LEDGER, PROJECTIONS, write_demo
from tests.ordinal.monitor.demo_status import ACME_SESSION, monitor_config, round_at, sequencer_status

DOWN = PollResult(None, "is not running", 0.0)


class Rounds:
    """Feeds rounds of polls, one second apart, to the health evaluator and the observer."""

    def __init__(self, config: ProcessConfig) -> None:
        self.config, self.evaluator, self.observer = config, HealthEvaluator(config), PipelineObserver(config)
        self.second = 0

    def observe(self, polled: dict[str, PollResult]) -> Pipeline:
        health = self.evaluator.assess(polled, self.second).summarize()
        now = datetime.fromtimestamp(self.second, UTC)
        return self.observer.observe(polled, health, now)

    def advance(self, changes: dict[str, PollResult | dict[str, object]] | None = None) -> Pipeline:
        """Observe the idle demo, with the given poll results or status fields by process."""
        self.second += 1
        polled = round_at(self.second)
        for name, result in polled.items():
            change = (changes or {}).get(name, {})
            if isinstance(change, PollResult):
                polled[name] = change
            elif result.status is not None:
                polled[name] = PollResult(replace(result.status, now=self.second * 10**9, **change), "", self.second)
        return self.observe(polled)


def components(pipeline: Pipeline, stage_id: str) -> dict[str, Component]:
    [stage] = (stage for stage in pipeline.stages if stage.id == stage_id)
    return {component.name: component for component in stage.components}


def messages(pipeline: Pipeline) -> list[str]:
    return [event.message for event in reversed(pipeline.events)]


def links_while_down(config_file: Path) -> dict[str, tuple[list[str], list[str]]]:
    (config,) = (each for each in plan_processes(load_venue(config_file), Path("/nowhere")).values() if each.monitor)
    pipeline = Rounds(config).observe(dict.fromkeys((*config.monitor.roles, NODE), NOT_POLLED))
    assert {component.state for stage in pipeline.stages for component in stage.components} == {"down"}
    return {stage.id: (stage.inputs, stage.outputs) for stage in pipeline.stages}


def test_stages_of_the_demo() -> None:
    assert links_while_down(CLEARING_DEMO) == {
        "gateway": ([], ["symbol"]),
        "symbol": ([], []),
        "user": ([], []),
        "clearing": ([], []),
        "clock:symbol": ([], ["symbol"]),
        "matcher:symbol": (["symbol"], ["symbol"]),
        "partitioner:symbol": (["symbol"], ["user"]),
        "marketdata:symbol": (["symbol"], ["symbol"]),
        "clearer:symbol": (["symbol"], ["clearing"]),
        "clock:clearing": ([], ["clearing"]),
        "transactor:clearing": (["clearing"], ["clearing"]),
        "risk:clearing": (["clearing"], ["symbol"]),
        "reports": (["user"], []),
        "ledger": (["clearing"], ["clearing"]),
        "log": ([], []),
    }


def test_a_ledger_without_a_market_has_only_its_own_stages() -> None:
    assert set(links_while_down(LEDGER)) == {"clearing", "clock:clearing", "transactor:clearing", "ledger", "log"}


def test_projections_and_auditors_are_stages(tmp_path: Path) -> None:
    others = '[process.auditor]\nruns = ["auditor:sym-1"]\n[process.extra]\nruns = ["committer"]\ndirectory = "x"\n'
    links = links_while_down(write_demo(tmp_path, append=PROJECTIONS + others))
    assert links["projection.trades:symbol"] == (["symbol"], ["user"])
    assert links["auditor:symbol"] == (["symbol"], [])


def test_rates_need_two_polls_and_survive_a_sequence_number_reset() -> None:
    rounds = Rounds(monitor_config())

    def advance(next_in: int) -> Pipeline:
        session = replace(ACME_SESSION, connected=True, next_in=next_in, next_out=1, in_flight=3)
        return rounds.advance({"gateway-1": {"sessions": [session]}})

    assert components(advance(100), "symbol")["sym-1"].rate is None
    pipeline = advance(125)
    assert components(pipeline, "matcher:symbol")["matcher:sym-1:a"] == Component(
        "matcher:sym-1:a", process="matcher-a", partition="sym-1", tag="a", state="ok", reason="", rate=10.0, lag=0
    )
    gateway = components(pipeline, "gateway")["gateway-1"]
    assert (gateway.rate, gateway.lag) == (25.0, 3)
    assert b"ACME" not in msgspec.json.encode(pipeline)
    assert [components(advance(number), "gateway")["gateway-1"].rate for number in (2, 9)] == [0, 7]


def test_a_restart_between_two_polls_is_an_event() -> None:
    def node(deaths: int) -> PollResult:
        child = ChildStatus(
            "matcher-a",
            pid=7,
            state=ProcessState.RUNNING,
            deaths=deaths,
            last_death="signal SIGKILL" if deaths else None,
        )
        return PollResult(NodeStatus([child], ready=True), "", 0.0)

    rounds = Rounds(monitor_config())
    for deaths in (0, 1, 1):
        pipeline = rounds.advance({NODE: node(deaths)})
    assert messages(pipeline) == [
        "health is ok",
        "matcher-a exited with signal SIGKILL; processing continues in matcher-b",
        "matcher-a is running again",
    ]


def test_without_a_supervisor_a_new_start_time_is_a_restart() -> None:
    rounds = Rounds(monitor_config())
    rounds.advance()
    pipeline = rounds.advance({"matcher-a": DOWN})
    assert [it.state for it in components(pipeline, "matcher:symbol").values()] == ["down", "down", "ok", "ok"]
    assert pipeline.problems["matcher:sym-1:a"] == "matcher-a is not running"
    pipeline = rounds.advance({"matcher-a": {"started": 5}})
    assert messages(pipeline)[1:] == [
        "matcher-a does not respond; processing continues in matcher-b",
        "health is degraded",
        "matcher-a is running again",
        "health is ok",
    ]
    assert {row.name: row.restarts for row in pipeline.processes if row.restarts} == {"matcher-a": 1}


def test_partitions_that_reject_every_order_are_listed_with_the_reason() -> None:
    def kill(scope: str) -> dict[str, dict[str, object]]:
        switches = [KillSwitchStatus(scope, name="", partition="sym-1", who="user:ada", why="drill")]
        return {name: {"kill_switches": switches} for name in ("matcher-a", "matcher-b")}

    def step_clock(days: int) -> dict[str, dict[str, object]]:
        times = {"venue_time": 100 * DAY_NS, "system_time": (100 + days) * DAY_NS}
        return {"sequencer": {"partitions": [replace(it, **times) for it in sequencer_status(10).partitions]}}

    rounds = Rounds(monitor_config())
    stall = {name: {"stalled_partitions": ["sym-1"]} for name in round_at(0) if name.startswith("gateway")}
    assert rounds.advance(kill("participant") | step_clock(-8)).stopped == {}
    assert rounds.advance(kill("venue")).stopped == {"sym-1": "kill_switch"}
    assert rounds.advance(kill("venue") | step_clock(8)).stopped["sym-1"] == "clock_not_accepted"
    assert rounds.advance(kill("venue") | stall).stopped == {"sym-1": "stalled"}
    assert rounds.advance(stall | {"gateway-2": {"user_partitions": {}}}).stopped == {"sym-1": "stalled"}
    in_safe_mode = Health(
        "degraded",
        (
            *rounds.evaluator.assess(round_at(5), 5).summarize().checks,
            Check("safe mode", connected=True, caught_up=True, current=False, age_s=0, reason="on"),
        ),
    )
    assert rounds.observer.observe(round_at(5), in_safe_mode, datetime.now(UTC)).stopped["sym-1"] == "safe_mode"
