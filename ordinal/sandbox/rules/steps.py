"""The errors of steps, and the fields that a step sets in its report. Sans-I/O."""

import re

from msgspec.structs import replace

from gateway.fix.codec.fields import Fields
from gateway.fix.dictionary.tags import Tag
from gateway.messages.dictionary.field_table import expand_ranges
from ordinal.sandbox.groups import MEMBERS, Field, add_members, take_entry
from ordinal.sandbox.rules.rules import PRINTABLE, Step
from ordinal.sandbox.rules.templates import LookUp, substitute
from ordinal.sandbox.wire import split_fields

FIX_ONLY = ("send", "skip", "duplicate", "garble")
"""The steps and faults for which the member API has no equivalent."""
DEFAULT_REASONS = {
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
    """A step needs an open order, but the order has ended or never existed."""


class NotLoggedOnError(StepError):
    """A step would end a connection, but the client has none."""


def explain_fix_only(name: str) -> str:
    """Return why a step or a fault cannot be applied to a client of the member API."""
    return f"{name} applies only to FIX clients, not to the member API"


def choose_reason(step: Step, tag: bytes) -> int:
    """Return the value of a report's reason field."""
    return DEFAULT_REASONS[tag] if step.reason is None else step.reason


def list_changes(step: Step) -> list[list[Field]]:
    """Return a step's `tags` as a patch, in which each group is one item."""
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


def has_placeholders(step: Step) -> bool:
    """Return whether the values of a step's `tags` depend on its request or order."""
    return step.tags is not None and any("{" in str(value) for value in step.tags.values())


def fill_in_tags(step: Step, fields: Fields, look_up: LookUp) -> Step:
    """Return a step with the placeholders of its `tags` replaced. Raises StepError."""
    tags: dict[str, str | int] = {}
    for tag, text in (step.tags or {}).items():
        tags[tag] = value = (substitute(str(text).encode("latin-1"), fields, look_up) or b"").decode("latin-1")
        if not re.fullmatch(PRINTABLE, value):
            raise StepError(f"tags: the value of {tag} is too long or not printable; use a send step")
    return replace(step, tags=tags)
