"""Learns the layouts (tag order) of a peer's messages to parse them faster.

A FIX engine usually writes the same tags for each message of a type. After a few such messages, the layout is compiled
into a regular expression that splits and validates in one step. Messages that do not match are parsed field by field,
so a layout affects only speed.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from operator import itemgetter
from typing import NamedTuple

from gateway.fix.codec.fields import SIMPLE_TAGS, Fields
from gateway.fix.codec.message_rules import ANY_VALUE, value_pattern
from gateway.fix.codec.messages import ApplicationMessage, RoutedMessage
from gateway.fix.codec.order_tags import VALUE_DEPENDENT_TAGS
from gateway.fix.codec.routing import ROUTING_TAGS

_LEARNED_AFTER = 4
"""A layout is learned after this many messages."""
_MAX_LAYOUTS = 8
"""The maximum number of layouts per peer. Further layouts are always parsed field by field."""
_MAX_TAGS = 64
"""The maximum number of tags in a layout. Groups and data fields are never learned: their lengths need checking."""
_MAX_CANDIDATES = 64
_PATTERNS = {b"34": rb"\d{1,18}", b"52": ANY_VALUE, b"60": ANY_VALUE}
"""Patterns for MsgSeqNum and the timestamps, which the session checks in every message."""


class Layout(NamedTuple):
    """A compiled layout. `match` matches a frame from 8= to the SOH before 10=, with one capture group per tag.

    The caller must still check BodyLength, CheckSum and the groups that `pick` returns: MsgSeqNum, SendingTime and the
    body's timestamp. A match satisfies all other fast-path conditions. `event` is the event class to emit.
    """

    event: type[ApplicationMessage]
    msg_type: bytes
    tags: tuple[bytes, ...]
    match: Callable[[bytes, int], re.Match[bytes] | None]
    pick: Callable[[Sequence[bytes]], tuple[bytes, bytes, bytes]]


class Layouts:
    """The layouts of one session. `fixed` holds the header fields that are the same in every message."""

    __slots__ = ("_begin", "_counts", "_fixed", "learned")

    def __init__(self, begin_string: bytes, fixed: Mapping[bytes, bytes]) -> None:
        self._begin = b"8=" + re.escape(begin_string) + rb"\x019=\d{1,6}\x01"
        self._fixed = fixed
        self._counts: dict[tuple[bytes, ...], int] = {}
        self.learned: list[Layout] = []

    def observe(self, fields: Fields, timestamp_tag: bytes) -> None:
        """Count a fast-path message that was parsed field by field. `fields` must be in wire order."""
        if len(self.learned) >= _MAX_LAYOUTS or len(fields) > _MAX_TAGS or not SIMPLE_TAGS.issuperset(fields):
            return
        tags = (fields[b"35"], *fields)
        count = self._counts[tags] = self._counts.get(tags, 0) + 1
        if count == _LEARNED_AFTER and not self._is_learned(tags):
            self._learn(fields, timestamp_tag)
        elif len(self._counts) > _MAX_CANDIDATES:
            self._counts.clear()

    def _is_learned(self, tags: tuple[bytes, ...]) -> bool:
        # A message with a known layout may still be parsed field by field, for example during a gap.
        return any((layout.msg_type, *layout.tags) == tags for layout in self.learned)

    def _learn(self, fields: Fields, timestamp_tag: bytes) -> None:
        msg_type, tags = fields[b"35"], tuple(fields)
        known = {**self._fixed, b"35": msg_type} | {tag: fields[tag] for tag in VALUE_DEPENDENT_TAGS if tag in fields}
        patterns: list[bytes] = []
        for tag in tags:
            pattern = re.escape(known[tag]) if tag in known else _PATTERNS.get(tag) or value_pattern(tag)
            if pattern is None:
                return  # another timestamp, which would have to be checked each time
            patterns.append(pattern)
        parts = [b"%b=(%b)\x01" % part for part in zip(tags, patterns, strict=True)]
        pick = itemgetter(tags.index(b"34"), tags.index(b"52"), tags.index(timestamp_tag))
        event = ApplicationMessage if ROUTING_TAGS.isdisjoint(tags) else RoutedMessage
        self.learned.append(Layout(event, msg_type, tags, re.compile(self._begin + b"".join(parts)).match, pick))
