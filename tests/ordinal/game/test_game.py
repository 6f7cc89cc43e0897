"""`ordinal game`, through its HTTP routes and the member API."""

import csv
import json
import re
from contextlib import closing
from decimal import Decimal
from fractions import Fraction
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest

from exchange.hosting.safe_mode_request import SafeModeRequest, save_request
from ordinal import ApiError
from ordinal.client.local_book import Book
from ordinal.client.member import AsyncClient
from ordinal.game.case import Bot, parse_case
from ordinal.game.draws import Estimate
from ordinal.game.house import HouseBot, Market
from tests.kit.macos import needs_linux
from tests.kit.program import assert_audit_passes, ordinal
from tests.kit.running_game import CASES, Player, RunningGame
from tests.kit.waiting import DEADLINE_S, wait_for, wait_until
from tests.tidy.sources import ROOT

CASE = """
title = "Jar"
rounds = 2
round_s = 3600
cash = 1000

[[contract]]
symbol = "JAR"
name = "Jar"
description = "Pays the beans."
tick = 0.5
max_price = 100
max_position = 10
results = [73.5, 31]

[[news]]
to = "each"
headline = "Only you know {signal}"
error = 0

[[news]]
at_s = 3000
headline = "Late news"
"""


def write_case(directory: Path, source: str = CASE) -> Path:
    (file := directory / "jar.toml").write_text(source)
    return file


def trade(buyer: Player, seller: Player, symbol: str, quantity: int, price: str) -> None:
    assert seller.client.sell(symbol, quantity, price).status == "new"
    assert buyer.client.buy(symbol, quantity, price).status == "filled"


def list_prices(book: Book) -> list[Decimal]:
    return [level.price for level in (*book.bids, *book.asks)]


def list_headlines(game: RunningGame, token: str) -> list[str]:
    return [item["headline"] for item in game.call("news", token=token)["news"]]


def read_csv(game: RunningGame, query: str = "") -> list[list[str]]:
    """Return the rows without the column `participant`, which the venue chooses."""
    rows = csv.reader(game.request(f"game/results.csv{query}").decode("utf-8-sig").splitlines())
    return [row[:2] + row[3:] for row in rows]


def describe(state: dict[str, Any]) -> tuple[object, ...]:
    (contract,) = state["contracts"]
    return state["game"], state["round"], state["phase"], contract["symbol"], contract["result"]


def assert_fails(code: str, call: Any, *arguments: object, **keywords: object) -> None:
    with pytest.raises(ApiError) as raised:
        call(*arguments, **keywords)
    assert raised.value.code == code, raised.value


def play_first_round(game: RunningGame, ada: Player, li: Player) -> None:
    assert describe(game.call("game", token="")) == (1, 1, "waiting", "JAR-1", None)
    assert_fails("INSTRUMENT_HALTED", ada.client.buy, "JAR-1", 1, "50")
    for path in ("game/teacher", "game/results", "game/results.csv", "admin/trades"):
        assert_fails("forbidden", game.request, path, token=ada.token)
    assert_fails("forbidden", game.request, "game/start", {"round": 1}, token=ada.token)
    assert list_headlines(game, ada.token) == []

    assert game.command("start", 1)["is_joining_open"] is False
    assert game.command("start", 1)["phase"] == "running"
    assert [list_headlines(game, token) for token in (ada.token, "")] == [["Only you know 73.5"], []]
    trade(ada, li, "JAR-1", 4, "60")
    trade(ada, li, "JAR-1", 1, "10")
    trades = wait_until(lambda: game.call("game/teacher")["trades"], lambda found: len(found) == 2)
    assert [(it["buyer"], it["seller"], it["price"]) for it in trades] == [
        ("Ada", "李雷", "10.0"),
        ("Ada", "李雷", "60.0"),
    ]
    game.call(f"admin/trades/{trades[0]['trade_id']}/bust", {})
    holding = {"symbol": "JAR-1", "position": 4, "pnl": "0.00"}
    wait_for(lambda: game.call("game/player", token=ada.token)["holdings"], [holding])

    remaining_ms = game.command("pause", 1)["remaining_ms"]
    assert_fails("INSTRUMENT_HALTED", ada.client.buy, "JAR-1", 1, "50")
    assert game.call("game")["remaining_ms"] == remaining_ms < 3_600_000
    for path in ("game", "game/teacher", "game/results", "instruments"):
        assert b"73.5" not in game.request(path)
    game.command("start", 1)
    assert describe(game.command("end-round", 1)) == (1, 1, "settled", "JAR-1", "73.5")


@pytest.mark.long
def test_two_rounds_are_played_twice(tmp_path: Path) -> None:
    with RunningGame(tmp_path / "data", write_case(tmp_path)) as game:
        ada, li = game.join("Ada"), game.join("李雷")
        play_first_round(game, ada, li)
        assert describe(game.command("next-round", 1)) == (1, 2, "waiting", "JAR-2", None)
        assert_fails("conflict", game.command, "next-round", 1)
        assert [it.client.get_balances()["USD"].total for it in (ada, li)] == [1000, 1000]

        game.command("start", 2)
        game.call("game/joining", {"open": True})
        late, troll = game.join("=1+1"), game.join("Troll")
        wait_for(lambda: list_headlines(game, late.token), ["Only you know 31"])
        assert b"know 31" not in game.request("game/results") + game.request("game/results.csv")
        trade(late, troll, "JAR-2", 10, "1")
        troll.client.buy("JAR-2", 1, "5")
        game.call(f"game/players/{troll.participant}/remove", b"")
        assert_fails("unauthorized", troll.client.list_orders)
        assert game.call("admin/orders")["orders"] == []
        game.call(f"game/players/{ada.participant}/rename", {"name": "Ada L."})
        token = game.call(f"game/players/{li.participant}/token", b"")["token"]
        assert_fails("unauthorized", li.client.list_orders)
        assert game.call("game/player", token=token)["score"]["name"] == "李雷"
        assert describe(game.command("next-round", 2)) == (1, 2, "ended", "JAR-2", "31")

        columns = "pnl", "volume", "rank", "private_news"
        by_round = [f"round_{number}_{column}" for number in (1, 2) for column in columns]
        first, second = "Only you know 73.5", "Only you know 31"
        flag = "may be a gift: 300.00 from Troll in round 2"
        first_game = [
            ["rank", "name", "pnl", "volume", *by_round, "flag"],
            ["1", "'=1+1", "300.00", "10", "0.00", "0", "2", "", "300.00", "10", "1", second, flag],
            ["2", "Ada L.", "54.00", "4", "54.00", "4", "1", first, "0.00", "0", "2", second, ""],
            ["3", "李雷", "-54.00", "4", "-54.00", "4", "3", first, "0.00", "0", "2", second, ""],
        ]
        assert read_csv(game) == first_game
        history = game.call("game/results")["rounds"][0]
        assert history["news"] == [{"elapsed_ms": 0, "headline": "Only you know …", "private": True}]
        assert [point["price"] for point in history["contracts"][0]["prices"]] == ["60.0"]

        state = game.command("again", 2)
        assert describe(state) == (2, 1, "waiting", "JAR-3", None)
        assert [(it["name"], it["pnl"]) for it in state["leaderboard"]] == [
            (it, "0.00") for it in ("=1+1", "Ada L.", "李雷")
        ]
        assert late.client.get_balances()["USD"].total == 1000
        assert describe(game.command("end", 1)) == (2, 1, "ended", "JAR-3", None)
        assert b"73.5" not in game.request("instruments?search=JAR-3")
        assert read_csv(game, "?game=1") == first_game
        game.venue.assert_no_events("sequencer disconnected", "game delayed")


@pytest.mark.long
def test_trade_of_an_earlier_round_is_found_and_busted_after_the_game(tmp_path: Path) -> None:
    with RunningGame(tmp_path / "data", write_case(tmp_path)) as game:
        ada, li, bo = game.join("Ada"), game.join("Li"), game.join("Bo")
        game.command("start", 1)
        trade(ada, li, "JAR-1", 2, "1")
        trade(bo, li, "JAR-1", 1, "70")
        trade(bo, li, "JAR-1", 1, "72")
        (contract,) = game.command("end-round", 1)["contracts"]
        assert (contract["last_price"], contract["mark"]) == ("72.0", "70.0")
        game.command("next-round", 1)
        game.command("start", 2)
        trade(li, ada, "JAR-2", 1, "30")
        game.command("end", 2)

        path = f"game/players/{ada.participant}/trades"
        assert_fails("forbidden", game.request, path, token=ada.token)
        trades = game.call(path)["trades"]
        assert [(it["round"], it["buyer"], it["seller"], it["price"]) for it in trades] == [
            (2, "Li", "Ada", "30.0"),
            (1, "Ada", "Li", "1.0"),
        ]
        game.call(f"admin/trades/{trades[1]['trade_id']}/bust", {})
        wait_for(lambda: game.call(path)["total"], 1)
        game.call(f"game/players/{bo.participant}/rename", {"name": "Bob"})
        saved = tmp_path / "data" / "game" / "results-1.csv"
        wait_for(
            lambda: [(row["name"], row["pnl"]) for row in csv.DictReader(saved.read_text().splitlines())],
            [("Bob", "5.00"), ("Ada", "-1.00"), ("Li", "-4.00")],
        )


@pytest.mark.long
def test_game_continues_after_a_kill_and_ends_by_its_clock(tmp_path: Path) -> None:
    case = write_case(tmp_path)
    with RunningGame(tmp_path / "data", case) as game:
        ada, li = game.join("Ada"), game.join("Li")
        links = game.teacher_token, game.join_code
        game.command("start", 1)
        trade(ada, li, "JAR-1", 4, "60")
        before = wait_until(lambda: game.call("game")["remaining_ms"], lambda it: it < 3_597_000)
        game.kill()
        case.write_text(
            CASE.replace("3600", "2").replace("3000", "1").replace("rounds = 2", "rounds = 1").replace(", 31", "")
        )
        game.restart()
        assert "This game keeps the case with which it started" in game.venue.printed
        assert (game.teacher_token, game.join_code) == links
        state = game.call("game")
        assert state["phase"] == "running" and state["remaining_ms"] < before + 3_000
        assert list_headlines(game, ada.token) == ["Only you know 73.5"]
        trade(ada, li, "JAR-1", 1, "70")
        jumps = game.venue.wait_for_events("outbound MsgSeqNum advanced after unclean failover")
        assert {it["level"] for it in jumps} == {"info"}  # a warning for each player would push the links away
        remaining_ms = game.command("pause", 1)["remaining_ms"]
        game.kill()
        game.restart()
        assert [game.call("game")[key] for key in ("phase", "remaining_ms")] == ["paused", remaining_ms]
        assert game.command("end", 1)["leaderboard"][0]["pnl"] == "57.50"

        game.command("again", 1)
        game.command("start", 1)
        wait_for(lambda: describe(game.call("game")), (2, 1, "ended", "JAR-2", "73.5"))
        assert list_headlines(game, "") == ["Late news"]
        game.venue.stop()
        assert_audit_passes(tmp_path / "data" / "game.toml", tmp_path / "data")
        assert (tmp_path / "data" / "game" / "results-1.csv").exists()

        game.restart("--new")
        assert game.call("game")["players"] == 0 and game.teacher_token != links[0]
        case.write_text(CASE)  # before the first round, a changed case applies at once
        game.venue.stop()
        game.restart()
        assert [game.call("game")[key] for key in ("phase", "round_ms", "is_joining_open")] == [
            "waiting",
            3_600_000,
            True,
        ]


@pytest.mark.long
def test_game_that_cannot_list_its_next_round_says_why_and_still_restarts(tmp_path: Path) -> None:
    with RunningGame(tmp_path / "data", write_case(tmp_path)) as game:

        def run_ledger(command: str) -> None:
            arguments = str(tmp_path / "data" / "game.toml"), command, ada.participant, "--data", str(tmp_path / "data")
            done = ordinal("ledger", *arguments)
            assert done.returncode == 0, done.stderr

        ada, li = game.join("Ada"), game.join("Li")
        game.command("start", 1)
        trade(ada, li, "JAR-1", 4, "60")
        game.command("end-round", 1)
        run_ledger("freeze")
        assert_fails("not_ready", game.command, "next-round", 1)
        game.kill()
        game.restart()
        assert f"cash of {ada.participant}" in wait_until(lambda: game.call("game/teacher")["problem"])
        run_ledger("unfreeze")
        wait_for(lambda: game.call("game/teacher")["problem"], None)
        assert game.command("start", 2)["phase"] == "running"
        assert ada.client.get_balances()["USD"].total == 1000


@pytest.mark.long
def test_house_quotes_and_moves_its_price_with_the_trades(tmp_path: Path) -> None:
    with RunningGame(tmp_path / "data", CASES / "yes-or-no.toml") as game:
        ada = game.join("Ada")
        game.command("start", 1)
        for _ in range(2):
            ask = wait_until(lambda: ada.client.get_book("MERGER-1").asks)[0].price
            ada.client.buy("MERGER-1", 5, ask, time_in_force="ioc")
            wait_until(lambda: ada.client.get_book("MERGER-1").asks, lambda asks, ask=ask: asks and asks[0].price > ask)
        result = Decimal(game.command("end", 1)["contracts"][0]["result"])
        pnl = sum(fill.quantity * (result - fill.price) for fill in ada.client.list_fills())
        assert read_csv(game)[1][:3] == ["1", "Ada", f"{pnl:.2f}"]
        assert read_csv(game)[1][-1] == ""


@pytest.mark.long
def test_house_follows_the_news_and_keeps_its_price_over_a_kill(tmp_path: Path) -> None:
    case = CASE.replace("73.5, 31]", "100, 0]\noutcomes = { YES = 100, NO = 0 }").replace("error = 0", "accuracy = 60")
    case = case.replace("3000", "4").replace('"Late news"', '"It is {signal}"\naccuracy = 99')
    case = case.replace("rounds = 2", 'rounds = 2\nseed = "0123456789abcdef"')
    with RunningGame(
        tmp_path / "data", write_case(tmp_path, case + '[[bot]]\nkind = "maker"\nspread = 10\nsize = 5\n')
    ) as game:
        ada = game.join("Ada").client
        game.command("start", 1)
        ada.buy("JAR-1", 5, "55")  # rests until the house quotes
        wait_for(lambda: list_prices(ada.get_book("JAR-1")), [94, 100])  # the old skew would make the bid 99.5
        game.kill()
        game.restart()
        ada.sell("JAR-1", 5, "94")
        wait_for(lambda: list_prices(ada.get_book("JAR-1")), [84, 94])


@pytest.mark.long
def test_interrupted_settlement_waits_until_safe_mode_is_left(tmp_path: Path) -> None:
    data = tmp_path / "data"
    with RunningGame(data, write_case(tmp_path)) as game:
        game.join("Ada")
        game.command("start", 1)
        game.venue.stop()
        state = data / "game" / "state.json"
        state.write_text(state.read_text().replace('"stage":"running"', '"stage":"closing"'))
        save_request(data, SafeModeRequest("user:ana", "restored"))
        game.restart()
        assert describe(game.call("game")) == (1, 1, "running", "JAR-1", None)
        done = ordinal("admin", str(data / "game.toml"), "leave-safe-mode", "--confirm", "--data", str(data))
        assert done.returncode == 0, done.stderr
        wait_for(lambda: describe(game.call("game")), (1, 1, "settled", "JAR-1", "73.5"))


def call_from(game: RunningGame, device: int, path: str, body: object = None, token: str = "") -> Any:
    """Call a route from the address 127.0.0.`device`."""
    source = f"127.0.0.{device}", 0
    with closing(HTTPConnection(game.venue.host, game.venue.http_port, DEADLINE_S, source)) as connection:
        headers = {"Content-Type": "application/json"} | ({"Authorization": f"Bearer {token}"} if token else {})
        connection.request("POST" if body else "GET", f"/api/v1/{path}", json.dumps(body) if body else None, headers)
        return json.load(connection.getresponse())


@pytest.mark.long
@needs_linux
def test_players_at_one_address_are_shown_removed_and_flagged(tmp_path: Path) -> None:
    with RunningGame(tmp_path / "data", write_case(tmp_path)) as game:

        def join(device: int, name: str) -> Any:
            return call_from(game, device, "join", {"code": game.join_code, "name": name})

        def list_shared() -> list[tuple[str, int, bool]]:
            shared = game.call("game/teacher")["shared_addresses"]
            return [(it["address"], len(it["participants"]), it["is_unusual"]) for it in shared]

        assert call_from(game, 1, "pipeline")["code"] == "forbidden"  # loopback may be a tunnel
        assert join(2, "house-2")["code"] == "conflict"  # a later case could not add its second bot
        for name in ("Eve", "Eve 2", "Eve 3"):
            join(2, name)
        wait_for(list_shared, [("127.0.0.2", 3, False)])
        joined = {name: join(device, name) for device, name in enumerate(("Ada", "Li", "Max", "Mole"), 3)}
        wait_for(list_shared, [("127.0.0.2", 3, True)])
        assert game.call("game/remove-duplicates", {"address": "127.0.0.2"})["game"]["players"] == 5
        assert join(2, "Eve 4")["code"] == "forbidden"
        assert_fails("not_found", game.call, "game/remove-duplicates", {"address": "127.0.0.2"})
        game.call("game/joining", {"open": True})
        game.call(f"game/players/{join(2, 'Eve 4')['participant']}/remove", b"")

        game.command("start", 1)
        call_from(game, 5, "news", token=joined["Mole"]["token"])
        assert list_shared() == [("127.0.0.5", 2, True)]
        game.call("game/remove-duplicates", {"address": "127.0.0.5"})
        game.command("end", 1)
        flags = {row[1]: row[-1] for row in read_csv(game)[1:]}
        assert flags == {"Ada": "", "Eve": "", "Li": "", "Max": "may be the same person as Mole (same address)"}


@pytest.mark.long
def test_taker_takes_no_more_than_both_sides_show(tmp_path: Path) -> None:
    case = CASE + '[[bot]]\nkind = "taker"\nspread = 1\nsize = 5\nevery_s = 1\n'
    with RunningGame(tmp_path / "data", write_case(tmp_path, case)) as game:
        eve = game.join("Eve").client
        game.command("start", 1)
        eve.sell("JAR-1", 10, "100")
        eve.buy("JAR-1", 5, "99", display_quantity=1)
        fills = wait_until(lambda: list(eve.list_fills()))
        assert len({fill.time for fill in fills}) == sum(fill.quantity for fill in fills)  # one in each turn


@pytest.mark.long
async def test_taker_that_has_missed_trades_only_near_the_expected_result(tmp_path: Path) -> None:
    with RunningGame(tmp_path / "data", write_case(tmp_path)) as game:
        eve, token = game.join("Eve").client, game.join("Taker").token
        game.command("start", 1)
        market = Market("JAR-1", parse_case(CASE).contracts[0], Estimate(Fraction(0), Fraction(50), Fraction(100)))

        class BaitedClient(AsyncClient):
            """Has Eve quote one point wide, and returns the book with her quotes. She may cancel them at once."""

            bid, is_withdrawn = 0, False

            async def get_book(self, symbol: str) -> Book:
                eve.cancel_all()
                eve.buy(symbol, 1, self.bid)
                eve.sell(symbol, 1, self.bid + 1)
                wait_for(lambda: list_prices(eve.get_book(symbol)), [self.bid, self.bid + 1])
                book = eve.get_book(symbol)
                if self.is_withdrawn:
                    eve.cancel_all()
                return book

        async with BaitedClient(game.url, token) as client:
            taker = HouseBot(Bot(kind="taker", spread=Decimal(2)), client)

            async def count_fills_after_turn(bid: int, is_withdrawn: bool = False) -> int:
                client.bid, client.is_withdrawn = bid, is_withdrawn
                await taker.act(market)
                return len(await client.list_fills())

            assert await count_fills_after_turn(90) == 1
            assert await count_fills_after_turn(80, is_withdrawn=True) == 1
            assert [await count_fills_after_turn(bid) for bid in (90, 47, 52, 48, 51)] == [1, 1, 1, 2, 3]


@pytest.mark.long
def test_guide_is_true(tmp_path: Path) -> None:
    guide = (ROOT / "docs" / "teaching" / "trading-game.md").read_text()
    (case,), (program,) = (
        re.findall(rf"^```{it}\n(.*?)^```", guide, re.DOTALL | re.MULTILINE) for it in ("toml", "python")
    )
    with RunningGame(tmp_path / "data", write_case(tmp_path, case)) as game:
        player = game.join("Bot")
        game.command("start", 1)
        wait_until(lambda: player.client.get_book("JAR-1").asks)
        exec(program.replace("http://192.168.1.20:9080", game.url).replace("TOKEN", player.token), {})
        assert [fill.side for fill in player.client.list_fills()] == ["buy"]


def test_game_refuses_the_directory_of_another_venue_and_an_unknown_case(tmp_path: Path) -> None:
    (tmp_path / "run").mkdir()
    (tmp_path / "run" / "deployment").touch()
    done = ordinal("game", "--data", str(tmp_path))
    assert (done.returncode, done.stderr) == (
        2,
        f"--data {tmp_path}: has a venue that is no game; choose another directory\n",
    )
    done = ordinal("game", "guess", cwd=tmp_path)
    assert done.returncode == 2 and done.stderr.endswith("or one of estimate, yes-or-no\n")
