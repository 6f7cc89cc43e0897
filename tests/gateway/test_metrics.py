"""The gateway's measurements: order latency, drop-copy lag and the events of clients."""

import pytest
from structlog.testing import capture_logs

from exchange.telemetry.histogram import BOUNDS_NS, Histogram
from exchange.telemetry.status import count_rejected_reports
from gateway.sessions.order_latency import LatencyTracker
from tests.kit.in_process_venue import Venue, venue
from tests.kit.waiting import until


def test_a_bucket_includes_its_upper_bound() -> None:
    histogram = Histogram()
    histogram.observe(50_000)
    histogram.observe(50_001, 2)
    histogram.observe(BOUNDS_NS[-1] + 1)
    assert (histogram.counts, histogram.sum_ns) == ([1, 2, *[0] * 14, 1], 10_000_150_003)


def test_each_order_is_timed_from_its_own_read() -> None:
    histogram = Histogram()
    tracker = LatencyTracker(histogram, 10)
    tracker.on_published("sym-1", (0, 2), 100)
    tracker.on_published("sym-2", (0, 3), 100)
    tracker.on_published("sym-1", (0, 5), 200)  # only a cancel
    tracker.on_published("sym-1", (0, 6), 300)
    tracker.on_reported("sym-1", [(0, 2), (0, 4), (0, 6)], 7)
    tracker.on_reported("sym-1", [(0, 7)], 8)
    tracker.on_reported("sym-2", [(0, 3)], 9)
    totals = []
    for journal_end, now in ((7, 500), (8, 1_000), (10, 2_000)):
        tracker.on_written(journal_end, now)
        totals.append((sum(histogram.counts), histogram.sum_ns))
    assert totals == [(0, 0), (3, 900 + 900 + 700), (5, 2_500 + 1_700 + 1_900)]


def test_orders_of_an_earlier_connection_are_not_timed() -> None:
    histogram = Histogram()
    tracker = LatencyTracker(histogram, 10)
    tracker.on_reported("sym-1", [(0, 40)], 1)
    tracker.on_published("sym-1", (1, 2), 100)
    tracker.on_reported("sym-1", [(0, 41), (1, 2)], 1)
    tracker.on_written(2, 130)
    assert (sum(histogram.counts), histogram.sum_ns) == (1, 30)


def test_a_late_report_does_not_disturb_the_timing_of_other_orders() -> None:
    histogram = Histogram()
    tracker = LatencyTracker(histogram, 10)
    tracker.on_published("sym-1", (0, 2), 100)
    tracker.on_published("sym-1", (0, 3), 200)
    tracker.on_reported("sym-1", [(0, 3), (0, 2)], 1)
    tracker.on_written(2, 230)
    assert (sum(histogram.counts), histogram.sum_ns) == (2, 130 + 30)


def count_timed(running: Venue) -> int:
    return sum(running.gateway.status().order_latency.counts)


async def test_only_the_first_report_of_a_new_order_is_timed(running: Venue) -> None:
    acme = await running.logged_on()
    orders = ("buy 10 ALFA 9.90", "sell 4 ALFA 9.90", "buy 1 GAMA 1.00", "buy 1 ALFA 9.905")
    await acme.send(b"".join(acme.order_frame(f"A{number}", terms) for number, terms in enumerate(orders)))
    await acme.frames(6)
    assert count_timed(running) == 4
    await acme.cancel("C1", "A0")
    await acme.send(acme.frame("2", "7=2|16=7|"))
    await acme.frames(7)
    assert count_timed(running) == 4


def list_lags(running: Venue) -> dict[str, int]:
    return {row.name: row.drop_copy_lag for row in running.gateway.status().sessions if row.drop_copy_lag is not None}


async def test_drop_copy_lag_grows_while_the_client_does_not_read() -> None:
    async with venue(outbound_bytes=65_536) as running:
        assert list_lags(running) == {}
        copy = await running.logged_on("ACME-DC", heart_bt_int=300, receive_buffer=4_096)
        acme = await running.logged_on(heart_bt_int=300)
        sent = 0
        while list_lags(running)["ACME-DC"] < 200:
            terms = ("buy 1 ALFA 9.90", "buy 1 GAMA 9.90")
            await acme.send(b"".join(acme.order_frame(f"A{sent + n}", terms[n % 2]) for n in range(100)))
            sent += len(await acme.frames(100))
        copied = running.next_out("ACME-DC") - 2
        assert list_lags(running) == {"ACME-DC": sent - copied}
        await copy.frames(sent)
        await until(lambda: list_lags(running) == {"ACME-DC": 0})


@pytest.mark.parametrize(("name", "purpose"), [("ACME-1", "order_entry"), ("ACME-DC", "drop_copy")])
async def test_events_of_a_client_are_counted(running: Venue, name: str, purpose: str) -> None:
    client = await running.logged_on(name)
    for msg_type, body in (
        ("3", "45=1|372=8|373=5|"),
        ("3", "45=1|"),
        ("3", "45=1|372=0|"),
        ("j", "45=1|372=8|380=5|"),
        ("j", "45=1|372=B|380=3|"),
        ("2", "7=1|16=0|"),
    ):
        await client.send(client.frame(msg_type, body))
    await client.until("35=4|")
    await client.send(client.frame("4", "36=20|"))
    client.number = 20
    await client.log_off()
    await running.released(name)
    (await running.reconnect(client, expected=3)).vanish()
    await running.released(name)
    expected = {"reject": 3, "business_reject": 2, "report_rejected": 3, "resend_request": 1, "sequence_reset": 2}
    expected |= {"logout": 1, "disconnect": 2}
    status = running.gateway.status()
    assert {row.name: row.events for row in status.sessions if row.events} == {name: expected}
    assert status.client_events == {"order_entry": {}, "drop_copy": {}, purpose: expected}
    assert +count_rejected_reports(status.sessions) == {name: 3}


async def test_the_log_names_the_message_that_a_client_has_rejected(running: Venue) -> None:
    client = await running.logged_on("ACME-DC")
    with capture_logs() as lines:
        await client.send(client.frame("j", "45=1|372=8|380=0|58=unknown account|"))
        await client.log_off()
    (line,) = (line for line in lines if line["event"] == "reject received")
    assert (line["session"], line["ref_seq_num"], line["text"]) == ("ACME-DC", "1", "unknown account")


async def test_a_reject_from_a_market_data_client_is_no_rejected_report() -> None:
    async with venue(True) as running:
        client = await running.logged_on("ACME-MD")
        await client.send(client.frame("3", "45=1|"))
        await client.log_off()
        await running.released("ACME-MD")
        assert running.gateway.status().client_events["market_data"] == {
            "sequence_reset": 1,
            "reject": 1,
            "logout": 1,
            "disconnect": 1,
        }
