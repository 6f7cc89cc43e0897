"""Each path of README.md and docs/tour.md, followed with the page's own commands. None needs a browser."""

import asyncio
import csv
import re
import shutil
import socket
import tomllib
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from ordinal import Client
from tests.kit.fix_client import FixClient, framed, utc_now, values
from tests.kit.guide import Guide, Terminal
from tests.kit.ports import HOST, HTTP_OFFSET, ORDER_ENTRY_OFFSET, PORT_OFFSETS, free_port_base
from tests.kit.running_venue import call, http, wait_until_healthy
from tests.kit.waiting import DEADLINE_S, wait_until


@contextmanager
def _serve_beside_demo(terminal: Terminal, commands: str) -> Iterator[tuple[int, str]]:
    """Keep the last of the commands running, on free ports. Yield its port base and its greeting."""
    *preparation, command = commands.splitlines()
    terminal.run("\n".join(preparation))
    base = free_port_base(PORT_OFFSETS)
    with terminal.keep_running(re.sub(r"(?<=--port-base )\d+", str(base), command)) as greeting:
        yield base, greeting


def _enter_order(terminal: Terminal, port_base: int, order: str, session: str, password: str) -> str:
    address = f"{HOST}:{port_base + ORDER_ENTRY_OFFSET}"
    return terminal.run(f"echo '{order}' | ordinal client {address} --session {session} --password={password}")


def wait_for_offer(terminal: Terminal) -> None:
    """Wait until the bots sell GAMA. A reader is slower than they are."""
    with Client(terminal.move_ports("http://127.0.0.1:9080")) as public:
        wait_until(lambda: public.get_book("GAMA").asks)


def trade_and_read_drop_copy(guide: Guide, terminal: Terminal) -> None:
    """Each command runs twice: it must work again, without a stored sequence number."""
    [buy], [read] = guide.take("Trade over FIX"), guide.take("Read a drop copy")
    for _ in range(2):
        wait_for_offer(terminal)
        fills = terminal.run(buy)
        assert re.fullmatch(r"(fill: buy \d+ GAMA at 18\d\.\d\d, ExecID sym-2-\d+-\d+\n)+", fills)
        with terminal.keep_running(read, ready=fills) as output:
            assert output.startswith("logged on; Ctrl-C logs out\n")
    refused = terminal.run(f"! {buy.strip().replace(' buy ', ' --password wrong buy ')} 2>&1")
    assert refused == "the Logon of CRUX-1 was refused: LOGON_REJECTED: credentials do not match\n"


def log_on_with_own_client(guide: Guide, terminal: Terminal) -> None:
    """The page's Logon works twice. On the drop-copy port, the demo's terminal says why it does not."""
    [logon] = guide.take("Trade over FIX", "text")
    body = re.sub(r"(?<=\|52=)[^|]+", utc_now(), logon[logon.index("35=A") : logon.rindex("10=")])

    def log_on(port: str) -> bytes:
        with socket.create_connection((HOST, int(terminal.move_ports(port))), DEADLINE_S) as connection:
            connection.sendall(framed(body))
            reply = connection.recv(4096)
            connection.shutdown(socket.SHUT_WR)
            while connection.recv(4096):
                pass
            return reply

    assert [b"\x0135=A\x01" in log_on("9001") for _ in range(2)] == [True, True]
    assert log_on("9002") == b""
    remedy = terminal.move_ports("(use the order_entry port, 9001)")
    wait_until(lambda: remedy in (terminal.directory / "stderr.log").read_text())


def book_drop_copy(guide: Guide, terminal: Terminal) -> None:
    """ACME first trades through the member API, as the console does. ALFA has no bots, so it has no other trade."""
    [run, list_fills], [shown] = guide.take("Book a drop copy"), guide.take("Book a drop copy", "text")
    _enter_order(terminal, terminal.port_base, "sell ALFA 40 @ 10.50", "BOLT-1", "demo")
    with Client(terminal.move_ports("http://127.0.0.1:9080"), "acme") as acme:
        acme.list_orders()
        assert acme.buy("ALFA", 40, "10.50").status == "filled"
    config = terminal.directory / "config" / "dropcopy.toml"
    terminal.save("config/dropcopy.toml", config.read_text().replace(":9180", f":{free_port_base(PORT_OFFSETS) + 80}"))
    with terminal.keep_running(run, ready=""):
        terminal.run("until ordinal dropcopy status config/dropcopy.toml; do sleep 1; done")
    columns, *fills = map(str.split, terminal.run(list_fills).splitlines())
    assert columns == shown.splitlines()[0].split()
    assert [fill[2:] for fill in fills if "ALFA" in fill] == [["ACME", "ALFA", "buy", "40", "10.5", "0"]]
    warnings = [line for line in (terminal.directory / "stderr.log").read_text().splitlines() if "WARNING" in line]
    # On a busy machine, the first heartbeat can come after the grace period of the start.
    assert [line for line in warnings if "waiting for a feed heartbeat" not in line] == []


def scrape_demo(guide: Guide, terminal: Terminal) -> None:
    if not shutil.which("curl"):
        pytest.skip("the README uses curl")
    port = terminal.port_base + HTTP_OFFSET
    wait_until_healthy(port)
    # The example's Logout has left nothing unread, so a newcomer causes no alert.
    wait_until(lambda: 'ordinal_session_drop_copy_unread_seconds{session="CRUX-DC"} 0.0\n' in http(port, "/metrics")[1])
    status, *lines = terminal.run(*guide.take("Scrape health and metrics")).splitlines()
    series = dict(line.split() for line in lines)
    assert status == "HTTP/1.1 200 OK"
    assert series['ordinal_health{status="failed"}'] == "0.0"
    assert 'ordinal_trades_total{partition="sym-2",symbol="GAMA"}' in series
    assert "ordinal_drop_copy_unread_seconds" in series


def try_fix_client(guide: Guide, terminal: Terminal) -> None:
    with _serve_beside_demo(terminal, *guide.take("Test a FIX client")) as (base, greeting):
        assert "FIX order entry" in greeting
        with ThreadPoolExecutor(1) as thread:  # the caller may have an event loop
            reports = thread.submit(asyncio.run, _buy_anything(base + ORDER_ENTRY_OFFSET)).result()
        assert (values(reports, 39), values(reports, 32), values(reports, 31)) == (["0", "2"], ["5"], ["7"])


async def _buy_anything(port: int) -> list[str]:
    client = await FixClient.connect(port, "MY-OMS")
    client.target = "MY-BROKER"
    await client.log_on("98=0|108=30|554=any password|")
    await client.frames(1)
    await client.order("FIRST", "buy 5 ANYTHING 7")
    return [*await client.frames(2), *await client.log_off()]


def run_class(guide: Guide, terminal: Terminal) -> None:
    [command] = guide.take("Run a class")
    with _serve_beside_demo(terminal, f"{command.strip()} --host {HOST}") as (base, greeting):
        url = f"http://{HOST}:{base + HTTP_OFFSET}"
        teacher, code = re.findall(r"#token=(\S+)", greeting)[0], re.findall(r"join code: (\S+)", greeting)[0]
        with Client.join(url, code, "Ada") as ada:
            assert call(f"{url}/api/v1/game/start", teacher, {"round": 1})[0] == 200
            wait_until(lambda: ada.buy("BEANS-1", 1, 99, time_in_force="ioc").status == "filled")
        assert call(f"{url}/api/v1/game/end", teacher, {"round": 1})[0] == 200
        request = urllib.request.Request(f"{url}/api/v1/game/results.csv", None, {"Authorization": f"Bearer {teacher}"})
        with urllib.request.urlopen(request, timeout=DEADLINE_S) as response:
            grades = csv.DictReader(response.read().decode("utf-8-sig").splitlines())
        assert [(row["name"], row["volume"]) for row in grades] == [("Ada", "1")]


def write_bot(guide: Guide, terminal: Terminal) -> None:
    wait_for_offer(terminal)
    [bot] = guide.take("Write a bot", "python")
    assert terminal.run(f"python - <<'END'\n{bot}END").startswith("filled 18")


def run_venue(guide: Guide, terminal: Terminal) -> None:
    with _serve_beside_demo(terminal, *guide.take("Run a venue")) as (base, greeting):
        assert "venue is open" in greeting
        passwords = tomllib.loads((terminal.directory / "my-venue" / "passwords.toml").read_text())["passwords"]
        assert "accepted: " in _enter_order(terminal, base, "sell BTC/USD 0.1 @ 60000", "ACME-1", passwords["ACME-1"])
        assert "traded: " in _enter_order(terminal, base, "buy BTC/USD 0.1 @ 60000", "BOLT-1", passwords["BOLT-1"])


def audit_demo(guide: Guide, terminal: Terminal) -> None:
    assert "no difference" in terminal.run(*guide.take("Why trust it"))


README_PATHS = (trade_and_read_drop_copy, log_on_with_own_client, scrape_demo, audit_demo)
"""In the page's order. Each needs a terminal in whose directory the demo runs."""
TOUR_PATHS = (book_drop_copy, try_fix_client, run_class, write_bot, run_venue)
"""The same for docs/tour.md."""
