"""A running sandbox, and a FIX client that shows its reports like a row of an order state matrix."""

import re
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from gateway.fix.dictionary.tags import BY_BEGIN_STRING
from ordinal.client.sandbox import call_sandbox
from ordinal.testing import TemporaryVenue
from tests.kit.dictionaries import stock_dictionaries, validate_frame
from tests.kit.fix_client import FixClient, utc_now, values
from tests.kit.program import ORDINAL
from tests.kit.servers import check_server_allowed

MATRIX_TAGS = (11, 41, 150, 39, 38, 14, 151, 32)
"""ClOrdID, OrigClOrdID, ExecType, OrdStatus, OrderQty, CumQty, LeavesQty and LastQty."""
VERSIONS = ("FIX.4.2", "FIX.4.4", "FIXT.1.1")


def validate_reports(client: FixClient, version: str) -> None:
    """Validate all messages after the Logon against the stock dictionaries."""
    for frame in client.received.split(b"8=FIX")[2:]:
        validate_frame(b"8=FIX" + frame, *stock_dictionaries(BY_BEGIN_STRING[version]))


def rows(frames: list[str], *tags: int) -> list[str]:
    """Return the values of some tags in each frame, with `-` for an absent one."""
    return [" ".join((values([f"|{frame}"], tag) or ["-"])[0] for tag in tags or MATRIX_TAGS) for frame in frames]


class Trader:
    """Buys one symbol."""

    def __init__(self, fix: FixClient, symbol: str = "XYZ") -> None:
        self.fix = fix
        self.symbol = symbol

    async def send(self, msg_type: str, body: str, header: str = "") -> None:
        await self.fix.send(self.fix.frame(msg_type, f"{header}{body}|55={self.symbol}|54=1|"))

    async def say(self, text: str) -> None:
        """Send a message as it is, given from `35=` on. `NOW` stands for the time."""
        msg_type, _, body = text.removeprefix("35=").replace("=NOW", f"={utc_now()}").partition("|")
        await self.fix.send(self.fix.frame(msg_type, f"{body}|"))

    async def order(self, cl_ord_id: str = "X", terms: str = "38=10000|40=2|44=50") -> None:
        await self.send("D", f"11={cl_ord_id}|60={utc_now()}|{terms}")

    async def cancel(self, cl_ord_id: str = "Y", original: str = "X") -> None:
        await self.send("F", f"11={cl_ord_id}|41={original}|60={utc_now()}")

    async def replace(self, cl_ord_id: str, original: str, quantity: int, price: str = "50") -> None:
        await self.send("G", f"11={cl_ord_id}|41={original}|60={utc_now()}|38={quantity}|40=2|44={price}")

    async def read(self, count: int, *tags: int) -> list[str]:
        return rows(await self.fix.frames(count), *tags)

    async def status(self, cl_ord_id: str = "X") -> str:
        await self.send("H", f"11={cl_ord_id}")
        return (await self.read(1))[0]


class RunningSandbox:
    """Unlike the pytest fixture, it has the defaults of the command."""

    def __init__(self, venue: TemporaryVenue) -> None:
        check_server_allowed("a sandbox")
        self.venue = venue

    def call(self, method: str, path: str, body: object = None, **query: object) -> Any:
        return call_sandbox(self.venue.url, method, path, body, **query)

    def set_rules(self, text: str) -> None:
        self.call("PUT", "/rules", text.encode())

    def step(self, do: str, order: str = "X", **keys: object) -> Any:
        return self.call("POST", f"/orders/{order}/{do}", keys)

    async def log_on(
        self,
        comp_id: str = "OMS",
        purpose: str = "order_entry",
        version: str = "FIX.4.4",
        target: str = "BROKER",
        more: str = "",
        number: int = 1,
    ) -> FixClient:
        client = await FixClient.connect(getattr(self.venue, f"{purpose}_port"), comp_id, number)
        client.begin_string, client.target = version, target
        await client.log_on(f"98=0|108=300|{more}{'1137=9|' * (version == 'FIXT.1.1')}")
        assert (await client.frames(1))[0].startswith("35=A|")
        return client

    async def start(self, rules: str = "", symbol: str = "XYZ", version: str = "FIX.4.4") -> Trader:
        """Replace the rules, unless they are empty, and log on."""
        if rules:
            self.set_rules(rules)
        return Trader(await self.log_on(version=version), symbol)

    def audit(self) -> None:
        assert "no difference" in self.venue.run_command("audit", "--jobs", "1")


@contextmanager
def run_sandbox(
    *options: str, program: Sequence[str | Path] = (ORDINAL,)
) -> Iterator[tuple[RunningSandbox, subprocess.Popen[str]]]:
    command = [*program, "sandbox", "--port-base", "0", *options]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as process:
        try:
            assert process.stdout is not None
            url = next(filter(None, (re.search(r"(http://\S+)/health/ready", line) for line in process.stdout)))[1]
            ports = {f"{name}_port": port for name, port in call_sandbox(url, "GET", "")["ports"].items()}
            yield RunningSandbox(SimpleNamespace(url=url, **ports)), process  # type: ignore[arg-type]
        finally:
            process.kill()


def rule(steps: str, message: str = "order", more: str = "") -> str:
    """Return a rule in TOML."""
    return f'[[rule]]\nmessage = "{message}"\n{more}\nsteps = [{steps}]\n'
