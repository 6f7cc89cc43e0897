"""Orders through each node's member API during a fault. They are CRUX's, which takes no part in the order flow."""

from collections.abc import Iterable

from ordinal import AsyncClient, RejectError
from ordinal.client.admin import connect_admin
from tests.kit.cluster import RECOVERY_S, Node, until_clear


async def add_member_token(node: Node) -> str:
    """Create a token for CRUX, and return its secret."""
    async with connect_admin(node.url("http"), "demo") as admin:
        return (await admin.add_member_tokens(["CRUX"])).secrets["CRUX"]


async def check_member_api(nodes: Iterable[Node], token: str) -> None:
    """Enter an order that cannot trade on each node. Its session stays on a gateway, which the next fault may hit."""
    for node in nodes:
        async with AsyncClient(node.url("http"), token, timeout_s=RECOVERY_S) as client:

            async def find_obstacle(client: AsyncClient = client) -> str:
                try:
                    order = await client.buy("BETA", 1, "1.00", time_in_force="ioc")
                except RejectError as error:  # GATE_CLOSED, for a moment after an election
                    return error.code
                assert (order.status, order.filled_quantity) == ("canceled", 0)
                return ""

            await until_clear(find_obstacle)
