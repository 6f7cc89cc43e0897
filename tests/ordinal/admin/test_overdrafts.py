"""A bust, a correction or a settlement does not overdraw a member unawares, on a running venue."""

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Iterator
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial
from itertools import count

import aiohttp
import msgspec
import pytest

from ordinal import AsyncClient
from ordinal.admin import overdrafts
from ordinal.admin.service import OperatorService
from ordinal.client import (
    ApiError,
    CorrectTrade,
    Deposit,
    Instrument,
    Participant,
    Token,
    Withdrawal,
    connect,
    connect_admin,
)
from ordinal.client.admin import AdminClient
from ordinal.client.ledger import LedgerClient
from ordinal.config.deployment import load_deployment
from ordinal.exchange.hosting.status_client import StatusClient
from ordinal.polling import poll_statuses
from tests.kit.configs import write_demo
from tests.kit.operations import admin as run_command
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S

REMEDY = "nothing was changed; an administrator can repeat the command with `allow_overdraft` (--allow-overdraft)"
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

    async def add_member(self, funds: dict[str, str], credit_check: bool = True, **keys: object) -> "Member":
        name = f"M{next(_numbers)}"
        participant = Participant(name=name, credit_check=credit_check, opening_balances=funds, **keys)
        await self.admin.set_participant(participant)
        token = await self.admin.set_token(Token(name=name, role="trader", participant=name))
        member = await self.stack.enter_async_context(Member(self.url, token.secret))
        member.name, member.secret = name, token.secret
        return member

    async def withdraw(self, member: "Member", amount: str, asset: str = "USD") -> None:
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
    problem, remedy = caught.value.message.split("\n")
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
    with pytest.raises(ApiError, match=r"^forbidden: allow_overdraft: token desk\d+ has the role market_operator"):
        await desk.operator.bust(trade_id, allow_overdraft=True)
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


async def test_preview_counts_fees_and_an_earlier_correction(desk: Desk) -> None:
    coin = await desk.add_instrument(taker_fee="1")
    seller, buyer = await desk.add_member({coin: "10"}), await desk.add_member({"USD": "1010"})
    trade_id = await trade(seller, buyer, coin, 10, "100")
    dearer = desk.operator.correct(trade_id, CorrectTrade(price="105"))
    assert await refuse(dearer) == f"this would overdraw {buyer.name} by 50.50 USD"

    await desk.operator.correct(trade_id, CorrectTrade(price="95"))
    await desk.withdraw(seller, "900")
    assert await refuse(desk.operator.bust(trade_id)) == f"this would overdraw {seller.name} by 900.00 USD"
    with pytest.raises(ApiError, match=r"^rejected: .*NOTHING_TO_DO"):
        await desk.operator.correct(trade_id, CorrectTrade(price="95"))


async def test_of_two_busts_that_together_overdraw_a_member_one_is_rejected(desk: Desk) -> None:
    coins = await desk.add_instrument(), await desk.add_instrument(partition="sym-2")
    seller = await desk.add_member(dict.fromkeys(coins, "1"), credit_lines={"USD": "10"})
    buyer = await desk.add_member({}, credit_check=False)
    trade_ids = [await trade(seller, buyer, coin, 1, "100") for coin in coins]
    await desk.withdraw(seller, "110")
    outcomes = await asyncio.gather(*map(desk.operator.bust, trade_ids), return_exceptions=True)
    (error,) = (outcome for outcome in outcomes if isinstance(outcome, Exception))
    assert error.message == f"this would overdraw {seller.name} by 100.00 USD\n{REMEDY}"


async def test_settlement_and_a_bust_after_it(desk: Desk) -> None:
    rain = await desk.add_instrument(cash_settled=True)
    seller, buyer = await desk.add_member({}, credit_lines={rain: "100"}), await desk.add_member({"USD": "40"})
    trade_id = await trade(seller, buyer, rain, 100, "0.40")
    assert await refuse(desk.operator.settle(rain, "100")) == f"this would overdraw {seller.name} by 9960.00 USD"
    with pytest.raises(ApiError, match=r"^forbidden"):
        await desk.operator.settle(rain, "100", allow_overdraft=True)

    await desk.admin.settle(rain, "1", allow_overdraft=True)
    await desk.withdraw(buyer, "100")
    assert (await desk.operator.settle(rain, "1")).message == "nothing to change"
    assert await refuse(desk.operator.bust(trade_id)) == f"this would overdraw {buyer.name} by 60.00 USD"
    await desk.ledger.submit(Deposit(buyer.name, "60", "USD"))
    await desk.operator.bust(trade_id)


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
        for command in (admin.bust(of_checked), admin.settle(rain, "1")):
            assert (await refuse(command)).startswith("the ledger is not current (")
        await admin.bust(of_unchecked)
        await admin.bust(of_checked, allow_overdraft=True)


async def test_command_needs_the_flag_while_a_clearer_runs_release_1_0(
    venue: RunningVenue, desk: Desk, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def poll_release_1_0(client: StatusClient, names: list[str], kind: type) -> object:
        statuses = msgspec.json.encode(await poll_statuses(client, names, kind))
        return msgspec.json.decode(statuses.replace(b'"emitted"', b'"unknown"'), type=dict[str, kind])

    rain = await desk.add_instrument(cash_settled=True)
    await desk.add_member({})
    monkeypatch.setattr(overdrafts, "poll_statuses", poll_release_1_0)
    admin = AdminClient(partial(OperatorService(load_deployment(venue.data)).call, "user:ada"))
    assert "partitioner of sym-1 still runs release 1.0" in await refuse(admin.settle(rain, "1"))
