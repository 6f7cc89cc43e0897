"""A member that trades over HTTP, and compares the responses with its events and its balances."""

import asyncio
from collections import Counter, deque
from contextlib import suppress
from decimal import Decimal
from itertools import count
from random import Random

from ordinal.client.member import AsyncClient, Fill, OrderEvent, RejectError
from tests.kit.waiting import DEADLINE_S, POLL_S, until, until_equal

PRICES = {"ALFA": 1_000, "BETA": 4_250, "GAMA": 18_720, "DLTA": 1_280}
"""In cents. The bots quote around these, except in ALFA."""
_ORDER_PAUSE_S = 0.2
_OPEN_ORDERS = 20
_LARGEST_ORDER = 1_000_000


class HttpMember:
    """`responses` has the OrderID of each accepted order, and None for a rejected one, by ClOrdID."""

    def __init__(self, client: AsyncClient, name: str) -> None:
        self.client = client
        self.name = name
        self.responses: dict[str, str | None] = {}
        self.reject_codes: Counter[str] = Counter()
        self.events: list[OrderEvent] = []
        self._accepted = 0
        self._random = Random(name)
        self._open: deque[str] = deque()
        self._first_cursor = ""

    async def open(self) -> None:
        """Connect. Call it before any kill, because a client does not retry its first connection."""
        self._first_cursor = await self.client.get_cursor()

    async def run(self, stop: asyncio.Event) -> None:
        """Trade until `stop` is set. Then cancel all orders, and wait for the last events."""
        async with asyncio.TaskGroup() as tasks:
            following = tasks.create_task(self._follow())
            for number in count():
                if stop.is_set():
                    break
                await self._enter(f"{self.name}-{number}")
                await self._amend_oldest()
                await asyncio.sleep(_ORDER_PAUSE_S)
            await self.client.cancel_all()
            await until_equal(self._list_orders_without_one_end, [])
            following.cancel()

    async def wait_for_order(self) -> None:
        """Wait until the venue accepts another order."""
        before = self._accepted
        await until(lambda: self._accepted > before, POLL_S)

    async def _follow(self) -> None:
        async for event in self.client.follow_events(self._first_cursor):
            self.events.append(event)

    async def _enter(self, cl_ord_id: str) -> None:
        """Enter a Day order near the market, or now and then a distant bid that exceeds the member's funds."""
        random = self._random
        symbol, enter = random.choice(list(PRICES)), random.choice((self.client.buy, self.client.sell))
        quantity, cents = random.randint(1, 9), round(PRICES[symbol] * random.uniform(0.99, 1.01))
        if random.random() < 0.02:
            symbol, enter, quantity, cents = "BETA", self.client.buy, _LARGEST_ORDER, PRICES["BETA"] // 2
        try:
            order = await enter(symbol, quantity, Decimal(cents) / 100, client_order_id=cl_ord_id)
        except RejectError as error:
            self.responses[cl_ord_id] = None
            self.reject_codes[error.code] += 1
        else:
            self.responses[cl_ord_id] = order.order_id
            self._accepted += 1
            if order.open_quantity:
                self._open.append(order.order_id)

    async def _amend_oldest(self) -> None:
        """Cancel the oldest order beyond `_OPEN_ORDERS`, sometimes after a replace. It may have ended meanwhile."""
        if len(self._open) > _OPEN_ORDERS:
            order_id = self._open.popleft()
            with suppress(RejectError):
                if self._random.random() < 0.2:
                    await self.client.replace(order_id, quantity=10)
                await self.client.cancel(order_id)

    def _list_orders_without_one_end(self) -> list[str]:
        ends = Counter(it.order_id for it in self.events if it.order is not None and not it.order.open_quantity)
        return [order_id for order_id in self.responses.values() if order_id is not None and ends[order_id] != 1]

    def list_fills(self) -> list[Fill]:
        """Return the fills among the events."""
        return [event.fill for event in self.events if event.fill is not None]

    def assert_one_outcome_each(self) -> None:
        """Assert that the venue has accepted exactly the orders whose responses say so, once each.

        A retry may be rejected as a duplicate, so rejects are not counted.
        """
        accepted = [(event.client_order_id, event.order_id) for event in self.events if event.event == "accepted"]
        assert Counter(accepted) == Counter(it for it in self.responses.items() if it[1] is not None)
        assert len({event.exec_id for event in self.events}) == len(self.events)

    async def assert_balances_match_fills(self) -> None:
        """Assert that the ledger has booked each fill and its fee once. It does so shortly after the fill."""
        expected = dict.fromkeys(PRICES, Decimal(100_000)) | {"USD": Decimal(10_000_000)}
        for fill in self.list_fills():
            bought = fill.quantity if fill.side == "buy" else -fill.quantity
            expected[fill.symbol] += bought
            expected["USD"] -= bought * fill.price + (fill.fee or 0)
        deadline = asyncio.get_running_loop().time() + DEADLINE_S
        while (totals := await self._fetch_totals()) != expected:
            assert asyncio.get_running_loop().time() < deadline, (totals, expected)
            await asyncio.sleep(POLL_S)

    async def _fetch_totals(self) -> dict[str, Decimal]:
        return {asset: balance.total for asset, balance in (await self.client.get_balances()).items()}
