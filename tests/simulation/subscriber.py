"""A market data subscriber in place of the monitor. It records every book that it builds from the feed's updates."""

import asyncio
from collections.abc import Mapping

from exchange.hosting.process_config import ProcessConfig
from exchange.hosting.service import Service
from exchange.market_data.feed import MarketDataFeed, MarketDataLimits
from exchange.market_data.updates import InstrumentUpdate
from tests.exchange.market_data.subscriber import Book, SubscriberBook

DEPTHS = (0, 2)


class Subscriber:
    """`books` maps (partition, position) to the (symbol, depth, book) built there, by any instance of the process."""

    def __init__(self) -> None:
        self.books: dict[tuple[str, int], list[tuple[str, int, Book]]] = {}
        self.feed: MarketDataFeed | None = None

    async def run(self, config: ProcessConfig, service: Service) -> int:
        """Follow the feed until the process is stopped."""
        clients = service.connect()
        self.feed = feed = MarketDataFeed(clients, config.limits.select(MarketDataLimits))
        views: dict[str, list[SubscriberBook]] = {}

        def on_updates(updates: Mapping[str, InstrumentUpdate]) -> None:
            for symbol, update in updates.items():
                for view in views.get(symbol, ()):
                    view.apply(update)
                if update.is_new_instrument:
                    views[symbol] = [SubscriberBook(update.instrument, depth) for depth in DEPTHS]
                market = feed.markets[update.instrument.partition]
                if market.position:
                    observed = self.books.setdefault((market.partition, market.position), [])
                    observed += [(symbol, view.depth, view.book) for view in views[symbol]]

        feed.listeners.append(on_updates)
        distinct = list(dict.fromkeys(clients.values()))
        for client in distinct:
            client.start()
        following = asyncio.ensure_future(feed.follow(config.market_data_partitions))
        await service.wait([client.failed for client in distinct], following)
        return 0
