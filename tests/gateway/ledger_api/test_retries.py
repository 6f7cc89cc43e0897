"""No retry over HTTP, from the Python client or from the command line is executed twice."""

import asyncio
import json
import shlex
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from ordinal.cli.app import run_command
from ordinal.client import ApiError, Deposit, FreezeAccount, Submission, Withdrawal
from ordinal.client.ledger import LedgerClient, connect
from ordinal.config.loader import load_venue
from ordinal.exchange.records.trading.reference_data import LimitSet
from ordinal.gateway.ledger_api.calls import LedgerCall
from tests.gateway.ledger_api.conftest import Api
from tests.kit.clearing_partition import SECOND
from tests.kit.configs import LEDGER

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


async def test_old_rules_accept_only_what_they_can_honour(api: Api) -> None:
    old = (datetime.now(UTC) - timedelta(hours=1)).isoformat()
    assert await api.fail("/v1/operations", {"operation": JSON, "created_at": old}) == (503, "not_ready")
    assert await api.fail("/v1/operations", {"operation": JSON}, "bank") == (503, "not_ready")
    assert (await (await api.connect()).submit(WITHDRAWAL)).transaction == 5


async def test_client_works_with_a_service_of_release_1_0(api: Api) -> None:
    client = await api.connect()

    async def send(call: LedgerCall) -> bytes:
        if b"created_at" in call.body:
            raise ApiError("invalid_request", "Object contains unknown field `created_at`")
        return await client._send(call)

    old = LedgerClient(send)
    assert (await old.submit(WITHDRAWAL)).transaction == 5
    assert [outcome.status for outcome in await old.submit_batch([WITHDRAWAL, FreezeAccount("alice")])] == ["ok"] * 2
    now = datetime.now(UTC)
    for call in (old.submit(WITHDRAWAL, created_at=now), old.submit_batch([WITHDRAWAL], created_at=now)):
        with pytest.raises(ApiError, match="created_at"):
            await call


@pytest.fixture
async def run(api: Api, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Run:
    """Runs an `ordinal ledger` command, and returns its exit code and the first status that it prints."""

    async def call_service(_: object, request: Callable[[LedgerClient], Awaitable[object]]) -> object:
        async with connect(tmp_path / "socket", timeout_s=5) as ledger:
            return await request(ledger)

    async def run_line(line: str) -> tuple[int, str]:
        code = await asyncio.to_thread(run_command, ["ledger", str(LEDGER), *shlex.split(line)])
        set_time(api)
        return code, "".join(capsys.readouterr()).split(":")[1].split()[0]

    api.server.listen_unix(tmp_path / "socket")
    monkeypatch.setattr("ordinal.cli.ledger_target.LedgerTarget._call_service", call_service)
    return run_line


async def test_command_returns_an_old_outcome_under_the_old_rules(
    api: Api, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert await run("withdraw alice 1 USD --ref wire-7") == (0, "ok")
    monkeypatch.setattr("ordinal.exchange.records.ledger.operations.MAX_CLOCK_LEAD_S", 0)  # no time is recent
    assert await run("withdraw alice 1 USD --ref wire-7") == (0, "ok")
    assert (await (await api.connect()).get_balances("alice")).balances["USD"].total == "99.00"


async def test_edited_batch_pays_only_its_new_lines(small: Api, run: Run, tmp_path: Path) -> None:
    assert await run("withdraw alice 1 USD --ref wire-7") == (0, "ok")
    await fill_window(small)
    (tmp_path / "batch").write_text(json.dumps([{"operation": JSON, "reference": f"wire-{n}"} for n in range(30)]))
    code, _ = await run(f"batch {tmp_path}/batch")
    assert (code, (await (await small.connect()).get_balances("alice")).balances["USD"].total) == (1, "70.00")


async def test_command_that_is_run_again_does_not_pay_again(small: Api, run: Run, tmp_path: Path) -> None:
    (tmp_path / "batch").write_text(json.dumps([{"operation": JSON, "reference": "wire-8"}]))
    withdraw, batch = "withdraw alice 1 USD --ref", f"batch {tmp_path}/batch"
    assert [await run(f"{withdraw} wire-7"), await run(batch)] == [(0, "ok")] * 2
    for token, reference in (("bank", "wire-9"), ("write", "private")):
        await (await small.connect(token)).submit(WITHDRAWAL, reference)
    await fill_window(small)
    for line in (
        f"{withdraw} wire-7",
        batch,
        f"{withdraw} wire-9",
        f"{withdraw} new --created-at 2020-01-01T00:00:00Z",
    ):
        assert await run(line) == (1, "too_old")
    assert await run(f"{withdraw} private") == (0, "ok")
    assert (await run(f"{withdraw} new --created-at yesterday"))[0] == 2


def test_token_of_a_new_venue_shares_references(tmp_path: Path) -> None:
    assert run_command(["init", str(tmp_path)]) == 0
    assert {token.shared_references for token in load_venue(tmp_path / "venue.toml").tokens.values()} == {True}
