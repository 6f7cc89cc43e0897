"""Records the directory of `ordinal sandbox --data`, with a FIX client, a bot, a quote and a certificate authority."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from ordinal import Client
from ordinal.client.sandbox import call_sandbox
from tests.golden.releases.samples import in_the_past, write_notes
from tests.kit import fix_client
from tests.kit.fix_client import values
from tests.kit.joining import format_url
from tests.kit.program import ORDINAL
from tests.kit.running_venue import RunningVenue
from tests.kit.waiting import wait_until

FUTURE = "55=ES|167=FUT|200=203003|"
"""A contract, for which the sandbox has to remember a symbol of its own."""
_RULES = """\
[[rule]]
symbol = "ES"
steps = ["accept", { do = "fill", quantity = 4, tags = { 30 = "XCME" } }]

[[rule]]
steps = ["accept", "fill"]
"""


@contextmanager
def running_sandbox(sample: Path, scratch: Path, *options: str) -> Iterator[RunningVenue]:
    """Run `ordinal sandbox --rules FILE`, where a venue has `ordinal run CONFIG`."""
    start = {"program": (ORDINAL, "sandbox"), "subcommand": "--rules", "log": scratch / "sandbox.log"}
    with RunningVenue(sample / "sandbox", sample / "rules.toml", None, *options, **start) as sandbox:
        sandbox.wait_for_banner()
        yield sandbox


async def _enter_order(sandbox: RunningVenue) -> dict[str, object]:
    oms = await sandbox.logged_on("OMS", heart_bt_int=300)
    await oms.send(oms.frame("D", f"11=FUTURE|{FUTURE}54=1|60={fix_client.utc_now()}|38=10|40=2|44=5000.25|59=1|"))
    reports = await oms.until("|150=F|")
    await oms.log_off(acknowledges=True)
    return {"order_id": values(reports, 37)[0], "next_out": oms.number, "next_in": oms.last_received() + 1}


def record_sandbox(sample: Path, scratch: Path) -> None:
    (sample / "rules.toml").write_text(_RULES)
    with in_the_past(scratch):
        with running_sandbox(sample, scratch) as sandbox, Client(url := format_url(sandbox), "MYBOT") as bot:
            write_notes(sample, asyncio.run(_enter_order(sandbox)))
            call_sandbox(url, "PUT", "/quotes/EUR%2FUSD", {"bid": "1.083", "ask": "1.084"})
            call_sandbox(url, "POST", "/participants/MYBOT/deposits", {"asset": "USD", "amount": "10000"})
            bot.buy("EUR/USD", 1000)
            wait_until(lambda: bot.list_fills(limit=None))
        with running_sandbox(sample, scratch, "--tls"):
            pass  # it creates the certificate authority
