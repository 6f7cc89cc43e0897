"""TradeDate(75) follows the venue's calendar in every message that reports a fill."""

import re
import time
from datetime import date, datetime, timedelta

import pytest

from exchange.records.codec import encode
from exchange.records.trading.phases import ZoneOffsets
from tests.kit.fix_client import FixClient, values
from tests.kit.in_process_venue import COPIES, Venue, venue
from tests.kit.records import calendar_set
from tests.kit.waiting import until

NEW_YORK = ZoneOffsets("America/New_York", -5 * 3600)


def set_time(running: Venue, day: date, hour: int) -> None:
    """Set the sequencer's clock to an hour in New York."""
    running.passed_ns = int(datetime.fromisoformat(f"{day} {hour}:00-05:00").timestamp()) * 10**9 - time.time_ns()


async def trade(buyer: FixClient, seller: FixClient, name: str) -> None:
    await buyer.order(f"{name}-buy", "buy 1 ALFA 9.90")
    await buyer.until(f"|11={name}-buy|")
    await seller.order(f"{name}-sell", "sell 1 ALFA 9.90")
    await buyer.until("|150=F|")


async def take_dates(client: FixClient, count: int) -> list[str]:
    """Wait until the client has received `count` trade dates in total, and return them."""
    while len(dates := re.findall(rb"\x0175=(\d+)", client.received)) < count:
        await client.frames(1)
    return [each.decode() for each in dates]


@pytest.mark.long
async def test_a_fill_keeps_its_trade_date_after_the_day_end_changes() -> None:
    day_1, day_2, day_3 = (date.today() + timedelta(days) for days in (2, 3, 4))  # a step that venue time follows
    async with venue() as running:
        set_time(running, day_1, 18)
        await running.command("sym-1", "refdata", [encode(calendar_set(17 * 3600, NEW_YORK, initial=True))])
        await running.configure(*COPIES, dialect="extended")
        await running.restart_gateway()
        buyer, seller = await running.logged_on(), await running.logged_on("BOLT-1")
        await trade(buyer, seller, "first")

        # The old calendar would date the second trade day 3, and the new one the first trade day 1.
        end = await running.command("sym-1", "refdata", [encode(calendar_set(20 * 3600, NEW_YORK))])
        await until(lambda: running.gateway.status().refdata["sym-1"] == end)
        set_time(running, day_2, 18)
        await trade(buyer, seller, "second")
        set_time(running, day_2, 21)
        await trade(buyer, seller, "third")
        dates = [f"{day:%Y%m%d}" for day in (day_2, day_2, day_3)]
        assert await take_dates(buyer, 3) == dates

        await buyer.send(buyer.frame("2", "7=1|16=0|"))
        assert await take_dates(buyer, 6) == dates * 2

        copy = await running.logged_on("ACME-DC")
        assert await take_dates(copy, 3) == dates
        await copy.send(copy.frame("2", "7=1|16=0|"))
        assert await take_dates(copy, 6) == dates * 2
        await copy.send(copy.frame("BW", "1346=R1|1347=0|1351=1|1355=sym-1/ACME|1182=1|1183=0|"))
        await copy.until("|1426=3|")
        assert await take_dates(copy, 9) == dates * 3

        await copy.send(copy.frame("AD", f"568=R2|569=1|580=1|75={dates[0]}|"))
        _, *captures = await copy.until("|912=Y|")
        assert (values(captures, 11), values(captures, 75)) == (["first-buy", "second-buy"], dates[:2])
