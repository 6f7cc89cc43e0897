"""A contract, and the orders that members leave in a venue before it is upgraded or moved."""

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


async def rest(client: FixClient, cl_ord_id: str, terms: str) -> str:
    """Send an order, and return its first report."""
    await client.order(cl_ord_id, terms)
    return (await client.until(f"|11={cl_ord_id}|"))[-1]


async def fill(client: FixClient, cl_ord_id: str, terms: str) -> None:
    """Send an order that fills at once."""
    assert "|150=0|" in await rest(client, cl_ord_id, terms)
    await client.until("|39=2|")
