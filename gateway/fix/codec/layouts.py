"""Learns the layouts (tag order) of a peer's messages to parse them faster.

A FIX engine usually writes the same tags, in the same order, in each message of a type. Once a layout has been seen a
few times, it is compiled into a regular expression that splits and validates a message in one step. Messages that do
not match are parsed field by field, so a layout affects only speed.

Compiling takes milliseconds, so sessions with the same layout share the compiled expression.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache
from operator import itemgetter

import msgspec

from gateway.fix.codec.fields import SEQ_NUM_DIGITS, Fields
from gateway.fix.codec.messages import ROUTING_TAGS, ApplicationMessage, RoutedMessage
from gateway.fix.dictionary.data_dictionary import TIMESTAMP, DataDictionary
from gateway.fix.dictionary.tags import Tag

_LEARNED_AFTER = 4
"""The number of messages with the same layout after which that layout is compiled."""
_MAX_LAYOUTS = 8
"""The maximum number of layouts per peer. Further layouts are always parsed field by field."""
_MAX_TAGS = 64
"""The maximum number of tags in a layout."""
_MAX_CANDIDATES = 64
_SHARED_LAYOUTS = 256
_ANY_VALUE = rb"[^\x01]++"


class Layout(msgspec.Struct, frozen=True):
    """A compiled layout.

    `match` matches a frame from 8= to the SOH before 10=, with one capture group per tag. `event` is the event class to
    emit for a matching message.

    The expression cannot check everything. The caller must still check BodyLength, CheckSum and the four values that
    `pick` selects from the capture groups: SenderCompID, MsgSeqNum, SendingTime and the body's timestamp. If the body
    has no timestamp, the fourth value is SendingTime again.
    """

    event: type[ApplicationMessage]
    msg_type: bytes
    tags: tuple[bytes, ...]
    match: Callable[[bytes, int], re.Match[bytes] | None]
    pick: Callable[[Sequence[bytes]], tuple[bytes, bytes, bytes, bytes]]


class Layouts:
    """The layouts that have been learned from one session's peer.

    A layout normally matches any valid value of each tag. There are two exceptions:

    - `fixed` holds header fields that must have the given value, such as TargetCompID(56).
    - A tag in `value_dependent_tags` must have the same value as in the message from which the layout was learned.
    """

    __slots__ = ("_begin", "_counts", "_dictionary", "_fixed", "_value_dependent_tags", "learned")

    def __init__(
        self,
        dictionary: DataDictionary,
        fixed: Mapping[bytes, bytes],
        value_dependent_tags: frozenset[bytes] = frozenset(),
    ) -> None:
        self._begin = b"8=" + re.escape(dictionary.begin_string) + rb"\x019=\d{1,6}+\x01"
        self._dictionary = dictionary
        self._value_dependent_tags = value_dependent_tags
        self._fixed = fixed
        self._counts: dict[tuple[bytes, ...], int] = {}
        self.learned: list[Layout] = []

    def observe(self, fields: Fields) -> None:
        """Count the layout of a valid message that was parsed field by field. `fields` must be in wire order.

        A layout with a group or a data field is never learned, because a regular expression cannot check their lengths.
        """
        if (
            len(self.learned) >= _MAX_LAYOUTS
            or len(fields) > _MAX_TAGS
            or not self._dictionary.simple_tags.issuperset(fields)
        ):
            return
        tags = (fields[Tag.MSG_TYPE], *fields)
        count = self._counts[tags] = self._counts.get(tags, 0) + 1
        if count == _LEARNED_AFTER and not self._is_learned(tags):
            self._learn(fields)
        elif len(self._counts) > _MAX_CANDIDATES:
            self._counts.clear()

    def forget(self) -> None:
        """Start to learn afresh."""
        self._counts, self.learned = {}, []

    def _is_learned(self, tags: tuple[bytes, ...]) -> bool:
        # This check avoids learning a layout twice. A message with a known layout can still be parsed field by field,
        # and so be counted again, for example during a sequence gap.
        return any((layout.msg_type, *layout.tags) == tags for layout in self.learned)

    def _learn(self, fields: Fields) -> None:
        msg_type, tags = fields[Tag.MSG_TYPE], tuple(fields)
        known = {**self._fixed, Tag.MSG_TYPE: msg_type} | {
            tag: fields[tag] for tag in self._value_dependent_tags if tag in fields
        }
        timestamp_tag = Tag.SENDING_TIME
        patterns: list[bytes] = []
        for tag in tags:
            field = None if tag in self._dictionary.header_tags else self._dictionary.fields.get(tag)
            if tag in known:
                patterns.append(re.escape(known[tag]))
            elif tag == Tag.MSG_SEQ_NUM:
                patterns.append(rb"\d{1,%d}+" % SEQ_NUM_DIGITS)
            else:
                patterns.append(field.pattern.pattern if field and field.pattern else _ANY_VALUE)
            if field and field.type == TIMESTAMP:
                if timestamp_tag != Tag.SENDING_TIME:
                    return  # Do not learn a layout with two timestamps in its body: the fast path checks only one.
                timestamp_tag = tag
        parts = [b"%b=(%b)\x01" % part for part in zip(tags, patterns, strict=True)]
        self.learned.append(_compile(self._begin + b"".join(parts), msg_type, tags, timestamp_tag))


@lru_cache(maxsize=_SHARED_LAYOUTS)
def _compile(pattern: bytes, msg_type: bytes, tags: tuple[bytes, ...], timestamp_tag: bytes) -> Layout:
    checked = Tag.SENDER_COMP_ID, Tag.MSG_SEQ_NUM, Tag.SENDING_TIME, timestamp_tag
    event = ApplicationMessage if ROUTING_TAGS.isdisjoint(tags) else RoutedMessage
    return Layout(event, msg_type, tags, re.compile(pattern).match, itemgetter(*map(tags.index, checked)))
