"""A garbled frame is explained once, without waiting for more input, and without revealing a password."""

import pytest

from gateway.fix.codec.framing import Framing
from tests.kit.wire import framed, soh

GOOD = soh("8=FIX.4.4|9=5|35=0|10=163|")
SOH = "SOH, the byte 0x01"


def list_faults(*reads: bytes) -> list[str]:
    framing, faults = Framing(b"FIX.4.4", 65_536, 10), []
    framing.on_garbled, framing.public_password = faults.append, b"demo"
    for data in reads:
        framing.receive(data)
        while framing.next_frame():
            pass
    return faults


@pytest.mark.parametrize(
    ("data", "fault"),
    [
        (soh("8=FIX.4.4|9=5|35=0|10=000|"), "CheckSum(10) is 000, but must be 163"),
        (soh("8=FIX.4.4|9=5|35=0|10=7|"), "CheckSum(10) is 7, but must be 163"),
        (soh("8=FIX.4.4|9=5|35=0|10=A3|"), "CheckSum(10) is not a number, but must be 163"),
        (soh("8=FIX.4.4|9=5|35=0|10=163\n"), f"CheckSum(10) must end with {SOH}, after its three digits"),
        (soh("8=FIX.4.2|9=4|35=0|10=163|"), "BodyLength(9) is 4, but must be 5"),
        (soh("8=FIXT.1.1|9=26|35=0|10=163|"), "BodyLength(9) is 26, but must be 5"),
        (soh("8=FIX.4.4|9=99999999999999999999|35=0|10=163|"), "BodyLength(9) is 99999999999999999999, but must be 5"),
        (soh("8=FIX.4.4|9=...|35=0|10=...|"), "BodyLength(9) is not a number, but must be 5"),
        (soh("8=FIX.4.4|9=5|35=0|") + GOOD, "BodyLength(9) is 5, but no CheckSum(10) follows that many bytes"),
        (soh("8=FIX.4.4|35=0|9=5|10=163|"), f"BeginString(8) must be followed by {SOH}, and BodyLength(9)"),
        (framed("34=2|35=0|"), "MsgType(35) must be the third field"),
        (b"8=FIX.4.4|9=5|35=0|10=163|", f"the delimiter is '|', but must be {SOH}"),
        (b"8=FIX.4.4^A9=5^A35=0^A10=163^A", f"the delimiter is '^A', but must be {SOH}"),
        (GOOD.replace(b"\x01", b"\n"), f"the delimiter is '\\n', but must be {SOH}"),
        (GOOD + b"\r\n", "the input does not begin with 8=FIX"),
        (b"\x16\x03\x01", "the client begins a TLS handshake, but this port expects plain FIX"),
    ],
)
def test_fault_is_reported_at_once_and_only_once(data: bytes, fault: str) -> None:
    assert list_faults(data) == [fault]
    assert list_faults(data, GOOD, GOOD) == [fault]


@pytest.mark.parametrize("body", ["35=0|110=5|58=10=123|", "35=0|354=9|355=x|10=000||"])
def test_valid_frame_is_not_reported_wherever_it_is_split(body: str) -> None:
    frame = framed(body)
    assert [at for at in range(len(frame)) if list_faults(frame[:at], frame[at:])] == []


@pytest.mark.parametrize("secret", ["554=hunter2", "554=other", "554=demo|925=hunter2", "95=2|96=ab", "58=x554=y"])
def test_checksum_of_a_secret_is_hidden(secret: str) -> None:
    frame = framed(f"35=A|{secret}|")
    assert list_faults(frame[:-4] + b"%03d\x01" % ((int(frame[-4:-1]) + 3) % 256)) == [
        "CheckSum(10) must be the sum of all bytes before 10=, modulo 256; it is hidden in a message with a password"
    ]


def test_published_password_is_no_secret() -> None:
    frame = framed("35=A|789=1|553=ACME-1|554=demo|")
    assert list_faults(frame[:-4] + b"999\x01") == [f"CheckSum(10) is 999, but must be {frame[-4:-1].decode()}"]


def test_placeholder_checksum_reveals_nothing_of_a_password() -> None:
    first, second = (list_faults(framed(f"35=A|554={secret}|")[:-4] + b"000\x01") for secret in ("abc", "abd"))
    assert first == second


def test_nested_long_frames_are_not_examined() -> None:
    data = b"9" * 60_000 + b"\x01"
    for _ in range(10):  # each has the right BodyLength(9), and all share one wrong CheckSum(10)
        data = b"8=FIX.4.4\x019=%d\x0135=A\x01%b" % (len(data) + 5, data)
    fault = "BodyLength(9), MsgType(35) or CheckSum(10) is wrong in input of more than 2048 bytes"
    assert list_faults(data + b"10=999\x01") == [fault] * 10


@pytest.mark.parametrize("length", range(2_022, 2_030))
def test_trailer_at_the_examined_limit_is_not_misread(length: int) -> None:
    (fault,) = list_faults(framed(f"35=0|58={'x' * (length - 9)}|")[:-4] + b"999\x01")
    assert fault.startswith("CheckSum(10) is 999, ") or fault.endswith("more than 2048 bytes")
