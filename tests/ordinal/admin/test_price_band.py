"""The operator moves a price band, and ends an auction whose price is outside it."""

import asyncio
from pathlib import Path

import pytest

from ordinal import AsyncClient
from tests.kit.configs import write_demo
from tests.kit.fix_client import FixClient, summarize_reports, utc_now, values
from tests.kit.operations import admin, administer, apply, edit_config
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S

pytestmark = pytest.mark.long

EXTENDED = (
    "WARNING: BAND is still in an auction, because its price would be far outside the price band. The auction is "
    "extended by up to 600 s, so that members can respond, and then ends by itself. To force the uncross now, run "
    "`phase {} BAND`\n"
)


async def enter(client: FixClient, cl_ord_id: str, terms: str) -> str:
    """Send an order, and return the code of its reject, or "" if it is accepted."""
    await client.order(cl_ord_id, terms)
    return summarize_reports((await client.until(f"|11={cl_ord_id}|"))[-1:])[0][1]


async def test_reference_price_moves_the_band_and_an_old_file_does_not_move_it_back(tmp_path: Path) -> None:
    config = write_demo(tmp_path, layout="single")
    edit_config(config, ('symbol = "DLTA"\n', 'symbol = "DLTA"\nreference_price = "100"\n'))
    with running_venue(tmp_path / "data", config) as venue:
        client = await venue.logged_on("CRUX-1")
        assert [await enter(client, side, f"{side} 1 DLTA 100") for side in ("buy", "sell")] == ["", ""]
        await client.send(client.frame("D", f"11=STOP|55=DLTA|54=2|60={utc_now()}|38=1|40=3|99=70|"))
        assert await enter(client, "A", "sell 1 DLTA 50") == "PRICE_OUTSIDE_BAND"

        move = "instrument", "change", "DLTA", "--set", "reference_price=50"
        assert admin(venue, *move)[0] == 0
        await client.order("B", "sell 1 DLTA 75")
        assert values(await client.until("|11=B|"), 150) == ["0"]  # and no report of the stop
        assert await enter(client, "C", "buy 1 DLTA 75") == "PRICE_OUTSIDE_BAND"

        assert [await enter(client, f"{side}-2", f"{side} 1 DLTA 69") for side in ("buy", "sell")] == ["", ""]
        assert await enter(client, "D", "sell 1 DLTA 50") == "PRICE_OUTSIDE_BAND"
        assert admin(venue, *move)[0] == 0
        assert await enter(client, "E", "sell 1 DLTA 50") == ""

        kept = "nothing to change\ninstrument[DLTA] keeps what a command has set: reference_price\n"
        assert apply(venue) == (0, kept)
        status, output = apply(venue, "--prune")
        assert (status != 0, "reference_price" in output, "--confirm" in output) == (True, True, True), output
        assert apply(venue, "--prune", "--confirm")[0] == 0
        assert await enter(client, "F", "sell 1 DLTA 50") == "PRICE_OUTSIDE_BAND"


async def test_members_see_the_band_and_the_end_of_an_auction(tmp_path: Path) -> None:
    with running_venue(tmp_path / "data", write_demo(tmp_path, market_data=True, layout="single")) as venue:
        units = "--partition", "sym-1", "--tick", "1", "--lot", "1", "--largest-order", "9"
        administer(venue, "instrument", "add", "SEEN", *units, "--price-band", "5", "--reference-price", "1000")
        client, feed = await venue.logged_on("BOLT-1"), await venue.logged_on("BOLT-MD", port=venue.market_data_port)
        await feed.send(feed.frame("e", "324=S|55=SEEN|263=1|"))
        await feed.until("|58=SEEN low 800 high 1200 rejects through|")
        for price in (1000, 1010, 1011, 1012):
            assert [await enter(client, f"{it}-{price}", f"{it} 1 SEEN {price}") for it in ("buy", "sell")] == ["", ""]
        await feed.until("|58=SEEN low 962 high 1062 rejects outside follows_bps 500|")
        assert [await enter(client, f"P{it}", f"buy 1 SEEN {it}") for it in (1063, 1062)] == ["PRICE_OUTSIDE_BAND", ""]

        administer(venue, "phase", "reopening-auction", "SEEN", "--for", "600")
        end = values((await feed.until("|148=AUCTION_END|")), 58)
        end = next(text for text in end if text.startswith("SEEN time ")).split()[2]
        async with AsyncClient(f"http://127.0.0.1:{venue.http_port}", "bolt") as member, asyncio.timeout(DEADLINE_S):
            book = await anext(it async for it in member.follow_book("SEEN") if it.auction_ends_at)
        assert (book.band, f"{book.auction_ends_at:%Y%m%d-%H:%M:%S.%f}") == ((812, 1212, "through"), end)


async def test_operator_is_told_of_an_extension_and_can_force_the_uncross(venue: RunningVenue) -> None:
    units = "--partition", "sym-1", "--tick", "1", "--lot", "1", "--largest-order", "9"
    band = "--price-band", "5", "--reference-price", "1000", "--volatility-auction-s", "600"
    administer(venue, "instrument", "add", "BAND", *units, *band)
    client = await venue.logged_on("CRUX-1")

    async def cross_in_auction(price: int) -> None:
        opened = admin(venue, "phase", "reopening-auction", "BAND")
        assert opened == (0, "BAND set to reopening-auction: sym-1 position N\n")
        for side in ("buy", "sell"):
            assert await enter(client, f"{side}-{price}", f"{side} 1 BAND {price}") == ""

    await cross_in_auction(500)
    done = "BAND set to continuous: sym-1 position N\n"
    assert admin(venue, "phase", "continuous", "BAND") == (0, done + EXTENDED.format("continuous"))
    assert admin(venue, "phase", "continuous", "BAND") == (0, done)
    await client.until("|31=500|")

    await cross_in_auction(250)
    administer(venue, "instrument", "halt", "BAND", "--why", "news")
    resumed = "BAND resumed: sym-1 position N\n"
    assert admin(venue, "instrument", "resume", "BAND") == (0, resumed + EXTENDED.format("continuous"))
    assert admin(venue, "phase", "continuous", "BAND") == (0, done)
    await client.until("|31=250|")

    await cross_in_auction(100)
    assert EXTENDED.format("closed") in admin(venue, "phase", "closed")[1]
