"""The session layer of examples/fix_client.py, in the cases that the demo does not cause in `test_readme.py`."""

import socket
import subprocess
import sys
from types import SimpleNamespace

import pytest

from examples import fix_client
from tests.kit.load.fix_text import frame, utc_timestamp


class ScriptedSocket:
    """Gives one of `reads` at a time. A number stands for that many seconds of silence."""

    def __init__(self, reads: tuple[bytes | int, ...]) -> None:
        self.reads, self.now_s = iter(reads), 0
        self.sent: list[str] = []

    def settimeout(self, _: float) -> None:
        pass

    def recv(self, _: int) -> bytes:
        if isinstance(read := next(self.reads, b""), int):
            self.now_s += read
            raise TimeoutError
        return read

    def sendall(self, data: bytes) -> None:
        self.sent.append(" ".join(it for it in data.decode().split("\x01") if it.startswith(("35=", "34=", "112="))))


@pytest.fixture
def log_on(monkeypatch):
    def log_on(*reads: bytes | int) -> fix_client.Session:
        connection = ScriptedSocket((encode("A", 1), *reads))
        monkeypatch.setattr(fix_client, "time", SimpleNamespace(monotonic=lambda: connection.now_s))
        session = fix_client.Session(connection, "CRUX-1")
        session.log_on("demo")
        connection.sent.clear()
        return session

    return log_on


def encode(msg_type: str, seq_num: int, body: str = "") -> bytes:
    return frame(msg_type, "ORDINAL", seq_num, utc_timestamp(), body.replace("|", "\x01"))


@pytest.mark.parametrize("size", [1, 7, 4096])
def test_test_request_is_answered_however_the_bytes_are_split(log_on, size):
    data = encode("8", 2, "17=E1|") + encode("1", 3, "112=ARE-YOU-THERE|") + encode("8", 4, "17=E2|")
    session = log_on(*(data[start : start + size] for start in range(0, len(data), size)))
    assert (session.receive_report()[17], session.connection.sent) == ("E1", [])
    assert (session.receive_report()[17], session.connection.sent) == ("E2", ["35=0 34=2 112=ARE-YOU-THERE"])


def test_logout_waits_for_the_reply_and_acknowledges_no_unread_report(log_on):
    session = log_on(encode("8", 2, "17=E1|"), encode("1", 3, "112=ACK|"), encode("5", 4))
    session.log_out()
    assert (session.connection.sent, list(session.connection.reads)) == (["35=5 34=2"], [])


@pytest.mark.parametrize(
    ("reads", "error", "sent"),
    [
        ([29, 1, 30, 1], "the venue has stopped sending Heartbeats", ["35=0 34=2", "35=0 34=3"]),
        ([], "the venue closed the connection", []),
        ([encode("5", 2, "58=SESSION_RESET|")], "the venue logged out: SESSION_RESET", ["35=5 34=2"]),
        ([encode("8", 3)], "MsgSeqNum is 3 instead of 2; log on again", []),
        ([encode("j", 2, "58=THROTTLED|"), encode("5", 3)], "the venue rejected a message: THROTTLED", ["35=5 34=2"]),
    ],
    ids=["silence", "disconnect", "logout", "gap", "reject"],
)
def test_session_ends_with_the_reason(log_on, reads, error, sent):
    session = log_on(*reads)
    with pytest.raises(ConnectionError, match=error):
        session.receive_report()
    assert session.connection.sent == sent


def test_unfilled_order_logs_out_and_fails(log_on, monkeypatch, capsys):
    monkeypatch.setattr(fix_client, "uuid", SimpleNamespace(uuid4=lambda: SimpleNamespace(hex="NEW")))
    session = log_on(
        encode("8", 2, "97=Y|11=OLD|17=E1|150=F|39=2|54=1|55=GAMA|32=10|31=187.20|"),
        encode("8", 3, "11=NEW|17=E2|150=F|39=1|54=1|55=GAMA|32=4|31=187.25|"),
        encode("8", 4, "11=NEW|17=E3|150=4|39=4|58=MARKET_REMAINDER|"),
        encode("5", 5),
    )
    with pytest.raises(SystemExit, match="the order was not filled in full: MARKET_REMAINDER"):
        fix_client.buy(session, "10", "GAMA")
    assert capsys.readouterr().out == "fill: buy 4 GAMA at 187.25, ExecID E2\n"
    assert session.connection.sent == ["35=D 34=2", "35=5 34=3"]


def test_error_without_a_venue_says_how_to_start_one():
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{unused.getsockname()[1]}"
        command = [sys.executable, fix_client.__file__, address, "CRUX-DC", "drop-copy"]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert done.stderr.startswith(f"cannot connect to {address}: ")
    assert done.stderr.endswith("; check the address, or start the demo: make run\n")
