"""The config of a projection. It is apart from the decoder, which imports the schema of every record kind."""

from typing import NamedTuple


class ProjectionEntry(NamedTuple):
    """A `[projection.NAME]` config table: the input partition, the output partition and the filter.

    `key` is `instrument`, `fills_of` (a participant), `account` or `records` (a kind name such as `trade`), and `value`
    is the value to match.
    """

    partition: str
    into: str
    key: str
    value: str


def kind_of_projection(name: str) -> str:
    """Return a projection's decoder kind. Each has its own, because each computes a different function."""
    return f"projection.{name}"
