"""A running demo venue with a known book, for the console's tests."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from tests.kit.configs import write_demo
from tests.kit.fix_client import FixClient, values
from tests.kit.running_venue import RunningVenue, running_venue

HOSTILE = "<img/src=x/onerror=alert(1)>"


class TradedVenue(NamedTuple):
    """`order_id` is that of ACME's first bid, whose ClOrdID is HOSTILE. `sell_id` is that of the order that hit it."""

    venue: RunningVenue
    url: str
    order_id: str
    sell_id: str


@contextmanager
def traded_venue(directory: Path) -> Iterator[TradedVenue]:
    """Leave BETA with bids of 60 at 9.90 and 1,500 at 9.80, an ask of 70 at 10.10, and one trade of 40 at 9.90."""
    with running_venue(
        directory / "data", write_demo(directory, market_data=True, clearing=True, layout="standard")
    ) as venue:
        order_ids = asyncio.run(trade(venue))
        venue.wait_until_healthy()
        yield TradedVenue(venue, f"http://127.0.0.1:{venue.http_port}", order_ids[0], order_ids[-1])


async def trade(venue: RunningVenue) -> list[str]:
    acme, bolt = [await venue.logged_on(name, heart_bt_int=300) for name in ("ACME-1", "BOLT-1")]
    order_ids = []
    for member, cl_ord_id, terms in (
        (acme, HOSTILE, "buy 100 BETA 9.90"),
        (acme, "b2", "buy 1000 BETA 9.80"),
        (acme, "b3", "buy 500 BETA 9.80"),
        (bolt, "s1", "sell 70 BETA 10.10"),
        (bolt, "s2", "sell 40 BETA 9.90"),
    ):
        await member.order(cl_ord_id, terms)
        order_ids += values(await member.until("|150=0|"), 37)
    for member in (acme, bolt):
        await member.until("|150=F|")
        await member.log_off()
    for _ in range(2):
        stranger = await FixClient.connect(venue.order_entry_port, HOSTILE)
        await stranger.log_on()
        await stranger.until_closed()
    return order_ids
