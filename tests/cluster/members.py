"""Stock QuickFIX initiators with failover addresses, and the orders that they send."""

import asyncio
import random
import re
from collections.abc import Sequence
from pathlib import Path

from tests.kit.cluster import until_clear
from tests.kit.members import REPORTS, ReportBody, body_of
from tests.kit.stock_quickfix import StockClient

SYMBOLS = ("ALFA", "GAMA")
"""One instrument of each symbol partition."""
ORDER_INTERVAL_S = 0.02
_FIELD = re.compile(rb"(\d+)=((?:(?<=\x01627=)1\x01628=.*?\x01630=\d+\x01)|[^\x01]*(?=\x01))")
"""Matches a field. The value of NoHops(627) includes its entry, as in the gateway's parser."""


def parse_fields(message: bytes) -> dict[bytes, bytes]:
    """Return the fields of a message by tag."""
    return dict(_FIELD.findall(message))


class FailoverClient(StockClient):
    """An initiator that keeps its sequence numbers and tries the first and the last of `addresses` in turn.

    It records every report.
    """

    def __init__(self, scratch: Path, comp_id: str, addresses: Sequence[tuple[str, int]], heart_bt_int: int) -> None:
        (host, port), *_, (other_host, other_port) = addresses
        extra = {
            "SocketConnectHost": host,
            "SocketConnectHost1": other_host,
            "SocketConnectPort1": other_port,
            "HeartBtInt": heart_bt_int,
            "LogonTimeout": 5,
            "FileLogPath": scratch / "quickfix",
        }
        super().__init__(scratch, port, comp_id, reset="N", stored=True, extra=extra)
        self.comp_id = comp_id
        self.received: list[ReportBody] = []
        self.last_accepted = dict.fromkeys(SYMBOLS, 0)
        """By symbol: the highest ClOrdID that has been acknowledged."""
        self.disconnect_cancels = 0
        self._message_log = scratch / "quickfix" / f"FIX.4.4-{comp_id}-ORDINAL.messages.current.log"

    def collect_reports(self) -> None:
        """Record the reports that QuickFIX has delivered since the last call."""
        while not self.reports.empty():
            fields = parse_fields(self.reports.get().encode())
            if fields[b"35"] in REPORTS:
                self.received.append(body_of(fields))
            if fields.get(b"150") == b"0":
                symbol = fields[b"55"].decode()
                self.last_accepted[symbol] = max(self.last_accepted[symbol], int(fields[b"11"]))
            self.disconnect_cancels += fields.get(b"58", b"").startswith(b"CANCEL_ON_DISCONNECT")

    def read_venue_messages(self) -> list[dict[bytes, bytes]]:
        """Return every message that arrived on any connection, including those that QuickFIX discarded."""
        lines = self._message_log.read_bytes().splitlines()
        return [parse_fields(line.partition(b" : ")[2]) for line in lines if b"\x0149=ORDINAL\x01" in line]


class OrderFlow:
    """Sends orders that often cross, from the traders that are logged on. ClOrdIDs are increasing numbers."""

    def __init__(self, traders: Sequence[FailoverClient], drop_copies: Sequence[FailoverClient]) -> None:
        self.traders = traders
        self.clients = [*traders, *drop_copies]
        self.sent: dict[str, list[str]] = {trader.comp_id: [] for trader in traders}
        self.is_stopped = False
        self._last_id = 0
        self._rng = random.Random(0)

    async def run(self) -> None:
        """Trade until `is_stopped`."""
        while not self.is_stopped:
            for trader in self.traders:
                if trader.is_logged_on:
                    await asyncio.to_thread(self._send_order, trader)  # QuickFIX blocks while it resends
            await asyncio.sleep(ORDER_INTERVAL_S)

    def _send_order(self, trader: FailoverClient) -> None:
        rng = self._rng
        self._last_id += 1
        self.sent[trader.comp_id].append(cl_ord_id := str(self._last_id))
        terms = {54: rng.choice("12"), 38: str(rng.randint(1, 20)), 44: f"10.0{rng.randrange(10)}"}
        trader.send("D", {11: cl_ord_id, 55: rng.choice(SYMBOLS), 40: "2", 59: "0", **terms})

    async def wait_until_trading(self, clients: Sequence[FailoverClient]) -> None:
        """Wait until each client has, for every symbol, the acknowledgement of an order sent after this call."""
        last_id = self._last_id

        async def find_waiting() -> list[str]:
            for client in self.clients:
                client.collect_reports()
            return [f"{each.comp_id} is not trading" for each in clients if min(each.last_accepted.values()) <= last_id]

        await until_clear(find_waiting)
