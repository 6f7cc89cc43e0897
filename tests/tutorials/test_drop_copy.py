"""docs/drop-copy/tutorial.md works as written."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.async_api import expect

from tests.kit.guide import Guide, Terminal, take_picture
from tests.kit.ports import PORT_OFFSETS, free_port_base
from tests.tutorials.demo_steps import open_console, repeat_until_shown, shows

pytestmark = pytest.mark.long

GATE_OFFSET = 180


@pytest.fixture
def terminal(tmp_path: Path, real_starts: None) -> Iterator[Terminal]:
    """A terminal with a free port for the order gate. It ends the service that a failed test has left running.

    The reader kills the service by its pid, which must therefore not be that of a stand-in.
    """
    terminal = Terminal(tmp_path)
    terminal.port_base = free_port_base((*PORT_OFFSETS, GATE_OFFSET))
    yield terminal
    print(terminal.run("cat dropcopy.log || true"))  # pytest shows it if the test has failed
    terminal.run("kill -9 $(cat dropcopy.pid) || true")


async def test_each_fill_is_booked_once_through_a_kill_and_a_bust(terminal: Terminal) -> None:
    guide = Guide("docs/drop-copy/tutorial.md")
    with terminal.serve(*guide.take("Start the venue")):
        start, ask_gate = guide.take("Start booking")
        ask_gate = ask_gate.replace("9180", str(terminal.port_base + GATE_OFFSET))
        terminal.run(start)
        repeat_until_shown(terminal, ask_gate, *guide.take("Start booking", "text"))

        trade, read_books = guide.take("Trade")
        terminal.run(trade)
        books = repeat_until_shown(terminal, read_books, *guide.take("Trade", "text"))
        (position,) = re.findall(r"sym-1-(\d+)-1", books)

        kill, restart, read_books = guide.take("Kill the service")
        terminal.run(kill)
        assert terminal.run(f"{ask_gate.strip()} || echo no answer") == "no answer\n"
        terminal.run(restart)
        books = repeat_until_shown(terminal, read_books, *guide.take("Kill the service", "text"))
        assert books.count(" sell ") == 2

        bust, read_books = guide.take("Bust a trade")
        terminal.run(bust.replace("2310", position))
        repeat_until_shown(terminal, read_books, *guide.take("Bust a trade", "text"))
        async with open_console(terminal, "sessions", height=480) as page:
            await expect(page.locator("tr", has_text="ACME-DC")).to_contain_text("Connected")
            await take_picture(page, "drop-copy-sessions.png")

        checked = terminal.run(*guide.take("Check the books"))
        assert shows(checked, *guide.take("Check the books", "text")), checked
        terminal.run(*guide.take("Stop"))
        terminal.run("rm dropcopy.pid")
    assert guide.list_untested() == []
