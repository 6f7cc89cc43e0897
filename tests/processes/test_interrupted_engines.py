"""Real engines with the guide's settings lose no report in any interruption, and get none twice in an orderly one."""

from itertools import product
from pathlib import Path
from random import Random
from typing import Any

import pytest

from gateway.fix.dictionary.tags import Version
from tests.kit.quickfix_binding import needs_quickfix
from tests.kit.waiting import POLL_S, until
from tests.processes.interruptions import INTERRUPTIONS, ORDERLY_ENDS, Moment, Trial, open_trial
from tests.processes.quickfix_member import Command
from tests.soak import soak_after

pytestmark = [pytest.mark.long, needs_quickfix]

RESETTING = "ResetOnLogon=Y\n"
SETUPS: dict[str, dict[str, Any]] = {
    "quickfix": {},
    "narrow": {"bits_per_s": 250_000},
    "resetting-narrow": {"extra_settings": RESETTING, "bits_per_s": 250_000},
    "jspurefix": {"uses_jspurefix": True},
    "jspurefix-narrow": {"uses_jspurefix": True, "bits_per_s": 250_000},
}
CI_RUNS = [("quickfix", 2158, 6), ("jspurefix-narrow", 1, 2)]
"""The first seed begins with a stop during a resend, and has five other kinds of interruption."""
SOAK_RUNS = [
    pytest.param(setup, seed, 100, marks=pytest.mark.soak) for seed, setup in enumerate((*SETUPS, "quickfix"), start=1)
]


@pytest.mark.parametrize(("setup", "seed", "count"), [*CI_RUNS, *SOAK_RUNS])
async def test_random_interruptions_lose_no_report(scratch: Path, setup: str, seed: int, count: int) -> None:
    """The seed selects QuickFIX's FIX version and the order of the cases. A run of 100 has each case once."""
    random, versions = Random(seed), list(Version)
    async with open_trial(scratch, versions[seed % len(versions)], **SETUPS[setup]) as trial:
        cases = list(product((trial.order_entry, trial.drop_copy), Moment, INTERRUPTIONS))
        for number, (engine, moment, interrupt) in enumerate(random.sample(cases, count), start=1):
            print(f"--- {number}: {interrupt.__name__} of {engine.name} at {moment.name}")
            await trial.reach(engine, moment, fills=random.randrange(1, 60))
            await interrupt(trial, engine)
            trial.resume()
            while random.random() < 0.25:
                following = random.choice(INTERRUPTIONS)
                print(f"--- and {following.__name__}")
                await following(trial, engine)
                trial.resume()
            if number % 5 == 2:
                end = random.choice(ORDERLY_ENDS)
                print(f"--- orderly {end.__name__}")
                await trial.check_orderly_end(engine, end, fills=random.randrange(1, 60))
        await trial.check()


@pytest.mark.parametrize("setup", soak_after(1, ["resetting-narrow", "quickfix", "jspurefix"]))
async def test_stop_and_reset_repeat_no_report(scratch: Path, setup: str) -> None:
    async with open_trial(scratch, **SETUPS[setup]) as trial:
        for end in Trial.stop_client, Trial.reset_session:
            await trial.check_orderly_end(trial.order_entry, end, fills=20)


@pytest.mark.soak
async def test_one_connection_takes_a_long_backlog_over_a_narrow_link(scratch: Path) -> None:
    async with open_trial(scratch, extra_settings=f"{RESETTING}HeartBtInt=10\n", bits_per_s=1_000_000) as trial:
        engine = trial.order_entry
        await engine.stop()
        await trial.trade(32_000)
        engine.start()
        for fills in range(1_000, 33_000, 1_000):
            await until(lambda fills=fills: engine.cum_qty >= fills, POLL_S)
        assert (len(engine.reports), engine.repeats, engine.link.connections) == (32_001, 0, 2)


@pytest.mark.parametrize("purpose", soak_after(1, ["order_entry", "drop_copy"]))
async def test_no_logout_or_reject_takes_the_place_of_a_report(scratch: Path, purpose: str) -> None:
    async with open_trial(scratch, extra_settings="LogoutTimeout=60\n") as trial:  # for a busy machine
        engine = getattr(trial, purpose)
        for moment, interrupt in (
            (Moment.REQUEST_IN_TRANSIT, Trial.stop_client),
            (Moment.BETWEEN_CHUNKS, Trial.disable_session),
            (Moment.REQUEST_IN_TRANSIT, Trial.disable_session),
            (Moment.REQUEST_IN_TRANSIT, Trial.send_invalid_order),
        ):
            await trial.reach(engine, moment, fills=5)
            await interrupt(trial, engine)
            await trial.check()
        engine.session_messages.clear()
        await engine.stop()
        assert [it for it in engine.session_messages if it.endswith("5")] == ["sent 5", "received 5"]


@pytest.mark.soak
async def test_stop_during_a_long_resend_loses_no_report(scratch: Path) -> None:
    async with open_trial(scratch) as trial:
        await trial.reach(trial.drop_copy, Moment.RESEND, fills=6_000)
        trial.drop_copy.send(Command.SPEED_UP)
        await trial.drop_copy.stop()
        await trial.check()


@pytest.mark.parametrize(("fills", "extra"), [(150, "MaxLatency=1\n"), pytest.param(9_030, "", marks=pytest.mark.soak)])
async def test_slow_handler_gets_its_whole_backlog(scratch: Path, fills: int, extra: str) -> None:
    """Reports wait for longer than MaxLatency, which is 120 seconds by default."""
    async with open_trial(scratch, extra_settings=extra) as trial:
        engine = trial.drop_copy
        await engine.kill()
        await trial.trade(fills)
        engine.start()
        engine.send(Command.SLOW_DOWN)
        while len(engine.reports) <= fills and "sent 3" not in engine.session_messages:
            count = len(engine.reports)
            await until(lambda count=count: len(engine.reports) > count or "sent 3" in engine.session_messages, POLL_S)
        await trial.check()


@pytest.mark.soak
async def test_stop_of_a_slow_engine_with_unread_rejects_loses_no_report(scratch: Path) -> None:
    """QuickFIX gives up waiting for the Logout reply, and then counts only the Rejects among what it has read."""
    async with open_trial(scratch) as trial:
        engine = trial.order_entry
        engine.send(Command.SLOW_DOWN)
        for _ in range(200):
            engine.send(Command.INVALID_ORDER)
            await trial.trade(5)
        await engine.stop()
        await trial.check()
