"""A few seconds of fuzzing. `make fuzz` runs any number of frames."""

import contextlib
from random import Random

import pytest
from structlog.testing import capture_logs

from gateway.fix.dictionary.tags import Version
from tests.fuzzing.frames import Member
from tests.fuzzing.trial import run_trial, shrink
from tests.kit.fix_client import numbers, utc_now, values
from tests.kit.in_process_venue import venue


@pytest.mark.long
def test_every_fuzzed_frame_has_a_defined_result() -> None:
    found = set()
    for seed in range(20):
        outcome = run_trial(seed)
        assert not outcome.failure, str(shrink(outcome))
        found |= set(outcome.results)
    assert found == {"read", "rejected", "closed", "pending", "ignored"}


def test_seed_determines_frames() -> None:
    assert run_trial(7).frames == run_trial(7).frames


@pytest.mark.long
async def test_fuzzed_connection_does_not_affect_another_session() -> None:
    random, member = Random(0), Member(Version.FIX_4_4, "ACME-1", "ORDINAL", "ALFA")
    reports = []
    with capture_logs() as logged:
        async with venue() as running:
            bolt = await running.logged_on("BOLT-1")
            for _ in range(20):
                acme = await running.logged_on("ACME-1")
                for number in range(2, 7):
                    with contextlib.suppress(OSError):  # the venue may have closed it by now
                        await acme.send(member.random_frame(random, number, utc_now()))
                    await bolt.order(f"B{len(reports)}", "buy 10 GAMA 7")
                    reports += await bolt.frames(1)
                acme.close()
                await running.released("ACME-1")
    assert [entry for entry in logged if entry["event"] == "connection aborted after an internal error"] == []
    assert numbers(reports) == list(range(2, 102))
    assert values(reports, 11) == [f"B{number}" for number in range(100)]
    assert set(values(reports, 150)) == {"0"}
