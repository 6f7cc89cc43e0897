"""A restore loses three fills of an HTTP member, which then gets five new ones."""

import shutil
from contextlib import aclosing
from pathlib import Path

import pytest
from playwright.async_api import async_playwright, expect

from ordinal import AsyncClient
from ordinal.client import ApiError
from tests.kit.browser import FLAGS, find_chromium
from tests.kit.configs import DISTANT_DAY_END, write_demo
from tests.kit.operations import administer
from tests.kit.running_venue import call, running_venue

pytestmark = pytest.mark.long


async def trade(url: str, *quantities: int) -> None:
    async with AsyncClient(url, "acme") as acme, AsyncClient(url, "bolt") as bolt:
        for quantity in quantities:
            await bolt.sell("ALFA", quantity, "10.00")
            await acme.buy("ALFA", quantity, "10.00")
        await acme.get_balances()  # waits for the ledger


def list_next_pages(url: str) -> list[tuple[str, str]]:
    """Return the path and the token of the second page of each list."""
    lists = (("fills?limit=1", "acme"), ("statement?limit=1", "acme"), ("admin/trades?partition=sym-1", "demo"))
    return [(f"{path}&cursor={call(f'{url}/api/v1/{path}', token)[1]['next']}", token) for path, token in lists]


async def test_http_member_learns_of_a_loss(tmp_path: Path) -> None:
    config = write_demo(tmp_path, DISTANT_DAY_END, clearing=True, market_data=True, funded=True, layout="single")
    data, backup = tmp_path / "venue", str(tmp_path / "backup")
    with running_venue(data, config) as venue:
        url = f"http://{venue.host}:{venue.http_port}"
        await trade(url, 1)
        venue.output("backup", backup)
        await trade(url, 2, 3, 4)
        stored, pages = call(f"{url}/api/v1/member", "acme")[1]["cursor"], list_next_pages(url)
    shutil.rmtree(data)
    venue.output("restore", backup, "--why", "a break-in")
    with running_venue(data, config) as venue:
        url = f"http://{venue.host}:{venue.http_port}"
        fresh = call(f"{url}/api/v1/orders", "acme")[1]["cursor"]
        administer(venue, "leave-safe-mode")
        administer(venue, "instrument", "resume", "ALFA")
        await trade(url, 5, 6, 7, 8, 9)
        await check_client(url, stored, fresh)
        for path, token in pages:
            status, reply = call(f"{url}/api/v1/{path}", token)
            assert (status, reply.get("code")) == (410, "position_lost"), path
        assert [call(f"{url}/api/v1/{path}", token)[0] for path, token in list_next_pages(url)] == [200] * 3
        await check_console(url)


async def check_client(url: str, stored: str, fresh: str) -> None:
    async with AsyncClient(url, "acme") as acme, AsyncClient(url) as public:
        for stream in (acme.follow_events(stored), acme.follow_events(stored, 60), acme.follow_news(stored)):
            with pytest.raises(ApiError, match=r"position_lost: .* start again from GET /api/v1/orders"):
                await anext(stream)
        async with aclosing(acme.follow_events(fresh)) as stream:
            events = [await anext(stream) for _ in range(10)]
        assert [event.fill.quantity for event in events if event.fill] == [5, 6, 7, 8, 9]
        async with aclosing(acme.follow_events(events[0].cursor)) as stream:
            assert await anext(stream) == events[1]
        async with aclosing(acme.follow_news("start")) as news:
            loss = await anext(news)
        assert (loss.headline, "break-in" in loss.text) == ("DATA_LOST", False)
        assert call(f"{url}/api/v1/member", "acme")[1]["data_loss"]["id"] == loss.id
        for client in (acme, public):
            assert [it.headline for it in await client.list_news()] == ["SAFE_MODE_ENDED", "SAFE_MODE", "DATA_LOST"]


async def check_console(url: str) -> None:
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(executable_path=find_chromium(), args=FLAGS)
        page = await browser.new_page()
        await page.goto(url)
        await page.locator("#user").click()
        await page.locator("dialog").get_by_role("button", name="Demo: ACME").click()
        banner = page.locator("#data-loss")
        await expect(banner).to_contain_text("The venue has lost its latest records")
        await expect(page.get_by_text("No open orders")).to_be_visible()
        await expect(page.get_by_text("Reconnecting", exact=True)).to_have_count(0)
        await banner.get_by_role("button", name="Dismiss").click()
        await page.reload()
        await expect(page.get_by_role("link", name="News")).to_be_visible()
        await expect(banner).to_be_hidden()
        await browser.close()
