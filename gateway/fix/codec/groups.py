"""Parsed repeating groups."""

from collections.abc import Sequence

from ordinal.gateway.fix.codec.fields import Fields


class Group(bytes):
    """The value of a group's count tag. Its bytes are the count, an SOH and the entries as they were received."""

    entries: list[Fields]


def group_entries(fields: Fields, count_tag: bytes) -> Sequence[Fields]:
    """Return the entries of a group in a message or in another group's entry; none if the group is absent.

    Raises ValueError if the tag is present but the dictionary does not define it as a group.
    """
    value = fields.get(count_tag)
    if value is None:
        return ()
    if not isinstance(value, Group):
        raise ValueError(f"tag {count_tag.decode()} was not parsed as a group; use a dictionary that defines it")
    return value.entries
