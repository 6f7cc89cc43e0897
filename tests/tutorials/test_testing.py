"""The tutorial for testers of FIX clients works as printed."""

import asyncio
import os
import re
import shlex
import shutil
from asyncio.subprocess import PIPE, Process
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from playwright.async_api import async_playwright, expect

from tests.kit.browser import FLAGS, expect_rows, find_chromium, watch_page
from tests.kit.guide import Guide, Terminal, take_picture
from tests.kit.quickfix_binding import needs_quickfix
from tests.tidy.sources import ROOT

pytestmark = [pytest.mark.long, needs_quickfix]

SEND = "Send an order"
FILL = "Fill the rest in the browser"
DICTATE = "Dictate the answers"
AUTOMATE = "Turn it into a test"
ORDER_ROW = "* Partly filled OMS PARTIAL Buy 100 10.5 50 Accept Fill Reject Cancel"


def split_lines(*outputs: str) -> list[str]:
    return [line.rstrip() for output in outputs for line in output.splitlines()]


@asynccontextmanager
async def start_client(terminal: Terminal, command: str) -> AsyncIterator[Process]:
    """Start a command that ends by itself, and kill it if the test fails first."""
    client = await asyncio.create_subprocess_exec(
        *command.split(), cwd=terminal.directory, env=terminal.environment, stdout=PIPE
    )
    try:
        yield client
    finally:
        if client.returncode is None:
            client.kill()
            await client.wait()


def install_project(guide: Guide, terminal: Terminal) -> None:
    """Create and activate the reader's environment. The project has installed its own package `gateway`."""
    terminal.run(*guide.take("Install"))
    environment = terminal.directory / "oms-env"
    (site,) = environment.glob("lib/*/site-packages")
    (site / "gateway").mkdir()
    (site / "gateway/__init__.py").touch()
    terminal.environment["PATH"] = f"{environment}/bin:{terminal.environment['PATH']}"


@pytest.mark.usefixtures("real_starts")  # the sandbox of the pytest fixture must be its own child
async def test_quickfix_client_is_answered_by_hand_by_rules_and_in_pytest(tmp_path: Path) -> None:
    guide, terminal = Guide("docs/testing/tutorial.md"), Terminal(tmp_path)
    terminal.save("oms.py", *guide.take(SEND, "python"))
    terminal.save("rules.toml", *guide.take(DICTATE, "toml"))
    terminal.save("test_oms.py", *guide.take(AUTOMATE, "python"))
    install_project(guide, terminal)
    problems: list[str] = []

    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(executable_path=find_chromium(), args=FLAGS)
        page = await browser.new_page(viewport={"width": 1200, "height": 426})
        watch_page(page, problems, [])
        with terminal.serve(*guide.take("Start the sandbox")):
            async with start_client(terminal, *guide.take(SEND)) as client:
                await page.goto(terminal.move_ports("http://127.0.0.1:9080/#/sandbox"))
                await expect_rows(page, ".open-orders tbody tr", ORDER_ROW)
                await page.get_by_label("Fill price").fill("10.40")
                await expect(page.locator(".panel").first).to_contain_text("FIX messages, newest first")
                await page.locator(".open-orders").evaluate("panel => panel.scrollIntoView()")
                await take_picture(page, "sandbox-order.png")
                await page.locator(".open-orders").get_by_role("button", name="Fill").click()
                output, _ = await client.communicate()
            assert split_lines(output.decode()) == split_lines(*guide.take(SEND, "text"), *guide.take(FILL, "text"))

            (commands,) = guide.take(DICTATE)
            commands = re.sub(r"(?m)^ordinal sandbox .*", r"\g<0> --port-base 9000", commands)
            assert split_lines(terminal.run(commands)) == split_lines(*guide.take(DICTATE, "text"))
            messages = page.locator(".fix-messages")
            await expect(messages).to_contain_text("Text(58)=No more liquidity")
            await messages.evaluate("panel => panel.scrollIntoView()")
            await take_picture(page, "sandbox-messages.png")
            await browser.close()
    assert problems == []

    terminal.save("exchange.py", "")
    terminal.environment["PYTHONPATH"] = str(tmp_path)
    (passed,) = guide.take(AUTOMATE, "text")
    assert passed.strip() in terminal.run(*guide.take(AUTOMATE))
    assert guide.list_untested() == []

    terminal.save("ordinal.py", "")  # the plugin must not break a project that has taken this name too
    terminal.save("test_plain.py", "def test_nothing(): pass")
    assert "1 passed" in terminal.run("pytest -q test_plain.py")


@pytest.mark.soak
def test_pipx_gives_the_server_its_own_environment(tmp_path: Path) -> None:
    install_server, install_fixture = Guide("docs/testing/test-exchange.md").take("Install")
    terminal = Terminal(tmp_path)
    terminal.run("python -m venv tools && tools/bin/pip install pipx && python -m venv project")
    terminal.environment |= {
        "PATH": f"{tmp_path}/project/bin:{tmp_path}/tools/bin:{tmp_path}/commands:{os.defpath}",
        "PIPX_HOME": f"{tmp_path}/pipx",
        "PIPX_BIN_DIR": f"{tmp_path}/commands",
        "PIPX_MAN_DIR": f"{tmp_path}/manuals",
    }
    terminal.run(f"cd {shlex.quote(str(ROOT))}\n{install_server}")
    terminal.run(install_fixture)
    for name in ("market_maker.py", "test_market_maker.py"):
        shutil.copy(ROOT / "examples" / name, tmp_path)
    assert "4 passed" in terminal.run("pytest -q test_market_maker.py")
