"""A command whose token loses its authority while it waits is not published."""

import asyncio
import json
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from exchange.hosting.pending_commands import PendingCommands
from exchange.records.trading.operator_commands import KillScope
from ordinal import AsyncClient
from ordinal.admin.controls.emergency import run_emergency_command
from ordinal.admin.operator_peer import Confirmation, OperatorPeer, operator_peer
from ordinal.admin.service import OperatorService
from ordinal.api.admin_messages import PREFIX, AdminCall, CorrectTrade
from ordinal.client import AdminClient, ApiError, Instrument, Token, connect_admin
from ordinal.config.deployment import load_deployment
from ordinal.errors import UnreachableError
from tests.kit.configs import DISTANT_DAY_END, deploy_stopped_demo, write_demo
from tests.kit.records import kill_switch_set
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import wait_for

TERMS = {"tick": "0.01", "lot": "1", "largest_order": "100"}
COMMANDS = [
    ("POST instruments/{symbol}/halt", "ALFA", {}),
    ("POST instruments/{symbol}/resume", "ALFA", {}),
    ("POST instruments/{symbol}/settle", "RAIN", {"price": "0", "confirm": True}),
    ("POST instruments/{symbol}/withdraw-result", "RAIN", {}),
    ("PUT instruments/{symbol}", "NEW", TERMS),
    ("PATCH instruments/{symbol}", "ALFA", {"largest_order": "7"}),
    ("POST phase", "", {"phase": "closed"}),
    ("POST orders/{order_id}/cancel", "sym-1-1", {}),
    ("POST trades/{trade_id}/bust", "sym-1-1-T1", {"allow_overdraft": True}),
    ("POST venue/kill", "", {}),
    ("POST venue/unkill", "", {}),
    ("POST participants/{name}/unkill", "ACME", {}),
    ("POST participants/{name}/reset-budgets", "ACME", {}),
    ("POST sessions/{comp_id}/reset", "ACME-1", {}),
    ("POST sessions/{comp_id}/disable", "ACME-1", {}),
    ("POST sessions/{comp_id}/password", "ACME-1", {"password": "mine"}),
    ("PUT tokens/{name}", "foothold", {"role": "administrator"}),
    ("POST tokens/{name}/revoke", "demo", {}),
    ("POST apply", "", {"participant": [{"name": "NEW"}]}),
    ("POST news", "", {"headline": "Sell"}),
]


@pytest.fixture(scope="module")
def venue(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningVenue]:
    directory = tmp_path_factory.mktemp("authority")
    config = write_demo(directory, DISTANT_DAY_END, clearing=True, layout="single")
    with running_venue(directory / "data", config) as running:
        yield running


def url(venue: RunningVenue) -> str:
    return f"http://{venue.host}:{venue.http_port}"


class ExpiringToken:
    """The demo's token, which is revoked as late as possible: once its command is ready to be published."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.publications_left = 0
        publish = OperatorPeer.publish

        async def count_and_publish(*arguments: Any, **options: Any) -> Confirmation:
            self.publications_left -= 1
            return await publish(*arguments, **options)

        monkeypatch.setattr(OperatorPeer, "publish", count_and_publish)

    def authorize(self) -> Token:
        if self.publications_left < 0:
            refuse()
        return Token(name="demo", role="administrator")


def refuse() -> None:
    raise ApiError("unauthorized", "revoked")


@pytest.mark.long
@pytest.mark.parametrize("loss", ["revoked", "replaced", "demoted"])
async def test_waiting_correction_moves_no_money(venue: RunningVenue, loss: str) -> None:
    async with AsyncClient(url(venue), "acme") as seller, AsyncClient(url(venue), "bolt") as buyer:
        await seller.sell("ALFA", 1, "10")
        await buyer.buy("ALFA", 1, "10")
        trade_id = (await buyer.list_fills("ALFA"))[0].trade_id
    token, correction = Token(name=loss, role="administrator"), CorrectTrade(price="10.50", confirm=True)
    async with (
        connect_admin(url(venue), "demo") as admin,
        connect_admin(url(venue), (await admin.set_token(token)).secret) as thief,
    ):
        async with operator_peer(load_deployment(venue.data).venue, venue.data) as blocker:
            await blocker.open("sym-1", "operator")
            replies = asyncio.as_completed([thief.with_key("k").correct(trade_id, correction) for _ in range(2)])
            with pytest.raises(ApiError, match="the first request with this key is running"):
                await next(replies)
            if loss == "demoted":
                await admin.set_token(Token(name=loss, role="treasury"))
            else:
                await admin.revoke_token(loss)
            if loss == "replaced":
                await admin.set_token(token)
        with pytest.raises(ApiError, match="^forbidden" if loss == "demoted" else "^unauthorized"):
            await next(replies)
        await admin.correct(trade_id, correction)  # the matcher would reject it if the trade had this price already


@pytest.mark.long
async def test_each_kind_of_command_is_checked_as_it_is_published(
    venue: RunningVenue, monkeypatch: pytest.MonkeyPatch
) -> None:
    service, token = OperatorService(load_deployment(venue.data)), ExpiringToken(monkeypatch)
    async with connect_admin(url(venue), "demo") as admin:
        await admin.set_instrument(Instrument(symbol="RAIN", cash_settled=True, max_price="1", **TERMS))
        await admin.settle("RAIN", "1", after_s=3_600)
        wait_for(lambda: 'ordinal_unpaid_result{price="1",symbol="RAIN"} 1.0' in venue.http("/metrics")[1], True)
        before = await admin.list_commands(), await admin.list_news()
        for request, subject, body in COMMANDS:
            method, path = request.split()
            parameters = {path.split("/")[1].strip("{}"): subject} if subject else {}
            call = AdminCall(method, f"{PREFIX}/{path}", parameters, json.dumps(body).encode())
            token.publications_left = 0
            with pytest.raises(ApiError, match=r"^unauthorized: revoked$"):
                await service.call("token:demo", call, token.authorize)
        assert (await admin.list_commands(), await admin.list_news()) == before
    await service.close()


@pytest.mark.long
async def test_begun_command_is_completed_but_a_list_of_commands_ends(
    venue: RunningVenue, monkeypatch: pytest.MonkeyPatch
) -> None:
    service, token = OperatorService(load_deployment(venue.data)), ExpiringToken(monkeypatch)
    admin = AdminClient(partial(service.call, "token:demo", authorize=token.authorize))
    token.publications_left = 1
    assert (await admin.add_participant("LAST", {})).message.startswith("LAST added")
    token.publications_left = 1
    with pytest.raises(ApiError, match=r"^unauthorized: BETA set to closed: sym-1 position \d+\nrevoked$"):
        await admin.send(AdminCall("POST", f"{PREFIX}/phase", {}, b'{"phase": "closed", "symbols": ["BETA", "GAMA"]}'))


async def test_revoked_token_neither_adds_nor_removes_a_pending_command(tmp_path: Path) -> None:
    deployment = deploy_stopped_demo(tmp_path)
    kill, unkill = (kill_switch_set(KillScope.VENUE, active=active, who="token:desk") for active in (True, False))
    with pytest.raises(ApiError, match="revoked"):
        await run_emergency_command(deployment, kill, authorize=refuse)
    assert not PendingCommands(tmp_path).read()
    with pytest.raises(UnreachableError, match="PENDING"):
        await run_emergency_command(deployment, kill)
    with pytest.raises(ApiError, match="revoked"):
        await run_emergency_command(deployment, unkill, authorize=refuse)
    assert [it.partition for it in PendingCommands(tmp_path).read()] == ["sym-1", "sym-2"]
