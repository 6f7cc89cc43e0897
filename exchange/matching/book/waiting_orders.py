"""The live orders of one instrument that are outside its book. They are never displayed."""

from collections.abc import Iterator
from itertools import chain

from ordinal.exchange.matching.book.order_book import BookSide, Order
from ordinal.exchange.records.trading.order_entry import Side


class OrderQueue(BookSide):
    """Orders in the sequence of a key, then of arrival. An order leaves it as it leaves a side of the book."""

    __slots__ = ()

    def append(self, order: Order, key: int = 0) -> None:
        """Add an order behind those with the same key."""
        price, order.price = order.price, key
        self.add(order)
        order.price = price


class WaitingOrders:
    """The queues of orders that wait for a trigger or an auction."""

    __slots__ = ("at_the_close", "buy_stops", "market_buys", "market_sells", "queues", "sell_stops", "triggered")

    def __init__(self) -> None:
        self.buy_stops, self.sell_stops = OrderQueue(-1), OrderQueue(1)
        """Untriggered stops by stop price, the next to be triggered first."""
        self.triggered = OrderQueue(1)
        """Triggered stops that have not executed yet."""
        self.market_buys, self.market_sells = OrderQueue(1), OrderQueue(1)
        """The market orders of an auction."""
        self.at_the_close = OrderQueue(1)
        """At-the-close orders before the closing auction."""
        self.queues = (
            self.buy_stops, self.sell_stops, self.triggered, self.market_buys, self.market_sells, self.at_the_close,
        )  # fmt: skip
        """Snapshots identify a queue by its index here."""

    def add_stop(self, order: Order) -> None:
        """Add an untriggered stop."""
        assert order.attributes.options is not None
        stops = self.buy_stops if order.attributes.side is Side.BUY else self.sell_stops
        stops.append(order, order.attributes.options.stop_price)

    def add_market_order(self, order: Order) -> None:
        """Add a market order for an auction."""
        (self.market_buys if order.attributes.side is Side.BUY else self.market_sells).append(order)

    def trigger(self, price: int) -> None:
        """Queue the stops that a trade at `price` triggers, buys before sells. The others are not visited."""
        for stops in (self.buy_stops, self.sell_stops):
            while (stop_price := stops.best()) is not None and stops.sign * stop_price >= stops.sign * price:
                order = stops.first()
                assert order is not None
                stops.remove(order)
                self.triggered.append(order)

    def has_stops(self) -> bool:
        """Return whether any stop has yet to execute."""
        return (
            self.buy_stops.best() is not None or self.sell_stops.best() is not None or self.triggered.best() is not None
        )

    def orders(self) -> Iterator[Order]:
        """Iterate over the orders of all queues by OrderID."""
        orders = chain.from_iterable(queue.orders() for queue in self.queues)
        return iter(sorted(orders, key=lambda order: order.position))
