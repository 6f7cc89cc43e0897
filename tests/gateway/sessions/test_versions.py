"""FIX 4.2, FIX 4.4 and FIX 5.0 SP2 on real connections: one venue, and one journal, for all of them."""

import pytest
from msgspec import structs

from gateway.fix.dictionary.tags import Version
from tests.kit.fix_client import FixClient, utc_now, values
from tests.kit.in_process_venue import Venue, venue

LOGON = "98=0|108=30|554=demo|"
APPL = {Version.FIX_5_0_SP2: "1137=9|"}
REPORT = {
    Version.FIX_4_2: "150=0|39=0|11=A1|55=ALFA|54=1|40=2|59=1|38=10|44=9.90|151=10|14=0|6=0|60=T|20=0|32=0|31=0|",
    Version.FIX_4_4: "150=0|39=0|11=A1|55=ALFA|54=1|40=2|59=1|38=10|44=9.90|151=10|14=0|6=0|60=T|",
}


async def client_of(running: Venue, version: Version, number: int = 1, comp_id: str = "ACME-1") -> FixClient:
    client = await running.connect(comp_id, number)
    client.begin_string = version.begin_string
    return client


def reasons(running: Venue) -> list[str]:
    return [rejected.reason for rejected in running.fix_port().rejected_logons.recent]


@pytest.mark.parametrize("version", Version)
async def test_logon_selects_the_fix_version(version: Version, running: Venue) -> None:
    client = await client_of(running, version)
    await client.log_on(LOGON + APPL.get(version, ""))
    answer = f"35=A|49=ORDINAL|56=ACME-1|34=1|52=T|98=0|108=30|{APPL.get(version, '')}"
    assert await client.frames(1) == [answer]
    await client.order("A1", "buy 10 ALFA 9.90")
    (report,) = await client.frames(1)
    assert report.partition("|17=")[2].partition("|")[2] == REPORT.get(version, REPORT[Version.FIX_4_4])
    await client.send(client.frame("2", "7=2|16=2|"))
    assert await client.frames(1) == [report.replace("|52=T|", "|52=T|43=Y|122=T|")]
    assert client.received.count(b"8=" + version.begin_string.encode() + b"\x01") == 3


@pytest.mark.parametrize("version", Version)
async def test_short_sale_and_partial_replaces_are_reported_and_copied(version: Version, running: Venue) -> None:
    drop_copy, buyer = await running.logged_on("ACME-DC"), await running.logged_on("BOLT-1")
    await buyer.order("B1", "buy 4 ALFA 9.90")
    await buyer.frames(1)
    client = await client_of(running, version)
    await client.log_on(LOGON + APPL.get(version, ""))
    await client.frames(1)
    for msg_type, body in (("D", "11=A|38=10|44=10|"), ("G", "11=B|41=A|38=8|"), ("G", "11=C|41=B|44=9.90|")):
        await client.send(client.frame(msg_type, f"{body}55=ALFA|54=5|40=2|60={utc_now()}|"))
    for reports in (await client.frames(4), await drop_copy.frames(4)):
        assert values(reports, 54) == ["5", "5", "5", "5"]
        assert values(reports, 38) == ["10", "8", "8", "8"]
        assert values(reports, 44) == ["10.00", "10.00", "9.90", "9.90"]
    await drop_copy.send(drop_copy.frame("AD", "568=T|569=0|"))
    assert values(await drop_copy.until("35=AE|"), 54) == ["5"]


async def test_version_change_needs_a_reset_and_applies_to_requeued_reports(running: Venue) -> None:
    client = await running.logged_on()
    await client.order("A1", "buy 10 ALFA 9.90")
    await client.frames(1)
    client.vanish()
    await running.released()
    other = await client_of(running, Version.FIX_4_2, 3)
    await other.log_on()
    assert await other.until_closed() == []  # no Logout, because a report is unacknowledged
    reply_text = "VERSION_CHANGED: the session uses FIX.4.4; another version needs ResetSeqNumFlag(141)=Y"
    assert reasons(running) == [reply_text]
    other = await client_of(running, Version.FIX_4_2)
    await other.log_on(LOGON + "141=Y|")
    logon, report = await other.frames(2)
    assert logon == "35=A|49=ORDINAL|56=ACME-1|34=1|52=T|98=0|108=30|141=Y|"
    assert "|34=2|52=T|97=Y|37=" in report
    assert report.endswith("|60=T|20=0|32=0|31=0|")


async def test_disallowed_version_is_rejected(running: Venue) -> None:
    session = running.session()
    session.entry = structs.replace(session.entry, versions=("FIX.4.4",))
    client = await client_of(running, Version.FIX_4_2)
    await client.log_on()
    assert await client.until_closed() == [
        "35=5|49=ORDINAL|56=ACME-1|34=1|52=T|58=VERSION_NOT_ALLOWED: the session may not use FIX.4.2|"
    ]


@pytest.mark.parametrize(
    ("version", "body", "reply_text"),
    [
        (
            Version.FIX_5_0_SP2,
            LOGON + "1137=8|",
            "INVALID_LOGON_OPTION: unsupported value (DefaultApplVerID(1137)=8; allowed: 9)",
        ),
        (Version.FIX_4_4, LOGON + "464=Y|", "TEST_MESSAGE: TestMessageIndicator(464)=Y is not accepted"),
    ],
)
async def test_unsupported_logon_option_gets_a_logout(
    version: Version, body: str, reply_text: str, running: Venue
) -> None:
    client = await client_of(running, version)
    await client.log_on(body)
    appl = APPL.get(version, "")
    assert await client.until_closed() == [f"35=5|49=ORDINAL|56=ACME-1|34=1|52=T|58={reply_text}|"]
    client = await client_of(running, version)
    await client.log_on(LOGON + appl)
    assert await client.frames(1) == [f"35=A|49=ORDINAL|56=ACME-1|34=2|52=T|98=0|108=30|{appl}"]


@pytest.mark.long
async def test_second_logon_evicts_an_unresponsive_connection() -> None:
    async with venue(probe_after_s=0) as running:
        first = await running.logged_on()
        second = await running.logging_on(number=2)
        assert await second.until_closed() == []
        assert await first.frames(1) == ["35=1|49=ORDINAL|56=ACME-1|34=2|52=T|112=TEST|"]
        await running.released()
        # PROBE_UNANSWERED: no answer to a TestRequest within 1 s, while another connection wants the session
        assert running.fix_port().registry.rejections()["PROBE_UNANSWERED"] == 1
        await running.reconnect(first, expected=3)
