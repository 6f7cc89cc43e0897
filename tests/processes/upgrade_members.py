"""Members that go on working while the venue is upgraded: traders on FIX and on HTTP, and drop-copy ingestion."""

import asyncio
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from tests.kit.members import Trader, run_timers
from tests.kit.program import environment
from tests.kit.running_venue import RunningVenue
from tests.kit.waiting import DEADLINE_S, POLL_S, until, wait_until
from tests.ordinal.dropcopy.system.deployment import Deployment

FLOW_INSTRUMENTS = "".join(
    f'[[instrument]]\nsymbol = "{name}{number}"\npartition = "sym-{number}"\n'
    'tick = "0.01"\nlot = "1"\nlargest_order = 100\n'
    for name in ("BOT", "FIX")
    for number in (1, 2)
)
"""For the config of a venue with an OrderFlow."""


class OrderFlow:
    """Trades in both partitions: with two FIX sessions, in a cluster on different gateways, and with the bot."""

    def __init__(self, venue: RunningVenue, nodes: int) -> None:
        ports = {"ACME-1": venue.order_entry_port, "ACME-2": venue.order_entry_port + (10 if nodes > 1 else 0)}
        self.traders = [Trader(name, venue.host, port, 0, ("FIX1", "FIX2")) for name, port in ports.items()]
        for trader in self.traders:
            trader.password = "demo"
        self.bot_output = venue.config.with_name("bot.out")
        self.stopping = threading.Event()

    def count_bot_trades(self) -> int:
        return self.bot_output.read_text().count("traded")

    def list_fills(self) -> list[dict[bytes, bytes]]:
        """Return the fills of both FIX sessions."""
        reports = (dict(report) for trader in self.traders for report in list(trader.received))
        return [report for report in reports if report.get(b"150") == b"F"]

    def wait_for_trades(self) -> None:
        """Wait for further trades over FIX, and for the bot's in both partitions."""
        bot_trades, fills = self.count_bot_trades(), len(self.list_fills())
        wait_until(self.count_bot_trades, lambda count: count > bot_trades + 1)
        wait_until(lambda: len(self.list_fills()), lambda count: count > fills)

    async def trade_over_fix(self) -> None:
        tasks = [*(trader.stay_connected() for trader in self.traders), run_timers(self.traders)]
        running = [asyncio.create_task(task) for task in tasks]
        while not self.stopping.is_set():
            for trader in (trader for trader in self.traders if trader.is_idle):
                trader.send_request()
                trader.write_out()
            await asyncio.sleep(0.2)
        try:
            await until(lambda: all(trader.is_idle for trader in self.traders) and not self._net_quantity(), POLL_S)
        finally:
            for task in running:
                task.cancel()
            for trader in self.traders:
                trader.die()
            await asyncio.sleep(0)

    def _net_quantity(self) -> int:
        """Return what the two sessions have bought minus sold. They trade only with each other."""
        return sum(int(fill[b"32"]) * (1 if fill[b"54"] == b"1" else -1) for fill in self.list_fills())


@contextmanager
def trading(venue: RunningVenue, old_release: Path, nodes: int) -> Iterator[OrderFlow]:
    """Trade during the block. Then check that every request was answered, and every trade reported once."""
    flow = OrderFlow(venue, nodes)
    urls = [f"http://{venue.host}:{venue.http_port + node}" for node in range(nodes)]
    command = [sys.executable, "-P", str(Path(__file__).with_name("previous_bot.py")), *urls]
    with flow.bot_output.open("w") as output, ThreadPoolExecutor(1) as thread:  # the test blocks its own event loop
        bot = subprocess.Popen(command, env=environment(old_release), stdin=subprocess.PIPE, stdout=output)
        fix = thread.submit(asyncio.run, flow.trade_over_fix())
        try:
            flow.wait_for_trades()
            yield flow
            bot.communicate(timeout=DEADLINE_S)
        finally:
            flow.stopping.set()
            bot.kill()
            bot.wait()
            bot.stdin.close()
        fix.result()
    assert bot.returncode == 0
    for trader in flow.traders:
        assert trader.logons > 1, "its gateway was restarted"
        assert trader.duplicates + [error for error in trader.errors if not error.startswith("Logout")] == []


def start_ingestion(venue: RunningVenue, old_release: Path, comp_id: str, database_url: str | None) -> Deployment:
    """Give ACME another drop-copy session, and book it with the old release and its config."""
    session = ("session", "add", comp_id, "--participant", "ACME", "--purpose", "drop_copy")
    venue.output("admin", *session, "--set", "feed_heartbeat_s=1", stdin="demo\n", sources=old_release)
    directory = venue.config.with_name(comp_id)
    directory.mkdir()
    config = (old_release / "config/dropcopy.toml").read_text().replace("ACME-DC", comp_id)
    ingestion = Deployment(directory, f'{config}[reporting]\ndirectory = "copy"\n', database_url, venue.drop_copy_port)
    ingestion.sources = old_release
    ingestion.start()
    return ingestion


def check_books(ingestion: Deployment, exec_ids: list[str], fills: list[str], positions: list[str]) -> None:
    """Check that the reporting copy has each of these reports once, and that the books are these."""
    ingestion.wait_for(lambda: set(exec_ids) <= set(ingestion.copied("exec_id")))
    assert sorted(exec_id for exec_id in ingestion.copied("exec_id") if exec_id in exec_ids) == sorted(exec_ids)

    def read_positions() -> list[str]:
        return [f"{row['symbol']} {row['quantity']} {row['realized_pnl']}" for row in ingestion.positions()]

    ingestion.wait_for(read_positions, positions)
    assert [f"{row['symbol']} {row['quantity']}" for row in ingestion.fills()] == fills
    ingestion.wait_for(ingestion.http_statuses, [200, 200])
    assert ingestion.stop("run", signal.SIGTERM) == 0
