"""A hundred runs of the whole venue, each of which breaks something else; `make test-long` has more."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.simulation.mutations import MUTATIONS
from tests.simulation.simulation import simulate
from tests.soak import soak_after

SEEDS = 100
LONG_SEEDS = 400
SOAK_SEEDS = 2_000
ROOT = Path(__file__).parents[2]


def simulated(*options: str, hash_seed: str = "0") -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "tests.simulation", *options],
        cwd=ROOT, capture_output=True, text=True, check=False, env=os.environ | {"PYTHONHASHSEED": hash_seed},
    )  # fmt: skip


@pytest.mark.parametrize(
    "seeds", [SEEDS, pytest.param(LONG_SEEDS, marks=pytest.mark.long), pytest.param(SOAK_SEEDS, marks=pytest.mark.soak)]
)
def test_whatever_breaks_no_rule_is_broken_and_everybody_is_answered(seeds: int) -> None:
    run = simulated("--seeds", str(seeds))
    assert run.returncode == 0, run.stdout + run.stderr


def test_a_seed_is_one_run_whatever_the_hashes() -> None:
    """Else a failure could not be run again."""
    first, second = (simulated("--seeds", "4", "--start", "7", hash_seed=seed) for seed in ("1", "2"))
    assert first.stdout == second.stdout
    assert first.returncode == 0, first.stdout + first.stderr


@pytest.mark.long
@pytest.mark.parametrize("name", soak_after(2, MUTATIONS))
def test_a_rule_that_is_broken_on_purpose_is_noticed(name: str) -> None:
    for seed in range(1_000):  # the rarest is noticed in one of a hundred
        if simulate(seed, name).failure is not None:
            return
    pytest.fail(f"nobody has noticed: {MUTATIONS[name].__doc__}")
