"""The member API of a running venue."""

import asyncio
import json
import os
import re
import signal
from collections.abc import Callable
from contextlib import suppress
from decimal import Decimal
from itertools import chain
from pathlib import Path

import aiohttp
import psutil
import pytest

from docs.generators.http_pages import http_pages
from ordinal.client.member import AsyncClient, Settlement
from ordinal.http.tokens import hash_token
from ordinal.web.member_api.order_desk import MEMBER_REQUEST_TIMEOUT_S
from tests.kit.configs import write_demo
from tests.kit.fix_client import FixClient, values
from tests.kit.member_client import MemberClient, MemberStream, add_token, build_order, open_member
from tests.kit.operations import admin, administer
from tests.kit.program import checkout
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S, until
from tests.ordinal.web.public_api.api_client import DOCUMENT, Json

pytestmark = pytest.mark.long


def select(document: Json, *keys: str) -> tuple[object, ...]:
    return tuple(document[key] for key in keys)


async def poll(client: MemberClient, path: str, condition: Callable[[Json], object]) -> Json:
    async with asyncio.timeout(DEADLINE_S):
        while not ((reply := await client.call("GET", path))[0] == 200 and condition(reply[1])):  # noqa: ASYNC110
            await asyncio.sleep(0.05)
    return reply[1]


# --- orders


async def test_an_order_is_entered_filled_replaced_and_canceled(acme: MemberClient, bolt: MemberClient) -> None:
    order = await acme.enter("buy", "10", "10.00", client_order_id="life-1")
    path = f"orders/{order['order_id']}"
    assert order | {"order_id": "", "time": ""} == {
        "order_id": "", "client_order_id": "life-1", "symbol": "ALFA", "side": "buy", "type": "limit",
        "time_in_force": "day", "quantity": "10", "price": "10.00", "stop_price": None, "post_only": False,
        "account": None, "status": "new", "filled_quantity": "0", "open_quantity": "10", "average_price": None,
        "reason": None, "session": "acme@venue", "time": "", "display_quantity": None, "min_quantity": None,
        "expire_time": None, "expire_date": None, "self_trade_prevention": None, "self_trade_id": None,
        "short_sale": "no",
    }  # fmt: skip

    sold = await bolt.enter("sell", "4", "9.50")
    assert select(sold, "status", "filled_quantity", "average_price") == ("filled", "4", "10")
    replaced = await acme.expect("PATCH", path, {"quantity": "20", "price": "9.99"})
    assert select(replaced, "status", "open_quantity", "price") == ("partially_filled", "16", "9.99")
    assert (await acme.expect("GET", "orders"))["orders"] == [replaced]

    canceled = await acme.expect("DELETE", path)
    assert select(canceled, "status", "reason", "filled_quantity") == ("canceled", "REQUESTED", "4")
    assert await acme.expect("DELETE", path) == await acme.expect("GET", path) == canceled
    assert (await acme.expect("GET", "orders"))["orders"] == []
    assert canceled in (await acme.expect("GET", "orders", status="all"))["orders"]
    assert (await acme.expect("GET", "orders", client_order_id="life-1"))["orders"] == [canceled]
    assert await acme.fail("PATCH", path, {"price": "9.98"}) == (422, "ORDER_ENDED")
    assert await bolt.fail("DELETE", f"orders/{sold['order_id']}") == (422, "ORDER_ENDED")


async def test_order_types_reach_the_matcher(acme: MemberClient, bolt: MemberClient) -> None:
    await bolt.enter("sell", "5", "11.00", time_in_force="gtc")
    assert await acme.fail("POST", "orders", build_order(price="11", post_only=True)) == (422, "POST_ONLY_WOULD_TRADE")
    killed = await acme.enter("buy", "6", "11.00", time_in_force="fok")
    assert select(killed, "status", "reason") == ("canceled", "FILL_OR_KILL")
    market = await acme.enter("buy", "6", None, type="market")
    assert select(market, "status", "reason", "filled_quantity") == ("canceled", "MARKET_REMAINDER", "5")
    stop = await acme.enter("buy", "1", "13.00", type="stop_limit", stop_price="12.00")
    moved = await acme.expect("PATCH", f"orders/{stop['order_id']}", {"stop_price": "12.50"})
    assert select(moved, "type", "price", "stop_price") == ("stop_limit", "13.00", "12.50")


async def test_instructions_reach_the_matcher(acme: MemberClient, bolt: MemberClient) -> None:
    iceberg = await bolt.enter("sell", "50", "11.00", display_quantity="5", short_sale="yes", self_trade_id="desk")
    assert select(iceberg, "side", "short_sale", "display_quantity", "self_trade_id") == ("sell", "yes", "5", "desk")
    behind = await bolt.enter("sell", "5", "11.00")
    too_few = await acme.enter("buy", "60", "11.00", time_in_force="ioc", min_quantity="56")
    assert select(too_few, "min_quantity", "reason", "filled_quantity") == ("56", "MIN_QTY_NOT_MET", "0")
    taken = await acme.enter("buy", "10", None, type="market_to_limit")
    assert select(taken, "type", "price", "status") == ("market_to_limit", "11.00", "filled")
    assert (await bolt.expect("GET", f"orders/{behind['order_id']}"))["status"] == "filled"  # after the first peak
    own = await bolt.enter("buy", "1", "11.00", self_trade_prevention="cancel_oldest", self_trade_id="desk")
    assert select(own, "status", "self_trade_prevention") == ("new", "cancel_oldest")
    assert (await bolt.expect("GET", f"orders/{iceberg['order_id']}"))["reason"] == "SELF_TRADE"


async def test_a_replace_changes_instructions_and_keeps_the_others(acme: MemberClient) -> None:
    order = await acme.enter("sell", "50", "90.00", time_in_force="gtd", expire_time="2200-01-01T02:00:00.5+02:00")
    path, keys = f"orders/{order['order_id']}", ("time_in_force", "expire_time", "expire_date")
    assert select(order, *keys) == ("gtd", "2200-01-01T00:00:00.500000Z", None)
    change = {"display_quantity": "5", "post_only": True, "short_sale": "exempt", "self_trade_prevention": "decrement"}
    assert await acme.expect("PATCH", path, change) | {"client_order_id": "", "time": ""} == (
        order | change | {"client_order_id": "", "time": ""}
    )
    assert select(await acme.expect("PATCH", path, {"expire_date": "2200-03-01"}), *keys) == ("gtd", None, "2200-03-01")
    last = await acme.expect("PATCH", path, {"time_in_force": "gtc"})
    assert select(last, *keys, *change) == ("gtc", None, None, *change.values())
    for ignored in ({"post_only": False}, {"min_quantity": "0", "quantity": "9"}):
        assert await acme.fail("PATCH", path, ignored) == (400, "invalid_request")


async def test_invalid_terms_are_named_as_in_the_json(acme: MemberClient) -> None:
    gtd = {"time_in_force": "gtd"}
    cases: list[tuple[Json, str, str]] = [
        ({"price": "10.001"}, "PRICE_OFF_TICK", "price is not a multiple of the tick (10.001; tick size 0.01)"),
        ({"display_quantity": "11"}, "INVALID_MAX_FLOOR", "display_quantity must be a positive multiple of the lot"),
        ({"display_quantity": "0"}, "INVALID_MAX_FLOOR", "at most quantity, on an order that can rest (0; allowed"),
        ({"min_quantity": "5"}, "UNSUPPORTED_TERM", "(min_quantity=5 on an order that can rest; omit it"),
        ({"min_quantity": "0.5"}, "UNSUPPORTED_TERM", "(min_quantity=0.5; send a multiple of the lot size, at most q"),
        (gtd, "INVALID_EXPIRY", "time_in_force gtd needs either an expire_time or an expire_date"),
        (gtd | {"expire_date": "0001-01-01"}, "INVALID_EXPIRY", "expire_date that has not passed"),
        (gtd | {"expire_time": "2200-01-01T00:00:00"}, "invalid_request", "allowed: a time with its offset from UTC"),
        (gtd | {"expire_time": "0001-01-01T00:00:00+01:00"}, "invalid_request", "expire_time: 0001-01-01T00:00:00+"),
        ({"short_sale": "yes"}, "invalid_request", "short_sale: yes is not allowed with side buy"),
        ({"type": "market_to_limit"}, "invalid_request", "price: not allowed with type market_to_limit"),
    ]
    for terms, code, text in cases:
        _, error = await acme.call("POST", "orders", build_order() | terms)
        assert (error["code"], text in error["message"]) == (code, True), error


async def test_a_retry_repeats_every_term_even_if_only_the_log_knows_them(venue: RunningVenue) -> None:
    terms = {"time_in_force": "gtd", "expire_date": "2200-01-01", "display_quantity": "5", "self_trade_id": "a"}
    order, others = build_order("sell", "10", "95.00", **terms), [
        {"expire_date": "2200-01-02"}, {"display_quantity": "6"}, {"self_trade_id": "b"}, {"short_sale": "yes"},
        {"self_trade_prevention": "cancel_both"}, {"min_quantity": "1"},
    ]  # fmt: skip
    change = {"client_order_id": "every-term", "display_quantity": "4"}
    administer(venue, "participant", "add", "RETRY")
    for name in ("retry-1", "retry-2"):  # the monitor forgets a participant with its last token
        async with open_member(venue, add_token(venue, name, "RETRY")) as member:
            entered = await member.expect("POST", "orders", order)
            assert await member.expect("POST", "orders", order | {"min_quantity": "0"}) == entered
            assert {await member.fail("POST", "orders", order | it) for it in others} == {(409, "conflict")}
            path = f"orders/{entered['order_id']}"
            assert await member.expect("PATCH", path, change) == await member.expect("PATCH", path, change)
            assert await member.fail("PATCH", path, change | {"display_quantity": "3"}) == (409, "conflict")
        administer(venue, "token", "revoke", name)


async def test_cancel_all_covers_every_partition_and_session(venue: RunningVenue, acme: MemberClient) -> None:
    fix = await venue.logged_on("ACME-1")
    await fix.order("by-fix", "sell 1 ALFA 99")
    await poll(acme, "orders", lambda it: [order["session"] for order in it["orders"]] == ["ACME-1"])
    fix.close()
    await acme.enter()
    await acme.enter(symbol="GAMA")
    await acme.enter(symbol="GAMA")
    assert await acme.expect("DELETE", "orders", symbol="ALFA", side="buy") == {"canceled": 1}
    assert await acme.fail("DELETE", "orders", symbol="NONE") == (422, "UNKNOWN_SYMBOL")
    assert await acme.expect("DELETE", "orders") == {"canceled": 3}


async def test_a_retry_returns_the_first_outcome(acme: MemberClient) -> None:
    order, off_tick = build_order(), build_order(price="10.001", symbol="GAMA")
    async with acme.open_stream() as stream:
        first, *others = await asyncio.gather(*(acme.expect("POST", "orders", order) for _ in range(3)))
        assert [*others, await acme.expect("POST", "orders", order | {"price": "10"})] == [first] * 3
        reject, *rejects = await asyncio.gather(*(acme.call("POST", "orders", off_tick) for _ in range(3)))
        assert (reject[0], reject[1]["code"]) == (422, "PRICE_OFF_TICK")
        assert [*rejects, await acme.call("POST", "orders", off_tick)] == [reject] * 3
        path, change = f"orders/{first['order_id']}", {"client_order_id": "retry-2", "price": "9.00"}
        assert await acme.expect("PATCH", path, change) == await acme.expect("PATCH", path, change)
        assert (await acme.expect("POST", "orders", order))["price"] == "9.00"
        await acme.expect("DELETE", path)
        events = [(await stream.receive())["event"] for _ in range(4)]
    assert events == ["accepted", "rejected", "replaced", "canceled"]


@pytest.mark.parametrize("change", [{"symbol": "GAMA"}, {"side": "sell"}, {"quantity": "11"}, {"time_in_force": "gtc"}])
async def test_an_id_with_other_terms_is_a_conflict(acme: MemberClient, change: Json) -> None:
    order = build_order()
    replies = await asyncio.gather(*(acme.call("POST", "orders", each) for each in (order, order | change)))
    assert sorted(status for status, _ in replies) == [200, 409]
    assert [(await acme.call("POST", "orders", each))[0] for each in (order, order | change)] == [
        it[0] for it in replies
    ]
    [entered] = (await acme.expect("GET", "orders"))["orders"]
    amendment = {"client_order_id": order["client_order_id"], "price": "9.00"}
    assert await acme.fail("PATCH", f"orders/{entered['order_id']}", amendment) == (409, "conflict")


@pytest.mark.parametrize(
    ("terms", "price", "error"),
    [
        ({"type": "stop", "stop_price": "900"}, "0", (400, "invalid_request")),
        ({"type": "stop", "stop_price": "900"}, "5", (422, "UNSUPPORTED_TERM")),
        ({"type": "market", "time_in_force": "at_the_close"}, "0.00", (400, "invalid_request")),
        ({"type": "stop_limit", "stop_price": "900", "price": "901"}, "0", (422, "PRICE_MALFORMED")),
        ({"price": "1"}, "0", (422, "PRICE_MALFORMED")),
    ],
)
async def test_a_replace_with_an_invalid_price_changes_nothing(
    acme: MemberClient, terms: Json, price: str, error: tuple[int, str]
) -> None:
    order = await acme.expect("POST", "orders", build_order(price=None) | terms)
    path, amendment = f"orders/{order['order_id']}", {"quantity": "500", "price": price}
    assert await acme.fail("PATCH", path, amendment) == error
    async with acme.open_stream() as stream:
        assert (await stream.request("replace", order_id=order["order_id"], amendment=amendment))["code"] == error[1]
    assert await acme.expect("GET", path) == order


async def test_error_of_a_refused_replace_has_the_order_on_a_websocket(acme: MemberClient) -> None:
    order = await acme.expect("POST", "orders", build_order(price="2"))
    async with acme.open_stream() as stream:
        retreat = {"quantity": "999999999999", "price": "1"}
        error = await stream.request("replace", order_id=order["order_id"], amendment=retreat)
    assert (error["code"], error["order"]["status"]) == ("QUANTITY_TOO_LARGE", "canceled")


async def test_requests_in_flight_for_one_order_get_their_own_replies(acme: MemberClient) -> None:
    order_id = (await acme.enter())["order_id"]
    async with acme.open_stream() as stream:
        for size in map(str, range(1, 21)):
            request = {"type": "replace", "request_id": size, "order_id": order_id, "amendment": {"quantity": size}}
            await stream.socket.send_json(request)
        await stream.socket.send_json({"type": "cancel", "request_id": "end", "order_id": order_id})
        replies = [await stream.receive("event") for _ in range(21)]
    assert {it["request_id"]: select(it["order"], "quantity", "status") for it in replies} == {
        **{str(size): (str(size), "new") for size in range(1, 21)},
        "end": ("20", "canceled"),
    }


async def test_a_reused_id_does_not_get_the_reply_of_another_replace(acme: MemberClient) -> None:
    path = f"orders/{(await acme.enter())['order_id']}"
    off_tick, both = {"client_order_id": "own-1", "price": "9.001"}, {"client_order_id": "own-2", "price": "9.00"}
    assert await acme.fail("PATCH", path, off_tick) == await acme.fail("PATCH", path, off_tick)
    assert await acme.fail("PATCH", path, off_tick | {"price": "9.00"}) == (409, "conflict")
    await acme.expect("PATCH", path, both | {"quantity": "5"})
    await acme.expect("PATCH", path, {"price": "8.00"})
    assert await acme.fail("PATCH", path, both) == (409, "conflict")


async def test_an_id_with_an_order_in_each_partition_finds_both(venue: RunningVenue, acme: MemberClient) -> None:
    fix = await venue.logged_on("ACME-2")
    for symbol in ("ALFA", "GAMA"):  # as two nodes would, which have not seen each other's order
        await fix.order("twice", f"buy 10 {symbol} 10.00")
    orders = (await poll(acme, "orders", lambda it: len(it["orders"]) == 2))["orders"]
    fix.close()
    retries = [build_order(client_order_id="twice", symbol=symbol, time_in_force="gtc") for symbol in ("ALFA", "GAMA")]
    assert [await acme.call("POST", "orders", retry) for retry in retries] == [(200, order) for order in orders]
    assert (await acme.expect("GET", "orders", client_order_id="twice"))["orders"] == orders


async def test_bad_input_enters_no_order(acme: MemberClient) -> None:
    changes: list[Json] = [
        {"client_order_id": "a\x0138=999"}, {"client_order_id": "é"}, {"client_order_id": "a\n"}, {"account": "\x01"},
        {"client_order_id": ""}, {"client_order_id": "x" * 65}, {"symbol": "AL\x01FA"}, {"symbol": "\ud800"},
        {"quantity": 10}, {"quantity": "1e3"}, {"quantity": "-1"}, {"quantity": "9" * 400}, {"quantity": "\u0661"},
        {"price": "NaN"}, {"price": None}, {"type": "market"}, {"stop_price": "1"}, {"side": "BUY"}, {"prize": "1"},
    ]  # fmt: skip
    cursor = (await acme.expect("GET", "orders"))["cursor"]
    for change in changes:
        assert (await acme.fail("POST", "orders", build_order() | change))[0] == 400, change
    assert await acme.fail("POST", "orders", build_order(account="x" * 5_000)) == (413, "too_large")
    assert await acme.fail("PATCH", "orders/sym-1-1", {}) == (400, "invalid_request")
    assert await acme.fail("PATCH", "orders/sym-1-1", {"price": "9", "stop_price": "0.0"}) == (400, "invalid_request")
    assert await acme.fail("GET", "fills", cursor="sym-9:1") == (400, "invalid_request")
    assert await acme.expect("GET", "orders") == {"orders": [], "cursor": cursor}
    _, error = await acme.call("POST", "orders", build_order() | {"price": 10.5})
    assert error["message"].endswith('`$.price`; send numbers as decimal text in quotes, such as "10.25"')


async def test_the_kill_switch_applies(venue: RunningVenue, acme: MemberClient) -> None:
    order = await acme.enter()
    administer(venue, "kill", "session", "acme@venue", "--why", "test")
    assert await acme.fail("POST", "orders", build_order()) == (422, "KILL_SWITCH")
    administer(venue, "unkill", "session", "acme@venue", "--why", "test")
    assert (await acme.expect("GET", f"orders/{order['order_id']}"))["reason"] == "KILL_SWITCH"


async def test_a_disabled_session_enters_no_order(venue: RunningVenue, acme: MemberClient) -> None:
    administer(venue, "session", "disable", "acme@venue")
    # The gateway logs the session out just after the command. A request that crosses the Logout has an unknown outcome.
    async with asyncio.timeout(DEADLINE_S):
        while (await acme.call("DELETE", "orders"))[0] != 403:  # noqa: ASYNC110
            await asyncio.sleep(0.05)
    refused = await acme.fail("POST", "orders", build_order())
    administer(venue, "session", "enable", "acme@venue")
    assert refused == (403, "forbidden")
    assert [await acme.enter()] == (await acme.expect("GET", "orders"))["orders"]


async def test_an_order_outlives_the_history_that_is_loaded(venue: RunningVenue) -> None:
    fix = await venue.logged_on("CRUX-1")
    await fix.order("old", "buy 1 ALFA 1.00")
    await fix.order("ended", "buy 1 ALFA 1.00")
    await fix.cancel("cancel", "ended")
    old_id, ended_id, _ = values(await fix.until("|11=cancel|"), 37)
    for _ in range(51):
        await fix.send(b"".join(fix.frame("H", f"11={name}|55=ALFA|54=1|") for name in (*["none"] * 99, "last")))
        await fix.until("|11=last|")
    fix.close()
    async with open_member(venue, add_token(venue, "late", "CRUX")) as late:
        assert [it["order_id"] for it in (await late.expect("GET", "orders"))["orders"]] == [old_id]
        assert await late.fail("POST", "orders", build_order(client_order_id="old", symbol="GAMA")) == (409, "conflict")
        repeated = await late.enter("buy", "1", "1.00", client_order_id="ended", time_in_force="gtc")
        assert select(repeated, "order_id", "status") == (ended_id, "canceled")
        assert (await late.expect("DELETE", f"orders/{old_id}"))["status"] == "canceled"


# --- fills and positions


async def test_fills_have_fees_corrections_and_busts(
    venue: RunningVenue, acme: MemberClient, bolt: MemberClient
) -> None:
    for symbol in ("BETA", "GAMA", "BETA"):
        await acme.enter("buy", "100", "20.00", symbol=symbol)
        await bolt.enter("sell", "100", "20.00", symbol=symbol)
    [taken] = (await bolt.expect("GET", "fills", limit=1))["fills"]
    assert select(taken, "side", "liquidity", "fee", "fee_asset") == ("sell", "taker", "4.00", "USD")
    administer(venue, "correct", taken["trade_id"], "--quantity", "50", "--why", "test")
    administer(venue, "bust", taken["trade_id"], "--why", "test")
    await poll(acme, "fills", lambda it: it["fills"][0]["kind"] == "bust")

    first = await acme.expect("GET", "fills", limit=3)
    second = await acme.expect("GET", "fills", limit=2, cursor=first["next"])
    assert [select(it, "kind", "symbol", "quantity", "fee") for it in first["fills"] + second["fills"]] == [
        ("bust", "BETA", "0", "0.00"),
        ("correction", "BETA", "50", "-1.00"),
        ("fill", "BETA", "100", "-2.00"),
        ("fill", "GAMA", "100", None),
        ("fill", "BETA", "100", "-2.00"),
    ]
    assert {it["trade_id"] for it in first["fills"]} == {taken["trade_id"]}
    assert select(await acme.expect("GET", "fills", symbol="DLTA"), "fills", "next", "history_removed") == (
        [],
        None,
        False,
    )


async def test_a_trade_appears_in_balances_and_positions(acme: MemberClient, bolt: MemberClient) -> None:
    def find_gain(valuation: Json) -> list[tuple[object, ...]]:
        rows = (it for it in valuation["positions"] if it["asset"] == "DLTA")
        return [(Decimal(it["quantity"]) - Decimal(it["net_deposits"]), it["price"]) for it in rows]

    await acme.enter("buy", "7", "12.00", symbol="DLTA")
    await bolt.enter("sell", "7", "12.00", symbol="DLTA")
    valuation = await poll(acme, "positions", lambda it: find_gain(it) == [(7, "12.00")])
    balances = await acme.expect("GET", "balances")
    assert (valuation["participant"], balances["account"], "DLTA" in balances["balances"]) == ("ACME", "ACME", True)


async def test_balances_and_positions_include_each_reported_fill(acme: MemberClient, bolt: MemberClient) -> None:
    async def read_totals(member: MemberClient, symbol: str) -> list[int]:
        balances, valuation = await asyncio.gather(member.expect("GET", "balances"), member.expect("GET", "positions"))
        position = sum(int(it["quantity"]) for it in valuation["positions"] if it["asset"] == symbol)
        return [int(balances["balances"].get(symbol, {"total": 0})["total"]), position]

    for symbol in ("ALFA", "GAMA"):
        [bought, _], [sold, _] = await read_totals(acme, symbol), await read_totals(bolt, symbol)
        await bolt.enter("sell", "5", "10.00", symbol=symbol)
        for count in range(1, 6):
            await acme.enter("buy", "1", "10.00", symbol=symbol)
            totals = await asyncio.gather(read_totals(acme, symbol), read_totals(bolt, symbol))
            assert totals == [[bought + count] * 2, [sold - count] * 2]


# --- cancel on disconnect


async def list_open_ids(member: MemberClient) -> set[str]:
    return {order["client_order_id"] for order in (await member.expect("GET", "orders"))["orders"]}


async def test_a_lost_websocket_cancels_the_orders_of_its_token(venue: RunningVenue, acme: MemberClient) -> None:
    async with open_member(venue, add_token(venue, "bot", "ACME")) as bot, acme.open_stream() as events:
        await acme.enter(client_order_id="other-token")
        await bot.enter(client_order_id="earlier")
        async with bot.open_stream():
            pass
        async with bot.open_stream(cancel_on_disconnect=True) as stream:
            assert stream.first["cancel_on_disconnect"] is True
            await stream.request("enter", order=build_order(client_order_id="by-socket", symbol="GAMA"))
            await bot.enter(client_order_id="by-rest", require_cancel_on_disconnect=True)
            await bot.enter(client_order_id="gtc", time_in_force="gtc")
            assert await list_open_ids(acme) == {"other-token", "earlier", "by-socket", "by-rest", "gtc"}
            for _ in range(20):  # in flight at the disconnect
                await stream.socket.send_json({"type": "enter", "request_id": "r", "order": build_order()})
        while (event := await events.receive())["event"] != "canceled":
            pass
        assert event["order"]["reason"] == "CANCEL_ON_DISCONNECT"
        assert await bot.fail("POST", "orders", build_order(require_cancel_on_disconnect=True)) == (503, "not_ready")
        await bot.enter(client_order_id="later")
        assert await list_open_ids(acme) == {"other-token", "later"}

        async with bot.open_stream(cancel_on_disconnect=True):
            administer(venue, "token", "revoke", "bot")
            await poll(acme, "orders", lambda it: len(it["orders"]) == 1)
    secret = add_token(venue, "watcher", "ACME", "viewer")
    async with open_member(venue, secret) as viewer, viewer.open_stream(cancel_on_disconnect=True) as stream:
        assert stream.first["code"] == "forbidden"


# --- the WebSocket


async def test_a_stream_resumes_after_any_event(acme: MemberClient, bolt: MemberClient) -> None:
    async with acme.open_stream() as stream:
        await acme.enter("buy", "5", "10.00")
        await acme.enter(symbol="GAMA")
        await bolt.enter("sell", "5", "10.00")
        await acme.expect("DELETE", "orders")
        events = [await stream.receive() for _ in range(4)]
    assert sorted(it["event"] for it in events) == ["accepted", "accepted", "canceled", "fill"]
    for count, event in enumerate((stream.first, *events[:-1])):
        async with acme.open_stream(cursor=event["cursor"]) as resumed:
            rest = [await resumed.receive() for _ in events[count:]]
        assert sorted(it["exec_id"] for it in rest) == sorted(it["exec_id"] for it in events[count:])


async def test_a_stream_catches_up_from_the_log(acme: MemberClient) -> None:
    async with acme.open_stream() as stream:
        for number in range(300):
            order = build_order(client_order_id=f"log-{number}", time_in_force="ioc")
            await stream.socket.send_json({"type": "enter", "request_id": str(number), "order": order})
        assert {(await stream.receive("event"))["type"] for _ in range(300)} == {"order"}
    async with acme.open_stream(cursor=stream.first["cursor"]) as resumed:
        events = [select(await resumed.receive(), "client_order_id", "event") for _ in range(600)]
    assert events == [(f"log-{number}", event) for number in range(300) for event in ("accepted", "canceled")]


async def test_orders_are_managed_over_the_websocket(acme: MemberClient) -> None:
    async with acme.open_stream() as stream:
        assert select(stream.first, "type", "participant", "may_trade") == ("authenticated", "ACME", True)
        order_id = (await stream.request("enter", order=build_order()))["order"]["order_id"]
        replaced = await stream.request("replace", order_id=order_id, amendment={"quantity": "3"})
        assert (replaced["request_id"], replaced["order"]["quantity"]) == ("r1", "3")
        assert (await stream.request("cancel", order_id=order_id))["order"]["status"] == "canceled"
        assert await stream.request("cancel_all") == {"type": "canceled", "canceled": 0, "request_id": "r1"}
        assert (await stream.request("enter", order=build_order(symbol="NONE")))["code"] == "UNKNOWN_SYMBOL"
        assert (await stream.request("enter", order={}))["code"] == "invalid_request"
        await stream.socket.send_str("{")
        assert select(await stream.receive("event"), "request_id", "code") == (None, "malformed_json")
        assert (await stream.socket.receive()).data == 1008


@pytest.mark.parametrize(
    ("fields", "code"),
    [
        ({"token": "wrong"}, "unauthorized"),
        ({"token": "demo"}, "forbidden"),
        ({"cursor": "1"}, "invalid_request"),
        ({"cursor": "sym-1:999999999"}, "conflict"),
    ],
)
async def test_a_stream_needs_a_member_token_and_a_valid_cursor(acme: MemberClient, fields: Json, code: str) -> None:
    async with acme.open_stream(**fields) as stream:
        assert select(stream.first, "type", "code") == ("error", code)


async def test_another_origin_is_rejected(acme: MemberClient) -> None:
    with pytest.raises(aiohttp.WSServerHandshakeError, match="403"):
        await acme.session.ws_connect("/api/v1/member/stream", origin="https://evil.example")
    headers = {"Origin": "https://evil.example", "Authorization": "Bearer acme"}
    async with acme.session.post("/api/v1/orders", json=build_order(), headers=headers) as reply:
        assert (await reply.json())["code"] == "forbidden_origin"


# --- tokens


async def test_a_member_cannot_see_or_change_the_orders_of_another(acme: MemberClient, bolt: MemberClient) -> None:
    async with bolt.open_stream() as stream:
        order = await acme.enter(client_order_id="shared-id")
        path = f"orders/{order['order_id']}"
        for method, body in (("GET", None), ("PATCH", {"price": "1.00"}), ("DELETE", None)):
            assert await bolt.fail(method, path, body) == (404, "unknown_order")
        assert (await bolt.expect("GET", "orders", client_order_id="shared-id"))["orders"] == []
        assert await bolt.expect("DELETE", "orders") == {"canceled": 0}
        own = await bolt.enter(client_order_id="shared-id")
        assert (await stream.receive())["order"] == own
    assert await acme.expect("GET", path) == order


async def test_a_member_token_opens_no_operator_route(venue: RunningVenue, acme: MemberClient) -> None:
    paths = [path for path in DOCUMENT["paths"] if path.startswith(("/api/v1/admin/", "/api/v1/operator/"))]
    assert len(paths) > 30
    for path in paths:
        for method in DOCUMENT["paths"][path]:
            target = path.removeprefix("/api/v1/").replace("{", "").replace("}", "")
            assert await acme.fail(method.upper(), target) == (403, "forbidden"), path
    async with aiohttp.ClientSession(venue.ledger_url, headers={"Authorization": "Bearer acme"}) as ledger:
        routes = (await (await ledger.get("/openapi.json")).json())["paths"]
        allowed = set()
        for path in routes:
            for method in routes[path]:
                target = path.format(account="BOLT", id=10**9, day="2026-01-01", name="f", reference="r")
                async with ledger.request(method, target) as reply:
                    allowed |= set() if reply.status == 403 else {path}
        assert allowed == {"/v1/assets", "/v1/transactions/{id}"}
        assert (await (await ledger.get("/v1/accounts/ACME/balances")).json())["account"] == "ACME"
    async with open_member(venue, "demo") as operator:
        assert await operator.fail("POST", "orders", build_order()) == (403, "forbidden")


async def test_a_read_only_token_cannot_trade(venue: RunningVenue, acme: MemberClient) -> None:
    secret, order = add_token(venue, "risk", "ACME", "viewer"), await acme.enter()
    async with open_member(venue, secret) as viewer, viewer.open_stream() as stream:
        assert select(await viewer.expect("GET", "member"), "token", "participant", "may_trade") == (
            "risk",
            "ACME",
            False,
        )
        assert (await viewer.expect("GET", "orders"))["orders"] == [order]
        assert await viewer.fail("POST", "orders", build_order()) == (403, "forbidden")
        assert await viewer.fail("DELETE", "orders") == (403, "forbidden")
        assert (await stream.request("cancel_all"))["code"] == "forbidden"


async def test_the_fix_port_cannot_reach_or_disturb_a_token_session(venue: RunningVenue) -> None:
    secret = add_token(venue, "target", "CRUX")
    for password in (secret, f"$sha256${hash_token(secret)}", *["wrong"] * 31):  # one more than `failed_logons`
        fix = await FixClient.connect(venue.order_entry_port, "target@venue")
        await fix.log_on(f"98=0|108=30|141=Y|554={password}|")
        assert await fix.first_frame() == ""
        fix.close()
    assert (await venue.status("venue", "gateway")).rejections["TOKEN_SESSION"] == 33
    async with open_member(venue, secret) as target:
        assert (await target.enter("sell", "1", "500.00", symbol="GAMA", time_in_force="ioc"))["status"] == "canceled"


async def test_health_fails_while_no_gateway_can_be_reached_for_an_order(venue: RunningVenue) -> None:
    socket = venue.data / "run" / "venue.hop"
    assert socket.stat().st_mode & 0o777 == 0o600
    moved = socket.rename(socket.with_suffix(".moved"))
    try:
        await until(lambda: "member API" in venue.reasons())
        assert (venue.http("/health/ready")[0], venue.health()["status"]) == (503, "failed")
        assert venue.reasons()["member API"] == (
            "no gateway takes orders from venue: venue is not running, or does not listen on venue.hop"
        )
    finally:
        moved.rename(socket)
    await until(lambda: "member API" not in venue.reasons())


async def test_revocation_closes_streams_and_removes_the_session(venue: RunningVenue) -> None:
    secret = add_token(venue, "desk", "CRUX")
    async with open_member(venue, secret) as desk, desk.open_stream() as stream:
        await desk.enter("sell", "1", "500.00", symbol="GAMA")
        assert admin(venue, "session", "remove", "desk@venue")[0] != 0
        administer(venue, "token", "revoke", "desk")
        assert select(await stream.receive("event"), "code", "message") == ("unauthorized", "the token was revoked")
        assert await desk.fail("GET", "orders") == (401, "unauthorized")
    assert "desk@venue" not in administer(venue, "session", "list")
    async with open_member(venue, add_token(venue, "desk", "BOLT")) as renewed:
        assert (await renewed.enter())["session"] == "desk@venue"
        assert await renewed.expect("DELETE", "orders", symbol="GAMA") == {"canceled": 0}
    files = [path for path in (venue.log, *venue.data.rglob("*")) if path.is_file()]
    assert [path for path in files if secret.encode() in path.read_bytes()] == []


async def test_a_token_has_a_rate_limit(tmp_path: Path) -> None:
    """The limit is lowered, because a busy host cannot answer enough requests to reach the real one."""
    low_limit = ("ordinal/web/member_api/members.py", "MEMBER_REQUESTS_PER_S = 1_000", "MEMBER_REQUESTS_PER_S = 1")
    sources = checkout(tmp_path / "sources", low_limit)
    config = write_demo(tmp_path, clearing=True, layout="single")
    with running_venue(tmp_path / "data", config, sources) as venue:
        venue.wait_until_healthy()
        async with open_member(venue, "acme") as acme, open_member(venue, "bolt") as bolt:
            await acme.expect("GET", "fills")  # a list counts as 20 requests
            assert await acme.fail("GET", "fills") == (429, "overloaded")
            await bolt.expect("GET", "fills")


def test_the_demo_lists_its_member_tokens(venue: RunningVenue) -> None:
    assert json.loads(venue.http("/api/v1/demo-tokens")[1]) == {
        "tokens": [{"token": "acme", "participant": "ACME"}, {"token": "bolt", "participant": "BOLT"}],
        "operator": "demo",
    }


async def test_list_of_several_slices_has_each_selected_order_once(acme: MemberClient) -> None:
    entered = [await acme.enter("buy", "1", "1.00", symbol="BETA" if n % 128 else "ALFA") for n in range(260)]
    for symbol, expected in (({}, entered), ({"symbol": "ALFA"}, entered[::128]), ({"symbol": "GAMA"}, [])):
        assert (await acme.expect("GET", "orders", **symbol))["orders"] == expected


# --- contracts


async def test_a_web_member_trades_a_contract_without_self_trades_and_hears_of_its_settlement(
    venue: RunningVenue,
) -> None:
    terms = "--tick 0.01 --lot 1 --largest-order 100 --cash-settled --max-price 1"
    administer(venue, "instrument", "add", "RAIN", *terms.split())
    for name in ("EAST", "WEST"):
        options = "--credit-check --self-trade-prevention cancel_newest --set opening_balances.USD=100"
        administer(venue, "participant", "add", name, *options.split())
    tokens = [add_token(venue, f"contract-{n}", name) for n, name in enumerate(("EAST", "WEST", "WEST"))]
    async with (
        open_member(venue, tokens[0]) as east,
        open_member(venue, tokens[1]) as west,
        open_member(venue, tokens[2]) as second_west,
    ):
        await poll(second_west, "member", bool)
        await west.enter("sell", "10", "0.40", symbol="RAIN")
        own = await second_west.enter("buy", "1", "0.40", symbol="RAIN")
        assert select(own, "status", "reason") == ("canceled", "SELF_TRADE")
        await east.enter("buy", "10", "0.40", symbol="RAIN")
        balances = await west.expect("GET", "balances")
        assert select(balances["balances"]["USD"], "total", "collateral") == ("104.00", "10.00")
        valuation = await poll(west, "positions", lambda it: it["equity"] == "100.00")
        assert [select(it, "price", "collateral") for it in valuation["positions"]] == [("0.40", "0"), ("1", "10.00")]

        cursor = (await west.expect("GET", "member"))["cursor"]
        async with west.open_stream(cursor=cursor) as stream:
            administer(venue, "instrument", "settle", "RAIN", "--price", "0", "--after", "3600")
            await poll(west, "positions", lambda it: it["pnl"] == "4.00")
            administer(venue, "instrument", "settle", "RAIN", "--price", "1", "--confirm")
            while (event := await stream.receive())["event"] != "settlement":
                pass
        paid = {"symbol": "RAIN", "position": "-10", "price": "1", "payment": "-10.00", "asset": "USD"}
        assert select(event, "settlement", "order", "order_id") == (paid, None, None)
        assert (await west.expect("GET", "balances"))["balances"]["USD"]["total"] == "94.00"

    async with AsyncClient(f"http://{venue.host}:{venue.http_port}", tokens[2]) as client:
        replayed = await anext(it async for it in client.follow_events(cursor) if it.settlement)
    assert replayed.cursor == event["cursor"]
    assert replayed.settlement == Settlement(
        "RAIN", position=Decimal(-10), price=Decimal(1), payment=Decimal(-10), asset="USD"
    )


# --- the reference


async def test_the_examples_of_the_reference_succeed(venue: RunningVenue, acme: MemberClient) -> None:
    (page,) = (it.text for it in http_pages() if it.name == "member")
    sections = re.findall(r"^### ([A-Z]+ /\S+)\n(.*?)(?=^#)", page, re.DOTALL | re.MULTILINE)
    examples = {route: re.findall(r"```\w+\n(.*?)\n```", text, re.DOTALL) for route, text in sections}
    assert len(examples) == 12
    assert all(examples.values())
    (messages,) = examples.pop("GET /api/v1/member/stream")
    variables = {"URL": f"http://{venue.host}:{venue.http_port}", "TOKEN": "acme", "PATH": os.environ["PATH"]}
    for command in chain.from_iterable(examples.values()):
        variables["ORDER_ID"] = (await acme.enter("buy", "10", "9.00"))["order_id"]
        shell = await asyncio.create_subprocess_shell(f"{command} -si", env=variables, stdout=asyncio.subprocess.PIPE)
        assert (reply := (await shell.communicate())[0]).startswith(b"HTTP/1.1 200"), (command, reply)

    async with acme.session.ws_connect("/api/v1/member/stream") as socket:
        replies = []
        for message in messages.splitlines():
            await socket.send_str(message)
            replies.append((await MemberStream(socket).receive("event"))["type"])
    assert replies == ["authenticated", "order", "canceled"]


async def test_statement_of_a_past_day_may_take_longer_than_an_order(
    venue: RunningVenue, acme: MemberClient, bolt: MemberClient
) -> None:
    await acme.expect("POST", "orders", build_order("buy"))
    await bolt.expect("POST", "orders", build_order("sell"))
    # This starts the child that replays the log, which the venue keeps. Suspended, it is as slow as on a busy machine.
    await bolt.expect("GET", "statement", last_day="2000-01-01")
    children = psutil.Process(venue.pids()[venue.find("monitor")]).children()

    def signal_children(number: int) -> None:
        for child in children:
            with suppress(psutil.NoSuchProcess):
                child.send_signal(number)

    signal_children(signal.SIGSTOP)
    try:
        request = asyncio.create_task(bolt.call("GET", "statement", last_day="2001-01-01"))
        await asyncio.wait([request], timeout=MEMBER_REQUEST_TIMEOUT_S + 1)
        assert not request.done(), request.result()
    finally:
        signal_children(signal.SIGCONT)
    status, statement = await request
    assert (status, statement["entries"]) == (200, [])
