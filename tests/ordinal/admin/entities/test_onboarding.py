"""What a thief can do with a token of the role onboarding, on a running venue."""

import asyncio
import re
from collections.abc import AsyncIterator, Awaitable, Iterator
from functools import partial
from typing import Any

import pytest

from exchange.records.trading.entities import Participant, Session
from ordinal.admin.credit import overdrafts
from ordinal.admin.service import OperatorService
from ordinal.api.admin_messages import PREFIX, AdminCall
from ordinal.client import AdminClient, ApiError, Deposit, OpenAccount, Token, Withdrawal, connect, connect_admin
from ordinal.config.deployment import load_deployment
from tests.kit.configs import write_demo
from tests.kit.running_venue import RunningVenue, running_venue

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def venue(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningVenue]:
    directory = tmp_path_factory.mktemp("onboarding")
    config = write_demo(directory, ('day_end = "00:00"', ""), clearing=True, layout="single")
    with running_venue(directory / "data", config) as running:
        yield running


@pytest.fixture
async def admin(venue: RunningVenue) -> AsyncIterator[AdminClient]:
    async with connect_admin(f"http://{venue.host}:{venue.http_port}", "demo") as client:
        yield client


@pytest.fixture
async def page(venue: RunningVenue, admin: AdminClient) -> AsyncIterator[AdminClient]:
    secret = (await admin.set_token(Token(name="page", role="onboarding"))).secret
    async with connect_admin(f"http://{venue.host}:{venue.http_port}", str(secret)) as client:
        yield client
    await admin.revoke_token("page")


async def refuse(request: Awaitable[object]) -> str:
    """Return the code and the message of an error, without its remedy."""
    with pytest.raises(ApiError) as caught:
        await request
    return re.sub("; .*", "", str(caught.value)).replace("the role onboarding may not ", "")


def trader(name: str, participant: str) -> Token:
    return Token(name=name, role="trader", participant=participant)


async def test_it_adds_only_members_that_have_nothing(admin: AdminClient, page: AdminClient) -> None:
    cases: tuple[tuple[dict[str, Any], str], ...] = (
        ({"opening_balances": {"USD": 1_000_000}}, ".opening_balances: set this key"),
        ({"credit_lines": {"USD": 1}}, ".credit_lines: set this key"),
        ({"maker_fees": {"*": "0"}}, ".maker_fees: set this key"),
        ({"taker_fees": {"*": "0"}}, ".taker_fees: set this key"),
        ({"credit_check": False}, ".credit_check: turn it off"),
        ({"max_open_orders": 2_001}, ".max_open_orders: exceed the venue's limit of 2000"),
        ({"confirm": True}, ": use `confirm` or `allow_overdraft`"),
    )
    for keys, problem in cases:
        assert await refuse(page.add_participant("ada", keys)) == f"forbidden: participant[ada]{problem}"
    assert (await refuse(page.add_participant("a" * 200, {}))).startswith("invalid_request: name: ")

    ada = Participant(name="ada", max_notional="25", display_name="Ada")
    assert (await page.set_participant(ada)).changes == ["participant[ada] added"]
    assert (await admin.get_participant("ada")).credit_check
    assert (await page.set_participant(ada)).message == "nothing to change"
    for name in ("ada", "ACME"):
        changed = page.set_participant(Participant(name=name, max_notional="24"))
        assert await refuse(changed) == f"forbidden: participant[{name}]: change a participant"


async def test_it_takes_over_no_name(venue: RunningVenue, admin: AdminClient, page: AdminClient) -> None:
    async with connect(venue.ledger_url, "demo") as ledger:
        await ledger.submit(OpenAccount("payouts"))
    taken = await refuse(page.set_participant(Participant(name="payouts")))
    assert taken == "conflict: participant[payouts]: the ledger has an account of this name"
    with pytest.raises(ApiError, match=r"^conflict: .* only in case; choose a new name$"):
        await page.set_participant(Participant(name="acme"))
    with pytest.raises(ApiError, match=r"already exists; choose a new name$"):
        await page.add_participant("ACME", {})

    await page.add_participant("eve", {})
    for token in (Token(name="desk", role="market_operator"), trader("gone", "ACME")):
        await admin.set_token(token)
        await admin.revoke_token(token.name)
        reused = await refuse(page.set_token(trader(token.name, "eve")))
        assert reused == f"forbidden: token[{token.name}]: reuse the name of another holder's token"
    for name in ("demo", "page", "acme"):
        assert await refuse(page.set_token(trader(name, "eve"))) == f"forbidden: token[{name}]: change a token"


async def test_it_issues_and_revokes_only_member_tokens(admin: AdminClient, page: AdminClient) -> None:
    auditor = Token(name="auditor", role="viewer", accounts=("ACME",))
    for token in (auditor, Token(name="x", role="onboarding"), Token(name="page", role="administrator")):
        problem = f"forbidden: token[{token.name}]: create a token without a participant"
        assert await refuse(page.set_token(token)) == problem
    await admin.set_token(auditor)
    for name in ("demo", "page", "auditor"):
        problem = f"forbidden: token[{name}]: revoke a token without a participant"
        assert await refuse(page.revoke_token(name)) == problem
    for request in (page.revoke_token("nobody"), page.set_token(trader("x", "nobody"))):
        with pytest.raises(ApiError, match=r"^(not_found|invalid_request)") as caught:
            await request
        assert "acme" not in caught.value.message.lower()
    assert (await refuse(page.revoke_token("bolt", also_revoke="all"))).startswith("forbidden: also_revoke: ")
    assert (await page.revoke_token("bolt")).changes == ["token[bolt] revoked"]


async def test_it_cannot_get_at_a_member_whose_first_deposit_is_on_its_way(
    admin: AdminClient, page: AdminClient
) -> None:
    async def expect_refusal(name: str, member: str, reason: str) -> None:
        problem = f"forbidden: token[{name}]: give a token to {member}, which {reason}"
        assert await refuse(page.set_token(trader(name, member))) == problem

    await page.add_participant("fay", {})
    await page.set_token(trader("fay", "fay"))
    await expect_refusal("fay-2", "fay", "has had a token or a session")
    await page.revoke_token("fay")
    await expect_refusal("fay", "fay", "has had a token or a session")

    await page.add_participant("gus", {})
    await admin.set_session(Session(comp_id="gus-1", participant="gus"), "secret")
    await expect_refusal("gus", "gus", "has had a token or a session")
    await admin.add_participant("hal", {"credit_check": True})
    await expect_refusal("hal", "hal", "someone else has added or changed")


async def test_member_that_has_or_had_funds_gets_no_token(
    venue: RunningVenue, admin: AdminClient, page: AdminClient
) -> None:
    await page.add_participant("bo", {})
    assert (await page.set_token(trader("bo", "bo"))).secret
    assert (await page.set_token(trader("bo", "bo"))).secret is None
    async with connect(venue.ledger_url, "demo") as ledger:
        for operation in (Deposit("bo", "1", "USD"), Withdrawal("bo", "1", "USD")):
            await ledger.submit(operation, wait="committed")
            for token in (trader("bo-2", "bo"), Token(name="bo-2", role="viewer", participant="bo")):
                assert (await refuse(page.set_token(token))).startswith("forbidden: token[bo-2]: give a token to bo,")

    checked = {"credit_check": True}
    for name, keys in (
        ("unchecked", {}),
        ("lined", checked | {"credit_lines": {"USD": 1}}),
        ("opened", checked | {"opening_balances": {"ALFA": 1}}),
    ):
        await admin.add_participant(name, keys)
        assert (await refuse(page.set_token(trader(name, name)))).startswith(f"forbidden: token[{name}]: give a token")


@pytest.mark.usefixtures("page")
async def test_it_needs_a_current_ledger_and_its_role_of_the_start(
    venue: RunningVenue, admin: AdminClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    def connect_as(role: Any) -> AdminClient:
        """Return a client of a monitor that knows the token with this role."""
        service = OperatorService(load_deployment(venue.data))
        return AdminClient(partial(service.call, "token:page", authorize=lambda: Token(name="page", role=role)))

    async def poll_silence(*_: object) -> dict[str, object]:
        await asyncio.sleep(0)
        return {}

    await admin.add_participant("cy", {"credit_check": True})
    demoted = connect_as("administrator").send(AdminCall("POST", f"{PREFIX}/tokens/{{name}}/revoke", {"name": "demo"}))
    assert await refuse(demoted) == "forbidden: token page has the role onboarding"

    monkeypatch.setattr(overdrafts, "LEDGER_WAIT_S", 0.1)
    monkeypatch.setattr(overdrafts, "poll_statuses", poll_silence)
    page = connect_as("onboarding")
    for request in (page.set_token(trader("cy", "cy")), page.add_participant("di", {})):
        assert (await refuse(request)).endswith("are not known, because the ledger is not current")
