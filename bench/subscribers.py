"""Market data subscribers in a subprocess. They parse nothing until a round has ended, so they use little CPU."""

import asyncio
import calendar
import json
import re
import sys
import time
from collections import Counter
from collections.abc import Iterator
from datetime import datetime

import aiohttp
import msgspec
import uvloop

from bench.counting_session import connect
from tests.kit.load.client import TEST_REQUEST_ID, LoadError, LoadSession
from tests.kit.load.order_program import SYMBOLS

DEPTH = 10
BID, OFFER, TRADE = b"0", b"1", b"2"
_MESSAGE = re.compile(rb"\x0135=(.)(\x01.*?\x01)10=\d{3}\x01", re.DOTALL)
_SYMBOL = re.compile(rb"\x0155=([^\x01]+)")
_LEVEL = re.compile(rb"\x01269=([01])\x01(?:55=[^\x01]+\x01)?270=([^\x01]+)(?:\x01271=(\d+).*?\x01346=(\d+))?")
_TRADE_TIME = re.compile(rb"\x01269=2\x01.*?\x01272=(\d{8})\x01273=([\d:]{8})(\.\d+)")
_QUIET_S = 0.3

Levels = tuple[tuple[str, str, int], ...]
"""Price, quantity and orders of each level, best first."""
Books = tuple[tuple[Levels, Levels], ...]
"""Bids and asks, in the order of SYMBOLS."""


class RoundReport(msgspec.Struct):
    """The subscribers' distinct books with their counts, and the delay of each trade by protocol."""

    books: list[tuple[Books, int]]
    delays_ns: dict[str, list[int]]


class Subscriber(LoadSession):
    """Stores messages with their arrival time on the wall clock, which the venue's timestamps use too."""

    def __init__(self, comp_id: str) -> None:
        super().__init__(comp_id)
        self._levels = {(symbol.encode(), side): {} for symbol in SYMBOLS for side in (BID, OFFER)}

    def subscribe(self, *entry_types: bytes) -> None:
        """Request incremental updates of every symbol."""
        types = "".join(f"269={each.decode()}\x01" for each in entry_types)
        symbols = "".join(f"55={symbol}\x01" for symbol in SYMBOLS)
        head = f"262=B\x01263=1\x01264={DEPTH}\x01265=1\x01"
        self._write_administrative("V", f"{head}267={len(entry_types)}\x01{types}146={len(SYMBOLS)}\x01{symbols}")

    def send_heartbeat(self) -> None:
        """Send a Heartbeat(0) now."""
        self._write_administrative("0", "")

    def data_received(self, data: bytes) -> None:
        """See LoadSession."""
        data = self._complete_messages(data)
        if not self.logged_on.done():
            self._handle_administrative(data)
            return
        self.arrivals.append((time.time_ns(), data))
        if b"\x01112=" in data:
            self._write_administrative("0", f"112={TEST_REQUEST_ID.findall(data)[-1].decode()}\x01")

    def read_messages(self) -> Iterator[tuple[int, bytes]]:
        """Yield the arrival time and body of each stored W and X. Raise LoadError for a reject or a News(B)."""
        arrivals, self.arrivals = self.arrivals, []
        for arrival_ns, data in arrivals:
            for msg_type, body in _MESSAGE.findall(data):
                if msg_type in b"WX":
                    yield arrival_ns, body
                elif msg_type not in b"01":
                    raise LoadError(f"{self.comp_id}: unexpected MsgType {msg_type.decode()}: {body!r}")

    def apply_messages(self) -> None:
        """Update the books. Raise LoadError if a message leaves an invalid book."""
        for _, body in self.read_messages():
            symbol = _SYMBOL.search(body)[1]
            for side, price, quantity, orders in _LEVEL.findall(body):
                if quantity:
                    self._levels[symbol, side][float(price)] = (price.decode(), quantity.decode(), int(orders))
                else:
                    del self._levels[symbol, side][float(price)]
            bids, asks = self._levels[symbol, BID], self._levels[symbol, OFFER]
            if max(len(bids), len(asks)) > DEPTH or (bids and asks and max(bids) >= min(asks)):
                raise LoadError(f"{self.comp_id}: the book of {symbol.decode()} is crossed or too deep")

    @property
    def books(self) -> Books:
        """The books after the messages applied so far."""
        sides = [
            tuple(levels[price] for price in sorted(levels, reverse=side == BID))
            for (_, side), levels in self._levels.items()
        ]
        return tuple(zip(sides[::2], sides[1::2], strict=True))


def _measure_delays(probe: Subscriber) -> list[int]:
    """Return the time from the sequencing of each aggressive order to the arrival of its trade."""
    return [
        arrival_ns
        - int((calendar.timegm(time.strptime((date + clock).decode(), "%Y%m%d%H:%M:%S")) + float(part)) * 1e9)
        for arrival_ns, body in probe.read_messages()
        for date, clock, part in _TRADE_TIME.findall(body)
    ]


async def _follow_websocket(host: str, port: int, delays: list[int]) -> None:
    """Append the same delays for the WebSocket, until cancelled."""
    async with aiohttp.ClientSession() as http, http.ws_connect(f"http://{host}:{port}/api/v1/stream") as stream:
        for symbol in SYMBOLS:
            await stream.send_json({"type": "subscribe", "symbol": symbol, "depth": DEPTH})
        async for frame in stream:
            arrival_ns, message = time.time_ns(), json.loads(frame.data)
            if message["type"] == "update":
                times = (datetime.fromisoformat(trade["time"]).timestamp() for trade in message["trades"])
                delays += [arrival_ns - int(seconds * 1e9) for seconds in times]


async def _wait_until_quiet(sessions: list[Subscriber]) -> None:
    """Return once no session has received anything for _QUIET_S."""
    while True:
        before = [len(session.arrivals) for session in sessions]
        await asyncio.sleep(_QUIET_S)
        if before == [len(session.arrivals) for session in sessions]:
            return


async def _main(host: str, port: int, http_port: int, comp_ids: list[str]) -> None:
    """Subscribe the last session to trades and the others to books. Print a RoundReport for each line of input."""
    sessions, websocket_delays = [], []
    following = asyncio.create_task(_follow_websocket(host, http_port, websocket_delays))
    for comp_id in comp_ids:
        sessions.append(session := await connect(Subscriber(comp_id), host, port))
        await session.logged_on
        session.subscribe(*((TRADE,) if comp_id == comp_ids[-1] else (BID, OFFER)))
    *subscribers, probe = sessions
    while await asyncio.to_thread(sys.stdin.buffer.readline):
        await _wait_until_quiet(sessions)
        for session in sessions:
            if session.failure is not None:
                raise LoadError(session.failure)
            session.send_heartbeat()  # between rounds, so that no heartbeat is due during one
        for subscriber in subscribers:
            subscriber.apply_messages()
        books = Counter(subscriber.books for subscriber in subscribers)
        report = RoundReport(list(books.items()), {"FIX": _measure_delays(probe), "WebSocket": websocket_delays})
        print(msgspec.json.encode(report).decode(), flush=True)
        websocket_delays.clear()
    following.cancel()


if __name__ == "__main__":
    uvloop.run(_main(sys.argv[1], int(sys.argv[2]), int(sys.argv[3]), sys.argv[4:]))
