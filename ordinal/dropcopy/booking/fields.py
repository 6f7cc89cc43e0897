"""Splits a FIX message into its fields and repeating groups, without a data dictionary."""

from itertools import pairwise

from ordinal.dropcopy.booking.values import build_error
from ordinal.gateway.fix.dictionary.tags import DATA_TAGS

_DATA_TAGS = {length.decode(): data.decode() for length, data in DATA_TAGS.items()}
_STRUCTURAL_TAGS = frozenset((*_DATA_TAGS, "552"))
_NOT_SEPARATORS = bytes(set(range(256)).difference(b"=\x01"))


class Fields(dict[str, str]):
    """The values of a message, or of one side of a TradeCaptureReport, by tag.

    The values of a repeated tag are joined with SOH, which no parser accepts. An unknown group is therefore harmless,
    unless it makes a field that booking reads ambiguous.
    """

    __slots__ = ("all_tags", "all_values")

    def __init__(self, tags: list[str], values: list[str]) -> None:
        super().__init__(zip(tags, values, strict=True))
        self.all_tags, self.all_values = tags, values
        if len(self) < len(tags):
            by_tag: dict[str, list[str]] = {}
            for tag, value in zip(tags, values, strict=True):
                by_tag.setdefault(tag, []).append(value)
            self.update((tag, "\x01".join(each)) for tag, each in by_tag.items() if len(each) > 1)

    def read_group(self, first_tag: str, *other_tags: str) -> list[dict[str, str]]:
        """Return the given tags of each entry of a repeating group."""
        entries: list[dict[str, str]] = []
        for tag, value in zip(self.all_tags, self.all_values, strict=True):
            if tag == first_tag:
                entries.append({tag: value})
            elif tag in other_tags:
                if not entries or tag in entries[-1]:
                    raise build_error(f"tag {tag}", value, f"expected it once after each tag {first_tag}")
                entries[-1][tag] = value
        return entries


def split_message(raw: bytes) -> tuple[Fields, list[Fields]]:
    """Return a message's fields, and separately those of each side in NoSides(552).

    Raises BookingError if a data field does not have its declared length.
    """
    text, separators = raw.decode("latin-1"), raw.translate(None, _NOT_SEPARATORS)
    if separators.count(b"=\x01") * 2 == len(separators):  # no value contains a separator, as in most messages
        parts = text.replace("\x01", "=").split("=")
        fields = Fields(parts[:-1:2], parts[1::2])
        if fields.keys().isdisjoint(_STRUCTURAL_TAGS):
            return fields, []
    tags, values = _split_with_data(text)
    group = tags.index("552") if "552" in tags else len(tags)
    # Fields after the group end up in its last entry.
    starts = [index for index in range(group, len(tags)) if tags[index] == "54"]
    sides = [Fields(tags[start:end], values[start:end]) for start, end in pairwise([*starts, len(tags)])]
    for side in sides:
        side.pop("851", None)  # LastLiquidityInd belongs to neither side
    return Fields(tags, values), sides


def _split_with_data(text: str) -> tuple[list[str], list[str]]:
    """Return the tags and the values. Each data field is read by its length, because it may contain SOH."""
    tags, values, offset = [], [], 0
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
        tags.append(tag)
        values.append(value)
        offset = end + 1
    return tags, values
