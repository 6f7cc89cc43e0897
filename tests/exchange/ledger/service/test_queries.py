"""Queries on a running and a stopped venue, after a restart, and over old history."""

import asyncio
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from exchange.decoding.decoder import Part
from exchange.hosting.engine import open_local_history
from exchange.ledger.service import follower
from exchange.ledger.service.errors import (
    HistoryUnavailableError,
    InvalidRequestError,
    NotFoundError,
    UnavailableError,
)
from exchange.ledger.service.limits import LedgerServiceLimits
from exchange.ledger.service.pipeline import WaitLevel
from exchange.ledger.service.queries import LedgerQueries, PacedReader, QueryPage, open_stored_queries
from exchange.ledger.service.view import LedgerView
from exchange.ledger.state import LedgerState
from exchange.records.codec import encode
from exchange.records.ledger.operations import (
    DefineAsset,
    Deposit,
    PlaceHold,
    ReleaseHold,
    Reversal,
    Submission,
    Transfer,
)
from exchange.records.ledger.transactions import FunctionChanged
from exchange.runtime.fair_queue import PacedQueue
from exchange.streams.api import ReadGapError
from exchange.telemetry.log import logger
from tests.exchange.ledger.service.harness import LedgerVenue, funded_venue, transfers
from tests.kit.clearing_partition import OPERATIONS, TRADE, funded, totals
from tests.kit.local_streams import client
from tests.kit.waiting import until


def ids(page: QueryPage) -> tuple[list[int], int | None]:
    return [each.id for each in page.items], page.next


async def open_queries(venue: LedgerVenue, mode: str) -> LedgerQueries:
    if mode == "stopped":
        await venue.close()
        return open_stored_queries(open_local_history(venue.directory))
    if mode == "restarted":
        await venue.stop_transactor()
        await venue.stop_sequencer()
        await venue.start_sequencer()
        await venue.start_service()
    return venue.service.open_queries("test")


@pytest.mark.parametrize("mode", ["running", "restarted", "stopped"])
async def test_queries_combine_the_checkpoint_and_later_transactions(venue: LedgerVenue, mode: str) -> None:
    await venue.publish("trades/sym-1", TRADE)
    await venue.submit(*(PlaceHold(name, source="alice", target="bob", asset="USD", amount=10) for name in "cab"))
    await venue.checkpoint()
    await venue.publish("trades/sym-1", TRADE)
    await venue.submit(ReleaseHold("b"), Deposit("bob", "USD", str(2**100)), Deposit("nobody", "USD", 1))
    queries = await open_queries(venue, mode)
    assert (queries.last_id, queries.scales) == (12, {"USD": 2, "ALFA": 0})
    assert [totals(queries, name) for name in ("alice", "bob", "ACME")] == [
        {"USD": (10_000, 20)}, {"USD": (2**100, 0)}, {"ALFA": (6, 0), "USD": (-6_300, 0)},
    ]  # fmt: skip
    assert await queries.accounts(limit=4) == (["@external", "@fees", "@rounding", "ACME"], "ACME")
    assert await queries.accounts("ACME", 3) == (["BOLT", "alice", "bob"], None)
    assert [[hold.name for hold in (await queries.holds(name)).items] for name in (None, "bob", "ACME")] == [
        ["a", "c"],
        ["a", "c"],
        [],
    ]
    assert ids(await queries.history("alice", limit=3)) == ([10, 8, 7], 6)
    assert ids(await queries.history("alice", 6, 2)) == ([6, 4], None)
    assert ids(await queries.history("@fees")) == ([], None)
    assert ids(await queries.alerts()) == ([9, 5], None)
    assert (await queries.transaction(12)).status.name == "UNKNOWN_ACCOUNT"


async def test_function_state_is_paged_by_key() -> None:
    values = {("b", "", 1): 3, ("", "", 10): 2, ("", "", -2): str(2**70)}
    state = LedgerState(functions={"fee": FunctionChanged("fee", 2, None)}, values={"fee": values})
    queries = LedgerQueries(state, None)
    assert await queries.function_state("fee", limit=2) == ([(("", "", -2), 2**70), (("", "", 10), 2)], ("", "", 10))
    assert await queries.function_state("fee", ("", "", 10)) == ([(("b", "", 1), 3)], None)
    with pytest.raises(NotFoundError, match="function 'other' does not exist"):
        await queries.function_state("other")


async def test_invalid_page_arguments_are_rejected(venue: LedgerVenue) -> None:
    for start, limit in (0, 1), (3, 1), (5, 1), (4, 0), (4, 1_001):
        with pytest.raises(InvalidRequestError):
            await venue.service.open_queries("test").history("alice", start, limit)


async def test_a_restarted_service_answers_only_once_it_has_caught_up(venue: LedgerVenue) -> None:
    await venue.checkpoint()
    await venue.service.submit(transfers(1))
    venue.suspend_syncs()
    await venue.service.submit(transfers(2), WaitLevel.COMPUTED)
    service = await venue.create_service()
    await service.start()
    assert (service.indexes.commit, service.indexes.snapshot, service.status().ready) == (5, 4, False)
    await until(lambda: service.indexes.snapshot == 5)
    with pytest.raises(UnavailableError, match="catching up: transaction 5 of 6"):
        totals(service.open_queries("test"), "bob")
    venue.resume_syncs()
    await until(lambda: not service.not_ready_reason)
    assert (totals(service.open_queries("test"), "bob"), service.status().transactions["ok"]) == ({"USD": (3, 0)}, 1)


async def test_an_unreadable_checkpoint_is_skipped(venue: LedgerVenue, monkeypatch: pytest.MonkeyPatch) -> None:
    await venue.checkpoint()
    await venue.service.submit(transfers(1))
    monkeypatch.setattr(LedgerState, "snapshot", lambda _: Part("state", False, lambda: b"another format"))
    await venue.checkpoint()
    service = await venue.create_service()
    await service.start()
    assert service.indexes.snapshot == 4
    await until(lambda: not service.not_ready_reason)
    assert totals(service.open_queries("test"), "bob") == {"USD": (1, 0)}


def test_the_view_skips_known_transactions_and_stops_at_a_gap() -> None:
    view, payloads = LedgerView(), [encode(each) for each in funded(alice=5, bob=7).transactions]
    view.append(0, payloads[:2])
    assert [each.id for each in view.append(1, payloads[1:3])] == [3]
    with pytest.raises(ReadGapError, match="got id 5, expected 4"):
        view.append(4, payloads[4:])


def test_view_knows_a_new_asset_at_once_and_a_transfer_before_the_next_query() -> None:
    view, partition = LedgerView(), funded(alice=5, bob=7)
    view.append(0, [encode(each) for each in partition.transactions])
    view.append(view.count, [encode(partition.submit(DefineAsset("GBP", 3)))], OPERATIONS)
    assert view.scales["GBP"] == 3
    view.append(view.count, [encode(partition.submit(Transfer("alice", "bob", "USD", 2)))], OPERATIONS)
    assert view.state.accounts["bob"].balances == {"USD": (9, 0)}


async def test_a_busy_account_does_not_cost_a_read_per_transaction(venue: LedgerVenue) -> None:
    for _ in range(2):
        await venue.submit(*[Deposit("bob", "USD", 1)] * 500)
    assert ids(await venue.service.open_queries("test").history("bob", limit=1_000)) == (
        list(range(1_004, 4, -1)),
        None,
    )
    assert venue.service.status().log_reads < 25


@pytest.mark.long
@pytest.mark.parametrize("mode", ["restarted", "stopped"])
async def test_archived_history_is_readable_and_removed_history_is_reported(tmp_path: Path, mode: str) -> None:
    # Removal works on chunks of 1 MiB, and keeps the first chunk of each segment.
    async with funded_venue(tmp_path, segment_bytes=3 * 1024 * 1024) as venue:
        filler = [Submission(Deposit("alice", "USD", 1), submitter="x" * 128)] * 999
        for amount in range(1, 11):
            await venue.service.submit([*transfers(amount), *filler])
        await venue.checkpoint()
        venue.retain("archive")
        queries = await open_queries(venue, mode)
        assert ids(await queries.history("bob")) == (list(range(9_005, 0, -1_000)), None)
        venue.retain("remove")
        page = await queries.history("bob")
        assert (page.items[0].id, page.next) == (9_005, page.items[-1].id - 1_000)
        with pytest.raises(HistoryUnavailableError, match=f"transaction {page.next} has been removed") as removed:
            await queries.history("bob", page.next)
        assert removed.value.code == "history_removed"
        assert totals((await open_queries(venue, mode)), "bob") == {"USD": (55, 0)}
        if mode == "restarted":
            with pytest.raises(HistoryUnavailableError):
                await venue.submit(Reversal(page.next))


async def test_damaged_history_fails_only_its_query(tmp_path: Path) -> None:
    async with funded_venue(tmp_path, segment_blocks=4, recent_bytes=1) as venue:
        (damaged,) = await venue.submit(Deposit("bob", "USD", 1))
        for amount in range(1, 6):
            await venue.service.submit(transfers(amount))
        for segment in (venue.directory / "log").glob("*.log"):
            if encode(damaged) in (data := segment.read_bytes()):
                segment.write_bytes(data.replace(encode(damaged), encode(damaged)[::-1]))
        with pytest.raises(HistoryUnavailableError) as error:
            await venue.service.open_queries("test").transaction(5)
        assert error.value.code == "history_damaged"
        assert ids(await venue.service.open_queries("test").history("bob")) == ([10, 9, 8, 7, 6], 5)


async def test_reads_take_turns_and_pause(venue: LedgerVenue, monkeypatch: pytest.MonkeyPatch) -> None:
    """On the test's clock, a read takes 2 ms and nothing else takes any time."""
    pauses: list[float] = []
    reader = None

    async def sleep(seconds: float) -> None:
        pauses.append(seconds)

    async with client(venue.directory, "observer") as observer:
        await until(lambda: observer.connected)
        limits = LedgerServiceLimits(ledger_waiting_requests=3)
        reader = PacedReader(observer, limits, lambda: sum(pauses) + (0.002 * reader.reads if reader else 0))
        with monkeypatch.context() as patch:
            patch.setattr(asyncio, "sleep", sleep)
            *read, rejected = await asyncio.gather(*(reader.read("ana", n) for n in range(4)), return_exceptions=True)
    assert ([len(payloads) for payloads in read], rejected.code) == ([4, 3, 2], "overloaded")
    assert pauses == pytest.approx([0.008, 0.008])


async def test_a_holder_that_reads_much_does_not_keep_another_out(venue: LedgerVenue) -> None:
    service, answered = await venue.start_service(ledger_waiting_requests=3), []

    async def read(holder: str) -> None:
        await service.open_queries(holder).transaction(4)
        answered.append(holder)

    await asyncio.gather(*map(read, "aaab"))
    assert answered == ["a", "b", "a", "a"]


async def test_a_long_scan_lets_other_tasks_change_the_state() -> None:
    state = LedgerState(accounts=dict.fromkeys(f"{number:05}" for number in reversed(range(10_000))))
    queries = LedgerQueries(state, None, PacedQueue(100, lambda: 0), "ana")
    listing = asyncio.create_task(queries.accounts("00007", 3))
    await asyncio.sleep(0)
    del state.accounts["00009"]
    assert await listing == (["00008", "00010"], "00010")


def test_alert_events_are_limited_to_one_a_minute(monkeypatch: pytest.MonkeyPatch) -> None:
    partition = funded()
    for seconds in (0, 59, 1):
        partition.tick(seconds)
        partition.trade()
    with capture_logs() as events:
        monkeypatch.setattr(follower, "log", logger())
        follower.TransactionActivity().observe(partition.transactions)
    assert [(event["kind"], event["transaction"], event["suppressed"]) for event in events] == [
        ("overdraft", 2, 0), ("overdraft", 4, 3),
    ]  # fmt: skip
