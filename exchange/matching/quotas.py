"""Bounds the records, and so the work and the log bytes, that each participant can cause in a partition (decision 93).

An order pays for its own records when it is entered. A trade always uses up an order or an iceberg's peak, so it has
been paid for. Lists, searches and refills depend on what other participants do, so each has a separate quota, and none
of them can get an order rejected.
"""

from enum import IntEnum

import msgspec

from exchange.records.trading.reject_reasons import Reject, RejectReason
from exchange.runtime.times import MILLISECOND_NS, SECOND_NS, UtcNs


class Work(IntEnum):
    """What a quota is for."""

    ORDERS = 0
    LISTS = 1
    SEARCHES = 2
    REFILLS = 3


ORDER_RECORDS = 2
"""The charge for an order or a replace: its acknowledgement, and the trade, cancel or expiry that ends it."""

REFILL_RECORDS = 4
"""The charge for an iceberg's refill: a trade, its two fills and the new peak."""

VISITS_PER_RECORD = 20
"""The number of orders or price levels that a search may visit for the charge of one record."""


_BURSTS_NS = {work: 4 * SECOND_NS if work is Work.ORDERS else SECOND_NS // 4 for work in Work}
"""How much of each quota can be saved up.

The gateway spreads a burst of orders over time. A few requests can cause a burst of other work at once, so it is small.
"""


class Usage(msgspec.Struct, array_like=True, gc=False, forbid_unknown_fields=True):
    """What has been used of a quota, as the nanoseconds that it takes to earn it back from sequencing time `time`."""

    debt: int
    time: UtcNs


class Quotas(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    """A leaky bucket for each participant and kind of work. `now` is the sequencing time, which may step back."""

    records_per_s: int = 0
    """The limit of that name, or 0 until it is published."""
    usage: dict[str, list[Usage]] = {}
    """By participant, and then by Work."""

    def admit(self, participant: str, work: Work, records: int, now: UtcNs) -> Reject | None:
        """Charge for `records` and return None or, if nothing is left of the quota, return the reject."""
        if not self.records_per_s:
            return None
        if participant not in self.usage:
            self.usage[participant] = [Usage(0, now) for _ in Work]
        usage = self.usage[participant][work]
        if now != usage.time:  # the records of one block share their time
            if now > usage.time:
                debt = usage.debt - (now - usage.time)
                usage.debt = debt if debt > 0 else 0  # faster than `max`, and this runs for every order
            usage.time = now
        if usage.debt >= _BURSTS_NS[work]:
            excess = usage.debt - _BURSTS_NS[work]
            detail = f"records_per_s is {self.records_per_s}; retry in {excess // MILLISECOND_NS + 1} ms"
            return Reject(RejectReason.THROTTLED, detail)
        usage.debt += records * SECOND_NS // self.records_per_s
        return None

    def is_used_up(self, participant: str, work: Work, now: UtcNs) -> bool:
        """Return whether nothing is left of a quota."""
        return self.admit(participant, work, 0, now) is not None

    def charge(self, participant: str, work: Work, records: int, now: UtcNs) -> None:
        """Charge for work that has been done, even if it exceeds the quota."""
        if self.records_per_s:
            self.admit(participant, work, 0, now)  # which brings the usage up to date
            self.usage[participant][work].debt += records * SECOND_NS // self.records_per_s
