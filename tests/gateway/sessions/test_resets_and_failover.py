"""A reset is applied once, and no request is lost or repeated, whenever the gateway is killed after it."""

import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import product

import pytest

from exchange.records.codec import encode
from exchange.records.trading.operator_commands import InstrumentResumed, SessionReset
from gateway.fix.codec.fields import timestamp_text
from tests.gateway.sessions.conftest import Days
from tests.kit.fix_client import FixClient, framed, numbers, utc_now, values
from tests.kit.in_process_venue import NEVER_STALE_MS, Venue, set_schedule, venue
from tests.kit.records import records_lost
from tests.kit.waiting import until

REQUESTS = {
    "ACME-1": ("D", "11=A1|55=ALFA|54=1|60={now}|38=10|40=2|44=9.90|59=1|", "|11=A1|"),
    "ACME-DC": ("H", "11=A1|55=ALFA|54=1|", "|11=A1|"),
    "ACME-MD": ("g", "335=S1|263=0|", "|335=S1|"),
}
"""By session: the MsgType and body of a request, and a field of its response."""
RESET_FLAG = "98=0|108=30|141=Y|554=demo|"


@asynccontextmanager
async def announced(name: str, old_number: int, cause: str, days: Days) -> AsyncIterator[tuple[Venue, FixClient]]:
    """Reset a disconnected session. Yield a client whose Logon with `old_number` was answered with 141=Y."""
    async with venue(name == "ACME-MD", market_data_stale_ms=NEVER_STALE_MS) as running:
        await set_schedule(running)
        (await running.logged_on(name)).close()
        await running.released(name)
        if cause == "schedule":
            days.passed = 1
        else:
            restore = records_lost(next_id=1, who="ana", why=""), InstrumentResumed("ALFA", "ana", "")
            commands = restore if cause == "restore" else (SessionReset(name, "ana", ""),)
            end = await running.command("sym-1", "operator", [*map(encode, commands)])
            await until(lambda: running.gateway._references["sym-1"].commands_end == end)
        client = await running.logging_on(name, old_number)
        assert await client.frames(1) == [f"35=A|49=ORDINAL|56={name}|34=1|52=T|98=0|108=30|141=Y|"]
        client.number = 1
        yield running, client


def frame_request(client: FixClient) -> bytes:
    msg_type, body, _ = REQUESTS[client.comp_id]
    return client.frame(msg_type, body.format(now=utc_now()))


def frame_resend(name: str, number: int, msg_type: str, body: str) -> bytes:
    """Frame a resend. Its times have microseconds, or it could seem to predate a restore and be rejected as stale."""
    now = timestamp_text(time.time_ns()).decode()
    return framed(f"35={msg_type}|49={name}|56=ORDINAL|34={number}|52={now}|43=Y|122={now}|{body.format(now=now)}")


async def kill_after_request(running: Venue, client: FixClient, moment: str) -> None:
    """Send the session's request, and kill the gateway at `moment`."""
    owned = running.session(client.comp_id).owned
    assert owned is not None
    if moment == "not journalled":  # the gateway dies between its writes to two partitions
        owned.store.store_output = lambda: False  # type: ignore[method-assign]
    request = frame_request(client)
    if moment != "in transit":
        await client.send(request)
    if moment == "answered":
        await client.until(REQUESTS[client.comp_id][2])
    elif moment != "in transit":
        await until(lambda: owned.fix.next_in == client.number)
    await running.fail_over()


async def check_recovery(running: Venue, before: FixClient) -> None:
    """Log on with the next MsgSeqNum, serve a ResendRequest if there is one, and check the outcome."""
    name, request_number = before.comp_id, before.number - 1
    client = await running.logging_on(name, before.number)
    (reply,) = await client.frames(1)
    assert reply.startswith("35=A|") and "|141=" not in reply and numbers([reply]) > [1]
    if (begin := running.fix(name).next_in) <= request_number:
        assert values(await client.until("35=2|"), 7) == [str(begin)]
        if begin < request_number:
            await client.send(frame_resend(name, begin, "4", f"123=Y|36={request_number}|"))
        await client.send(frame_resend(name, request_number, *REQUESTS[name][:2]))
    received = await client.heartbeat("RECOVERED")
    if name == "ACME-1":
        await client.send(client.frame("AF", "584=M1|585=7|"))
        received += await client.until("|912=Y|")
        assert values(received, 911) == ["1"]
        assert "8" not in values(received, 150)  # a second execution would be rejected as a duplicate ClOrdID


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "cause", "moment"),
    [
        *product(REQUESTS, ["operator"], ["in transit", "not journalled", "received", "answered"]),
        *product(REQUESTS, ["schedule", "restore"], ["in transit"]),
        *product(["ACME-1"], ["schedule", "restore"], ["answered"]),
    ],
)
async def test_reset_is_not_repeated_after_a_first_request(name: str, cause: str, moment: str, days: Days) -> None:
    async with announced(name, 9, cause, days) as (running, client):
        await kill_after_request(running, client, moment)
        await check_recovery(running, client)


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "moment"), [*product(REQUESTS, ["received", "answered"]), ("ACME-1", "not journalled")]
)
async def test_received_request_confirms_the_reset_if_old_and_new_numbers_meet(
    name: str, moment: str, days: Days
) -> None:
    async with announced(name, 2, "operator", days) as (running, client):
        await kill_after_request(running, client, moment)
        await check_recovery(running, client)


@pytest.mark.parametrize(("old_number", "moment"), [(9, "in transit"), (2, "not journalled"), (2, "answered")])
async def test_reset_is_not_repeated_after_a_confirming_logon(old_number: int, moment: str, days: Days) -> None:
    async with announced("ACME-1", old_number, "operator", days) as (running, client):
        await client.log_on(RESET_FLAG)
        await kill_after_request(running, client, moment)
        await check_recovery(running, client)


async def test_reset_is_not_repeated_for_a_client_that_continues_with_2(days: Days) -> None:
    async with announced("ACME-1", 2, "operator", days) as (running, client):
        client.number = 2
        await client.send(frame_request(client))
        assert values(await client.frames(1), 7) == ["1"]
        await running.fail_over()
        await check_recovery(running, client)


@pytest.mark.parametrize("next_number", [9, 10])
async def test_client_that_missed_the_reply_is_told_again_after_failover(next_number: int, days: Days) -> None:
    async with announced("ACME-1", 9, "operator", days) as (running, _):
        await running.fail_over()
        client = await running.logging_on("ACME-1", next_number)
        assert await client.frames(1) == ["35=A|49=ORDINAL|56=ACME-1|34=1|52=T|98=0|108=30|141=Y|"]


@pytest.mark.long
@pytest.mark.parametrize(("name", "moment"), list(product(REQUESTS, ["in transit", "not journalled", "answered"])))
async def test_reset_by_the_client_is_not_repeated(name: str, moment: str, days: Days) -> None:
    async with announced(name, 9, "operator", days) as (running, before):
        before.close()
        await running.released(name)
        client = await running.logged_on(name)
        await kill_after_request(running, client, moment)
        await check_recovery(running, client)


@pytest.mark.parametrize("name", ["ACME-1", "ACME-DC"])
async def test_reports_from_before_a_loss_are_possible_resends(running: Venue, name: str) -> None:
    """The journal shows them as unsent, but the records of their delivery may be among the lost ones."""
    acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
    await acme.order("A1", "buy 10 ALFA 9.90")
    await acme.frames(1)
    await acme.log_off()
    await running.released()
    await bolt.order("B1", "sell 10 ALFA 9.90")
    await bolt.until("|150=F|")
    loss = records_lost(next_id=running.sequencer.appenders["sym-1"].end, who="ana", why="")
    end = await running.command("sym-1", "operator", [encode(loss)])
    await until(lambda: running.gateway._references["sym-1"].commands_end == end)
    client = await running.logging_on(name, 1, RESET_FLAG)
    assert values((await client.until("|150=F|"))[-1:], 97) == ["Y"]
