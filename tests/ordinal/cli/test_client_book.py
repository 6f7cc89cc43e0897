"""`ordinal client` shows the book on a market data session and on an order-entry session."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kit.configs import write_cluster, write_demo
from tests.kit.operations import run_admin
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue, running_venue
from tests.ordinal.cli.terminal import ENTER, TerminalProcess
from tests.ordinal.web.public_api.api_client import open_api

pytestmark = pytest.mark.long

LIMITS = "\n[limits]\nstall_timeout_ms = 120_000\nmarket_data_stale_ms = 120_000\n"
LADDER = [
    "ALFA",
    "orders quantity bid ask quantity orders",
    "2 15 9.90 10.10 7 1",
    "1 3 9.80",
]


@pytest.fixture(scope="module")
def venue(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningVenue]:
    directory = tmp_path_factory.mktemp("book")
    with running_venue(
        directory / "data", write_demo(directory, append=LIMITS, market_data=True, layout="single")
    ) as running:
        yield running


def type_lines(venue: RunningVenue, offset: int, session: str, lines: str, *options: str) -> list[str]:
    """Return the output after the Logon, with runs of spaces collapsed."""
    address = f"127.0.0.1:{venue.port_base + offset}"
    done = ordinal("client", address, "--session", session, "--password", "demo", *options, stdin=lines)
    assert (done.returncode, done.stderr) == (0, "")
    return [" ".join(line.split()) for line in done.stdout.splitlines()[1:]]


def set_phase(venue: RunningVenue, phase: str) -> None:
    done = run_admin(venue, "phase", phase, "BETA")
    assert (done.returncode, done.stderr) == (0, "")


async def test_book_is_shown_on_both_kinds_of_session(venue: RunningVenue, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:1")  # the client must not use it
    monkeypatch.setenv("no_proxy", "")
    type_lines(venue, 1, "ACME-1", "buy ALFA 10 @ 9.90\nbuy ALFA 5 @ 9.90\nbuy ALFA 3 @ 9.80\nsell ALFA 7 @ 10.10\n")
    async with open_api(venue) as api:
        await api.wait_for("book", lambda book: book["asks"], symbol="ALFA")
    commands = "book ALFA\nbook ALFA 1\nbook NONE\n"
    assert type_lines(venue, 1, "ACME-1", commands + "watch ALFA\n", "--http-port", str(venue.http_port)) == [
        *LADDER,
        *LADDER[:3],
        "no instrument 'NONE'; GET /api/v1/instruments lists the symbols",
        "watch needs a market data session; in the demo: ordinal client 127.0.0.1:9003 --session ACME-MD",
    ]
    *books, reject, not_watching = type_lines(venue, 3, "ACME-MD", commands + "unwatch ALFA\n")
    assert (books, not_watching) == ([*LADDER, *LADDER[:3]], "not watching ALFA")
    assert reject.startswith("rejected: MD_UNKNOWN_SYMBOL")


def test_http_port_comes_from_a_config_with_the_same_address(
    venue: RunningVenue, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ORDINAL_CONFIG", str(venue.config))  # the venue runs with other ports than these
    assert type_lines(venue, 1, "ACME-1", "book NONE\n") == [
        "book needs a market data session, or --http-port with the port of the venue's console, such as 9080"
    ]
    # The second gateway of this cluster has the venue's FIX port, and the monitor of its node has the HTTP port.
    ports = ("= 9011", f"= {venue.order_entry_port}"), ("= 9081", f"= {venue.http_port}")
    monkeypatch.setenv("ORDINAL_CONFIG", str(write_cluster(tmp_path, *ports)))
    assert type_lines(venue, 1, "ACME-1", "book NONE\n") == [
        "no instrument 'NONE'; GET /api/v1/instruments lists the symbols"
    ]


def test_unreachable_api_names_the_option(venue: RunningVenue) -> None:
    (line,) = type_lines(venue, 1, "ACME-1", "book ALFA\n", "--http-port", "1")
    assert line.startswith("no book from http://127.0.0.1:1: ")
    assert line.endswith("; give the venue's HTTP port with --http-port")


def test_watch_follows_the_best_prices_trades_and_phases(venue: RunningVenue) -> None:
    client = TerminalProcess(
        "client", f"127.0.0.1:{venue.market_data_port}", "--session", "BOLT-MD", "--password", "demo"
    )
    try:
        client.wait_for("BOLT-MD>")
        client.press("watch BETA", ENTER)
        client.wait_for("BETA: no bid, no ask")
        type_lines(venue, 1, "BOLT-1", "buy BETA 10 @ 5\nbuy BETA 2 @ 4\nsell BETA 14 @ 5\n")
        client.wait_for("BETA: trade 10 @ 5.00, ID sym-1-", "BETA: bid 2 @ 4.00, ask 4 @ 5.00")
        client.press("unwatch BETA", ENTER, "watch BETA", ENTER)
        client.wait_for("BETA: last trade 10 @ 5.00", "BETA: bid 2 @ 4.00, ask 4 @ 5.00")
        set_phase(venue, "reopening_auction")
        type_lines(venue, 1, "BOLT-1", "buy BETA 7 @ 6\n")
        client.wait_for("BETA: reopening auction, indicative 4 @ 6.00, imbalance 3 to buy")
        set_phase(venue, "continuous")
        client.wait_for("BETA: continuous")
        client.press("quit", ENTER)
        assert client.end() == 0
    finally:
        client.close()
