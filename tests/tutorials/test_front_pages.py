"""The first steps of README.md and docs/getting-started.md work as written, in a fresh copy of the repository."""

import asyncio
import os
import re
import shutil
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from playwright.async_api import Page, async_playwright, expect

from ordinal import Client
from tests.kit.browser import FLAGS, find_chromium, watch_page
from tests.kit.guide import Guide, Terminal, take_picture
from tests.kit.waiting import wait_until
from tests.tidy.sources import PACKAGES, ROOT
from tests.tutorials.readme_paths import trade_and_read_drop_copy

pytestmark = pytest.mark.long

CLONE = "git clone URL ordinal\n"
ACTIVATE = ". .venv/bin/activate\n"
TYPED_BOT = """
from ordinal import Client
from ordinal.pulled import SYMBOL

def quote(client: Client) -> None:
    reveal_type(client.get_book(SYMBOL).asks[0].price)
"""


@pytest.fixture(scope="module")
def clone(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Follow the section "Install". A copy stands in for the clone, so that uncommitted changes are tested too."""
    clone = tmp_path_factory.mktemp("reader") / "Zoë" / "ordinal"
    for name in (*PACKAGES, "config", "examples"):
        shutil.copytree(ROOT / name, clone / name)
    for name in ("Makefile", "pyproject.toml", "constraints.txt", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, clone)
    [install] = Guide("docs/getting-started.md").take("Install")
    found = open_terminal(clone.parent, clone).run(install.removeprefix(CLONE) + "command -v ordinal")
    assert found.endswith(f"{clone}/.venv/bin/ordinal\n")
    return clone


def open_terminal(directory: Path, clone: Path) -> Terminal:
    """Return a terminal that has the reader's installation on its PATH, and not that of the tests."""
    terminal = Terminal(directory)
    terminal.environment = {name: it for name, it in terminal.environment.items() if not name.startswith("MAKE")}
    terminal.environment["PATH"] = f"{clone}/.venv/bin:{os.defpath}:{Path(sys.executable).resolve().parent}"
    return terminal


@pytest.fixture
async def page() -> AsyncIterator[Page]:
    problems: list[str] = []
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(executable_path=find_chromium(), args=FLAGS)
        page = await browser.new_page(viewport={"width": 1280, "height": 800}, color_scheme="dark")
        watch_page(page, problems, [])
        yield page
        await browser.close()
    assert problems == []


async def buy_from_the_bots(page: Page, terminal: Terminal) -> None:
    url = terminal.move_ports("http://127.0.0.1:9080")
    with Client(url) as public:  # a reader is slower than the bots' first trades
        wait_until(lambda: all(public.list_trades(symbol) for symbol in ("BETA", "GAMA")))
    await page.goto(url)
    await page.locator(".ticket").get_by_role("button", name=re.compile(r"^Buy 10 [A-Z]+ at \d")).click()
    await expect(page.locator(".report")).to_contain_text("Buy 10 ")
    await expect(page.locator(".ticket")).to_contain_text("ACME")
    await expect(page.locator(".top nav [data-operator]:visible")).to_have_count(5)


def hide_ids(text: str) -> str:
    return re.sub(r"sym-[\d-]+", "ID", text)


async def test_getting_started(clone: Path, page: Page, tmp_path: Path) -> None:
    guide, terminal = Guide("docs/getting-started.md"), open_terminal(tmp_path, clone)
    guide.take("Install")
    [demo], [greeting] = guide.take("Start the demo"), guide.take("Start the demo", "text")
    [balance], [balances] = guide.take("Check the result"), guide.take("Check the result", "text")
    with terminal.serve(demo) as printed:
        assert set(terminal.move_ports(greeting).splitlines()) <= set(printed.splitlines())

        if os.environ.get("TAKE_PICTURES"):
            await asyncio.sleep(90)  # so that the bots' trades fill the chart
        await buy_from_the_bots(page, terminal)
        await page.get_by_role("button", name="Fills").click()
        await take_picture(page, "console.png")
        await page.locator(".instrument", has_text="ALFA").click()
        ticket = page.locator(".ticket")
        await ticket.get_by_text("Sell", exact=True).click()
        await ticket.get_by_label("Quantity", exact=True).fill("100")
        await ticket.get_by_label("Price", exact=True).fill("10.50")
        await ticket.get_by_role("button", name="Sell 100 ALFA at 10.50").click()
        await expect(page.locator(".asks .level")).to_contain_text(["10.50"])

        terminal.save("buy.py", *guide.take("Trade from Python", "python"))
        assert [terminal.run(*guide.take("Trade from Python"))] == guide.take("Trade from Python", "text")
        await expect(page.locator("#notices")).to_contain_text("Sold 40 ALFA at 10.50")

        [client], [dialog] = guide.take("Trade over FIX"), guide.take("Trade over FIX", "text")
        order, _, reports = dialog.removeprefix("CRUX-1> ").partition("\n")
        assert hide_ids(reports) in hide_ids(terminal.run(f"echo '{order}' | {client}"))
        await expect(page.locator(".asks")).to_have_text("No asks")
        await page.close()
        assert terminal.run(balance) == balances
    with terminal.serve(demo):
        assert terminal.run(balance) == balances
    assert guide.list_untested() == []


async def test_readme_leads_to_a_first_trade(clone: Path, page: Page) -> None:
    guide, terminal = Guide("README.md"), open_terminal(clone, clone)
    assert guide.take("Get it and run it") == [f"{CLONE}cd ordinal\nmake run\n", ACTIVATE]
    # The installation is done. What remains of `make run` is its last command, which needs other ports here.
    with terminal.serve(terminal.run("make --dry-run run").splitlines()[-1].removeprefix("exec ")):
        await buy_from_the_bots(page, terminal)
        await page.close()
        trade_and_read_drop_copy(guide, terminal)


def test_the_installation_starts_in_a_locale_that_cannot_decode_its_path(clone: Path, tmp_path: Path) -> None:
    assert open_terminal(tmp_path, clone).run("LC_ALL=C ordinal --version").startswith("ordinal ")


@pytest.mark.soak
def test_a_type_checker_finds_the_client_and_a_pulled_module_from_another_folder(clone: Path, tmp_path: Path) -> None:
    terminal = open_terminal(tmp_path, clone)
    (clone / "ordinal/pulled.py").write_text("SYMBOL = 'GAMA'\n")
    terminal.save("bot.py", TYPED_BOT)
    checked = terminal.run(f"'{sys.executable}' -m mypy --python-executable '{clone}/.venv/bin/python' bot.py")
    assert 'Revealed type is "decimal.Decimal"' in checked
    assert terminal.run("python -c 'import bot; print(bot.SYMBOL)'") == "GAMA\n"
