"""Checks the output of all ports against the rules of the FIX specifications that no data dictionary enforces."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

import pytest
import quickfix

from gateway.fix.dictionary.tags import ADMIN_MSG_TYPES, Version
from gateway.messages.dictionary.message_table import Port, inbound_messages, messages
from gateway.messages.dictionary.wire_format import Dialect
from tests.gateway.messages.tour import Frame, take_tour
from tests.kit.dictionaries import Members, own_dictionaries, stock_dictionaries, stock_of
from tests.kit.quickfixn import load_quickfixn

pytestmark = pytest.mark.long

Values = dict[int, str]
OLD, NEW = (Version.FIX_4_2,), (Version.FIX_4_4, Version.FIX_5_0_SP2)
ALL = OLD + NEW
PORTS = {"ACME-1": Port.ORDER_ENTRY, "ACME-DC": Port.DROP_COPY, "ACME-MD": Port.MARKET_DATA}
EDITIONS = [
    *((version, Dialect.STRICT) for version in Version),
    (Version.FIX_4_4, Dialect.EXTENDED),
    (Version.FIX_5_0_SP2, Dialect.QUICKFIXJ),
    *((version, Dialect.QUICKFIXN) for version in Version),
]


class Rule(NamedTuple):
    """In `versions`, a message or market data entry that meets `condition` also meets `requirement`.

    Both are lists of terms: `44` is present, `40=2,4` has one of the values, `432/126` either is present, and `!`
    negates a term.
    """

    versions: tuple[Version, ...]
    condition: str
    requirement: str | Callable[[Values], bool]


RULES = [
    # ExecutionReport: the order's terms
    Rule(OLD, "35=8", "38"),
    Rule(NEW, "35=8 !37=NONE !11=NOQUANTITY", "38"),
    Rule(ALL, "35=8 !37=NONE", "11"),
    Rule(ALL, "35=8 40=2,4,B", "44"),
    Rule(ALL, "35=8 40=3,4", "99"),
    Rule(ALL, "35=8 11=OFFTICK", "150=8 38=7 44=9.001 99=9.90"),
    Rule(ALL, "35=8 59=6", "432/126"),
    Rule(ALL, "35=8 39=0,1", lambda it: int(it[151]) == int(it[38]) - int(it[14])),
    Rule(ALL, "35=8 39=2,4,8,C", "151=0"),
    # ExecutionReport: the event
    Rule(ALL, "35=8 150=5", "41"),
    Rule(ALL, "35=8 150=4 11=CANCEL", "41"),
    Rule(ALL, "35=8 150=D", "378"),
    Rule(ALL, "35=8 150=8 !20=3", "103"),
    Rule(OLD, "35=8 20=0 150=1,2", "32 31 !32=0 !31=0"),
    Rule(OLD, "35=8 20=0 !150=1,2", "32=0 31=0"),
    Rule(OLD, "35=8 20=1", "19 150=1,2 32=0 31=0"),
    Rule(OLD, "35=8 20=2", "19 150=1,2 32=3 31=9.99"),
    Rule(OLD, "35=8 20=3", "17=0 32=0 31=0"),
    Rule(OLD, "35=8 17=0", lambda it: (it[20], it[150]) == ("3", it[39])),
    Rule(NEW, "35=8 150=F,G", "32 31 !32=0 !31=0"),
    Rule(NEW, "35=8 150=G,H", "19"),
    Rule(NEW, "35=8 !150=F,G,H", "!32 !31"),
    Rule(NEW, "35=8 150=I", "17=0"),
    Rule(NEW, "35=8 912=Y", "584 911"),
    # Rejects and mass cancels
    Rule(ALL, "35=9", "41 102"),
    Rule(ALL, "35=9 102=1", "37=NONE 39=8"),
    Rule(ALL, "35=j", "45 379"),
    Rule(NEW, "35=r", "11"),
    Rule(NEW, "35=r 531=0", "532"),
    Rule(NEW, "35=r 530=1", "55"),
    # Trade capture
    Rule(NEW, "35=AE", "568 748 32 31 75 60"),
    Rule(NEW, "35=AE 487=1,2", "572"),
    Rule(NEW, "35=AQ 750=2", "!749=0"),
    # Market data
    Rule(ALL, "35=W,X", "262"),
    Rule(ALL, "35=W 269 !269=A,B", "270"),
    Rule(ALL, "35=W 269=0,1,2,B", "271"),
    Rule(ALL, "35=X 279=0", "269 55"),
    Rule(ALL, "35=X 279=0 !269=A,B", "270"),
    Rule(ALL, "35=X 279=0 269=0,1,2,B", "271"),
    Rule(ALL, "35=X 279=1,2 269=2", "278"),
    Rule(ALL, "35=f", "324"),
    Rule(ALL, "35=h", "335"),
    Rule(NEW, "35=y", "393 893"),
]


def meets(values: Values, terms: str) -> bool:
    def meets_term(term: str) -> bool:
        tags, _, allowed = term.partition("=")
        found = [values[tag] for tag in map(int, tags.split("/")) if tag in values]
        return any(not allowed or value in allowed.split(",") for value in found)

    return all(meets_term(term.removeprefix("!")) != term.startswith("!") for term in terms.split())


def split_entries(frame: Frame) -> Iterator[Values]:
    """Yield a message's fields, or for market data each entry together with the fields before the group."""
    tags = [tag for tag, _ in frame]
    first = tags.index(268) + 1 if 268 in tags else len(tags)
    starts = [index for index in range(first, len(tags) - 1) if tags[index] == tags[first]] or [first]
    for start, end in zip(starts, [*starts[1:], len(tags)], strict=True):
        yield dict(frame[:first] + frame[start:end])


def list_frames(version: Version, dialect: Dialect) -> list[Frame]:
    return [frame for frames in take_tour(version, dialect).values() for frame in frames]


@pytest.mark.parametrize(("version", "dialect"), EDITIONS)
def test_tour_provokes_every_application_message(version: Version, dialect: Dialect) -> None:
    outbound = {it.msg_type for it in set(messages(version, dialect)) - set(inbound_messages(version, dialect))}
    assert outbound <= {dict(frame)[35] for frame in list_frames(version, dialect)}


@pytest.mark.parametrize(("version", "dialect"), EDITIONS)
def test_conditionally_required_fields_are_present(version: Version, dialect: Dialect) -> None:
    sent = [entry for frame in list_frames(version, dialect) for entry in split_entries(frame)]
    for _, condition, requirement in (rule for rule in RULES if version in rule.versions):
        selected = [values for values in sent if meets(values, condition)]
        assert selected, f"no message has {condition}"
        for values in selected:
            is_met = meets(values, requirement) if isinstance(requirement, str) else requirement(values)
            assert is_met, (condition, requirement, values)


@pytest.mark.parametrize(("version", "dialect"), EDITIONS)
def test_resends_equal_their_originals(version: Version, dialect: Dialect) -> None:
    for name in ("ACME-1", "ACME-DC"):
        originals, resends = {}, {}
        for frame in take_tour(version, dialect)[name]:
            values = dict(frame)
            if values[35] in ("8", "9", "r", "j", "AE", "AQ"):
                body = [field for field in frame if field[0] not in (9, 10, 43, 52, 122)]
                (resends if 43 in values else originals)[values[34]] = body
        assert len(originals) > 40
        assert resends == originals


@pytest.mark.parametrize(("version", "dialect"), EDITIONS)
def test_messages_pass_the_dictionaries(version: Version, dialect: Dialect, tmp_path: Path) -> None:
    for name, frames in take_tour(version, dialect).items():
        dictionaries = [own_dictionaries(version, dialect, tmp_path, PORTS[name])]
        if dialect is Dialect.STRICT:
            dictionaries.append(stock_dictionaries(version))
        for transport, application in dictionaries:
            for frame in frames:
                pair = transport, transport if dict(frame)[35].encode() in ADMIN_MSG_TYPES else application
                text = "".join(f"{tag}={value}\x01" for tag, value in frame)
                quickfix.DataDictionary.validate(quickfix.Message(text, *pair, True), *pair)


@pytest.mark.parametrize("version", Version)
def test_quickfixn_accepts_every_message_of_its_dialect(version: Version) -> None:
    engine, frames = load_quickfixn(version), list_frames(version, Dialect.QUICKFIXN)
    assert {problem for frame in frames for problem in engine.list_problems(frame)} == set()


def check_group_order(frame: Frame, members: Members) -> None:
    """Assert that the fields of each entry are in dictionary order, which QuickFIX/J enforces and QuickFIX does not."""
    order: list[int] = []
    previous = 0
    for tag, _ in frame:
        if tag in order:
            assert order.index(tag) > previous or tag == order[0], (tag, frame)
            previous = order.index(tag)
        else:
            order, previous = list(members[tag][1]) if tag in members else [], 0


@pytest.mark.parametrize("version", Version)
def test_group_members_are_in_the_order_of_the_stock_dictionary(version: Version) -> None:
    stock = stock_of(version)
    for frame in list_frames(version, Dialect.STRICT):
        check_group_order(frame, stock.header | stock.messages[dict(frame)[35]])


@pytest.mark.parametrize(("dialect", "is_sent"), [(Dialect.STRICT, True), (Dialect.QUICKFIXJ, False)])
def test_dialect_decides_whether_snapshots_have_last_update_time(dialect: Dialect, is_sent: bool) -> None:
    sent = map(dict, take_tour(Version.FIX_5_0_SP2, dialect)["ACME-MD"])
    assert {779 in values for values in sent if values[35] == "W"} == {is_sent}
