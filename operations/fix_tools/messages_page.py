"""docs/reference/messages.md, made of the table of messages: `python -m operations.fix_tools.messages_page > docs/reference/messages.md`."""

from collections.abc import Iterable, Iterator, Mapping
from itertools import product
from typing import Final

from gateway.fix.dictionary.dialect import Dialect
from gateway.fix.dictionary.message_table import (
    APPLICATION_MESSAGES,
    HEADER,
    TRAILER,
    Message,
    Part,
    Port,
    fields,
    messages,
    parts,
    taken_messages,
)
from gateway.fix.dictionary.version import Version

_INTRODUCTION = """\
# Messages

Every message between a member and the venue, with its fields in the order in which the venue sends them. Members may
send the fields of a body in any order. [fix.md](../members/fix.md) says how a session goes, and [engines.md](../members/engines.md) how to
set up an engine for it.

A field with *yes* stands in each such message. When the venue sends one of the others is said in
[fix.md](../members/fix.md#what-the-venue-sends). *Only in* names the versions of FIX that have a field, and brackets those that
have a value; without them it is in all. The extended dialect is for drop copies that
[are agreed to have it](../members/drop-copy.md#the-extended-dialect).

Other tags are accepted if they are informational, and rejected otherwise: see [rules.md](../members/rules.md#other-tags).
`ordinal dictionary` prints this page as a data dictionary for QuickFIX.

It is made of [`message_table.py`](../../gateway/fix/dictionary/message_table.py) by
`python -m operations.fix_tools.messages_page > docs/reference/messages.md`.
"""
_FRAME = """\
## Around each message
"""
_SESSION = """\
## Of the session

Both ends send these. A member's Logon has its password in Password(554); the venue's has none of 464, 553, 554, 925
and 8013.
"""
_TAKEN = """\
## From members

An order needs OrderQty(38), too, a limit order Price(44), and a cancel or a replacement OrigClOrdID(41) or OrderID(37).
"""
_SENT = """\
## From the venue
"""

_NAMES: Final = {Version.FIX_4_2: "4.2", Version.FIX_4_4: "4.4", Version.FIX_5_0_SP2: "5.0 SP2"}
_PORTS: Final = {Port.ORDER_ENTRY: "Order entry", Port.DROP_COPY: "Drop copy"}
_TYPES: Final = {
    "BOOLEAN": "`Y` or `N`",
    "CHAR": "a character",
    "INT": "a whole number",
    "LENGTH": "a whole number",
    "LOCALMKTDATE": "a date",
    "NUMINGROUP": "how many entries follow",
    "PRICE": "a decimal number",
    "QTY": "a decimal number",
    "SEQNUM": "a whole number",
    "STRING": "text",
    "UTCTIMESTAMP": "a time in UTC",
}

Edition = tuple[Version, Dialect]
Path = tuple[int, ...]
"""Tags that lead from a message to a place in it: those of the groups, and its own."""

_EDITIONS: Final = list(product(Version, Dialect))
_FIELDS: Final = {edition: {field.number: field for field in fields(*edition)} for edition in _EDITIONS}


def messages_page() -> str:
    """The whole page."""
    taken = {message.msg_type for message in taken_messages(Version.FIX_4_4, Dialect.EXTENDED)}
    told: dict[str, dict[Edition, Message]] = {}
    for edition in _EDITIONS:
        for message in messages(*edition):
            told.setdefault(message.msg_type, {})[edition] = message
    sections: dict[str, list[str]] = {_SESSION: [], _TAKEN: [], _SENT: []}
    for msg_type, editions in told.items():
        is_admin = next(iter(editions.values())).is_admin
        section = _SESSION if is_admin else _TAKEN if msg_type in taken else _SENT
        sections[section].append(_message(editions, is_ours=section is not _TAKEN))
    frame = {edition: (*parts(HEADER, edition[0]), *parts(TRAILER, edition[0])) for edition in _EDITIONS}
    written = (part for section, texts in sections.items() for part in (section, *texts))
    return "\n".join([_INTRODUCTION, _FRAME, _table(frame, is_ours=True), *written])


def _message(editions: Mapping[Edition, Message], is_ours: bool) -> str:
    """One message, with where it goes and its fields. `is_ours`: the venue sends it."""
    message = next(iter(editions.values()))
    ports = [name for port, name in _PORTS.items() if message.msg_type in APPLICATION_MESSAGES[port]]
    only = _only(editions, _EDITIONS)
    where = [" and ".join(ports).capitalize()] * bool(ports) + [f"only in {only}"] * bool(only)
    heading = f"### {message.name}({message.msg_type})\n\n" + f"{', '.join(where)}.\n\n" * bool(where)
    return heading + _table({edition: it.parts for edition, it in editions.items()}, is_ours)


def _table(editions: Mapping[Edition, tuple[Part, ...]], is_ours: bool) -> str:
    places = {edition: dict(_places(of)) for edition, of in editions.items()}
    rows = ["| tag | field | in each | value | only in |", "|---|---|---|---|---|"]
    for path in _in_order(places.values()):
        having = [edition for edition, of in places.items() if path in of]
        field = _FIELDS[having[0]][path[-1]]
        name = field.name + "".join(f", in each entry of {group}" for group in path[-2:-1])
        required = "yes" if places[having[0]][path] else ""
        value = _values(path[-1], having, is_ours) or _TYPES[field.type]
        rows.append(f"| {path[-1]} | {name} | {required} | {value} | {_only(having, editions)} |")
    return "\n".join(rows) + "\n"


def _places(of: Iterable[Part], above: Path = ()) -> Iterator[tuple[Path, bool]]:
    """Each place and whether it is required, those of a group behind its count."""
    for part in of:
        yield (*above, part.tag), part.required
        yield from _places(part.parts, (*above, part.tag))


def _in_order(editions: Iterable[Iterable[Path]]) -> list[Path]:
    """The places of all editions: what some do not have stands behind the same place as in the others."""
    found: list[Path] = []
    for places in editions:
        at = 0
        for path in places:
            if path not in found:
                found.insert(at, path)
            at = found.index(path) + 1
    return found


def _values(tag: int, editions: Iterable[Edition], is_ours: bool) -> str:
    """What a tag may say, if it may not say anything. What only the venue says is left out of a member's message."""
    having: dict[tuple[str, str], list[Edition]] = {}
    editions = list(editions)
    for edition in editions:
        field = _FIELDS[edition][tag]
        for value, name in field.values.items():
            if is_ours or value not in field.ours:
                having.setdefault((value, name), []).append(edition)
    said = []
    for (value, name), of in having.items():
        only = _only(of, editions)
        said.append(f"`{value}` {name.replace('_', ' ').lower()}" + f" ({only})" * bool(only))
    return ", ".join(said)


def _only(having: Iterable[Edition], among: Iterable[Edition]) -> str:
    """Which versions and which dialect have something, if not all of those that could."""
    own, others = set(having), set(among)
    versions, all_versions = ({version for version, _ in editions} for editions in (own, others))
    only = [_NAMES[version] for version in Version if version in versions] if versions != all_versions else []
    is_extended = {dialect for _, dialect in own} != {dialect for _, dialect in others}
    return " and ".join(only) + (", extended" if only else "extended") * is_extended


if __name__ == "__main__":
    print(messages_page(), end="")
