"""Operations, queries, validation and permissions over HTTP."""

import csv
import hashlib
import json
import re
from itertools import count
from typing import get_args
from unittest.mock import ANY

import pytest

from exchange.ledger.functions.registry import validate_function
from exchange.ledger.service.errors import HistoryUnavailableError
from exchange.ledger.service.queries import BackwardCursor
from exchange.ledger.state import hash_reference
from exchange.records.ledger import operations as records
from exchange.records.ledger.trades import TradeExecuted
from exchange.records.ledger.transactions import Transaction
from ordinal.api.errors import ApiError
from ordinal.api.ledger import operations as op
from ordinal.api.ledger.responses import Balance, Function, FunctionRun, Hold, Outcome
from ordinal.cli.ledger_output import print_balances, print_history, print_transaction
from ordinal.web.ledger_api.converter import parse_amount
from tests.kit.configs import CONFIGS
from tests.kit.waiting import until
from tests.ordinal.web.ledger_api.conftest import Api

LARGEST = "1701411834604692317316873037158841057.27"
SPLIT = (CONFIGS / "functions" / "split_payment.wat").read_bytes()


def transfer(amount: object = "1", reference: str | None = None, **changes: object) -> dict[str, object]:
    operation = {"type": "transfer", "source": "alice", "target": "bob", "amount": amount, "asset": "USD"}
    return {"operation": operation | changes, "reference": reference}


async def trade(api: Api) -> None:
    """Bob buys 40 ALFA from alice at 10.50."""
    index = api.venue.service.open_queries("test").last_id
    record = TradeExecuted(
        cause=7,
        number=1,
        transact_time=0,
        symbol="ALFA",
        base="ALFA",
        quote="USD",
        price=1050,
        price_decimals=2,
        quantity=40,
        quantity_decimals=0,
        buyer="bob",
        seller="alice",
        buyer_is_maker=False,
    )
    await api.venue.publish("trades/sym-1", record)
    await until(lambda: api.venue.service.open_queries("test").last_id > index)


def test_operations_have_the_fields_of_their_records() -> None:
    in_api, in_records = (
        {(schema.__name__, field) for schema in get_args(union) for field in schema.__struct_fields__}
        for union in (op.Operation, records.Operation)
    )
    forcible = {(schema.__name__, "force") for schema in get_args(records.ForcibleOperation)}
    assert in_api - in_records == {("RegisterFunction", "module"), *forcible}
    assert in_records - in_api == {("RegisterFunction", "binary"), ("Reversal", "legs"), ("Forced", "operation")}


def test_amounts_are_exact() -> None:
    texts = "1", "0.01", "10.5", "10.500", "100.000", LARGEST
    assert [parse_amount(text, "USD", {"USD": 2}) for text in texts] == [100, 1, 1050, 1050, 10000, str(2**127 - 1)]
    assert parse_amount("10.0", "ALFA", {"ALFA": 0}) == 10


def test_amounts_have_a_strict_grammar() -> None:
    texts = ["0", "0.00", "0.001", "1.005", "-1", "+1", "01", "1.", ".5", "1e2", "1_0", "1,0", "NaN", "\u0661"]
    for text in (*texts, "", " 1", "1\n", "9" * 5000, LARGEST[:-1] + "8"):
        with pytest.raises(ApiError, match=r"^invalid_amount"):
            parse_amount(text, "USD", {"USD": 2})


async def test_transfer_is_readable_when_it_returns(api: Api) -> None:
    assert await api.request("/v1/operations", transfer("10.5", "r")) == (200, {"transaction": 5, "status": "ok"})
    usd = dict.fromkeys(("total", "available", "net_deposits"), "10.50")
    usd |= dict.fromkeys(("held", "reserved", "credit_line", "collateral"), "0.00")
    balances = {"account": "bob", "balances": {"USD": usd}}
    assert await api.request("/v1/accounts/bob/balances") == (200, balances)
    assert (await api.request("/v1/transactions/5"))[1] == transfer("10.50", "r") | {
        "id": 5,
        "time": ANY,
        "status": "ok",
        "submitter": "admin",
        "entries": [
            {"account": "alice", "asset": "USD", "amount": "-10.50", "total": "89.50", "held": "0.00"},
            {"account": "bob", "asset": "USD", "amount": "10.50", "total": "10.50", "held": "0.00"},
        ],
    }


async def test_bad_input_gets_a_code_and_writes_nothing(api: Api) -> None:
    register = {"operation": {"type": "register_function", "name": "f", "module": "AAAA"}}
    for path, body, *expected in (
        ("operations", b"{", 400, "malformed_json"),
        ("operations", b'{"reference": "\xff"}', 400, "malformed_json"),
        ("operations", b'{"operation": {"a": ' + b"[" * 100_000, 400, "malformed_json"),
        ("operations", transfer(reference="\ud800"), 400, "malformed_json"),
        ("operations", transfer(1.5), 400, "invalid_request"),
        ("operations", transfer(memo="x"), 400, "invalid_request"),
        ("operations", transfer() | {"memo": "x" * 257}, 400, "invalid_request"),
        ("operations", transfer(reference=""), 400, "invalid_request"),
        ("operations", transfer(reference="x" * 129), 400, "invalid_request"),
        ("operations", transfer(asset="EUR"), 404, "unknown_asset"),
        ("operations", {"operation": {"type": "open_account", "account": "a\n"}}, 400, "invalid_name"),
        ("operations", {"operation": {"type": "post_hold", "hold": "h", "amount": "1"}}, 400, "invalid_request"),
        ("operations", {"operation": {"type": "reversal", "transaction": 4, "legs": []}}, 400, "invalid_request"),
        ("operations", {"operation": {"type": "call_function", "name": "f", "arguments": [""]}}, 400, "invalid_amount"),
        ("operations", register, 400, "invalid_function"),
        ("operations?wait=soon", transfer(), 400, "invalid_request"),
        ("operations?dry_run=1", transfer(), 400, "invalid_request"),
        ("operations", None, 405, "method_not_allowed"),
        ("batches", [], 400, "invalid_request"),
        ("batches", [transfer(), register], 400, "invalid_request"),
        ("nothing", None, 404, "not_found"),
        ("accounts/nobody/balances", None, 404, "unknown_account"),
        ("accounts/{a%2Fb}/balances", None, 404, "unknown_account"),
        ("accounts//balances", None, 400, "invalid_request"),
        ("accounts/bob/balances?account=alice", None, 400, "invalid_request"),
        ("accounts/alice/history?cursor=x", None, 400, "invalid_request"),
        ("accounts?limit=1001", None, 400, "invalid_request"),
        ("transactions/5", None, 404, "unknown_transaction"),
        ("functions/f/state", None, 404, "unknown_function"),
        ("statements/2026-02-30", None, 400, "invalid_request"),
    ):
        assert list(await api.fail(f"/v1/{path}", body)) == expected, (path, body)
    _, error = await api.request("/v1/batches", [transfer(), transfer("1.005")])
    assert error["message"] == "amount 1.005 has too many decimal places; USD has 2 - at `$[1]`"
    assert await api.request("/v1/batches", [transfer()]) == (200, [{"transaction": 5, "status": "ok"}])


async def test_common_mistakes_get_a_remedy(api: Api) -> None:
    chain = {"operation": {"type": "chain", "operations": [{"type": "chain"}]}}
    for path, body, remedy in (
        ("operations", transfer(5), "put the number in double quotes"),
        ("operations", transfer(type="withdraw"), "transfer, unfreeze_account, withdrawal"),
        ("operations", chain, "allowed in a chain: call_function, deposit, "),
        ("operations", transfer(asset="usd"), "did you mean 'USD'?"),
        ("operations?wait=soon", transfer(), "allowed: computed, committed, readable"),
        ("batches", [transfer()["operation"]], 'wrap the operation in {"operation": ...}'),
    ):
        assert remedy in (await api.request(f"/v1/{path}", body))[1]["message"]


async def test_fees_are_marked(api: Api, capsys: pytest.CaptureFixture[str]) -> None:
    ledger = await api.connect()
    balances = await ledger.get_balances("@fees")
    capsys.readouterr()  # discard the log of the token's address
    print_balances(balances)
    assert capsys.readouterr().out == "all balances are zero\n"
    await ledger.submit(op.RegisterFunction("trade_fee", (CONFIGS / "functions" / "tiered_fee.wat").read_bytes()))
    await trade(api)
    page = await (await api.connect("bob")).list_history("bob")
    capsys.readouterr()  # discard the log of the overdraft alert
    print_history("bob", page)
    assert [line.split()[2:5] for line in capsys.readouterr().out.splitlines()[1:]] == [
        ["fee", "USD", "-0.84"],
        ["trade_executed", "USD", "-420.00"],
        ["trade_executed", "ALFA", "40"],
    ]
    print_transaction(page.items[0])
    assert capsys.readouterr().out.endswith("-420.00  0.00\nbob      USD      -0.84  -420.84  0.00  fee\n")


async def test_function_from_the_guide(api: Api) -> None:
    guide = (CONFIGS.parent / "docs" / "venue" / "ledger-functions.md").read_bytes()
    ledger = await api.connect()
    await ledger.submit(op.RegisterFunction("pay", guide.partition(b"```wat")[2].partition(b"```")[0]))
    calls = [op.CallFunction("pay", ("alice", "bob"), ("USD",), (amount,)) for amount in ("5001", "1050")]
    assert [outcome.status for outcome in await ledger.submit_batch(calls)] == ["function_rejected", "ok"]
    assert (await ledger.get_balances("bob")).balances["USD"].total == "10.50"


async def test_reject_is_final_for_its_reference(api: Api) -> None:
    assert await api.fail("/v1/operations", transfer("150", "r")) == (422, "insufficient_funds")
    await (await api.connect()).submit(op.Deposit("alice", "100", "USD"))
    status, error = await api.request("/v1/operations", transfer("150.00", "r"))
    assert (status, error["outcome"]) == (422, {"transaction": 5, "status": "insufficient_funds", "duplicate": True})
    assert error["message"] == (
        "repeated reference, not executed again; look at transaction 5 and the account's later history first, "
        "and use a new reference only if the operation is still due"
    )
    assert await api.fail("/v1/operations", transfer("1", "r")) == (409, "reference_conflict")


async def test_computed_outcome_is_provisional_and_not_readable(api: Api) -> None:
    ledger = await api.connect()
    api.venue.suspend_syncs()
    assert await ledger.submit(op.Deposit("bob", "1", "USD"), wait="computed") == Outcome(5, "ok", provisional=True)
    status = await ledger.get_status()
    assert (status.compute_index, status.commit_index, status.snapshot_index) == (5, 4, 4)
    assert (await ledger.get_balances("bob")).balances == {}


async def test_holds_reversals_and_chains(api: Api) -> None:
    ledger = await api.connect("write")
    outcomes = await ledger.submit_batch(
        [
            *(op.PlaceHold(name, source="alice", target="bob", amount="12.30", asset="USD") for name in "abc"),
            *[op.Submission(op.PostHold("a", "10", "USD"), "post")] * 2,
            op.ReleaseHold("b"),
            op.Chain((op.Withdrawal("bob", "1", "USD"), op.Transfer("bob", "nobody", "1", "USD"))),
        ]
    )
    assert outcomes[4] == Outcome(8, "ok", duplicate=True)
    assert outcomes[6] == Outcome(11, "unknown_account", message=ANY, failed_index=1)
    assert (await ledger.list_holds("bob")).items == [
        Hold("c", source="alice", target="bob", amount="12.30", asset="USD", expires_at=None)
    ]
    assert (await ledger.get_transaction(8)).effects == [{"type": "hold_closed", "name": "a", "outcome": "hold_posted"}]
    assert (await ledger.get_transaction(11)).operation["operations"][0]["amount"] == "1.00"
    await ledger.submit(op.Reversal(8))
    assert (await ledger.get_balances("alice")).balances == {
        "USD": Balance(
            total="100.00",
            held="12.30",
            reserved="0.00",
            available="87.70",
            credit_line="0.00",
            net_deposits="100.00",
            collateral="0.00",
        )
    }
    first = await ledger.list_history("alice", limit=4)
    second = await ledger.list_history("alice", first.next)
    assert ([each.id for each in first.items + second.items], second.next) == ([12, 10, 8, 7, 6, 5, 4], None)
    assert (await ledger.list_accounts((await ledger.list_accounts(limit=3)).next)).items == ["alice", "bob"]


async def test_functions(api: Api) -> None:
    ledger, digest = await api.connect(), hashlib.sha256(validate_function(SPLIT)).hexdigest()
    await ledger.submit(op.RegisterFunction("split", SPLIT))
    await ledger.submit(op.CallFunction("split", ("alice", "bob", "@fees"), ("USD",), ("10000", "250")))
    await ledger.submit(op.RemoveFunction("split"))
    assert (await ledger.get_balances("@fees")).balances == {
        "USD": Balance(
            total="2.50",
            held="0.00",
            reserved="0.00",
            available="2.50",
            credit_line="0.00",
            net_deposits="2.50",
            collateral="0.00",
        )
    }
    assert (await ledger.get_transaction(5)).operation["digest"] == digest
    assert (await ledger.get_transaction(6)).functions == [FunctionRun("split", 1, digest, 0)]
    assert await ledger.list_functions() == [Function("split", 2, None)]
    await ledger.submit(op.RegisterFunction("trade_fee", (CONFIGS / "functions" / "tiered_fee.wat").read_bytes()))
    await trade(api)
    first = await ledger.list_function_state("trade_fee", limit=1)
    values = first.items + (await ledger.list_function_state("trade_fee", first.next)).items
    assert [(each.account, each.value) for each in values] == [("alice", "42000"), ("bob", "42000")]


async def test_permissions(api: Api) -> None:
    _, document = await api.request("/openapi.json", token="")
    for path, methods in document["paths"].items():
        body = transfer() if "post" in methods else None
        for token in ("", hashlib.sha256(b"admin").hexdigest()):
            assert await api.fail(path, body, token) == (401, "unauthorized")
        if path not in ("/v1/assets", "/v1/transactions/{id}"):
            assert await api.fail(path.format(account="alice", day="2026-01-01", name="f"), body, "bob") == (403, ANY)
        target = path.format(account="alice", day="2026-01-01", name="f", id=1) + "?unknown=1"
        statuses = [(await api.request(target, body, token))[0] for token in ("read", "desk", "write", "admin")]
        is_for_viewers = body is None and path != "/v1/transactions"
        assert statuses == ([400, 400, 400, 400] if is_for_viewers else [403, 403, 400, 400])
    writer = await api.connect("write")
    for operation in (
        op.DefineAsset("EUR", 2),
        op.RegisterFunction("f", SPLIT),
        op.RemoveFunction("f"),
        op.UnfreezeAccount("bob"),
    ):
        with pytest.raises(ApiError, match="token write has the role treasury; this needs the role administrator"):
            await writer.submit(operation)
    api.server.set_tokens({})
    with pytest.raises(ApiError, match="unauthorized"):
        await writer.get_status()


async def test_references_are_private_to_a_token(api: Api) -> None:
    for token, amount in (("admin", "1"), ("write", "2")):
        assert (await api.request("/v1/operations", transfer(amount, "secret"), token))[0] == 200
    await api.request("/v1/operations", transfer("3", "secret"))
    for token, visible in (("admin", [5, 6, 7]), ("write", [6]), ("read", []), ("bob", [])):
        seen = [n for n in (5, 6, 7) if "secret" in str(await api.request(f"/v1/transactions/{n}", token=token))]
        assert seen == visible
    writer = await api.connect("write")
    day = (await writer.get_transaction(6)).time.date()
    rows = csv.DictReader((await writer.get_statement(day, "bob")).splitlines())
    expected = [("0.00", ""), ("1.00", ""), ("3.00", "secret"), ("3.00", "")]
    assert [(row["total"], row["reference"]) for row in rows] == expected
    with pytest.raises(ApiError, match="not_final"):
        await writer.get_statement(day, final=True)


async def test_lookup_finds_the_first_use_of_a_reference(api: Api) -> None:
    admin, writer = await api.connect(), await api.connect("write")
    colliding = next(text for n in count() if hash_reference(text := f"r{n}") == hash_reference("wire"))
    await writer.submit_batch([op.Submission(op.Withdrawal("bob", "9", "USD"), "wire")])
    await admin.submit(op.Deposit("bob", "1", "USD"), "wire")
    for reference in (colliding, "wire", "other"):
        await admin.submit_batch([op.Submission(op.Transfer("alice", "bob", "1", "USD"), reference)])
    assert [(it.id, it.status) for it in await writer.find_transactions("wire")] == [(5, "insufficient_funds")]
    assert [it.id for it in await admin.find_transactions("wire")] == [6, 5]
    assert [it.id for it in await admin.find_transactions(colliding)] == [7]
    assert [it.id for it in await admin.find_transactions("other")] == [9]
    assert await admin.find_transactions("none") == []
    _, first = await api.request("/v1/transactions?reference=wire&limit=1")
    _, second = await api.request(f"/v1/transactions?reference=wire&limit=1&cursor={first['next']}")
    assert ([it["id"] for it in first["items"] + second["items"]], second["next"]) == ([6, 5], None)


async def test_lookup_finds_a_reference_after_older_history_was_removed(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    admin, fetch = await api.connect(), BackwardCursor.fetch
    colliding = next(text for n in count() if hash_reference(text := f"r{n}") == hash_reference("wire"))
    for reference in (colliding, "wire"):
        await admin.submit(op.Deposit("bob", "1", "USD"), reference)

    async def fetch_retained(cursor: BackwardCursor, transaction_id: int) -> Transaction:
        if transaction_id < 6:
            raise HistoryUnavailableError(f"transaction {transaction_id}", is_removed=True)
        return await fetch(cursor, transaction_id)

    monkeypatch.setattr(BackwardCursor, "fetch", fetch_retained)
    assert [it.id for it in await admin.find_transactions("wire")] == [6]
    with pytest.raises(ApiError, match="history_removed"):
        await admin.find_transactions(colliding)


async def test_memo_reversal_links_and_freeze_are_shown(api: Api, capsys: pytest.CaptureFixture[str]) -> None:
    admin, bob = await api.connect(), await api.connect("bob")
    await admin.submit(op.Transfer("alice", "bob", "1", "USD"), memo="rent\x1b[2J")
    await admin.submit(op.Reversal(5))
    await admin.submit(op.FreezeAccount("bob"))
    with pytest.raises(ApiError, match="account_frozen: account 'bob' is frozen since transaction 7"):
        await admin.submit(op.Transfer("alice", "bob", "1", "USD"))
    history = await bob.list_history("bob")
    assert [(it.memo, it.reverses, it.reversed_by) for it in history.items] == [
        (None, (5,), None),
        ("rent\x1b[2J", (), 6),
    ]
    print_history("bob", history)
    for number in (5, 6):
        print_transaction(await admin.get_transaction(number))
    print_balances(await bob.get_balances("bob"))
    text = re.sub(" +", " ", capsys.readouterr().out)
    for line in ("0.00 rent\\x1b[2J", "memo rent\\x1b[2J", "reversed_by 6", "reverses [5]", "the account is frozen"):
        assert f"{line}\n" in text


async def test_account_token_does_not_see_the_counterparty(api: Api) -> None:
    await trade(api)
    _, page = await api.request("/v1/accounts/bob/history", token="bob")
    assert "alice" not in str(page)
    [item] = page["items"]
    terms = {"symbol": "ALFA", "price": "10.50", "quantity": "40"}
    assert item["operation"] == {"type": "trade_executed", "trade_id": "sym-1-7-T1", **terms}
    assert [entry["amount"] for entry in item["entries"]] == ["40", "-420.00"]
    assert await api.request("/v1/transactions/5", token="bob") == (200, item)
    assert await api.fail("/v1/transactions/4", token="bob") == (404, "unknown_transaction")
    [alerted] = (await (await api.connect("read")).list_alerts()).items
    assert {(it.reason, it.account) for it in alerted.alerts} == {("overdraft", "alice"), ("overdraft", "bob")}


async def test_openapi_references_resolve(api: Api) -> None:
    _, document = await api.request("/openapi.json")
    referenced = set(re.findall(r'"#/components/(\w+)/(\w+)"', json.dumps(document)))
    assert referenced == {(kind, name) for kind in ("schemas", "responses") for name in document["components"][kind]}
    assert document["components"]["schemas"]["Transfer"]["additionalProperties"] is False
