"""A model of the checks that QuickFIX/n 1.14 applies to an inbound message, with its default settings.

Its dictionaries are approximated by those of QuickFIX and the differences that matter to the venue. To use the real
ones, set QUICKFIXN_DICTIONARIES to a directory with its FIX42.xml, FIX44.xml, FIXT11.xml and FIX50SP2.xml.
"""

import os
import re
from collections import deque
from collections.abc import Iterator, Sequence
from functools import cache
from pathlib import Path
from typing import NamedTuple
from xml.etree.ElementTree import Element

from gateway.fix.dictionary.tags import ADMIN_MSG_TYPES, Version
from tests.kit.dictionaries import Members, Stock

_TIME = r"\d\d:\d\d:\d\d(\.\d{1,9})?"
_FORMATS = {
    kind: re.compile(pattern)
    for kinds, pattern in {
        "CHAR": ".",
        "BOOLEAN": "[YN]",
        "INT LENGTH NUMINGROUP": r"-?\d{1,9}",
        "SEQNUM": r"\d{1,19}",
        "PRICE QTY AMT FLOAT PRICEOFFSET PERCENTAGE": r"-?\d{1,28}(\.\d*)?",
        "UTCTIMESTAMP": rf"\d{{8}}-{_TIME}",
        "UTCDATE UTCDATEONLY": r"\d{8}",
        "UTCTIMEONLY": _TIME,
    }.items()
    for kind in kinds.split()
}


class _Definition(NamedTuple):
    type: str
    values: frozenset[str]


class QuickFixN:
    """The validation of one FIX version."""

    def __init__(self, stock: Stock) -> None:
        self.messages = stock.messages
        self._frame = stock.header | stock.trailer
        self._transport, self.fields = (_read_fields(stock.roots[index]) for index in (0, -1))

    def list_problems(self, frame: Sequence[tuple[int, str]]) -> list[str]:
        """Return why the engine would reject a message, or disconnect. `frame` has all its fields."""
        msg_type, fields = dict(frame)[35], deque(frame[:-1])
        problems = []
        while fields and fields[0][0] in self._frame:
            tag, value = fields.popleft()
            problems += ["a group in the header"] if self._frame[tag][1] else _check(self._transport, tag, value)
        definitions = self._transport if msg_type.encode() in ADMIN_MSG_TYPES else self.fields
        members = self.messages[msg_type]
        problems += (f"{tag} is missing" for tag in members if members[tag][0] and tag not in dict(fields))
        problems += _read_members(definitions, members, fields)
        problems += (f"{tag} is out of place" for tag, _ in list(fields)[:1])
        return [f"{msg_type}: {problem}" for problem in problems]

    def accepts(self, tag: int, value: str) -> bool:
        """Return whether a field is valid in some message."""
        return not _check(self.fields if tag in self.fields else self._transport, tag, value)


def _read_fields(root: Element) -> dict[int, _Definition]:
    return {
        int(it.attrib["number"]): _Definition(it.attrib["type"], frozenset(value.attrib["enum"] for value in it))
        for it in root.iterfind("fields/field")
    }


def _read_members(
    definitions: dict[int, _Definition], members: Members, fields: deque[tuple[int, str]]
) -> Iterator[str]:
    """Consume a body or a group's entry, which ends at a foreign or repeated tag. The order of its tags is free."""
    seen = set()
    while fields and fields[0][0] in members and fields[0][0] not in seen:
        tag, value = fields.popleft()
        seen.add(tag)
        yield from _check(definitions, tag, value)
        if entry := members[tag][1]:
            count = 0
            while fields and fields[0][0] == next(iter(entry)):
                count += 1
                yield from _read_members(definitions, entry, fields)
            if str(count) != value:
                yield f"{tag} has a wrong count"


def _check(definitions: dict[int, _Definition], tag: int, value: str) -> list[str]:
    if tag not in definitions:
        return [f"{tag} is unknown"]
    kind, values = definitions[tag]
    is_listed = not values or values.issuperset(value.split(" ") if kind.startswith("MULTIPLE") else [value])
    is_formatted = _FORMATS[kind].fullmatch(value) if kind in _FORMATS else value
    return [] if is_listed and is_formatted else [f"{tag}={value} is invalid"]


@cache
def load_quickfixn(version: Version) -> QuickFixN:
    """Return the model for a version."""
    if directory := os.environ.get("QUICKFIXN_DICTIONARIES"):
        return QuickFixN(Stock(version, Path(directory)))
    engine = QuickFixN(Stock(version))
    fields = engine.fields
    if version is Version.FIX_4_4:
        for tag in (378, 749):
            fields[tag] = fields[tag]._replace(values=fields[tag].values - {"99"})
        fields[532] = fields[532]._replace(type="CHAR")
    elif version is Version.FIX_5_0_SP2:
        del engine.messages["W"][779]
        engine.fields = fields = {tag: field for tag, field in fields.items() if tag <= 1621}
        for tag, last in ((452, 85), (803, 33)):
            fields[tag] = fields[tag]._replace(values=frozenset(it for it in fields[tag].values if int(it) <= last))
    return engine
