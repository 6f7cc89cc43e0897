"""The game's screens in headless Chromium, against `ordinal game`."""

import asyncio
import csv
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field
from decimal import Decimal
from pathlib import Path

import aiohttp
import pytest
from playwright.async_api import Browser, Page, Route, async_playwright, expect

from ordinal import Client
from tests.kit.browser import FLAGS, expect_rows, find_chromium, press, watch_page
from tests.kit.macos import needs_linux
from tests.kit.reverse_proxy import PUBLIC_NAME, ReverseProxy
from tests.kit.running_game import RunningGame
from tests.kit.waiting import DEADLINE_S

pytestmark = pytest.mark.long

NETWORK_HOST = "192.0.2.7"
"""The players' browser maps this to loopback, and so gets no secure context, as on a classroom's network."""
EVE = "127.0.0.66"
PHONE = {"width": 360, "height": 540}
"""A small phone, less its browser's bars."""
ARABIC, MARKUP = "ليلى عبد الرحمن", "<img src=x>"
RESULTS = {"JAR-1": Decimal("73.5"), "RAIN-1": Decimal(100), "JAR-2": Decimal(31), "RAIN-2": Decimal(0)}
CASE = """
title = "Jar and rain"
lesson = "Prices collect what traders know."
rounds = 2
round_s = 3600
cash = 10000

[[contract]]
symbol = "JAR"
name = "Beans"
description = "Pays 1 USD for each bean in the jar, which holds more than twenty and fewer than eighty."
tick = 0.5
max_price = 100
max_position = 20
results = [73.5, 31]

[[contract]]
symbol = "RAIN"
name = "Rain?"
description = "Pays 100 USD if it rains."
max_price = 100
max_position = 20
outcomes = { YES = 100, NO = 0 }
results = [100, 0]

[[news]]
to = "each"
contract = "JAR"
headline = "You have counted {signal} beans, and you are rarely wrong"
error = 0
"""
_SET_HIDDEN = """(hidden) => {
  Object.defineProperty(document, "hidden", { value: hidden, configurable: true });
  document.dispatchEvent(new Event("visibilitychange"));
  return document.querySelector(".take.buy small").textContent;
}"""


@dataclass
class Classroom:
    """A game and a browser, in which each device has its own storage. With a proxy, every device goes through it."""

    game: RunningGame
    proxy: ReverseProxy | None
    browser: Browser
    problems: list[str] = field(default_factory=list)

    @property
    def origin(self) -> str:
        return self.proxy.url if self.proxy else f"http://{NETWORK_HOST}:{self.game.venue.http_port}"

    async def open_device(self, url: str, **options: object) -> Page:
        context = await self.browser.new_context(ignore_https_errors=True, **options)
        context.on("page", lambda page: watch_page(page, self.problems, []))
        page = await context.new_page()
        await page.goto(url)
        return page

    async def open_phone(self, path: str) -> Page:
        return await self.open_device(self.origin + path, viewport=PHONE, is_mobile=True, has_touch=True)

    async def open_teacher(self) -> Page:
        return await self.open_device(self.game.teacher_link)

    async def join(self, name: str) -> Page:
        phone = await self.open_phone(f"/play#code={self.game.join_code}")
        await enter_name(phone, name)
        await expect(phone.locator(".who b")).to_have_text(name)
        return phone


@pytest.fixture
def proxy(request: pytest.FixtureRequest, tmp_path: Path) -> ReverseProxy | None:
    return ReverseProxy(request.param, tmp_path) if hasattr(request, "param") else None


@pytest.fixture
def game(tmp_path: Path, proxy: ReverseProxy | None) -> Iterator[RunningGame]:
    find_chromium()
    (case := tmp_path / "case.toml").write_text(CASE)
    with (
        RunningGame(tmp_path / "data", case, *(proxy.options if proxy else ())) as running,
        proxy.serve(running.venue.http_port) if proxy else nullcontext(),
    ):
        yield running


@pytest.fixture
async def room(game: RunningGame, proxy: ReverseProxy | None) -> AsyncIterator[Classroom]:
    """A classroom that fails the test on a script error or a CSP violation."""
    flags = [*FLAGS, f"--host-resolver-rules=MAP {NETWORK_HOST} {game.venue.host},MAP {PUBLIC_NAME} {game.venue.host}"]
    async with async_playwright() as playwright:
        classroom = Classroom(
            game, proxy, await playwright.chromium.launch(executable_path=find_chromium(), args=flags)
        )
        yield classroom
        await classroom.browser.close()
    assert classroom.problems == []


async def enter_name(phone: Page, name: str) -> None:
    await phone.get_by_label("Your name").fill(name)
    await phone.get_by_role("button", name="Join").tap()


async def expect_notice(phone: Page, text: str) -> None:
    await expect(phone.locator("#notices p").last).to_have_text(text)


async def enter_limit(phone: Page, side: str, price: str, notice: str) -> None:
    await phone.get_by_label("Your price").fill(price)
    await phone.locator(f".limit.{side}").tap()
    await expect_notice(phone, notice)


async def take(phone: Page, side: str, label: str, notice: str) -> None:
    button = phone.locator(f".take.{side}")
    await expect(button).to_contain_text(label)
    await phone.wait_for_timeout(1000)  # a price can be taken once it could be read
    await button.tap()
    await expect_notice(phone, notice)


async def copy_from_help(phone: Page, label: str) -> str:
    """Return what a button of the help has copied, by pasting it."""
    await press(phone, "Help, and a token for a bot")
    await phone.get_by_text("Trade with a bot").tap()
    await press(phone, f"Copy: {label}", "Close")
    await phone.evaluate("document.body.appendChild(document.createElement('textarea')).focus()")
    await phone.keyboard.press("Control+V")
    return await phone.locator("textarea").evaluate("(node) => (node.remove(), node.value)")


async def expect_everything_in_view(phone: Page) -> None:
    essentials = ".game-clock, .contract-tabs, .contract-text, .news-item, .standing, .my-orders, .take, .limits"
    for part in await phone.locator(essentials).all():
        await expect(part).to_be_in_viewport(ratio=0.99)
    assert await phone.evaluate("[document.body.scrollWidth, document.body.scrollHeight, scrollY]") == [360, 540, 0]


def sum_fills(client: Client) -> dict[str, Decimal]:
    """Return the columns of the CSV file that follow from a player's fills."""
    sums = {f"{prefix}{name}": Decimal(0) for prefix in ("", "round_1_", "round_2_") for name in ("pnl", "volume")}
    for fill in client.list_fills(limit=None):
        gain = (RESULTS[fill.symbol] - fill.price) * fill.quantity
        for prefix in ("", f"round_{fill.symbol[-1]}_"):
            sums[f"{prefix}pnl"] += gain if fill.side == "buy" else -gain
            sums[f"{prefix}volume"] += fill.quantity
    return sums


async def play_first_round(teacher: Page, projector: Page, ada: Page, layla: Page, bot: Client) -> None:
    await teacher.get_by_role("button", name="Start round 1").dblclick()  # the second click must not pause it
    await expect(ada.locator(".take.buy")).to_contain_text("No sellers")
    bot.sell("JAR-1", 5, "60")
    bot.buy("JAR-1", 5, "8")
    await take(ada, "buy", "Buy 1 at 60.0 Ask · 5 offered", "Bought 1 \N{MULTIPLICATION SIGN} Beans at 60.0")
    await expect(ada.locator(".position")).to_have_text("1")

    await press(layla, "5")
    await enter_limit(layla, "buy", "9,5", "Your order to buy 5 at 9.5 is waiting.")
    await take(ada, "sell", "Sell 1 at 9.5 Bid · 5 wanted", "Sold 1 \N{MULTIPLICATION SIGN} Beans at 9.5")
    await expect_notice(layla, "Bought 1 \N{MULTIPLICATION SIGN} Beans at 9.5")
    await expect(ada.locator(".round-pnl")).to_have_text("\N{MINUS SIGN}50.50")

    await teacher.get_by_label("Headline").fill("The jar has been weighed, and it is heavier than it looks")
    await press(teacher, "Send")
    private, public = "Only for you You have counted 73.5 beans, and you are rarely wrong", "News The jar has been"
    await expect(layla.locator(".news-item")).to_contain_text([private, public])
    await expect_everything_in_view(layla)
    await press(layla, "Cancel: Buy 4 at 9.5")
    await expect(layla.locator(".my-orders")).to_have_text("You have no open orders.")

    await expect_rows(teacher, ".named-trades tbody tr", f"{ARABIC} Ada Beans 1 at 9.5 *", "Ada Bot Beans 1 at 60.0 *")
    await expect(projector.locator(".news-item")).to_contain_text([public])
    await expect(projector.locator(".figures dl").first).to_have_text("Price9.5")
    await expect(projector.locator(".order-book tbody tr").first.locator("td")).to_have_text(["5", "8.0", "60.0", "4"])
    for screen in (teacher, projector):
        assert "73.5" not in await screen.content()


async def play_second_round(teacher: Page, ada: Page, layla: Page, bot: Client) -> None:
    await press(teacher, "Next round")
    await expect(ada.locator(".welcome h2")).to_have_text("Get ready for round 2")
    await press(teacher, "Start round 2")
    await expect(ada.locator(".news-item")).to_contain_text(["You have counted 31"])
    # The contracts open one after the other, so wait for the one that the bot trades.
    await ada.get_by_role("button", name="Rain").tap()
    await expect(ada.locator(".contract-text")).to_contain_text("Pays 100 USD")
    await expect(ada.locator(".take.buy")).to_contain_text("No sellers")
    bot.sell("RAIN-2", 3, "40")
    await press(ada, "5")
    await expect(ada.locator(".take.buy")).to_contain_text("Buy 5 at 40")
    await ada.wait_for_timeout(1000)
    await ada.locator(".take.buy").tap()
    await expect(ada.locator("#notices")).to_contain_text("Only 3 of 5 traded: no more was left at 40.")
    await press(layla, "5")
    await enter_limit(layla, "sell", "50", "Your order to sell 5 at 50.0 is waiting.")

    await layla.evaluate(_SET_HIDDEN, True)  # her phone sleeps
    bot.buy("JAR-2", 1, "50")
    assert await layla.evaluate(_SET_HIDDEN, False) == "Reconnecting…"
    await expect_notice(layla, "Sold 1 \N{MULTIPLICATION SIGN} Beans at 50.0")
    await press(teacher, "End round", "End round")


async def bust_flagged_trade(teacher: Page) -> None:
    await teacher.locator(".flags").get_by_role("button", name=f"Trades: {ARABIC}").click()
    later, gift = f"2 Bot {ARABIC} Beans 1 at 50.0 *", f"1 {ARABIC} Ada Beans 1 at 9.5 *"
    await expect_rows(teacher, ".player-trades tbody tr", later, gift)
    await teacher.locator(".player-trades tbody button").last.click()
    await press(teacher, "Bust")
    await expect_rows(teacher, ".player-trades tbody tr", later)
    await press(teacher, "Close")
    await expect(teacher.locator(".standings tbody tr", has_text=ARABIC).locator("td > b")).to_have_text("+19.00")


@pytest.mark.parametrize("proxy", ["nginx"], indirect=True)
async def test_two_rounds_with_a_kill_give_results_that_equal_the_fills(room: Classroom) -> None:
    game, teacher = room.game, await room.open_teacher()
    async with teacher.context.expect_page() as opened:
        await teacher.locator(".commands").get_by_role("link", name="Open the projector's screen").click()
    projector = await opened.value
    await expect(projector.locator(".invitation .join-code")).to_have_text(game.join_code)
    assert (teacher.url, await projector.evaluate("sessionStorage.length")) == (f"{room.origin}/teach", 0)
    for text in ("Beans. Pays 1 USD", "Rain? Pays 100 USD"):
        await expect(projector.locator("main")).to_contain_text(text)
    await expect(projector.locator(".invitation .address")).to_have_text(f"{room.origin}/play")
    ada, layla = await room.join("Ada"), await room.join(ARABIC)
    bot = game.join("Bot", room.origin.replace(PUBLIC_NAME, game.venue.host), room.proxy.tls).client
    await expect(projector.locator(".arrivals h2")).to_have_text("3 players")
    await play_first_round(teacher, projector, ada, layla, bot)

    await asyncio.to_thread(game.kill)
    for screen in (teacher, projector, ada):
        await expect(screen.locator(".game-clock")).to_have_text("Reconnecting…")
    await expect(ada.locator(".take.buy")).to_have_text("Buy 1 at \N{EN DASH} Reconnecting…")
    await expect(ada.locator(".take.buy")).to_be_disabled()
    await layla.close()
    await asyncio.to_thread(game.restart, *room.proxy.options)
    layla = await layla.context.new_page()
    await layla.goto(room.origin)
    await expect(layla.locator(".news-item").first).to_contain_text("You have counted 73.5")
    await take(ada, "buy", "Buy 1 at 60.0 Ask · 4 offered", "Bought 1 \N{MULTIPLICATION SIGN} Beans at 60.0")
    await press(teacher, "End round", "End round")
    await expect(projector.locator(".main dd")).to_have_text(["73.5", "YES"])
    await play_second_round(teacher, ada, layla, bot)

    final = f"1 {ARABIC} +83.00", "2 Bot +74.00", "3 Ada \N{MINUS SIGN}157.00"
    for screen in (projector, ada):
        await expect_rows(screen, ".scores li", *final)
    await expect(projector.locator(".figures dl").last).to_have_text("ResultNOPays0Last price40")
    await expect(ada.locator(".contract-tabs")).to_contain_text("NO: pays 0")
    await expect(teacher.locator("figcaption").last).to_contain_text("Rain? ended with NO, so it paid 0")
    await expect(teacher.locator(".flags")).to_have_count(0)
    await press(teacher, "Hints (not for the class)")
    await expect(teacher.locator(".flags")).to_contain_text(f"{ARABIC}: 40.50 from Ada in round 1 may be a gift.")
    await press(teacher, "Round 1")
    await expect(teacher.locator("th.told")).to_have_text("Told in round 1")
    await expect(teacher.locator(".private-news b")).to_have_text(["73.5"] * 3)
    await expect(teacher.locator("figcaption").first).to_have_text("Beans was worth 73.5, and last traded at 60.0.")
    await expect(teacher.locator(".news-key li").first).to_contain_text("Private: You have counted … beans")
    async with teacher.expect_download() as download:
        await press(teacher, "Download CSV")
    rows = csv.DictReader((await (await download.value).path()).read_text("utf-8-sig").splitlines())
    expected = {"Bot": sum_fills(bot)}
    for name, phone in (("Ada", ada), (ARABIC, layla)):
        with Client(game.url, await copy_from_help(phone, "Your token")) as client:
            expected[name] = sum_fills(client)
    assert {row["name"]: {column: Decimal(row[column]) for column in expected["Bot"]} for row in rows} == expected

    assert (await download.value).suggested_filename == "Jar and rain - game 1.csv"

    await bust_flagged_trade(teacher)
    await press(teacher, "Play again", "Play again")
    await expect(ada.locator(".who")).to_have_text("AdaRound 1 of 2")
    await expect(teacher.locator(".situation p")).to_have_text("3 players. Open joining if someone is missing.")
    await expect(projector.locator(".join-code").first).to_have_text(game.join_code)


async def join_by_typing(room: Classroom) -> Page:
    """Join with a token of an earlier game in the browser, a wrong code, and a reply that is lost."""
    phone = await room.open_phone("/play#token=of-an-earlier-game")
    await expect(phone.locator(".centred")).to_contain_text("You are no longer in the game on this device.")
    await phone.get_by_label("Code").fill("WRONG2")
    await enter_name(phone, MARKUP)
    await expect(phone.get_by_role("alert")).to_have_text("This code is wrong. Check it and try again.")

    async def lose_reply(route: Route) -> None:
        await route.fetch(url=f"{room.game.url}/api/v1/join", headers={"Content-Type": "application/json"})
        await route.abort()

    await phone.route("**/join", lose_reply, times=1)
    await phone.get_by_label("Code").fill(room.game.join_code.lower())
    await enter_name(phone, MARKUP)
    await expect(phone.locator(".who b")).to_have_text(MARKUP)
    return phone


async def send_forged(room: Classroom, forged: str, path: str, body: object = None, token: str = "") -> int:
    """Send a request through the proxy from Eve's address, which claims another, and return its status."""
    headers = {"Host": f"{PUBLIC_NAME}:{room.proxy.port}", "X-Forwarded-For": forged, "X-Real-IP": forged}
    headers |= {"Authorization": f"Bearer {token}"} if token else {}
    url, method = room.origin.replace(PUBLIC_NAME, room.game.venue.host) + path, "POST" if body else "GET"
    async with (
        aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=room.proxy.tls, local_addr=(EVE, 0))) as session,
        session.request(method, url, json=body, headers=headers, server_hostname=PUBLIC_NAME) as response,
    ):
        return response.status


@needs_linux
@pytest.mark.parametrize("proxy", ["caddy", "nginx"], indirect=True)
@pytest.mark.soak
async def test_forged_addresses_and_a_flood_gain_nothing_behind_a_proxy(room: Classroom) -> None:
    async def join_as_eve(number: int) -> int:
        body = {"code": room.game.join_code, "name": f"Eve {number}"}
        return await send_forged(room, f"203.0.113.{number}", "/api/v1/join", body)

    assert [await join_as_eve(number) for number in (1, 2, 3)] == [200] * 3
    ada = await room.join("Ada")
    teacher = await room.open_teacher()
    await expect(teacher.locator(".sharing")).to_contain_text("3 players use one address")
    await press(teacher, "Keep only one")
    await expect(teacher.locator("dialog")).to_contain_text("Eve 1 joined first, and stays. This removes Eve 2 and")
    await press(teacher, "Remove")
    await expect_rows(teacher, ".players td.names", "Ada", "Eve 1")
    assert await join_as_eve(4) == 403

    tokens = ("", await ada.evaluate("localStorage['ordinal-player-token:/class/']"), room.game.teacher_token)
    for path in ("/metrics", "/api/v1/pipeline"):
        assert [await send_forged(room, "127.0.0.1", path, token=token) for token in tokens] == [403, 403, 200]
    await ada.goto(f"{room.origin}/play/")
    await expect(ada.locator(".who b")).to_have_text("Ada")
    assert f'Client("{room.origin}", TOKEN)' in await copy_from_help(ada, "A first bot, in Python")
    assert (await copy_from_help(ada, "Install the client")).startswith(f"pip install {room.origin}/client/")

    await teacher.close()
    await ada.goto("about:blank")
    await asyncio.to_thread(room.game.command, "start", 1)
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0)) as flood:  # at Ada's own address
        sockets = []
        with suppress(aiohttp.WSServerHandshakeError):
            while True:
                sockets.append(await flood.ws_connect(f"{room.game.url}/api/v1/stream"))
        assert len(sockets) == 768
        await ada.goto(room.origin)
        await expect(ada.locator(".take.buy")).to_contain_text("No sellers")
        await enter_limit(ada, "buy", "9", "Your order to buy 1 at 9.0 is waiting.")
        projector = await room.open_device(f"{room.origin}/show")
        await expect(projector.locator(".order-book .bid").first).to_have_text("9.0")


@pytest.mark.soak
async def test_player_is_told_of_rejects_and_of_what_the_teacher_does(room: Classroom) -> None:
    teacher, phone = await room.open_teacher(), await join_by_typing(room)
    assert await phone.evaluate("isSecureContext") is False
    await expect_rows(teacher, ".players td.names", MARKUP)
    await press(teacher, "Start round 1")
    await enter_limit(phone, "buy", "", "Enter your price first.")
    await enter_limit(phone, "buy", "101", "The price must be between 0.5 and 100.")
    await enter_limit(phone, "buy", "9,3", "Order rejected: prices go in steps of 0.5.")
    await phone.get_by_label("Other quantity").fill("21")
    limit = "Order rejected: you can be long or short at most 20, counting your open orders."
    await enter_limit(phone, "buy", "9", limit)

    program = (await copy_from_help(phone, "A first bot, in Python")).replace(room.origin, room.game.url)
    await asyncio.to_thread(subprocess.run, [sys.executable, "-c", program], check=True, timeout=DEADLINE_S)
    await expect(phone.get_by_role("button", name="Cancel: Buy 1 at 0.5")).to_be_visible()
    await press(teacher, "Pause")
    await expect(phone.locator(".game-clock .phase")).to_have_text("Paused")
    await expect(phone.locator(".take.sell")).to_be_disabled()

    await press(teacher, f"Rename: {MARKUP}")
    await teacher.get_by_label("Name", exact=True).fill("Grace")
    await teacher.keyboard.press("Enter")
    await expect(phone.locator(".who b")).to_have_text("Grace")
    await press(teacher, "New link: Grace", "Show the link")
    link = await teacher.locator("dialog code").inner_text()
    await press(teacher, "Close")
    await expect(phone.locator(".callout")).to_have_text("Joining is closed. Ask the teacher to open it.")
    await phone.goto(link.replace(room.game.url, room.origin))
    await expect(phone.locator(".who b")).to_have_text("Grace")
    assert phone.url == f"{room.origin}/play"

    late = await room.open_phone(f"/play#code={room.game.join_code}")
    await enter_name(late, "Late")
    await expect(late.get_by_role("alert")).to_contain_text("Joining is closed.")
    await press(teacher, "Open joining")
    await expect(late.locator(".centred")).not_to_contain_text("Joining is closed.")
    await expect(teacher.get_by_role("button", name="Close joining")).to_be_visible()
    await phone.goto(f"{room.origin}/play#token={room.game.join('Mallory').token}")
    await expect(phone.locator("dialog h2")).to_have_text("Play as someone else?")
    await press(phone, "Cancel")
    await press(teacher, "Remove: Grace", "Remove")
    await expect(phone.locator(".centred")).to_contain_text("You are no longer in the game on this device.")
    await expect_rows(teacher, ".players td.names", "Mallory")
