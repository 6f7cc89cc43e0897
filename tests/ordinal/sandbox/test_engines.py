"""What a sandbox does for stock FIX engines: dialects, TLS, other versions, and Logouts when it stops."""

import asyncio
import signal
import ssl
from pathlib import Path

import pytest
import quickfix

from ordinal.client import Apply, connect_admin
from tests.kit.dictionaries import SPECS, validate_frame
from tests.kit.fix_client import FixClient, framed, utc_now
from tests.kit.waiting import DEADLINE_S, until
from tests.ordinal.sandbox.sandboxes import RunningSandbox, rows, rule, run_sandbox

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
    for reason in ("371=779|373=2|", "371=779|373=2|", "371=55|373=2|", "371=532|373=6|", "371=779|373=1|"):
        await client.send(client.frame("3", f"45=2|{reason}"))
    await client.heartbeat("read")
    with pytest.raises(OSError):
        await asyncio.open_connection("127.0.0.1", sandbox.venue.order_entry_port, ssl=True)
    assert list_events(sandbox)[:4] == [
        "wrong option: the client rejects tag 779, as QuickFIX/J does; start the sandbox with --dialect quickfixj",
        "wrong option: the client rejects tag 532, as QuickFIX/J does; start the sandbox with --dialect quickfixj",
        "wrong option: the client requires tag 779, as QuickFIX does; start the sandbox without --dialect quickfixj",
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
