"""Generates a venue that has traded on every day, for the dimension `orders`.

A real venue runs each day, with a clock that libfaketime has set back. So the tape, the reports, the journals, the
ledger and the checkpoints are spread over the log as they would be after that many days.
"""

import asyncio
from collections.abc import Sequence
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

from bench.age.days import DAY_S, seal_log
from bench.age.generator import open_venue_in_past, wait_until_healthy
from tests.kit import fix_client
from tests.kit.configs import DISTANT_DAY_END, write_demo
from tests.kit.fix_client import FixClient, values
from tests.kit.running_venue import RunningVenue

BUYER, SELLER, SYMBOL = "ACME-1", "CRUX-1", "ALFA"
FIRST_DAY_SESSION = "BOLT-1"
"""Enters an order on the first day, which rests from then on, and never logs on again."""
_BATCH = 4
_LIMITS = "\n[limits]\ntick_interval_ms = 1000\nscrub_bytes_per_s = 1\n"
"""The scrubber's reads would count as those of a query."""


class Fill(NamedTuple):
    """The report of BUYER's first order on a day, which was filled at once. `time` is when its trading ended."""

    cl_ord_id: str
    order_id: str
    exec_id: str
    trade_id: str
    time: datetime


class TradedVenue(NamedTuple):
    """A stopped venue with a fill of each day, of which the last was yesterday. Its data is beside its config."""

    config: Path
    orders_per_day: int
    fills: Sequence[Fill]
    resting_order_id: str


async def generate_trading(directory: Path, days: int, orders_per_day: int) -> TradedVenue:
    """Create a venue in `directory`. Each day ends its last segment."""
    config = write_demo(
        directory, DISTANT_DAY_END, append=_LIMITS, clearing=True, market_data=True, funded=True, layout="single"
    )
    fills, resting_order_id = [], ""
    for day in range(days):
        async with open_venue_in_past(config, (days - day) * DAY_S) as venue:
            resting_order_id = resting_order_id or await _enter_resting_order(venue)
            fills.append(await trade_day(venue, f"D{day}", orders_per_day))
        seal_log(directory / "data")
    return TradedVenue(config, orders_per_day, fills, resting_order_id)


async def _enter_resting_order(venue: RunningVenue) -> str:
    client = await venue.logged_on(FIRST_DAY_SESSION)
    await client.order("RESTING", f"buy 1 {SYMBOL} 1.00")
    (order_id,) = values((await client.until("|11=RESTING|"))[-1:], 37)
    await client.log_off()
    return order_id


async def trade_day(venue: RunningVenue, prefix: str, orders: int) -> Fill:
    """Enter about this many orders, which all trade. Each session's ClOrdIDs are `PREFIX-B0` or `PREFIX-S0` onwards."""

    async def enter(client: FixClient, side: str, numbers: range, status: int) -> list[str]:
        cl_ord_ids = [f"{prefix}-{side[0].upper()}{number}" for number in numbers]
        await client.send(b"".join(client.order_frame(each, f"{side} 1 {SYMBOL} 10.00") for each in cl_ord_ids))
        return [(await client.until(f"|39={status}|"))[-1] for _ in numbers]

    seller, buyer = await asyncio.gather(venue.logged_on(SELLER), venue.logged_on(BUYER))
    first_report: list[str] = []
    for first in range(0, orders // 2, _BATCH):
        await enter(seller, "sell", range(first, first + _BATCH), status=0)
        reports = await enter(buyer, "buy", range(first, first + _BATCH), status=2)
        first_report = first_report or reports[:1]
    for client in (seller, buyer):
        await client.heartbeat("done")
        # This acknowledges the reports. The venue would otherwise send them again on the next day.
        await client.send(client.frame("2", f"7={client.last_received()}|16=0|"))
        await client.until("|43=Y|")
        await client.log_off()
    await wait_until_healthy(venue)
    cl_ord_id, order_id, exec_id, trade_id = (values(first_report, tag)[0] for tag in (11, 37, 17, 527))
    assert cl_ord_id == f"{prefix}-B0"
    now = datetime.strptime(f"{fix_client.utc_now()[:17]}Z", "%Y%m%d-%H:%M:%S%z")  # the clock that is set back
    return Fill(cl_ord_id, order_id, exec_id, trade_id, now)
