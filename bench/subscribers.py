"""Market data subscribers in a subprocess. They parse nothing until a round has ended, so they use little CPU."""

import asyncio
import gc
import json
import random
import re
import sys
import time
from collections import Counter
from collections.abc import Iterator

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
_TRADE_ID = re.compile(rb"\x01278=([^\x01]+)")
_QUIET_S, _LATE_S = 0.3, 30
_MAX_SAMPLES = 100_000

Levels = tuple[tuple[str, str, int], ...]
"""Price, quantity and orders of each level, best first."""
Books = tuple[tuple[Levels, Levels], ...]
"""Bids and asks, in the order of SYMBOLS."""


class RoundReport(msgspec.Struct):
    """The subscribers' distinct books with their counts, and by protocol the lead of each fill over each subscriber."""

    books: list[tuple[Books, int]]
    leads_ns: dict[str, list[int]]


class Subscriber(LoadSession):
    """Stores messages with their arrival time on the monotonic clock, which all processes share."""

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
        self.arrivals.append((time.perf_counter_ns(), data))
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

    def count_trades(self) -> int:
        """Return the number of trades in the stored messages."""
        return sum(data.count(b"\x01278=") for _, data in self.arrivals)

    def apply_messages(self) -> dict[str, int]:
        """Update the books, and return each new trade's arrival time by ID. Raise LoadError for an invalid book."""
        trades: dict[str, int] = {}
        for arrival_ns, body in self.read_messages():
            if b"\x01279=" in body:  # a snapshot repeats the last trade
                trades |= {trade_id.decode(): arrival_ns for trade_id in _TRADE_ID.findall(body)}
            symbol = _SYMBOL.search(body)[1]
            for side, price, quantity, orders in _LEVEL.findall(body):
                if quantity:
                    self._levels[symbol, side][float(price)] = (price.decode(), quantity.decode(), int(orders))
                else:
                    del self._levels[symbol, side][float(price)]
            bids, asks = self._levels[symbol, BID], self._levels[symbol, OFFER]
            if max(len(bids), len(asks)) > DEPTH or (bids and asks and max(bids) >= min(asks)):
                raise LoadError(f"{self.comp_id}: the book of {symbol.decode()} is crossed or too deep")
        return trades

    @property
    def books(self) -> Books:
        """The books after the messages applied so far."""
        sides = [
            tuple(levels[price] for price in sorted(levels, reverse=side == BID))
            for (_, side), levels in self._levels.items()
        ]
        return tuple(zip(sides[::2], sides[1::2], strict=True))


def _measure_leads(fills: dict[str, int], trades: dict[str, int]) -> list[int]:
    """Return the time from each fill to its trade, given their arrival times. Raise LoadError if they do not match."""
    if fills.keys() != trades.keys():
        raise LoadError(f"members received {len(fills):,} trades, but a subscriber had {len(trades):,}")
    return [trades[trade_id] - fill_ns for trade_id, fill_ns in fills.items()]


async def _follow_websocket(host: str, port: int, arrivals: list[tuple[int, str]]) -> None:
    """Append each message with its arrival time, until cancelled."""
    async with aiohttp.ClientSession() as http, http.ws_connect(f"http://{host}:{port}/api/v1/stream") as stream:
        for symbol in SYMBOLS:
            await stream.send_json({"type": "subscribe", "symbol": symbol, "depth": DEPTH})
        async for frame in stream:
            arrivals.append((time.perf_counter_ns(), frame.data))  # noqa: PERF401 (the stream has no end)


def _take_websocket_trades(arrivals: list[tuple[int, str]]) -> dict[str, int]:
    messages = [(arrival_ns, json.loads(text)) for arrival_ns, text in arrivals]
    arrivals.clear()
    return {trade["id"]: at for at, message in messages if message["type"] == "update" for trade in message["trades"]}


async def _wait_until_quiet(sessions: list[Subscriber], trades: int) -> None:
    """Return once no session has received anything for _QUIET_S. A loaded feed gets time for the round's trades."""
    deadline = time.monotonic() + _LATE_S
    while True:
        before = [len(session.arrivals) for session in sessions]
        await asyncio.sleep(_QUIET_S)
        if before == [len(session.arrivals) for session in sessions] and (
            time.monotonic() > deadline or all(session.count_trades() >= trades for session in sessions)
        ):
            return


async def _main(host: str, port: int, http_port: int, comp_ids: list[str]) -> None:
    """Subscribe, and print a RoundReport for each line of input, which has the arrival times of a round's fills."""
    sessions, websocket_arrivals = [], []
    following = asyncio.create_task(_follow_websocket(host, http_port, websocket_arrivals))
    for comp_id in comp_ids:
        sessions.append(session := await connect(Subscriber(comp_id), host, port))
        await session.logged_on
        session.subscribe(BID, OFFER, TRADE)
    gc.disable()
    while line := await asyncio.to_thread(sys.stdin.buffer.readline):
        fills, fix_leads = json.loads(line), []
        await _wait_until_quiet(sessions, len(fills))
        for session in sessions:
            if session.failure is not None:
                raise LoadError(session.failure)
            session.send_heartbeat()  # between rounds, so that no heartbeat is due during one
        for session in sessions:
            fix_leads += _measure_leads(fills, session.apply_messages())
        leads = {
            "FIX": random.sample(fix_leads, min(len(fix_leads), _MAX_SAMPLES)),
            "WebSocket": _measure_leads(fills, _take_websocket_trades(websocket_arrivals)),
        }
        books = Counter(session.books for session in sessions)
        print(msgspec.json.encode(RoundReport(list(books.items()), leads)).decode(), flush=True)
    following.cancel()
    for session in sessions:
        session.close()
    await asyncio.sleep(_QUIET_S)  # the same sessions may log on again at once


if __name__ == "__main__":
    uvloop.run(_main(sys.argv[1], int(sys.argv[2]), int(sys.argv[3]), sys.argv[4:]))
