"""Transcript parsing, message comparison and playback as initiator and acceptor."""

import asyncio
import json
import socket
from hashlib import sha256
from importlib.metadata import version
from pathlib import Path

import psutil
import pytest

from exchange.runtime.times import SECOND_NS
from ordinal.errors import UnreachableError, UsageError
from ordinal.fix_tools.certify import Certification, play_all, render_record
from ordinal.fix_tools.transcript import Placeholders, TranscriptError, compare_messages, frame_to_send, read_transcript
from tests.kit.fix_client import framed
from tests.kit.ports import free_port
from tests.kit.program import ordinal
from tests.kit.waiting import until

NAMES = {"SENDER": "US", "TARGET": "THEM", "PASSWORD": "secret", "VERSION": "FIX.4.4", "EMPTY": ""}
PLACEHOLDERS = Placeholders(NAMES, 7, 4, 50)
NOW = 1_767_603_600 * SECOND_NS

INITIATOR = """# connects first
iCONNECT
I35=A|98=0|108=30|
E35=A|98=0|108=30|
I35=1|112=HELLO|
E35=0|112=HELLO|
eDISCONNECT
"""
ACCEPTOR = """eCONNECT
E35=A|34=1|98=0|108=30|
I35=A|98=0|108=30|
E35=1|112=<ANY>|
I35=0|112=HELLO|
iDISCONNECT
"""


@pytest.mark.parametrize(
    ("message", "sent"),
    [
        ("35=0|", "8=FIX.4.4|9=45|35=0|49=US|56=THEM|34=7|52=20260105-09:00:00|10=220|"),
        ("35=0|49=X|52=<NONE>|34=<OUT-1>|", "8=FIX.4.4|9=23|35=0|56=THEM|49=X|34=6|10=136|"),
        ("8=FIX.4.2|35=2|7=<IN>|16=0|", "8=FIX.4.2|9=14|35=2|7=4|16=0|10=081|"),
        ("8=FIX.4.4|9=3|35=0|10=0|", "8=FIX.4.4|9=3|35=0|10=0|"),
        ("8=FIX.4.4|35=D|11=<ID>|41=<ID+2>|554=<EMPTY>|", "8=FIX.4.4|9=17|35=D|11=50|41=52|10=249|"),
    ],
)
def test_missing_fields_are_added_when_sending(message: str, sent: str) -> None:
    assert frame_to_send(message, PLACEHOLDERS, NOW) == sent.replace("|", "\x01").encode()


@pytest.mark.parametrize(
    ("expected", "received", "output"),
    [
        ("35=0|", "8=FIX.4.4|35=0|34=4|56=US|49=THEM|52=20260105-09:00:00|", ""),
        ("35=0|112=A<ANY>Z|52=<NONE>|34=<IN+1>|", "8=FIX.4.4|35=0|49=THEM|56=US|34=5|112=AtoZ|", ""),
        (
            "35=0|112=A|",
            "8=FIX.4.4|35=1|49=THEM|56=US|34=4|52=now|58=why|",
            "35 is 1, not 0; 52 is now, not <TIME>; missing 112=A; unexpected 58=why",
        ),
        ("8=FIX.4.4|9=5|35=0|52=00000000-00:00:00|10=0|", "8=FIX.4.4|35=0|52=20260105-09:00:00.123|", ""),
        ("8=FIX.4.4|35=5|58=<OUT>|", "8=FIX.4.4|35=5|58=8|", "58 is 8, not <OUT>"),
        (
            "8=FIX.4.4|35=A|554=right|925=<NONE>|",
            "8=FIX.4.4|35=A|95=5|96=a|1=b|554=wrong|925=new|",
            "554 is ***, not ***; unexpected 925=***; unexpected 95=5; unexpected 96=***",
        ),
    ],
)
def test_differences_are_reported_per_tag(expected: str, received: str, output: str) -> None:
    assert compare_messages(expected, received, PLACEHOLDERS) == output


@pytest.mark.parametrize(
    ("text", "output"),
    [
        ("iCONNECT\nx", "line 2: expected a # comment, or a step starting with i, e, I, E or W"),
        ("iCONECT", "line 1: allowed after i: CONNECT, DISCONNECT, PAUSE"),
        ("\nI34=1|", "line 2: a message must start with 8= or 35="),
    ],
)
def test_syntax_error_names_the_line(text: str, output: str) -> None:
    with pytest.raises(TranscriptError) as rejected:
        read_transcript(text)
    assert str(rejected.value) == output


def is_listening(port: int) -> bool:
    """Whether this process listens on the port. Does not connect to it. A port can be bound before it listens."""
    return any(it.laddr.port == port and it.status == psutil.CONN_LISTEN for it in psutil.Process().net_connections())


async def test_an_initiator_and_an_acceptor_can_be_played_against_each_other(tmp_path: Path) -> None:
    port = free_port()
    theirs = NAMES | {"SENDER": "THEM", "TARGET": "US"}
    for name, text in (("initiator", INITIATOR), ("acceptor", ACCEPTOR)):
        (tmp_path / f"{name}.fix").write_text(text)
    acceptor = Certification("127.0.0.1", port, theirs, listen=True)
    listening = play_all(acceptor, tmp_path / "acceptor.fix")
    acceptor_result = asyncio.ensure_future(anext(listening))
    await until(lambda: is_listening(port))
    initiator = Certification("127.0.0.1", port, NAMES)
    outcomes = [outcome async for outcome in play_all(initiator, tmp_path / "initiator.fix")]
    assert [outcome.failure for outcome in (*outcomes, await acceptor_result)] == ["", ""]
    await listening.aclose()
    assert json.loads(render_record(acceptor, outcomes, NOW, NOW + SECOND_NS)) == {
        "started": "20260105-09:00:00.000000",
        "ended": "20260105-09:00:01.000000",
        "program": f"ordinal {version('ordinal-exchange')}",
        "address": f"127.0.0.1:{port}",
        "peer_role": "initiator",
        "tls": False,
        "any_text": False,
        "sender": "THEM",
        "target": "US",
        "version": "FIX.4.4",
        "passed": True,
        "transcripts": [
            {"name": "initiator.fix", "sha256": sha256(INITIATOR.encode()).hexdigest(), "failure": ""},
        ],
    }


async def test_listener_closes_a_connection_that_no_step_expects(tmp_path: Path) -> None:
    (tmp_path / "a.fix").write_text("eCONNECT\neDISCONNECT\n")
    port = free_port()
    listening = play_all(Certification("127.0.0.1", port, NAMES, listen=True), tmp_path)
    outcome = asyncio.ensure_future(anext(listening))
    await until(lambda: is_listening(port))
    (_, expected), (reader, extra) = [await asyncio.open_connection("127.0.0.1", port) for _ in range(2)]
    expected.close()
    assert (await outcome).failure == ""
    async with asyncio.timeout(30):
        await listening.aclose()
        assert await reader.read() == b""
    extra.close()


async def test_connection_reset_fails_the_transcript(tmp_path: Path) -> None:
    def reset(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.transport.abort()

    (tmp_path / "a.fix").write_text("iCONNECT\nE35=0|\n")
    (tmp_path / "b.fix").write_text("iCONNECT\n" + 10 * "I35=0|\n" + "eDISCONNECT\n")
    async with await asyncio.start_server(reset, "127.0.0.1", 0) as server:
        played = Certification("127.0.0.1", server.sockets[0].getsockname()[1], NAMES)
        outcomes = [outcome.failure async for outcome in play_all(played, tmp_path)]
    assert outcomes[0] == "line 2: expect 35=0|: the peer closed the connection"
    assert outcomes[1].endswith(": send 35=0|: Connection lost")


async def test_missing_transcript_and_unreachable_peer_raise(tmp_path: Path) -> None:
    played = Certification("127.0.0.1", free_port(), NAMES)
    with pytest.raises(UsageError, match=r"no transcript; allowed: a file, or a directory with \*\.fix or \*\.def"):
        await anext(play_all(played, tmp_path))
    (tmp_path / "a.fix").write_text(INITIATOR)
    with pytest.raises(UnreachableError, match="Connect"):
        await anext(play_all(played, tmp_path))


@pytest.mark.parametrize(
    ("answer", "failure"),
    [
        (framed(f"35=0|49=THEM|56=US|34={'9' * 5_000}|52=20260105-09:00:00|"), ""),
        (b"8=FIX.4.4\x019=70000\x01", "line 2: expect 35=0|: MESSAGE_TOO_LONG: a message is longer than 65536 bytes"),
    ],
)
async def test_oversized_peer_input_produces_a_result(tmp_path: Path, answer: bytes, failure: str) -> None:
    (tmp_path / "a.fix").write_text("iCONNECT\nE35=0|\n")
    loop = asyncio.get_running_loop()
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.setblocking(False)
        played = play_all(Certification("127.0.0.1", server.getsockname()[1], NAMES), tmp_path)
        outcome = asyncio.ensure_future(anext(played))
        peer, _ = await loop.sock_accept(server)
        with peer:
            await loop.sock_sendall(peer, answer)
            assert (await outcome).failure == failure
    await played.aclose()


async def test_wait_step_skips_other_messages(tmp_path: Path) -> None:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        for number, (msg_type, rest) in enumerate((("1", "112=A|"), ("0", "112=A|"), ("0", "112=B|"), ("5", "")), 1):
            writer.write(framed(f"35={msg_type}|49=THEM|56=US|34={number}|52=20260105-09:00:00|{rest}"))
        await reader.read()
        writer.close()
        await writer.wait_closed()
        closed.release()

    closed = asyncio.Semaphore(0)
    (tmp_path / "a.def").write_text("iCONNECT\niPAUSE\nW35=0|112=B|\nE35=5|\n")
    (tmp_path / "b.fix").write_text("iCONNECT\nW35=0|112=C|\n")
    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        played = Certification("127.0.0.1", server.sockets[0].getsockname()[1], NAMES, wait_s=0.6)
        outcomes = [outcome.failure async for outcome in play_all(played, tmp_path)]
        for _ in outcomes:
            await closed.acquire()
    last = "112 is B, not C; received: 8=FIX.4.4|35=0|49=THEM|56=US|34=3|52=20260105-09:00:00|112=B|"
    assert outcomes == ["", f"line 2: wait for 35=0|112=C|: timed out after 0.6 s; last mismatch: {last}"]


def test_command_exits_with_1_when_a_transcript_fails(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        (tmp_path / "a.fix").write_text("iCONNECT\nE35=0|\n")
        address = f"127.0.0.1:{server.getsockname()[1]}"
        command = ("certify", address, "--script", str(tmp_path), "--session", "US", "--wait", "0.1")
        output = ordinal(*command)
        unwritten = ordinal(*command, "--record", str(tmp_path))
    outcome = "a.fix: line 2: expect 35=0|: timed out after 0.1 s\n"
    assert (output.returncode, output.stdout, output.stderr) == (1, outcome, "1 of 1 transcripts failed\n")
    assert (unwritten.returncode, unwritten.stdout, unwritten.stderr) == (
        2, outcome, f"--record {tmp_path}: Is a directory; choose a writable path\n",
    )  # fmt: skip
