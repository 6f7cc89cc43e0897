"""The sandbox serves the member API, and its rules apply to that API's orders."""

import asyncio
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import date
from decimal import Decimal
from itertools import islice

import aiohttp
import pytest

from ordinal import Client, RejectError
from ordinal.api.errors import ApiError
from ordinal.client.admin import connect_admin
from ordinal.client.member import OrderEvent
from ordinal.testing import DelayReports, Disconnect, RejectOrder, SkipReport, TemporaryVenue
from tests.kit.waiting import wait_for
from tests.ordinal.sandbox.sandboxes import RunningSandbox, Trader, rows, rule

pytestmark = pytest.mark.long


@pytest.fixture
def venue(shared_sandbox: RunningSandbox) -> TemporaryVenue:
    shared_sandbox.venue.reset(keep_sessions=True)
    return shared_sandbox.venue


@pytest.fixture
def bot(venue: TemporaryVenue) -> Iterator[Client]:
    with venue.open_client("BOT") as client:
        yield client


def describe(events: Iterator[OrderEvent], count: int) -> list[str]:
    """Return the kinds of the next events, each with its order's status and open quantity."""
    return [
        f"{it.event} {it.order.status} {it.order.open_quantity.normalize():f}" if it.order else it.event
        for it in islice(events, count)
    ]


def read_totals(client: Client) -> dict[str, str]:
    return {asset: str(balance.total) for asset, balance in client.get_balances().items()}


def list_notes(sandbox: RunningSandbox) -> list[str]:
    return [it["text"] for it in sandbox.call("GET", "/messages", session="BOT")["messages"] if it["kind"] == "event"]


def test_any_token_and_symbol_get_the_default_answer(sandbox: RunningSandbox) -> None:
    with Client(sandbox.venue.url, "ordinal_" + "s" * 43) as client:
        assert client.get_identity().participant == "BOT-816c98fe4b69"
        assert (client.get_book("NEW").bids, client.get_instrument("NEWER").quote) == ([], "USD")
        order = client.buy("VOD LN", 10, "1.5")
        assert (order.status, client.get_order(order.order_id).status) == ("new", "filled")
        sandbox.venue.set_quote("VOD LN", "2", "3")
        client.sell("VOD LN", 4)
        assert [(it.side, it.quantity, it.price) for it in client.list_fills()] == [("sell", 4, 2), ("buy", 10, 1.5)]
        assert read_totals(client) == {"USD": "-7", "VOD LN": "6"}
        with pytest.raises(RejectError, match="UNKNOWN_SYMBOL"):
            client.buy("#1", 1, 1)
    sandbox.audit()


def test_steps_show_in_events_balances_and_positions(venue: TemporaryVenue, bot: Client) -> None:
    venue.deposit("BOT", "USD", 100_000)
    venue.set_rules([{"session": "BOT", "steps": ["pending", "accept", {"do": "fill", "quantity": "25%"}]}])
    order, events = bot.buy("BTC/USD", 4, 50_000, client_order_id="A"), bot.follow_events("start")
    assert read_totals(bot) == {"BTC": "1", "USD": "50000"}
    venue.run_step(order.order_id, "fill", quantity=1, price=40_000)
    venue.run_step("A", "correct", price=41_000)
    venue.run_step("A", "bust", fill=1)
    assert read_totals(bot) == {"BTC": "1", "USD": "59000"}
    positions = bot.get_positions()
    assert (positions.net_deposits, [it.quantity for it in positions.positions]) == (100_000, [1, 59_000])
    assert [(it.average_price, it.realized_pnl) for it in positions.positions] == [(41_000, 0), (None, None)]
    venue.run_step("A", "restate", quantity=3)
    assert bot.replace(order.order_id, quantity=5).open_quantity == 4
    venue.run_step(order.order_id, "cancel")
    assert describe(events, 8) == [
        "accepted new 4", "fill partially_filled 3", "fill partially_filled 2", "correction partially_filled 2",
        "bust partially_filled 3", "restated partially_filled 2", "replaced partially_filled 4", "canceled canceled 0",
    ]  # fmt: skip
    assert (bot.get_order(order.order_id).reason, bot.list_orders()) == ("SCRIPTED", [])
    venue.assert_no_protocol_errors()


@pytest.mark.parametrize(
    ("step", "error"),
    [
        ({"do": "reject"}, "SCRIPTED: a rule or a command of the sandbox rejected the request"),
        ({"do": "reject", "text": "Tag 44 is bad", "reason": 3, "tags": {"37": "X"}}, "SCRIPTED: Tag 44 is bad"),
        ({"do": "reject", "text": "INSUFFICIENT_CREDIT: pay first"}, "INSUFFICIENT_CREDIT: pay first"),
        ({"do": "skip"}, "SCRIPTED: the step skip applies only to FIX clients, not to the member API; give"),
        ({"do": "send", "message": "35=B|148=A"}, "SCRIPTED: the step send applies only to FIX clients"),
    ],
)
def test_a_reject_has_the_text_of_its_step(shared_sandbox: RunningSandbox, step: dict[str, object], error: str) -> None:
    shared_sandbox.venue.set_rules([{"steps": [step]}])
    with shared_sandbox.venue.open_client("BOT") as bot, pytest.raises(RejectError) as raised:
        bot.buy("BTC/USD", 1, 1)
    assert f"{raised.value.code}: {raised.value.message}".startswith(error)


def test_no_order_of_a_token_is_fix_only(shared_sandbox: RunningSandbox, bot: Client) -> None:
    venue = shared_sandbox.venue
    venue.set_rules([{"steps": ["accept", {"do": "fill", "price": "1.001"}]}])
    with pytest.raises(RejectError, match="PRICE_OFF_TICK"):
        bot.buy("BTC/USD", 1, "1.001")
    with pytest.raises(RejectError, match="QUANTITY_TOO_LARGE"):
        bot.buy("BTC/USD", 101, 1)
    order = bot.buy("BTC/USD", 1, 1)
    with pytest.raises(RejectError, match="QUANTITY_TOO_LARGE"):
        bot.replace(order.order_id, quantity=101)
    assert bot.list_orders() == [order]
    assert list_notes(shared_sandbox)[-1].startswith("the rule ends at its step fill: price 1.001: not a multiple")
    for step, keys in (("send", {"message": "35=8|11={11}|150=4"}), ("pending", {}), ("garble", {})):
        with pytest.raises(ValueError, match=f"{step} applies only to FIX clients"):
            venue.run_step(order.order_id, step, **keys)
    with pytest.raises(ValueError, match="BOT is a member token: the fault skip applies only to FIX clients"):
        venue.inject("BOT", SkipReport(1))
    with pytest.raises(ValueError, match="BOT is a member token: send applies only to FIX clients"):
        venue.send("BOT", "35=B|148=A")


def test_a_cancel_loses_its_race_with_a_fill(shared_sandbox: RunningSandbox, bot: Client) -> None:
    rules = rule('"accept"') + rule('"pending", "fill", "accept"', "cancel") + rule('"silent"', "*")
    shared_sandbox.set_rules(rules + rule('"silent"', "q"))
    with pytest.raises(RejectError, match="ORDER_ENDED"):
        bot.cancel(bot.buy("BTC/USD", 1, 1).order_id)
    bot.buy("BTC/USD", 1, 1)
    assert bot.cancel_all() == 1
    with pytest.raises(ApiError, match="no order"):
        bot.get_order(bot.list_fills()[0].order_id + "0")


def test_an_unanswered_order_is_entered_once_across_a_restart(venue: TemporaryVenue, bot: Client) -> None:
    venue.set_rules([{"steps": ["silent"]}])
    with ThreadPoolExecutor() as pool:
        reply = pool.submit(bot.buy, "BTC/USD", 2, 1, client_order_id="A")
        venue.wait_for_message("NewOrderSingle", {"ClOrdID": "A"}, "BOT")
        venue.restart()
        venue.wait_for_message("NewOrderSingle", {"ClOrdID": "A"}, "BOT")
        assert [it["status"] for it in venue.list_open_orders()] == ["received"]
        venue.run_step("A", "fill", quantity=1)
        assert reply.result().status == "new"
    assert describe(bot.follow_events("start"), 2) == ["accepted new 2", "fill partially_filled 1"]


def test_an_unanswered_order_does_not_reach_the_next_test(venue: TemporaryVenue, bot: Client) -> None:
    venue.set_rules([{"steps": ["silent"]}])
    with ThreadPoolExecutor() as pool:
        reply = pool.submit(bot.buy, "BTC/USD", 2, 1)
        venue.wait_for_message("NewOrderSingle")
        assert len(venue.list_open_orders()) == 1
        venue.reset(keep_sessions=True)
        with pytest.raises(ApiError, match="the sandbox was reset before it answered"):
            reply.result()
    assert bot.list_orders() == []


def test_a_client_outlasts_a_restart_and_a_reset(venue: TemporaryVenue, bot: Client) -> None:
    venue.deposit("BOT", "USD", "60010.5")
    events = bot.follow_events(bot.get_cursor())
    resting, filled = bot.buy("BTC/USD", 1, 1), bot.buy("BTC/USD", 1)
    assert (filled.status, bot.get_book("NEW").asks) == ("filled", [])
    assert describe(events, 3) == ["accepted new 1", "accepted new 1", "fill filled 0"]
    venue.restart()
    assert ([it.order_id for it in bot.list_orders()], read_totals(bot)) == (
        [resting.order_id],
        {"BTC": "1", "USD": "0.5"},
    )
    venue.enter_orders("sell 1 BTC/USD 60015")
    bot.replace(resting.order_id, price=2)
    assert describe(events, 1) == ["replaced new 1"]
    venue.reset(keep_sessions=True)
    assert (bot.get_book("NEW").asks, bot.get_book("BTC/USD").asks[0]) == ([], (60_010, 1))
    orders = [bot.sell("BTC/USD", quantity, 70_000) for quantity in range(1, 7)]
    assert not {resting.order_id, filled.order_id} & {it.order_id for it in orders}
    with pytest.raises(ApiError, match="no order"):
        bot.cancel(resting.order_id)
    assert describe(events, 2) == ["accepted new 1", "accepted new 2"]
    assert (bot.list_fills(), bot.get_balances()) == ([], {})


async def test_faults_close_connections_and_delay_events(shared_sandbox: RunningSandbox, venue: TemporaryVenue) -> None:
    venue.set_rules([{"nth": 1, "steps": ["accept", {"do": "logout", "text": "Adiós"}, "fill"]}])
    async with aiohttp.ClientSession() as http, http.ws_connect(f"{venue.url}/api/v1/member/stream") as socket:
        await socket.send_json({"type": "authenticate", "token": "BOT"})  # the token's first use
        assert (await socket.receive_json())["participant"] == "BOT"
        with venue.open_client("BOT") as bot:
            await asyncio.to_thread(bot.buy, "BTC/USD", 1, 1)
            assert [it.json().get("event") or it.json()["message"] async for it in socket] == ["accepted", "Adiós"]
    with venue.open_client("BOT") as bot:
        venue.inject("BOT", RejectOrder(2), Disconnect(1))
        bot.buy("BTC/USD", 1, 1)
        with pytest.raises(RejectError, match="SCRIPTED"):
            bot.buy("BTC/USD", 1, 1)
        assert (len(bot.list_orders()), venue.list_pending_faults("BOT")) == (1, [])
    venue.inject("BOT", DelayReports(3_600))
    with Client(venue.url, "BOT", timeout_s=0.3) as impatient, pytest.raises(ApiError, match="no outcome yet"):
        impatient.buy("BTC/USD", 1, 1)
    assert any(it.startswith("fault disconnect") for it in list_notes(shared_sandbox))


async def test_a_bot_trades_with_a_fix_client_and_reaches_the_drop_copy(sandbox: RunningSandbox) -> None:
    sandbox.set_rules(rule('"accept"', more='price = "< 1"') + rule('"match"'))
    copy, trader = await sandbox.log_on("COPY", "drop_copy"), Trader(await sandbox.log_on("OMS"))
    await trader.order("KEPT", "38=1|40=2|44=0")
    await trader.order("X", "38=10|40=2|44=50")
    await trader.read(2)
    with sandbox.venue.open_client("BOT") as bot, sandbox.venue.open_client("OMS") as same:
        assert bot.sell("XYZ", 4, 49).average_price == Decimal(50)
        (fill,) = bot.list_fills()
        assert f"{fill.order_id} {fill.exec_id}" in rows(await copy.frames(5), 37, 17)
        wait_for(lambda: [it.id for it in bot.list_trades("XYZ")], [fill.trade_id])
        assert describe(same.follow_events("start"), 2) == ["accepted new 10", "fill partially_filled 6"]
        same.cancel_all()
    assert sorted(await trader.read(3, 11, 39)) == ["KEPT 4", "X 1", "X 4"]


def test_names_that_cannot_trade_are_refused(venue: TemporaryVenue) -> None:
    for name, problem in (("HOUSE", "counterparty"), ("A B", "allowed: 1 to 32"), ("demo", "not a member token")):
        with pytest.raises(ValueError, match=problem):
            venue.open_client(name)
    venue.open_client("BOT").close()
    venue.run_command("admin", "token", "revoke", "BOT")
    with pytest.raises(ValueError, match="unknown token"):
        venue.open_client("BOT")


def test_order_terms_and_cancel_on_disconnect_apply(venue: TemporaryVenue, bot: Client) -> None:
    venue.set_rules([{"side": "buy", "steps": ["accept"]}])
    iceberg = bot.sell("BTC/USD", 5, 60_005, display_quantity=1, expire_date=date(2199, 1, 1))
    assert (iceberg.display_quantity, iceberg.time_in_force, bot.cancel_all()) == (1, "gtd", 1)
    assert bot.sell("BTC/USD", 5, 59_990, min_quantity=2, time_in_force="ioc").status == "canceled"
    events = bot.follow_events(bot.get_cursor())
    with venue.open_client("BOT", cancel_on_disconnect=True) as guarded:
        order = guarded.buy("BTC/USD", 1, 1)
        venue.run_step(order.order_id, "disconnect")
        assert describe(events, 2) == ["accepted new 1", "canceled canceled 0"]
        venue.reset(keep_sessions=True)
        guarded.buy("BTC/USD", 2, 1)
    assert describe(events, 2) == ["accepted new 2", "canceled canceled 0"]


async def test_news_joining_and_the_tokens_of_the_console_work(venue: TemporaryVenue, bot: Client) -> None:
    news = bot.follow_news(bot.get_cursor())
    async with aiohttp.ClientSession(
        venue.url, headers={"Authorization": "Bearer demo"}, raise_for_status=True
    ) as http:
        await http.post("/api/v1/admin/news", json={"headline": "Hello", "participants": ["BOT"]})
        assert (next(news).headline, bot.list_news()[0].private) == ("Hello", True)
        async with connect_admin(venue.url, "demo") as admin:
            await admin.open_joining({}, "ABCDEF")
        joined = await (await http.post("/api/v1/join", json={"code": "abcdef", "name": "Ana"})).json()
        refused = await (await http.get("/api/v1/statement", raise_for_status=False)).json()
        assert refused["message"].startswith("the sandbox has no ledger")
        offered = await (await http.get("/api/v1/demo-tokens")).json()
    assert [it["token"] for it in offered["tokens"]] == ["acme", "bolt"]
    with Client(venue.url, joined["token"]) as ana:
        assert (ana.buy("BTC/USD", 1).status, ana.get_identity().participant) == ("filled", joined["participant"])


def test_balances_include_fees(venue: TemporaryVenue, bot: Client) -> None:
    alfa = {"symbol": "ALFA", "tick": "0.01", "lot": "1", "largest_order": 100, "maker_fee": "1", "taker_fee": "1"}
    venue.reset(instruments=[alfa], rules=[{"steps": ["fill", {"do": "correct", "quantity": 3}]}])
    bot.sell("ALFA", 10, 100, short_sale="yes")
    assert (read_totals(bot), bot.list_fills()[0].fee) == ({"ALFA": "-3", "USD": "297"}, 3)


def test_the_other_steps_end_or_delay_an_order(venue: TemporaryVenue, bot: Client) -> None:
    steps = (
        ["expire"],
        ["done_for_day"],
        ["accept", "reject"],
        ["cancel", "fill"],
        ["accept", {"do": "delay", "seconds": 3_600}, "fill"],
    )
    venue.set_rules([{"nth": number, "steps": each} for number, each in enumerate(steps, 1)])
    orders = [bot.buy("BTC/USD", 1, 1) for _ in steps]
    assert [bot.get_order(it.order_id).status for it in orders] == [
        "expired",
        "canceled",
        "canceled",
        "canceled",
        "new",
    ]
    assert (bot.list_fills(), read_totals(bot)) == ([], {"BTC": "1", "USD": "-1"})
