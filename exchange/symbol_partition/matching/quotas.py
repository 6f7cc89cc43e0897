"""Bounds the records, and so the work and the log bytes, that each participant can cause in a partition (decision 93).

An order pays for its own records when it is entered. A trade always uses up an order or an iceberg's peak, so it has
been paid for, and no participant can use up the quota of another by resting many small orders.
"""

import msgspec

from exchange.records.trading.reject_reasons import RejectReason
from exchange.symbol_partition.matching.rejects import Reject

ORDER_RECORDS = 2
"""The charge for an order or a replace: its acknowledgement, and the trade, cancel or expiry that ends it."""

REFILL_RECORDS = 10
"""The charge for an iceberg's refill. One order can cause many, and each is a trade that must also be cleared."""

VISITS_PER_RECORD = 20
"""The number of orders or price levels that a search may visit for the charge of one record."""

BURST_S = 4
"""A participant may use the quota of this many seconds at once."""

_SECOND = 1_000_000_000
_MILLISECOND = 1_000_000


class Usage(msgspec.Struct, array_like=True, gc=False, forbid_unknown_fields=True):
    """What a participant has used, as the nanoseconds that it takes to earn it back from the sequencing time `time`."""

    debt: int
    time: int


class Quotas(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    """A leaky bucket for each participant. `now` is the sequencing time, which may step back."""

    records_per_s: int = 0
    """The limit of that name, or 0 until it is published."""
    usage: dict[str, Usage] = {}

    def charge(self, participant: str, records: int, now: int) -> None:
        """Charge for records that are written whatever the quota is."""
        if self.records_per_s:
            self._drain(participant, now).debt += records * _SECOND // self.records_per_s

    def charge_visits(self, participant: str, visits: int, now: int) -> None:
        """Charge for a search that has visited this many orders or price levels."""
        self.charge(participant, visits // VISITS_PER_RECORD, now)

    def admit_refill(self, participant: str, now: int) -> bool:
        """Charge for a refill of the participant's iceberg and return True, or return False if it has had too many.

        Other participants' orders cause refills, so these have a quota of their own, which leads to no reject.
        """
        return self.admit(f"{participant}/refills", REFILL_RECORDS, now) is None

    def is_used_up(self, participant: str, now: int) -> bool:
        """Return whether the participant has no quota left."""
        return self.records_per_s > 0 and self._drain(participant, now).debt >= BURST_S * _SECOND

    def admit(self, participant: str, records: int, now: int) -> Reject | None:
        """Charge for a request and return None or, if the participant has no quota left, return the reject."""
        if not self.records_per_s:
            return None
        usage = self._drain(participant, now)
        if usage.debt >= BURST_S * _SECOND:
            wait_ms = (usage.debt - BURST_S * _SECOND) // _MILLISECOND + 1
            return Reject(RejectReason.THROTTLED, f"records_per_s is {self.records_per_s}; retry in {wait_ms} ms")
        usage.debt += records * _SECOND // self.records_per_s
        return None

    def _drain(self, participant: str, now: int) -> Usage:
        usage = self.usage.get(participant)
        if usage is None:
            usage = self.usage[participant] = Usage(0, now)
        elif now != usage.time:  # the records of one block share their time
            elapsed = max(0, now - usage.time)
            usage.debt, usage.time = max(0, usage.debt - elapsed), now
        return usage
