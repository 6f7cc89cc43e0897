"""A short run of the overload benchmark: a busy venue answers every order once, and drops nobody."""

from pathlib import Path

import pytest

from bench.options import Options
from bench.overload.scenarios import Scenario, plan_scenario, run_scenario
from bench.overload.trial import Figures, Trial

UNHARMED = {
    "Dropped members": "0",
    "Bystander dropped": "no",
    "Drop copy dropped": "no",
    "Gate closed, times": "0",
    "Restarts": "0",
}
OPEN = UNHARMED | {
    "Resting orders": "3,000",
    "Fills in the matcher": "3,000",
    "Fills on order entry": "3,000",
    "Fills on the drop copy": "3,000",
}
BURST = UNHARMED | {"Accepted": "30,000", "Rejected": "0", "Unanswered": "0", "Answered twice": "0", "Audit": "clean"}


@pytest.mark.long
@pytest.mark.soak
def test_an_open_and_a_burst_of_all_members_lose_nothing(tmp_path: Path) -> None:
    opened: Figures = {}

    async def run_both(trial: Trial) -> Figures:  # on one venue, because a start takes as long as either
        opened.update(await plan_scenario("open", Options(scale=20 / 2_000)).run(trial) | trial.describe_venue())
        return await plan_scenario("burst", Options(scale=200 / 1_500)).run(trial)

    burst = run_scenario(Scenario("Both", run_both), tmp_path / "venue")
    assert {label: opened[label] for label in OPEN} == OPEN
    assert {label: burst[label] for label in BURST} == BURST
    assert None not in (burst["First order, median, s"], burst["Withdrawal, median, s"])
