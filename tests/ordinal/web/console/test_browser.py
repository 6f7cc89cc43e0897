"""The console in headless Chromium, against a running venue."""

import asyncio
import json
import os
import re
import signal
from collections.abc import AsyncIterator, Iterator
from functools import partial
from itertools import count
from pathlib import Path
from typing import NamedTuple

import pytest
import pytest_asyncio
from playwright.async_api import Browser, Error, Locator, Page, Route, WebSocketRoute, async_playwright, expect

from ordinal import AsyncClient
from ordinal.client import Apply, Instrument, Participant, Token, connect_admin
from ordinal.http.tokens import hash_token
from ordinal.supervisor.data_directory import replace_sign_in_code
from ordinal.testing import TemporaryVenue
from ordinal.web.client_wheel import build_wheel
from tests.kit.browser import FLAGS, expect_rows, find_chromium, watch_page
from tests.kit.configs import write_demo
from tests.kit.operations import DEMO_TOKEN, add_credentials, admin
from tests.kit.running_venue import call, running_venue
from tests.kit.waiting import DEADLINE_S, wait_for
from tests.ordinal.sandbox.sandboxes import RunningSandbox, Trader
from tests.ordinal.web.console.traded_venue import HOSTILE, TradedVenue, traded_venue

pytestmark = [pytest.mark.long, pytest.mark.asyncio(loop_scope="module")]  # the loop of the shared browser

_OPERATOR_TABS = ("members", "trades", "ranking", "news", "commands")
_SELECTS = ("Settlement", "Fee basis", "Access", "Pay")
_JARS = count()
_WATCH_CANVAS_TEXT = """() => {
  const { fillText } = CanvasRenderingContext2D.prototype;
  CanvasRenderingContext2D.prototype.fillText = function (text, x, y) {
    const fits = x + this.measureText(text).width <= this.canvas.width;
    if (text === "123,456,789") document.body.dataset.lastPrice = fits ? "fits" : "clipped";
    fillText.call(this, text, x, y);
  };
}"""


class Offers(NamedTuple):
    """An instrument, the member that offers it, the OrderID of its best offer, and the ticket's button."""

    symbol: str
    bolt: AsyncClient
    best_id: str
    button: Locator


@pytest.fixture(scope="module")
def chromium() -> str:
    return find_chromium()


@pytest.fixture(scope="module")
def traded(chromium: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[TradedVenue]:
    with traded_venue(tmp_path_factory.mktemp("console")) as venue:
        yield venue


@pytest.fixture
def failed_requests() -> list[str]:
    """The browser's messages about failed requests. A test that expects some clears the list."""
    return []


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def browser(chromium: str) -> AsyncIterator[Browser]:
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(executable_path=chromium, args=FLAGS)
        yield browser
        await browser.close()


@pytest_asyncio.fixture(loop_scope="module")
async def page(browser: Browser, failed_requests: list[str]) -> AsyncIterator[Page]:
    """A page that fails the test on a script error, a CSP violation, a dialog or a request to another origin.

    It has its own storage, cache and connections.
    """
    problems: list[str] = []
    origins: set[str] = set()
    page = await browser.new_page(viewport={"width": 1440, "height": 860})
    watch_page(page, problems, failed_requests)
    for event in ("request", "websocket"):
        page.on(event, lambda request: origins.add(request.url.split("/")[2]))
    yield page
    own = page.url.split("/")[2]
    for context in browser.contexts:
        await context.close()
    assert (problems, failed_requests, origins) == ([], [], {own})


async def sign_in(page: Page, traded: TradedVenue, name: str, view: str = "pipeline") -> None:
    """Open a view, and sign in with one of the demo's tokens."""
    await page.goto(f"{traded.url}/#/{view}")
    await page.locator("#user").click()
    await page.locator("dialog").get_by_role("button", name=f"Demo: {name}").click()


async def confirm(page: Page, button: str, **fields: str) -> str:
    """Run an operator's command with a double click, and return the text of its outcome."""
    await page.get_by_role("button", name=button, exact=True).click()
    dialog = page.locator("dialog")
    for label, value in {"Reason": "drill", **fields}.items():
        control = dialog.locator("label", has=page.get_by_text(label, exact=True)).locator("input, select, textarea")
        await (control.select_option(label=value) if label in _SELECTS else control.fill(value))
    await dialog.locator("button.primary").dblclick()
    outcome = await dialog.get_by_role("status").inner_text()
    await dialog.get_by_role("button", name="Close").click()
    return outcome


async def enter_terms(page: Page, quantity: str, price: str) -> None:
    await page.locator(".ticket").get_by_label("Quantity").fill(quantity)
    await page.locator(".ticket").get_by_label("Price").fill(price)


async def test_market_opens_on_the_instrument_that_trades(page: Page, traded: TradedVenue) -> None:
    await page.goto(traded.url)
    await expect(page.locator("h1")).to_have_text("BETA")
    await expect_rows(page, ".asks .level", "10.10 70 70 1")
    await expect_rows(page, ".bids .level", "9.90 60 60 1", "9.80 1,500 1,560 2")
    await expect(page.locator(".spread b")).to_have_text("0.20")
    await expect_rows(page, ".trades tbody tr", "* 9.90 40 Sell")
    await expect(page.locator(".candle")).to_contain_text("O9.90H9.90L9.90C9.90V40")
    await page.get_by_role("button", name="1m").press("Enter")
    await expect(page.locator(".candle")).to_contain_text(":00O9.90")
    await page.locator(".instrument", has_text="ALFA").press("Enter")
    await expect(page.locator(".overlay")).to_contain_text("The chart starts with the first trade in ALFA.")
    await expect(page.locator(".bids")).to_have_text("No bids")
    await expect(page.locator(".instrument", has_text="ALFA")).to_be_focused()


async def test_market_follows_orders_and_halts(page: Page, traded: TradedVenue) -> None:
    await page.goto(f"{traded.url}/#/market?symbol=GAMA")
    await expect(page.locator(".asks")).to_have_text("No asks")
    acme, crux = await traded.venue.logged_on("ACME-2"), await traded.venue.logged_on("CRUX-2")
    for number, terms in enumerate(("sell 10 GAMA 100.00", "sell 20 GAMA 99.00", "sell 5 GAMA 101.00")):
        await acme.order(f"g{number}", terms)
    await expect_rows(page, ".asks .level", "101.00 5 35 1", "100.00 10 30 1", "99.00 20 20 1")
    await crux.order("g", "buy 24 GAMA 100.00")
    await expect_rows(page, ".asks .level", "101.00 5 11 1", "100.00 6 6 1")
    await expect_rows(page, ".trades tbody tr", "* 100.00 4 Buy", "* 99.00 20 Buy")
    await expect(page.locator(".quote .price")).to_have_text("100.00+1.00 (+1.01%)")
    await expect(page.locator(".statistics dl").first).to_have_text(
        "Open99.00High100.00Low99.00Last100.00Volume24Trades2"
    )
    assert (await asyncio.to_thread(admin, traded.venue, "phase", "closed", "GAMA"))[0] == 0
    await expect(page.locator(".statistics dl").nth(1)).to_have_text("Close100.00Previous close\N{EN DASH}")
    assert (await asyncio.to_thread(admin, traded.venue, "instrument", "halt", "GAMA"))[0] == 0
    await expect(page.locator(".quote .status")).to_contain_text("Halted")
    for member in (acme, crux):
        await member.log_off()


async def test_sequence_gap_loads_a_new_snapshot(page: Page, traded: TradedVenue) -> None:
    connections = []

    def drop_updates(browser_side: WebSocketRoute) -> None:
        connections.append(browser_side)
        server = browser_side.connect_to_server()
        server.on_message(lambda text: json.loads(text)["type"] == "update" or browser_side.send(text))

    await page.route_web_socket("**/stream", drop_updates)
    await page.goto(f"{traded.url}/#/market?symbol=DLTA")
    await expect(page.locator(".bids")).to_have_text("No bids")
    member = await traded.venue.logged_on("CRUX-1")
    await member.order("d", "buy 7 DLTA 5.00")
    await expect_rows(page, ".bids .level", "5.00 7 7 1")
    assert len(connections) >= 2
    await member.log_off()


@pytest.mark.soak
async def test_feed_reconnects_if_heartbeats_stay_late(page: Page, traded: TradedVenue) -> None:
    """The venue's clock loses 8 s after the first heartbeat."""
    script = """async (stale_symbols) => {
      const { subscribe } = await import(new URL("feed.js", document.querySelector("script[type=module]").src));
      const [stop, original] = [new AbortController(), WebSocket];
      let [socket, sequence] = [null, 0];
      window.WebSocket = class { readyState = 1; constructor() { socket = this; } close() {} };
      performance.now = () => 1000 * (sequence > 1 ? sequence + 8 : sequence);
      subscribe("ALFA", 1, () => {}, stop.signal);
      while (socket.onmessage && ++sequence < 100) {
        const heartbeat = { type: "heartbeat", sequence, time: new Date(1000 * sequence), stale_symbols };
        socket.onmessage({ data: JSON.stringify(heartbeat) });
      }
      stop.abort();
      window.WebSocket = original;
      delete performance.now;
      return sequence;
    }"""
    await page.goto(f"{traded.url}/#/sessions")
    assert [await page.evaluate(script, stale) for stale in ([], ["ALFA"])] == [32, 100]


async def test_sessions_page_explains_a_garbled_message(page: Page, traded: TradedVenue) -> None:
    member = await traded.venue.logged_on("CRUX-2")
    await member.send(b"8=FIX.4.4\x019=5\x0135=D\x0110=000\x01")
    await member.log_off()
    await page.goto(f"{traded.url}/#/sessions")
    reason = "CheckSum(10) is 000, but must be 183"
    await expect(page.locator(".garbled td.text")).to_have_text(reason)
    assert [(it["session"], it["reason"]) for it in traded.venue.wait_for_events("garbled message ignored")] == [
        ("CRUX-2", reason)
    ]


async def test_text_from_members_is_inert(page: Page, traded: TradedVenue) -> None:
    await page.goto(f"{traded.url}/#/sessions")
    await expect_rows(page, ".session-list tr:has-text('BOLT-1')", "BOLT-1 *Not connected BOLT Order entry * 5 7 0")
    await expect(page.locator(".logons td.text")).to_contain_text("(<img/src...)")
    await expect(page.locator("main img")).to_have_count(0)
    await page.get_by_role("link", name="ACME-1").click()
    await expect(page.locator("tr", has_text="NewOrderSingle").last).to_contain_text(f"ClOrdID(11)={HOSTILE}")
    await expect(page.locator("main img")).to_have_count(0)
    await page.get_by_role("link", name="Trace").click()
    await page.locator("tr", has_text=HOSTILE).get_by_role("link").click()
    await expect(page.locator(".pairs").first).to_contain_text(f"ClOrdID {HOSTILE}")
    await expect(page.locator("main img")).to_have_count(0)


async def test_sandbox_view_fills_an_order_and_replaces_the_rules(page: Page, failed_requests: list[str]) -> None:
    with TemporaryVenue(rules=[{"steps": ["silent"]}]) as venue:
        client = Trader(await RunningSandbox(venue).log_on(), HOSTILE)
        await client.order(terms="38=100|40=2|44=50")
        await page.goto(f"{venue.url}/#/sandbox")
        await expect_rows(
            page, ".open-orders tbody tr", f"X Received OMS {HOSTILE} Buy 100 50 0 Accept Fill Reject Cancel"
        )
        await page.get_by_label("Fill quantity").fill("30")
        await page.get_by_role("button", name="Fill X").click()
        assert await client.read(2, 150, 32) == ["0 -", "F 30"]
        await expect(page.locator(".fix-messages tbody tr").first).to_contain_text("LastQty(32)=30")
        await page.get_by_label("Corrected price").fill("49.5")
        await page.get_by_role("button", name="Correct fill 1 of X").click()
        await expect_rows(page, ".sandbox-fills tbody tr", f"X Fill 1 OMS {HOSTILE} Buy 30 49.5 Bust Correct")
        await page.get_by_role("button", name="Bust fill 1 of X").click()
        assert await client.read(2, 150, 14, 6) == ["G 30 49.5", "H 0 0"]
        await expect(page.locator(".sandbox-fills")).to_contain_text("No fills")
        await expect(page.locator("main img")).to_have_count(0)
        await page.get_by_label("Session").fill("OMS")
        await page.get_by_label("Message", exact=True).fill("35=B|148=Hello")
        await page.get_by_role("button", name="Send").click()
        assert await client.read(1, 35, 148) == ["B Hello"]
        await expect(page.locator(".send-message .result")).to_have_text("1 message sent")
        await page.get_by_label("Rules in TOML").fill('[[rule]]\nsteps = ["reject"]')
        await page.get_by_role("button", name="Apply rules").click()
        await expect(page.locator(".rules .result")).to_have_text("The rules apply from the next request")
        await client.order("R")
        assert await client.read(1, 150) == ["8"]
        await page.get_by_label("Filter messages").fill("ClOrdID=R")
        await expect_rows(page, ".fix-messages tbody b", "ExecutionReport", "NewOrderSingle")
        await page.evaluate("window.confirm = () => true")
        await page.get_by_role("button", name="Reset").click()
        await expect(page.locator(".open-orders .result")).to_have_text("The sandbox is reset.")
        await expect(page.locator(".fix-messages")).to_contain_text("No matching messages")
        await client.fix.heartbeat("still connected")
        await page.get_by_label("Keep clients connected").uncheck()
        await page.get_by_role("button", name="Reset").click()
        assert await client.fix.until_closed() == []
        await expect(page.locator(".open-orders .result")).to_have_text("The sandbox is reset.")
        await page.close()  # stops the view's polling before the sandbox ends
        failed_requests.clear()  # a poll for health that meets a reset gets 503


async def test_trace_links_to_the_past_book(page: Page, traded: TradedVenue, failed_requests: list[str]) -> None:
    await page.goto(f"{traded.url}/#/trace?order_id=nonsense")
    await expect(page.locator(".records")).to_contain_text("nonsense is not an OrderID")
    failed_requests.clear()
    await page.get_by_label("OrderID, ClOrdID or ExecID").fill(HOSTILE)
    await page.keyboard.press("Enter")
    await page.locator("tr", has_text="New order").get_by_role("link").click()
    await expect_rows(page, ".level", "9.90 100 100 1")
    await page.get_by_role("slider").press("End")
    await expect_rows(page, ".bids .level", "9.90 60 60 1", "9.80 1,500 1,560 2")
    await page.get_by_label("Time (UTC)").fill("2001-01-01T00:00")
    await page.get_by_role("button", name="Show").click()
    await expect(page.locator(".bids")).to_have_text("No bids")


async def test_sign_in_link_works_once(page: Page, traded: TradedVenue, failed_requests: list[str]) -> None:
    await page.set_extra_http_headers({"X-Forwarded-For": "192.0.2.1"})
    replace_sign_in_code(traded.venue.data, "secret")
    await page.goto(f"{traded.url}/#/sign-in?code=secret")
    await expect(page.locator("main")).to_contain_text("ACME-1")
    assert page.url == f"{traded.url}/#/sessions"
    await page.goto(f"{traded.url}/#/sign-in?code=secret")
    await expect(page.locator("main [role=alert]")).to_contain_text("the link was used already")
    failed_requests.clear()


async def test_private_view_asks_for_a_token(page: Page, traded: TradedVenue, failed_requests: list[str]) -> None:
    await page.set_extra_http_headers({"X-Forwarded-For": "192.0.2.1"})
    await page.goto(f"{traded.url}/#/ledger")
    await page.get_by_label("Token", exact=True).fill("wrong")
    await page.keyboard.press("Enter")
    await expect(page.locator("main [role=alert]")).to_have_text("The venue does not know this token.")
    await page.get_by_label("Token", exact=True).fill("demo")
    await page.keyboard.press("Enter")
    await page.reload()
    await expect_rows(page, "tr:has-text('BOLT')", "BOLT BETA \N{MINUS SIGN}40 USD *396.00")
    failed_requests.clear()


async def test_every_view_fits_a_phone(page: Page, traded: TradedVenue) -> None:
    await page.set_viewport_size({"width": 390, "height": 844})
    views = ("market", "pipeline", "sessions", "trace", f"trace?order_id={traded.order_id}", "ledger", "history")
    views += ("messages?session=ACME-1", "operator", *(f"operator?tab={tab}" for tab in _OPERATOR_TABS))
    await sign_in(page, traded, "operator")
    for view in views:
        await page.goto(f"{traded.url}/#/{view}")
        content = "[aria-label='Latest news']" if view.endswith("news") else "tbody tr"
        await expect(page.locator(f".view.{view.partition('?')[0]} {content}").first).to_be_visible()
        too_wide = await page.locator("html, nav, .panel, .scroll").evaluate_all(
            "nodes => nodes.filter(node => node.scrollWidth > node.clientWidth + 1).map(node => node.className)"
        )
        assert (view, too_wide) == (view, [])


@pytest.mark.soak
async def test_lists_are_searched_by_keyboard(page: Page, traded: TradedVenue) -> None:
    await page.goto(f"{traded.url}/#/market?symbol=BETA")
    await expect(page.locator(".instrument b")).to_have_text(["ALFA", "BETA", "DLTA", "GAMA"])
    await page.keyboard.press("/")
    await page.keyboard.type("ta")
    await expect(page.locator(".instrument b")).to_have_text(["BETA", "DLTA"])
    for key in ("Tab", "Tab", "ArrowDown", "Enter"):
        await page.keyboard.press(key)
    await expect(page.locator("h1")).to_have_text("DLTA")


async def test_member_trades_and_operator_halts_and_busts(
    page: Page, traded: TradedVenue, failed_requests: list[str]
) -> None:
    crux, report, rows = await traded.venue.logged_on("CRUX-2"), page.locator(".report"), ".blotter tbody tr"
    await crux.order("a1", "sell 30 ALFA 20.00")
    await crux.order("a2", "sell 30 ALFA 21.00")
    await sign_in(page, traded, "ACME", "market?symbol=ALFA")
    await expect(page.locator(".blotter")).to_contain_text(HOSTILE)
    await page.get_by_label("Filter by symbol").fill("alfa")
    await enter_terms(page, "50", "1")
    await page.get_by_role("button", name="Use ask price 20.00").click()
    await page.get_by_role("button", name="Buy 50 ALFA at 20.00").dblclick()
    await expect(report).to_have_text("Partially filled: Buy 50 ALFA at 20.00. 30 filled at 20.00.")
    await crux.until("|150=F|")
    await expect_rows(page, rows, "ALFA Buy 50 20.00 30 Limit, day web-* Amend Cancel")
    await expect(page.locator(".bids .own")).to_have_text("20")

    await page.get_by_role("button", name="Amend").click()
    await page.locator("dialog").get_by_label("Price").fill("19.50")
    await page.keyboard.press("Enter")
    await expect_rows(page, ".bids .level", "19.50 20 20 20")
    await page.get_by_role("button", name="Cancel sym-").click()
    await expect(report).to_have_text("Canceled: Buy 50 ALFA at 19.50")
    await expect(page.locator(".bids")).to_have_text("No bids")
    await page.get_by_role("button", name="Positions").click()
    await expect_rows(page, rows, "ALFA +30 30 20.00 20.00 600.00 0.00 0.00")

    await sign_in(page, traded, "operator", "operator")
    assert (await confirm(page, "Halt ALFA", Reason="drill (by request)")).startswith("ALFA halted")
    await expect(page.get_by_role("button", name="Resume ALFA")).to_be_visible()
    await page.get_by_role("link", name="Commands").click()
    await expect_rows(
        page, "tr:has-text('drill')", "Instrument halted * Accepted token:demo drill (by request) Symbol ALFA"
    )
    await page.get_by_role("link", name="Trades").click()
    await page.get_by_label("Symbol").fill("ALFA")
    await page.get_by_role("button", name="Show").click()
    trade_id = await page.locator("tr:has(td:text-is('20.00')) b").inner_text()
    assert (await confirm(page, f"Bust {trade_id}")).startswith(f"{trade_id} busted")
    await crux.until("|150=H|")

    await page.goto(f"{traded.url}/#/market?symbol=ALFA")
    await page.get_by_role("button", name="Fills").click()
    await expect_rows(page, f"{rows}:has(s)", f"ALFA Buy 30 20.00 * Busted {trade_id} *")
    await page.get_by_role("button", name="Buy 10 ALFA at 21.00").click()
    await expect(report).to_have_text(re.compile("^Order rejected: .*halted"))
    await expect(page.locator("main img")).to_have_count(0)
    await crux.log_off()
    failed_requests.clear()


@pytest.mark.soak
async def test_typing_replaces_a_default_symbol_that_arrives_late(page: Page, traded: TradedVenue) -> None:
    await sign_in(page, traded, "operator", "operator")
    held: asyncio.Queue[Route] = asyncio.Queue()
    await page.route(re.compile(r"sort=trades&settled=recent&limit=1$"), held.put_nowait)
    await page.get_by_role("link", name="Trades").click()
    symbol = page.get_by_label("Symbol")
    await symbol.focus()
    await (await asyncio.wait_for(held.get(), DEADLINE_S)).continue_()
    await expect(symbol).not_to_be_empty()
    await page.keyboard.type("GAMA")
    await expect(symbol).to_have_value("GAMA")


async def test_retry_after_a_lost_reply_and_a_reload_enters_one_order(
    page: Page, traded: TradedVenue, failed_requests: list[str]
) -> None:
    async def lose_reply(route: Route) -> None:
        await route.fetch()
        await route.abort()

    async def send_wrong_token(route: Route) -> None:
        await route.continue_(headers={"Authorization": "Bearer wrong"})

    await page.route("**/api/v1/orders", send_wrong_token, times=1)
    await page.route("**/api/v1/orders", lose_reply, times=1)  # the later route goes first
    await page.goto(f"{traded.url}/#/market?symbol=DLTA")
    await expect(page.locator(".ticket header")).to_contain_text("Demo, as ACME")
    await enter_terms(page, "3", "4.90")
    await page.keyboard.press("Enter")
    await expect(page.locator(".report")).to_contain_text("Buy 3 DLTA at 4.90: outcome unknown")
    await page.reload()
    await page.route("**/api/v1/orders", send_wrong_token, times=1)
    await page.get_by_role("button", name="Retry").click()
    await expect(page.locator(".report")).to_have_text(re.compile(r"^Buy 3 DLTA at 4.90: outcome unknown.*token"))
    await page.get_by_role("button", name="Retry").click()
    await expect(page.locator(".report")).to_have_text("Accepted: Buy 3 DLTA at 4.90.")
    await expect_rows(page, ".blotter tr:has-text('DLTA')", "DLTA Buy 3 4.90 0 * Amend Cancel")
    await expect_rows(page, ".level:has(.own)", "4.90 3 * 3")
    failed_requests.clear()


@pytest.mark.soak
async def test_refused_amendment_says_that_the_order_is_gone(
    page: Page, traded: TradedVenue, failed_requests: list[str]
) -> None:
    async with connect_admin(traded.url, "demo") as staff, AsyncClient(traded.url, "acme") as acme:
        await acme.buy("BETA", 3, "9.71")
        await staff.halt("BETA", "news")
        await sign_in(page, traded, "ACME", "market?symbol=BETA")
        await page.locator(".blotter tr:has-text('BETA'):has-text('9.71')").get_by_role("button", name="Amend").click()
        dialog = page.locator("dialog")
        await dialog.get_by_label("Price").fill("9.61")
        await page.keyboard.press("Enter")
        await expect(dialog.get_by_role("alert")).to_contain_text("the instrument is halted. The order was canceled")
        await expect(dialog.get_by_role("button", name="Amend")).to_be_disabled()
        await staff.resume("BETA", "done")
    failed_requests.clear()


@pytest.mark.soak
async def test_order_and_cancel_without_an_outcome_are_repeated_and_reads_leave_connections_free(
    page: Page, traded: TradedVenue, failed_requests: list[str]
) -> None:
    attempts: list[str | None] = []

    async def fail_at_first(route: Route) -> None:
        attempts.append(route.request.post_data)
        if len(attempts) == 1:
            await route.fulfill(status=503, json={"code": "not_ready", "message": "busy"})
        elif len(attempts) in (2, 4):
            await route.fetch()
            await route.abort()
        else:
            await route.continue_()

    await sign_in(page, traded, "ACME", "market?symbol=DLTA")
    await expect(page.locator(".ticket header")).to_contain_text("ACME")
    await page.route(re.compile(r"/api/v1/orders(/[^?]*)?$"), fail_at_first)
    await enter_terms(page, "7", "4.61")
    await page.keyboard.press("Enter")
    await expect(page.locator(".report")).to_have_text("Accepted: Buy 7 DLTA at 4.61.")
    assert attempts == [attempts[0]] * 3
    await page.locator(".blotter tr:has-text('4.61')").get_by_role("button", name="Cancel").click()
    await expect(page.locator(".report")).to_have_text("Canceled: Buy 7 DLTA at 4.61")

    most_reads = """async () => {
      const { get } = await import("./static/api.js");
      const original = fetch;
      let [open, most] = [0, 0];
      window.fetch = (...given) => ((most = Math.max(most, ++open)), original(...given).finally(() => open--));
      await Promise.all([...Array(12)].map(() => get("pipeline", {}, new AbortController().signal)));
      return most;
    }"""
    assert await page.evaluate(most_reads) == 4
    failed_requests.clear()


@pytest.mark.soak
async def test_focus_stays_with_its_order_when_rows_move(page: Page, traded: TradedVenue) -> None:
    await sign_in(page, traded, "BOLT", "market?symbol=DLTA")
    await page.get_by_label("Filter by symbol").fill("dlta")
    rows = page.locator(".blotter tbody tr:has-text('moving-')")
    async with AsyncClient(traded.url, "bolt") as bolt:
        first = await bolt.buy("DLTA", 1, "4.70", client_order_id="moving-1")
        await page.get_by_role("button", name=f"Cancel {first.order_id}").focus()
        second = await bolt.buy("DLTA", 2, "4.80", client_order_id="moving-2")
        await expect(rows).to_contain_text(["moving-2", "moving-1"])
        await expect(page.locator(":focus")).to_have_attribute("value", first.order_id)
        await bolt.cancel(second.order_id)
    await expect(rows).to_have_count(1)
    await page.keyboard.press("Enter")
    await expect(page.locator(".report")).to_have_text("Canceled: Buy 1 DLTA at 4.70")


@pytest_asyncio.fixture(loop_scope="module")
async def offers(page: Page, traded: TradedVenue) -> AsyncIterator[Offers]:
    """ACME's view of a new instrument, in which BOLT offers 10 at 740 and 10 at 9,000."""
    symbol = f"JAR{next(_JARS)}"
    body, headers = {"tick": "1", "lot": "1", "largest_order": 99}, {"Authorization": "Bearer demo"}
    assert (await page.request.put(f"{traded.url}/api/v1/admin/instruments/{symbol}", data=body, headers=headers)).ok
    async with AsyncClient(traded.url, "bolt") as bolt:
        best = await bolt.sell(symbol, 10, 740)
        await bolt.sell(symbol, 10, 9000)
        await page.clock.install()
        await sign_in(page, traded, "ACME", f"market?symbol={symbol}")
        await page.mouse.move(0, 0)
        button = page.locator(".ticket button.primary")
        await expect(button).to_have_text(f"Buy 10 {symbol} at 740")
        await expect(page.locator(".asks .level")).to_have_count(2)
        await expect(page.locator(".ticket header")).to_have_text("Order ticketACME")
        await expect(button).to_be_enabled()
        yield Offers(symbol, bolt, best.order_id, button)
        await page.clock.resume()
        await bolt.cancel_all(symbol)


async def stop_time(page: Page) -> None:
    """Let what is shown become old, and then stop the page's clock, so that any later change stays new."""

    async def pause() -> None:
        await page.clock.pause_at(await page.evaluate("Date.now()") / 1000 + 2)

    try:
        await pause()
    except Error:  # on a busy machine, that time can pass between the two calls; the clock has now stopped
        await pause()


async def find_center(target: Locator) -> tuple[float, float]:
    box = await target.bounding_box()
    assert box is not None
    return box["x"] + box["width"] / 2, box["y"] + box["height"] / 2


@pytest.mark.parametrize("device", ["mouse", "keyboard"])
@pytest.mark.soak
async def test_ticket_keeps_the_price_that_the_user_aims_at(page: Page, offers: Offers, device: str) -> None:
    await (offers.button.hover() if device == "mouse" else page.get_by_label("Quantity").focus())
    await offers.bolt.cancel(offers.best_id)
    await expect_rows(page, ".asks .level", "9,000 10 10")
    await (offers.button.click() if device == "mouse" else page.keyboard.press("Enter"))
    await expect(page.locator(".report")).to_have_text(f"Accepted: Buy 10 {offers.symbol} at 740.")
    await expect(page.locator(".moved")).to_contain_text("The market is now at 9,000.")
    await page.get_by_role("button", name="Use it").click()
    await expect(offers.button).to_have_text(f"Buy 10 {offers.symbol} at 9,000")


@pytest.mark.parametrize(("order_type", "outcome"), [("Limit", "Accepted"), ("Market", "Canceled")])
async def test_price_that_has_just_become_worse_is_not_sent(
    page: Page, offers: Offers, order_type: str, outcome: str
) -> None:
    await page.get_by_label("Type").select_option(label=order_type)
    await stop_time(page)
    await offers.bolt.cancel(offers.best_id)
    await expect(offers.button).to_have_text(re.compile("(at|at market, up to) 9,000"))
    await page.mouse.click(*await find_center(offers.button))
    await expect(page.locator(".report")).to_have_text(
        re.compile(f"^{outcome}: Buy 10 {offers.symbol} at 740. .*changed to 9,000 too late to be read")
    )


@pytest.mark.soak
async def test_price_of_another_side_cannot_be_sent_at_once(page: Page, offers: Offers) -> None:
    await offers.bolt.buy(offers.symbol, 10, 1)
    await expect_rows(page, ".bids .level", "1 10 10")
    await stop_time(page)
    await page.get_by_label("Sell", exact=True).check()
    await page.mouse.click(*await find_center(offers.button))
    await expect(page.locator("#notices")).to_contain_text("Nothing was sent: the price has only just appeared")
    await expect(page.locator(".report")).to_be_empty()
    await page.clock.resume()
    await offers.button.click()
    await expect(page.locator(".report")).to_contain_text(f"Filled: Sell 10 {offers.symbol} at 1.")


@pytest.mark.soak
async def test_market_order_can_be_fill_or_kill(page: Page, offers: Offers) -> None:
    await page.get_by_label("Time in force").select_option(label="FOK")
    await page.get_by_label("Type").select_option(label="Market")
    await page.get_by_label("Quantity").fill("25")
    await offers.button.click()
    await expect(page.locator(".report")).to_have_text(
        f"Canceled: Buy 25 {offers.symbol} at 9,000. The whole quantity was not available."
    )


async def test_ticket_sends_more_terms(page: Page, traded: TradedVenue, offers: Offers) -> None:
    await enter_terms(page, "10", "700")
    await page.get_by_text("More terms").click()
    await page.get_by_label("Iceberg shows").fill("2")
    await page.get_by_label("Good till").fill("2150-06-15T12:00")
    await offers.button.click()
    await expect(page.locator(".blotter")).to_contain_text(re.compile("Limit, GTD, till .*2150.*, shows 2"))
    async with AsyncClient(traded.url, "acme") as acme:
        assert await acme.cancel_all(offers.symbol) == 1


@pytest.mark.soak
async def test_market_order_joins_an_auction_at_its_bound(page: Page, traded: TradedVenue, offers: Offers) -> None:
    async def set_phase(phase: str) -> None:
        body, headers = {"phase": phase, "symbols": [offers.symbol]}, {"Authorization": "Bearer demo"}
        assert (await page.request.post(f"{traded.url}/api/v1/admin/phase", data=body, headers=headers)).ok

    await page.get_by_label("Type").select_option(label="Market")
    await expect(page.get_by_label("Time in force")).to_have_value("ioc")
    await set_phase("opening_auction")
    await expect(page.get_by_label("Time in force")).to_have_value("day")
    await expect(offers.button).to_have_text(f"Buy 10 {offers.symbol} at market, up to 740")
    await offers.button.click()
    await expect(page.locator(".report")).to_have_text(f"Accepted: Buy 10 {offers.symbol} at 740.")
    await set_phase("continuous")
    await expect_rows(page, ".trades tbody tr", "* 740 10 Auction")


async def test_market_shows_the_band_and_the_end_of_an_auction(page: Page, traded: TradedVenue) -> None:
    body = {"tick": "1", "lot": "1", "largest_order": 99, "price_band": "5", "reference_price": "700"}
    body["volatility_auction_s"] = 600
    url, headers = f"{traded.url}/api/v1/admin/instruments/BAND", {"Authorization": "Bearer demo"}
    assert (await page.request.put(url, data=body, headers=headers)).ok
    terms = page.locator(".chart .contract")
    async with AsyncClient(traded.url, "bolt") as bolt, AsyncClient(traded.url, "acme") as acme:
        await bolt.sell("BAND", 1, 740)
        await sign_in(page, traded, "ACME", "market?symbol=BAND")
        await expect(terms).to_have_text("Price band560 to 840 · Prices outside it trade only in an auction")
        await acme.buy("BAND", 1, 740)
        await expect(terms).to_contain_text("Price band703 to 777")
        await bolt.sell("BAND", 1, 800)
        await acme.buy("BAND", 1, 800)
        await expect(terms).to_contain_text(re.compile(r"Auction ends\d\d:\d\d:\d\d UTCPrice band592 to 888"))
        await bolt.cancel_all("BAND")
        await acme.cancel_all("BAND")


@pytest.mark.soak
async def test_price_follows_the_side_unless_it_was_typed(page: Page, offers: Offers) -> None:
    await offers.bolt.buy(offers.symbol, 10, 700)
    await expect_rows(page, ".bids .level", "700 10 10")
    await page.get_by_label("Type").select_option(label="Market")
    await page.get_by_label("Price", exact=True).focus()
    await page.keyboard.press("Tab")
    await page.get_by_label("Sell", exact=True).check()
    await expect(offers.button).to_have_text(f"Sell 10 {offers.symbol} at market, down to 700")


@pytest.mark.soak
async def test_chart_has_room_for_a_long_price(page: Page, traded: TradedVenue, offers: Offers) -> None:
    await page.evaluate(_WATCH_CANVAS_TEXT)
    await offers.bolt.cancel_all(offers.symbol)
    await offers.bolt.sell(offers.symbol, 1, 123_456_789)
    async with AsyncClient(traded.url, "acme") as acme:
        await acme.buy(offers.symbol, 1, 123_456_789)
    await expect(page.locator("body")).to_have_attribute("data-last-price", "fits")


@pytest.mark.soak
async def test_ladder_gives_the_price_that_was_under_the_pointer(page: Page, offers: Offers) -> None:
    await page.get_by_label("Price", exact=True).fill("5")
    await page.get_by_role("button", name="Use ask price 740").hover()
    await stop_time(page)
    await offers.bolt.cancel(offers.best_id)
    await expect_rows(page, ".asks .level", "9,000 10 10")
    await page.mouse.down()
    await page.mouse.up()
    await expect(offers.button).to_have_text(f"Buy 10 {offers.symbol} at 740")
    await expect(page.locator("#notices")).to_contain_text("That row changed just before your click")


async def turn_on_one_click(page: Page) -> None:
    await page.get_by_label("One-click trading").check()
    await expect(page.get_by_role("columnheader", name="Yours")).to_be_visible()


async def test_one_click_is_off_by_default_and_then_takes_a_price_without_resting(page: Page, offers: Offers) -> None:
    symbol, notices = offers.symbol, page.locator("#notices p")
    await page.get_by_role("button", name="Use ask price 9000").click()
    await expect(offers.button).to_have_text(f"Buy 10 {symbol} at 9,000")
    await turn_on_one_click(page)
    await page.get_by_label("Quantity").fill("1,000")
    await stop_time(page)
    await page.get_by_role("button", name="now at 740").click()
    await expect(page.locator(".report")).to_have_text(
        "Nothing was sent. 1,000 can be read in two ways. Write 1000 or 1."
    )
    await page.get_by_label("Quantity").fill("15")
    await page.get_by_role("button", name="Buy 15 now at 740").dblclick()
    for text in (f"Bought 10 {symbol} at 740", "Only 10 of 15 traded: no more was left at 740."):
        await expect(notices.filter(has_text=text)).to_have_count(1)
    await page.clock.resume()
    await expect(page.locator(".bids")).to_have_text("No bids")
    assert len(await offers.bolt.list_fills(symbol)) == 1
    await page.get_by_role("button", name=re.compile("^BETA")).click()
    await expect(page.get_by_label("One-click trading")).not_to_be_checked()


@pytest.mark.soak
async def test_one_click_takes_the_price_that_could_be_read(page: Page, offers: Offers) -> None:
    await turn_on_one_click(page)
    place = await find_center(page.get_by_role("button", name="Buy 10 now at 740"))
    await stop_time(page)
    await offers.bolt.cancel(offers.best_id)
    await expect(page.locator(".asks .level")).to_have_count(1)
    await page.mouse.click(*place)
    await expect(page.locator("#notices")).to_have_text("Nothing traded: nothing is left at 740.")
    await page.clock.run_for(2000)
    await offers.bolt.buy(offers.symbol, 10, 1)
    await page.get_by_role("button", name="Sell 10 now at 1").click()
    await expect(page.locator("#notices")).to_contain_text("Nothing was sent: the price has only just changed.")
    assert await offers.bolt.list_fills(offers.symbol) == []


@pytest.mark.soak
async def test_one_click_trades_although_a_requote_has_emptied_the_row(page: Page, offers: Offers) -> None:
    old = await offers.bolt.buy(offers.symbol, 10, 700)
    await turn_on_one_click(page)
    await expect(page.get_by_role("button", name="Sell 10 now at 700")).to_be_visible()
    await stop_time(page)
    await page.clock.run_for(2000)
    await offers.bolt.cancel(old.order_id)
    await expect(page.locator(".bids")).to_have_text("No bids")
    await offers.bolt.buy(offers.symbol, 10, 701)
    await page.get_by_role("button", name="Sell 10 now at 701").click()
    await expect(page.locator("#notices")).to_contain_text(f"Sold 10 {offers.symbol} at 701")


async def test_click_on_an_own_order_cancels_it_and_never_trades(
    page: Page, traded: TradedVenue, offers: Offers
) -> None:
    await turn_on_one_click(page)
    async with AsyncClient(traded.url, "acme") as acme:
        own = await acme.buy(offers.symbol, 3, 700)
        await expect(page.locator(".bids .own")).to_have_text("3")
        await stop_time(page)
        await page.get_by_role("button", name="Sell 10 now at 700").click()
        await expect(page.locator("#notices")).to_contain_text("Nothing traded: the order would have met your own.")
        place = await find_center(page.get_by_role("button", name="Cancel your 3 at 700"))
        await page.clock.run_for(2000)
        await offers.bolt.buy(offers.symbol, 5, 710)  # this takes the row
        await expect(page.locator(".bids .level")).to_have_count(2)
        await page.mouse.click(*place)
        await expect(page.locator("#notices")).to_contain_text(f"Canceled: Buy 3 {offers.symbol} at 700")
        assert ((await acme.get_order(own.order_id)).status, await acme.list_fills(offers.symbol)) == ("canceled", [])


async def test_member_on_a_phone_trades_from_the_first_screen_and_reads_its_statement(
    page: Page, traded: TradedVenue
) -> None:
    await page.set_viewport_size({"width": 375, "height": 667})
    await page.goto(f"{traded.url}/#/market?symbol=DLTA")  # the first order signs in
    button, report = page.locator(".ticket button.primary"), page.locator(".report")
    await expect(button).to_have_text(re.compile("^Buy"))
    await expect(button).to_be_in_viewport(ratio=1)
    for typed, advice in (("1,250", "1250 or 1.25"), ("1.000", "1000 or 1")):
        await enter_terms(page, "2", typed)
        await button.click()
        await expect(report).to_have_text(f"Nothing was sent. {typed} can be read in two ways. Write {advice}.")
    await enter_terms(page, "2", "9,5")
    async with AsyncClient(traded.url, "bolt") as bolt:
        await bolt.sell("DLTA", 2, "9.5")
    await button.click()
    await expect(page.locator("#notices")).to_contain_text("Bought 2 DLTA at 9.50")
    await page.get_by_role("button", name="Statement").click()
    await expect(page.locator(".statement tr", has_text="Trade").filter(has_text="19.00 USD")).to_have_count(1)
    await page.get_by_label("To", exact=True).fill("2001-01-01")
    await page.get_by_role("button", name="Show", exact=True).click()
    await expect(page.locator(".statement")).to_contain_text("No entries")


@pytest.mark.soak
async def test_only_the_members_of_a_demo_keep_the_operators_tabs(page: Page, traded: TradedVenue) -> None:
    tabs = page.locator(".top nav a:visible").filter(has_not_text=re.compile("Leaderboard|News"))
    every_tab = ["Market", "Operator", "Pipeline", "Sessions", "Trace", "Ledger", "History"]
    await sign_in(page, traded, "ACME", "market?symbol=BETA")
    await expect(page.locator(".ticket header")).to_have_text("Order ticketACME")
    await expect(tabs).to_have_text(every_tab)
    await page.reload()
    await expect(page.locator(".ticket header")).to_have_text("Order ticketACME")
    await expect(tabs).to_have_text(every_tab)

    added = json.loads(traded.venue.output("admin", "token", "add", "own", "--participant", "BOLT", "--json"))
    await page.locator("#user").click()
    await page.get_by_label("Member token, to trade").fill(added["secret"])
    await page.keyboard.press("Enter")
    await expect(page.locator(".ticket header")).to_contain_text("BOLT")
    await expect(tabs).to_have_text(["Market", "Pipeline"])
    await page.locator("#user").click()
    await page.get_by_role("button", name="Sign out").click()
    await expect(tabs).to_have_text(every_tab)
    traded.venue.output("admin", "token", "revoke", "own")


@pytest.mark.soak
async def test_statement_that_failed_can_be_tried_again(
    page: Page, traded: TradedVenue, failed_requests: list[str]
) -> None:
    await page.route("**/api/v1/statement?*", lambda route: route.abort())
    await sign_in(page, traded, "ACME", "market?symbol=BETA")
    await expect(page.locator(".ticket header")).to_have_text("Order ticketACME")
    await page.get_by_role("button", name="Statement").click()
    await expect(page.locator(".statement")).to_contain_text("The statement was not loaded")
    await page.unroute_all()
    await page.get_by_role("button", name="Try again").click()
    await expect(page.locator(".statement")).to_contain_text("Closing")
    failed_requests.clear()


@pytest.mark.soak
async def test_cancel_button_that_has_just_moved_does_nothing(page: Page, traded: TradedVenue, offers: Offers) -> None:
    rows = page.locator(".blotter tbody tr")
    await page.get_by_label("Filter by symbol").fill(offers.symbol)
    async with AsyncClient(traded.url, "acme") as acme:
        older, newer = await acme.buy(offers.symbol, 1, 1), await acme.buy(offers.symbol, 2, 2)
        await expect(rows).to_have_count(2)
        place = await find_center(page.get_by_role("button", name=f"Cancel {newer.order_id}"))
        await stop_time(page)
        await offers.bolt.sell(offers.symbol, 2, 2)
        await expect(page.locator(".bids .level")).to_have_count(1)
        while await rows.count() == 2:
            await page.clock.run_for(50)  # the blotter is drawn by a timer
        await page.mouse.click(*place)
        await expect(page.locator("#notices")).to_contain_text("Nothing was sent: the list changed")
        assert (await acme.get_order(older.order_id)).status == "new"
    await page.clock.resume()
    await page.get_by_role("button", name=f"Cancel {older.order_id}").click()
    await expect(page.locator(".report")).to_have_text(f"Canceled: Buy 1 {offers.symbol} at 1")


async def test_operator_adds_a_member_and_an_instrument(page: Page, traded: TradedVenue) -> None:
    await sign_in(page, traded, "operator", "operator")
    assert (await confirm(page, "Add instrument", Symbol="X/USD")).startswith("X/USD added")
    await page.get_by_role("link", name="Members").click()
    secret = re.search(r"ordinal_\S+", await confirm(page, "Add member", Name="DUNE"))[0]
    _, comp_id, _, password, *_ = (await confirm(page, "New access DUNE", Access="FIX session")).split()
    await (await traded.venue.logged_on(comp_id, password)).log_off()
    await confirm(page, "Kill DUNE")
    await expect_rows(page, ".kill-switches tbody tr", "*Participant DUNE token:demo drill Lift")
    await confirm(page, "Lift participant DUNE")
    await expect(page.locator(".kill-switches")).to_contain_text("None active")
    await page.get_by_role("link", name="Ranking").click()
    await confirm(page, "Publish")
    await page.get_by_role("link", name="Leaderboard").click()
    await expect_rows(page, "tr:has-text('DUNE')", "* DUNE 0.00")
    await page.goto(f"{traded.url}/#/market?symbol=X/USD")
    await page.locator("#user").click()
    await expect(page.locator(".install code")).to_have_text(f"pip install {traded.url}/client/{build_wheel().name}")
    await page.get_by_label("Member token").fill(secret)
    await page.keyboard.press("Enter")
    await expect(page.locator(".ticket header")).to_contain_text("DUNE")
    await enter_terms(page, "1", "2.00")
    await page.keyboard.press("Enter")
    await expect(page.locator(".report")).to_have_text("Accepted: Buy 1 X/USD at 2.00.")


async def test_contract_is_listed_sold_short_and_settled(
    page: Page, traded: TradedVenue, failed_requests: list[str]
) -> None:
    async with connect_admin(traded.url, "demo") as staff:
        secrets = {}
        for name, cash in (("LONG", {"USD": "100"}), ("SHORT", {"USD": "100"}), ("POOR", {})):
            await staff.set_participant(Participant(name=name, credit_check=True, opening_balances=cash))
            secrets[name] = (await staff.set_token(Token(name=name, role="trader", participant=name))).secret
    devtools = await page.context.new_cdp_session(page)
    await devtools.send("Emulation.setTimezoneOverride", {"timezoneId": "Asia/Tokyo"})
    await sign_in(page, traded, "operator", "operator")
    terms = {"Most that one unit pays": "1", "Trading ends (Asia/Tokyo)": "2099-06-01T09:30", "Position limit": "500"}
    terms["Taker fee, %"] = "1"
    outcome = await confirm(page, "Add instrument", Symbol="RAIN", Settlement="In cash", Description=HOSTILE, **terms)
    assert re.search(r"without a credit check: ACME, BOLT, .*without free USD: [^.]*POOR", outcome, re.DOTALL)
    assert "LONG" not in outcome

    assert page.context.browser is not None
    phone = await page.context.browser.new_page(viewport={"width": 375, "height": 700}, timezone_id="UTC")
    await phone.add_init_script(f"sessionStorage.setItem('ordinal-member-token', '{secrets['SHORT']}')")
    await phone.goto(f"{traded.url}/#/market?symbol=RAIN")
    need, facts = phone.locator(".need"), ".contract .facts div"
    await expect(phone.locator(".description")).to_have_text(HOSTILE)
    await phone.get_by_role("radio", name="Sell").check()
    await enter_terms(phone, "100", "1.01")
    await expect(need).to_have_text("The price can be at most 1.")
    await enter_terms(phone, "1,000", "0.40")
    await phone.keyboard.press("Enter")
    await expect(phone.get_by_text("Nothing was sent. 1,000 can be read in two ways. Write 1000 or 1.")).to_be_visible()
    for typed in (".40", "0,40"):
        await enter_terms(phone, "100", typed)
        await phone.keyboard.press("Tab")
        await expect(phone.get_by_role("button", name="Sell 100 RAIN at 0.40")).to_be_visible()
    await expect(need).to_have_text("A short sale. Needs 60.00 USD, plus any fee. You have 100.00 free.")
    await phone.get_by_role("button", name="Sell 100 RAIN at 0.40").click()
    await expect(phone.locator(".report")).to_contain_text("Accepted")
    async with AsyncClient(traded.url, secrets["LONG"]) as buyer:
        await buyer.buy("RAIN", 100, "0.40")
        assert [str(fill.fee) for fill in await buyer.list_fills("RAIN")] == ["0.40"]
    closing = "Trading ends 1 Jun 2099, 00:30:00 UTC"
    await expect_rows(phone, facts, "Pays at most 1 USD", closing, "Open interest 100", "Position limit 500")
    await phone.get_by_role("button", name="Positions").click()
    await expect_rows(phone, ".blotter tr:has-text('USD') [data-label=Collateral]", "100.00")
    await phone.get_by_role("radio", name="Buy").check()
    await expect(need).to_have_text("Needs no free cash.")
    await page.get_by_role("link", name="Ledger").click()
    await expect(page.locator("tr", has_text="SHORT")).to_contain_text("100.00 USD of that is collateral")

    await expect(phone.locator(".report")).to_have_text("Filled: Sell 100 RAIN at 0.40. 100 filled at 0.40.")
    await phone.get_by_role("button", name="Buy 100 RAIN at 0.40").click()
    await expect(phone.locator(".report")).to_have_text("Accepted: Buy 100 RAIN at 0.40.")
    await page.get_by_role("link", name="Operator").click()
    assert "sent to all members as news" in await confirm(page, "Reword RAIN", Description="It rains")
    reworded = "Canceled: Buy 100 RAIN at 0.40. The contract has a new description."
    await expect(phone.locator(".report")).to_have_text(reworded)
    await phone.get_by_role("button", name="Buy 100 RAIN at 0.40").click()
    await expect(phone.locator(".report")).to_have_text("Accepted: Buy 100 RAIN at 0.40.")
    async with connect_admin(traded.url, "demo") as staff:
        await staff.change_instrument("RAIN", {"closes_at": "2020-01-01T00:00:00Z"})
    canceled = "Canceled: Buy 100 RAIN at 0.40. Trading in the contract has ended."
    await expect(phone.locator(".report")).to_have_text(canceled)
    await expect(need).to_have_text("Trading has ended.")
    await expect(phone.locator(".need + button")).to_have_attribute("aria-disabled", "true")

    await page.get_by_role("link", name="Operator").click()
    await confirm(page, "Settle RAIN", **{"Settlement price": "0"})
    await expect(phone.locator(".quote .status")).to_contain_text("Result announced")
    await expect_rows(phone, ".outcome-facts dl div", "Announced result 0 USD", "Will be paid * UTC")
    await expect(page.locator("tr", has_text="RAIN")).to_contain_text("Pays 0 on")
    assert "is not paid; the contract stays closed" in await confirm(page, "Withdraw result RAIN")
    await expect(phone.locator(".outcome-facts")).to_have_count(0)
    await confirm(page, "Settle RAIN", **{"Settlement price": "0"})
    await page.get_by_role("button", name="Replace result RAIN").click()
    dialog = page.locator("dialog")
    await expect(dialog.locator(".description")).to_have_text("It rains")
    await dialog.get_by_label("Settlement price").fill("1")
    await dialog.locator("select").select_option(label="At once")
    await dialog.get_by_label("Reason").fill("drill")
    await dialog.locator("button.primary").click()
    await expect(dialog.get_by_role("alert")).to_contain_text("although the announced result is 0.")
    await dialog.get_by_label("Pay RAIN at once all the same").check()
    failed_requests.clear()
    await dialog.locator("button.primary").click()
    await dialog.get_by_role("button", name="Close").click()
    await expect(phone.locator(".quote .status")).to_contain_text("Settled")
    await expect_rows(phone, ".outcome-facts dl div", "Settlement price 1 USD")
    await expect(phone.locator(".outcome-facts dd")).to_be_visible()
    minus = "\N{MINUS SIGN}"
    paid = f"Settled: RAIN at 1. Position {minus}100, payment {minus}100.00 USD."
    await expect(phone.locator(".report")).to_have_text(paid)
    await phone.reload()
    await phone.get_by_role("button", name="Settlements").click()
    await expect_rows(phone, ".blotter tbody tr", f"RAIN {minus}100 1 {minus}100.00 USD")
    assert await phone.evaluate("document.documentElement.scrollWidth") == 375
    await phone.close()


@pytest.mark.soak
async def test_new_contract_shows_the_venue_s_defaults_and_can_override_them(page: Page, traded: TradedVenue) -> None:
    apply = partial(page.request.post, f"{traded.url}/api/v1/admin/apply", headers={"Authorization": "Bearer demo"})
    defaults = {"price_protection": "10%", "fee_basis": "symmetric", "min_settlement_delay_s": 600}
    assert (await apply(data={"instrument_defaults": defaults, "confirm": True})).ok
    await sign_in(page, traded, "operator", "operator")
    await expect(page.locator("tr", has_text="ALFA")).to_be_visible()
    await page.get_by_role("button", name="Add instrument").click()
    await expect(page.get_by_label("Fee basis")).to_be_hidden()
    await page.locator("[name=cash_settled]").select_option(label="In cash")
    for label, shown in (("Payment delay", "600"), ("Price protection", "10%"), ("Maker fee", "none")):
        await expect(page.get_by_label(label)).to_have_attribute("placeholder", f"Default: {shown}")
    await expect(page.locator("[name=fee_basis] :checked")).to_have_text("Default: symmetric")
    await page.keyboard.press("Escape")

    terms = {"Most that one unit pays": "1", "Payment delay, seconds": "0", "Fee basis": "Value"}
    await confirm(page, "Add instrument", Symbol="SNOW", Settlement="In cash", **terms, **{"Price protection": "0.05"})
    assert (await apply(data={"instrument_defaults": {}, "confirm": True})).ok
    async with connect_admin(traded.url, "demo") as staff:
        snow = await staff.get_instrument("SNOW")
        assert (snow.min_settlement_delay_s, snow.fee_basis, snow.price_protection) == (0, "value", "0.05")
        await staff.settle("SNOW", "0", confirm=True)


async def test_long_lists_are_paged(page: Page, traded: TradedVenue) -> None:
    instruments = [{"symbol": f"ZZ{number:02}", "tick": "1", "lot": "1", "largest_order": 9} for number in range(52)]
    entities = {"instrument": instruments, "participant": [{"name": f"ZZ{number:02}"} for number in range(26)]}
    headers = {"Authorization": "Bearer demo"}
    assert (await page.request.post(f"{traded.url}/api/v1/admin/apply", data=entities, headers=headers)).ok
    await page.goto(f"{traded.url}/#/market")
    await page.get_by_label("Search symbols").fill("zz")
    await expect(page.locator(".pager span")).to_have_text("1\N{EN DASH}50 of 52")
    await page.get_by_label("Next page").click()
    await expect(page.locator(".instrument b")).to_have_text(["ZZ50", "ZZ51"])
    await page.get_by_role("link", name="Ledger").click()
    await page.get_by_label("Search accounts").fill("zz")
    await expect(page.locator("td.title").first).to_have_text("ZZ00")
    await page.get_by_label("Next page").click()
    await expect(page.locator("td.title")).to_have_text(["ZZ25"])


async def test_pipeline_shows_a_replica_carry_on(page: Page, traded: TradedVenue) -> None:
    await page.goto(f"{traded.url}/#/pipeline")
    first, second = (f"[data-name='matcher:sym-1:{tag}']" for tag in "ab")
    await expect(page.locator(".board path.flowing").first).to_be_attached()
    with traded.venue.paused("matcher-a"):
        await expect(page.locator(first)).to_contain_text("down")
        await expect(page.locator(f"{second}.ok td").first).to_have_text(re.compile("^[1-9]"))
        await expect(page.locator(".problems")).to_contain_text("matcher:sym-1:a matcher-a did not answer within 2 s")
        await expect(page.locator("#health")).to_contain_text("Degraded")
    traded.venue.kill("matcher-a")
    event = "matcher-a exited with signal SIGKILL; processing continues in matcher-b"
    await expect(page.locator(".events")).to_contain_text(event)
    await expect(page.locator(f"{first}.ok .restarts")).to_have_text("↻1")
    await expect(page.locator("#health")).to_contain_text("Healthy")


async def test_market_shows_stale_data_and_reconnects(
    page: Page, traded: TradedVenue, failed_requests: list[str]
) -> None:
    await page.goto(f"{traded.url}/#/market?symbol=BETA")
    feed, banner = page.locator(".feed"), page.locator("#offline")
    await expect(feed).to_contain_text("Live")
    with traded.venue.paused(*traded.venue.find_all("marketdata:sym-1:a", "marketdata:sym-1:b")):
        await expect(feed).to_contain_text("Stale")
    await expect(feed).to_contain_text("Live")
    monitor = traded.venue.pids()[traded.venue.find("monitor")]
    traded.venue.process.send_signal(signal.SIGSTOP)  # delays the restart
    try:
        os.kill(monitor, signal.SIGKILL)
        await expect(feed).to_contain_text("Reconnecting")
        await expect(banner).to_be_visible()
    finally:
        traded.venue.process.send_signal(signal.SIGCONT)
    await expect(feed).to_contain_text("Live")
    await expect(banner).to_be_hidden()
    await expect_rows(page, ".asks .level", "10.10 70 70 1")
    failed_requests.clear()


async def test_venue_without_market_data_or_ledger(page: Page, tmp_path: Path, failed_requests: list[str]) -> None:
    config = write_demo(tmp_path)
    member_token = f'[tokens.acme]\nsha256 = "{hash_token("acme")}"\nrole = "trader"\nparticipant = "ACME"\n'
    add_credentials(tmp_path, DEMO_TOKEN + member_token)
    with running_venue(tmp_path / "data", config) as venue:
        await page.goto(f"http://127.0.0.1:{venue.http_port}")
        await expect(page.locator("main")).to_contain_text("This venue publishes no market data")
        await page.get_by_label("Symbol", exact=True).fill("ALFA")
        await enter_terms(page, "5", "10.00")
        await page.get_by_role("button", name="Buy 5 ALFA at 10.00").click()
        await expect_rows(page, ".blotter tbody tr", "ALFA Buy 5 10.00 0 * Amend Cancel")
        await page.goto(f"http://127.0.0.1:{venue.http_port}/#/ledger")  # a member has no such tab
        await expect(page.locator("main")).to_contain_text("This venue has no ledger")
        await page.get_by_role("link", name="Pipeline").click()
        await expect(page.locator(".stage h3")).to_have_text(
            [
                "Gateways",
                "Clocks",
                "Symbol partitions",
                "Matchers",
                "User partitioners",
                "User partitions",
                "Gateways",
                "Log",
            ]
        )
        await page.close()
    failed_requests.clear()


@pytest.mark.soak
async def test_older_settled_contracts_are_listed_only_on_request(page: Page, tmp_path: Path) -> None:
    def list_contracts(address: str) -> list[str]:
        return sorted(set(re.findall(r"RAIN\d+", str(call(address, "acme")[1]))))

    config = write_demo(tmp_path, clearing=True, market_data=True, layout="single")
    symbols = [f"RAIN{number:02}" for number in range(13)]
    terms = {"tick": "1", "lot": "1", "largest_order": 9, "cash_settled": True}
    with running_venue(tmp_path / "data", config) as venue:
        url = f"http://{venue.host}:{venue.http_port}"
        async with (
            connect_admin(url, "demo") as staff,
            AsyncClient(url, "acme") as acme,
            AsyncClient(url, "bolt") as bolt,
        ):
            await staff.apply(Apply(instrument=[{"symbol": symbol, **terms} for symbol in symbols]))
            for symbol in symbols:
                await bolt.sell(symbol, 1, 1)
                await acme.buy(symbol, 1, 1)
            for symbol in reversed(symbols[1:]):
                await staff.settle(symbol, "2", "the result", confirm=True)

        for path in ("instruments", "balances", "positions"):
            for query, shown in {"?settled=none": 1, "?settled=recent": 11, "": 13}.items():
                wait_for(partial(list_contracts, f"{url}/api/v1/{path}{query}"), symbols[:shown])
        assert call(f"{url}/api/v1/positions?settled=none", "acme")[1]["pnl"] == "12.00"
        assert list_contracts(f"{url}/api/v1/statement") == symbols
        assert list_contracts(f"{venue.ledger_url}/v1/accounts/ACME/balances?settled=none") == ["RAIN00"]
        wait_for(lambda: set(re.findall(r"RAIN\d+", venue.http("/metrics")[1])), {"RAIN00"})

        await sign_in(page, TradedVenue(venue, url, "", ""), "ACME", "market")
        await page.get_by_role("button", name="Positions").click()
        await page.get_by_label("Search symbols").fill("RAIN12")
        await expect(page.locator("button.instrument b")).to_have_text(["RAIN12"])
        await page.get_by_label("Search symbols").fill("")
        for view, panel in (("market", ".instruments"), ("market", ".blotter"), ("ledger?account=ACME", ".balances")):
            await page.goto(f"{url}/#/{view}")
            contracts = page.locator(f"{panel} b", has_text="RAIN")
            await expect(contracts).to_have_text(symbols[:11])
            await page.locator(panel).get_by_role("button", name="Show 2 more settled").click()
            await expect(contracts).to_have_text(symbols)
        await page.close()


async def test_each_role_is_offered_only_what_it_may_do(page: Page, tmp_path: Path) -> None:
    terms = {"tick": "1", "lot": "1", "largest_order": "9", "cash_settled": True, "max_price": "9"}
    offered = page.locator("main button[data-action]:visible")

    async def expect_commands(subject: str, *texts: str) -> None:
        await expect(offered.and_(page.locator(f'[value="{subject}"]'))).to_have_text(list(texts))

    with running_venue(
        tmp_path / "data", write_demo(tmp_path, clearing=True, market_data=True, layout="single")
    ) as venue:
        url = f"http://{venue.host}:{venue.http_port}"
        async with connect_admin(url, "demo") as staff:
            await staff.set_instrument(Instrument(symbol="RAIN", min_settlement_delay_s=600, **terms))
            await staff.set_instrument(Instrument(symbol="SNOW", **terms))
            await staff.set_kill_switch("participant", "CRUX")
            token = await staff.set_token(Token(name="desk", role="market_operator"))
            await page.goto(f"{url}/#/operator")
            await page.locator("main input").fill(token.secret)
            await page.keyboard.press("Enter")
            await expect_commands("RAIN", "Settle", "Halt", "Set phase")
            await expect_commands("SNOW", "Halt", "Set phase")
            await expect(page.locator(".kill-switches tbody")).to_contain_text("CRUX")
            await expect_commands("participant CRUX")
            await confirm(page, "Settle RAIN", **{"Settlement price": "1"})
            await expect_commands("RAIN", "Withdraw result", "Halt", "Set phase")
            await confirm(page, "Withdraw result RAIN")
            await expect_commands("RAIN", "Resume", "Set phase")
            for tab, panel in (("Trades", ".past-trades"), ("Ranking", ".ranking"), ("Members", ".members")):
                await page.locator("nav.tabs").get_by_role("link", name=tab).click()
                await expect(page.locator(panel)).to_be_visible()
                await expect_commands("", "Kill all trading")
            await expect_commands("ACME", "Kill")

            await staff.set_token(Token(name="desk", role="viewer"))
            await expect(offered).to_have_count(0)
            await expect(page.locator("nav.tabs").get_by_role("link", name="News")).to_be_hidden()
            await staff.set_token(Token(name="desk", role="administrator"))
            await expect_commands("ACME", "New access", "Kill")
            await expect_commands("participant CRUX", "Lift")
        await page.close()  # before the venue stops


async def test_no_instrument_is_shown_as_trading_under_the_venues_kill_switch(page: Page, tmp_path: Path) -> None:
    with running_venue(
        tmp_path / "data", write_demo(tmp_path, market_data=True, layout="single", clearing=True)
    ) as venue:
        url = f"http://{venue.host}:{venue.http_port}"
        await page.goto(f"{url}/#/market?symbol=ALFA")
        await expect(page.locator(".quote .status")).to_have_text("●Trading")
        async with connect_admin(url, "demo") as staff:
            await staff.set_kill_switch("venue")
        await expect(page.locator(".quote .status")).to_have_text("■Kill switch")
        await expect(page.locator(".instrument .status")).to_have_text(["■Kill switch"] * 4)

        await page.goto(f"{url}/#/operator")
        await page.locator(".token input").fill("demo")
        await page.keyboard.press("Enter")
        await confirm(page, "Halt ALFA")
        statuses = page.locator(".listing tbody .status")
        await expect(statuses).to_have_text(["■Halted", *["■Kill switch"] * 3])
        await confirm(page, "Lift venue")
        await expect(statuses).to_have_text(["■Halted", *["●Trading"] * 3])
        await page.close()  # before the venue stops


async def test_operator_allows_an_overdraft_and_sees_the_member_blocked(
    page: Page, tmp_path: Path, failed_requests: list[str]
) -> None:
    config = write_demo(tmp_path, clearing=True, market_data=True, layout="single")
    with running_venue(tmp_path / "data", config) as venue:
        url = f"http://{venue.host}:{venue.http_port}"
        async with connect_admin(url, "demo") as staff:
            await staff.set_instrument(
                Instrument(symbol="RAIN", tick="1", lot="1", largest_order="9", cash_settled=True)
            )
            await staff.set_participant(Participant(name="DUNE", credit_check=True, credit_lines={"RAIN": "9"}))
            token = await staff.set_token(Token(name="dune", role="trader", participant="DUNE"))
        async with AsyncClient(url, token.secret) as dune:
            await dune.sell("RAIN", 2, 1)
        acme = await venue.logged_on("ACME-1")
        await acme.order("a", "buy 2 RAIN 1")
        await acme.until("|150=F|")

        await page.goto(f"{url}/#/operator")
        await page.locator("#user").click()
        await page.locator("dialog").get_by_role("button", name="Demo: operator").click()
        await page.get_by_role("button", name="Settle RAIN").click()
        dialog = page.locator("dialog")
        await dialog.get_by_label("Settlement price").fill("1000")
        await dialog.get_by_label("Reason").fill("drill")
        await dialog.locator("button.primary").click()
        await dialog.get_by_label("Pay RAIN at once all the same").check()
        await dialog.locator("button.primary").click()
        await expect(dialog.get_by_role("alert")).to_contain_text("this would overdraw DUNE by 1998.00 USD")
        await dialog.get_by_label("If this overdraws").select_option("allow")
        await dialog.locator("button.primary").click()
        await dialog.get_by_label("Pay RAIN at once all the same").check()
        await dialog.locator("button.primary").click()
        await dialog.get_by_role("button", name="Close").click()
        await page.get_by_role("link", name="Ledger").click()
        await expect_rows(page, ".overdrawn tbody tr", "DUNE 1,998.00 USD * Close out")
        await page.get_by_role("button", name="Close out DUNE").click()
        for label, value in (("Symbol", "ALFA"), ("Limit price", "9.50"), ("Reason", "drill")):
            await dialog.get_by_label(label).fill(value)
        await dialog.locator("button.primary").click()
        await expect(dialog.get_by_role("alert")).to_contain_text("DUNE has no position of a whole lot in ALFA")
        await dialog.get_by_role("button", name="Cancel").click()

        await page.goto(f"{url}/#/market")
        await page.locator("#user").click()
        await page.locator("dialog").get_by_label("Member token").fill(token.secret)
        await page.keyboard.press("Enter")
        await expect(page.locator(".blotter")).to_contain_text("Blocked: overdrawn by 1,998.00 USD")
        await page.close()
    failed_requests.clear()


async def test_news_and_the_reason_for_a_halt_are_shown_as_text(page: Page, traded: TradedVenue) -> None:
    await sign_in(page, traded, "ACME")
    await sign_in(page, traded, "operator", "operator?tab=news")
    await page.get_by_role("button", name="Send news").click()
    for label, value in (("Headline", HOSTILE), ("Text", f"高い\n{HOSTILE}"), ("Recipients", "ACME, BOLT")):
        await page.locator("dialog").get_by_label(label).fill(value)
    await page.locator("dialog button.primary").click()
    await expect(page.locator("#notices")).to_have_text(f"Private news: {HOSTILE}")
    await page.locator("dialog").get_by_role("button", name="Close").click()
    await expect(page.locator(".news-item .hint span").first).to_have_text("token:demo to ACME, BOLT")
    await page.locator(".top nav").get_by_role("link", name="News").click()
    await expect(page.locator(".view.news .news-item h3").first).to_have_text(HOSTILE)
    assert await page.locator(".news-item p").first.inner_text() == f"高い\n{HOSTILE}"
    await page.goto(f"{traded.url}/#/market?symbol=BETA")
    async with connect_admin(traded.url, "demo") as operator:
        await operator.halt("BETA", HOSTILE)
        await expect(page.locator(".status-reason")).to_have_text(HOSTILE)
        await operator.resume("BETA")
    await expect(page.locator(".status-reason")).to_have_count(0)
