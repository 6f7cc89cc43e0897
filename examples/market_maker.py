"""A market maker: quotes both sides of one instrument, and moves its prices against its position.

Run it against the demo, and stop it with Ctrl-C:  python examples/market_maker.py http://127.0.0.1:9080 acme ALFA
test_market_maker.py tests it.
"""

import math
import sys
from contextlib import suppress
from decimal import Decimal

from ordinal import Client, RejectError

START_PRICE = Decimal("10.00")
HALF_SPREAD_TICKS, SIZE, MAX_POSITION = 5, 10, 50


class MarketMaker:
    """Quotes around the price that it finds at its start. The venue keeps its position, so it can start again."""

    def __init__(self, client: Client, symbol: str) -> None:
        self.client = client
        self.instrument = client.get_instrument(symbol)
        self.cursor = client.get_cursor()
        book, max_price = client.get_book(symbol), self.instrument.max_price
        middle = (book.bids[0].price + book.asks[0].price) / 2 if book.bids and book.asks else None
        self.fair_price = middle or book.last or (max_price / 2 if max_price else START_PRICE)

    def read_position(self) -> Decimal:
        """Return what the participant has bought, less what it has sold. Deposits do not count."""
        held = (it for it in self.client.get_positions().positions if it.asset == self.instrument.base)
        return sum((it.quantity - it.net_deposits for it in held), Decimal(0))

    def quote(self) -> None:
        """Replace the quotes. A long position lowers both, so that the next trade is more likely to be a sale."""
        client, instrument = self.client, self.instrument
        client.cancel_all(instrument.symbol)  # first, so that no fill changes the position after it is read
        self.cursor = client.get_cursor()
        position = self.read_position()
        print(f"position {position.normalize():f}")
        for side, enter, sign in (("buy", client.buy, 1), ("sell", client.sell, -1)):
            ticks = position / SIZE + sign * HALF_SPREAD_TICKS
            price = instrument.round_price(self.fair_price - ticks * instrument.tick, side)
            quantity = instrument.round_quantity(min(SIZE, MAX_POSITION - sign * position))
            if quantity > 0 and 0 < price <= (instrument.max_price or price):
                try:
                    enter(instrument.symbol, quantity, price, post_only=True)
                except RejectError as error:
                    print("rejected:", error)

    def wait_for_change(self, timeout_s: float = 10) -> None:
        """Wait until a quote trades or ends. After the timeout, it is worth trying a rejected quote again."""
        for event in self.client.follow_events(self.cursor, timeout_s):
            is_own = event.order is not None and event.order.symbol == self.instrument.symbol
            if is_own and event.event not in ("accepted", "rejected"):
                return


if __name__ == "__main__":
    url, token, symbol = sys.argv[1:]
    # With cancel on disconnect, the quotes go when this program ends, even if it is killed.
    # Without a timeout, a call waits for a venue that is down, however long its restart takes.
    with Client(url, token, cancel_on_disconnect=True, timeout_s=math.inf) as client, suppress(KeyboardInterrupt):
        maker = MarketMaker(client, symbol)
        while True:
            maker.quote()
            maker.wait_for_change()
