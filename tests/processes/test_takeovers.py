"""Gateway failover: another gateway takes over a session without any of the failed gateway's local state."""

import os
import re
import select
import signal
from pathlib import Path

import pytest

from exchange.runtime.operating_system import open_pidfd
from tests.kit.configs import write_demo
from tests.kit.fix_client import FixClient, framed, values
from tests.kit.macos import needs_linux
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S, wait_until

pytestmark = pytest.mark.long

SECOND_GATEWAY = """
[process.gateway-2]
runs = ["gateway"]
order_entry_port = 9001
"""


SEPARATE_PORT_GATEWAY = SECOND_GATEWAY.replace("9001", "9003")
"""A second gateway on its own port, so that a test can choose the gateway."""


def gateway_of(venue: RunningVenue, session: str) -> str:
    """Return the gateway of a session's latest logon."""
    return list_gateways(venue, session)[-1]


def list_gateways(venue: RunningVenue, session: str) -> list[str]:
    """Return the gateway of each logon of a session."""
    return [each["process"] for each in venue.poll_events("logged on") if each["session"] == session]


async def log_on(venue: RunningVenue, session: str, number: int = 1) -> FixClient:
    """Log on with MsgSeqNum `number`, leaving the reply unread."""
    earlier = len(list_gateways(venue, session))
    client = await FixClient.connect(venue.order_entry_port, session, number)
    await client.log_on()
    await client.first_frame()
    wait_until(lambda: len(list_gateways(venue, session)) > earlier)  # the log line can follow the reply
    return client


async def log_on_elsewhere(venue: RunningVenue, session: str, gateway: str) -> FixClient:
    """Log on repeatedly until the kernel assigns the connection to a gateway other than `gateway`."""
    client = await log_on(venue, session)
    while gateway_of(venue, session) == gateway:
        await client.log_off()
        client = await log_on(venue, session, client.number)
    return client


def kill(venue: RunningVenue, gateway: str) -> None:
    """Delete a gateway's files, kill it, and wait for its exit so that the kernel routes no connection to it."""
    pid = venue.pids()[gateway]
    for file in (venue.data / "run").glob(f"{gateway}.*"):
        file.unlink()
    gone = open_pidfd(pid)
    os.kill(pid, signal.SIGKILL)
    assert select.select([gone], [], [], DEADLINE_S)[0] == [gone]
    os.close(gone)


@needs_linux
async def test_failover_keeps_seq_nums_and_reports(scratch: Path) -> None:
    with running_venue(scratch / "data", write_demo(scratch, append=SECOND_GATEWAY)) as venue:
        acme = await log_on(venue, "ACME-1")
        dying = gateway_of(venue, "ACME-1")
        bolt = await log_on_elsewhere(venue, "BOLT-1", dying)
        await acme.order("A1", "buy 100 ALFA 9.90")
        await acme.frames(2)
        kill(venue, dying)
        await acme.until_closed()
        before = acme.received
        for fill in (1, 2):
            await bolt.order(f"B{fill}", "sell 1 ALFA 9.90")
            await bolt.until(f"|11=B{fill}|")
        acme = await log_on(venue, "ACME-1", acme.number)
        answer, *missed = await acme.until("|14=2|")
        received = [int(number) for number in re.findall(rb"\x0134=(\d+)", before + acme.received)]
        assert received == list(range(1, len(received) + 1))
        if missed[0].endswith("|7=2|16=0|"):
            # The journal does not show the order as durable yet. Resending it must not create a second order.
            order, logon = acme.order_frame("A1", "buy 100 ALFA 9.90"), acme.frame("A", "98=0|108=30|")
            await acme.send(as_poss_dup(order, 2) + as_poss_dup(logon, 3))
            acme.number = 4
            missed.pop(0)
        assert (answer[:5], values(missed, 14)) == ("35=A|", ["1", "2"])
        await acme.cancel("A2", "A1")
        canceled = (await acme.until("|11=A2|"))[-1]
        assert (values([canceled], 14), values([canceled], 39)) == (["2"], ["4"])
        acme.close()
        bolt.close()


def as_poss_dup(frame: bytes, number: int) -> bytes:
    """Rebuild a frame with its original MsgSeqNum `number` and PossDupFlag(43)=Y."""
    head, body = frame.split(b"\x0152=", 1)
    sent, rest = body.split(b"\x01", 1)
    start = head.index(b"35=")
    number_at = head.rindex(b"34=")
    text = head[start:number_at] + b"34=%d\x0143=Y\x01122=%b\x0152=%b\x01" % (number, sent, sent)
    return framed((text + rest[: rest.rindex(b"10=")]).decode().replace("\x01", "|"))


async def test_duplicate_logon_is_rejected_before_owner_reconnects_to_sequencer(
    scratch: Path,
) -> None:
    limit = "\n[limits]\nowner_grace_ms = 20_000\nstall_timeout_ms = 120_000\n"
    with running_venue(scratch / "data", write_demo(scratch, append=SEPARATE_PORT_GATEWAY + limit)) as venue:
        first = await log_on(venue, "ACME-1")
        await first.frames(1)
        before = venue.pids()
        os.kill(before["gateway-1"], signal.SIGSTOP)
        os.kill(before["sequencer"], signal.SIGKILL)
        second, new = [await FixClient.connect(venue.port_base + 3, name) for name in ("ACME-1", "BOLT-1")]
        await second.log_on()
        await new.log_on()
        assert (await new.first_frame()).startswith("35=A|")  # its claim was sent after that of the second logon
        os.kill(before["gateway-1"], signal.SIGCONT)
        assert await second.until_closed() == []
        assert len(await first.heartbeat("A")) == 1
        first.close()
        new.close()


async def test_sessions_fail_over_from_hung_gateway(scratch: Path) -> None:
    limit = "\n[limits]\nhang_timeout_s = 3\n"
    with running_venue(scratch / "data", write_demo(scratch, append=SEPARATE_PORT_GATEWAY + limit)) as venue:
        first = await log_on(venue, "ACME-1")
        await first.frames(1)
        os.kill(venue.pids()["gateway-1"], signal.SIGSTOP)
        answer = ""
        while not answer:  # closed while the hung gateway owns the session
            second = await FixClient.connect(venue.port_base + 3, "ACME-1", first.number)
            await second.log_on()
            answer = await second.first_frame()
            second.close()
        assert answer == "35=A|49=ORDINAL|56=ACME-1|34=2|52=T|98=0|108=30|"
        first.close()
