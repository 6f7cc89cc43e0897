"""The changes that a step's `tags` make to a report. Sans-I/O.

The gateway can override only single fields. It also cannot override IDs, which it needs itself. Any other change is a
*patch*. The report carries the patch through the gateway in a private field, and the proxy then applies it.
"""

from collections.abc import Sequence

from gateway.fix.codec.fields import parse_unsigned
from gateway.messages.dictionary.echo import PATCH_TAG
from ordinal.sandbox.groups import MEMBERS, Field, join_group, split_group
from ordinal.sandbox.release_1_1 import read_old_field
from ordinal.sandbox.wire import encode_all, split_fields

Patch = Sequence[Sequence[Field]]
"""A list of changes. Each is one field, or a whole group with its count. A field without a value removes its tag."""

_ITEM_START, _FIELD_END = b"\x1e", b"\x1f"
"""The separators within the private field. They are safe, because a step's values have no control characters."""


def encode_patch(patch: Patch) -> bytes:
    """Return the field to add to a report, or nothing if there is nothing to change."""
    value = b"".join(_ITEM_START + encode_all(change).replace(b"\x01", _FIELD_END) for change in patch)
    return encode_all([(PATCH_TAG, value)]) if value else b""


def decode_patch(value: bytes) -> Patch:
    """Return the patch in the value of the private field."""
    if not value.startswith(_ITEM_START):
        return read_old_field(value)[1]
    return [split_fields(change) for change in value.replace(_FIELD_END, b"\x01").split(_ITEM_START)[1:]]


def apply_patch(fields: list[Field], patch: Patch) -> list[Field]:
    """Return the fields with a patch applied."""
    for change in patch:
        tag, value = change[0]
        if tag in MEMBERS or len(change) > 1:
            fields = _replace_group(fields, change)
        elif tag in dict(fields):
            fields = [(tag, value) if field[0] == tag else field for field in fields if value or field[0] != tag]
        elif value:
            fields = [*fields, (tag, value)]
    return fields


def _replace_group(fields: list[Field], group: Sequence[Field]) -> list[Field]:
    """Replace a group. If the new group is only a count, keep that many of the existing entries."""
    count, value = group[0]
    if count not in MEMBERS:  # a custom group, whose members are known only from the new one
        return [*(field for field in fields if field[0] not in dict(group)), *group]
    entries, others = split_group(fields, count)
    if len(group) > 1:
        return [*others, *group]
    entries = entries[: max(0, parse_unsigned(value, 9))]
    return [*others, *join_group(count, entries)]
