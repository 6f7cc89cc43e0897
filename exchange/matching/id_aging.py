"""Forgets the ClOrdIDs of orders that ended days ago (decision 249).

`remembered_orders` bounds the history of one participant. But if hundreds of participants each reach that bound,
however slowly, they need more memory than a host has. So IDs also expire by age, and memory use depends only on the
orders of recent days.

A ClOrdID has no timestamp, because storing one would slow down every order. Instead, a participant's IDs are kept in an
older and a younger generation (see ClOrdIds), and a generation ages as a whole. At a clock tick, the matcher notes the
day on which it first sees a participant's younger generation. All IDs of the older generation were added on or before
that day. If the same generation is still the younger one after `remembered_order_days` further whole days, the older
one is evicted.

The matcher counts the days on which it runs, and does not subtract dates. During an outage, a clock step or a scheduled
holiday, a member cannot ask about its orders, so that time must not count. A change to a later date therefore counts as
one day, however many days it skips.

A participant's latest IDs are kept at any age. These are normally the last entries of its history. But when an
instrument moves to this partition, the IDs of its orders are appended to the history, however old they are. Aging then
pauses for that participant until enough new IDs follow the moved ones.
"""

from collections import deque
from collections.abc import Mapping
from itertools import chain, islice

import msgspec

from exchange.matching.cl_ord_ids import ClOrdIds, Generation

REMEMBERED_ORDER_DAYS = 4
"""The default of the limit `remembered_order_days`. It covers a long weekend of a venue that has no schedule."""

AGELESS_IDS = 1_000
"""How many of a participant's latest ClOrdIDs are kept at any age.

A client that returns after a long absence can then still ask about its last orders.
"""

_PARTICIPANTS_PER_TICK = 8
_FREED_IDS_PER_TICK = 4_096


class AgingState(msgspec.Struct, forbid_unknown_fields=True):
    """The state of IdAging that snapshots store.

    `day` is the number of trading days since the limit was first set. `date` is the current trading day, as YYYYMMDD.
    """

    limit_days: int
    day: int = 0
    date: int = 0
    first_seen: dict[str, tuple[int, int]] = {}
    """By participant: the `number` of its younger generation, and the `day` on which that generation was first seen.

    A participant has no entry if its aging is paused, or if it has so few IDs that all are kept at any age.
    """
    paused: dict[str, tuple[int, int]] = {}
    """The participants whose aging is paused, because an instrument's ClOrdIDs have moved here.

    Each value is the number and the size of the participant's younger generation just after that move.
    """


class IdAging:
    """Applies the limit `remembered_order_days`.

    `state` is None until that limit is set. The logs of releases before 1.3 never set it.
    """

    def __init__(self, participants: Mapping[str, ClOrdIds]) -> None:
        self.state: AgingState | None = None
        self._participants = participants
        self._evicted: deque[Generation] = deque()
        """The evicted generations, which are freed a little at each tick. They affect no output or snapshot."""

    def set_limit(self, days: int) -> None:
        """Set the number of whole trading days for which a ClOrdID is kept."""
        self.state = self.state or AgingState(days)
        self.state.limit_days = days

    def pause(self, participant: str) -> None:
        """Pause aging for a participant whose history has just received ClOrdIDs from another partition."""
        if self.state is not None:
            younger = self._participants[participant].younger
            self.state.paused[participant] = younger.number, len(younger.positions)

    def on_tick(self, tick: int, date: int, remembered_orders: int) -> None:
        """Evict the expired IDs of the next few participants, in round-robin order.

        `date` is the trading day, as YYYYMMDD. Do not call this while the schedule has closed the market.
        """
        state, participants = self.state, self._participants.items()
        if state is None or not participants:
            return
        if date > state.date:
            state.day += 1
        state.date = date
        kept = min(AGELESS_IDS, remembered_orders)
        first = tick * _PARTICIPANTS_PER_TICK % len(participants)
        end = first + min(_PARTICIPANTS_PER_TICK, len(participants))
        for name, ids in islice(chain(participants, participants), first, end):
            if name in state.paused and _count_since(ids, *state.paused[name]) >= kept:
                del state.paused[name]
            if name in state.paused or len(ids.older.positions) + len(ids.younger.positions) <= kept:
                state.first_seen.pop(name, None)
                continue
            number, first_day = state.first_seen.get(name, (None, 0))
            if number != ids.younger.number:
                state.first_seen[name] = ids.younger.number, state.day
            elif state.day - first_day > state.limit_days:
                self._evicted += ids.evict_older(kept)
                state.first_seen[name] = ids.younger.number, state.day
        self._free_evicted()

    def _free_evicted(self) -> None:
        remaining = _FREED_IDS_PER_TICK
        while self._evicted and len(self._evicted[0].positions) <= remaining:
            remaining -= len(self._evicted.popleft().positions)
        if self._evicted:
            for entries in (self._evicted[0].positions, self._evicted[0].terminal_records):
                for _ in range(min(remaining, len(entries))):
                    entries.popitem()


def _count_since(ids: ClOrdIds, number: int, size: int) -> int:
    """Return how many of the remembered IDs were added since the moment when generation `number` held `size` IDs."""
    return sum(
        len(generation.positions) - (size if generation.number == number else 0)
        for generation in (ids.older, ids.younger)
        if generation.number >= number
    )
