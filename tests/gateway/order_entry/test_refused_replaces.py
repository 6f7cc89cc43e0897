"""A replace that the gateway refuses still takes risk away, and every reader learns of that once."""

import pytest

from exchange.records.trading.reject_reasons import RejectReason
from gateway.fix.dictionary.tags import Version
from tests.kit.dictionaries import validate_report
from tests.kit.fix_client import LOGON, utc_now, values
from tests.kit.in_process_venue import venue
from tests.kit.sans_io_venue import SansIoVenue
from tests.kit.wire import fields_of, stamp

TERMS = f"55=XYZ|54=2|60={stamp(0)}|40=2|"
ONE_ORDER = {"throttle_orders": 1, "throttle_burst": 1, "throttle_window_ms": 60_000}


def outline(replies: list[str]) -> list[str]:
    """Return each reply's MsgType, ClOrdID, LeavesQty and the code of its text."""
    rows = [fields_of(reply) for reply in replies]
    cells = [(it[b"35"], it.get(b"11") or it[b"379"], it.get(b"151", b"-"), it.get(b"58", b"-")) for it in rows]
    return [b" ".join(row).decode().partition(":")[0] for row in cells]


def offer(version: Version = Version.FIX_4_4) -> SansIoVenue:
    """Return a venue in which the order A offers 1,000 at 100."""
    market = SansIoVenue(begin_string=version.begin_string)
    market.send("CL1", "D", f"11=A|21=1|{TERMS}38=1000|44=100|")
    return market


@pytest.mark.parametrize("version", Version)
def test_retreat_beyond_the_band_is_followed_by_the_cancel(version: Version) -> None:
    market, terms = SansIoVenue(begin_string=version.begin_string), f"21=1|55=ABC|60={stamp(0)}|40=2|"
    market.send("CL1", "D", f"11=A|{terms}54=2|38=1000|44=100|")
    market.send("CL3", "D", f"11=B|{terms}54=1|38=1|44=100|")
    market.receive("CL1")
    replies = market.send("CL1", "G", f"11=HIGHER|41=A|{terms}54=2|38=1000|44=111|")
    assert outline(replies) == ["9 HIGHER - PRICE_OUTSIDE_BAND", "8 A 0 REPLACE_REFUSED"]
    for reply in replies:
        validate_report(reply, version)


@pytest.mark.parametrize("version", Version)
def test_expire_time_that_has_passed_is_followed_by_the_cancel(version: Version) -> None:
    replies = offer(version).send("CL1", "G", f"11=R|41=A|21=1|{TERMS}38=1000|44=100|59=6|126=20200101-00:00:00|")
    assert outline(replies) == ["9 R - INVALID_EXPIRY", "8 A 0 REPLACE_REFUSED"]
    for reply in replies:
        validate_report(reply, version)


@pytest.mark.parametrize("version", Version)
@pytest.mark.parametrize(("reason", "msg_type"), [("STALE_ORDER", "9"), ("THROTTLED", "j"), ("GATE_CLOSED", "j")])
def test_reject_is_followed_by_the_reduction_or_the_cancel(version: Version, reason: str, msg_type: str) -> None:
    market = offer(version)
    market.admission_reject = RejectReason[reason]
    replies = [
        *market.send("CL1", "G", f"11=MORE|41=A|21=1|{TERMS}38=2000|44=99|"),
        *market.send("CL1", "G", f"11=LESS|41=MORE|21=1|{TERMS}38=10|44=100|"),
        *market.send("CL1", "G", f"11=HIGHER|41=LESS|21=1|{TERMS}38=10|44=113|"),
    ]
    assert outline(replies) == [
        f"{msg_type} MORE - {reason}",
        f"{msg_type} LESS - {reason}",
        "8 A 10 REPLACE_REFUSED",
        f"{msg_type} HIGHER - {reason}",
        "8 A 0 REPLACE_REFUSED",
    ]
    assert market.unanswered["CL1"] == 0
    for reply in replies:
        validate_report(reply, version)


@pytest.mark.parametrize(
    ("first_sent", "admission", "reject"),
    [
        ("20260105-08:58:00", None, "9 R - STALE_ORDER"),
        ("20260105-08:59:59", RejectReason.GATE_CLOSED, "j R - GATE_CLOSED"),
    ],
)
def test_refused_resend_keeps_its_terms(first_sent: str, admission: RejectReason | None, reject: str) -> None:
    market = offer()
    market.admission_reject = admission
    replies = market.send("CL1", "G", f"43=Y|122={first_sent}|11=R|41=A|{TERMS}38=10|44=100|")
    assert outline(replies) == [reject, "8 A 10 REPLACE_REFUSED"]


def test_refused_resend_of_an_executed_replace_does_not_undo_a_later_one() -> None:
    market = offer()
    market.send("CL1", "G", f"11=R1|41=A|{TERMS}38=10|44=100|")
    market.send("CL1", "G", f"11=R2|41=R1|{TERMS}38=500|44=100|")
    market.admission_reject = RejectReason.THROTTLED
    replies = market.send("CL1", "G", f"43=Y|122={stamp(0)}|11=R1|41=A|{TERMS}38=10|44=100|")
    assert outline(replies) == ["j R1 - THROTTLED"]


def test_replace_whose_terms_cannot_be_converted_cancels_the_order() -> None:
    market = offer()
    market.admission_reject = RejectReason.THROTTLED
    replies = market.send("CL1", "G", f"11=R|41=A|{TERMS}38=1000|44=100.001|")
    assert outline(replies) == ["j R - THROTTLED", "8 A 0 REPLACE_REFUSED"]


def test_cancel_may_name_a_refused_replace() -> None:
    market = offer()
    market.admission_reject = RejectReason.THROTTLED
    market.send("CL1", "G", f"11=R|41=A|{TERMS}38=2000|44=100|")
    assert outline(market.send("CL1", "F", f"11=C|41=R|55=XYZ|54=2|60={stamp(0)}|")) == ["8 C 0 -"]


async def test_resend_to_another_gateway_does_not_execute_a_throttled_replace() -> None:
    async with venue(**ONE_ORDER) as running:
        await running.configure("ACME-1", throttle=True)
        acme, first_sent = await running.logged_on(), utc_now()
        await acme.order("A", "sell 1000 ALFA 100")
        replace = f"11=R|41=A|55=ALFA|54=2|60={first_sent}|38=10|40=2|44=99|"
        await acme.send(acme.frame("G", replace))
        assert outline(await acme.frames(3)) == ["8 A 1000 -", "j R - THROTTLED", "8 A 10 REPLACE_REFUSED"]

        await running.fail_over()
        again = await running.logging_on("ACME-1", acme.number, LOGON)
        await again.until("35=A|")
        again.number, resent = 2, f"43=Y|122={first_sent}|"
        await again.send(again.order_frame("A", "sell 1000 ALFA 100", resent) + again.frame("G", resent + replace))
        await again.send(again.frame("4", f"{resent}123=Y|36=5|"))
        await again.cancel("C", "R", "sell")
        reports = [it for it in await again.until("|11=C|") if it.startswith(("35=8", "35=9", "35=j"))]
        assert (outline(reports), values(reports, 38), values(reports, 44)) == (["8 C 0 -"], ["10"], ["100.00"])


async def test_drop_copy_has_the_reduction_of_a_throttled_replace() -> None:
    async with venue(**ONE_ORDER) as running:
        await running.configure("ACME-1", throttle=True)
        acme, copies = await running.logged_on(), await running.logged_on("ACME-DC")
        await acme.order("A", "sell 1000 ALFA 100")
        for cl_ord_id, price in (("R1", 100), ("R2", 113)):
            await acme.send(acme.frame("G", f"11={cl_ord_id}|41=A|55=ALFA|54=2|60={utc_now()}|38=10|40=2|44={price}|"))
        assert outline(await copies.frames(3)) == ["8 A 1000 -", "8 A 10 REPLACE_REFUSED", "8 A 0 REPLACE_REFUSED"]
