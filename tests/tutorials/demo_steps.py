"""Steps that the tutorials of the drop copy and of the design share: both run the demo, and print its IDs."""

import re
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from playwright.async_api import Page, async_playwright

from tests.kit.browser import FLAGS, find_chromium, watch_page
from tests.kit.guide import Terminal
from tests.kit.waiting import DEADLINE_S


def shows(output: str, printed: str) -> bool:
    """Return whether the output has the lines that a page prints, in their order.

    In the page, `...` stands for any text. A time, or a number of four or more digits that follows no `=`, may differ.
    """
    lines = (" ".join(line.split()) for line in output.splitlines())
    return all(any(re.fullmatch(_as_pattern(wanted), line) for line in lines) for wanted in printed.splitlines())


def _as_pattern(line: str) -> str:
    pattern = re.escape(" ".join(line.split())).replace(r"\.\.\.", ".*")
    pattern = re.sub(r"\d{4}\\-\d\d\\-\d\dT\S+Z", r"\\S+", pattern)
    return re.sub(r"(?<![=\d])\d{4,}", r"\\d+", pattern)


def repeat_until_shown(terminal: Terminal, commands: str, printed: str) -> str:
    """Repeat commands that only read, as a reader who was too quick would, and return their last output."""
    deadline = time.monotonic() + DEADLINE_S
    while True:
        output = terminal.run(f"set +e\n{commands}true")
        if shows(output, printed):
            return output
        assert time.monotonic() < deadline, f"{commands}printed\n{output}instead of\n{printed}"
        time.sleep(0.2)


@asynccontextmanager
async def open_console(terminal: Terminal, view: str, height: int) -> AsyncIterator[Page]:
    """Open a view of the demo's console, which must have no script error."""
    problems: list[str] = []
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(executable_path=find_chromium(), args=FLAGS)
        page = await browser.new_page(viewport={"width": 1280, "height": height})
        watch_page(page, problems, [])
        await page.goto(terminal.move_ports(f"http://127.0.0.1:9080/#/{view}"))
        yield page
        await browser.close()
    assert problems == []
