"""PossResend(97)=Y after a failover that may have lost journal records. For resets, see test_epochs.py."""

import pytest

from tests.kit.fix_client import FixClient, values
from tests.kit.in_process_venue import Venue
from tests.kit.waiting import until


async def cancel_all(client: FixClient, request_id: str) -> None:
    await client.send(client.frame("q", f"11={request_id}|530=1|55=ALFA|60=20260105-09:00:00|"))


def summarize(messages: list[str]) -> list[tuple[str, str, bool]]:
    """Return the MsgType and ClOrdID of each message, and whether it has PossResend."""
    return [(message[3], values([message], 11)[0], "|97=Y|" in message) for message in messages]


@pytest.mark.parametrize("reader", ["ACME-1", "ACME-DC"])
async def test_messages_about_events_before_an_unclean_failover_have_poss_resend(reader: str, running: Venue) -> None:
    clients = {name: await running.logged_on(name) for name in ("ACME-1", "ACME-DC")}
    await running.stop_client("partitioner")
    await clients["ACME-1"].order("A1", "buy 10 ALFA 9.90")
    await cancel_all(clients["ACME-1"], "M1")
    await until(lambda: running.session().in_flight == 2)
    await running.orders().writers["sym-1"].drain()
    await clients["ACME-1"].heartbeat("JOURNALS THE DURABLE REQUESTS")
    await running.kill_gateway()
    await running.stop_sequencer()
    await running.start_sequencer()
    await running.start_gateway()
    for name, before in clients.items():
        clients[name] = await running.connect(name, number=before.number)
        await clients[name].log_on()
        await clients[name].frames(1)
    acme = clients["ACME-1"]
    await acme.order("A2", "buy 10 ALFA 9.90")
    running.start_partitioner()
    messages = await clients[reader].until("|11=A2|")
    await cancel_all(acme, "M2")
    messages += await clients[reader].frames(2)
    assert summarize(messages) == [
        ("8", "A1", True),
        ("8", "A1", True),
        ("r", "M1", True),
        ("8", "A2", False),
        ("8", "A2", False),
        ("r", "M2", False),
    ]
