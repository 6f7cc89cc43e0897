"""A teacher follows docs/teaching/tutorial.md, with one phone and a class of scripted players."""

import asyncio
import csv
import os
import random
import re
from contextlib import AsyncExitStack, suppress
from pathlib import Path

import pytest
from playwright.async_api import Browser, Page, async_playwright, expect

from ordinal import AsyncClient, RejectError
from tests.kit.browser import FLAGS, find_chromium, press, watch_page
from tests.kit.guide import Guide, Terminal, take_picture

pytestmark = pytest.mark.long

CLASSMATES = "Hana", "Inês", "Kofi", "Mateo", "Noah", "Priya", "Tom", "Wei"
LAPTOP, PHONE = {"width": 1280, "height": 720}, {"width": 360, "height": 600}
ROUND_MS = 180_000


async def trade_on_estimates(classmates: list[AsyncClient]) -> None:
    """Let the classmates bid below, and offer above, what their estimates say."""
    while True:
        client = random.choice(classmates)
        estimates = [int(re.findall(r"\d+", item.headline)[0]) for item in await client.list_news()]
        value = (3 * estimates[0] + sum(estimates)) // (3 + len(estimates))  # the newest counts most
        book = await client.get_book("BEANS-1")
        belief = (value + 3 * int(book.last or 50)) // 4
        with suppress(RejectError):  # the position limit
            await client.cancel_all()
            await client.buy("BEANS-1", 2, belief - 1)
            await client.sell("BEANS-1", 2, belief + 1)
        await asyncio.sleep(0.7)


async def tap_price(phone: Page, side: str, position: str) -> None:
    """Tap the button until it trades, since the house bots can take or move its price."""
    notices = phone.locator("#notices p")
    for _ in range(10):
        await expect(notices).to_have_count(0)
        await phone.locator(f".take.{side}").tap()
        if (await notices.first.inner_text()).startswith(("Bought", "Sold")):
            break
    await expect(phone.locator(".position")).to_have_text(position)


async def play_first_round(teacher: Page, projector: Page, phone: Page, classmates: list[AsyncClient]) -> None:
    await press(teacher, "Start round 1")
    await expect(teacher.locator(".join-line")).to_contain_text("Joining is closed")
    await expect(phone.locator(".news-item")).to_contain_text(["Your own estimate is"])
    await tap_price(phone, "buy", "1")
    await expect(phone.locator(".take small")).to_contain_text(["wanted", "offered"])
    await take_picture(phone, "game-player.png")
    if os.environ.get("TAKE_PICTURES"):  # the charts need a class that trades until the clock runs out
        trading = asyncio.create_task(trade_on_estimates(classmates))
        await expect(projector.locator(".game-clock")).to_contain_text("0:2", timeout=ROUND_MS)
        await take_picture(projector, "game-projector.png")
        await expect(projector.locator(".game-clock")).to_contain_text("0:0", timeout=ROUND_MS)
        trading.cancel()
    else:
        await press(teacher, "End round", "End round")
    await expect(projector.locator(".true-value dd")).to_have_text(re.compile(r"^[2-8]\d$"))


async def give_lesson(browser: Browser, greeting: str, problems: list[str]) -> list[str]:
    """Play two rounds, and return the lines of the CSV file."""
    link, origin = re.findall(r"teacher: +((\S+)/teach\S+)", greeting)[0]
    code = re.findall(r"join code: (\S+)", greeting)[0]
    laptop = await browser.new_context(viewport=LAPTOP, color_scheme="dark")
    mobile = await browser.new_context(viewport=PHONE, color_scheme="dark", is_mobile=True, has_touch=True)
    for context in (laptop, mobile):
        context.on("page", lambda page: watch_page(page, problems, []))
    teacher, phone = await laptop.new_page(), await mobile.new_page()
    await teacher.goto(link)
    async with laptop.expect_page() as opened:
        await teacher.locator(".commands").get_by_role("link", name="Open the projector's screen").click()
    projector = await opened.value

    await phone.goto(f"{origin}/play#code={code}")  # as in the QR code, but on loopback
    await phone.get_by_label("Your name").fill("Ada")
    await press(phone, "Join")
    await expect(projector.locator(".arrivals")).to_contain_text("Ada")
    await expect(teacher.locator(".players td.names")).to_have_text(["Ada"])
    await take_picture(teacher, "game-teacher.png")
    async with AsyncExitStack() as stack:
        classmates = [await stack.enter_async_context(await AsyncClient.join(origin, code, it)) for it in CLASSMATES]
        await play_first_round(teacher, projector, phone, classmates)

    await press(teacher, "Next round")
    await press(teacher, "Start round 2")
    await expect(phone.locator(".position")).to_have_text("0")
    await tap_price(phone, "sell", "\N{MINUS SIGN}1")
    await press(teacher, "End game", "End game")
    await press(teacher, "Round 1")
    await expect(teacher.locator("figcaption")).to_contain_text("Beans in the jar was worth")
    await take_picture(teacher, "game-results.png")
    async with teacher.expect_download() as download:
        await press(teacher, "Download CSV")
    return (await (await download.value).path()).read_text("utf-8-sig").splitlines()


async def test_teacher_plays_two_rounds_and_downloads_the_grades(tmp_path: Path) -> None:
    guide, terminal, problems = Guide("docs/teaching/tutorial.md"), Terminal(tmp_path), list[str]()
    (start,), (printed,) = guide.take("Start the game"), guide.take("Start the game", "text")
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(executable_path=find_chromium(), args=FLAGS)
        with terminal.serve(start) as greeting:
            pattern = re.escape(terminal.move_ports(printed)).replace(re.escape("..."), ".+?")
            assert re.fullmatch(pattern.replace("/play", "/play.*?"), greeting, re.DOTALL)  # it may list more addresses
            lines = await give_lesson(browser, greeting, problems)
            await browser.close()
    assert problems == []
    assert lines[0].startswith(guide.take("Discuss and grade", "text")[0].strip())
    rows = {row["name"]: row for row in csv.DictReader(lines)}
    assert rows.keys() == {"Ada", *CLASSMATES}
    assert [rows["Ada"][column] for column in ("volume", "round_1_volume", "round_2_volume")] == ["2", "1", "1"]

    with terminal.serve(*guide.take("Get ready for the class")) as fresh:
        assert "The game continues" not in fresh
        assert re.findall("join code: .*", fresh) != re.findall("join code: .*", greeting)
    assert guide.list_untested() == []
