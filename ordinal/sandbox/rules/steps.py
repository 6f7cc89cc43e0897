"""What a step means for any order, whether the matcher has it or the sandbox keeps it. Sans-I/O."""

import re
from collections.abc import Sequence
from fractions import Fraction

from ordinal.exchange.records.trading.order_entry import OrdStatus
from ordinal.gateway.fix.dictionary.tags import Tag
from ordinal.gateway.messages.dictionary.field_table import expand_ranges
from ordinal.sandbox.groups import MEMBERS, Field, add_members, take_entry
from ordinal.sandbox.rules.rules import Step
from ordinal.sandbox.wire import split_fields

ENDINGS = {
    "cancel": OrdStatus.CANCELED,
    "expire": OrdStatus.EXPIRED,
    "reject": OrdStatus.REJECTED,
    "done_for_day": OrdStatus.DONE_FOR_DAY,
}
FIX_ONLY = ("send", "skip", "duplicate", "garble")
"""The steps and faults for which the member API has no equivalent."""
_DEFAULT_REASONS = {
    Tag.ORD_REJ_REASON: 0,
    Tag.CXL_REJ_REASON: 2,
    Tag.EXEC_RESTATEMENT_REASON: 4,
    Tag.BUSINESS_REJECT_REASON: 0,
}
"""By tag, the value for "broker option" or "other", which every FIX version has."""
_REPORT_GROUPS = tuple(expand_ranges(["136", "232", "382", "453-454", "518", "555", "711", "768", "1362"]))
"""The groups of an ExecutionReport that a step can set without naming their count tag."""
_WHOLE_GROUP = re.compile(rb"\d+(\|\d+=[^|]*)+")


class StepError(Exception):
    """A step, or a command about a session, cannot be carried out. The message gives the remedy."""


class OrderEndedError(StepError):
    """A step needs an open order, but that has ended or never existed."""


class NotLoggedOnError(StepError):
    """A step would end a connection, but the client has none."""


def explain_fix_only(name: str) -> str:
    """Return why a step or a fault cannot be applied to a client of the member API."""
    return f"{name} applies only to FIX clients, not to the member API"


def choose_reason(step: Step, tag: bytes) -> int:
    """Return the value of a report's reason field."""
    return _DEFAULT_REASONS[tag] if step.reason is None else step.reason


def list_changes(step: Step) -> list[list[Field]]:
    """Return a step's `tags` as the patch of an Envelope, in which each group is one item."""
    values = {tag.encode(): str(value).encode("latin-1") for tag, value in (step.tags or {}).items()}
    whole = [tag for tag, value in values.items() if _WHOLE_GROUP.fullmatch(value)]
    groups = [split_fields(b"%b=%b\x01" % (tag, values.pop(tag).replace(b"|", b"\x01"))) for tag in whole]
    counts = [tag for tag in values if tag in MEMBERS] + [it for it in _REPORT_GROUPS if MEMBERS[it][0] in values]
    nested = {member for count in counts for member in add_members(MEMBERS[count])}
    for count in dict.fromkeys(counts):
        if count not in nested:
            alone = [(count, values.get(count, b""))]
            groups.append(take_entry(values, count) or alone)
    return [*([field] for field in values.items()), *groups]


def count_share(total: Fraction | int, text: str, unit: Fraction | int) -> Fraction:
    """Return a share such as `50%` of a total, rounded down to a multiple of `unit`, but not to 0."""
    return Fraction(max(1, total * Fraction(text[:-1]) // (100 * unit)) * unit)


def select_fill(is_standing: Sequence[bool], step: Step) -> int:
    """Return the index of the fill to bust or correct, given which ones are not busted. Raises StepError."""
    if not any(is_standing) or (step.fill or 0) > len(is_standing):
        raise StepError(f"the order has {len(is_standing)} fills, of which {sum(is_standing)} stand; fill it first")
    return max(index for index, stands in enumerate(is_standing) if stands) if step.fill is None else step.fill - 1
