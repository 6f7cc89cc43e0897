"""A member that keeps its connection to a faulty node open while it logs on to the same session at another node."""

import asyncio
from contextlib import suppress

from tests.kit.cluster import RECOVERY_S, Node
from tests.kit.fix_client import FixClient, numbers, utc_now, values

SESSION = "CRUX-2"
STALE_ORDER = "STALE"
"""The ClOrdID prefix of the orders that are sent to the old owner. None may be sequenced."""
LOGON = "98=0|108=300|554=demo|"


class StaleConnection:
    """Checks that a session has one owner at a time. A stock client would close its first connection."""

    def __init__(self, old: FixClient, label: int) -> None:
        self._old = old
        self._label = label

    @classmethod
    async def open(cls, node: Node, label: int) -> StaleConnection:
        """Log on at the node that is about to fail. `label` makes the ClOrdIDs unique."""
        return cls(await log_on(node, SESSION, 1, f"{LOGON}141=Y|"), label)

    async def take_over(self, node: Node, is_isolated: bool) -> None:
        """Log on at a healthy node, and enter an order whose report the old owner will also read.

        An old owner that `is_isolated` gets an order first. One that still reaches the others could sequence it.
        """
        number = self._old.number + 1
        if is_isolated:
            await self._old.order(f"{STALE_ORDER}-{self._label}-before", "buy 1 BETA 1.00")
        new = self._new = await log_on(node, SESSION, number, LOGON)
        frames = await new.until("35=2|")  # the venue lacks the message before the Logon
        self._first_new_seq_num = numbers(frames)[0]
        next_number, new.number = new.number, int(values(frames, 7)[0])
        await new.send(new.frame("4", f"43=Y|122={utc_now()}|123=Y|36={next_number}|"))
        new.number = next_number
        await new.order(f"NEW-{self._label}", "buy 1 BETA 1.00")
        await new.until(f"=NEW-{self._label}|")
        with suppress(OSError):  # a gateway in the minority may have given up already
            await self._old.order(f"{STALE_ORDER}-{self._label}-after", "buy 1 BETA 1.00")

    async def check_fenced(self) -> None:
        """After the fault, check that the old owner disconnects, and that the new owner keeps the session."""
        frames = await self._old.until_closed()
        assert [number for number in numbers(frames) if number >= self._first_new_seq_num] == [], frames
        assert [frame for frame in frames if STALE_ORDER in frame] == []
        await self._new.heartbeat("still-owned")
        await self._new.log_off()


async def log_on(node: Node, session: str, number: int, body: str) -> FixClient:
    """Retry until the gateway answers. Without a reset, each attempt uses a new MsgSeqNum, as an engine would."""
    async with asyncio.timeout(RECOVERY_S):
        while True:
            client = await FixClient.connect(node.ports["order_entry"], session, number, None, "", node.host.address)
            await client.log_on(body)
            with suppress(ConnectionResetError):
                if reply := await client.first_frame():
                    assert reply.startswith("35=A|"), reply
                    return client
            client.close()
            number += "141=Y" not in body
            await asyncio.sleep(0.2)
