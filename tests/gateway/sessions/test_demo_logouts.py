"""A Logout acknowledges reports in a demo, and nowhere else (decision 261). No client here answers a TestRequest."""

from collections.abc import AsyncIterator

import pytest

from exchange.records.codec import encode
from exchange.records.trading.operator_commands import SessionReset
from gateway.sessions.credentials import hashed_password
from tests.kit.fix_client import FixClient, values
from tests.kit.in_process_venue import Venue, venue
from tests.kit.waiting import until


@pytest.fixture
async def demo() -> AsyncIterator[Venue]:
    async with venue() as running:
        running.accepts_clock, running.demo_password = True, "demo"
        await running.restart_gateway()
        yield running


async def log_on(
    demo: Venue, name: str = "ACME-1", more: str = "", version: str = "FIX.4.4"
) -> tuple[FixClient, list[str]]:
    """Log on with 141=Y. Return the client, and the ClOrdIDs of the reports that it then gets."""
    await demo.released(name)
    client = await demo.connect(name)
    client.begin_string = version
    await client.log_on(f"98=0|108=30|141=Y|{more}")
    await until(lambda: demo.is_live(name))
    return client, values(await client.heartbeat("END"), 11)


async def place(client: FixClient, cl_ord_id: str = "A1") -> None:
    await client.send(client.order_frame(cl_ord_id, "buy 10 ALFA 9.90", header="21=1|"))
    await client.until(f"|11={cl_ord_id}|")


async def test_each_run_gets_only_its_own_reports(demo: Venue) -> None:
    for version, more in ("FIX.4.2", ""), ("FIX.4.4", "554=demo|"), ("FIXT.1.1", "1137=9|"):
        trader, old_reports = await log_on(demo, "ACME-1", more, version)
        copy, old_copies = await log_on(demo, "ACME-DC", more, version)
        await place(trader, version)
        await copy.until(f"|11={version}|")
        await trader.log_off()
        await copy.log_off()
        assert (old_reports, old_copies, trader.ack_requests) == ([], [], [])
    for name in "ACME-1", "ACME-DC":
        await demo.released(name)
        await demo.fix_port(name).registry.wait_released()
    await demo.restart_gateway()
    assert [(await log_on(demo, name))[1] for name in ("ACME-1", "ACME-DC")] == [[], []]


async def test_report_that_follows_the_logout_arrives_in_the_next_run(demo: Venue) -> None:
    (trader, _), (copy, _) = await log_on(demo), await log_on(demo, "ACME-DC")
    await place(trader)
    await copy.until("|11=A1|")
    await copy.send(copy.frame("5"))
    await copy.until("35=5|")
    await place(trader, "A2")
    copy.close()
    assert (await log_on(demo, "ACME-DC"))[1] == ["A2"]


@pytest.mark.parametrize(
    ("last_messages", "repeated"),
    [
        pytest.param([("5", "")], [], id="reply not awaited"),
        pytest.param([("Z9", ""), ("5", "")], [], id="after a Reject"),
        pytest.param([("5", "369=2|")], ["A1"], id="report not processed"),
        pytest.param([], ["A1"], id="no Logout"),
        pytest.param([("5", "58=MsgSeqNum too low|")], ["A1"], id="complaint"),
        pytest.param([("5", "58=Bad sequence number|")], ["A1"], id="complaint in other words"),
        pytest.param([("5", "369=0|")], ["A1"], id="nothing processed"),
        pytest.param([("2", "7=2|16=0|"), ("5", "")], ["A1"], id="during a resend"),
        pytest.param([("5", ""), ("2", "7=2|16=0|")], ["A1"], id="late ResendRequest"),
    ],
)
async def test_only_an_orderly_logout_acknowledges(
    demo: Venue, last_messages: list[tuple[str, str]], repeated: list[str]
) -> None:
    client, _ = await log_on(demo)
    await place(client)
    await client.send(b"".join(client.frame(*message) for message in last_messages))
    client.close()
    assert (await log_on(demo))[1] == repeated


@pytest.mark.parametrize(("answer", "repeated"), [("5", []), ("", ["A1"]), ("25", ["A1"])])
async def test_logout_of_the_venue_needs_an_orderly_reply(demo: Venue, answer: str, repeated: list[str]) -> None:
    client, _ = await log_on(demo)
    await place(client)
    await demo.command("sym-1", "operator", [encode(SessionReset("ACME-1", "ana", ""))])
    await client.until("|58=SESSION_RESET")
    await client.send(b"".join(client.frame(it, "7=2|16=0|" if it == "2" else "") for it in answer))
    client.close()
    assert (await log_on(demo))[1] == repeated


async def test_logout_does_not_cover_a_report_that_an_earlier_connection_may_have_lost(demo: Venue) -> None:
    client, _ = await log_on(demo)
    await place(client)
    client.close()
    await (await demo.reconnect(client, 4)).log_off()
    assert (await log_on(demo))[1] == ["A1"]


async def test_report_can_still_be_requested_without_a_reset(demo: Venue) -> None:
    client, _ = await log_on(demo)
    await place(client)
    await client.log_off()
    client = await demo.reconnect(client, 5)
    await client.send(client.frame("2", "7=3|16=3|"))
    frames = await client.frames(1)
    assert (values(frames, 11), values(frames, 43)) == (["A1"], ["Y"])


@pytest.mark.parametrize("difference", ["clock", "guarded host", "own password", "new password"])
async def test_copy_of_the_demo_asks_and_repeats_once_anything_in_it_is_real(demo: Venue, difference: str) -> None:
    first = second = "554=demo|"
    demo.accepts_clock = difference != "clock"
    if difference == "guarded host":
        demo.demo_password = None
    elif difference == "own password":
        await demo.configure("ACME-1", password_hash=hashed_password("secret"))
        first = second = "554=secret|"
    elif difference == "new password":
        await demo.configure("ACME-1", password_change=True)
        first, second = "925=a new secret|", "554=a new secret|"
    await demo.restart_gateway()
    client, _ = await log_on(demo, more=first)
    await place(client)
    await client.log_off()
    assert (client.ack_requests, (await log_on(demo, more=second))[1]) == (["TEST-1"], ["A1"])
