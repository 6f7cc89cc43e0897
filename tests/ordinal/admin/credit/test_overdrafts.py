"""A bust, a correction or a settlement does not overdraw a member unawares, on a running venue."""

import asyncio
import json
import sys
import threading
from collections.abc import AsyncIterator, Awaitable, Iterator
from contextlib import AsyncExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import count
from pathlib import Path
from types import FrameType
from typing import Any

import aiohttp
import pytest

from exchange.records.trading.operator_commands import InstrumentHalted
from ordinal import AsyncClient
from ordinal.admin import idempotency
from ordinal.admin.controls.emergency import run_emergency_command
from ordinal.admin.credit import overdrafts
from ordinal.admin.operator_peer import operator_peer
from ordinal.admin.queries import ledger_accounts
from ordinal.admin.queries.log_queries import LogQueries
from ordinal.admin.results import result_routes
from ordinal.admin.service import OperatorService
from ordinal.api.admin_messages import Apply
from ordinal.client import (
    Account,
    ApiError,
    CloseOutOrder,
    CorrectTrade,
    Deposit,
    Instrument,
    Participant,
    PlaceHold,
    Session,
    Token,
    Withdrawal,
    connect,
    connect_admin,
)
from ordinal.client.admin import AdminClient
from ordinal.client.ledger import LedgerClient
from ordinal.config.deployment import load_deployment
from ordinal.errors import RejectedError
from tests.kit.configs import write_demo
from tests.kit.macos import needs_linux
from tests.kit.operations import admin as run_command
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S

pytestmark = pytest.mark.long

REMEDY = "no money has moved; an administrator can repeat the command with `allow_overdraft` (--allow-overdraft)"
_numbers = count(1)


@pytest.fixture(scope="module")
def venue(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningVenue]:
    directory = tmp_path_factory.mktemp("overdrafts")
    limits = "[limits]\nstall_timeout_ms = 120_000\n"
    config = write_demo(directory, ('day_end = "00:00"', ""), append=limits, clearing=True, layout="standard")
    with running_venue(directory / "data", config) as running:
        yield running


@dataclass
class Desk:
    """The venue's staff: an administrator, a market operator and the ledger."""

    url: str
    admin: AdminClient
    operator: AdminClient
    ledger: LedgerClient
    stack: AsyncExitStack

    async def add_instrument(self, **keys: object) -> str:
        symbol = f"COIN{next(_numbers)}"
        await self.admin.set_instrument(Instrument(symbol=symbol, tick="0.01", lot="1", largest_order="1000", **keys))
        return symbol

    async def add_member(self, funds: dict[str, str], credit_check: bool = True, **keys: object) -> Member:
        name = f"M{next(_numbers):03}"
        participant = Participant(name=name, credit_check=credit_check, opening_balances=funds, **keys)
        await self.admin.set_participant(participant)
        token = await self.admin.set_token(Token(name=name, role="trader", participant=name))
        member = await self.stack.enter_async_context(Member(self.url, token.secret))
        member.name, member.secret = name, token.secret
        return member

    async def withdraw(self, member: Member, amount: str, asset: str = "USD") -> None:
        """Withdraw the proceeds of a trade, as soon as the ledger has booked it."""
        async with asyncio.timeout(DEADLINE_S):
            while (await self.ledger.submit_batch([Withdrawal(member.name, amount, asset)]))[0].status != "ok":  # noqa: ASYNC110
                await asyncio.sleep(0.01)


class Member(AsyncClient):
    name: str
    secret: str


@pytest.fixture
async def desk(venue: RunningVenue) -> AsyncIterator[Desk]:
    url = f"http://{venue.host}:{venue.http_port}"
    async with AsyncExitStack() as stack:
        admin = await stack.enter_async_context(connect_admin(url, "demo"))
        token = await admin.set_token(Token(name=f"desk{next(_numbers)}", role="market_operator"))
        operator = await stack.enter_async_context(connect_admin(url, token.secret))
        yield Desk(url, admin, operator, await stack.enter_async_context(connect(venue.ledger_url, "demo")), stack)


async def trade(seller: Member, buyer: Member, symbol: str, quantity: int, price: str) -> str:
    await seller.sell(symbol, quantity, price)
    await buyer.buy(symbol, quantity, price)
    return (await buyer.list_fills(symbol))[0].trade_id


async def refuse(command: Awaitable[object]) -> str:
    """Return the problem that the venue finds with a command."""
    with pytest.raises(ApiError) as caught:
        await command
    problem, remedy, *_ = caught.value.message.split("\n")
    assert (caught.value.code, remedy) == ("overdraft_not_allowed", REMEDY)
    return problem


async def send(url: str, token: str, body: object = None) -> tuple[int, object]:
    method, headers = "GET" if body is None else "POST", {"Authorization": f"Bearer {token}"}
    async with aiohttp.request(method, url, json=body, headers=headers) as response:
        return response.status, await response.json()


async def test_debtor_cannot_leave_after_a_bust_that_an_administrator_has_allowed(
    venue: RunningVenue, desk: Desk
) -> None:
    coin = await desk.add_instrument()
    seller, buyer = await desk.add_member({coin: "10"}), await desk.add_member({"USD": "1000"})
    trade_id = await trade(seller, buyer, coin, 10, "100")
    await desk.withdraw(seller, "1000")
    await desk.withdraw(buyer, "3", coin)

    problem = f"this would overdraw {seller.name} by 1000.00 USD, {buyer.name} by 3 {coin}"
    error = {"code": "overdraft_not_allowed", "message": f"{problem}\n{REMEDY}"}
    assert await send(f"{desk.url}/api/v1/admin/trades/{trade_id}/bust", "demo", {}) == (409, error)
    assert run_command(venue, "bust", trade_id, "--allow-overdraft") == (0, f"{trade_id} busted: sym-1 position N\n")

    async with asyncio.timeout(DEADLINE_S):
        while not (await desk.ledger.list_overdrawn()).items:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
    with pytest.raises(ApiError, match=r"^account_overdrawn"):
        await desk.ledger.submit(Withdrawal(seller.name, "10", coin))
    with pytest.raises(ApiError, match=r"overdrawn by 1000\.00 USD; to trade again, deposit that"):
        await seller.sell(coin, 1, "100")
    _, own = await send(f"{desk.url}/api/v1/balances", seller.secret)
    assert own["overdrawn"] == {"USD": "1000.00"}
    _, listed = await send(f"{desk.url}/api/v1/operator/overdrawn", "demo")
    found = {item["account"]: item["overdrawn"] for item in listed["items"]}
    assert found == {seller.name: {"USD": "1000.00"}, buyer.name: {coin: "3"}}

    assert json.loads(venue.output("ledger", "withdraw", seller.name, "9", coin, "--force", "--json"))["status"] == "ok"
    await desk.ledger.submit(Deposit(seller.name, "1000", "USD"))
    assert (await seller.sell(coin, 1, "100")).status == "new"


async def test_check_counts_fees_and_an_earlier_correction(desk: Desk) -> None:
    coin = await desk.add_instrument(taker_fee="1")
    seller, buyer = await desk.add_member({coin: "10"}), await desk.add_member({"USD": "1010"})
    trade_id = await trade(seller, buyer, coin, 10, "100")
    dearer = desk.admin.correct(trade_id, CorrectTrade(price="105"))
    assert await refuse(dearer) == f"this would overdraw {buyer.name} by 50.50 USD"

    await desk.admin.correct(trade_id, CorrectTrade(price="95"))
    await desk.withdraw(seller, "900")
    assert await refuse(desk.admin.bust(trade_id)) == f"this would overdraw {seller.name} by 900.00 USD"
    with pytest.raises(ApiError, match=r"^rejected: .*NOTHING_TO_DO"):
        await desk.admin.correct(trade_id, CorrectTrade(price="95"))


async def test_busts_of_a_sweep_count_each_other_and_run_no_query(
    venue: RunningVenue, desk: Desk, monkeypatch: pytest.MonkeyPatch
) -> None:
    coin, moved = await desk.add_instrument(), await desk.add_instrument()
    await desk.admin.halt(moved)
    await desk.admin.change_instrument(moved, {"partition": "sym-2"})
    seller, buyer = await desk.add_member({coin: "4"}), await desk.add_member({"USD": "416"})
    for price in ("101", "102", "103", "104"):
        await seller.sell(coin, 1, price)
    await buyer.buy(coin, 4, "104")
    await desk.withdraw(seller, "100")
    sweep = (await buyer.list_fills(coin))[0].trade_id[:-1]
    admin = AdminClient(partial(OperatorService(load_deployment(venue.data)).call, "user:ada"))
    monkeypatch.delattr(LogQueries, "run")  # in a monitor, each query takes a child process

    await admin.correct(f"{sweep}4", CorrectTrade(price="103"))
    for rejected in (CorrectTrade(price="102.001"), CorrectTrade(quantity="900")):
        assert (await find_refusal(admin.correct(f"{sweep}4", rejected)))[0] == "rejected"
    for number in "123":
        await admin.bust(sweep + number)
    assert await refuse(admin.bust(f"{sweep}4")) == f"this would overdraw {seller.name} by 100.00 USD"
    assert "TRADE_BUSTED" in (await find_refusal(admin.bust(f"{sweep}3")))[1]
    assert "UNKNOWN_TRADE" in (await find_refusal(admin.bust(f"{sweep}5")))[1]


async def test_bust_counts_collateral_and_holds_but_not_open_orders(desk: Desk) -> None:
    rain = await desk.add_instrument(cash_settled=True, max_price="1")
    seller, buyer, third = [await desk.add_member({"USD": it}) for it in ("60", "40", "50")]
    trade_id = await trade(seller, buyer, rain, 100, "0.40")
    await trade(buyer, third, rain, 100, "0.50")
    await desk.withdraw(buyer, "1")
    await desk.ledger.submit(PlaceHold(buyer.name, source=buyer.name, target=third.name, amount="2", asset="USD"))
    await buyer.buy(rain, 100, "0.10")
    # The buyer has 47 and gets 40 back, but is then short, which locks 100. The seller's collateral is released.
    assert await refuse(desk.admin.bust(trade_id)) == f"this would overdraw {buyer.name} by 13.00 USD"
    await desk.ledger.submit(Deposit(buyer.name, "13", "USD"))
    await desk.admin.bust(trade_id)


async def test_of_two_busts_that_together_overdraw_a_member_one_is_rejected(desk: Desk) -> None:
    coins = await desk.add_instrument(), await desk.add_instrument(partition="sym-2")
    seller = await desk.add_member(dict.fromkeys(coins, "1"), credit_lines={"USD": "10"})
    buyer = await desk.add_member({}, credit_check=False)
    trade_ids = [await trade(seller, buyer, coin, 1, "100") for coin in coins]
    await desk.withdraw(seller, "110")
    outcomes = await asyncio.gather(*map(desk.admin.bust, trade_ids), return_exceptions=True)
    (error,) = (outcome for outcome in outcomes if isinstance(outcome, Exception))
    assert error.message == f"this would overdraw {seller.name} by 100.00 USD\n{REMEDY}"


async def test_settlement_and_a_bust_after_it(desk: Desk) -> None:
    rain = await desk.add_instrument(cash_settled=True)
    seller, buyer = await desk.add_member({}, credit_lines={rain: "100"}), await desk.add_member({"USD": "40"})
    trade_id = await trade(seller, buyer, rain, 100, "0.40")
    assert (await find_refusal(desk.admin.settle(rain, "100", confirm=True)))[1].splitlines() == [
        f"this would overdraw {seller.name} by 9960.00 USD",
        REMEDY,
        f"{rain} is halted, and keeps its orders; `instrument resume` reopens it",
    ]

    await desk.admin.settle(rain, "1", allow_overdraft=True, confirm=True)
    await desk.withdraw(buyer, "100")
    assert (await desk.admin.settle(rain, "1")).message == "nothing to change"
    assert await refuse(desk.admin.bust(trade_id)) == f"this would overdraw {buyer.name} by 60.00 USD"
    await desk.ledger.submit(Deposit(buyer.name, "60", "USD"))
    await desk.admin.bust(trade_id)


async def test_close_outs_never_sell_more_than_the_member_has(
    venue: RunningVenue, desk: Desk, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Two partitions trade the same coin, and the proceeds of all coins do not pay the debt."""
    coin = await desk.add_instrument()
    pair = await desk.add_instrument(base=coin, partition="sym-2")
    debtor, buyer = await desk.add_member({coin: "12"}), await desk.add_member({"USD": "1000"})
    name, order = debtor.name, CloseOutOrder(symbol=coin, price="1")
    assert await find_refusal(desk.admin.close_out(name, order)) == (
        "conflict", f"{name} is not overdrawn; a close-out is only for an overdrawn member",
    )  # fmt: skip
    assert await find_refusal(desk.admin.close_out(name, CloseOutOrder(symbol=coin, price="0"))) == (
        "invalid_request", """price: '0' is not allowed; pass a positive decimal number, such as "10" or "0.85\"""",
    )  # fmt: skip
    await desk.ledger.submit(PlaceHold(name, source=name, target=buyer.name, amount="2", asset=coin))
    deposit = await desk.ledger.submit(Deposit(name, "500", "USD"))
    await desk.withdraw(debtor, "500")
    venue.output("ledger", "reverse", str(deposit.transaction), "--force")
    assert await find_refusal(desk.admin.close_out(name, CloseOutOrder(symbol=coin, price="1", quantity="11"))) == (
        "conflict", f"quantity: 11 exceeds the position of {name}; allowed: at most 10",
    )  # fmt: skip
    unfilled = await desk.admin.close_out(name, order)
    assert unfilled.message.startswith(f"{name} sold 0 of 10 {coin} because no order was within the limit 1, in order ")

    for symbol in (coin, pair):
        await buyer.buy(symbol, 20, "2")
    monkeypatch.setattr(overdrafts, "LEDGER_WAIT_S", 0.3)
    admin = AdminClient(partial(OperatorService(load_deployment(venue.data)).call, "user:ada"))
    with venue.paused(*venue.find_all("transactor:clearing:a", "transactor:clearing:b")):
        assert (await find_refusal(admin.close_out(name, order)))[0] == "not_ready"
    commands = (desk.admin.close_out(name, CloseOutOrder(symbol=it, price="1")) for it in (coin, pair, coin))
    outcomes = await asyncio.gather(*commands, return_exceptions=True)
    assert sorted(it.code if isinstance(it, ApiError) else it.message.split("\n")[1] for it in outcomes) == [
        f"{name} is still overdrawn by 480.00 USD", "conflict", "conflict",
    ]  # fmt: skip
    assert (await desk.ledger.get_balances(name)).balances[coin].total == "2"
    await desk.ledger.submit(Deposit(name, "480", "USD"))


async def test_close_out_is_at_most_the_largest_order_and_has_the_account_of_the_member(
    venue: RunningVenue, desk: Desk
) -> None:
    coin = await desk.add_instrument()
    debtor, buyer = await desk.add_member({coin: "1001"}), await desk.add_member({"USD": "1000"})
    name, order = debtor.name, CloseOutOrder(symbol=coin, price="0.01")
    await desk.admin.set_account(Account(name=f"{name}-a", participant=name))
    deposit = await desk.ledger.submit(Deposit(name, "500", "USD"))
    await desk.withdraw(debtor, "500")
    venue.output("ledger", "reverse", str(deposit.transaction), "--force")
    await buyer.buy(coin, 1_000, "0.01")
    assert (await desk.admin.close_out(name, order)).message.startswith(f"{name} sold 1000 of 1000 {coin} ")

    await desk.admin.set_account(Account(name=f"{name}-b", participant=name))
    await desk.admin.set_session(Session(comp_id=f"{name}-1", participant=name, default_account=f"{name}-b"), "secret")
    await buyer.buy(coin, 1, "0.01")
    warning = f"WARNING: no enabled order-entry session of {name} has ever logged on, so inform {name} yourself"
    assert (await desk.admin.close_out(name, order)).message.splitlines()[-1] == warning
    orders = [await debtor.get_order(fill.order_id) for fill in await debtor.list_fills(coin)]
    assert [it.account for it in orders] == [f"{name}-b", f"{name}-a"]
    await desk.ledger.submit(Deposit(name, "500", "USD"))


async def test_command_needs_the_flag_while_the_ledger_is_not_current(
    venue: RunningVenue, desk: Desk, monkeypatch: pytest.MonkeyPatch
) -> None:
    coin, rain = await desk.add_instrument(), await desk.add_instrument(cash_settled=True)
    checked, unchecked = await desk.add_member({coin: "1"}), await desk.add_member({}, credit_check=False)
    of_checked = await trade(checked, unchecked, coin, 1, "100")
    of_unchecked = await trade(await desk.add_member({}, credit_check=False), unchecked, coin, 1, "100")
    monkeypatch.setattr(overdrafts, "LEDGER_WAIT_S", 0.3)
    admin = AdminClient(partial(OperatorService(load_deployment(venue.data)).call, "user:ada"))

    with venue.paused(*venue.find_all("transactor:clearing:a", "transactor:clearing:b")):
        for command in (admin.bust(of_checked), admin.settle(rain, "1", confirm=True)):
            assert (await refuse(command)).startswith("the ledger is not current (")
        await admin.bust(of_unchecked)
        await admin.bust(of_checked, allow_overdraft=True)


@contextmanager
def trace_log_work() -> Iterator[set[str]]:
    """Collect the functions that restore, replay or read the stored log, in every thread of this interpreter."""
    called: set[str] = set()
    places = (
        "/matching/",
        "/ledger/transactor/",
        "/ledger/state",
        "/checkpoints/",
        "/local/storage/",
        "/local/history",
    )

    def trace(frame: FrameType, event: str, _: object) -> None:
        if event == "call" and any(place in frame.f_code.co_filename for place in places):
            called.add(frame.f_code.co_qualname)

    threading.setprofile(trace)
    sys.setprofile(trace)
    try:
        yield called
    finally:
        sys.setprofile(None)
        threading.setprofile(None)


async def test_the_serving_interpreter_never_reads_the_log(
    venue: RunningVenue, desk: Desk, monkeypatch: pytest.MonkeyPatch
) -> None:
    coin = await desk.add_instrument()
    seller, buyer = await desk.add_member({coin: "10"}), await desk.add_member({"USD": "1000"})
    trade_id = await trade(seller, buyer, coin, 1, "100")
    await seller.sell(coin, 1, "200")
    monkeypatch.setattr(ledger_accounts, "_MAX_QUERIES", 0)
    monitor = await asyncio.to_thread(venue.find, "monitor")
    service = OperatorService(load_deployment(venue.data), venue.data / "run" / f"{monitor}.json")
    desk.stack.push_async_callback(service.close)
    admin = AdminClient(partial(service.call, "user:ada"))

    with trace_log_work() as called:
        assert (await admin.list_orders(symbol=coin)).total == 1
        assert "corrected" in (await admin.correct(trade_id, CorrectTrade(price="101"))).message
        assert (await admin.list_commands(1)).commands[0].who == "user:ada"
        await admin.set_participant(Participant(name=f"{coin}X"))
        await admin.set_instrument(Instrument(symbol=f"{coin}X", tick="0.01", lot="1", largest_order="1"))
        await admin.halt(coin)
        move = Apply(instrument=[{"symbol": coin, "partition": "sym-2"}], merge=True, dry_run=True)
        assert "cancels 1 resting order" in (await admin.apply(move)).message
        await admin.change_instrument(coin, {"partition": "sym-2"})
    assert called == set()


@needs_linux
async def test_the_monitor_lists_orders_in_a_child_process(venue: RunningVenue, desk: Desk) -> None:
    pid = (await venue.processes())[await asyncio.to_thread(venue.find, "monitor")]

    await desk.admin.list_orders(limit=1)
    children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    assert any("child_query" in Path(f"/proc/{child}/cmdline").read_text() for child in children)


async def test_cancel_does_not_wait_for_a_command_that_holds_the_stream(venue: RunningVenue, desk: Desk) -> None:
    coin = await desk.add_instrument()
    order = await (await desk.add_member({coin: "1"})).sell(coin, 1, "100")
    async with operator_peer(load_deployment(venue.data).venue, venue.data) as mover:
        await mover.open("sym-1", "operator")
        assert (await desk.operator.cancel(order.order_id)).message.startswith(f"{order.order_id} canceled")


async def test_waiting_requests_of_a_token_do_not_block_its_halt(venue: RunningVenue, desk: Desk) -> None:
    coin = await desk.add_instrument()
    async with operator_peer(load_deployment(venue.data).venue, venue.data) as mover:
        await mover.claim("command", "venue")
        changes = [asyncio.create_task(desk.admin.change_participant("NOBODY", {})) for _ in range(33)]
        (first,), _ = await asyncio.wait(changes, return_when=asyncio.FIRST_COMPLETED)
        assert first.exception().code == "overloaded"
        assert (await desk.admin.halt(coin)).message.startswith(f"{coin} halted")
    await asyncio.gather(*changes, return_exceptions=True)


async def test_author_cannot_displace_the_idempotency_keys_of_another(
    venue: RunningVenue, desk: Desk, monkeypatch: pytest.MonkeyPatch
) -> None:
    coin = await desk.add_instrument()
    monkeypatch.setattr(idempotency, "_REMEMBERED_REQUESTS", 3)
    service = OperatorService(load_deployment(venue.data))
    ada = AdminClient(partial(service.call, "user:ada"), "key")
    first = await ada.halt(coin)
    for number in range(4):
        ben = AdminClient(partial(service.call, "user:ben"), f"key-{number}")
        await (ben.halt if number % 2 else ben.resume)(coin)
    assert await ada.halt(coin) == first


async def find_refusal(command: Awaitable[object]) -> tuple[str, str]:
    with pytest.raises(ApiError) as caught:
        await command
    return caught.value.code, caught.value.message


async def test_collateralized_contract_keeps_its_terms_and_follows_a_move_and_a_bust(desk: Desk) -> None:
    rain = await desk.add_instrument(cash_settled=True, max_price="1")
    seller, buyer = await desk.add_member({"USD": "60"}), await desk.add_member({"USD": "40"})
    trade_id = await trade(seller, buyer, rain, 100, "0.40")

    assert await find_refusal(desk.admin.change_participant(seller.name, {"credit_check": False})) == (
        "conflict",
        f"participant[{seller.name}].credit_check: false is not allowed while it has a position of -100 in {rain}; "
        "close or settle that first",
    )
    cash = (await desk.ledger.get_balances(seller.name)).balances["USD"]
    assert (cash.total, cash.held, cash.collateral, cash.available) == ("100.00", "0.00", "100.00", "0.00")
    assert await find_refusal(desk.admin.change_instrument(rain, {"max_price": "2"})) == (
        "conflict",
        f'instrument[{rain}].max_price: changed to "2"; must keep the published value "1", '
        "so add a contract with a new symbol",
    )
    assert await find_refusal(desk.admin.change_participant(buyer.name, {"credit_lines": {rain: "5"}})) == (
        "invalid_request",
        f"participant[{buyer.name}].credit_lines.{rain}: not allowed for a contract with max_price, "
        "which needs only cash; state an amount in USD",
    )
    assert await find_refusal(desk.admin.settle(rain, "1.01")) == (
        "invalid_request",
        f'price: "1.01" is not allowed; allowed: 0 to 1, the max_price of {rain}',
    )

    await desk.admin.halt(rain)
    await desk.admin.change_instrument(rain, {"partition": "sym-2"})
    await desk.admin.resume(rain)
    assert (await buyer.sell(rain, 100, "0.50")).status == "new"  # it has no cash, but a position
    await desk.admin.bust(trade_id)
    async with asyncio.timeout(DEADLINE_S):
        while await buyer.list_orders():  # noqa: ASYNC110
            await asyncio.sleep(0.01)
    assert (await seller.get_balances())["USD"].collateral == 0


async def test_collateralized_contract_moves_only_after_its_trades_are_booked(
    venue: RunningVenue, desk: Desk, monkeypatch: pytest.MonkeyPatch
) -> None:
    coin, rain = await desk.add_instrument(), await desk.add_instrument(cash_settled=True, max_price="1")
    monkeypatch.setattr(overdrafts, "LEDGER_WAIT_S", 0.3)
    admin = AdminClient(partial(OperatorService(load_deployment(venue.data)).call, "user:ada"))
    for symbol in (coin, rain):
        await admin.halt(symbol)

    with venue.paused(*venue.find_all("clearer:sym-1:a", "clearer:sym-1:b")):
        assert await find_refusal(admin.change_instrument(rain, {"partition": "sym-2"})) == (
            "conflict",
            f"instrument[{rain}].partition: cannot change while the ledger is not current, "
            "because it must book the trades first; retry later",
        )
        await admin.change_instrument(coin, {"partition": "sym-2"})
    await desk.admin.change_instrument(rain, {"partition": "sym-2"})


async def wait_for_terms(desk: Desk, symbol: str, **expected: object) -> None:
    """Wait until the public API shows these values for an instrument."""
    async with aiohttp.ClientSession() as http, asyncio.timeout(DEADLINE_S):
        while True:
            listed = await (await http.get(f"{desk.url}/api/v1/instruments")).json()
            if any(it["symbol"] == symbol and expected.items() <= it.items() for it in listed.get("instruments", ())):
                return
            await asyncio.sleep(0.05)


async def test_announced_result_is_replaced_and_then_paid_by_a_restarted_monitor(
    desk: Desk, venue: RunningVenue
) -> None:
    keys = {"cash_settled": True, "max_price": "1", "description": "Rain at noon"}
    rain = await desk.add_instrument(**keys, closes_at="2199-01-01T01:00:00+01:00")
    seller, buyer = await desk.add_member({"USD": "60"}), await desk.add_member({"USD": "41"})
    await trade(seller, buyer, rain, 100, "0.40")
    await buyer.buy(rain, 1, "0.10")
    await wait_for_terms(desk, rain, **keys, closes_at="2199-01-01T00:00:00.000000Z", open_interest="100")

    assert (await find_refusal(desk.admin.settle(rain, "2", after_s=60)))[0] == "invalid_request"
    assert (await find_refusal(desk.admin.settle(rain, "1", after_s=2_592_001)))[0] == "invalid_request"
    result = await desk.admin.settle(rain, "0", after_s=3_600)
    settles_at = result.message.removeprefix(f"{rain} announced at 0, to be paid at ").partition(": ")[0]
    await wait_for_terms(desk, rain, status="closed", announced_price="0", settles_at=settles_at)
    assert await buyer.list_orders() == []
    assert (await desk.ledger.get_balances(buyer.name)).balances[rain].total == "100"
    await desk.admin.change_instrument(rain, {"partition": "sym-2"})
    await wait_for_terms(desk, rain, partition="sym-2", status="closed", announced_price="0", open_interest="100")

    await desk.admin.settle(rain, "1", after_s=1, confirm=True)
    venue.kill(venue.find("monitor"))
    async with asyncio.timeout(DEADLINE_S):
        while not venue.poll_events("announced result paid"):  # noqa: ASYNC110
            await asyncio.sleep(0.05)
    await wait_for_terms(desk, rain, status="delisted", settlement_price="1", announced_price=None, open_interest="0")
    async with connect(venue.ledger_url, "demo") as ledger, asyncio.timeout(DEADLINE_S):
        while (await ledger.get_balances(buyer.name)).balances["USD"].total != "101.00":  # noqa: ASYNC110
            await asyncio.sleep(0.01)
    async with connect_admin(desk.url, "demo") as admin:
        code, message = await find_refusal(admin.settle(rain, "0", after_s=60))
    assert (code, message.partition(";")[0]) == ("conflict", f"instrument[{rain}]: was settled at 1, which is final")


async def test_contract_in_use_is_reworded_only_if_confirmed_and_members_are_told(
    desk: Desk, venue: RunningVenue
) -> None:
    rain = await desk.add_instrument(cash_settled=True, max_price="1", description="It rians")
    seller, buyer = await desk.add_member({"USD": "60"}), await desk.add_member({"USD": "60"})
    direct = AdminClient(partial(OperatorService(load_deployment(venue.data)).call, "user:ada"))
    await direct.change_instrument(rain, {"description": "It rains"})
    await buyer.buy(rain, 10, "0.40")
    dry = {"description": "It does not rain"}
    assert await find_refusal(desk.admin.change_instrument(rain, dry)) == (
        "confirmation_required",
        f"instrument[{rain}].description: the contract has positions or open orders. A new description cancels its "
        "open orders, and is sent to all members as news; keep the old text, or repeat the command with `confirm` "
        "(--confirm)",
    )

    with venue.paused(*venue.find_all("transactor:clearing:a", "transactor:clearing:b")):
        assert (await find_refusal(direct.change_instrument(rain, {"name": "Dry"})))[0] == "confirmation_required"
    await seller.sell(rain, 10, "0.40")
    table = {
        "symbol": rain,
        "tick": "0.01",
        "lot": "1",
        "largest_order": "1000",
        "cash_settled": True,
        "max_price": "1",
    }
    for command in (
        direct.change_instrument(rain, {"description": None}),
        direct.set_instrument(Instrument(**table | dry)),
        direct.apply(Apply(instrument=[table])),
        direct.apply(Apply(instrument=[{"symbol": rain} | dry], merge=True)),
    ):
        assert (await find_refusal(command))[0] == "confirmation_required"
    await buyer.buy(rain, 10, "0.30")
    await direct.change_instrument(rain, {"largest_order": 500})
    assert len(await buyer.list_orders()) == 1

    assignment = "description=It does not rain"
    assert run_command(venue, "instrument", "change", rain, "--set", assignment, "--confirm")[0] == 0
    await wait_for_terms(desk, rain, status="continuous", open_interest="10", **dry)
    assert await buyer.list_orders() == []
    latest = (await direct.list_news()).news[0]
    assert (latest.headline, latest.participants) == (f"{rain}: the description has changed", None)
    assert latest.text.startswith("Old: It rains\n\nNew: It does not rain\n")


async def test_result_is_not_announced_to_a_short_seller_without_collateral(desk: Desk) -> None:
    rain = await desk.add_instrument(cash_settled=True)
    seller = await desk.add_member({"USD": "60"}, credit_lines={rain: "100"})
    await trade(seller, await desk.add_member({"USD": "40"}), rain, 100, "0.40")
    assert await refuse(desk.admin.settle(rain, "1", after_s=60)) == (
        f"after_s: {rain} has no max_price, so its short sellers could withdraw what they owe before the payment "
        f"({seller.name}); omit it to pay at once"
    )


async def test_result_of_zero_is_announced_to_a_short_seller(desk: Desk) -> None:
    rain = await desk.add_instrument(cash_settled=True)
    seller, buyer = await desk.add_member({}, credit_lines={rain: "1"}), await desk.add_member({"USD": "1"})
    await trade(seller, buyer, rain, 1, "1")
    assert (await desk.admin.settle(rain, "0", after_s=3_600)).message.startswith(f"{rain} announced at 0")


async def test_bust_counts_the_announced_result_of_a_short_position_that_it_reopens(desk: Desk) -> None:
    rain = await desk.add_instrument(cash_settled=True)
    seller, buyer = await desk.add_member({}, credit_lines={rain: "1"}), await desk.add_member({"USD": "1"})
    await trade(seller, buyer, rain, 1, "1")
    closing = await trade(buyer, seller, rain, 1, "1")
    await desk.admin.settle(rain, "100", after_s=3_600)
    assert await refuse(desk.admin.bust(closing)) == f"this would overdraw {seller.name} by 99.00 USD"


async def test_contract_that_is_resumed_after_its_check_is_not_settled(
    venue: RunningVenue, desk: Desk, monkeypatch: pytest.MonkeyPatch
) -> None:
    rain = await desk.add_instrument(cash_settled=True)
    seller, buyer = await desk.add_member({}, credit_lines={rain: "1"}), await desk.add_member({"USD": "1"})

    async def check_and_trade(*arguments: Any, **options: Any) -> None:
        await overdrafts.check_settlement(*arguments, **options)
        await desk.operator.resume(rain)
        await trade(seller, buyer, rain, 1, "1")
        await desk.operator.halt(rain)

    monkeypatch.setattr(result_routes, "check_settlement", check_and_trade)
    admin = AdminClient(partial(OperatorService(load_deployment(venue.data)).call, "user:ada"))
    with pytest.raises(ApiError, match=r"^conflict: .*: may have been reopened during the overdraft check"):
        await admin.settle(rain, "100", confirm=True)


async def test_revocation_names_a_server_that_does_not_answer(venue: RunningVenue, desk: Desk) -> None:
    await desk.admin.set_token(Token(name="lost", role="treasury"))
    deployment = load_deployment(venue.data)
    admin = AdminClient(partial(OperatorService(deployment).call, "user:ada"))
    (ledger,) = deployment.venue.processes_running("ledger")
    with venue.paused(ledger.name):
        message = (await admin.revoke_token("lost")).message
    assert message.startswith(f"token lost revoked, but {ledger.name} did not answer, and may still accept it")


async def wait_for_news(member: Member, symbol: str, *headlines: str) -> None:
    """Wait until a member has these items about a contract, newest first."""
    async with asyncio.timeout(DEADLINE_S):
        while True:
            found = (it.headline for it in await member.list_news() if it.text.startswith(f"{symbol}: "))
            if tuple(dict.fromkeys(found)) == headlines:  # a delay of a second can start again more than once
                return
            await asyncio.sleep(0.05)


async def test_paying_at_once_needs_confirm_unless_the_contract_has_closed(desk: Desk) -> None:
    keys = {"cash_settled": True, "max_price": "1"}
    rain = await desk.add_instrument(**keys, closes_at="2199-01-01T00:00:00Z")
    status, body = await send(f"{desk.url}/api/v1/admin/instruments/{rain}/settle", "demo", {"price": "0"})
    assert (status, body["code"]) == (409, "confirmation_required")
    await wait_for_terms(desk, rain, status="continuous")
    assert (await desk.admin.settle(rain, "0", confirm=True)).message.startswith(f"{rain} settled at 0")

    snow = await desk.add_instrument(**keys, closes_at="2020-01-01T00:00:00Z")
    await desk.admin.settle(snow, "1", after_s=3_600)
    assert "although the announced result is 1\n" in (await find_refusal(desk.admin.settle(snow, "0")))[1]
    assert (await desk.admin.settle(snow, "1")).message.startswith(f"{snow} settled at 1")


async def test_delay_that_is_too_short_for_a_correction_needs_confirm(desk: Desk) -> None:
    rain = await desk.add_instrument(cash_settled=True, max_price="1")
    code, message = await find_refusal(desk.admin.settle(rain, "1", after_s=59))
    assert (code, "at 1 in 59 s and for good, although it has no closing time" in message) == (
        "confirmation_required", True,
    )  # fmt: skip


async def test_repeated_request_does_not_pay_a_withdrawn_result(desk: Desk) -> None:
    rain = await desk.add_instrument(cash_settled=True, max_price="1", closes_at="2020-01-01T00:00:00Z")
    await desk.admin.settle(rain, "1", after_s=3_600)
    await desk.admin.withdraw_result(rain)
    assert "although the result 1 was withdrawn\n" in (await find_refusal(desk.admin.settle(rain, "1")))[1]


async def test_revoking_a_token_names_the_results_that_it_has_announced(desk: Desk) -> None:
    rain, snow = [await desk.add_instrument(cash_settled=True, max_price="1", min_settlement_delay_s=60) for _ in "ab"]
    stolen = await desk.admin.set_token(Token(name="stolen", role="market_operator"))
    async with connect_admin(desk.url, stolen.secret) as thief:
        await thief.settle(rain, "1", after_s=3_600)
    await desk.admin.settle(snow, "1", after_s=3_600)
    _, warning, payment = (await desk.admin.revoke_token("stolen")).message.split("\n")
    assert warning == "WARNING: the results that it has announced stand; `instrument withdraw-result` takes one back"
    assert payment.startswith(f"{rain} will be paid at 1 at ")
    for symbol in (rain, snow):
        await desk.admin.withdraw_result(symbol)


async def test_market_operator_gives_only_a_first_result_that_must_wait(desk: Desk) -> None:
    keys = {"cash_settled": True, "max_price": "1"}
    rain, snow = await desk.add_instrument(**keys, min_settlement_delay_s=600), await desk.add_instrument(**keys)

    async def find_privilege(symbol: str, price: str, **options: Any) -> str:
        code, message = await find_refusal(desk.operator.settle(symbol, price, confirm=True, **options))
        assert code == "forbidden"
        return message.split(": ")[-2]

    assert await find_privilege(snow, "1", after_s=3_600) == "settling it without a min_settlement_delay_s"
    assert await find_privilege(rain, "1", allow_overdraft=True) == "allow_overdraft"
    assert (await find_refusal(desk.operator.settle(rain, "1", after_s=599, confirm=True)))[0] == "conflict"
    assert (await desk.operator.settle(rain, "1", after_s=3_600)).message.startswith(f"{rain} announced at 1")
    assert await find_privilege(rain, "0") == "a second result"
    assert await find_privilege(rain, "1") == "a second result"  # it would be paid sooner
    await desk.operator.withdraw_result(rain)
    await desk.operator.resume(rain)
    await desk.admin.change_instrument(rain, {"min_settlement_delay_s": 1})
    assert await find_privilege(rain, "0") == "a second result"
    await desk.admin.settle(rain, "1")
    await wait_for_terms(desk, rain, settlement_price="1")
    assert await find_privilege(rain, "1", again=True) == "a second result"


async def test_market_operator_lists_only_new_symbols(desk: Desk) -> None:
    coin, changed = (Instrument(symbol="FRESH", tick="0.01", lot="1", largest_order=it) for it in ("10", "20"))
    await desk.operator.set_instrument(coin)
    assert (await desk.operator.set_instrument(coin)).message == "nothing to change"
    assert (await find_refusal(desk.operator.set_instrument(changed, confirm=True)))[0] == "forbidden"
    await desk.operator.halt("FRESH")
    await desk.admin.delist("FRESH")
    assert (await find_refusal(desk.operator.set_instrument(coin)))[0] == "forbidden"


async def test_result_is_replaced_and_withdrawn_while_a_check_waits_for_the_ledger(
    venue: RunningVenue, desk: Desk, monkeypatch: pytest.MonkeyPatch
) -> None:
    rain = await desk.add_instrument(cash_settled=True, max_price="1")
    future, member = await desk.add_instrument(cash_settled=True), await desk.add_member({"USD": "1"})
    monkeypatch.setattr(overdrafts, "LEDGER_WAIT_S", DEADLINE_S)
    phases = f"{desk.url}/api/v1/operator/instruments?search={future}"
    admin = AdminClient(partial(OperatorService(load_deployment(venue.data)).call, "user:ada"))

    with venue.paused(*venue.find_all("transactor:clearing:a", "transactor:clearing:b")):
        checked = asyncio.ensure_future(admin.settle(future, "1", confirm=True))
        async with asyncio.timeout(DEADLINE_S):  # market data is paused too, so ask the matchers
            while (await send(phases, "demo"))[1]["instruments"][0]["status"] != "halted":  # noqa: ASYNC110
                await asyncio.sleep(0.05)
        await admin.settle(rain, "0", after_s=3_600)
        await desk.admin.settle(rain, "1", after_s=3_600)
        assert (await admin.halt(rain)).message.split("\n")[1:] == [
            f"{rain}: the result 1 is withdrawn, and is not paid; the contract is halted until `instrument resume`"
        ]
        assert (await admin.withdraw_result(rain)).message == "nothing to change"
        assert not checked.done()
    assert (await checked).message.startswith(f"{future} settled at 1")
    await wait_for_terms(desk, rain, status="halted", announced_price=None, settles_at=None)
    await wait_for_news(member, rain, "RESULT_WITHDRAWN", "RESULT_REPLACED")
    await desk.operator.resume(rain)
    assert (await member.buy(rain, 1, "0.10")).status == "new"


async def test_halt_withdraws_only_the_result_before_it_even_if_its_command_dies(
    venue: RunningVenue, desk: Desk
) -> None:
    rain = await desk.add_instrument(cash_settled=True, max_price="1", closes_at="2020-01-01T00:00:00Z")
    deployment = load_deployment(venue.data)
    await desk.admin.settle(rain, "1", after_s=3_600)
    await run_emergency_command(deployment, InstrumentHalted(rain, "user:ada", "wrong result"))
    await wait_for_terms(desk, rain, status="halted", announced_price=None)

    await desk.admin.settle(rain, "1", after_s=3_600)
    withdrawn = f"{rain}: the result 1 is withdrawn, and is not paid; the contract stays closed"
    assert (await desk.operator.halt(rain)).message == withdrawn  # it was halted already

    await desk.admin.settle(rain, "1", after_s=3, confirm=True)
    with pytest.raises(RejectedError, match="is halted already"):
        await run_emergency_command(deployment, InstrumentHalted(rain, "user:ada", "still wrong"))
    await wait_for_terms(desk, rain, status="halted", announced_price=None, settlement_price=None)

    await desk.admin.settle(rain, "1", after_s=1, confirm=True)
    await wait_for_terms(desk, rain, settlement_price="1")


async def test_kill_switch_holds_a_payment_and_lifting_it_starts_a_new_delay(desk: Desk, venue: RunningVenue) -> None:
    rain = await desk.add_instrument(cash_settled=True, max_price="1", closes_at="2020-01-01T00:00:00Z")
    member = await desk.add_member({})
    await desk.admin.settle(rain, "1", after_s=3_600)
    assert f"\n{rain}: the payment at 1 is held" in (await desk.operator.set_kill_switch("venue")).message
    await desk.admin.settle(rain, "1", after_s=1, confirm=True)
    await wait_for_terms(desk, rain, status="closed", announced_price="1", settles_at=None)
    results = venue.report("status")["announced_results"]
    assert [(it["price"], it["is_held"]) for it in results if it["symbol"] == rain] == [("1", True)]
    assert "kill switch holds the payments\n" in (await find_refusal(desk.admin.settle(rain, "1")))[1]

    assert f"\n{rain} will be paid at 1 at " in (await desk.admin.set_kill_switch("venue", active=False)).message
    await wait_for_terms(desk, rain, settlement_price="1")
    await wait_for_news(member, rain, "PAYMENT_POSTPONED", "PAYMENT_HELD", "RESULT_REPLACED")


async def test_hold_that_the_plan_log_has_missed_starts_a_new_delay(
    desk: Desk, venue: RunningVenue, monkeypatch: pytest.MonkeyPatch
) -> None:
    rain, member = await desk.add_instrument(cash_settled=True, max_price="1"), await desk.add_member({})
    deployment = load_deployment(venue.data)
    direct = AdminClient(partial(OperatorService(deployment).call, "user:ada"))
    monkeypatch.setattr("ordinal.admin.results.payments._CLAIM_S", 0.1)
    await desk.operator.set_kill_switch("venue")
    async with operator_peer(deployment.venue, venue.data) as peer:
        await desk.admin.settle(rain, "1", after_s=1, confirm=True)
        await peer.claim("command", "venue")  # so that neither a monitor nor `unkill` can record the hold
        await asyncio.sleep(2.5)
        assert "the plan log is busy" in (await direct.set_kill_switch("venue", active=False)).message
    await wait_for_terms(desk, rain, settlement_price="1")
    assert "PAYMENT_POSTPONED" in [it.headline for it in await member.list_news() if it.text.startswith(f"{rain}: ")]
