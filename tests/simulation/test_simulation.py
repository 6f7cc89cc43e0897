"""Simulate the whole venue with one seed. `make test-long` and `make soak` run many more, in every layout."""

import os
import re
import subprocess
import sys
from itertools import product
from pathlib import Path

import pytest

from exchange.decoding.runner import Runner
from gateway.run_gateway import Gateway
from tests.kit.configs import ALL_LAYOUTS, SEPARATE
from tests.simulation.clearing_mutations import EXPECTED_FAILURES
from tests.simulation.faults import KINDS
from tests.simulation.hosting import hosted
from tests.simulation.mutations import EXPOSING_FAULTS, MUTATIONS
from tests.simulation.simulation import captured_log, deferred_gc, simulate
from tests.simulation.venue import SimulatedVenue
from tests.simulation.world import MILLISECOND, SECOND, World
from tests.soak import soak_except

BATCH_SEEDS = 40
BATCH_STARTS = range(1, 600, BATCH_SEEDS)
SOAK_SEEDS, PART_SEEDS = 2_000, 250
CI_MUTATIONS = (
    ("fencing_tokens_lost", SEPARATE),
    ("maker_fee_for_buyer", "single"),
    ("no_credit_check", "single"),
    ("no_recall", "single"),
    ("ended_orders_counted", SEPARATE),
)
"""Each is detected within a few seeds. The others run in `make soak`."""
IN_MEMORY_MUTATIONS = (
    "maker_fee_for_buyer", "no_credit_check", "no_recall", "live_partitioner", "durable_before_sync",
    "sequenced_twice",
)  # fmt: skip
"""These also run in one process. Many others need a process that outlives the sequencer."""
LEDGER_OPERATIONS = (
    "Deposit", "Withdrawal", "Transfer", "PlaceHold", "PostHold", "ReleaseHold", "ExpireHold", "Chain", "Reversal",
    "CallFunction", "RemoveFunction", "TradeExecuted", "TradeBusted", "TradeCorrected", "AdjustBudgets",
    "BudgetRequested", "BudgetReturned", "BudgetsClosed", "FreezeAccount", "SettleContract", "ConvertPositions",
    "Forced", "BlockAccount",
)  # fmt: skip
EVENTS = (
    "in OPENING_AUCTION", "in REOPENING_AUCTION", "in CLOSING_AUCTION", "in VOLATILITY_AUCTION", "OrderTriggered",
    "OrderExpired", "fee", "rebate", "fraction of a minor unit", "order accepted after parking", "checked fill",
    "checked market buy", "cancel for INSUFFICIENT_CREDIT", "reject for INSUFFICIENT_CREDIT",
    "reject for ACCOUNT_FROZEN", "reject for CONTRACT_ASSET", "withdrawal after a recall", "revocation for a freeze",
    "revocation of lost funds", "amendment before a settlement", "amendment after a settlement",
    "collusive trade", "collusive auction trade", "colluder's withdrawal paid after a recall",
    "colluder's withdrawal refused after a recall", "reject for ACCOUNT_OVERDRAWN", "alert for Forced",
    "collateralized fill on the book", "collateralized fill in an auction", "collateralized market order",
    "collateralized replace", "collateralized amendment", "collateralized payout", "fill that releases collateral",
    "reject for POSITION_LIMIT", "reject for PRICE_ABOVE_MAXIMUM", "reject for CREDIT_CHECK_REQUIRED",
    "reject for CONTRACT_CLOSED", "announced result", "reject for SAFE_MODE", "timed payment", "held payment",
    "postponed payment", "replaced result", "withdrawn result", "payment after a kill switch",
    "cancel for a refused replace",
)  # fmt: skip
RARE_EVENTS = (
    "OrderRestricted",
    "OrderRetreated",
    "self-trade prevented in an auction",
    "order restricted for a state or a limit",
    "post-only order in an auction",
    "checked stop buy",
    "collateralized stop",
    "alert for ParticipantSet",
    "alert for TradeBusted",
    "crash during a settlement",
    "deposit into a frozen account",
    "close-out fill in a contract",
    "close-out fill in an asset",
    "stale close-out",
    "cancel for a new description",
)
"""CI, and one part of the soak, could miss these by chance."""
ROOT = Path(__file__).parents[2]


def run_simulator(*options: str, hash_seed: str = "0") -> subprocess.CompletedProcess[str]:
    """Run the simulator, at a low priority because it would take all CPUs from the venues of other tests."""
    return subprocess.run(
        ["nice", sys.executable, "-m", "tests.simulation", *options],
        cwd=ROOT, capture_output=True, text=True, check=False, env=os.environ | {"PYTHONHASHSEED": hash_seed},
    )  # fmt: skip


def run_seeds(options: str) -> str:
    """Run seeds that must all pass, and return the simulator's summary."""
    run = run_simulator(*options.split())
    assert run.returncode == 0, run.stdout + run.stderr
    return run.stdout


def list_unreached(summary: str, events: tuple[str, ...]) -> list[str]:
    return [name for name in (*LEDGER_OPERATIONS, *events) if name not in summary]


def assert_reached(summary: str, events: tuple[str, ...]) -> None:
    assert list_unreached(summary, events) == [], "no seed reached these events, or the ledger never accepted them"


def test_invariants_hold_under_faults() -> None:
    assert "1 seeds from 0: 0 failed" in run_seeds("--seeds 1")


@pytest.mark.long
def test_invariants_hold_in_seeds_that_reach_every_event() -> None:
    """Any change of scheduling changes what a seed reaches, so a fixed number of seeds would sometimes be too few."""
    summary = ""
    for start in BATCH_STARTS:
        summary += run_seeds(f"--seeds {BATCH_SEEDS} --start {start}")
        if not list_unreached(summary, EVENTS):
            break
    assert_reached(summary, EVENTS)


@pytest.fixture(scope="module")
def summaries() -> dict[str, list[str]]:
    """The summaries of the parts that have run, by layout."""
    return {layout: [] for layout in ALL_LAYOUTS}


@pytest.mark.soak
@pytest.mark.parametrize(("layout", "start"), list(product(ALL_LAYOUTS, range(0, SOAK_SEEDS, PART_SEEDS))))
def test_invariants_hold_in_each_layout(layout: str, start: int, summaries: dict[str, list[str]]) -> None:
    """Each part must reach the common events, and a layout's parts together the rare ones."""
    parts = summaries[layout]
    parts.append(run_seeds(f"--seeds {PART_SEEDS} --start {start} --layout {layout}"))
    assert_reached(parts[-1], EVENTS)
    if len(parts) * PART_SEEDS == SOAK_SEEDS:
        assert_reached("".join(parts), RARE_EVENTS)


@pytest.mark.long
def test_run_is_independent_of_hash_seed() -> None:
    """Failures must be reproducible from the seed alone."""
    first, second = (run_simulator("--seeds", "2", "--start", "7", hash_seed=seed) for seed in ("1", "2"))
    assert first.stdout == second.stdout
    assert first.returncode == 0, first.stdout + first.stderr


@pytest.mark.parametrize(("owner", "method"), [(Runner, "to_publish"), (Gateway, "announce_resets")])
def test_exception_that_the_host_survives_fails_the_run(
    owner: type, method: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def crash(*_: object) -> None:
        raise RuntimeError("fault")

    monkeypatch.setattr(owner, method, crash)
    assert re.fullmatch(r"ProcessCrashError: \S+: RuntimeError\('fault'\)", simulate(1, layout="single").failure or "")


def survives_failed_sync(layout: str, duration_ns: int) -> bool:
    """Return whether the sequencer's process is still running some time after a sync has failed."""
    world = World(1)
    with hosted(world), captured_log(world, []):
        venue = SimulatedVenue(world, layout)
        venue.open()
        world.run(SECOND // 2)
        process = venue.processes[venue.sequencer]
        venue.machine(venue.sequencer).storage.failing_syncs = 1
        world.run(world.now + duration_ns)
        return process.alive


def test_shared_process_exits_without_delay_when_its_log_fails() -> None:
    with deferred_gc():
        assert not survives_failed_sync("single", 200 * MILLISECOND)


@pytest.mark.parametrize("name", MUTATIONS)
def test_mutation_patches_existing_attributes(name: str) -> None:
    """Most mutations run only in `make soak`, so a rename in the product could break one unnoticed."""
    replacements = list(MUTATIONS[name](World(0)))
    assert replacements
    assert [(owner, attribute) for owner, attribute, _ in replacements if not hasattr(owner, attribute)] == []


def test_exposing_faults_name_existing_mutations_and_faults() -> None:
    assert EXPOSING_FAULTS.keys() <= MUTATIONS.keys()
    assert {fault for faults in EXPOSING_FAULTS.values() for fault in faults} <= KINDS.keys()


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "layout"),
    soak_except(CI_MUTATIONS, (*product(MUTATIONS, [SEPARATE]), *product(IN_MEMORY_MUTATIONS, ["single"]))),
)
def test_mutation_is_detected(name: str, layout: str) -> None:
    for seed in range(1_000):  # the hardest to detect fails about one seed in 100
        result = simulate(seed, name, layout=layout)
        if result.failure is None:
            continue
        # A decoder's exception is only logged. The seed then fails for lack of progress, which proves nothing.
        for text in (result.failure, *result.log):
            is_stale = any(error in text for error in ("AttributeError", "NameError", "TypeError"))
            assert not is_stale, f"the mutation no longer fits the product code: {text}"
        if EXPECTED_FAILURES.get(name, "") in result.failure:
            return
    pytest.fail(f"mutation not detected: {MUTATIONS[name].__doc__}")
