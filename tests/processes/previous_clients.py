"""Uses the Python clients of the previous release. Run it with that release's sources and the venue's URLs.

It prints the methods of the member and ledger clients that it has not called.
"""

import asyncio
import inspect
import json
import sys
import urllib.request
from collections.abc import Awaitable
from datetime import UTC, datetime
from typing import Any

import msgspec

from ordinal.client import (
    Account,
    Activate,
    ApiError,
    Apply,
    CorrectTrade,
    Deposit,
    Instrument,
    Participant,
    PlaceHold,
    Quarantine,
    Session,
    SetPhase,
    Token,
    Withdrawal,
    connect,
    connect_admin,
)
from ordinal.client.member import AsyncClient


class Recorder:
    """Passes calls on to a client, and notes which of its methods remain."""

    def __init__(self, client: object) -> None:
        self._client = client
        self.uncalled = {name for name, _ in inspect.getmembers(client, inspect.ismethod) if not name.startswith("_")}

    def __getattr__(self, name: str) -> Any:
        self.uncalled.discard(name)
        return getattr(self._client, name)


async def expect_error(call: Awaitable[object], *codes: str) -> None:
    try:
        await call
    except ApiError as error:
        assert error.code in codes, error
    else:
        raise AssertionError(f"no error; expected one of {codes}")


async def change_entities(admin: Recorder) -> None:
    await admin.set_instrument(Instrument(symbol="RAIN", tick="0.01", lot="1", largest_order="10", cash_settled=True))
    await admin.with_key("key").set_instrument(Instrument(symbol="EPSI", tick="0.01", lot="1", largest_order="10"))
    await admin.set_participant(Participant(name="DUNE"), only_new=True)
    await admin.set_account(Account(name="A1", participant="DUNE"))
    await admin.set_session(Session(comp_id="DUNE-1", participant="DUNE"), "first password")
    await admin.change_password("DUNE-1", "second password")
    await admin.control_session("DUNE-1", "disable")
    assert (await admin.set_token(Token(name="bank", role="treasury"))).secret
    await admin.revoke_token("bank")
    assert list((await admin.add_member_tokens(["DUNE"])).secrets) == ["DUNE"]
    await admin.set_leaderboard(True)
    await admin.apply(Apply(participant=[{"name": "EAST"}]))


async def trade(url: str, admin: Recorder, acme: Recorder, bolt: Recorder) -> None:
    assert (await acme.get_identity()).participant == "ACME"
    events = acme.follow_events(await acme.get_cursor())
    order = await acme.buy("RAIN", 5, "0.40", client_order_id="first")
    await acme.replace(order.order_id, price="0.50")
    await bolt.sell("RAIN", 2, "0.50")
    assert [(await anext(events)).event for _ in range(3)] == ["accepted", "replaced", "fill"]
    await events.aclose()
    assert (await acme.get_order(order.order_id)).filled_quantity == 2
    assert await acme.find_order("absent") is None
    assert len(await acme.list_orders()) == len((await admin.list_orders()).orders) == 1
    assert (await acme.get_book("RAIN")).symbol == "RAIN"
    assert (await acme.get_balances())["RAIN"].total == 2
    assert "RAIN" in [position.asset for position in (await acme.get_positions()).positions]
    assert (await admin.get_valuation("ACME")).positions and (await admin.get_ranking()).members
    await acme.cancel(order.order_id)
    await admin.cancel((await acme.sell("ALFA", 1, "1")).order_id)
    assert await acme.cancel_all() == 0

    (fill,) = await acme.list_fills()
    await admin.correct(fill.trade_id, CorrectTrade(quantity="1"))
    await admin.halt("RAIN")
    send("PATCH", f"{url}/api/v1/admin/instruments/RAIN", closes_at="2020-01-01T00:00:00Z")  # it cannot confirm
    await admin.settle("RAIN", "1")
    await admin.bust(fill.trade_id)
    while len(fills := await acme.list_fills()) < 3:  # noqa: ASYNC110 - the operator can hear before the member
        await asyncio.sleep(0.05)
    assert [it.kind for it in fills] == ["bust", "correction", "fill"]
    await acme.close()


async def control_market(admin: Recorder) -> None:
    await admin.halt("EPSI")
    await admin.resume("EPSI")
    await admin.set_phase(SetPhase(phase="closed", symbols=("EPSI",)))
    await admin.halt("EPSI")
    await admin.delist("EPSI")
    await admin.set_kill_switch("participant", "DUNE")
    await admin.accept_clock("test")
    assert (await admin.list_commands()).commands
    # A healthy venue has no use for these. Their requests must still get as far as the venue's own checks.
    refusals = "invalid_request", "not_found", "conflict", "rejected"
    await expect_error(admin.quarantine(Quarantine(partition="sym-9", position=0)), *refusals)
    await expect_error(admin.activate(Activate(decoder="matcher", partition="sym-9", version="1")), *refusals)
    await expect_error(admin.accept_damage("absent", "test"), *refusals)


async def use_ledger(ledger: Recorder) -> None:
    outcome = await ledger.submit(Deposit("ACME", "1", "USD"), "wire-1")
    hold = PlaceHold("hold-1", source="ACME", target="BOLT", amount="1", asset="USD")
    assert [it.status for it in await ledger.submit_batch([hold])] == ["ok"]
    assert [await ledger.get_transaction(outcome.transaction)] == await ledger.find_transactions("wire-1")
    assert (await ledger.get_balances("ACME")).balances["USD"].held == "1.00"
    await ledger.get_statement(datetime.now(UTC).date())
    assert (await ledger.list_history("ACME")).items and (await ledger.list_holds()).items
    assert (await ledger.list_accounts()).items and await ledger.list_assets()
    await ledger.get_status()
    await ledger.list_alerts()
    await ledger.list_budgets("ACME")
    await ledger.list_functions()
    await expect_error(ledger.list_function_state("absent"), "unknown_function")


def send(method: str, url: str, **body: object) -> Any:
    """Call a route without the clients, as a newer program would."""
    headers = {"Authorization": "Bearer demo", "Content-Type": "application/json"}
    data = json.dumps(body).encode() if body else None
    with urllib.request.urlopen(urllib.request.Request(url, data, headers, method=method)) as reply:
        return json.load(reply)


async def write_entities_back(url: str, admin: Recorder) -> None:
    """Read entities and write them back in every way, which must change nothing."""
    api = f"{url}/api/v1/admin"
    terms = {"tick": "0.01", "lot": "1", "largest_order": "100", "cash_settled": True, "max_price": "1"}
    send("PUT", f"{api}/instruments/HAIL", **terms, min_settlement_delay_s=600, fee_basis="symmetric")
    before = send("GET", f"{api}/config")
    await admin.apply(Apply(**msgspec.to_builtins(await admin.dump_config())))
    await admin.set_instrument(await admin.get_instrument("HAIL"))
    await admin.set_session(await admin.get_session("BOLT-DC"))
    assert send("GET", f"{api}/config") == before


async def use_the_other_methods(url: str, admin: Recorder, ledger: Recorder, acme: Recorder) -> None:
    await admin.add_participant("WEST", {"credit_check": True})
    await admin.change_participant("WEST", {"display_name": "West"})
    assert (await admin.get_participant("WEST")).display_name == "West"
    await admin.reset_budgets("WEST")
    code = (await admin.open_joining({"credit_check": True})).code
    await (await acme.join(url, code, "Ada")).close()
    await admin.close_joining()
    assert (await admin.get_joining()).joined == 1

    news = acme.follow_news(await acme.get_cursor())
    await admin.publish_news("Hail is forecast")
    await anext(news)
    await news.aclose()
    await admin.settle("HAIL", "1")  # this only announces the result
    send("POST", f"{url}/api/v1/admin/instruments/HAIL/withdraw-result", why="too early")
    assert (await admin.list_news()).news and await acme.list_news()
    assert (await acme.get_instrument("HAIL")).symbol in [it.symbol for it in await acme.list_instruments()]
    assert (await admin.list_trades()).trades and (await admin.list_commands()).commands
    assert await acme.list_trades("SNOW") and await acme.list_candles("SNOW", "1m")
    books = acme.follow_book("HAIL")
    assert (await anext(books)).symbol == "HAIL"
    await books.aclose()
    assert (await acme.get_statement()).entries
    assert (await ledger.get_booked("ACME")).balances and (await ledger.list_overdrawn()).items


async def trade_a_contract(url: str, admin: Recorder, acme: AsyncClient, bolt: Recorder) -> None:
    """Trade a collateralized contract through news, a public halt, an announced result and its settlement."""
    api = f"{url}/api/v1/admin"
    terms = {"cash_settled": True, "max_price": "1", "max_position": "10", "description": "Snow in Oslo"}
    send("PUT", f"{api}/instruments/SNOW", symbol="SNOW", tick="0.01", lot="1", largest_order="100", **terms)
    for name in ("ACME", "BOLT"):
        send("PATCH", f"{api}/participants/{name}", credit_check=True, display_name=f"The firm {name}")
    events = acme.follow_events(await acme.get_cursor())
    send("POST", f"{api}/news", headline="Snow is forecast")
    await expect_error(acme.buy("SNOW", 11, "0.40"), "POSITION_LIMIT")
    await acme.sell("SNOW", 5, "0.40")
    await bolt.buy("SNOW", 2, "0.40")
    assert (await acme.get_balances())["SNOW"].total == -2
    await admin.halt("SNOW", "a public reason")
    assert (await acme.get_book("SNOW")).symbol == "SNOW"
    send("PATCH", f"{api}/instruments/SNOW", closes_at="2020-01-01T00:00:00Z")
    send("POST", f"{api}/instruments/SNOW/settle", price="1", after_s=3600)
    await admin.settle("SNOW", "1")
    async with asyncio.timeout(60):
        while (await acme.get_balances())["SNOW"].total:  # noqa: ASYNC110 - it polls the ledger
            await asyncio.sleep(0.1)
    await acme.buy("ALFA", 1, "1.00")
    kinds = [(await anext(events)).event for _ in range(5)]
    assert kinds == ["rejected", "accepted", "fill", "canceled", "settlement"], kinds
    await events.aclose()
    assert [fill.quantity for fill in await acme.list_fills("SNOW")] == [2]
    assert (await acme.get_positions()).positions and (await acme.get_identity()).participant == "ACME"
    assert (await admin.get_valuation("ACME")).positions and (await admin.get_ranking()).members
    assert (await admin.list_commands()).commands


async def read_transactions(ledger_url: str, ledger: Recorder) -> None:
    """Read every transaction, including those of collateral, a chargeback and the block that follows it."""
    deposit = await ledger.submit(Deposit("ACME", "5", "EPSI"), "wire-2")
    await ledger.submit(Withdrawal("ACME", "5", "EPSI"), "wire-3")
    chargeback = {"type": "reversal", "transaction": deposit.transaction, "force": True}
    send("POST", f"{ledger_url}/v1/operations", reference="wire-4", operation=chargeback)
    (refused,) = await ledger.submit_batch([Withdrawal("ACME", "1", "USD")])
    assert refused.status == "account_overdrawn"
    for number in range(1, refused.transaction + 1):
        await ledger.get_transaction(number)
    assert (await ledger.list_alerts()).items and (await ledger.get_balances("ACME")).balances["EPSI"].total == "-5"


async def main(url: str, ledger_url: str) -> None:
    async with (
        connect_admin(url, "demo") as admin_client,
        connect(ledger_url, "demo") as ledger_client,
        AsyncClient(url, "acme") as acme_client,
        AsyncClient(url, "bolt") as bolt_client,
    ):
        admin, ledger, acme = Recorder(admin_client), Recorder(ledger_client), Recorder(acme_client)
        await change_entities(admin)
        await trade(url, admin, acme, Recorder(bolt_client))
        await control_market(admin)
        await use_ledger(ledger)
        await write_entities_back(url, admin)
        async with AsyncClient(url, "acme") as acme_again:
            await trade_a_contract(url, admin, acme_again, Recorder(bolt_client))
        await read_transactions(ledger_url, ledger)
        async with AsyncClient(url, "acme") as acme_again:
            later = Recorder(acme_again)
            await use_the_other_methods(url, admin, ledger, later)
        print(sorted(ledger.uncalled | (acme.uncalled & later.uncalled)))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
