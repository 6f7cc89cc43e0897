"""Transcripts say what holds and what does not, in words; one end can be played against the other."""

import asyncio
import json
import socket
from hashlib import sha256
from importlib.metadata import version
from pathlib import Path

import pytest

from gateway.fix.instant import NANOSECONDS_PER_SECOND
from operations.errors import UnreachableError, UsageError
from operations.fix_tools.certify import Certification, play_all, record_of
from operations.fix_tools.transcript import Side, TranscriptError, difference, frame_to_send, read_transcript
from tests.gateway.fix_client import framed
from tests.gateway.in_process_venue import until
from tests.operations.running_demo import ordinal

NAMES = {"SENDER": "US", "TARGET": "THEM", "PASSWORD": "secret", "VERSION": "FIX.4.4", "EMPTY": ""}
SIDE = Side(NAMES, 7, 4, 50)
NOW = 1_767_603_600 * NANOSECONDS_PER_SECOND

INITIATOR = """# waits for nobody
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
def test_a_message_is_sent_as_it_stands_but_for_what_it_leaves_out(message: str, sent: str) -> None:
    assert frame_to_send(message, SIDE, NOW) == sent.replace("|", "\x01").encode()


@pytest.mark.parametrize(
    ("expected", "received", "said"),
    [
        ("35=0|", "8=FIX.4.4|35=0|34=4|56=US|49=THEM|52=20260105-09:00:00|", ""),
        ("35=0|112=A<ANY>Z|52=<NONE>|34=<IN+1>|", "8=FIX.4.4|35=0|49=THEM|56=US|34=5|112=AtoZ|", ""),
        (
            "35=0|112=A|",
            "8=FIX.4.4|35=1|49=THEM|56=US|34=4|52=now|58=why|",
            "35 is 1, not 0; 52 is now, not <TIME>; lacks 112=A; has 58=why",
        ),
        ("8=FIX.4.4|9=5|35=0|52=00000000-00:00:00|10=0|", "8=FIX.4.4|35=0|52=20260105-09:00:00.123|", ""),
        ("8=FIX.4.4|35=5|58=<OUT>|", "8=FIX.4.4|35=5|58=8|", "58 is 8, not <OUT>"),
        (
            "8=FIX.4.4|35=A|554=right|925=<NONE>|",
            "8=FIX.4.4|35=A|95=5|96=a|1=b|554=wrong|925=new|",
            "554 is ***, not ***; has 925=***; has 95=5; has 96=***",
        ),
    ],
)
def test_a_difference_is_told_tag_by_tag(expected: str, received: str, said: str) -> None:
    assert difference(expected, received, SIDE) == said


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("iCONNECT\nx", "line 2: allowed: #, and i, e, I, E or W with what follows it"),
        ("iCONECT", "line 1: allowed behind i: CONNECT, DISCONNECT, PAUSE"),
        ("\nI34=1|", "line 2: a message begins with 8= or 35="),
    ],
)
def test_a_line_that_is_none_of_the_language_is_named(text: str, said: str) -> None:
    with pytest.raises(TranscriptError) as rejected:
        read_transcript(text)
    assert str(rejected.value) == said


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port: int = probe.getsockname()[1]
        return port


def is_taken(port: int) -> bool:
    """Whether somebody listens there, found out without a connection."""
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return True
    return False


async def test_an_initiator_and_an_acceptor_can_be_played_against_each_other(tmp_path: Path) -> None:
    port = free_port()
    theirs = NAMES | {"SENDER": "THEM", "TARGET": "US"}
    for name, text in (("initiator", INITIATOR), ("acceptor", ACCEPTOR)):
        (tmp_path / f"{name}.fix").write_text(text)
    acceptor = Certification("127.0.0.1", port, theirs, listen=True)
    listening = play_all(acceptor, tmp_path / "acceptor.fix")
    held = asyncio.ensure_future(anext(listening))
    await until(lambda: is_taken(port))
    initiator = Certification("127.0.0.1", port, NAMES)
    outcomes = [outcome async for outcome in play_all(initiator, tmp_path / "initiator.fix")]
    assert [outcome.failure for outcome in (*outcomes, await held)] == ["", ""]
    await listening.aclose()
    assert json.loads(record_of(acceptor, outcomes, NOW, NOW + NANOSECONDS_PER_SECOND)) == {
        "began": "20260105-09:00:00.000000",
        "ended": "20260105-09:00:01.000000",
        "program": f"ordinal {version('ordinal-exchange')}",
        "address": f"127.0.0.1:{port}",
        "tried": "initiator",
        "tls": False,
        "any_text": False,
        "sender": "THEM",
        "target": "US",
        "version": "FIX.4.4",
        "held": True,
        "transcripts": [
            {"name": "initiator.fix", "sha256": sha256(INITIATOR.encode()).hexdigest(), "failure": ""},
        ],
    }


async def test_a_peer_that_cuts_the_connection_is_a_transcript_that_does_not_hold(tmp_path: Path) -> None:
    def cut(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.transport.abort()

    (tmp_path / "a.fix").write_text("iCONNECT\nE35=0|\n")
    (tmp_path / "b.fix").write_text("iCONNECT\n" + 10 * "I35=0|\n" + "eDISCONNECT\n")
    async with await asyncio.start_server(cut, "127.0.0.1", 0) as server:
        played = Certification("127.0.0.1", server.sockets[0].getsockname()[1], NAMES)
        outcomes = [outcome.failure async for outcome in play_all(played, tmp_path)]
    assert outcomes[0] == "line 2: expect 35=0|: the connection was closed instead"
    assert outcomes[1].endswith(": send 35=0|: Connection lost")


async def test_nobody_there_and_no_transcript_are_no_failure_of_the_peer(tmp_path: Path) -> None:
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
async def test_whatever_a_peer_says_is_an_outcome(tmp_path: Path, answer: bytes, failure: str) -> None:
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


async def test_what_is_waited_for_may_come_behind_other_messages(tmp_path: Path) -> None:
    async def say(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        for number, (msg_type, rest) in enumerate((("1", "112=A|"), ("0", "112=A|"), ("0", "112=B|"), ("5", "")), 1):
            writer.write(framed(f"35={msg_type}|49=THEM|56=US|34={number}|52=20260105-09:00:00|{rest}"))
        await reader.read()
        writer.close()
        await writer.wait_closed()
        gone.release()

    gone = asyncio.Semaphore(0)
    (tmp_path / "a.def").write_text("iCONNECT\niPAUSE\nW35=0|112=B|\nE35=5|\n")
    (tmp_path / "b.fix").write_text("iCONNECT\nW35=0|112=C|\n")
    async with await asyncio.start_server(say, "127.0.0.1", 0) as server:
        played = Certification("127.0.0.1", server.sockets[0].getsockname()[1], NAMES, wait_s=0.6)
        outcomes = [outcome.failure async for outcome in play_all(played, tmp_path)]
        for _ in outcomes:
            await gone.acquire()
    last = "112 is B, not C; this came: 8=FIX.4.4|35=0|49=THEM|56=US|34=3|52=20260105-09:00:00|112=B|"
    assert outcomes == ["", f"line 2: wait for 35=0|112=C|: nothing came within 0.6 s, but this: {last}"]


def test_the_command_ends_with_1_when_a_transcript_does_not_hold(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        (tmp_path / "a.fix").write_text("iCONNECT\nE35=0|\n")
        address = f"127.0.0.1:{server.getsockname()[1]}"
        command = ("certify", address, "--script", str(tmp_path), "--session", "US", "--wait", "0.1")
        said = ordinal(*command)
        unwritten = ordinal(*command, "--record", str(tmp_path))
    outcome = "a.fix: line 2: expect 35=0|: nothing came within 0.1 s\n"
    assert (said.returncode, said.stdout, said.stderr) == (1, outcome, "1 of 1 transcripts do not hold\n")
    assert (unwritten.returncode, unwritten.stdout, unwritten.stderr) == (
        2, outcome, f"--record {tmp_path}: Is a directory; allowed: a file to write\n",
    )  # fmt: skip
