"""Trades without a pause through the previous release's blocking client. Run it with that release's sources.

The arguments are the URLs of the monitors. It prints a line for each trade, until its standard input is closed. It then
checks that its event stream, its fills and its balances show each trade once.
"""

import asyncio
import itertools
import select
import sys
import time
from collections.abc import Callable
from typing import Any

from ordinal import ApiError, Client
from ordinal.client import connect_admin

SYMBOLS = ("BOT1", "BOT2")
"""One in each partition."""


class Member:
    """Repeats each request on the next monitor until one gives its outcome."""

    def __init__(self, urls: list[str], token: str) -> None:
        self.clients = [Client(url, token, timeout_s=5) for url in urls]
        self._turns = itertools.cycle(self.clients)

    def call(self, method: Callable[..., Any], *arguments: object, **keywords: object) -> Any:
        while True:
            try:
                return method(next(self._turns), *arguments, **keywords)
            except ApiError as error:
                print(error, file=sys.stderr)
                time.sleep(0.1)


async def add_tokens(url: str) -> dict[str, str]:
    async with connect_admin(url, "demo") as admin:
        return (await admin.add_member_tokens(["MAKER1", "MAKER2"])).secrets


def main(urls: list[str]) -> None:
    seller, buyer = (Member(urls, token) for token in asyncio.run(add_tokens(urls[0])).values())
    cursor, orders = buyer.call(Client.get_cursor), []
    while not select.select([sys.stdin], [], [], 0.4)[0]:
        symbol, name = SYMBOLS[len(orders) % 2], f"T{len(orders)}"
        seller.call(Client.sell, symbol, 1, "1.00", client_order_id=name)
        orders.append(buyer.call(Client.buy, symbol, 1, "1.00", client_order_id=name).order_id)
        print("traded", symbol, flush=True)

    fills = (event.order.order_id for event in buyer.clients[0].follow_events(cursor) if event.event == "fill")
    assert sorted(itertools.islice(fills, len(orders))) == sorted(orders)
    assert sorted(fill.order_id for fill in buyer.call(Client.list_fills, limit=10_000)) == sorted(orders)
    assert seller.call(Client.list_orders) == buyer.call(Client.list_orders) == []
    assert sum(buyer.call(Client.get_balances)[symbol].total for symbol in SYMBOLS) == len(orders)


if __name__ == "__main__":
    main(sys.argv[1:])
