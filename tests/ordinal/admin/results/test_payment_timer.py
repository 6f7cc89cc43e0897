"""What the timer of payments concludes from the monitor's polls, while a part of the venue is dead."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from exchange.hosting.polling import PollResult
from exchange.records.trading.reference_data import InstrumentDelisted, PaymentHeld, RefdataRecord, ResultAnnounced
from exchange.runtime.times import SECOND_NS
from exchange.telemetry.status import KillSwitchStatus
from ordinal.admin import service
from ordinal.admin.plans.result_rules import plan_due_results
from ordinal.config.deployment import Deployment
from tests.kit.configs import demo_venue
from tests.kit.records import trading_status
from tests.ordinal.monitor.demo_status import round_at
from tests.ordinal.web.applications import create_monitor

PAID = InstrumentDelisted("RAIN", "ana", "", settlement_price="1")
HELD = PaymentHeld("RAIN", "1", 40 * SECOND_NS, "ana")


class Timer:
    """A monitor that starts at second 1, and a result that is announced at second 10, to be paid at second 40."""

    def __init__(self, directory: Path) -> None:
        self.monitor = create_monitor(directory)
        self.monitor.entities.announced["RAIN"] = ResultAnnounced("RAIN", "1", 40 * SECOND_NS, "ana")
        self.monitor.entities.payment_delays["RAIN"] = 30
        self.records: list[RefdataRecord] = []

    async def observe(self, second: int, polled: dict[str, PollResult]) -> None:
        for partition in polled["sequencer"].status.partitions:
            partition.venue_time = second * SECOND_NS
        self.monitor.polled.update(polled)
        self.monitor._observe()
        for _ in range(3):
            await asyncio.sleep(0)

    async def commit(self, _: object, up_since: int, held_until: float) -> list[RefdataRecord]:
        now, is_held = self.monitor.venue_time, self.monitor.are_payments_held()
        self.records += plan_due_results(self.monitor.entities, now, is_held, up_since, held_until)
        self.monitor.entities.announced.clear()
        return []


@pytest.fixture
async def timer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Timer]:
    timer = Timer(tmp_path)
    monkeypatch.setattr(service, "_RESULTS_INTERVAL_S", 0)
    monkeypatch.setattr(service, "handle_due_results", timer.commit)
    paying = asyncio.create_task(service.OperatorService(Deployment(demo_venue(), tmp_path)).pay_results(timer.monitor))
    yield timer
    assert paying.cancel()


@pytest.mark.parametrize(("other_works", "records"), [(True, [PAID]), (False, [HELD])])
async def test_kill_switch_of_a_stopped_matcher_holds_payments_only_if_no_matcher_works(
    timer: Timer, other_works: bool, records: list[RefdataRecord]
) -> None:
    for second in range(1, 41):
        polled = round_at(second)
        polled["matcher-b"].status.kill_switches = [
            KillSwitchStatus("venue", name="", partition="sym-1", who="ana", why="")
        ]
        if other_works:
            polled["matcher-a"].status.decoders[0].trading = trading_status(tape_end=1)
        else:
            polled["matcher-a"] = PollResult(None, "is not running", None)
        await timer.observe(second, polled)
    assert timer.records == records


@pytest.mark.parametrize(
    ("outage", "record"), [(range(30, 35), PAID), (range(12, 39), ResultAnnounced("RAIN", "1", 69 * SECOND_NS, "ana"))]
)
async def test_long_outage_of_the_plan_log_postpones_a_payment_although_venue_time_goes_on(
    timer: Timer, outage: range, record: RefdataRecord
) -> None:
    for second in range(1, 41):
        polled = round_at(second)
        if second in outage:
            polled["sequencer"].status.log.failed = "no space left on device"
        await timer.observe(second, polled)
    assert timer.records == [record]
