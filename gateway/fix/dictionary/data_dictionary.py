"""The definitions with which a session parses and validates inbound messages."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final, NamedTuple

from gateway.fix.dictionary.tags import DATA_TAGS, HEADER_TAGS, LAST_FIX_4_4_TAG, Tag

FIXT: Final = b"FIXT.1.1"
TIMESTAMP: Final = "UTCTIMESTAMP"

_DECIMAL_TYPES: Final = ("FLOAT", "AMT", "PERCENTAGE", "PRICE", "PRICEOFFSET", "QTY")
_FORMATS: Final = {
    "BOOLEAN": rb"[YN]",
    "CHAR": rb"[^\x01]",
    "DAYOFMONTH": rb"0?[1-9]|[12]\d|3[01]",
    "INT": rb"-?\d++",
    "LENGTH": rb"\d++",
    "LOCALMKTDATE": rb"\d{4}(?:0[1-9]|1[0-2])(?:0[1-9]|[12]\d|3[01])",
    "MONTHYEAR": rb"\d{4}(?:0[1-9]|1[0-2])(?:\d\d|w[1-5])?",
    "NUMINGROUP": rb"\d++",
    "SEQNUM": rb"\d++",
    **dict.fromkeys(_DECIMAL_TYPES, rb"-?(?:\d++(?:\.\d*+)?|\.\d++)"),
}
"""The pattern of each data type (FIX 4.4 vol. 1, data types).

Timestamps have no pattern, because they are checked by parsing them. Any other type that is not listed is free text.
"""


@dataclass(frozen=True)
class FieldDefinition:
    """The definition of a field.

    `type` is the data type's name in a QuickFIX dictionary. `values` lists the valid values, and is empty if any value
    of that type is valid.
    """

    name: str
    type: str
    values: tuple[str, ...] = ()

    @cached_property
    def format(self) -> re.Pattern[bytes] | None:
        """The pattern of the data type; None for text and timestamps."""
        return re.compile(_FORMATS[self.type]) if self.type in _FORMATS else None

    @cached_property
    def pattern(self) -> re.Pattern[bytes] | None:
        """The pattern of the valid values, without capture groups; None for free text and timestamps."""
        if not self.values:
            return self.format
        one = b"|".join(re.escape(value.encode()) for value in self.values)
        return re.compile(rb"(?:%b)(?: (?:%b))*" % (one, one) if self.type.startswith("MULTIPLE") else one)

    def describe(self) -> str:
        """Describe the valid values for a reject text."""
        if self.values:
            return "one of " + " ".join(self.values)
        if self.type == TIMESTAMP:
            return "YYYYMMDD-HH:MM:SS[.sss]"
        return "FLOAT" if self.type in _DECIMAL_TYPES else self.type


class GroupDefinition(NamedTuple):
    """The definition of a repeating group.

    `delimiter` is the first tag of an entry, `tags` has all tags of an entry, and `groups` has the nested groups by
    count tag. If `requires_delimiter` is False, an entry may omit its first tag. A repeated tag then starts the next
    entry.
    """

    delimiter: bytes
    tags: frozenset[bytes]
    groups: Mapping[bytes, GroupDefinition]
    requires_delimiter: bool = True


class MessageDefinition(NamedTuple):
    """The definition of a message type.

    `tags` has the tags that are allowed after the header and outside groups. `required` lists the mandatory ones.
    `groups` has the repeating groups by count tag, including the groups of the header.
    """

    tags: frozenset[bytes]
    required: tuple[bytes, ...]
    groups: Mapping[bytes, GroupDefinition]


@dataclass(frozen=True, eq=False, repr=False)
class DataDictionary:
    """The messages that a counterparty may send in one FIX version.

    A dictionary without `messages`, such as `DataDictionary(b"FIX.4.4")`, checks only what the session protocol needs.
    It accepts any MsgType and any tag, and keeps the first value of a repeated tag. A repeating group is parsed as a
    group only if it is listed in `groups`.
    """

    begin_string: bytes
    appl_ver_id: bytes | None = None
    """ApplVerID(1128) of the application messages, such as b"9" for FIX 5.0 SP2. FIXT.1.1 requires it."""
    fields: Mapping[bytes, FieldDefinition] = field(default_factory=dict)
    messages: Mapping[bytes, MessageDefinition] = field(default_factory=dict)
    """The message definitions, by MsgType(35)."""
    standard_types: frozenset[bytes] = frozenset()
    """The application MsgTypes of this FIX version. If a type is not in `messages`, its body is not validated."""
    groups: Mapping[bytes, GroupDefinition] = field(default_factory=dict)
    """The repeating groups, by count tag, with which to parse a message type that is not in `messages`."""
    header_tags: frozenset[bytes] = HEADER_TAGS
    data_tags: Mapping[bytes, bytes] = field(default_factory=DATA_TAGS.copy)
    """Maps each length tag to the data tag that must follow it."""

    def __post_init__(self) -> None:
        if self.begin_string == FIXT and self.appl_ver_id is None:
            raise ValueError('appl_ver_id is missing; FIXT.1.1 needs one, such as b"9" for FIX 5.0 SP2')

    @cached_property
    def simple_tags(self) -> frozenset[bytes]:
        """The tags that need no special parsing: all known tags except 8, 9, 10, data lengths and group counts."""
        tags = frozenset(b"%d" % tag for tag in range(1, LAST_FIX_4_4_TAG + 1)).union(self.fields)
        framing = Tag.BEGIN_STRING, Tag.BODY_LENGTH, Tag.CHECK_SUM
        return tags.difference(framing, self.data_tags, self.groups, *(it.groups for it in self.messages.values()))

    def is_standard_type(self, msg_type: bytes) -> bool:
        """Whether `msg_type` is an application MsgType of this FIX version.

        Always True for a dictionary without `messages`.
        """
        return msg_type in self.standard_types or not self.messages
