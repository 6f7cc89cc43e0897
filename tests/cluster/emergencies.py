"""Operator commands during a fault. They concern only CRUX-1 and MAKER1, which take no part in the order flow."""

import asyncio
import secrets
import subprocess
from collections.abc import Sequence
from functools import partial

from ordinal.client.admin import connect_admin
from tests.cluster.stale_connection import LOGON, log_on
from tests.kit.cluster import RECOVERY_S, Cluster, Node
from tests.kit.fix_client import FixClient, values
from tests.kit.program import ORDINAL

KILLED_SESSION = "CRUX-1"
_KILLED = f"kill switch of session {KILLED_SESSION} active, canceled orders: 1"


class Operator:
    """Runs each command once: while the nodes in `trading` trade, none may fail."""

    def __init__(self, cluster: Cluster, trading: Sequence[Node]) -> None:
        self._cluster = cluster
        self._trading = trading

    async def check_kill_switches(self, only_http: bool = False) -> None:
        """Kill a session on each node, by HTTP and by command, and by command from a machine that is no node."""
        member = await self._log_on()
        kills = [partial(_set_kill_switch, node, True) for node in self._trading]
        hosts = () if only_http else (*self._trading, None)
        kills += [partial(self._run, node, "admin", "kill", "session", KILLED_SESSION) for node in hosts]
        for kill in kills:
            await _rest_order(member)
            assert (await kill()).startswith(_KILLED)
            await member.until("|58=KILL_SWITCH")
            await _set_kill_switch(self._trading[0], False)
        await member.log_off()

    async def check_other_commands(self, node: Node | None) -> None:
        """Run the other urgent commands on a node, or on a machine that is no node."""
        run, member, token = partial(self._run, node), await self._log_on(), f"desk-{secrets.token_hex(4)}"
        order_id = await _rest_order(member)
        assert (await run("admin", "cancel", order_id)).startswith(f"{order_id} canceled")
        await member.until("|150=4|")
        assert (await run("admin", "instrument", "halt", "DLTA")).startswith("DLTA halted")
        await run("admin", "session", "disable", KILLED_SESSION)
        assert "SESSION_DISABLED" in (await member.until_closed())[-1]
        await run("ledger", "freeze", "MAKER1")
        await run("ledger", "unfreeze", "MAKER1")
        async with connect_admin(self._trading[0].url("http"), "demo") as admin:
            await admin.resume("DLTA")
            await admin.control_session(KILLED_SESSION, "enable")
        await run("admin", "token", "add", token, "--role", "viewer")
        assert (await run("admin", "token", "revoke", token)).startswith(f"token {token} revoked")

    async def _log_on(self) -> FixClient:
        node = next(node for node in self._trading if "order_entry" in node.ports)
        return await log_on(node, KILLED_SESSION, 1, f"{LOGON}141=Y|")

    async def _run(self, node: Node | None, group: str, *arguments: str) -> str:
        command = [ORDINAL, group, str(self._cluster.config), *arguments]
        if node is not None:
            command = node.host.wrap_command(*command, "--data", str(node.data))
        process = await asyncio.create_subprocess_exec(*command, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        output, errors = await asyncio.wait_for(process.communicate(), RECOVERY_S)
        assert process.returncode == 0, f"{' '.join(arguments)} on {node and node.name}: {errors.decode()}"
        return output.decode()


async def _rest_order(member: FixClient) -> str:
    """Enter an order that cannot trade, and return its OrderID."""
    cl_ord_id = secrets.token_hex(8)
    await member.order(cl_ord_id, "buy 1 BETA 1.00")
    report = (await member.until(f"|11={cl_ord_id}|"))[-1:]
    assert values(report, 150) == ["0"], report
    return values(report, 37)[0]


async def _set_kill_switch(node: Node, active: bool) -> str:
    """Use a token and an idempotency key, as the console does."""
    async with connect_admin(node.url("http"), "demo") as admin:
        return (await admin.with_key(secrets.token_hex(8)).set_kill_switch("session", KILLED_SESSION, active)).message
