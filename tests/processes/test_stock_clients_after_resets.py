"""QuickFIX clients with a file store recover from a sequence reset without special settings."""

import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.kit.configs import NO_FEED_HEARTBEATS, write_demo
from tests.kit.operations import run_admin
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.stock_quickfix import StockClient

pytestmark = pytest.mark.long

SESSIONS = ("ACME-1", "ACME-DC")
RESET_LOGONS = [("received", 1, True), ("sent", 1, True)]
MINUTE_S = 60


class Clients:
    """An order-entry session and its drop copy, each with a file store."""

    def __init__(self, scratch: Path, venue: RunningVenue) -> None:
        ports = (venue.order_entry_port, venue.drop_copy_port)
        self.both = [
            StockClient(scratch, port, name, reset="N", stored=True) for port, name in zip(ports, SESSIONS, strict=True)
        ]

    def order(self, cl_ord_id: str) -> None:
        """Send an order. Both sessions must receive its report, preceded only by PossResend reports."""
        self.both[0].send("D", {11: cl_ord_id, 55: "ALFA", 54: "1", 38: "10", 40: "2", 44: "9.90"})
        for client in self.both:
            while (report := client.report())[11] != cl_ord_id:
                assert report[97] == "Y"
            assert 97 not in report


def check_reset(scratch: Path, venue: RunningVenue, reset: Callable[[], None]) -> None:
    """Reset while both clients are logged on, and check that they reconnect from their stored sequence numbers."""
    with ExitStack() as connected:
        clients = Clients(scratch, venue)
        for client in clients.both:
            connected.enter_context(client)
        clients.order("a1")
        clients.order("a2")
        before = [client.logons.copy() for client in clients.both]
        reset()
        for client in clients.both:
            client.wait_for("logout", 3 * MINUTE_S)
            client.wait_for("logon")
        clients.order("a3")
        for client, logons in zip(clients.both, before, strict=True):
            (direction, number, resets), *answers = client.logons[len(logons) :]
            assert (direction, number > 1, resets, answers) == ("sent", True, False, RESET_LOGONS)
            assert (client.rejected, client.reports.empty(), client.events.empty()) == ([], True, True)


async def test_quickfix_recovers_from_operator_reset(scratch: Path) -> None:
    config = write_demo(scratch, NO_FEED_HEARTBEATS, layout="single")
    with running_venue(scratch / "data", config) as venue:

        def reset() -> None:
            for session in SESSIONS:
                done = run_admin(venue, "session", "reset", session)
                assert done.returncode == 0, done

        check_reset(scratch, venue, reset)
        reset()  # while the clients are disconnected
        with ExitStack() as connected:
            clients = Clients(scratch, venue)
            for client in clients.both:
                connected.enter_context(client)
            clients.order("a4")
            for client in clients.both:
                assert client.logons[1:] == RESET_LOGONS


@pytest.mark.soak
async def test_quickfix_recovers_from_scheduled_reset(scratch: Path) -> None:
    due = time.strftime("%H:%M", time.gmtime(time.time() + 1.5 * MINUTE_S))
    config = write_demo(
        scratch, NO_FEED_HEARTBEATS, ("[venue]\n", f'[venue]\nsession_reset = "daily {due} UTC"\n'), layout="single"
    )
    with running_venue(scratch / "data", config) as venue:
        check_reset(scratch, venue, lambda: None)
