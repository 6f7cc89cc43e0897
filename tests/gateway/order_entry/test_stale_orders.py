"""An order that has waited does not trade, and a wrong clock locks nobody out."""

import time

import pytest

from tests.kit.fix_client import FixClient, summarize_reports, utc_now, values
from tests.kit.in_process_venue import Venue, venue
from tests.kit.waiting import until

STALE = ("8", "STALE_ORDER")


def set_clock(monkeypatch: pytest.MonkeyPatch, behind_s: int) -> None:
    """Have the clients stamp their messages with an earlier time."""

    def read_clock() -> str:
        return time.strftime("%Y%m%d-%H:%M:%S", time.gmtime(time.time() - behind_s))

    monkeypatch.setattr("tests.kit.fix_client.utc_now", read_clock)


async def answer_test_request(client: FixClient, frames: list[str]) -> None:
    test_req_id = values(frames, 112)[0]
    assert test_req_id.startswith("CLOCK-")
    await client.send(client.frame("0", f"112={test_req_id}|"))


async def test_delayed_order_and_replace_are_rejected_but_not_a_cancel(
    running: Venue, monkeypatch: pytest.MonkeyPatch
) -> None:
    acme = await running.logged_on()
    await acme.order("REST", "buy 1 ALFA 9.90")
    await acme.frames(1)
    set_clock(monkeypatch, 65)
    late = acme.order_frame("LATE", "buy 2 ALFA 9.80")
    await acme.send(late + acme.frame("G", f"11=AMEND|41=REST|55=ALFA|54=1|60={utc_now()}|38=9|40=2|44=9.91|"))
    await acme.cancel("CANCEL", "REST")
    frames = await acme.until("|11=CANCEL|")
    order, replace, cancel = (frame for frame in frames if not frame.startswith("35=1|"))
    assert (summarize_reports([order]), values([order], 103), values([cancel], 150)) == ([STALE], ["8"], ["4"])
    assert (replace[:5], values([replace], 58)[0][:12]) == ("35=9|", "STALE_ORDER:")


@pytest.mark.parametrize("behind_s", [100, -100])
async def test_wrong_clock_is_no_delay(running: Venue, monkeypatch: pytest.MonkeyPatch, behind_s: int) -> None:
    set_clock(monkeypatch, behind_s)
    acme = await running.logged_on()
    await acme.order("A", "buy 1 ALFA 9.90")
    assert values(await acme.frames(1), 150) == ["0"]


@pytest.mark.parametrize("is_idle", [False, True])
async def test_stepped_clock_is_corrected_by_a_test_request(
    running: Venue, monkeypatch: pytest.MonkeyPatch, is_idle: bool
) -> None:
    acme = await running.logged_on()
    set_clock(monkeypatch, 65)
    await acme.send(acme.frame("0") if is_idle else acme.order_frame("A", "buy 1 ALFA 9.90"))
    frames = await acme.frames(1 if is_idle else 2)
    await answer_test_request(acme, frames)
    await acme.order("B", "buy 1 ALFA 9.90")
    assert summarize_reports((await acme.until("|11=B|"))[-1:]) == [("0", "")]


async def test_resend_counts_its_age_and_its_delay_together(running: Venue, monkeypatch: pytest.MonkeyPatch) -> None:
    acme = await running.logged_on()
    first_sent = time.strftime("%Y%m%d-%H:%M:%S", time.gmtime(time.time() - 38))
    set_clock(monkeypatch, 14)
    await acme.send(acme.order_frame("A", "buy 1 ALFA 9.90", f"43=Y|122={first_sent}|"))
    assert summarize_reports((await acme.until("|11=A|"))[-1:]) == [STALE]


async def test_zero_turns_the_check_off(running: Venue, monkeypatch: pytest.MonkeyPatch) -> None:
    await running.configure("ACME-1", stale_after_s=0)
    acme = await running.logged_on()
    set_clock(monkeypatch, 50)
    await acme.order("A", "buy 1 ALFA 9.90")
    assert values(await acme.frames(1), 150) == ["0"]


@pytest.mark.long
async def test_wait_in_the_gateway_makes_an_order_stale_but_does_not_count_as_skew() -> None:
    async with venue(in_flight_orders=1, sending_time_skew_s=2) as running:
        await running.configure("ACME-1", stale_after_s=1)
        acme = await running.logged_on()
        await running.stop_client("matcher")
        await acme.order("FIRST", "buy 1 ALFA 9.90")
        await until(lambda: running.session().in_flight == 1)
        await acme.order("HELD", "buy 1 ALFA 9.90")
        await acme.cancel("CANCEL", "FIRST")
        sent_at = time.monotonic()
        await until(lambda: time.monotonic() > sent_at + 3.1)
        running.start_matcher()
        frames = await acme.until("|11=CANCEL|")
        assert (values(frames, 150), values(frames, 103)) == (["0", "8", "4"], ["8"])
