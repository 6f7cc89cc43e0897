"""Simulate the whole venue with 50 seeds, which take the layouts in turn. `make test-long` and `make soak` run more."""

import os
import re
import subprocess
import sys
from itertools import product
from pathlib import Path

import pytest

from ordinal.exchange.decoding.runner import Runner
from ordinal.gateway.run_gateway import Gateway
from tests.kit.configs import ALL_LAYOUTS, SEPARATE
from tests.simulation.clearing_mutations import EXPECTED_FAILURES
from tests.simulation.faults import KINDS
from tests.simulation.hosting import hosted
from tests.simulation.mutations import EXPOSING_FAULTS, MUTATIONS
from tests.simulation.simulation import captured_log, deferred_gc, simulate
from tests.simulation.venue import SimulatedVenue
from tests.simulation.world import MILLISECOND, SECOND, World
from tests.soak import soak_except

SEEDS = 50
LONG_SEEDS = 200
SOAK_SEEDS = 2_000
CI_MUTATIONS = (
    ("fencing_tokens_lost", SEPARATE),
    ("answer_before_commit", SEPARATE),
    ("maker_fee_for_buyer", "single"),
    ("no_credit_check", "single"),
    ("no_recall", "single"),
)
"""Each is detected within a few seeds. The others run in `make soak`."""
IN_MEMORY_MUTATIONS = (
    "maker_fee_for_buyer", "no_credit_check", "no_recall", "live_partitioner", "unsynced_settled",
    "sequenced_twice",
)  # fmt: skip
"""These also run in one process. Many others need a process that outlives the sequencer."""
LEDGER_OPERATIONS = (
    "Deposit", "Withdrawal", "Transfer", "PlaceHold", "PostHold", "ReleaseHold", "ExpireHold", "Chain", "Reversal",
    "CallFunction", "RemoveFunction", "TradeExecuted", "TradeBusted", "TradeCorrected", "AdjustBudgets",
    "BudgetRequested", "BudgetReturned", "BudgetsClosed", "FreezeAccount", "SettleContract", "ConvertPositions",
)  # fmt: skip
EVENTS = (
    "in OPENING_AUCTION", "in REOPENING_AUCTION", "in CLOSING_AUCTION", "in VOLATILITY_AUCTION", "OrderTriggered",
    "OrderExpired", "fee", "rebate", "fraction of a minor unit", "order accepted after parking", "checked fill",
    "checked market buy", "cancel for INSUFFICIENT_CREDIT", "reject for INSUFFICIENT_CREDIT",
    "reject for ACCOUNT_FROZEN", "reject for CONTRACT_ASSET", "withdrawal after a recall", "revocation for a freeze",
    "revocation of lost funds", "amendment before a settlement", "amendment after a settlement",
)  # fmt: skip
RARE_EVENTS = ("checked stop buy", "alert for ParticipantSet", "alert for TradeBusted", "crash during a settlement")
"""The shortest run could miss these by chance."""
ROOT = Path(__file__).parents[2]


def run_simulator(*options: str, hash_seed: str = "0") -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "tests.simulation", *options],
        cwd=ROOT, capture_output=True, text=True, check=False, env=os.environ | {"PYTHONHASHSEED": hash_seed},
    )  # fmt: skip


@pytest.mark.parametrize(
    "options",
    [
        f"--seeds {SEEDS}",
        pytest.param(f"--seeds {LONG_SEEDS} --start {SEEDS}", marks=pytest.mark.long),
        *(pytest.param(f"--seeds {SOAK_SEEDS} --layout {layout}", marks=pytest.mark.soak) for layout in ALL_LAYOUTS),
    ],
)
def test_invariants_hold_under_faults(options: str) -> None:
    run = run_simulator(*options.split())
    assert run.returncode == 0, run.stdout + run.stderr
    assert [name for name in LEDGER_OPERATIONS if name not in run.stdout] == [], "the ledger never accepted these"
    events = EVENTS if options == f"--seeds {SEEDS}" else EVENTS + RARE_EVENTS
    assert [name for name in events if name not in run.stdout] == [], "no seed reached these"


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
        failure = simulate(seed, name, layout=layout).failure
        if failure is not None:
            stale = [error for error in ("AttributeError", "NameError", "TypeError") if error in failure]
            assert not stale, f"the mutation no longer fits the product code: {failure}"
            if EXPECTED_FAILURES.get(name, "") in failure:
                return
    pytest.fail(f"mutation not detected: {MUTATIONS[name].__doc__}")
