"""Reports are sent again if, and only if, a client may lack them (decisions 28 and 261)."""

import pytest

from exchange.records.codec import encode
from exchange.records.trading.operator_commands import SessionReset
from exchange.records.trading.reference_data import SessionDisabled
from exchange.runtime.times import SECOND_NS
from gateway.clock import instant
from tests.kit.fix_client import FixClient, values
from tests.kit.in_process_venue import Venue, venue
from tests.kit.waiting import until

pytestmark = pytest.mark.parametrize("name", ["ACME-1", "ACME-DC"])


async def receive_report(running: Venue, name: str) -> FixClient:
    """Return a client that has received the report of order A1, with MsgSeqNum 2."""
    trader = await running.logged_on()
    client = trader if name == "ACME-1" else await running.logged_on(name)
    await trader.order("A1", "buy 10 ALFA 9.90")
    await client.until("|11=A1|")
    await running.session().owned.handler.wait_until_durable()  # or the next owner might ask for the order again
    return client


@pytest.mark.long
@pytest.mark.parametrize(
    ("reaction", "repeated"), [("reply", []), ("request", ["A1"]), ("silence", ["A1"]), ("gateway killed", ["A1"])]
)
async def test_logout_just_after_logon(running: Venue, name: str, reaction: str, repeated: list[str]) -> None:
    client = await receive_report(running, name)
    client.vanish()
    client = await running.reconnect(client, 3)
    await running.publish(SessionDisabled(name, True, "ana", ""))
    await client.until("|58=SESSION_DISABLED")
    if reaction == "gateway killed":
        await running.fail_over()
    elif reaction != "silence":
        request = client.frame("2", "7=2|16=0|") if reaction == "request" else b""
        await client.send(request + client.frame("5"))
        await client.until_closed()
    client.close()
    await running.publish(SessionDisabled(name, False, "ana", ""))
    client = await running.reconnect(client, 6)
    await until(lambda: running.is_live(name))
    frames = await client.heartbeat("END")
    assert (values(frames, 11), values(frames, 97)) == (repeated, ["Y"] * len(repeated))


async def test_rejected_report_can_be_requested_after_its_acknowledgement(running: Venue, name: str) -> None:
    """The runbook of OrdinalReportsRejected relies on this."""
    client = await receive_report(running, name)
    await client.send(client.frame("3", "45=2|372=8|373=10|") + client.frame("0", "369=2|"))
    await client.log_off()
    client = await running.reconnect(client, 4)
    await client.send(client.frame("2", "7=2|16=0|"))
    frames = await client.frames(1)
    assert (values(frames, 11), values(frames, 43)) == (["A1"], ["Y"])


async def list_repeats(running: Venue, client: FixClient) -> list[str]:
    """Return the ClOrdIDs of the reports that a client is sent with PossResend(97)=Y, until it has caught up."""
    await until(lambda: running.is_live(client.comp_id))
    return values([frame for frame in await client.heartbeat("END") if "|97=Y|" in frame], 11)


@pytest.mark.long
@pytest.mark.parametrize(("answers", "repeated"), [(True, []), (False, ["A1"])])
@pytest.mark.parametrize("ending", ["own Logout", "reset"])
async def test_orderly_end_repeats_nothing_to_a_client_that_answers(
    running: Venue, name: str, ending: str, answers: bool, repeated: list[str]
) -> None:
    client = await receive_report(running, name)
    if ending == "own Logout":
        await client.log_off(acknowledges=answers)
    else:
        await running.command("sym-1", "operator", [encode(SessionReset(name, "ana", ""))])
        await client.until("|58=SESSION_RESET")
        if answers:
            await client.acknowledge()
        await client.send(client.frame("5"))
    await running.released(name)
    assert await list_repeats(running, await running.logged_on(name)) == repeated


async def test_acknowledgement_soon_after_a_report_survives_the_gateway(name: str) -> None:
    async with venue(ack_delay_ms=1) as running:
        trader = await running.logged_on(heart_bt_int=300)
        client = trader if name == "ACME-1" else await running.logged_on(name, heart_bt_int=300)
        client.shows_ack_requests = True
        await trader.order("A1", "buy 10 ALFA 9.90")
        await client.until("|112=TEST-1|")
        await client.acknowledge()
        await client.heartbeat("JOURNALLED")
        await running.fail_over()
        assert await list_repeats(running, await running.logged_on(name)) == []


@pytest.mark.parametrize(("is_acknowledged", "repeated"), [(True, []), (False, ["A1"])])
async def test_reject_is_remembered_if_the_gateway_is_killed(
    running: Venue, name: str, is_acknowledged: bool, repeated: list[str]
) -> None:
    client = await receive_report(running, name)
    await client.send(client.frame("Z9") + client.frame("0", "369=2|" if is_acknowledged else ""))
    await client.heartbeat("LATER")
    await running.fail_over()
    assert await list_repeats(running, await running.reconnect(client, 5)) == repeated


async def test_reject_causes_no_repeat_after_an_orderly_logout(running: Venue, name: str) -> None:
    client = await receive_report(running, name)
    await client.send(client.frame("Z9"))
    await client.log_off(acknowledges=True)
    assert await list_repeats(running, await running.reconnect(client, 6)) == []


async def test_logout_for_a_fault_is_remembered_if_the_gateway_is_killed(running: Venue, name: str) -> None:
    client = await receive_report(running, name)
    client.vanish()
    client = await running.reconnect(client, 3)
    number, client.number = client.number, 1
    await client.send(client.frame("0"))
    await client.until("|58=MSG_SEQ_NUM_TOO_LOW")
    await running.fail_over()
    client.number = number
    assert await list_repeats(running, await running.reconnect(client, 5)) == ["A1"]


async def test_reject_that_crosses_the_resend_request_repeats_the_reports_at_once(running: Venue, name: str) -> None:
    client = await receive_report(running, name)
    client.vanish()
    client = await running.reconnect(client, 3)
    await client.send(client.frame("Z9") + client.frame("2", "7=2|16=0|"))
    await client.until("|43=Y|")
    assert await list_repeats(running, client) == ["A1"]


async def test_only_rejected_logons_with_valid_credentials_are_counted(running: Venue, name: str) -> None:
    await (await receive_report(running, name)).log_off()
    for password in ("demo", "wrong", "demo"):
        await running.released(name)
        await (await running.logging_on(name, 1, f"98=0|108=30|554={password}|")).until_closed()
    await running.publish(SessionDisabled(name, True, "ana", ""))
    await (await running.logging_on(name)).until_closed()
    rows = running.gateway.status().sessions
    assert {row.name: row.rejected_logons for row in rows if row.rejected_logons} == {name: 2}
    assert running.session(name).count_rejected_logons(instant().monotonic + 900 * SECOND_NS) == 0
