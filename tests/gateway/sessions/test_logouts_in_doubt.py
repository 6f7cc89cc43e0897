"""Reports are sent again if, and only if, a client may have counted a Logout in place of one (decision 28)."""

import pytest

from ordinal.exchange.records.trading.reference_data import SessionDisabled
from tests.kit.fix_client import FixClient, values
from tests.kit.in_process_venue import Venue
from tests.kit.waiting import until

pytestmark = pytest.mark.parametrize("name", ["ACME-1", "ACME-DC"])


async def receive_report(running: Venue, name: str) -> FixClient:
    """Return a client that has received the report of order A1, with MsgSeqNum 2."""
    trader = await running.logged_on()
    client = trader if name == "ACME-1" else await running.logged_on(name)
    await trader.order("A1", "buy 10 ALFA 9.90")
    await client.until("|11=A1|")
    return client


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
    client = await running.reconnect(client, 5)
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
