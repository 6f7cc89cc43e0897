"""The `auditor` role verifies published records while the venue runs, and reports its progress."""

from collections.abc import Iterator
from typing import Any

import pytest

from tests.kit.configs import write_demo
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.long

AUDITED = ("sym-1", "sym-2", "user-1", "user-2")


@pytest.fixture(scope="module")
def venue(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningVenue]:
    scratch = tmp_path_factory.mktemp("audited")
    roles = ", ".join(f'"auditor:{partition}"' for partition in AUDITED)
    config = write_demo(scratch, append=f"\n[process.auditor-1]\nruns = [{roles}]\n\n[limits]\ncheckpoint_s = 2\n")
    with running_venue(scratch / "data", config) as running:
        yield running


def status(venue: RunningVenue) -> Any:
    return venue.report("status")


def proved(venue: RunningVenue) -> dict[str, int]:
    """Return the auditor's position in each partition."""
    return {entry["partition"]: entry["position"] for entry in status(venue)["decoders"] if entry["name"] == "auditor"}


def test_auditor_catches_up_after_it_or_the_sequencer_is_killed(venue: RunningVenue) -> None:
    for name in ("auditor-1", "sequencer"):
        ends = {entry["name"]: entry["levels"]["sequenced"] for entry in status(venue)["partitions"]}
        venue.kill(name)
        wait_until(lambda: proved(venue), lambda it: it and all(it[name] > ends[name] for name in AUDITED))  # noqa: B023
    venue.wait_until_healthy()
    checks = venue.health()["checks"]
    assert [check["name"] for check in checks if check["name"].startswith("auditor")] == [
        f"auditor:{partition}" for partition in AUDITED
    ]


def test_audit_from_checkpoint_warns_that_it_is_partial(venue: RunningVenue) -> None:
    arguments = ("audit", str(venue.config), "sym-1", "--data", str(venue.data))
    whole, quick = ordinal(*arguments), ordinal(*arguments, "--from-checkpoint")
    assert (whole.returncode, quick.returncode, whole.stderr + quick.stderr) == (0, 0, "")
    warning = " since the latest checkpoints; earlier records were not checked"
    assert [warning in done.stdout for done in (whole, quick)] == [False, True]
