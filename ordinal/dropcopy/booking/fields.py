"""Splits a FIX message into its fields and repeating groups, without a data dictionary."""

import re

from ordinal.dropcopy.booking.values import build_error
from ordinal.gateway.fix.dictionary.tags import DATA_TAGS

_DATA_TAGS = {length.decode(): data.decode() for length, data in DATA_TAGS.items()}
_STRUCTURAL_TAGS = frozenset((*_DATA_TAGS, "552"))
_FIELD = re.compile("([^=\x01]*)=([^\x01]*)\x01")


class Fields(dict[str, str]):
    """The values of a message, or of one side of a TradeCaptureReport, by tag.

    The values of a repeated tag are joined with SOH, which no parser accepts. An unknown group is therefore harmless,
    unless it makes a field that booking reads ambiguous.
    """

    __slots__ = ("pairs",)
    pairs: list[tuple[str, str]]
    """Every tag and value, in order."""

    def read_group(self, first_tag: str, *other_tags: str) -> list[dict[str, str]]:
        """Return the given tags of each entry of a repeating group."""
        entries: list[dict[str, str]] = []
        for tag, value in self.pairs:
            if tag == first_tag:
                entries.append({tag: value})
            elif tag in other_tags:
                if not entries or tag in entries[-1]:
                    raise build_error(f"tag {tag}", value, f"expected it once after each tag {first_tag}")
                entries[-1][tag] = value
        return entries


def split_message(text: str) -> tuple[Fields, list[Fields]]:
    """Return a message's fields, and separately those of each side in NoSides(552).

    Raises BookingError if a data field does not have its declared length.
    """
    pairs = _FIELD.findall(text)
    fields = _index(pairs)
    if _STRUCTURAL_TAGS.isdisjoint(fields):
        return fields, []
    pairs = _split_with_data(text)
    sides: list[list[tuple[str, str]]] = []
    is_in_group = False
    for tag, value in pairs:
        is_in_group = is_in_group or tag == "552"
        if is_in_group and tag == "54":
            sides.append([])
        # Fields after the group end up in its last entry. LastLiquidityInd(851) belongs to neither side.
        if sides and tag != "851":
            sides[-1].append((tag, value))
    return _index(pairs), [_index(side) for side in sides]


def _index(pairs: list[tuple[str, str]]) -> Fields:
    fields = Fields(pairs)
    fields.pairs = pairs
    if len(fields) < len(pairs):
        values: dict[str, list[str]] = {}
        for tag, value in pairs:
            values.setdefault(tag, []).append(value)
        fields.update((tag, "\x01".join(each)) for tag, each in values.items() if len(each) > 1)
    return fields


def _split_with_data(text: str) -> list[tuple[str, str]]:
    """Read each data field by its length, because it may contain SOH."""
    pairs, offset = [], 0
    while (end := text.find("\x01", offset)) >= 0:
        tag, _, value = text[offset:end].partition("=")
        if tag in _DATA_TAGS:
            prefix = f"{_DATA_TAGS[tag]}="
            start = end + 1 + len(prefix)
            is_announced = value.isdecimal() and len(value) < 10 and text.startswith(prefix, end + 1)
            if not is_announced or not text.startswith("\x01", start + int(value)):
                raise build_error(f"tag {tag}", value, f"expected the length of a following tag {_DATA_TAGS[tag]}")
            end = start + int(value)
            tag, value = _DATA_TAGS[tag], text[start:end]
        pairs.append((tag, value))
        offset = end + 1
    return pairs
