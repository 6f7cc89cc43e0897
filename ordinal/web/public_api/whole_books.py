"""Builds the JSON of a full-depth book in slices, so that a large book does not block the event loop (decision 176)."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

from exchange.fairness.eviction import site_of
from exchange.fairness.turns import Share
from exchange.market_data.state import FULL_DEPTH
from exchange.runtime.fair_queue import FairQueue
from ordinal.web.public_api.presenter import SLICE_LEVELS, MarketPresenter, Step


class WholeBooks:
    """Presents one large book at a time, so that there is only one copy of its levels. Addresses take turns."""

    def __init__(
        self, get_market: Callable[[], MarketPresenter], open_symbol: Callable[[object], Awaitable[None]] | None = None
    ) -> None:
        self._open_symbol = open_symbol
        self._get_market = get_market
        self._queue = FairQueue()

    @asynccontextmanager
    async def open_market(self, request: object, address: str, share: Share) -> AsyncIterator[MarketPresenter]:
        """Yield the market from which to answer a query or a message. Raises ApiError.

        A large book that is presented inside the block is a consistent snapshot, but its levels are still missing. They
        are filled in, slice by slice, when the block exits.
        """
        if self._open_symbol is not None:
            await self._open_symbol(request)
        market = self._get_market()
        if not _asks_for_large_book(request, market):
            yield market
            return
        async with self._queue.take_turn(str(site_of(address))):
            steps: list[Step] = []
            yield self._get_market()._replace(later=steps)
            for step in steps:
                await asyncio.sleep(0)
                await share.wait_for_turn()
                step()


def _asks_for_large_book(request: object, market: MarketPresenter) -> bool:
    instrument = market.instruments.get(getattr(request, "symbol", ""))
    if instrument is None or getattr(request, "depth", None) != FULL_DEPTH:
        return False
    return max(len(instrument.bids.prices), len(instrument.asks.prices)) > SLICE_LEVELS
