"""Finds and replaces the repeating groups in a list of fields. Sans-I/O."""

from collections.abc import Iterable, Sequence
from functools import cache

from gateway.fix.codec.fields import parse_unsigned
from gateway.messages.dictionary.field_table import expand_ranges, split_rows
from gateway.messages.dictionary.group_table import GROUPS

Field = tuple[bytes, bytes]

_TABLE = """
73 11 37 198 526 66 756 38 799 800 105
78 79 661 573 366 80 467 81 989 1002 993 1047 992 539 208 209 161 360 361 76 92 109 12 13 479 497 153 154 119 737 120
  736 155 156 742 741 159 160 136 576 635 780 172 169 170 171 85 948
85 165 787 781
124 32 17 527 31 669 29 1003 1041 880
136 137 138 139 891
382 375 337 437 438 655
518 519 520 521
552 54 41 11 526 583 453 229 75 1 660 581 589 590 591 70 78 854 38 152 516 468 469 12 13 479 497 528 529 1091 582 121
  120 775 58 354 355 77 203 544 635 377 659 962 586
555 600 556 685 687 690 683 1366 670 564 565 539 948 654 566 587 588 637 675 1073 1074 1075 1689 1379 1381 1383 1384
  1418
576 577
670 671 672 756 673 674 675 1367
683 688 689
753 707 708 1055
756 757 758 759 806
781 782 783 784 801
801 785 786
806 760 807
948 949 950 951 952
952 953 954
1116 1117 1118 1119 1120
1120 1121 1122
1362 1363 1364 1365 1443 1414
1414 1415 1416 1417 1413
"""
"""The repeating groups, and group members, that the venue's own table lacks for orders, reports and allocations.

Each row has a count tag, followed by the tags of the group's members.
"""


def _list_groups() -> dict[bytes, tuple[bytes, ...]]:
    added = {count: members for count, *members in map(list, map(expand_ranges, split_rows(_TABLE)))}
    groups = {count: tuple(members) for count, members in added.items()}
    for count, group in GROUPS.items():
        last = added.get(count, [])
        groups[count] = tuple(dict.fromkeys([group.delimiter, *sorted(group.tags.difference(last), key=int), *last]))
    return groups


MEMBERS = _list_groups()
"""The member tags of each standard group, by its count tag. The first member is the group's delimiter."""


@cache
def _list_nested_members(count: bytes) -> frozenset[bytes]:
    return frozenset(MEMBERS[count]).union(*(_list_nested_members(tag) for tag in MEMBERS[count] if tag in MEMBERS))


def add_members(tags: Iterable[bytes]) -> set[bytes]:
    """Return the given tags, plus the members of each standard group whose count tag is among them."""
    listed = set(tags)
    return listed.union(*map(_list_nested_members, listed.intersection(MEMBERS)))


def split_group(fields: Sequence[Field], count: bytes, is_last: bool = False) -> tuple[list[list[Field]], list[Field]]:
    """Return the entries of the first group with this count tag, and the fields outside that group.

    The tag that follows the count is the delimiter, which starts each entry. The last entry ends at the first tag that
    is not a member. If the members are unknown, as in a custom group, or if `is_last` is set, it takes all remaining
    fields.
    """
    start = next((index for index, (tag, _) in enumerate(fields) if tag == count), None)
    if start is None:
        return [], list(fields)
    expected = parse_unsigned(fields[start][1], 9)
    members = None if is_last or count not in MEMBERS else set(_list_nested_members(count))
    entries: list[list[Field]] = []
    if expected > 0:
        for field in fields[start + 1 :]:
            if field[0] == fields[start + 1][0]:
                if len(entries) == expected:
                    break
                entries.append([])
            elif members is not None and len(entries) == expected and field[0] not in members:
                break
            elif members is not None:
                members.add(field[0])  # a custom member, which the last entry may have too
            entries[-1].append(field)
    return entries, [*fields[:start], *fields[start + 1 + sum(map(len, entries)) :]]


def join_group(count: bytes, entries: Sequence[Sequence[Field]]) -> list[Field]:
    """Return a group with its count, or nothing if it has no entries."""
    return [(count, b"%d" % len(entries)), *(field for entry in entries for field in entry)] if entries else []


def take_entry(values: dict[bytes, bytes], count: bytes) -> list[Field]:
    """Remove the members of a standard group from `values`, and return them as a group of one entry, in their order."""
    values.pop(count, None)
    if not values.get(MEMBERS[count][0]):
        return []
    entry = [(count, b"1")]
    for tag in MEMBERS[count]:
        if tag in MEMBERS:
            entry += take_entry(values, tag)
        elif value := values.pop(tag, b""):
            entry.append((tag, value))
    return entry
