"""Unsupported tags and values get a business-level reject that a stock QuickFIX dictionary accepts."""

from collections.abc import Iterator

import pytest

from gateway.fix.codec.parser import split_fields
from gateway.fix.dictionary.tags import DATA_TAGS, Version
from gateway.messages.dictionary.group_table import GROUPS
from gateway.messages.dictionary.inbound import ORDER_TAGS
from tests.gateway.order_entry.validating_client import BODIES, TIME, Client
from tests.kit.dictionaries import Members, stock_of
from tests.kit.wire import FIX44, Venue, from_client, soh

SAMPLES = {"UTCTIMESTAMP": TIME, "LOCALMKTDATE": "20260105", "MONTHYEAR": "202601", "BOOLEAN": "Y"}
HOPS = f"627=2|628=HUB1|629={TIME}|630=7|628=HUB2|630=9|"


def sample(tag: int, members: Members, value: str = "1") -> str:
    """Return a field with its data field, or a group with two entries. The first entry has every member."""
    if members:
        entry = [sample(*item) for item in top_level(members)]
        return f"{tag}=2|{''.join(entry)}{entry[0]}"
    data_tag = DATA_TAGS.get(b"%d" % tag)
    return f"{tag}=1|{data_tag.decode()}=x|" if data_tag else f"{tag}={value}|"


def top_level(definition: Members) -> list[tuple[int, Members]]:
    return [(tag, members) for tag, (_, members) in definition.items() if b"%d" % tag not in DATA_TAGS.values()]


def groups_in(definition: Members) -> Iterator[tuple[int, Members]]:
    for tag, (_, members) in definition.items():
        if members:
            yield tag, members
            yield from groups_in(members)


@pytest.mark.long
@pytest.mark.parametrize("version", Version)
def test_every_standard_tag_and_enum_value_gets_a_business_level_reply(version: Version) -> None:
    stock = stock_of(version)
    definitions = {int(field.attrib["number"]): field for field in stock.fields.values()}
    defaults = set()
    for msg_type in BODIES.keys() & stock.messages.keys():
        client = Client(version)
        for tag, members in top_level(stock.messages[msg_type]):
            if tag in (11, 584):
                continue
            field = definitions[tag]
            for value in [value.attrib["enum"] for value in field] or [SAMPLES.get(field.attrib["type"], "1")]:
                reply = client.send(msg_type, sample(tag, members, value) + "55=XYZ|" * (tag in (530, 585)))
                is_named = f"({tag})=" in reply or f"tag {tag}=" in reply
                if msg_type in ("D", "G") and b"%d" % tag not in ORDER_TAGS and not is_named:
                    defaults.add(f"{tag}={value}")
    assert defaults <= {"63=0", "114=N", "121=N", "423=2", "544=1", "775=0", "854=0", "854=1", "1091=Y"}


@pytest.mark.parametrize("version", Version)
@pytest.mark.parametrize(
    ("extra", "detail"),
    [
        ("2362=K|2964=4|", "SelfMatchPreventionInstruction(2964)=4; send 1, 2, 3 or 100"),
        ("18=6 G|", "ExecInst(18)=6 G; omit it or send 1, 5 or 6"),
        ("1138=1|1084=4|", "DisplayMethod(1084)=4; omit it"),
        ("7928=K|8000=N|", "tag 7928=K; omit it"),
        ("65=PR|", "SymbolSfx(65)=PR; omit it"),
        ("167=FUT|200=202612|", "MaturityMonthYear(200)=202612; omit it"),
        ("63=M3|", "SettlType(63)=M3; omit it or send 0"),
        (f"168={TIME}|", f"EffectiveTime(168)={TIME}; omit it"),
        ("386=1|336=PRE-OPEN|", "NoTradingSessions(386)=1; omit it"),
        ("40=1|", "Price(44)=10 on a market order; omit it or send a limit order"),
        ("40=3|99=11|", "Price(44)=10 on a stop order; omit it or send a stop-limit order"),
    ],
)
def test_an_unsupported_instruction_is_rejected_by_name(version: Version, extra: str, detail: str) -> None:
    reply = Client(version).send("D", extra)
    assert "|150=8|" in reply
    assert f"|58=UNSUPPORTED_TERM: the request has a field that the venue does not support ({detail})|" in reply


@pytest.mark.parametrize("version", Version)
def test_routine_tags_and_default_values_are_accepted(version: Version) -> None:
    routine = "21=1|15=USD|22=4|48=US1|167=CS|207=X|100=X|47=A|528=A|77=O|58=x|1028=N|63=0|99=0.00|110=0|386=0|"
    parties = "453=2|448=A|447=D|452=1|2376=24|802=2|523=a|803=1|523=b|803=2|448=B|452=3|2376=22|"
    assert "|150=0|" in Client(version).send("D", routine + parties, HOPS)


def test_a_learned_layout_does_not_bypass_the_check() -> None:
    client = Client(Version.FIX_4_4)
    for extra, exec_type in [("63=0|", 0)] * 6 + [("63=1|", 8)] * 6:
        assert f"|150={exec_type}|" in client.send("D", extra)


@pytest.mark.parametrize(
    ("version", "echoed"),
    [(Version.FIX_4_2, "3478977777777"), (Version.FIX_4_4, "34789ABCDEFG7"), (Version.FIX_5_0_SP2, "34789ABCDEFG7")],
)
def test_an_unsupported_side_is_rejected_and_repeated(version: Version, echoed: str) -> None:
    client = Client(version)
    assert "|150=0|" in client.send("D")
    for side, echo in zip("34789ABCDEFGH", echoed, strict=True):
        reply = client.send("D", f"54={side}|")
        assert "|150=8|" in reply and f"|54={echo}|" in reply
        assert f"|58=UNSUPPORTED_SIDE: Side(54) is not supported ({side}; allowed: 1, 2, 5, 6)|" in reply


@pytest.mark.parametrize("extra", ["55=ABC|", "167=FUT|", "1=A|", "336=1|", "1461=1|1462=T|", "54=3|", "530=A|"])
def test_a_mass_cancel_with_an_unsupported_filter_cancels_nothing(extra: str) -> None:
    client = Client(Version.FIX_5_0_SP2)
    client.send("D")
    assert "|531=0|532=0|533=0|" in client.send("q", extra)
    assert "|531=7|533=1|" in client.send("q", "55=[N/A]|58=stop|453=1|448=ME|")


@pytest.mark.long
def test_the_group_and_data_tables_match_the_stock_dictionaries() -> None:
    groups: dict[bytes, tuple[bytes, frozenset[bytes]]] = {}
    data_tags = set()
    for stock in map(stock_of, Version):
        data_tags |= {it.attrib["number"].encode() for it in stock.fields.values() if "DATA" in it.attrib["type"]}
        for definition in (stock.header, *(stock.messages.get(name, {}) for name in (*BODIES, "A", "AD", "BW"))):
            for tag, members in groups_in(definition):
                count, tags = b"%d" % tag, [b"%d" % member for member in members]
                groups[count] = tags[0], frozenset(tags).union(groups[count][1] if count in groups else ())
            body = "".join(sample(tag, members) for tag, members in top_level(definition) if tag not in (8, 9))
            parsed = split_fields(soh(body), FIX44)
            assert isinstance(parsed, dict)
            assert set(map(int, parsed)) == definition.keys() - {8, 9}, "no group absorbs a field of the message"
    assert groups == {count: (group.delimiter, group.tags) for count, group in GROUPS.items()}
    assert data_tags == set(DATA_TAGS.values())


def test_session_messages_accept_repeating_groups() -> None:
    venue = Venue()
    logon = from_client("A", 1, f"{HOPS}98=0|108=30|141=Y|384=2|372=D|385=S|1130=9|372=8|385=R|1130=9|")
    venue.connect(logon)
    venue.feed(from_client("1", 2, f"{HOPS}112=T|") + logon)
    assert [frame.split("|")[2] for frame in venue.take()] == ["35=A", "35=0", "35=A"]


@pytest.mark.parametrize("version", Version)
def test_an_informational_extension_tag_does_not_prevent_a_cancel(version: Version) -> None:
    client = Client(version)
    assert "|150=0|" in client.send("D", "1028=N|")
    assert "|150=4|" in client.send("F", "41=X1|1028=N|")
    assert client.send("H", "1028=N|").startswith("35=8|")
