"""Overdrawn members, forced operations and the guide's recipes, over HTTP."""

import re
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest

from exchange.records.trading.reference_data import LimitSet
from exchange.records.trading.rules import LATEST_RULES, RULES
from ordinal.api.errors import ApiError
from ordinal.api.ledger import operations as op
from ordinal.cli.ledger_output import print_balances, print_overdrawn
from ordinal.web.ledger_api.routes import ROUTES
from tests.kit.clearing_partition import SECOND
from tests.kit.records import participant_set
from tests.kit.waiting import until
from tests.ordinal.web.ledger_api.conftest import Api
from tests.tidy.sources import ROOT

DEPOSIT = {"type": "deposit", "account": "bob", "amount": "10", "asset": "USD"}
TAKE_COINS = {"type": "transfer", "source": "bob", "target": "alice", "amount": "2", "asset": "BTC"}


async def check_bob(api: Api) -> None:
    """Adopt the latest rules, and make bob a credit-checked participant."""
    await api.venue.publish("refdata", LimitSet(RULES, LATEST_RULES), participant_set("bob", credit_check=True))
    await until(lambda: api.venue.service.open_queries("test").last_id == 6)


async def charge_back(api: Api) -> int:
    """Leave bob with 5 BTC and -30.00 USD. Return the id of the chargeback."""
    await check_bob(api)
    await (await api.connect()).submit(op.DefineAsset("BTC", 0))
    treasury = await api.connect("write")
    await treasury.submit(op.Deposit("bob", "5", "BTC"))
    deposit = await treasury.submit(op.Deposit("bob", "40", "USD"))
    await treasury.submit(op.Withdrawal("bob", "30", "USD"))
    return (await treasury.submit(op.Reversal(deposit.transaction, force=True))).transaction


async def test_chargeback_lists_the_member_as_overdrawn(api: Api, capsys: pytest.CaptureFixture[str]) -> None:
    chargeback = await charge_back(api)
    listed = {"items": [{"account": "bob", "since": chargeback, "overdrawn": {"USD": "30.00"}}], "next": None}
    assert await api.request("/v1/overdrawn", token="read") == (200, listed)
    assert await api.fail("/v1/overdrawn", token="bob") == (403, "forbidden")
    assert api.venue.service.status().overdrawn == 1

    bob = await api.connect("bob")
    assert (await bob.get_transaction(chargeback)).operation == {"type": "reversal", "force": True}
    print_balances(await bob.get_balances("bob"))
    print_overdrawn(await (await api.connect("read")).list_overdrawn())
    *_, notice, _, row = capsys.readouterr().out.splitlines()
    assert notice.startswith("the account is overdrawn by 30.00 USD; ")
    assert row.split() == ["bob", "USD", "30.00", str(chargeback)]


async def test_only_an_administrator_forces_funds_out(api: Api) -> None:
    await charge_back(api)
    forced = TAKE_COINS | {"force": True}
    assert await api.fail("/v1/operations", {"operation": TAKE_COINS}) == (422, "account_overdrawn")
    withdrawal = {"type": "withdrawal", "account": "bob", "amount": "1", "asset": "BTC", "force": True}
    for operation in (forced, withdrawal, {"type": "post_hold", "hold": "h", "force": True}):
        assert await api.fail("/v1/operations", {"operation": operation}, "write") == (403, "forbidden")
        assert await api.fail("/v1/batches", [{"operation": operation}] * 2, "write") == (403, "forbidden")
        chain = {"operation": {"type": "chain", "operations": [operation]}}
        assert await api.fail("/v1/operations", chain, "write") == (400, "invalid_request")

    _, outcome = await api.request("/v1/operations", {"operation": forced})
    _, transaction = await api.request(f"/v1/transactions/{outcome['transaction']}")
    assert (transaction["status"], transaction["operation"], transaction["submitter"]) == ("ok", forced, "admin")


async def test_onboarding_token_can_only_freeze_a_participant(api: Api) -> None:
    await check_bob(api)
    page, freeze, deposit = await api.connect("page"), op.FreezeAccount("bob"), op.Deposit("bob", "1", "USD")
    for operation in (op.UnfreezeAccount("bob"), op.FreezeAccount("alice"), op.OpenAccount("x"), op.Chain((deposit,))):
        for batch in ([operation], [freeze, operation]):
            with pytest.raises(ApiError, match=r"^forbidden: token page has the role onboarding"):
                await page.submit_batch(batch)
    reads = (re.sub(r"{\w+}", "1", route.path) for route in ROUTES if route.method == "GET")
    assert {await api.fail(path, token="page") for path in reads} == {(403, "forbidden")}

    bank = await api.connect("bank")
    assert not (await bank.get_balances("bob")).frozen
    await page.submit(freeze, "wire-1")
    assert (await bank.get_balances("bob")).frozen
    assert not (await bank.submit(deposit, "wire-1")).duplicate


async def test_onboarding_token_cannot_push_references_out_of_the_window(api: Api) -> None:
    await check_bob(api)
    page, freeze = await api.connect("page"), op.FreezeAccount("bob")
    with pytest.raises(ApiError, match=r"^forbidden: .* one in each request"):
        await page.submit_batch([freeze, freeze])
    await page.submit(freeze, "fraud-1")
    assert (await (await api.connect("bank")).get_balances("bob")).frozen
    assert (await page.submit(freeze, "fraud-1")).duplicate
    with pytest.raises(ApiError, match=r"^conflict: account 'bob' is frozen already"):
        await page.submit(freeze, "fraud-2")


def load_recipe(heading: str) -> SimpleNamespace:
    section = (ROOT / "docs/venue/ledger.md").read_text().split(f"### {heading}")[1]
    recipe = SimpleNamespace()
    exec(re.findall(r"```python\n(.*?)```", section, re.DOTALL)[0], vars(recipe))
    return recipe


async def test_guide_s_deposit_is_booked_once_whatever_the_account(api: Api) -> None:
    book, now = load_recipe("Deposits from a bank").book_deposit, datetime.now(UTC)
    await check_bob(api)
    admin, bank = await api.connect(), await api.connect("bank")
    await admin.submit_batch([op.OpenAccount("suspense"), op.OpenAccount("payouts"), op.FreezeAccount("bob")])
    payments = ("1", "bob", "1"), ("2", "carol", "20"), ("3", "@external", "300")
    assert [await book(bank, *it, "USD", now) for it in payments] == ["bob", "suspense", "suspense"]
    await admin.submit(op.OpenAccount("carol"))
    successor = await api.connect("bank-2")
    assert [await book(successor, *it, "USD", now) for it in payments] == ["bob", "suspense", "suspense"]
    for number, text in enumerate(("", "@fees", "payouts", "x" * 200)):  # a payer can write anything
        assert await book(bank, f"text-{number}", text, "1", "USD", now) == "suspense"

    with pytest.raises(ApiError, match=r"^reference_conflict"):
        await book(bank, "1", "carol", "1", "USD", now)
    for code, amount, asset, time in (
        ("unknown_asset", "4000", "CHF", now),
        ("invalid_amount", "4000.001", "USD", now),
        ("created_in_future", "4000", "USD", now + timedelta(hours=1)),
    ):
        with pytest.raises(ApiError, match=f"^{code}"):
            await book(bank, "4", "carol", amount, asset, time)
    assert await book(bank, "4", "carol", "4000", "USD", now) == "carol"
    totals = [(await bank.get_balances(name)).balances["USD"].total for name in ("bob", "suspense", "carol")]
    assert totals == ["1.00", "324.00", "4000.00"]


async def test_guide_s_pending_withdrawal_pays_once_and_never_to_a_debtor(api: Api) -> None:
    guide = load_recipe("A pending withdrawal")
    await check_bob(api)
    ledger = await api.connect("write")
    await ledger.submit(op.OpenAccount("payouts"))
    deposit = await ledger.submit(op.Deposit("bob", "100", "USD"))

    async def read_funds() -> list[str]:
        """Return what bob can spend, and what is on its way at the bank."""
        bob, payouts = [(await ledger.get_balances(name)).balances["USD"] for name in ("bob", "payouts")]
        return [bob.available, payouts.total]

    now = datetime.now(UTC)
    later = now + timedelta(seconds=1)
    for payout, amount in (("paid", "10"), ("returned", "20"), ("declined", "30"), ("late", "40")) * 2:
        await guide.request(ledger, payout, "bob", amount, "USD", now)
    for payout, amount in (("paid", "10"), ("returned", "20")) * 2:
        await guide.approve(ledger, payout, "bob", amount, "USD", now)
    assert await read_funds() == ["0.00", "30.00"]

    await guide.confirm(ledger, "paid", "10", "USD", now)
    with pytest.raises(ApiError, match=r"^hold_released"):
        await guide.refund(ledger, "paid", now)

    admin = await api.connect()
    await admin.submit(op.FreezeAccount("bob"))
    with pytest.raises(ApiError, match=r"^account_frozen"):
        await guide.refund(ledger, "returned", now)
    await admin.submit(op.UnfreezeAccount("bob"))
    await guide.refund(ledger, "returned", later)
    with pytest.raises(ApiError, match=r"^hold_posted"):
        await guide.confirm(ledger, "returned", "20", "USD", later)
    await guide.decline(ledger, "declined", now)
    assert await read_funds() == ["50.00", "0.00"]

    await ledger.submit(op.Reversal(deposit.transaction, force=True))
    with pytest.raises(ApiError, match=r"^account_overdrawn"):
        await guide.approve(ledger, "late", "bob", "40", "USD", now)
    await guide.decline(ledger, "late", now)
    assert await read_funds() == ["-10.00", "0.00"]

    await api.venue.publish("refdata", LimitSet("deduplication_window", 2))
    api.venue.wall_time += 30 * SECOND
    for _ in range(20):
        await api.request("/v1/operations", {"operation": DEPOSIT})
    with pytest.raises(ApiError, match=r"^too_old"):
        await guide.request(ledger, "paid", "bob", "10", "USD", now)
