"""Forgets the ClOrdIDs of orders that ended days ago (decision 249).

`remembered_orders` bounds the history of one participant. Hundreds of participants that each fill that bound, however
slowly, need more memory than a host has. So age bounds the history too, and memory follows the orders of recent days.

No ClOrdID has a time, because that would cost something for each order. But all IDs of a participant's older generation
precede the start of its younger one. Clock ticks note the day on which they first see each younger generation. If it is
still the younger one after `remembered_order_days` further whole days, the older one is evicted.

Days are counted, and not calculated from dates. An outage, a step of the clock or a scheduled holiday gives a member no
chance to ask about an order, so it must not use up the time for that. Any step to a later date counts as one day.

A participant's latest IDs are kept at any age, and the order of the history says which these are. The move of an
instrument breaks that order, because it appends IDs of any age. So aging pauses until enough new IDs follow them.
"""

from collections import deque
from collections.abc import Mapping
from itertools import chain, islice

import msgspec

from exchange.matching.cl_ord_ids import ClOrdIds, Generation

REMEMBERED_ORDER_DAYS = 4
"""The default of the limit `remembered_order_days`. It covers a long weekend of a venue that has no schedule."""

AGELESS_IDS = 1_000
"""The latest ClOrdIDs of a participant, which are kept at any age. A client that returns late asks about these."""

_PARTICIPANTS_PER_TICK = 8
_FREED_IDS_PER_TICK = 4_096


class AgingState(msgspec.Struct, forbid_unknown_fields=True):
    """`day` counts the trading days since the limit was first set, and `date` is the latest of them, as YYYYMMDD."""

    limit_days: int
    day: int = 0
    date: int = 0
    first_seen: dict[str, tuple[int, int]] = {}
    """The number of the younger generation and its first `day`, for each participant that has IDs to forget."""
    paused: dict[str, tuple[int, int]] = {}
    """The number and the size of the younger generation after a move, for each participant whose aging pauses."""


class IdAging:
    """Applies `remembered_order_days`. `state` is None until that is set, as in the logs of releases before 1.3."""

    def __init__(self, participants: Mapping[str, ClOrdIds]) -> None:
        self.state: AgingState | None = None
        self._participants = participants
        self._evicted: deque[Generation] = deque()
        """Memory that is freed in steps. It changes no output, so snapshots omit it."""

    def set_limit(self, days: int) -> None:
        """Set the number of whole trading days for which a ClOrdID is kept."""
        self.state = self.state or AgingState(days)
        self.state.limit_days = days

    def pause(self, participant: str) -> None:
        """Stop aging the IDs of a participant that has just adopted some from another partition."""
        if self.state is not None:
            younger = self._participants[participant].younger
            self.state.paused[participant] = younger.number, len(younger.positions)

    def on_tick(self, tick: int, date: int, remembered_orders: int) -> None:
        """Examine the next few participants. Call this only while the schedule is open, with the trading day's date."""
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
    """Return how many of the remembered IDs were added after generation `number` had `size` of them."""
    return sum(
        len(generation.positions) - (size if generation.number == number else 0)
        for generation in (ids.older, ids.younger)
        if generation.number >= number
    )
