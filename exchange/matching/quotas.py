"""Bounds the records, and so the work and the log bytes, that each participant can cause in a partition (decision 93).

An order is charged on entry for its own records, including the one that will end it. Trades need no further charge:
each ends an order or uses up an iceberg's peak, and both are charged already.

The cost of mass status lists, book searches and iceberg refills depends on what other participants do. Each of these
therefore has a separate quota, so that it cannot use up the quota for orders.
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
"""The burst size of each quota, in nanoseconds of its rate. One second is worth `records_per_s` records.

The burst for orders can be large, because the gateway spreads orders over time. The other bursts are small, because a
few requests can use up a whole burst at once, and stall the matcher meanwhile.
"""


class Usage(msgspec.Struct, array_like=True, gc=False, forbid_unknown_fields=True):
    """How much of one quota is used up, as of the sequencing time `time`.

    `debt` is the number of nanoseconds that the quota needs to refill completely.
    """

    debt: int
    time: UtcNs


class Quotas(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    """A leaky bucket for each participant and kind of work.

    The methods' parameter `now` is the sequencing time, which may step back.
    """

    records_per_s: int = 0
    """The rate at which each quota refills. It is 0 until the limit is published, and nothing is throttled then."""
    usage: dict[str, list[Usage]] = {}
    """Each participant's usage of its quotas, indexed by Work."""

    def admit(self, participant: str, work: Work, records: int, now: UtcNs) -> Reject | None:
        """Charge a quota for `records`, and return None. If the quota is already used up, return a reject instead."""
        if not self.records_per_s:
            return None
        if participant not in self.usage:
            self.usage[participant] = [Usage(0, now) for _ in Work]
        usage = self.usage[participant][work]
        if now != usage.time:  # Time often has not moved, because all records of a block have the same time.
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
            self.admit(participant, work, 0, now)  # refills the quota for the time that has passed
            self.usage[participant][work].debt += records * SECOND_NS // self.records_per_s
