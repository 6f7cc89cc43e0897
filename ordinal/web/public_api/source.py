"""Runs the monitor's market data feed, and loads it again after a failure."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack

from exchange.hosting.process_config import ProcessConfig
from exchange.market_data.feed import Listener, MarketDataFeed, MarketDataLimits
from exchange.market_data.updates import InstrumentUpdate
from exchange.reference.venue_state import VenueState
from exchange.runtime.reasons import kind_and_reason
from exchange.runtime.tasks import start_awaited
from exchange.runtime.times import MonotonicNs
from exchange.streams.api import StreamClient, is_unexpected
from exchange.telemetry.log import logger
from ordinal.api.errors import ApiError
from ordinal.api.time_limits import MEMBER_QUERY_TIMEOUT_S
from ordinal.http.child_query import QueryRunner
from ordinal.web.public_api.presenter import MarketPresenter
from ordinal.web.public_api.ranges import TapeQuery
from ordinal.web.public_api.run_tape_query import encode_page

log = logger()

_FIRST_RETRY_S, _MAX_RETRY_S = 1.0, 30.0
_LOADING = "market data is loading; retry later"


class MarketDataSource:
    """Provides the current market. A feed failure is not raised, because the monitor must keep reporting health.

    `listeners` receive the feed's updates. `on_interrupted` callbacks run when the feed ends. Subscribers then need a
    new snapshot, because updates may have been missed.
    """

    def __init__(
        self, config: ProcessConfig, connect: Callable[[], dict[str, StreamClient]], get_state: Callable[[], VenueState]
    ) -> None:
        self._get_state = get_state
        self._connect = connect
        self._config = config
        remedy = "retry later, or ask for a shorter interval"
        self.tapes = QueryRunner(config.path, MEMBER_QUERY_TIMEOUT_S, remedy, is_background=True, slots=1)
        self._feed: MarketDataFeed | None = None
        self._reason = _LOADING
        self.failure = ""
        """Why the feed has failed, until it is loaded again."""
        self.listeners: list[Listener] = []
        self.on_interrupted: list[Callable[[], None]] = []
        self.run_suffix = ""
        """The value for `MarketPresenter.run_suffix`. Only a sandbox sets it."""
        self.open_symbol: Callable[[object], Awaitable[None]] | None = None
        """A sandbox's hook. It is called with each query or message, and lists the symbol if that is new."""

    @property
    def is_loaded(self) -> bool:
        """Whether `get_market` would succeed."""
        return self._feed is not None

    def get_market(self) -> MarketPresenter:
        """Return the market, which is valid until the next `await`. Raise ApiError if it is disabled or not loaded."""
        if not self._config.market_data_partitions:
            raise ApiError(
                "market_data_disabled", "this venue has no market data; add `marketdata` roles to its config"
            )
        if self._feed is None:
            raise ApiError("not_ready", self._reason)
        stale = self._feed.stale_partitions(time.time_ns(), MonotonicNs(time.monotonic_ns()))
        return MarketPresenter(
            instruments=self._feed.instruments,
            partitions=self._feed.markets,
            stale_partitions=stale,
            venue=self._get_state(),
            later=None,
            run_suffix=self.run_suffix,
        )

    async def query_tapes(self, holder: str, query: TapeQuery) -> bytes:
        """Return the JSON of a page that the feed does not have, once it is the holder's turn. Raises ApiError."""
        return await self.tapes.run(holder, encode_page, query)

    async def run(self) -> None:
        """Follow the market until cancelled."""
        if not self._config.market_data_partitions:
            await asyncio.Future()
        delay_s = _FIRST_RETRY_S
        while True:
            started = time.monotonic()
            try:
                await self._run_feed()
            except Exception as error:
                if time.monotonic() - started > _MAX_RETRY_S:
                    delay_s = _FIRST_RETRY_S
                log.error(
                    "market data feed failed",
                    reason=kind_and_reason(error),
                    retry_s=delay_s,
                    exc_info=is_unexpected(error),
                )
                self.failure = kind_and_reason(error)
                self._reason = "the market data feed has failed and is restarting; retry later, or see the venue's log"
            await asyncio.sleep(delay_s)
            delay_s = min(2 * delay_s, _MAX_RETRY_S)

    async def _run_feed(self) -> None:
        """Run one feed on its own connections, and raise the error that ends it."""
        clients = self._connect()
        feed = MarketDataFeed(clients, self._config.limits.select(MarketDataLimits))
        feed.listeners.append(self._forward)
        async with AsyncExitStack() as stack:
            failures = []
            for client in dict.fromkeys(clients.values()):
                client.start()
                stack.push_async_callback(client.close)
                failures.append(client.failed)
            stack.callback(self._interrupt)
            stack.callback(feed.close)
            following = start_awaited(self._follow(feed))
            stack.callback(following.cancel)
            done, _ = await asyncio.wait((following, *failures), return_when=asyncio.FIRST_COMPLETED)
            await asyncio.gather(*done)

    async def _follow(self, feed: MarketDataFeed) -> None:
        """Load the feed, and make it available to `get_market` until cancelled."""
        await feed.follow(self._config.market_data_partitions)
        self._feed, self.failure = feed, ""
        await asyncio.Future()

    def _forward(self, updates: Mapping[str, InstrumentUpdate]) -> None:
        if self._feed is not None:
            for listener in self.listeners:
                listener(updates)

    def _interrupt(self) -> None:
        self._feed = None
        for callback in self.on_interrupted:
            callback()
