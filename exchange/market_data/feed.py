"""The market data feed of a process: follows the `market-data` streams and publishes their updates to listeners.

The FIX port and the WebSocket API each use a feed. The feed changes its state and calls its listeners in one
synchronous step. A subscriber can therefore take a snapshot at any time outside that step, and the next update
continues exactly from that snapshot.

The feed does not wait until the `market-data` records are durable, which would cost a sync for each update. The decoder
computes them from the durable tape, so it writes the same records again if a crash loses them (architecture, rule 3).
"""

import asyncio
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from functools import partial

from exchange.decoding.checkpoints.restore import restore_latest_parts
from exchange.market_data.state import STATE_PARTS, InstrumentState, MarketState, restore_state
from exchange.market_data.update_timer import UpdateTimer
from exchange.market_data.updates import InstrumentUpdate, apply_records
from exchange.records.platform.venue_time import MAX_CLOCK_STEP_NS
from exchange.records.positions import End, Position, StreamEnd
from exchange.records.trading.market_data import (
    DECODER,
    STREAM,
    BookChanged,
    InputSkipped,
    InstrumentRedefined,
    MarketDataRecord,
    MarketHeartbeat,
    decode_market_data,
)
from exchange.records.trading.phases import TradingPhase
from exchange.runtime.times import MILLISECOND_NS, Instant, MonotonicNs, MonotonicSeconds, UtcNs
from exchange.streams.api import SEQUENCED, Detail, ReadGapError, ReadRun, StreamClient, retry_until_connected
from exchange.telemetry.log import logger

log = logger()

Listener = Callable[[Mapping[str, InstrumentUpdate]], None]
"""Receives the updates by symbol. It must use them before it returns, and must not block."""

_MAX_PENDING_RECORDS = 10_000
"""The number of pending records in one partition at which the feed publishes without waiting for its timer."""


@dataclass(frozen=True, slots=True)
class MarketDataLimits:
    """The limits of the market data feed. Each field's name ends with its unit."""

    conflation_ms: int = 0
    """The least interval between updates. With 0, updates are conflated only as far as the load demands."""
    market_data_stale_ms: int = 5_000
    """The age above which a partition's latest market data record is stale.

    Subscribers are then notified that the partition's books are stale.
    """


class MarketDataFeed:
    """The public state of every instrument, from the durable tape.

    Add to and remove from `listeners` at any time. `markets` has the state of each partition that has been loaded.
    """

    def __init__(self, clients: Mapping[str, StreamClient], limits: MarketDataLimits) -> None:
        self._clients = clients
        self.limits = limits
        self._readers: dict[str, _PartitionReader] = {}
        self._timer = UpdateTimer(self._publish, limits.conflation_ms)
        self.markets: dict[str, MarketState] = {}
        self.instruments: dict[str, InstrumentState] = {}
        """The state of each instrument by symbol, in the order of loading.

        If an instrument has changed partitions, this has its state in the new one.
        """
        self.listeners: list[Listener] = []

    async def follow(self, partitions: Iterable[str]) -> None:
        """Load the partitions, and return once each has caught up with its stream.

        This waits while a sequencer is unreachable. The listeners receive the partitions' instruments as new ones.
        """
        for partition in partitions:
            restore = partial(restore_latest_parts, self._clients, DECODER, partition, STATE_PARTS, restore_state)
            state, cut = await retry_until_connected(restore)
            reader = _PartitionReader(state or MarketState(partition), cut.emitted.get((partition, STREAM), 0))
            self._readers[partition] = reader
            # The decoder already writes in batches, so a delivery interval here would only add delay.
            client = self._clients[partition]
            client.subscribe(
                partition, reader, SEQUENCED, Position(cut.end), (STREAM,), STREAM.__eq__, detail=Detail.PAYLOADS
            )
            await reader.caught_up.wait()
            reader.on_pending = self._schedule
            self.markets[partition] = reader.state
            self._notify([InstrumentUpdate(each) for each in reader.state.instruments.values()])
            self._schedule()

    def stale_partitions(self, wall_ns: UtcNs, monotonic_ns: MonotonicNs) -> list[str]:
        """Return the loaded partitions whose state is older than `market_data_stale_ms`."""
        limit_ns = self.limits.market_data_stale_ms * MILLISECOND_NS
        return [name for name in self.markets if self._readers[name].measure_age_ns(wall_ns, monotonic_ns) > limit_ns]

    def close(self) -> None:
        """Stop publishing. The stream subscriptions stay open until their clients are closed."""
        self.listeners.clear()
        self._timer.cancel()

    def _schedule(self, pending_records: int = 0) -> None:
        if pending_records >= _MAX_PENDING_RECORDS:
            self._timer.publish_now()
        else:
            self._timer.request()

    def _publish(self) -> MonotonicSeconds | None:
        """Apply the pending records and call the listeners. Return when the calls began, or None if none was made."""
        began_s = None
        readers = [self._readers[partition] for partition in self.markets]
        while readers := [reader for reader in readers if reader.has_events]:
            if updates := [update for reader in readers for update in reader.apply_events().values()]:
                began_s = began_s or time.monotonic()
                self._notify(updates)
        return began_s

    def _notify(self, changes: Iterable[InstrumentUpdate]) -> None:
        updates = select_updates(self.instruments, self.markets.values(), changes)
        for listener in tuple(self.listeners):
            listener(updates)


def select_updates(
    served: dict[str, InstrumentState], markets: Collection[MarketState], changes: Iterable[InstrumentUpdate]
) -> dict[str, InstrumentUpdate]:
    """Return the updates to publish, and store the current state of each changed symbol in `served`.

    An instrument that moves between partitions has a state in both. Its delisting from the old partition and its
    listing in the new one can arrive in either order. The current state is the one that is not delisted. If both or
    neither are delisted, it is the state that changed last.
    """
    updates: dict[str, InstrumentUpdate] = {}
    for update in changes:
        symbol = update.instrument.definition.symbol
        states = (market.instruments[symbol] for market in markets if symbol in market.instruments)
        latest = max(states, key=lambda state: (state.phase is not TradingPhase.DELISTED, state.time))
        if latest is not served.get(symbol):
            served[symbol], updates[symbol] = latest, InstrumentUpdate(latest)
            updates[symbol].is_new_instrument = True
        elif latest is update.instrument:
            updates.setdefault(symbol, update)
    return updates


class _PartitionReader:
    """Reads one partition's market data from stream position `first`, and buffers each event until it is complete."""

    def __init__(self, state: MarketState, first: int) -> None:
        self.state = state
        self.caught_up = asyncio.Event()
        self.on_pending: Callable[[int], None] | None = None
        """Called with the number of records that are ready to apply. If it is None, the reader applies them at once."""
        self._next_position = first
        self._initial_end: int | None = None
        self._pending: list[MarketDataRecord] = []
        self._complete_count = 0
        """The number of pending records that belong to complete events."""
        self._is_mid_event = state.is_mid_event
        self._time_offset = state.time - time.monotonic_ns()
        """Venue time minus monotonic time, in nanoseconds. It is updated whenever records are applied.

        If it were updated when records are received, the estimate of venue time could advance before the state does.
        The state would then seem older than it is.
        """
        self._received = Instant(MonotonicNs(0), 0)
        """When the last record was received, and its sequencing time."""
        self._first_time: UtcNs = 0
        """The sequencing time of the first applied records. The state's age counts from it while `state.time` is 0."""
        self._latest_time = state.time
        """The highest time of any record so far. The last record's time can be lower, if that record is a heartbeat."""
        self._has_rewound = False

    def measure_age_ns(self, wall_ns: UtcNs, monotonic_ns: MonotonicNs) -> int:
        """Return the nanoseconds by which the state is behind venue time, which may differ from the wall clock."""
        now = monotonic_ns + self._time_offset
        # `now` estimates venue time. If this process was slow to read the last records, the estimate is too early by
        # that delay. So use the wall clock if it is a little later. If it is more than MAX_CLOCK_STEP_NS later, assume
        # that venue time differs from the wall clock, and keep the estimate.
        if 0 < wall_ns - now <= MAX_CLOCK_STEP_NS:
            now = wall_ns
        return now - (self.state.time or self._first_time)

    def on_subscribed(self, ends: dict[str, StreamEnd]) -> None:
        self._initial_end = ends.get(STREAM, 0)
        self._check_caught_up()

    def on_truncated(self, cut: Position) -> Position:
        """Read on from `cut` after a crash of the sequencer. The state is kept, and repeated records are skipped."""
        self._has_rewound = True
        return cut

    def on_records(self, run: ReadRun) -> None:
        if run.first > self._next_position:
            raise ReadGapError(
                f"{self.state.partition} {STREAM}: expected position {self._next_position}, got {run.first}"
            )
        if self._has_rewound:
            self._check_repeated(run.payloads[: self._next_position - run.first])
        self._received = Instant(MonotonicNs(time.monotonic_ns()), run.sequencing_time)
        # Skip the records that the state already includes. The subscription starts at the partition position up to
        # which the checkpoint has read its input. Output that the checkpoint includes can be stored after that
        # position.
        for record in map(decode_market_data, run.payloads[self._next_position - run.first :]):
            self._pending.append(record)
            self._latest_time = max(self._latest_time, _get_time(record))
            if type(record) is BookChanged:
                self._is_mid_event = not record.ends_event
            elif isinstance(record, MarketHeartbeat):
                self._is_mid_event = False
            elif isinstance(record, InputSkipped):
                log.error("market data may be incorrect", partition=self.state.partition, skipped=record.position)
            if not self._is_mid_event:
                self._complete_count = len(self._pending)
        self._next_position = max(self._next_position, run.first + len(run.payloads))

    def _check_repeated(self, payloads: Iterable[bytes]) -> None:
        """Check that the records which are read again after a crash are the old ones. Otherwise raise ReadGapError.

        After a crash, the decoder writes the same records again. It writes newer events at those positions only if its
        input was lost too, and the operator has accepted that loss. The feed's state is then wrong, and the error makes
        the feed restart.
        """
        if any(_get_time(decode_market_data(payload)) > self._latest_time for payload in payloads):
            raise ReadGapError(f"{self.state.partition} {STREAM}: records that were published have been lost")

    def on_level(self, end: End) -> None:
        if self.on_pending is None:
            while self.has_events:
                self.apply_events()
            self._check_caught_up()
        elif self._complete_count:
            self.on_pending(self._complete_count)

    @property
    def has_events(self) -> bool:
        """Whether there are records to apply."""
        return self._complete_count > 0

    def apply_events(self) -> dict[str, InstrumentUpdate]:
        """Apply the pending records that belong to complete events, and return the updates by symbol.

        This stops early before an InstrumentRedefined, which may change the units. The next call starts with that
        record.
        """
        redefinitions = (at for at in range(1, self._complete_count) if type(self._pending[at]) is InstrumentRedefined)
        count = next(redefinitions, self._complete_count)
        records = self._pending[:count]
        del self._pending[:count]
        self._complete_count -= count
        self._time_offset = self._received.wall - self._received.monotonic
        self._first_time = self._first_time or self._received.wall
        return apply_records(self.state, records)

    def _check_caught_up(self) -> None:
        if self._initial_end is not None and self._next_position >= self._initial_end and not self.state.is_mid_event:
            self.caught_up.set()


def _get_time(record: MarketDataRecord) -> UtcNs:
    """Return the time of a record's event, or 0 for a kind that has none."""
    return getattr(record, "time", 0)
