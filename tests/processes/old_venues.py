"""The config of an earlier release's venue, and the orders that members leave in it."""

from pathlib import Path

from tests.kit.configs import CLEARING_DEMO, DISTANT_DAY_END, remove_accept_clock, replace_once
from tests.kit.fix_client import FixClient

CONTRACT = """
[[instrument]]
symbol = "RAIN"
partition = "sym-2"
tick = "0.01"
lot = "1"
largest_order = 100
cash_settled = true
"""


def write_config(old_release: Path, directory: Path, shipped: Path = CLEARING_DEMO, append: str = "") -> Path:
    """Write a real venue's config of the old release with fees, which the upgrade leaves as it is."""
    text = replace_once(
        remove_accept_clock((old_release / "config" / shipped.name).read_text()),
        DISTANT_DAY_END,
        *((f'symbol = "{it}"\n', f'symbol = "{it}"\ntaker_fee = "1"\n') for it in ("ALFA", "BETA")),
    )
    credentials = shipped.with_suffix(".credentials.toml").name
    (directory / credentials).write_text((old_release / "config" / credentials).read_text())
    (directory / "venue.toml").write_text(text + append)
    return directory / "venue.toml"


async def rest(client: FixClient, cl_ord_id: str, terms: str) -> str:
    """Send an order, and return its first report."""
    await client.order(cl_ord_id, terms)
    return (await client.until(f"|11={cl_ord_id}|"))[-1]


async def fill(client: FixClient, cl_ord_id: str, terms: str) -> None:
    """Send an order that fills at once."""
    assert "|150=0|" in await rest(client, cl_ord_id, terms)
    await client.until("|39=2|")
