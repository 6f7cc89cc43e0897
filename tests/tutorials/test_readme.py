"""The paths of the README and the tour work from end to end. No other test of `make test` starts a server.

`test_front_pages.py` adds a fresh installation and the browser.
"""

import shutil
from collections.abc import Iterator

import pytest

from tests.kit.guide import Guide, Terminal
from tests.kit.quickfix_binding import needs_quickfix
from tests.kit.running_venue import http, wait_until_healthy
from tests.tidy.sources import ROOT
from tests.tutorials.readme_paths import README_PATHS, TOUR_PATHS, wait_for_offer


@pytest.fixture(scope="module")
def terminal(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Terminal]:
    """A terminal beside the demo, which runs with the last command of `make run`."""
    terminal = Terminal(tmp_path_factory.mktemp("reader"))
    # The reader's proxy cannot reach this host, and has no exception for it.
    terminal.environment |= {"http_proxy": "http://127.0.0.1:1", "no_proxy": "", "NO_PROXY": ""}
    for name in ("config", "examples"):
        shutil.copytree(ROOT / name, terminal.directory / name, ignore=shutil.ignore_patterns("data"))
    with terminal.serve("ordinal run config/demo.toml --bots"):
        yield terminal


def test_demo_is_healthy_and_serves_its_console(terminal: Terminal) -> None:
    port = int(terminal.move_ports("9080"))
    wait_until_healthy(port)
    status, page = http(port, "/")
    assert (status, "<title>Ordinal" in page) == (200, True)


def test_every_command_of_the_readme_works(terminal: Terminal) -> None:
    guide = Guide("README.md")
    guide.take("Get it and run it")
    for follow_path in README_PATHS:
        follow_path(guide, terminal)
    assert guide.list_untested() == []


def test_every_command_of_the_tour_works(terminal: Terminal) -> None:
    guide = Guide("docs/tour.md")
    for follow_path in TOUR_PATHS:
        follow_path(guide, terminal)
    assert guide.list_untested() == []


@needs_quickfix
def test_stock_quickfix_trades_and_reads_a_drop_copy_with_only_a_settings_file(terminal: Terminal) -> None:
    terminal.save("demo.cfg", *Guide("docs/testing/engines.md").take("Try the demo with QuickFIX", "ini"))
    shutil.copy(ROOT / "tests" / "tutorials" / "plain_quickfix.py", terminal.directory)
    wait_for_offer(terminal)
    fill, copy = sorted(terminal.run("python plain_quickfix.py demo.cfg").splitlines())
    assert fill.startswith("BOLT-1 1 GAMA sym-2-")
    assert copy == fill.replace("BOLT-1", "BOLT-DC")
