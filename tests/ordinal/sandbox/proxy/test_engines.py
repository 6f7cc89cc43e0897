"""What a sandbox does for stock FIX engines: dialects, TLS, other versions, and Logouts when it stops."""

import asyncio
import signal
import ssl
from pathlib import Path

import pytest
import quickfix

from gateway.fix.dictionary.tags import Version
from ordinal.client import Apply, connect_admin
from ordinal.history.messages import split_message
from tests.kit.dictionaries import SPECS, validate_frame
from tests.kit.fix_client import FixClient, framed, utc_now
from tests.kit.program import ordinal
from tests.kit.quickfixn import load_quickfixn
from tests.kit.waiting import DEADLINE_S, until
from tests.ordinal.sandbox.sandboxes import RunningSandbox, Trader, rows, rule, run_sandbox

pytestmark = pytest.mark.long

SNAPSHOT_REQUEST = "262=M|263=0|264=0|267=1|269=0|146=1|55=A|"
SUPPORTED = "is not supported; use FIX.4.2, FIX.4.4, or FIXT.1.1 with FIX 5.0, 5.0 SP1 or 5.0 SP2"


def list_events(sandbox: RunningSandbox) -> list[str]:
    return [entry["text"] for entry in sandbox.call("GET", "/messages")["messages"] if entry["kind"] == "event"]


def build_logon(version: str, more: str = "") -> bytes:
    return framed(f"35=A|49=OMS|50=DESK|56=BROKER|34=1|52={utc_now()}|98=0|108=30|{more}", version)


async def has_last_update_time(client: FixClient) -> bool:
    await client.send(client.frame("V", SNAPSHOT_REQUEST))
    return "|779=" in (await client.until("35=W|"))[-1]


@pytest.mark.parametrize(
    ("version", "more", "dictionary", "named"),
    [
        ("FIX.4.0", "", "FIX40", "BeginString(8)=FIX.4.0"),
        ("FIX.4.1", "", "FIX41", "BeginString(8)=FIX.4.1"),
        ("FIX.4.3", "", "FIX43", "BeginString(8)=FIX.4.3"),
        ("FIXT.1.1", "1137=6|", "FIXT11", "DefaultApplVerID(1137)=6"),
    ],
)
async def test_logon_in_another_version_gets_a_logout_in_that_version(
    sandbox: RunningSandbox, version: str, more: str, dictionary: str, named: str
) -> None:
    reader, writer = await asyncio.open_connection("127.0.0.1", sandbox.venue.order_entry_port)
    writer.write(build_logon(version, more))
    logout = await asyncio.wait_for(reader.read(), DEADLINE_S)
    writer.close()
    assert rows([logout.decode().replace("\x01", "|")], 8, 35, 49, 56, 57, 58) == [
        f"{version} 5 BROKER OMS DESK {named} {SUPPORTED}"
    ]
    validate_frame(logout, quickfix.DataDictionary(str(SPECS / f"{dictionary}.xml")))


async def test_log_names_the_option_that_a_client_needs(sandbox: RunningSandbox) -> None:
    client = await sandbox.log_on(version="FIXT.1.1")
    assert await has_last_update_time(client)
    for tag, reason in ((779, 2), (779, 2), (55, 2), (532, 6), (378, 5), (779, 1)):
        await client.send(client.frame("3", f"45=2|371={tag}|373={reason}|"))
    await client.heartbeat("read")
    with pytest.raises(OSError):
        await asyncio.open_connection("127.0.0.1", sandbox.venue.order_entry_port, ssl=True)
    either = "start the sandbox with --dialect quickfixj for QuickFIX/J, or --dialect quickfixn for QuickFIX/n"
    assert list_events(sandbox)[:5] == [
        f"wrong option: the client rejects tag 779; {either}",
        f"wrong option: the client rejects tag 532; {either}",
        "wrong option: the client rejects tag 378, as QuickFIX/n does; start the sandbox with --dialect quickfixn",
        "wrong option: the client requires tag 779, as QuickFIX does; start the sandbox without --dialect",
        "wrong option: the client uses TLS; start the sandbox with --tls",
    ]
    assert "with --dialect quickfixj" in (sandbox.venue.directory / "venue.log").read_text()


async def test_dialect_applies_to_all_sessions_and_a_signal_logs_them_out(tmp_path: Path) -> None:
    with run_sandbox("--data", str(tmp_path), "--dialect", "quickfixj") as (sandbox, process):
        declared = [{"comp_id": "A", "participant": "P"}, {"comp_id": "B", "participant": "P", "dialect": "strict"}]
        sandbox.call("POST", "/reset", {"session": declared})
        clients = [await sandbox.log_on(name, version="FIXT.1.1") for name in ("A", "B", "OMS")]
        clients.append(await sandbox.log_on("MD", "market_data", "FIXT.1.1"))
        assert [await has_last_update_time(client) for client in clients] == [False, True, False, False]
        async with connect_admin(sandbox.venue.url, "demo") as admin:  # its reason must not make the session a client's
            session = {"comp_id": "OWN", "participant": "OWN", "dialect": "strict", "password": "a long enough secret"}
            await admin.apply(Apply(participant=[{"name": "OWN"}], session=[session], why="first use"))
        clients.append(await sandbox.log_on("OWN", version="FIXT.1.1"))
        assert await has_last_update_time(clients[-1])
        clients.append(await sandbox.log_on("RISK", "drop_copy"))
        late = await sandbox.start(rule('{ do = "delay", seconds = 600 }, "accept"'))
        await late.order()
        await until(lambda: list_events(sandbox))
        process.send_signal(signal.SIGINT)
        for client in (*clients, late.fix):
            assert rows((await client.until("35=5|"))[-1:], 58) == ["VENUE_STOPS: the sandbox is stopping"]
            client.close()
        assert process.wait() == 0
    with run_sandbox("--data", str(tmp_path)) as (sandbox, _):
        assert await has_last_update_time(await sandbox.log_on(version="FIXT.1.1", more="141=Y|"))


async def test_quickfixn_accepts_the_reports_of_the_matcher_and_of_fix_only_orders() -> None:
    with run_sandbox("--dialect", "quickfixn") as (sandbox, _):
        sandbox.set_rules(rule('"accept", { do = "cancel", reason = 99 }'))
        for version in Version:
            copy = await sandbox.log_on(f"RISK-{version.name}", "drop_copy", version.begin_string)
            trader = Trader(await sandbox.log_on(version.name, version=version.begin_string))
            for cl_ord_id, terms in (("PLAIN", "40=2|44=5"), ("KEPT", "40=P|18=M")):
                await trader.order(cl_ord_id, f"38=10|{terms}|1724=5|9001=VWAP")
                assert await trader.read(2, 150, 1724, 9001) == ["0 - VWAP", "4 - VWAP"]
            await copy.until(f"|115={version.name}|")
            copied = await copy.frames(3)
            assert rows(copied, 11, 150, 9001) == ["PLAIN 4 -", "KEPT 0 -", "KEPT 4 -"]
            for client in (trader.fix, copy):
                for message in client.received.split(b"8=FIX")[1:]:
                    fields = [(int(tag), value.decode()) for tag, value in split_message(b"8=FIX" + message)]
                    assert load_quickfixn(version).list_problems([it for it in fields if it[0] != 9001]) == []


async def test_tls_uses_a_generated_authority_that_outlasts_a_restart(tmp_path: Path) -> None:
    with run_sandbox("--data", str(tmp_path), "--tls") as (sandbox, _):
        trusting = ssl.create_default_context(cadata=sandbox.call("GET", "")["authority"])
        trusting.verify_flags |= ssl.VERIFY_X509_STRICT
        plain = await FixClient.connect(sandbox.venue.order_entry_port)
        await plain.log_on()
        assert await plain.until_closed() == []
        (event,) = list_events(sandbox)
        assert event.endswith(f"; the client must use TLS 1.2 or later, and trust {tmp_path / 'authority.pem'}")
    with run_sandbox("--data", str(tmp_path), "--tls") as (sandbox, process):
        venue, connections = sandbox.venue, []
        async with asyncio.timeout(DEADLINE_S):
            for host, port in (("localhost", venue.drop_copy_port), ("127.0.0.1", venue.order_entry_port)):
                reader, writer = await asyncio.open_connection(host, port, ssl=trusting)
                connections.append((reader, writer))
                writer.write(build_logon("FIX.4.4"))
                await reader.readuntil(b"\x0135=A\x01")
            sandbox.call("POST", "/reset", {"keep_sessions": True})
            order = f"11=X|55=A|54=1|60={utc_now()}|38=1|40=1|9001={'x' * 15_000}|"
            writer.write(framed(f"35=D|49=OMS|50=DESK|56=BROKER|34=2|52={utc_now()}|{order}"))
            for reader, _ in connections:
                await reader.readuntil(b"\x01150=F\x01")
            process.terminate()
            for reader, writer in connections:
                await reader.readuntil(b"the sandbox is stopping")
                writer.close()
        assert process.wait() == 0


async def test_second_run_of_a_sample_client_gets_the_command_that_resets(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('"accept"'))
    await client.order()
    await client.read(1)
    command = f"sandbox reset --url {sandbox.venue.url}"
    for _ in range(2):
        await client.order()
        await client.send("F", "11=X|41=X|60=20260101-00:00:00")
        await client.fix.send(client.fix.frame("q", "11=X|530=7|60=20260101-00:00:00|"))
    for text in await client.read(6, 58):
        assert text.startswith("DUPLICATE_CL_ORD_ID: ClOrdID(11) was used before")
        assert text.endswith(f"; send a new one, or forget all orders with `ordinal {command}`")
    assert ordinal(*command.split()).returncode == 0
    client = await sandbox.start(rule('"accept"'))
    await client.order()
    assert await client.read(1, 150) == ["0"]


async def test_log_explains_garbled_messages(sandbox: RunningSandbox) -> None:
    bar = "the delimiter is '|', but must be SOH, the byte 0x01"
    stranger = await FixClient.connect(sandbox.venue.order_entry_port)
    await stranger.send(build_logon("FIX.4.4", "554=hunter2|").replace(b"\x01", b"|"))
    assert await stranger.until_closed() == []
    client = await sandbox.log_on()
    await client.send(b"8=FIX.4.4\x019=5\x0135=0\x0110=000\x018=FIX.4.4|9=5|35=0|10=163|")
    await until(lambda: len(list_events(sandbox)) == 3)
    assert list_events(sandbox) == [
        f"disconnected: NO_LOGON: the first message is not a valid Logon ({bar})",
        "garbled message ignored: CheckSum(10) is 000, but must be 163",
        f"garbled message ignored: {bar}",
    ]
    assert "hunter2" not in str(sandbox.call("GET", "/messages"))
