"""A sandbox of each release continues with its sessions, orders, quotes and deposits, and its certificate authority."""

import socket
import ssl
from pathlib import Path

import pytest

from ordinal import Client
from ordinal.client.sandbox import call_sandbox
from tests.golden.releases.recorder import unpack
from tests.golden.releases.samples import list_samples, read_notes
from tests.golden.releases.sandbox_sample import running_sandbox
from tests.kit.fix_client import FixClient, numbers, values
from tests.kit.joining import format_url
from tests.kit.waiting import DEADLINE_S, wait_for

pytestmark = [pytest.mark.long, pytest.mark.parametrize("name", list_samples("sandbox"))]


def select_fields(report: str, *tags: int) -> list[str]:
    return [value for tag in tags for value in values([report], tag)]


async def test_a_client_and_a_bot_continue(name: str, tmp_path: Path) -> None:
    sample = unpack(name, tmp_path)
    notes = read_notes(sample)
    with running_sandbox(sample, tmp_path) as sandbox, Client(url := format_url(sandbox), "MYBOT") as bot:
        oms = await FixClient.connect(sandbox.order_entry_port, "OMS", notes["next_out"])
        await oms.log_on()
        assert numbers(await oms.until("35=A|")) == [notes["next_in"]]
        await oms.send(oms.frame("2", "7=2|16=3|"))
        *_, resent = await oms.until("|150=F|")
        assert select_fields(resent, 43, 11, 55, 200, 32, 31, 30) == [
            "Y",
            "FUTURE",
            "ES",
            "203003",
            "4",
            "5000.25",
            "XCME",
        ]

        call_sandbox(url, "POST", "/orders/FUTURE/fill", {})
        *_, fill = await oms.until("|39=2|")
        assert select_fields(fill, 37, 55, 200, 32, 14) == [notes["order_id"], "ES", "203003", "6", "10"]
        fills = call_sandbox(url, "GET", "/fills")["fills"]
        assert sorted((it["symbol"], it["quantity"], it["price"]) for it in fills) == [
            ("ES", "4", "5000.25"),
            ("ES", "6", "5000.25"),
            ("EUR/USD", "1000", "1.084"),
        ]

        quotes = call_sandbox(url, "GET", "/quotes")["quotes"]
        assert [(it["symbol"], it["bid"], it["ask"]) for it in quotes] == [("EUR/USD", "1.083", "1.084")]
        bot.sell("EUR/USD", 400)
        wait_for(
            lambda: {asset: str(it.total) for asset, it in bot.get_balances().items()}, {"EUR": "600", "USD": "9349.2"}
        )


def test_a_client_still_trusts_its_certificate(name: str, tmp_path: Path) -> None:
    sample = unpack(name, tmp_path)
    context = ssl.create_default_context(cadata=(sample / "sandbox/authority.pem").read_text())
    with (
        running_sandbox(sample, tmp_path, "--tls") as sandbox,
        socket.create_connection((sandbox.host, sandbox.order_entry_port), DEADLINE_S) as plain,
        context.wrap_socket(plain, server_hostname="localhost") as connection,
    ):
        assert ("DNS", "localhost") in connection.getpeercert()["subjectAltName"]
