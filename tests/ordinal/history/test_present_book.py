"""`ordinal book` asks the matchers of a running venue."""

import asyncio
import json
import socket
from collections.abc import Iterator
from contextlib import ExitStack

import pytest
import structlog

from exchange.hosting.book_socket import MAX_CONNECTIONS
from exchange.hosting.status_client import locate_book_socket
from exchange.runtime.operating_system import unix_address
from ordinal.cli.app import run_command
from ordinal.history import book
from tests.kit.configs import write_demo
from tests.kit.fix_client import utc_now
from tests.kit.running_venue import RunningVenue, running_venue

pytestmark = pytest.mark.long

EXPECTED = {
    "symbol": "ALFA",
    "bids": [{"price": "10.40", "quantity": "17", "orders": 2}],
    "asks": [{"price": "10.60", "quantity": "20", "orders": 1}],
    "halted": False,
    "hidden_bids": "90",
    "waiting": 1,
}


@pytest.fixture(scope="module")
def venue(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningVenue]:
    directory = tmp_path_factory.mktemp("venue")
    with running_venue(directory / "data", write_demo(directory, layout="standard")) as venue:
        asyncio.run(enter_orders(venue))
        yield venue


async def enter_orders(venue: RunningVenue) -> None:
    client = await venue.logged_on("ACME-1")
    terms = ("1|38=7|40=2|44=10.4", "1|38=100|40=2|44=10.4|111=10", "2|38=20|40=2|44=10.6", "1|38=5|40=3|99=11")
    for number, each in enumerate(terms):
        await client.send(client.frame("D", f"11=C{number}|55=ALFA|60={utc_now()}|54={each}|"))
        await client.until(f"11=C{number}|")
    client.close()


def show(venue: RunningVenue, capsys: pytest.CaptureFixture[str], *options: str) -> dict[str, object]:
    with structlog.testing.capture_logs():
        assert run_command(["book", str(venue.config), "ALFA", "--json", "--data", str(venue.data), *options]) == 0
    return json.loads(capsys.readouterr().out)


def occupy(stack: ExitStack, venue: RunningVenue, tag: str) -> None:
    """Use up the connections of a replica's book socket."""
    path = locate_book_socket(venue.data / "run", venue.find(f"matcher:sym-1:{tag}"), "sym-1")
    with unix_address(path) as address:
        for _ in range(MAX_CONNECTIONS):
            stack.enter_context(socket.socket(socket.AF_UNIX)).connect(address)


def test_present_book_needs_no_replay_and_equals_it(
    venue: RunningVenue, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patched:
        patched.delattr(book, "replay_matcher")
        present = show(venue, capsys)
        with venue.paused(venue.find("matcher:sym-1:b")):
            assert show(venue, capsys) | {"position": 0} == EXPECTED | {"position": 0}
    assert present == EXPECTED | {"position": present["position"]}
    assert show(venue, capsys, "--as-of", str(present["position"])) == present


def test_book_is_replayed_while_both_replicas_are_busy(venue: RunningVenue, capsys: pytest.CaptureFixture[str]) -> None:
    with ExitStack() as stack:
        occupy(stack, venue, "a")
        occupy(stack, venue, "b")
        assert show(venue, capsys) | {"position": 0} == EXPECTED | {"position": 0}
