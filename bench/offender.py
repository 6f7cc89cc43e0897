"""The hostile member of part `fairness`: `python -m bench.offender HOST PORT_BASE BEHAVIOUR`.

Every message is legal FIX from an authenticated session. The member trades only its own instruments, one in each
partition, so that the others' reports can be verified. It prints a line once it is prepared, misbehaves until its input
ends, and then prints the counts of its rejects by code as JSON.
"""

import asyncio
import itertools
import json
import re
import sys
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable

import uvloop

from exchange.matching.limits import MatcherLimits
from tests.kit.load.fix_text import frame, logon, utc_timestamp
from tests.kit.ports import DROP_COPY_OFFSET, MARKET_DATA_OFFSET, ORDER_ENTRY_OFFSET

PARTICIPANT, SESSIONS = "P001", 4
SYMBOLS = {"YANK": "sym-1", "ZULU": "sym-2"}
OPEN_ORDERS = MatcherLimits().max_open_orders
_BATCH = 100
_REST_S = 4
"""The time after which every quota is whole again."""
_REJECT_CODE = re.compile(rb"\x0158=(THROTTLED|[A-Z]+(?:_[A-Z]+)+): ")
_ids = itertools.count()
rejects: Counter[str] = Counter()

Message = tuple[str, str]
"""MsgType and body, with `|` for SOH."""


class Session:
    """A FIX session that reads all its input, and sends as fast as the venue reads."""

    def __init__(self, host: str, port: int, comp_id: str) -> None:
        self._address = host, port
        self._comp_id = comp_id
        self._answered = asyncio.Event()

    async def log_on(self) -> None:
        """Connect, reset the sequence numbers and wait for the reply."""
        reader, self._writer = await asyncio.open_connection(*self._address, limit=2**20)
        self._writer.write(logon(self._comp_id, 1, utc_timestamp()))
        self._numbers = itertools.count(2)
        await reader.read(1)
        self._reading = asyncio.create_task(self._read(reader))

    async def _read(self, reader: asyncio.StreamReader) -> None:
        while data := await reader.read(2**20):
            rejects.update(code.decode() for code in _REJECT_CODE.findall(data))
            if b"\x0111=LAST" in data:
                self._answered.set()

    async def send(self, messages: Iterable[Message]) -> None:
        """Send messages, which may be endless."""
        remaining = iter(messages)
        while batch := list(itertools.islice(remaining, _BATCH)):
            now = utc_timestamp()
            for msg_type, body in batch:
                text = body.replace("=NOW", f"={now}").replace("|", "\x01")
                self._writer.write(frame(msg_type, self._comp_id, next(self._numbers), now, text))
            await self._writer.drain()
            await asyncio.sleep(0)

    async def wait_answered(self) -> None:
        """Wait until both partitions have answered everything that was sent."""
        for symbol in SYMBOLS:
            self._answered.clear()
            await self.send([("H", f"11=LAST|54=1|55={symbol}|")])
            await self._answered.wait()


class Member:
    """The sessions of the participant, on all three ports."""

    def __init__(self, host: str, port_base: int) -> None:
        names = (f"{PARTICIPANT}-{number}" for number in range(1, SESSIONS + 1))
        self.order_entry = [Session(host, port_base + ORDER_ENTRY_OFFSET, name) for name in names]
        self.drop_copy = Session(host, port_base + DROP_COPY_OFFSET, f"{PARTICIPANT}-C")
        self.market_data = Session(host, port_base + MARKET_DATA_OFFSET, f"{PARTICIPANT}-1-M")

    async def fill_books(self, count: int = OPEN_ORDERS) -> None:
        """Rest `count` offers in each partition, each at its own price, and wait until the quota is whole again."""
        prices = range(101, 101 + count)
        await self.order_entry[0].send(order(symbol, 2, 1, price) for price in prices for symbol in SYMBOLS)
        await self.order_entry[0].wait_answered()
        await asyncio.sleep(_REST_S)

    async def flood(self, build: Callable[[str], Iterable[Message]], sessions: Iterable[Session] = ()) -> None:
        """Send the messages for each symbol in turn, without end, by default on every order-entry session."""

        def messages() -> Iterable[Message]:
            return (message for symbol in itertools.cycle(SYMBOLS) for message in build(symbol))

        await asyncio.gather(*(session.send(messages()) for session in sessions or self.order_entry))


def order(symbol: str, side: int, quantity: int, price: int, others: str = "") -> Message:
    """Build a limit order."""
    return "D", f"11={next(_ids)}|38={quantity}|40=2|44={price}|54={side}|55={symbol}|60=NOW|{others}"


async def _wait(member: Member) -> None:
    await asyncio.Event().wait()


async def _list_orders(member: Member) -> None:
    await member.flood(lambda _: [("AF", "584=M|585=7|")], [member.order_entry[0], member.drop_copy])


async def _trade_with_itself(member: Member) -> None:
    await member.flood(lambda symbol: [order(symbol, 2, 1, 100), order(symbol, 1, 1, 100)])


async def _cancel_unknown_orders(member: Member) -> None:
    await member.flood(lambda symbol: [("F", f"11={next(_ids):064}|41={0:064}|54=1|55={symbol}|60=NOW|")])


async def _send_invalid_messages(member: Member) -> None:
    sessions = [*member.order_entry, member.drop_copy, member.market_data]
    await member.flood(lambda _: [("D", "11=1|"), ("1", "112=T|")], sessions)


async def _sweep_own_orders(member: Member) -> None:
    while True:
        await member.order_entry[0].send(order(symbol, 1, OPEN_ORDERS, 100_000, "59=3|") for symbol in SYMBOLS)
        await member.order_entry[0].send(order(symbol, 2, 1, 101) for _ in range(OPEN_ORDERS) for symbol in SYMBOLS)


async def _refill_icebergs(member: Member) -> None:
    while True:
        for symbol in SYMBOLS:
            takers = [order(symbol, 1, 100, 100, "59=3|") for _ in range(100)]
            await member.order_entry[0].send([order(symbol, 2, 10_000, 100, "111=1|"), *takers])
        await asyncio.sleep(1)


async def _search_the_book(member: Member) -> None:
    await member.flood(lambda symbol: [order(symbol, 1, 1_000_000, 100_000, "59=4|2964=2|")])


async def _request_history(member: Member) -> None:
    await asyncio.gather(
        member.flood(lambda _: [("AD", f"568={next(_ids)}|569=0|")], [member.drop_copy]),
        member.flood(lambda symbol: [_request_snapshot(symbol)], [member.market_data]),
        _request_resends(member.order_entry[0]),
    )


def _request_snapshot(symbol: str) -> Message:
    return "V", f"262={next(_ids)}|263=0|264=0|267=2|269=0|269=1|146=1|55={symbol}|"


async def _request_resends(session: Session) -> None:
    while True:
        await session.send([("2", "7=1|16=0|")])
        await asyncio.sleep(1)


async def _combine(member: Member) -> None:
    lists = member.flood(lambda _: [("AF", "584=M|585=7|")], [member.drop_copy])
    cancels = member.flood(lambda _: [("q", f"11={next(_ids)}|530=7|60=NOW|54=1|")], member.order_entry[1:2])
    snapshots = member.flood(lambda symbol: [_request_snapshot(symbol)], [member.market_data])
    await asyncio.gather(_sweep_own_orders(member), lists, cancels, snapshots)


BEHAVIOURS: dict[str, tuple[bool, Callable[[Member], Awaitable[None]]]] = {
    "Does nothing": (False, _wait),
    "Floods mass status requests for its maximum of open orders": (True, _list_orders),
    "Floods orders that trade with each other": (False, _trade_with_itself),
    "Floods cancels of unknown orders": (False, _cancel_unknown_orders),
    "Floods invalid messages on all ports": (False, _send_invalid_messages),
    "Rests its maximum and buys all of it with one order, repeatedly": (True, _sweep_own_orders),
    "Trades against its own icebergs": (False, _refill_icebergs),
    "Floods fill-or-kill orders that search the book": (True, _search_the_book),
    "Floods requests for resends, replays and snapshots": (True, _request_history),
    "Starts sweeps, mass requests and snapshots at the same moment": (True, _combine),
}
"""By name: whether the member first rests its maximum of open orders, and what it then does without end."""


async def _run(host: str, port_base: int, behaviour: str) -> None:
    member = Member(host, port_base)
    for session in (*member.order_entry, member.drop_copy, member.market_data):
        await session.log_on()
    needs_orders, misbehave = BEHAVIOURS[behaviour]
    if needs_orders:
        await member.fill_books()
    rejects.clear()
    print(flush=True)
    misbehaving = asyncio.ensure_future(misbehave(member))
    await asyncio.to_thread(sys.stdin.read)
    if misbehaving.done():
        misbehaving.result()
    print(json.dumps(rejects), flush=True)


if __name__ == "__main__":
    uvloop.run(_run(sys.argv[1], int(sys.argv[2]), sys.argv[3]))
