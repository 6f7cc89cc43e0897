"""The quickfixn dialect, for each tag and value that the venue has."""

from collections.abc import Iterator

import pytest

from gateway.fix.dictionary.tags import Version
from gateway.messages.dictionary.message_table import MessagePart, fields, inbound_messages, messages
from gateway.messages.dictionary.wire_format import Dialect
from gateway.messages.trade_capture import TradeRejectReason, TradeRequest, build_request_reject
from tests.kit.dictionaries import Members, translate
from tests.kit.quickfixn import load_quickfixn
from tests.kit.wire import soh

FIX_4_2, FIX_4_4, FIX_5_0 = Version.FIX_4_2, Version.FIX_4_4, Version.FIX_5_0_SP2
HOP = "627=1|628=sym-1/ACME|630=7|"
PARTIES = "453=2|448=A|447=P|452=44|2376=24|448=B|447=D|452=122|802=2|523=X|803=33|523=Y|803=34|"


def convert(version: Version, msg_type: str, body: str) -> str:
    return translate(version, msg_type.encode(), soh(body), Dialect.QUICKFIXN)[1].decode().replace("\x01", "|")


def split(body: str) -> list[tuple[int, str]]:
    return [(int(tag), value) for tag, _, value in (field.partition("=") for field in body.split("|")[:-1])]


def list_foreign_tags(ours: tuple[MessagePart, ...], theirs: Members) -> Iterator[int]:
    for part in ours:
        yield from list_foreign_tags(part.parts, theirs[part.tag][1]) if part.tag in theirs else [part.tag]


@pytest.mark.parametrize(("version", "echoed"), [(FIX_4_2, []), (FIX_4_4, []), (FIX_5_0, [2362, 2376])])
def test_engine_has_every_tag_that_the_venue_writes_itself(version: Version, echoed: list[int]) -> None:
    engine = load_quickfixn(version)
    outbound = set(messages(version, Dialect.QUICKFIXN)) - set(inbound_messages(version, Dialect.QUICKFIXN))
    foreign = (tag for it in outbound for tag in list_foreign_tags(it.parts, engine.messages[it.msg_type]))
    assert sorted(tag for tag in foreign if tag not in echoed) == []


@pytest.mark.parametrize(("version", "replaced"), [(FIX_4_2, []), (FIX_4_4, ["378=99", "532=99"]), (FIX_5_0, [])])
def test_engine_has_every_value_that_is_not_replaced(version: Version, replaced: list[str]) -> None:
    engine = load_quickfixn(version)
    sent = (field for field in fields(version, Dialect.QUICKFIXN) if field.name != "SelfMatchPreventionInstruction")
    refused = [f"{it.number}={value}" for it in sent for value in it.values if not engine.accepts(it.number, value)]
    assert refused == replaced


@pytest.mark.parametrize("version", [FIX_4_4, FIX_5_0])
@pytest.mark.parametrize("reason", TradeRejectReason)
def test_engine_accepts_every_reject_of_a_trade_request(version: Version, reason: TradeRejectReason) -> None:
    _, body = build_request_reject(TradeRequest(b"R", b"0"), reason)
    sent = dict(split(convert(version, "AQ", body.decode())))
    assert load_quickfixn(version).accepts(749, sent[749])
    assert sent[58].startswith(f"{reason.name}: ")


@pytest.mark.parametrize(
    ("version", "msg_type", "body", "expected"),
    [
        (FIX_4_4, "8", "150=4|378=99|58=FILL_OR_KILL|", "150=4|58=FILL_OR_KILL|"),
        (FIX_4_4, "8", "150=4|378=8|58=OPERATOR|", "150=4|378=8|58=OPERATOR|"),
        (FIX_4_4, "8", "150=D|636=Y|378=99|58=TRIGGERED|", "150=D|636=Y|378=8|58=TRIGGERED|"),
        (FIX_5_0, "8", "150=4|378=99|", "150=4|378=99|"),
        (FIX_4_4, "r", "531=0|532=99|", "531=0|532=0|"),
        (FIX_4_4, "AQ", "749=99|750=2|", "749=2|750=2|"),
        (FIX_4_4, "9", f"115=ACME-1|{HOP}11=C|", "115=ACME-1|116=sym-1/ACME|144=7|11=C|"),
        (FIX_5_0, "B", f"{HOP}148=NOT_DELIVERED|", "116=sym-1/ACME|144=7|148=NOT_DELIVERED|"),
        (FIX_4_2, "9", f"115=ACME-1|{HOP}11=C|", "115=ACME-1|11=C|"),
    ],
)
def test_translation(version: Version, msg_type: str, body: str, expected: str) -> None:
    assert convert(version, msg_type, body) == expected


@pytest.mark.parametrize(
    ("version", "expected"),
    [
        (FIX_4_2, ""),
        (FIX_4_4, "526=P|453=2|448=A|448=B|447=D|802=2|523=X|523=Y|"),
        (FIX_5_0, "526=P|453=2|448=A|452=44|448=B|447=D|802=2|523=X|803=33|523=Y|"),
    ],
)
def test_echo_has_what_the_engine_knows_and_only_the_sessions_own_custom_tags(version: Version, expected: str) -> None:
    report = f"11=A|2362=DESK|526=P|{PARTIES}9001=VWAP|"
    assert convert(version, "8", report) == f"11=A|{expected}9001=VWAP|"
    assert convert(version, "8", f"{report}797=Y|").replace("797=Y|", "") == f"11=A|{expected}"


@pytest.mark.parametrize("version", [FIX_4_4, FIX_5_0])
def test_engine_accepts_every_echoed_party(version: Version) -> None:
    engine = load_quickfixn(version)
    for value in (*map(str, range(130)), *"ABCDEFGHIJKLMNOPQRSTUVWXYZ"):
        echo = convert(version, "8", f"453=1|448=A|447={value}|452={value}|802=1|523=B|803={value}|")
        assert [field for field in split(echo) if not engine.accepts(*field)] == []
