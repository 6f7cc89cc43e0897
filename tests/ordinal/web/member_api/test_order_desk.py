"""The replies of the member API when a connection is lost, or when the records of one event arrive apart."""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial

import pytest

from exchange.records.codec import encode
from exchange.records.trading.operator_commands import InstrumentHalted
from gateway.fix.codec.messages import Message
from ordinal.api.errors import ApiError
from ordinal.api.member_messages import Amendment, NewOrder
from ordinal.http.tokens import hash_token
from ordinal.web.member_api.order_desk import MEMBER_REQUEST_TIMEOUT_S, OrderDesk
from ordinal.web.member_api.presenter import present_order
from ordinal.web.member_api.reports import MemberReports, ReportStream, UserPartitionReader
from ordinal.web.member_api.token_session import Responses, TokenSession
from tests.kit.in_process_venue import SYMBOL_PARTITIONS, Venue, venue
from tests.kit.records import rules_set
from tests.kit.waiting import DEADLINE_S
from tests.ordinal.web.member_api.token_sessions import SECRET, SESSION, add_token_session


class LossySession(TokenSession):
    """If `loses_next` is set, the next request is executed, but ends as if its connection had been lost first."""

    loses_next = False

    def send(self, message: Message) -> asyncio.Future[Responses]:
        responses = super().send(message)
        if not self.loses_next:
            return responses
        self.loses_next = False
        lost: asyncio.Future[Responses] = asyncio.get_running_loop().create_future()
        lost.set_result([])
        return lost


class SlowReports(MemberReports):
    """Receives each record in a batch of its own, so that a waiting request runs between any two."""

    def extend(self, stream: ReportStream, first: int, payloads: list[bytes]) -> None:
        for position, payload in enumerate(payloads, first):
            self.pending.put_nowait(partial(super().extend, stream, position, [payload]))

    async def deliver(self) -> None:
        while True:
            (await self.pending.get())()
            await asyncio.sleep(0.005)


@asynccontextmanager
async def open_desk(running: Venue) -> AsyncIterator[tuple[OrderDesk, LossySession]]:
    reader = UserPartitionReader("user-1", running.start_client("projector"))
    reports = reader.members["ACME"] = SlowReports("ACME", SYMBOL_PARTITIONS, reader)
    reports.pending = asyncio.Queue()
    delivery = asyncio.create_task(reports.deliver())
    gateways = await add_token_session(running)
    session = LossySession(SESSION, hash_token(SECRET), gateways, reports, lambda: False)
    probing = asyncio.create_task(gateways.run())
    try:
        async with running.gateway.open_hop(), asyncio.timeout(DEADLINE_S):
            await reports.load()
            yield OrderDesk(reports, session, {}, lambda _: None), session
    finally:
        delivery.cancel()
        probing.cancel()
        for task in filter(None, (delivery, probing, session.close())):
            with suppress(asyncio.CancelledError):
                await task


async def test_reply_waits_for_the_immediate_fills() -> None:
    async with venue() as running, open_desk(running) as (desk, _):
        crux = await running.logged_on("CRUX-1")
        for name in ("S1", "S2"):
            await crux.order(name, "sell 3 ALFA 10.00")
        await crux.until("|11=S2|")
        order = await desk.enter(
            NewOrder("B", symbol="ALFA", side="buy", quantity="10", price="10.00", time_in_force="ioc")
        )
        assert (order.status, order.filled_quantity) == ("canceled", "6")


async def test_mass_cancel_counts_the_orders_of_a_lost_attempt() -> None:
    async with venue() as running, open_desk(running) as (desk, session):
        for name in ("B1", "B2"):
            await desk.enter(NewOrder(name, symbol="ALFA", side="buy", quantity="10", price="10.00"))
        session.loses_next = True
        assert await desk.cancel_all(None, None) == 2


async def test_throttled_resend_does_not_decide_a_lost_attempt() -> None:
    limits = {"throttle_orders": 1, "throttle_burst": 1, "throttle_window_ms": 60_000}
    async with venue(**limits) as running, open_desk(running) as (desk, session):
        await add_token_session(running, throttle=True)
        order = await desk.enter(NewOrder("B", symbol="ALFA", side="buy", quantity="10", price="10.00"))
        with pytest.raises(ApiError, match=r"^THROTTLED"):
            await desk.replace(order.order_id, Amendment("R1", "5"))
        session.loses_next = True
        with pytest.raises(ApiError, match=r"^outcome_unknown: .* got THROTTLED"):
            await desk.run(partial(desk.replace, order.order_id, Amendment("R2", "5")))


async def read_order(desk: OrderDesk, order_id: str) -> tuple[str, str, str | None]:
    """Return an order's status, open quantity and reason, as a GET does."""
    await desk.catch_up("sym-1")
    order = present_order(*await desk.find(order_id))
    return order.status, order.open_quantity, order.reason


async def test_throttled_replace_returns_its_error_and_restricts_the_order() -> None:
    limits = {"throttle_orders": 1, "throttle_burst": 1, "throttle_window_ms": 60_000}
    async with venue(**limits) as running, open_desk(running) as (desk, _):
        await add_token_session(running, throttle=True)
        order_id = (await desk.enter(NewOrder("B", symbol="ALFA", side="buy", quantity="10", price="10.00"))).order_id
        with pytest.raises(ApiError, match=r"^THROTTLED: .* has reduced the order, and its open quantity is now 5$"):
            await desk.run(partial(desk.replace, order_id, Amendment("R1", "5")))
        assert await read_order(desk, order_id) == ("new", "5", None)
        with pytest.raises(ApiError, match=r"^THROTTLED"):
            await desk.replace(order_id, Amendment("R2", price="9.00"))
        assert await read_order(desk, order_id) == ("canceled", "0", "REPLACE_REFUSED")


async def test_error_of_a_refused_replace_says_what_is_left_of_the_order(monkeypatch: pytest.MonkeyPatch) -> None:
    async def refuse(amendment: Amendment) -> tuple[str, str | None]:
        with pytest.raises(ApiError, match=r"^INSTRUMENT_HALTED") as raised:
            await desk.replace(order_id, amendment)
        order = raised.value.outcome.get("order")
        return raised.value.message.partition(". ")[2], order and f"{order.status} {order.open_quantity}"

    monkeypatch.setattr("ordinal.web.member_api.order_desk._REFUSAL_WAIT_S", DEADLINE_S)
    async with venue() as running, open_desk(running) as (desk, _):
        await running.command("sym-1", "refdata", [encode(rules_set())])
        order_id = (await desk.enter(NewOrder("B", symbol="ALFA", side="buy", quantity="10", price="10.00"))).order_id
        await running.command("sym-1", "operator", [encode(InstrumentHalted("ALFA", "ana", ""))])
        assert await refuse(Amendment("R1", price="10.50")) == ("", "new 10")
        for _ in range(2):  # a retry gets the same
            text, order = await refuse(Amendment("R2", price="9.00"))
            assert (text, order) == ("The order was canceled, so that it cannot trade on its old terms", "canceled 0")
        monkeypatch.setattr("ordinal.web.member_api.order_desk._REFUSAL_WAIT_S", 0)
        text, order = await refuse(Amendment("R2", price="9.00"))
        assert (text, order) == ("The order may have been reduced or canceled instead, so check it first", None)


async def test_replace_that_has_waited_in_the_monitor_restricts_its_order_and_an_order_is_not_sent() -> None:
    async with venue() as running, open_desk(running) as (desk, session):
        order_id = (await desk.enter(NewOrder("B", symbol="ALFA", side="buy", quantity="10", price="10.00"))).order_id
        late = OrderDesk(desk.reports, session, {}, lambda _: None, time.monotonic() - MEMBER_REQUEST_TIMEOUT_S - 1)
        with pytest.raises(ApiError, match=r"^not_ready: .* so it was not sent"):
            await late.enter(NewOrder("C", symbol="ALFA", side="buy", quantity="10", price="10.00"))
        reduction = Amendment("R1", "5", "10.50")
        for sender in (late, desk):  # a retry gets the same outcome
            with pytest.raises(ApiError, match=r"^STALE_ORDER"):
                await sender.replace(order_id, reduction)
            assert await read_order(desk, order_id) == ("new", "5", None)
        with pytest.raises(ApiError, match=r"^STALE_ORDER"):
            await late.replace(order_id, Amendment("R2", price="9.00"))
        assert await read_order(desk, order_id) == ("canceled", "0", "REPLACE_REFUSED")


async def test_order_that_ended_long_ago_is_not_shown_as_it_was_accepted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ordinal.web.member_api.reports.MEMBER_HISTORY", 2)
    async with venue() as running, open_desk(running) as (desk, session):
        await running.command("sym-1", "refdata", [encode(rules_set())])
        orders = [NewOrder(name, symbol="ALFA", side="buy", quantity="10", price="10.00") for name in "ABCD"]
        for entered in reversed([await desk.enter(order) for order in orders]):
            await desk.cancel(entered.order_id)
        session.loses_next = True
        assert [it.record.leaves_qty for it in (await desk.look_up("D")).orders] == [0]
        assert (await desk.enter(orders[2])).status == "canceled"


async def test_old_order_has_its_own_time_reason_and_session(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ordinal.web.member_api.reports.MEMBER_HISTORY", 1)
    monkeypatch.setattr("ordinal.web.member_api.reports.BATCH_RECORDS", 1)
    async with venue() as running, open_desk(running) as (desk, _):
        await running.command("sym-1", "refdata", [encode(rules_set())])
        fix = await running.logged_on("ACME-1")
        await fix.order("F", "sell 3 ALFA 11.00")
        await desk.reports.wait_until(lambda: desk.reports.find_outcome("F", "ALFA"))
        ended = {"filled": await desk.enter(NewOrder("filled", symbol="ALFA", side="buy", quantity="1", price="11.00"))}
        ended["F"] = await desk.cancel(present_order(*(await desk.look_up("F")).orders[0]).order_id)
        ioc = NewOrder("ioc", symbol="ALFA", side="buy", quantity="1", price="9.00", time_in_force="ioc")
        ended["ioc"] = await desk.enter(ioc)
        assert (ended["F"].session, ended["ioc"].reason) == ("ACME-1", "IMMEDIATE_REMAINDER")

        for name, order in ended.items():
            assert [present_order(*it) for it in (await desk.look_up(name)).orders] == [order]
        for order in ended.values():
            assert present_order(*await desk.find(order.order_id)) == order
        assert await desk.cancel(ended["F"].order_id) == ended["F"]
        assert await desk.enter(ioc) == ended["ioc"]

        monkeypatch.setattr("ordinal.web.member_api.old_orders.MEMBER_FILL_SEARCH", 2)
        beyond_limit = present_order(*await desk.find(ended["F"].order_id))
        assert (beyond_limit.status, beyond_limit.filled_quantity, beyond_limit.reason) == ("canceled", "1", None)
