"""Wait levels, backpressure and failures of a submission."""

import asyncio
from types import SimpleNamespace

import pytest

from exchange.ledger.service.errors import LedgerError, OutcomeUnknownError, OverloadedError, UnavailableError
from exchange.ledger.service.limits import LedgerServiceLimits
from exchange.ledger.service.pipeline import SubmissionPipeline, WaitLevel
from exchange.ledger.service.service import Receipt
from exchange.records.ledger.operations import (
    Chain,
    Deposit,
    FreezeAccount,
    Leg,
    OpenAccount,
    Reversal,
    Submission,
    Withdrawal,
)
from exchange.records.ledger.transactions import Status, Transaction
from exchange.records.trading.credit import BudgetRequested, BudgetReturned
from exchange.streams.api import ReadGapError
from exchange.telemetry.status import LedgerIndexes
from tests.exchange.ledger.service.harness import LedgerVenue, transfers
from tests.kit.clearing_partition import SECOND, TRADES, totals
from tests.kit.symbol_partition import exact
from tests.kit.waiting import until


def outcomes(receipt: Receipt) -> list[tuple[int, str, str]]:
    return [(each.id, each.reference, each.status.name) for each in receipt.transactions]


@pytest.mark.parametrize("wait", WaitLevel)
async def test_concurrent_requests_get_their_own_transactions(venue: LedgerVenue, wait: WaitLevel) -> None:
    first, second = await asyncio.gather(*(venue.service.submit(transfers(*n), wait) for n in ((1, 20_000), (3,))))
    assert outcomes(first) == [(5, "1", "OK"), (6, "20000", "INSUFFICIENT_FUNDS")]
    assert outcomes(second) == [(7, "3", "OK")]
    assert first.provisional == (wait == "computed")


@pytest.mark.parametrize("wait", [WaitLevel.COMPUTED, WaitLevel.READABLE])
async def test_a_batch_of_several_runs_is_answered_whole(venue: LedgerVenue, wait: WaitLevel) -> None:
    receipt = await venue.service.submit([Submission(Deposit("bob", "USD", 1))] * 5_000, wait)
    assert [each.id for each in receipt.transactions] == list(range(5, 5_005))


async def test_operation_without_a_transaction_stops_the_service() -> None:
    stream = "operations/ledger"
    publication = SimpleNamespace(name=stream, next=0, stage=lambda payloads: None)
    pipeline = SubmissionPipeline(publication, LedgerServiceLimits())
    pipeline.publish([b""] * 3, WaitLevel.COMMITTED, 0, 3)

    def commit(second: int, source: str = TRADES, position: int = 0) -> None:
        pipeline.on_committed(
            [
                Transaction(
                    id=second,
                    time=second * SECOND,
                    source=source,
                    source_position=position,
                    reference="",
                    submitter="",
                    operation=None,
                    status=Status.OK,
                )
            ]
        )

    commit(1, stream, 0)
    for second in range(2, 200):  # the others may not have been sequenced yet
        commit(second)
    commit(200, stream, 2)
    for second in range(1_000, 1_059):  # an outage does not count
        commit(second)
    with pytest.raises(ReadGapError, match=r"no transaction up to 1059 answers operations/ledger\[1]"):
        commit(1_059)


async def lend_to_a_partition(venue: LedgerVenue) -> None:
    """Put alice's funds into a budget, with transactions 5 to 7."""
    await venue.adopt_latest_rules()
    await venue.publish(TRADES, BudgetRequested("alice", "USD", 1, exact(10_000)))


async def return_budget(venue: LedgerVenue) -> None:
    """Respond to the recall that is transaction 8."""
    await venue.publish(TRADES, BudgetReturned("alice", asset="USD", amount=exact(10_000), reserved=0, recall=8))


@pytest.mark.parametrize("wait", WaitLevel)
async def test_requests_are_answered_while_an_earlier_one_waits_for_funds(venue: LedgerVenue, wait: WaitLevel) -> None:
    await lend_to_a_partition(venue)
    batch = [Submission(Withdrawal("alice", "USD", 1), "waits"), Submission(Deposit("bob", "USD", 1), "passes")]
    payout = asyncio.create_task(venue.service.submit(batch, wait))
    await until(lambda: venue.service.indexes.compute == 9)
    assert outcomes(await venue.service.submit([Submission(FreezeAccount("bob"), "f")], wait)) == [(10, "f", "OK")]
    assert not payout.done()
    await venue.stop_sequencer()
    await venue.start_sequencer()
    await return_budget(venue)
    assert outcomes(await payout) == [(12, "waits", "OK"), (9, "passes", "OK")]
    await until(lambda: venue.service.status().in_flight == 0)


async def test_freeze_follows_the_payout_of_its_own_request(venue: LedgerVenue) -> None:
    await lend_to_a_partition(venue)
    closing = asyncio.create_task(venue.submit(Withdrawal("alice", "USD", 1), *map(FreezeAccount, ("alice", "bob"))))
    await until(lambda: venue.service.indexes.compute >= 9)
    await return_budget(venue)
    assert [(each.id, each.status.name) for each in await closing] == [(11, "OK"), (12, "OK"), (9, "OK")]


async def test_freeze_does_not_wait_for_room(venue: LedgerVenue) -> None:
    await lend_to_a_partition(venue)
    service = await venue.start_service(ledger_in_flight_operations=1)
    payout = asyncio.create_task(venue.submit(Withdrawal("alice", "USD", 1)))
    await until(lambda: service.indexes.compute == 8)
    assert [each.status.name for each in await venue.submit(FreezeAccount("alice"))] == ["OK"]
    await venue.publish(TRADES, BudgetReturned("alice", asset="USD", amount=0, reserved=0, recall=8))
    assert [each.status.name for each in await payout] == ["ACCOUNT_FROZEN"]


async def test_only_a_provisional_answer_precedes_the_sync(venue: LedgerVenue) -> None:
    service = venue.service
    venue.suspend_syncs()
    committed = asyncio.create_task(service.submit(transfers(1), WaitLevel.COMMITTED))
    await until(lambda: service.indexes.compute == 5)
    assert outcomes(await service.submit(transfers(2), WaitLevel.COMPUTED)) == [(6, "2", "OK")]
    assert (committed.done(), service.indexes, service.status().in_flight) == (False, LedgerIndexes(6, 4, 4), 2)
    assert totals(service.open_queries("test"), "bob") == {}
    with pytest.raises(LedgerError, match="transaction 5 does not exist"):
        await service.open_queries("test").transaction(5)
    venue.resume_syncs()
    await asyncio.gather(committed, service.submit(transfers(4)))
    assert (totals(service.open_queries("test"), "bob"), service.indexes) == ({"USD": (7, 0)}, LedgerIndexes(7, 7, 7))


async def test_operations_lost_with_an_epoch_are_executed_once(venue: LedgerVenue) -> None:
    service = venue.service
    venue.suspend_syncs()
    await service.submit(transfers(1), WaitLevel.COMPUTED)
    pending = asyncio.create_task(service.submit(transfers(2)))
    await until(lambda: service.indexes.compute == 6)
    await venue.stop_transactor()
    await venue.stop_sequencer()
    await until(lambda: service.not_ready_reason)
    with pytest.raises(UnavailableError, match="not connected"):
        await service.submit(transfers(4))
    await venue.start_sequencer()
    await until(lambda: not service.not_ready_reason)
    assert (service.indexes, pending.done()) == (LedgerIndexes(4, 4, 4), False)
    await venue.start_transactor()
    assert outcomes(await pending) == [(6, "2", "OK")]
    assert outcomes(await service.submit(transfers(8), WaitLevel.COMPUTED)) == [(7, "8", "OK")]
    await until(lambda: totals(service.open_queries("test"), "bob") == {"USD": (11, 0)})


async def test_an_unknown_outcome_is_resolved_by_a_retry_after_a_restart(venue: LedgerVenue) -> None:
    service = await venue.start_service(ledger_timeout_ms=20, ledger_in_flight_operations=2)
    await venue.stop_transactor()
    with pytest.raises(OutcomeUnknownError, match="not readable within 20 ms"):
        await service.submit(transfers(1, 20_000))
    with pytest.raises(OverloadedError, match="nothing was submitted"):
        await service.submit(transfers(2))
    assert service.status().failed_submissions == {"not_ready": 0, "overloaded": 1, "outcome_unknown": 1}
    await venue.publish("operations/other", *[Submission(Deposit("alice", "USD", 10_000))] * 8)
    service = await venue.start_service()
    retry = asyncio.create_task(service.submit(transfers(1, 20_000)))
    await venue.start_transactor()
    assert [(each.status, each.details.first_id, each.details.first_status) for each in (await retry).transactions] == [
        (Status.DUPLICATE, 5, Status.OK),
        (Status.DUPLICATE, 6, Status.INSUFFICIENT_FUNDS),
    ]
    assert totals(service.open_queries("test"), "bob") == {"USD": (1, 0)}


async def test_concurrent_retries_book_once(venue: LedgerVenue) -> None:
    receipts = await asyncio.gather(*(venue.service.submit(transfers(7)) for _ in range(200)))
    assert [receipt.transactions[0].details.first_id for receipt in receipts] == [None, *[5] * 199]
    assert totals(venue.service.open_queries("test"), "bob") == {"USD": (7, 0)}


@pytest.mark.parametrize("limit", [{"ledger_in_flight_operations": 2}, {"ledger_in_flight_bytes": 50}])
async def test_a_full_pipeline_admits_requests_in_order(venue: LedgerVenue, limit: dict[str, int]) -> None:
    service = await venue.start_service(ledger_waiting_requests=3, **limit)
    await venue.stop_transactor()
    sent, large, withdrawn, small = (
        asyncio.create_task(service.submit(transfers(*n))) for n in ([1], [2, 4], [8], [16])
    )
    await until(lambda: service.status().waiting_requests == 3)
    with pytest.raises(OverloadedError, match="3 requests of the caller are waiting"):
        await service.submit(transfers(32))
    sent.cancel()
    withdrawn.cancel()
    await asyncio.wait((sent, withdrawn))
    assert (service.status().in_flight, service.status().waiting_requests) == (1, 2)
    await venue.start_transactor()
    assert outcomes(await large) + outcomes(await small) == [(6, "2", "OK"), (7, "4", "OK"), (8, "16", "OK")]
    assert (totals(service.open_queries("test"), "bob"), service.status().in_flight) == ({"USD": (23, 0)}, 0)


async def test_a_holder_that_fills_the_queue_does_not_keep_another_out(venue: LedgerVenue) -> None:
    service = await venue.start_service(ledger_waiting_requests=3, ledger_in_flight_operations=1)
    await venue.stop_transactor()
    requests = asyncio.gather(
        *(service.submit(transfers(n), holder="payouts") for n in (1, 2, 3, 4)),
        service.submit(transfers(5), holder="desk"),
    )
    await until(lambda: service.status().waiting_requests == 4)
    await venue.start_transactor()
    assert [receipt.transactions[0].id for receipt in await requests] == [5, 6, 8, 9, 7]


async def test_shutdown_tells_submitted_requests_from_waiting_ones(venue: LedgerVenue) -> None:
    service = await venue.start_service(ledger_in_flight_operations=1)
    await venue.stop_transactor()
    requests = asyncio.gather(*(service.submit(transfers(n)) for n in (1, 2, 3)), return_exceptions=True)
    await until(lambda: service.status().waiting_requests == 2)
    service.close()
    assert [error.code for error in await requests] == ["outcome_unknown", "not_ready", "not_ready"]


async def test_draining_answers_the_requests_in_flight(venue: LedgerVenue) -> None:
    pending = asyncio.create_task(venue.service.submit(transfers(1)))
    await asyncio.sleep(0)
    await venue.service.drain()
    venue.service.close()
    assert outcomes(await pending) == [(5, "1", "OK")]


async def test_an_invalid_batch_submits_nothing(venue: LedgerVenue) -> None:
    service = await venue.start_service(ledger_batch_operations=2, ledger_in_flight_bytes=1_000)
    names = "x" * 70_000, "x" * 2_000, "\ud800"
    batches = [[], transfers(1, 2, 3), *([*transfers(1), Submission(OpenAccount(name))] for name in names)]
    errors = await asyncio.gather(*map(service.submit, batches), return_exceptions=True)
    assert [error.code for error in errors] == ["invalid_request", *["too_large"] * 3, "invalid_request"]
    assert str(errors[2]).startswith("operations[1]: 70012 bytes")
    assert outcomes(await service.submit(transfers(1))) == [(5, "1", "OK")]


async def test_reversals_get_their_legs_from_the_log(venue: LedgerVenue) -> None:
    await venue.service.submit(transfers(1, 2, 4))
    forged = Leg("alice", "USD", 500), Leg("bob", "USD", -500)
    operations = (
        Reversal(5, forged),
        Chain((Reversal(6, forged),)),
        Reversal(5),
        Reversal(2, forged),
        Reversal(99, forged),
    )
    statuses = [each.status.name for each in await venue.submit(*operations)]
    assert statuses == ["OK", "OK", "ALREADY_REVERSED", "NOT_REVERSIBLE", "UNKNOWN_TRANSACTION"]
    assert totals(venue.service.open_queries("test"), "bob") == {"USD": (4, 0)}


async def test_a_reversal_waits_for_its_original_to_commit(venue: LedgerVenue) -> None:
    venue.suspend_syncs()
    await venue.service.submit(transfers(1), WaitLevel.COMPUTED)
    reversal = asyncio.create_task(venue.submit(Reversal(5)))
    await asyncio.sleep(0)
    venue.resume_syncs()
    assert (await reversal)[0].status is Status.OK


async def test_each_link_of_a_chain_counts_as_an_operation(venue: LedgerVenue) -> None:
    service = await venue.start_service(ledger_batch_operations=100)
    chain = Submission(Chain((Deposit("bob", "USD", 1),) * 64))
    with pytest.raises(LedgerError, match="128 in one request; allowed: 1 to 100"):
        await service.submit([chain, chain])
    venue.suspend_syncs()
    await service.submit([chain], WaitLevel.COMPUTED)
    assert service.status().in_flight == 64
    venue.resume_syncs()
    await until(lambda: service.status().in_flight == 0)


async def test_reversals_are_measured_before_their_records_are_built(venue: LedgerVenue) -> None:
    await venue.submit(Chain((Deposit("bob", "USD", 1),) * 64))
    with pytest.raises(LedgerError, match="the reversed entries exceed 8388608 bytes"):
        await venue.submit(*[Reversal(5)] * 10_000)
