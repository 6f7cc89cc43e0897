"""The echo server returns each message, and ignores resent duplicate orders."""

import asyncio
from pathlib import Path

import pytest

from gateway.fix.codec.messages import ApplicationMessage
from gateway.fix.codec.parser import split_fields
from ordinal.fix_tools.certify import Certification, play_all
from tests.kit.wire import FIX44
from tests.scenarios.echo_server import REMEMBERED_ORDERS, EchoServer, SeenOrders, echo_reply

HEADER = "49=US|56=THEM|34=2|52=20260105-09:00:00|"


def message(text: str, sequence_index: int = 1) -> ApplicationMessage:
    fields = split_fields(text.replace("|", "\x01").encode(), FIX44)
    assert isinstance(fields, dict)
    return ApplicationMessage(2, fields[b"35"], fields, sequence_index)


def echo(text: str, seen: SeenOrders, sequence_index: int = 1) -> str | None:
    body = echo_reply(message(text, sequence_index), seen)
    return None if body is None else body.replace(b"\x01", b"|").decode()


def test_body_is_echoed_in_tag_order_with_groups_intact() -> None:
    order = "55=ALFA|453=2|448=B|447=D|448=A|447=D|11=A|95=3|96=a|b|386=0|38=007.0|"
    assert echo(f"35=D|{HEADER}50=DESK|115=X|{order}", SeenOrders()) == (
        "11=A|38=007.0|55=ALFA|95=3|96=a|b|386=0|453=2|448=B|447=D|448=A|447=D|"
    )
    assert echo(f"35=d|{HEADER}97=Y|323=6|320=1|", SeenOrders()) == "97=Y|320=1|323=6|"


def test_poss_resend_order_is_ignored_if_seen_since_the_last_reset() -> None:
    seen = SeenOrders()
    resent = f"35=D|{HEADER}97=Y|11=A|"
    assert [echo(resent, seen), echo(resent, seen), echo(f"35=D|{HEADER}11=A|", seen)] == ["97=Y|11=A|", None, "11=A|"]
    assert [echo(resent, seen, 2), echo(resent, seen, 2)] == ["97=Y|11=A|", None]


def test_the_newest_ids_are_remembered() -> None:
    seen = SeenOrders()
    for number in range(REMEMBERED_ORDERS + 1):
        assert not seen.check_and_add(message(f"35=D|11={number}|"))
    assert [seen.check_and_add(message(f"35=D|11={number}|")) for number in (1, 0)] == [True, False]


@pytest.mark.parametrize(
    ("session", "version", "script", "count"),
    [
        ("FIRM-1", "FIX.4.4", "echo", 3),
        ("FIRM-2", "FIX.4.2", "echo/reconnect.fix", 1),
        ("TW44", "FIX.4.4", "reset-on-logon", 1),
    ],
)
async def test_transcripts_pass_without_a_password(session: str, version: str, script: str, count: int) -> None:
    names = {"SENDER": session, "TARGET": "ISLD", "PASSWORD": "", "VERSION": version}
    async with await asyncio.start_server(EchoServer().serve, "127.0.0.1", 0) as server:
        played = Certification("127.0.0.1", server.sockets[0].getsockname()[1], names)
        failures = [outcome.failure async for outcome in play_all(played, Path(__file__).parent / script)]
    assert failures == [""] * count
