"""No retry over HTTP, from the Python client or from the command line is executed twice."""

import asyncio
import json
import re
import shlex
from collections.abc import Awaitable, Callable
from dataclasses import replace
from datetime import UTC, datetime
from itertools import count
from pathlib import Path

import pytest

from exchange.ledger.service.errors import HistoryUnavailableError
from exchange.ledger.service.queries import BackwardCursor
from exchange.ledger.state import hash_reference
from exchange.records.ledger.transactions import Transaction
from exchange.records.trading.reference_data import LimitSet
from ordinal.api.ledger.operations import Wait
from ordinal.cli.app import run_command
from ordinal.client import ApiError, Deposit, Submission, Withdrawal
from ordinal.client.ledger import LedgerClient, connect
from ordinal.config.loader import load_venue
from tests.kit.clearing_partition import SECOND
from tests.kit.configs import LEDGER
from tests.ordinal.web.ledger_api.conftest import Api

Run = Callable[[str], Awaitable[tuple[int, str]]]
WITHDRAWAL = Withdrawal("alice", "1", "USD")
JSON = {"type": "withdrawal", "account": "alice", "amount": "1", "asset": "USD"}


def set_time(api: Api) -> datetime:
    """Let venue time, which stands still in these tests, catch up with the clients."""
    now = datetime.now(UTC)
    api.venue.wall_time = round(now.timestamp() * SECOND) + 1_000
    return now


@pytest.fixture
async def small(api: Api) -> Api:
    """A ledger with a window of four operations."""
    await api.venue.publish("refdata", LimitSet("deduplication_window", 4))
    await api.venue.adopt_latest_rules()
    return api


async def fill_window(api: Api) -> None:
    """Submit batches that are longer than the window. The second drops what was created ahead of venue time."""
    client = await api.connect("write")
    for _ in range(2):
        outcomes = await client.submit_batch([Deposit("bob", "1", "USD")] * 20, created_at=set_time(api))
        assert {outcome.status for outcome in outcomes} == {"ok"}


async def test_late_retry_is_rejected(small: Api) -> None:
    created_at = set_time(small).isoformat()
    body = {"operation": {"type": "chain", "operations": [JSON]}, "reference": "wire-7", "created_at": created_at}
    assert await small.request("/v1/operations", body) == (200, {"transaction": 7, "status": "ok"})
    await fill_window(small)
    assert await small.fail("/v1/operations", body) == (422, "too_old")
    assert [each["status"] for each in (await small.request("/v1/batches", [body]))[1]] == ["too_old"]
    assert [each.id for each in await (await small.connect()).find_transactions("wire-7")] == [7]


async def test_late_retry_without_a_time_gets_its_first_outcome(small: Api) -> None:
    deposit = {"operation": JSON | {"type": "deposit", "amount": "1.5"}, "reference": "wire-7"}
    rejected = {"operation": JSON | {"amount": "500"}, "reference": "wire-8"}
    assert [it["transaction"] for it in (await small.request("/v1/batches", [deposit, rejected]))[1]] == [7, 8]
    assert small.venue.service.status().log_reads == 0
    for _ in range(2):  # only the first time does the service not know that references are forgotten
        await fill_window(small)
        assert await small.request("/v1/operations", deposit) == (
            200,
            {"transaction": 7, "status": "ok", "duplicate": True},
        )
        assert await small.fail("/v1/operations", rejected) == (422, "insufficient_funds")
        assert await small.fail("/v1/operations", deposit | {"operation": JSON}) == (409, "reference_conflict")
    assert await read_total(small) == "101.50"


@pytest.mark.parametrize("last", [Submission(WITHDRAWAL, "last"), Submission(WITHDRAWAL)])
@pytest.mark.parametrize("wait", ["computed", "readable"])
async def test_late_batch_executes_only_its_new_items_in_order(small: Api, last: Submission, wait: Wait) -> None:
    client = await small.connect("bank")
    old = Submission(Withdrawal("alice", "100", "USD"), "old")
    await client.submit(old.operation, old.reference)
    await fill_window(small)
    set_time(small)
    new = Submission(Deposit("alice", "3", "USD"), "new")
    outcomes = await client.submit_batch([new, old, new, last], wait)
    assert [(it.status, it.duplicate) for it in outcomes] == [("ok", False), ("ok", True), ("ok", True), ("ok", False)]
    assert (await client.submit(old.operation, old.reference)).transaction == outcomes[1].transaction == 7
    assert await read_total(small) == "2.00"


async def test_late_retry_counts_only_in_the_token_s_sets_of_references(small: Api) -> None:
    for token, reference in (("bank", "shared"), ("write", "own")):
        await (await small.connect(token)).submit(WITHDRAWAL, reference)
    await fill_window(small)
    set_time(small)
    attempts = (("bank-2", "shared"), ("write", "own"), ("write", "shared"), ("bank", "own"), ("admin", "own"))
    outcomes = [await (await small.connect(token)).submit(WITHDRAWAL, reference) for token, reference in attempts]
    assert [each.duplicate for each in outcomes] == [True, True, False, False, False]


async def test_search_that_takes_too_long_executes_nothing(small: Api) -> None:
    client = await small.connect()
    await fill_window(small)
    await client.submit(WITHDRAWAL, "wire-7")
    small.venue.service.limits = replace(small.venue.service.limits, ledger_timeout_ms=0)
    with pytest.raises(ApiError, match=r"^query_timeout: created_at is missing.*nothing was executed; send created_at"):
        await client.submit_batch([Submission(WITHDRAWAL, "wire-8"), Submission(WITHDRAWAL, "wire-7")])
    assert await read_total(small) == "99.00"


@pytest.mark.parametrize(
    ("created_at", "error"),
    [
        ("9999-01-01T00:00:00Z", (422, "created_in_future")),
        ("0001-01-01T00:00:00+05:00", (422, "too_old")),
        ("2026-06-30T12:00:00", (400, "invalid_request")),
        (1_800_000_000, (400, "invalid_request")),
    ],
)
async def test_impossible_time_is_rejected(small: Api, created_at: object, error: tuple[int, str]) -> None:
    await fill_window(small)
    assert await small.fail("/v1/operations", {"operation": JSON, "created_at": created_at}) == error


async def test_client_sends_the_current_time_or_that_of_the_caller(small: Api) -> None:
    client, earlier = await small.connect(), set_time(small)
    await fill_window(small)
    batch = [Submission(WITHDRAWAL, created_at=earlier), WITHDRAWAL]
    assert [outcome.status for outcome in await client.submit_batch(batch)] == ["too_old", "ok"]
    with pytest.raises(ApiError, match="too_old"):
        await client.submit(WITHDRAWAL, created_at=earlier)
    small.venue.wall_time += 30 * SECOND  # as if the calls below had been retried for so long
    await small.request("/v1/batches", [{"operation": JSON, "reference": str(n)} for n in range(9)])
    assert [outcome.status for outcome in await client.submit_batch([WITHDRAWAL])] == ["too_old"]
    with pytest.raises(ApiError, match="too_old"):
        await client.submit(WITHDRAWAL)


async def test_tokens_find_the_references_that_they_share(small: Api) -> None:
    clients = [await small.connect(token) for token in ("bank", "bank-2", "write")]
    outcomes = [await client.submit(WITHDRAWAL, "wire-7") for client in clients]
    assert [(each.transaction, each.duplicate) for each in outcomes] == [(7, False), (7, True), (9, False)]
    found = [[(each.id, each.reference) for each in await client.find_transactions("wire-7")] for client in clients]
    assert found == [[(7, "wire-7")], [(7, "wire-7")], [(9, "wire-7")]]
    day = datetime.now(UTC).date()
    assert (await clients[1].get_statement(day, "alice")).count("wire-7") == 1


@pytest.fixture
async def run(api: Api, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Run:
    """Runs an `ordinal ledger` command, and returns its exit code and the first status that it prints."""

    async def call_service(_: object, request: Callable[[LedgerClient], Awaitable[object]]) -> object:
        async with connect(tmp_path / "socket", timeout_s=5) as ledger:
            return await request(ledger)

    async def run_line(line: str) -> tuple[int, str]:
        code = await asyncio.to_thread(run_command, ["ledger", str(LEDGER), *shlex.split(line)])
        set_time(api)
        printed = re.sub(r"(?m)^\d{4}-.*\n", "", "".join(capsys.readouterr()))  # without the venue's log lines
        return code, printed.split(":")[1].split()[0]

    api.server.listen_unix(tmp_path / "socket")
    monkeypatch.setattr("ordinal.cli.ledger_target.LedgerTarget._call_service", call_service)
    return run_line


async def test_nothing_is_paid_again_after_retention_has_removed_its_transaction(
    small: Api, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    client, fetch = await small.connect("bank"), BackwardCursor.fetch
    colliding = next(text for n in count() if hash_reference(text := f"r{n}") == hash_reference("wire-7"))

    async def fetch_retained(cursor: BackwardCursor, transaction_id: int) -> Transaction:
        if transaction_id <= 7:
            raise HistoryUnavailableError(f"transaction {transaction_id}", is_removed=True)
        return await fetch(cursor, transaction_id)

    assert await run("withdraw alice 1 USD --ref wire-7") == (0, "ok")
    monkeypatch.setattr(BackwardCursor, "fetch", fetch_retained)
    # Until the ledger forgets a reference, it needs no history.
    assert [await run(f"withdraw alice 1 USD --ref {it}") for it in ("wire-7", colliding)] == [(0, "ok")] * 2
    await (await small.connect("write")).submit(Deposit("bob", "1", "USD"), "wire-7")  # in another set
    await fill_window(small)
    assert await run("withdraw alice 1 USD --ref wire-7") == (1, "too_old")
    with pytest.raises(ApiError, match=r"^too_old.*old transactions are removed.*send created_at"):
        await client.submit(WITHDRAWAL, "wire-7")
    assert (await client.submit(WITHDRAWAL, colliding)).duplicate
    assert await read_total(small) == "98.00"


async def test_edited_batch_pays_only_its_new_lines(small: Api, run: Run, tmp_path: Path) -> None:
    assert await run("withdraw alice 1 USD --ref wire-7") == (0, "ok")
    await fill_window(small)
    (tmp_path / "batch").write_text(json.dumps([{"operation": JSON, "reference": f"wire-{n}"} for n in range(30)]))
    code, _ = await run(f"batch '{tmp_path}/batch'")
    assert (code, await read_total(small)) == (0, "70.00")


def write_payouts(file: Path, *amounts: object) -> str:
    """Write a batch without references, and return the command that runs it."""
    file.write_text(json.dumps([{"operation": JSON | {"amount": str(amount)}} for amount in amounts]))
    return f"batch '{file}' --ref run1"


async def read_total(api: Api, account: str = "alice") -> str:
    return (await (await api.connect()).get_balances(account)).balances["USD"].total


@pytest.mark.parametrize("is_forgotten", [False, True])
async def test_batch_whose_lines_have_moved_pays_nothing(
    small: Api, run: Run, tmp_path: Path, is_forgotten: bool
) -> None:
    assert await run(write_payouts(tmp_path / "batch", 11, 12, 13)) == (0, "ok")
    if is_forgotten:
        await fill_window(small)
    for option in ("", f"--created-at {datetime.now(UTC).isoformat()}"):
        code, _ = await run(f"{write_payouts(tmp_path / 'batch', 10, 11, 12, 13)} {option}")
        assert (code, await read_total(small)) == (1, "64.00")
    assert await run("withdraw alice 10 USD --ref run1/0") == (1, "reference_conflict")
    assert await run(write_payouts(tmp_path / "batch", "11.00", 12, 13, 10)) == (0, "ok")
    assert await read_total(small) == "54.00"


async def test_batch_is_not_paid_again_although_its_first_item_is_the_newest(
    small: Api, run: Run, tmp_path: Path
) -> None:
    """The items are executed in this order if the first waits for a recall."""
    assert await run("withdraw alice 2 USD --ref run1/1") == (0, "ok")
    await fill_window(small)
    set_time(small)
    assert await run("withdraw alice 1 USD --ref run1/0") == (0, "ok")
    assert await run(write_payouts(tmp_path / "batch", 1, 2)) == (0, "ok")
    assert await read_total(small) == "97.00"


async def test_only_a_repeat_looks_up_every_numbered_reference(
    small: Api, run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    find, lookups = LedgerClient.list_uses, []
    monkeypatch.setattr(LedgerClient, "list_uses", lambda *it: lookups.append(it) or find(*it))
    command = write_payouts(tmp_path / "batch", *["0.10"] * 100)
    assert (await run(command), len(lookups)) == ((0, "ok"), 34)
    await fill_window(small)
    assert (await run(command), len(lookups), await read_total(small)) == ((0, "ok"), 134, "90.00")


async def test_repeat_of_every_kind_of_operation_is_recognized(small: Api, run: Run, tmp_path: Path) -> None:
    (tmp_path / "chain").write_text(json.dumps([JSON, {"type": "reversal", "transaction": 7}]))
    lines = (
        "transfer alice bob 1.5 USD", "open cy", "asset GBP 2", "freeze cy", "unfreeze cy", "deposit cy 1 GBP",
        "hold h1 alice bob 2 USD --timeout 3600", "post h1 1 USD --force", "hold h2 alice bob 2 USD", "post h2",
        "hold h3 alice bob 2 USD", "release h3", f"chain '{tmp_path}/chain'", "reverse 4 --force",
        f"function register split {shlex.quote(str(LEDGER.parent))}/functions/split_payment.wat",
        "function call split --account cy --account bob --account alice --asset GBP 100 250", "function remove split",
    )  # fmt: skip
    for _ in range(2):
        last = await (await small.connect()).get_status()
        assert [await run(f"{line} --ref r{number}") for number, line in enumerate(lines)] == [(0, "ok")] * len(lines)
    assert await (await small.connect()).get_status() == last


async def test_conflict_tells_the_user_to_look_first(api: Api) -> None:
    client = await api.connect()
    await client.submit(WITHDRAWAL, "wire-7")
    with pytest.raises(ApiError) as caught:
        await client.submit(Deposit("alice", "1", "USD"), "wire-7")
    assert (
        caught.value.message
        == (await client.get_transaction(6)).message
        == (
            "transaction 5 used this reference for a different operation; "
            "look at it first, and use another reference only if both should be executed"
        )
    )


async def test_command_that_is_run_again_does_not_pay_again(small: Api, run: Run, tmp_path: Path) -> None:
    (tmp_path / "batch").write_text(json.dumps([{"operation": JSON, "reference": "wire-8"}]))
    withdraw, batch = "withdraw alice 1 USD --ref", f"batch '{tmp_path}/batch'"
    assert [await run(f"{withdraw} wire-7"), await run(batch)] == [(0, "ok")] * 2
    for token, reference in (("bank", "wire-9"), ("write", "private")):
        await (await small.connect(token)).submit(WITHDRAWAL, reference)
    await fill_window(small)
    assert [await run(line) for line in (f"{withdraw} wire-7", batch, f"{withdraw} wire-9")] == [(0, "ok")] * 3
    assert await read_total(small) == "96.00"
    assert await run(f"{withdraw} new --created-at 2020-01-01T00:00:00Z") == (1, "too_old")
    assert ((await run(f"{withdraw} private"))[0], await read_total(small)) == (1, "96.00")
    assert await run("withdraw alice 2 USD --ref private") == (0, "ok")
    assert (await run(f"{withdraw} new --created-at yesterday"))[0] == 2


def find_commands(page: str, heading: str) -> list[list[str]]:
    """Return the `ordinal ledger` commands of each block of a guide's section, except the blocks that show output."""
    section = (LEDGER.parents[1] / "docs/venue" / page).read_text().split(f"# {heading}\n")[1].split("\n#")[0]
    blocks = (re.findall(r"^ordinal ledger (.*)", block, re.MULTILINE) for block in section.split("```")[1::2])
    return list(filter(None, blocks))


async def test_guide_s_chargebacks_work_on_spent_funds(small: Api, run: Run) -> None:
    _, part, fee = find_commands("ledger.md", "Book a chargeback")
    await run("open house")
    await run("deposit alice 1000 USD")
    await run("withdraw alice 1100 USD")
    for line in (*fee, *part) * 2:
        assert await run(line.replace("reverse 15", "reverse 8").replace("reverse 31", "reverse 10")) == (0, "ok")
    assert [await read_total(small, name) for name in ("alice", "house")] == ["-315.00", "15.00"]


async def test_guide_collects_a_debt_without_inventing_funds(small: Api, run: Run) -> None:
    (collect,) = find_commands("credit.md", "Collect a debt")
    for line in ("open DUNE", "deposit DUNE 1000 USD", "withdraw DUNE 1000 USD", "reverse 8 --force"):
        assert await run(line) == (0, "ok")
    for line in ("asset ALFA 0", "deposit DUNE 10 ALFA", "open house", "deposit house 1000 USD", *collect, *collect):
        assert await run(line) == (0, "ok")
    house = (await (await small.connect()).get_balances("house")).balances
    assert (await read_total(small, "DUNE"), house["USD"].total, house["ALFA"].total) == ("0.00", "0.00", "10")


def test_token_of_a_new_venue_shares_references(tmp_path: Path) -> None:
    assert run_command(["init", str(tmp_path)]) == 0
    assert {token.shared_references for token in load_venue(tmp_path / "venue.toml").tokens.values()} == {True}
