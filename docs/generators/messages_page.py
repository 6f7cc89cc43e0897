"""Generate docs/reference/messages.md from the message table."""

from collections.abc import Iterable, Iterator, Mapping
from itertools import product
from typing import Final

from gateway.fix.dictionary.tags import Version
from gateway.messages.dictionary.message_table import (
    APPLICATION_MESSAGES,
    HEADER,
    TRAILER,
    Message,
    MessagePart,
    Port,
    fields,
    inbound_messages,
    messages,
    parts,
)
from gateway.messages.dictionary.wire_format import Dialect

_INTRODUCTION = """\
# FIX messages

Every message between a member and the venue, with its fields in the order in which the venue sends them. Members may
send the fields of a body in any order. [fix.md](fix.md) describes the session protocol, and
[engines.md](../testing/engines.md) explains how to configure a FIX engine.

A *required* field is present in every message of its type. For when the venue sends the optional fields, see
[fix.md](fix.md#what-the-venue-sends). *Only in* lists the FIX versions that have a field, and
brackets list those that have a value; the default is all versions. The extended dialect applies to drop-copy and market
data sessions [configured for it](../drop-copy/drop-copy.md#the-extended-dialect). The
[quickfixj dialect](../testing/engines.md#the-quickfixj-dialect) omits LastUpdateTime(779), and 532=99 in FIX 4.4.
The [quickfixn dialect](../testing/engines.md#the-quickfixn-dialect) has further differences.

Other tags are accepted if they are informational, and rejected otherwise: see
[rules.md](rules.md#other-tags).
`ordinal dictionary` prints this page as a data dictionary for QuickFIX.

The page is generated from [`message_table.py`](../../gateway/messages/dictionary/message_table.py) by `make docs`.
"""
_FRAME = """\
## Header and trailer
"""
_SESSION = """\
## Session messages

Both sides send these. A member's Logon has its password in Password(554); the venue's has none of 464, 553, 554, 925
and 8013.
"""
_INBOUND = """\
## From members

In addition to the required fields, an order needs OrderQty(38), a limit order needs Price(44), and a cancel or replace
request needs OrigClOrdID(41) or OrderID(37).
"""
_OUTBOUND = """\
## From the venue
"""

_NAMES: Final = {Version.FIX_4_2: "4.2", Version.FIX_4_4: "4.4", Version.FIX_5_0_SP2: "5.0 SP2"}
_PORTS: Final = {port: port.replace("_", " ").capitalize() for port in Port}
_TYPES: Final = {
    "AMT": "a decimal number",
    "BOOLEAN": "`Y` or `N`",
    "CHAR": "a character",
    "CURRENCY": "a currency code",
    "DATA": "text in UTF-8",
    "FLOAT": "a decimal number",
    "INT": "an integer",
    "LENGTH": "an integer",
    "LOCALMKTDATE": "a date",
    "NUMINGROUP": "number of entries",
    "PRICE": "a decimal number",
    "QTY": "a decimal number",
    "SEQNUM": "an integer",
    "STRING": "text",
    "UTCDATEONLY": "a date in UTC",
    "UTCTIMEONLY": "a time of day in UTC",
    "MONTHYEAR": "a month, as YYYYMM",
    "DAYOFMONTH": "a day of the month",
    "TZTIMEONLY": "a time of day with its offset from UTC",
    "UTCTIMESTAMP": "a time in UTC",
}

Edition = tuple[Version, Dialect]
Path = tuple[int, ...]
"""The location of a field in a message: the count tags of its enclosing groups, then its own tag."""

_EDITIONS: Final = list(product(Version, (Dialect.STRICT, Dialect.EXTENDED)))
_FIELDS: Final = {edition: {field.number: field for field in fields(*edition)} for edition in _EDITIONS}


def messages_page() -> str:
    """Return the page as Markdown."""
    inbound = {message.msg_type for message in inbound_messages(Version.FIX_4_4, Dialect.EXTENDED)}
    by_type: dict[str, dict[Edition, Message]] = {}
    for edition in _EDITIONS:
        for message in messages(*edition):
            by_type.setdefault(message.msg_type, {})[edition] = message
    sections: dict[str, list[str]] = {_SESSION: [], _INBOUND: [], _OUTBOUND: []}
    for msg_type, editions in by_type.items():
        is_admin = next(iter(editions.values())).is_admin
        if is_admin:
            section = _SESSION
        elif msg_type in inbound:
            section = _INBOUND
        else:
            section = _OUTBOUND
        sections[section].append(_message(editions, is_outbound=section is not _INBOUND))
    frame = {edition: (*parts(HEADER, edition[0]), *parts(TRAILER, edition[0])) for edition in _EDITIONS}
    written = (part for section, texts in sections.items() for part in (section, *texts))
    return "\n".join([_INTRODUCTION, _FRAME, _table(frame, is_outbound=True), *written])


def _message(editions: Mapping[Edition, Message], is_outbound: bool) -> str:
    """Render one message with its ports and fields. `is_outbound` is true if the venue sends it."""
    message = next(iter(editions.values()))
    ports = [name for port, name in _PORTS.items() if message.msg_type in APPLICATION_MESSAGES[port]]
    only = _describe_editions(editions, _EDITIONS)
    names = " and ".join(ports).replace(" and ", ", ", len(ports) - 2).capitalize()
    where = [names] if ports else []
    if only:
        where.append(f"only in {only}")
    heading = f"### {message.name}({message.msg_type})\n\n"
    if where:
        heading += f"{', '.join(where)}.\n\n"
    return heading + _table({edition: it.parts for edition, it in editions.items()}, is_outbound)


def _table(editions: Mapping[Edition, tuple[MessagePart, ...]], is_outbound: bool) -> str:
    paths = {edition: dict(_walk_fields(entries)) for edition, entries in editions.items()}
    rows = []
    for path in _merge_paths(paths.values()):
        supported = [edition for edition, entries in paths.items() if path in entries]
        field = _FIELDS[supported[0]][path[-1]]
        name = field.name + "".join(f", in each entry of {group}" for group in path[-2:-1])
        required = "yes" if paths[supported[0]][path] else ""
        value = _values(path[-1], supported, is_outbound) or _TYPES[field.type]
        rows.append((str(path[-1]), name, required, value, _describe_editions(supported, editions)))
    headings = ["tag", "field", "required", "value"]
    if any(only_in for *_, only_in in rows):
        headings.append("only in")
    lines = [f"| {' | '.join(cells[: len(headings)])} |" for cells in (headings, *rows)]
    lines.insert(1, "|---" * len(headings) + "|")
    return "\n".join(lines) + "\n"


def _walk_fields(entries: Iterable[MessagePart], above: Path = ()) -> Iterator[tuple[Path, bool]]:
    """Yield the path of each field and whether it is required. A group's fields follow its count."""
    for part in entries:
        yield (*above, part.tag), part.required
        yield from _walk_fields(part.parts, (*above, part.tag))


def _merge_paths(editions: Iterable[Iterable[Path]]) -> list[Path]:
    """Merge the paths of all editions. A field that only some have keeps its predecessor from those editions."""
    found: list[Path] = []
    for paths in editions:
        insert_at = 0
        for path in paths:
            if path not in found:
                found.insert(insert_at, path)
            insert_at = found.index(path) + 1
    return found


def _values(tag: int, editions: Iterable[Edition], is_outbound: bool) -> str:
    """Render a tag's enumerated values, if any. Inbound messages omit the values that only the venue sends."""
    supported: dict[tuple[str, str], list[Edition]] = {}
    editions = list(editions)
    for edition in editions:
        field = _FIELDS[edition][tag]
        for value, name in field.values.items():
            if is_outbound or value not in field.outbound_only:
                supported.setdefault((value, name), []).append(edition)
    descriptions = []
    for (value, name), entries in supported.items():
        only = _describe_editions(entries, editions)
        description = f"`{value}` {name.replace('_', ' ').lower()}"
        descriptions.append(f"{description} ({only})" if only else description)
    return ", ".join(descriptions)


def _describe_editions(supported: Iterable[Edition], among: Iterable[Edition]) -> str:
    """Name the versions and dialect in `supported`, or return "" if they are the same as in `among`."""
    own, others = set(supported), set(among)
    versions, all_versions = ({version for version, _ in editions} for editions in (own, others))
    only = [_NAMES[version] for version in Version if version in versions] if versions != all_versions else []
    is_extended = {dialect for _, dialect in own} != {dialect for _, dialect in others}
    if not is_extended and (some := [it for it in Version if it in versions and (it, Dialect.STRICT) in others - own]):
        only = [f"{_NAMES[it]} extended" if it in some else _NAMES[it] for it in Version if it in versions]
    text = " and ".join(only)
    if not is_extended:
        return text
    return f"{text}, extended" if only else "extended"


if __name__ == "__main__":
    print(messages_page(), end="")
