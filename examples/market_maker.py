"""A market maker: quotes both sides of one instrument, and moves its prices against its position.

Run it against the demo, and stop it with Ctrl-C:  python examples/market_maker.py http://127.0.0.1:9080 acme ALFA
"""

import sys
from contextlib import suppress
from decimal import Decimal

from ordinal import Client, RejectError

START_PRICE, TICK, HALF_SPREAD = Decimal("10.00"), Decimal("0.01"), Decimal("0.05")
SIZE, MAX_POSITION = 10, 50


def quote(client: Client, symbol: str, fair_price: Decimal, position: Decimal) -> None:
    """Replace the quotes. A long position lowers both, so that the next trade is more likely to be a sale."""
    middle = fair_price - TICK * round(position / SIZE)
    client.cancel_all(symbol)
    for enter, sign in ((client.buy, 1), (client.sell, -1)):
        if sign * position + SIZE <= MAX_POSITION:
            try:
                enter(symbol, SIZE, middle - sign * HALF_SPREAD, post_only=True)
            except RejectError as error:
                print("rejected:", error)


def make_market(client: Client, symbol: str) -> None:
    """Quote, and quote again after each fill. A correction or a bust replaces the earlier fill of its trade."""
    fair_price, cursor = client.get_book(symbol).last or START_PRICE, client.get_cursor()
    bought: dict[tuple[str, str], Decimal] = {}
    quote(client, symbol, fair_price, Decimal(0))
    for event in client.follow_events(cursor):
        if (fill := event.fill) and fill.symbol == symbol:
            bought[fill.trade_id, fill.order_id] = fill.quantity if fill.side == "buy" else -fill.quantity
            position = sum(bought.values(), Decimal(0))
            print(f"{fill.kind}: {fill.side} {fill.quantity} @ {fill.price}, position {position}")
            quote(client, symbol, fair_price, position)


if __name__ == "__main__":
    url, token, symbol = sys.argv[1:]
    with Client(url, token) as client, suppress(KeyboardInterrupt):
        try:
            make_market(client, symbol)
        finally:
            client.cancel_all(symbol)
