"""A new venue follows docs/venue/tutorial.md, and then the restore of backup.md."""

import os
import re
import shutil
import sys
import tomllib
from pathlib import Path

import pytest
from playwright.async_api import Page, async_playwright, expect

from tests.kit.browser import FLAGS, expect_rows, find_chromium
from tests.kit.guide import Guide, Terminal, take_picture
from tests.kit.waiting import DEADLINE_S, until_equal
from tests.processes.wheel import build_wheel
from tests.soak import soak_after
from tests.tidy.sources import ROOT

pytestmark = pytest.mark.long


@pytest.fixture(params=soak_after(1, ["checkout", "wheel"]))
def terminal(request: pytest.FixtureRequest, tmp_path: Path) -> Terminal:
    """A terminal with this checkout, or with only what the wheel installs."""
    terminal = Terminal(tmp_path)
    if request.param == "checkout":
        return terminal
    build_wheel(terminal.directory)
    shutil.copy(ROOT / "constraints.txt", terminal.directory)
    terminal.environment["PATH"] = f"{Path(sys.executable).resolve().parent}:{os.defpath}"
    _, install = Guide("docs/venue/deployment.md").take("Install from a wheel")
    terminal.run(install)
    terminal.environment["PATH"] = f"{terminal.directory}/.venv/bin:{os.defpath}"
    return terminal


def is_shown(printed: str, output: str) -> bool:
    """Return whether `output` has the text that the guide prints, in which `...` stands for anything."""
    parts = (re.escape(" ".join(part.split())) for part in printed.split("..."))
    return re.search(".*".join(parts), " ".join(output.split())) is not None


def enter_orders(terminal: Terminal, command: str) -> str:
    """Run ACME's `ordinal client` with the password that the reader would paste."""
    password = tomllib.loads((terminal.directory / "passwords.toml").read_text())["passwords"]["ACME-1"]
    return terminal.run(command.replace("--session ACME-1", f"--session ACME-1 --password {password}"))


def sell(terminal: Terminal) -> int:
    """Enter an order, and return the number in its OrderID."""
    output = enter_orders(terminal, "echo sell BTC/USD 0.1 @ 60000.50 | ordinal client 127.0.0.1:9001 --session ACME-1")
    (number,) = re.findall(r"accepted: .* OrderID sym-1-(\d+)", output)
    return int(number)


async def sign_in(page: Page, label: str, output: str) -> None:
    await page.locator("#user").click()
    await page.locator("dialog").get_by_label(label).fill(re.findall(r"ordinal_\S+", output)[0])
    await page.keyboard.press("Enter")


async def follow_tutorial(guide: Guide, terminal: Terminal, page: Page) -> None:
    def check(heading: str, output: str, block: int = 0) -> None:
        assert is_shown(guide.take(heading, "text")[block], output), output

    member = terminal.run(*guide.take("Add a member"))
    orders, balance = guide.take("Trade")
    check("Trade", enter_orders(terminal, orders))
    await page.goto(terminal.move_ports("http://127.0.0.1:9080/"))
    await sign_in(page, "Member token", member)
    await expect(page.locator(".ticket header")).to_contain_text("CRUX")
    await page.locator(".ticket").get_by_label("Quantity").fill("0.2")
    await page.get_by_role("button", name="Buy 0.2 BTC/USD at 60,000.00").click()
    await expect_rows(page, ".asks .level", "60,000.00 0.3000 *")
    await expect(page.locator(".report")).to_contain_text("Filled")
    await until_equal(lambda: is_shown(guide.take("Trade", "text")[1], terminal.run(balance)), True)
    assert await page.locator(".quote").evaluate("it => it.scrollWidth <= it.clientWidth"), "the quote is cut off"
    await take_picture(page, "venue-trade.png")

    check("Answer a member's question", terminal.run(*guide.take("Answer a member's question")))

    add_token, preview, apply = guide.take("Change the tick size")
    await sign_in(page, "Operator token", terminal.run(add_token))
    await page.get_by_role("link", name="Operator", exact=True).click()
    await page.get_by_role("button", name="Halt").click()
    await page.locator("dialog").get_by_label("Reason").fill("new tick size")
    await page.locator("dialog button.primary").click()
    await expect(page.locator("dialog").get_by_role("status")).to_contain_text("halted")
    await page.locator("dialog").get_by_role("button", name="Close").click()
    await expect(page.get_by_role("button", name="Resume")).to_be_enabled()
    await page.set_viewport_size({"width": 1280, "height": 270})
    await take_picture(page, "venue-halt.png")
    check("Change the tick size", terminal.run(preview))
    terminal.run(apply)
    await expect(page.get_by_role("button", name="Halt")).to_be_visible()

    check("Take a backup", terminal.run(*guide.take("Take a backup")))


async def test_tutorial_and_restore_work(terminal: Terminal) -> None:
    chromium, guide = find_chromium(), Guide("docs/venue/tutorial.md")
    terminal.run(*guide.take("Create the venue"))
    config = terminal.directory / "venue.toml"
    terminal.save(config.name, config.read_text() + "\n[limits]\nstall_timeout_ms = 120_000\n")
    with terminal.keep_running(*guide.take("Start the venue")) as greeting:
        assert is_shown(terminal.move_ports(*guide.take("Start the venue", "text")), greeting), greeting
        async with async_playwright() as playwright:
            browser = await playwright.chromium.launch(executable_path=chromium, args=FLAGS)
            page = await browser.new_page(viewport={"width": 1280, "height": 760})
            page.set_default_timeout(DEADLINE_S * 1000)
            await follow_tutorial(guide, terminal, page)
            await browser.close()
        lost_id = sell(terminal)
    assert guide.list_untested() == []

    backups = Guide("docs/venue/backup.md")
    assert "no difference" in terminal.run(*backups.take("Verify a backup"))
    restore, reopen = backups.take("Restore a backup")
    assert restore.endswith("\nordinal run\n")
    terminal.run(restore.removesuffix("ordinal run\n"))
    with terminal.keep_running("ordinal run"):
        assert "no difference" in terminal.run(reopen)
        assert sell(terminal) > 10**15 > lost_id
