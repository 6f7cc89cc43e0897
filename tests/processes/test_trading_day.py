"""A whole trading day with stock QuickFIX and process kills. Reports, feed, ledger and back office agree."""

import json
import os
import signal
from contextlib import ExitStack
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest

from tests.kit.configs import ALL_LAYOUTS, DISTANT_DAY_END, write_demo
from tests.kit.operations import administer
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.stock_quickfix import StockClient
from tests.kit.waiting import DEADLINE_S, wait_for
from tests.ordinal.dropcopy.rig import CONFIG
from tests.ordinal.dropcopy.system.deployment import Deployment
from tests.soak import soak_after

pytestmark = pytest.mark.long

BUY, SELL = "1", "2"
STANDING_TRADES = [("30", "10.00"), ("120", "10.00"), ("10", "10.20"), ("10", "10.20"), ("25", "10.20"), ("5", "10.20")]
"""The quantity and price of each trade that is not busted. ACME is the seller in all of them."""


class Trader:
    """A QuickFIX client and its execution reports, by ExecID."""

    def __init__(self, client: StockClient) -> None:
        self.client = client
        self.reports: dict[str, dict[int, str]] = {}

    def order(self, cl_ord_id: str, side: str, quantity: int, terms: dict[int, str]) -> dict[int, str]:
        """Send an order for ALFA, by default a limit order, and return its first report."""
        self.client.send("D", {11: cl_ord_id, 55: "ALFA", 54: side, 38: str(quantity), 40: "2"} | terms)
        return self.expect({11: cl_ord_id})

    def expect(self, wanted: dict[int, str]) -> dict[int, str]:
        """Return the first report that has these fields."""
        while not (found := [report for report in self.reports.values() if wanted.items() <= report.items()]):
            message = self.client.report()
            if message[35] == "8":
                self.reports.setdefault(message[17], message)
        return found[0]

    def list_standing_fills(self) -> list[tuple[str, str]]:
        busted = {report[19] for report in self.reports.values() if report[150] == "H"}
        return [(it[32], it[31]) for it in self.reports.values() if it[150] == "F" and it[17] not in busted]


class TradingDay:
    """The venue's operator and its three members."""

    def __init__(self, venue: RunningVenue, *traders: Trader) -> None:
        self.venue, self.traders = venue, traders
        self.acme, self.bolt, self.crux = traders

    def admin(self, *arguments: str) -> None:
        administer(self.venue, *arguments)

    def kill(self, *roles: str) -> None:
        """Kill the processes of these roles, and wait until they have restarted and the members are logged on."""
        names = set(self.venue.find_all(*(role for role in roles if role != "gateway")))
        if "gateway" in roles:  # except one that serves only market data
            names |= set(self.venue.find_all("gateway")) - {"services", "gateway-md"}
        pids = self.venue.pids()
        for name in names:
            os.kill(pids[name], signal.SIGKILL)

        def list_missing() -> list[str]:
            now = self.venue.children()
            return [name for name in names if now[name].pid == pids[name] or now[name].state != "running"]

        wait_for(list_missing, [])
        self.venue.wait_until_healthy()
        if self.venue.find("gateway") in names:
            for trader in self.traders:
                trader.client.wait_for("logout", DEADLINE_S)
                trader.client.wait_for("logon", DEADLINE_S)

    def read_feed(self, path: str) -> dict[str, Any]:
        status, body = self.venue.http(f"/api/v1/{path}?symbol=ALFA")
        return json.loads(body) if status == 200 else {}

    def read_instrument(self) -> dict[str, Any]:
        status, body = self.venue.http("/api/v1/instruments")
        instruments = json.loads(body)["instruments"] if status == 200 else []
        return next((each for each in instruments if each["symbol"] == "ALFA"), {})

    def read_balances(self, account: str) -> dict[str, str]:
        venue = self.venue
        done = venue.run("ledger", "balance", account, "--json")
        balances = {} if done.returncode else json.loads(done.stdout)["balances"]
        return {asset: balance["total"] for asset, balance in balances.items()}

    def open_with_an_auction(self) -> None:
        self.admin("phase", "opening-auction", "ALFA")
        assert self.acme.order("iceberg", SELL, 200, {44: "10.00", 111: "50"})[150] == "0"
        assert self.bolt.order("opening", BUY, 120, {44: "10.10", 59: "2"})[150] == "0"
        assert self.bolt.order("market", BUY, 30, {40: "1"})[150] == "0"
        self.kill("matcher:sym-1:a", "marketdata:sym-1:b")
        indication = {"price": "10.00", "volume": "150", "imbalance": "50", "imbalance_side": "sell"}
        wait_for(lambda: self.read_instrument().get("indication"), indication)
        self.admin("phase", "continuous", "ALFA")
        assert self.bolt.expect({11: "opening", 39: "2"})[6] == "10"

    def trade_continuously(self) -> None:
        assert self.crux.order("stop", BUY, 10, {40: "3", 99: "10.20"})[150] == "0"
        assert self.acme.order("offer", SELL, 40, {44: "10.20"})[150] == "0"
        self.kill("gateway", "matcher:sym-1:b")
        self.bolt.order("sweep", BUY, 60, {44: "10.20"})
        self.crux.expect({11: "stop", 39: "2"})
        self.acme.order("self", BUY, 5, {44: "10.20", 2964: "1"})
        assert self.acme.expect({11: "self", 150: "4"})[58].startswith("SELF_TRADE")

    def halt_and_bust(self) -> None:
        self.admin("instrument", "halt", "ALFA", "--why", "a trade is under review")
        assert self.bolt.order("halted", BUY, 1, {44: "10.20"})[58].startswith("INSTRUMENT_HALTED")
        self.kill("sequencer")
        self.admin("bust", self.bolt.expect({11: "sweep", 32: "50"})[527], "--why", "off-market")
        assert [self.bolt.expect({150: "H"})[tag] for tag in (11, 39, 14, 151)] == ["sweep", "4", "10", "0"]
        self.kill("transactor:clearing:a", "partitioner:sym-1:a")
        self.admin("instrument", "resume", "ALFA")

    def close_with_an_auction(self) -> None:
        assert self.acme.order("closing", SELL, 25, {40: "1", 59: "7"})[150] == "0"
        self.admin("phase", "closing-auction", "ALFA")
        assert self.bolt.order("last", BUY, 30, {44: "10.30"})[150] == "0"
        self.admin("phase", "closed", "ALFA")
        for trader in self.traders:  # each reject follows all of that member's other reports
            assert trader.order("late", BUY, 1, {44: "10.00"})[58].startswith("MARKET_CLOSED")


@pytest.mark.parametrize("layout", soak_after(1, dict.fromkeys(("single", *ALL_LAYOUTS))))
def test_all_books_agree_after_a_trading_day(tmp_path: Path, layout: str) -> None:
    limits = "[limits]\nstall_timeout_ms = 120_000\ncrashes_per_minute = 1000\n"
    config = write_demo(tmp_path, DISTANT_DAY_END, append=limits, clearing=True, market_data=True, layout=layout)
    with running_venue(tmp_path / "data", config) as venue, ExitStack() as stack:
        back_office = stack.enter_context(Deployment(tmp_path, CONFIG.read_text(), None, venue.drop_copy_port))
        back_office.start()
        clients = [
            stack.enter_context(StockClient(tmp_path, venue.order_entry_port, name, reset="N", stored=True))
            for name in ("ACME-1", "BOLT-1", "CRUX-2")
        ]
        day = TradingDay(venue, *map(Trader, clients))
        day.open_with_an_auction()
        day.trade_continuously()
        day.halt_and_bust()
        day.close_with_an_auction()

        assert [client.rejected for client in clients] == [[], [], []]
        assert day.acme.list_standing_fills() == STANDING_TRADES
        assert sorted(day.bolt.list_standing_fills() + day.crux.list_standing_fills()) == sorted(STANDING_TRADES)
        assert sum(Decimal(quantity) * Decimal(price) for quantity, price in STANDING_TRADES) == 2010

        wait_for(lambda: day.read_feed("book").get("status"), "closed")
        book = day.read_feed("book")
        assert (book["bids"], book["asks"]) == ([], [{"price": "10.20", "quantity": "15", "orders": 1}])
        assert [(it["quantity"], it["price"]) for it in day.read_feed("trades")["trades"]] == STANDING_TRADES
        day.kill("marketdata:sym-1:a", "marketdata:sym-1:b", "monitor")
        wait_for(lambda: day.read_instrument().get("close"), "10.20")
        assert list(day.read_instrument()["statistics"].values()) == ["10.00", "10.20", "10.00", "10.20", "200", 6]

        wait_for(lambda: day.read_balances("ACME"), {"ALFA": "-200", "USD": "2010.00"})
        wait_for(lambda: day.read_balances("BOLT"), {"ALFA": "190", "USD": "-1908.00"})
        wait_for(lambda: day.read_balances("CRUX"), {"ALFA": "10", "USD": "-102.00"})

        position = {
            "quantity": "-200",
            "average_price": "10.05",
            "realized_pnl": "0",
            "fees": "0",
            "fees_by_currency": {},
        }
        back_office.wait_for(back_office.positions, [{"account": "ACME", "symbol": "ALFA", **position}])
        back_office.wait_until_healthy()
    venue.assert_no_role_failed()
    assert "no difference in" in venue.output("audit")
