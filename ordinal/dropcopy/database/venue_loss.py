"""Parses Ordinal's DATA_LOST News(B), whose text is stored as the detail of a hole (docs/operators/backup.md)."""

import re
from typing import NamedTuple

from ordinal.gateway.fix.codec.fields import parse_timestamp

DATA_LOST = "DATA_LOST"
"""The Headline(148) of the News, and the beginning of the hole's detail."""
_LOSS = re.compile(r"(\S+) lost positions (\d{1,19}) to (\d{1,19}) after ([0-9:.-]+)")
_EXEC_ID = re.compile(r"(.+)-(\d{1,18})-T?\d{1,9}")


class VenueLoss(NamedTuple):
    """The venue lost the events that positions `first` to `last` of a partition caused.

    They are later than `after`, in nanoseconds UTC.
    """

    partition: str
    first: int
    last: int
    after: int

    def includes(self, exec_id: str) -> bool:
        """Return whether the event with this ExecID(17) is lost."""
        parts = _EXEC_ID.fullmatch(exec_id)
        return parts is not None and parts[1] == self.partition and self.first <= int(parts[2]) <= self.last


def parse_losses(text: str) -> list[VenueLoss]:
    """Return the losses that a text lists."""
    return [
        VenueLoss(partition, int(first), int(last), parse_timestamp(after.encode()))
        for partition, first, last, after in _LOSS.findall(text)
    ]
