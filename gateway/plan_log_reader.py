"""Follows the plan log, which has the reference data of the whole venue (decision 124)."""

import asyncio
from collections.abc import Callable

from exchange.records.partitions import COMMAND
from exchange.records.positions import End, Position, StreamEnd
from exchange.records.trading import plans
from exchange.records.trading.plans import decode_plan_record
from exchange.reference.venue_state import PlanBuffer, VenueState
from exchange.streams.api import DURABLE, ReadRun, StreamClient


class PlanLogReader:
    """Follows the durable plan log. Calls `on_change` with the state once it has caught up, and after each plan."""

    def __init__(self, client: StreamClient, on_change: Callable[[VenueState], None]) -> None:
        self.end = 0
        """The stream position up to which the log has been read."""
        self.caught_up = asyncio.Event()
        self._initial_end = 0
        self._state = VenueState()
        self._buffer = PlanBuffer()
        self._on_change = on_change
        client.subscribe(COMMAND, self, DURABLE, Position(0), (plans.STREAM,))

    @property
    def is_in_safe_mode(self) -> bool:
        """Whether the plans that have been read leave the venue in safe mode."""
        return self._state.safe_mode is not None

    def on_subscribed(self, ends: dict[str, StreamEnd]) -> None:
        """Note where the plan log ends.

        The first call of `on_change` waits until the log has been read that far. An earlier state could still contain a
        token that has since been revoked.
        """
        self._initial_end = ends.get(plans.STREAM, 0)
        self._report(has_changed=False)

    def on_truncated(self, cut: Position) -> Position:
        """Fail, because durable records are never truncated."""
        raise AssertionError(f"{COMMAND}: durable records cut at {cut}")

    def on_records(self, run: ReadRun) -> None:
        """Apply the plans that these records commit."""
        if run.stream != plans.STREAM:
            return
        records = filter(None, map(decode_plan_record, run.payloads))
        committed = [each for record in records for each in self._buffer.add(record)]
        for record in committed:
            self._state.apply(record)
        self.end = run.first + len(run.payloads)
        self._report(has_changed=bool(committed))

    def on_level(self, end: End) -> None:
        """Do nothing: this reader tracks stream positions only."""

    def _report(self, has_changed: bool) -> None:
        is_catching_up = not self.caught_up.is_set()
        if is_catching_up and self.end < self._initial_end:
            return
        if is_catching_up or has_changed:
            self.caught_up.set()
            self._on_change(self._state)
