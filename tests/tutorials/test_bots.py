"""A bot's author follows docs/bots/tutorial.md."""

import re
from pathlib import Path

import pytest
from playwright.async_api import Page, async_playwright, expect

from tests.kit.browser import FLAGS, expect_rows, find_chromium, press, watch_page
from tests.kit.guide import Guide, Terminal, take_picture
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long


def run_first_programs(guide: Guide, terminal: Terminal) -> None:
    terminal.save("order.py", *guide.take("Enter an order", "python"))
    assert [terminal.run("python order.py")] == guide.take("Enter an order", "text")
    terminal.save("follow.py", *guide.take("Follow the book and your fills", "python"))
    (printed,) = guide.take("Follow the book and your fills", "text")
    assert re.fullmatch(re.sub(r"\d+\.\d\d", r"\\d+\\.\\d\\d", printed), terminal.run("python follow.py"))


async def trade_against_bot(page: Page, url: str) -> None:
    await page.goto(url)
    await page.get_by_role("button", name=re.compile("^ALFA")).click()
    await expect_rows(page, ".asks .level, .bids .level", "10.05 10 *", "9.95 10 *")
    await expect(page.get_by_text("Loading…")).to_have_count(0)
    await take_picture(page, "bot-quotes.png")
    await press(page, "Sign in", "Demo: BOLT")
    await press(page, "Buy 10 ALFA at 10.05")
    await expect_rows(page, ".asks .level, .bids .level", "10.15 10 *", "10.05 10 *")
    await page.get_by_role("button", name=re.compile("^Fills")).click()
    await take_picture(page, "bot-trade.png")


async def test_bot_quotes_trades_and_leaves_no_order(tmp_path: Path) -> None:
    guide, terminal, problems = Guide("docs/bots/tutorial.md"), Terminal(tmp_path), list[str]()
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(executable_path=find_chromium(), args=FLAGS)
        page = await browser.new_page(viewport={"width": 1280, "height": 720}, color_scheme="dark")
        watch_page(page, problems, [])
        with terminal.serve(*guide.take("Start a venue")):
            terminal.run(*guide.take("Install the client"))
            terminal.environment |= {"PATH": str(tmp_path / "bot-env/bin") + ":/bin", "PYTHONUNBUFFERED": "1"}
            run_first_programs(guide, terminal)

            terminal.save("bot.py", *guide.take("Quote both sides", "python"))
            (start,), log = guide.take("Quote both sides"), tmp_path / "bot.log"
            printed = "".join(guide.take("Quote both sides", "text") + guide.take("Trade against it", "text"))
            with terminal.keep_running(f"sh -c 'echo started; exec {start.strip()} >bot.log'", ready="started"):
                await trade_against_bot(page, terminal.move_ports("http://127.0.0.1:9080/"))
                wait_for(log.read_text, printed)
            await expect(page.locator(".asks .level, .bids .level")).to_have_count(0)

            with terminal.keep_running(start, ready="quoting") as output:
                assert [output] == guide.take("Stop it safely", "text")
            await browser.close()
    assert problems == []
    assert guide.list_untested() == []
