"""A market maker: quotes both sides of one instrument, and moves its prices against its position.

Run it against the demo, and stop it with Ctrl-C:  python examples/market_maker.py http://127.0.0.1:9080 acme ALFA
"""

import sys
from contextlib import suppress
from decimal import Decimal

from ordinal import Client, RejectError
from ordinal.client.member import Instrument

START_PRICE = Decimal("10.00")
HALF_SPREAD_TICKS, SIZE, MAX_POSITION = 5, 10, 50


def quote(client: Client, instrument: Instrument, fair_price: Decimal, position: Decimal) -> None:
    """Replace the quotes. A long position lowers both, so that the next trade is more likely to be a sale."""
    middle_ticks = round(fair_price / instrument.tick) - round(position / SIZE)
    client.cancel_all(instrument.symbol)
    for enter, sign in ((client.buy, 1), (client.sell, -1)):
        price = (middle_ticks - sign * HALF_SPREAD_TICKS) * instrument.tick
        is_valid = price > 0 and (instrument.max_price is None or price <= instrument.max_price)
        if is_valid and sign * position + SIZE <= MAX_POSITION:
            try:
                enter(instrument.symbol, SIZE, price, post_only=True)
            except RejectError as error:
                print("rejected:", error)


def make_market(client: Client, symbol: str) -> None:
    """Quote, and quote again after each fill. A correction or a bust replaces the earlier fill of its trade."""
    instrument, cursor = client.get_instrument(symbol), client.get_cursor()
    start_price = START_PRICE if instrument.max_price is None else instrument.max_price / 2
    fair_price = client.get_book(symbol).last or start_price
    bought: dict[tuple[str, str], Decimal] = {}
    quote(client, instrument, fair_price, Decimal(0))
    for event in client.follow_events(cursor):
        if (fill := event.fill) and fill.symbol == symbol:
            bought[fill.trade_id, fill.order_id] = fill.quantity if fill.side == "buy" else -fill.quantity
            position = sum(bought.values(), Decimal(0))
            print(f"{fill.kind}: {fill.side} {fill.quantity} @ {fill.price}, position {position}")
            quote(client, instrument, fair_price, position)


if __name__ == "__main__":
    url, token, symbol = sys.argv[1:]
    with Client(url, token) as client, suppress(KeyboardInterrupt):
        try:
            make_market(client, symbol)
        finally:
            client.cancel_all(symbol)
