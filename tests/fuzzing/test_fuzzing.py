"""The one invariant, in a few seconds; `make fuzz` has as many frames as one likes."""

import contextlib
from random import Random

from structlog.testing import capture_logs

from gateway.fix.dictionary.version import Version
from tests.fuzzing.frames import Member
from tests.fuzzing.trial import play, smallest
from tests.gateway.fix_client import numbers, utc_now, values
from tests.gateway.in_process_venue import on_uvloop, venue


def test_whatever_a_member_sends_is_read_or_rejected_or_closes_by_rule() -> None:
    found = set()
    for seed in range(20):
        outcome = play(seed)
        assert not outcome.failure, str(smallest(outcome))
        found |= set(outcome.fates)
    assert found == {"read", "rejected", "closed", "awaits more", "passed over"}


def test_a_seed_has_the_same_frames_each_time() -> None:
    assert play(7).frames == play(7).frames


@on_uvloop
async def test_a_connection_that_keeps_to_no_rule_is_nothing_to_the_one_beside_it() -> None:
    random, member = Random(0), Member(Version.FIX_4_4, "ACME-1", "ORDINAL", "ALFA")
    reports = []
    with capture_logs() as logged:
        async with venue() as running:
            bolt = await running.logged_on("BOLT-1")
            for _ in range(20):
                acme = await running.logged_on("ACME-1")
                for number in range(2, 7):
                    with contextlib.suppress(OSError):  # the venue may have closed it by now
                        await acme.send(member.anything(random, number, utc_now()))
                    await bolt.order(f"B{len(reports)}", "buy 10 GAMA 7")
                    reports += await bolt.frames(1)
                acme.close()
                await running.released("ACME-1")
    assert [entry for entry in logged if entry["event"] == "connection work failed"] == []
    assert numbers(reports) == list(range(2, 102))
    assert values(reports, 11) == [f"B{number}" for number in range(100)]
    assert set(values(reports, 150)) == {"0"}
