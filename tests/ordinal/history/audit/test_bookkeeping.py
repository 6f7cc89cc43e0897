"""The audit finds bookkeeping errors that a replay repeats."""

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from exchange.hosting.engine import open_local_history
from exchange.ledger.state import LedgerState
from exchange.ledger.transactor.transactor import Transactor
from exchange.records.codec import encode
from exchange.records.ledger.operations import Deposit
from exchange.records.ledger.transactions import Status
from ordinal.config.loader import load_venue
from ordinal.history.audit.bookkeeping import BookkeepingAudit, BookkeepingError
from ordinal.history.audit.continuation import PreviousAudit
from ordinal.history.audit.replay import DifferenceError, audit_venue, format_audit_result
from tests.exchange.ledger.service.harness import funded_venue
from tests.kit.clearing_partition import funded
from tests.kit.configs import LEDGER, demo_venue
from tests.kit.logs import write_log
from tests.kit.records import decoder_activated


@pytest.mark.parametrize(
    ("changes", "entry_changes", "message"),
    [
        ({"id": 5}, {}, "id 4, not 5"),
        ({"id": "4"}, {}, "not a malformed record"),
        ({"status": Status.OVERFLOW}, {}, "no entries or effects with status OVERFLOW"),
        ({}, {"amount": 8, "total": 13}, "a sum of 0 in 'USD', not 1"),
        ({}, {"asset": "EUR", "total": 7}, "a sum of 0 in '...', not -?7"),
        ({}, {"total": 7}, "a total of 12 for 'alice' in 'USD', not 7"),
        ({}, {"held": -1}, "at least 0 held for 'alice' in 'USD', not -1"),
        ({}, {"previous": 0}, "previous transaction 3 for 'alice', not 0"),
    ],
)
def test_each_rule_is_checked(changes: dict, entry_changes: dict, message: str) -> None:
    partition, audit = funded(alice=5), BookkeepingAudit(LedgerState())
    for position, transaction in enumerate(partition.transactions):
        audit.check(position, encode(transaction))
    deposit = partition.submit(Deposit("alice", "USD", 7))
    entries = [replace(each, **entry_changes) if each.account == "alice" else each for each in deposit.entries]
    with pytest.raises(BookkeepingError, match=message):
        audit.check(3, encode(replace(deposit, entries=entries, **changes)))


def lose_a_balance(monkeypatch: pytest.MonkeyPatch) -> None:
    apply_entries = LedgerState.apply_entries

    def apply_and_lose_a_balance(state: LedgerState, transaction_id: int, *arguments: Any) -> None:
        apply_entries(state, transaction_id, *arguments)
        if transaction_id == 5:
            state.accounts["alice"].balances.clear()

    monkeypatch.setattr(LedgerState, "apply_entries", apply_and_lose_a_balance)


@pytest.mark.parametrize("from_checkpoint", [False, True])
async def test_an_error_shared_by_the_transactor_and_the_replay_is_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, from_checkpoint: bool
) -> None:
    def audit() -> str:
        report = audit_venue(load_venue(LEDGER), tmp_path, None, lambda *_: None, from_checkpoint)
        return format_audit_result(report.streams[0])

    lose_a_balance(monkeypatch)
    async with funded_venue(tmp_path) as venue:
        await venue.checkpoint()
        await venue.submit(Deposit("alice", "USD", 1))
        assert audit().endswith("; ids are gapless, entries sum to zero and balances add up")
        await venue.submit(Deposit("alice", "USD", 2))
    with pytest.raises(DifferenceError) as error:
        audit()
    assert error.value.lines[0].endswith("transactions[5] differs from the bookkeeping rules")
    assert error.value.lines[2] == "  derived: a total of 10003 for 'alice' in 'USD', not 2"


async def test_continued_audit_does_not_take_balances_from_a_checkpoint(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    lose_a_balance(monkeypatch)
    config = load_venue(LEDGER)
    async with funded_venue(tmp_path) as venue:
        await venue.submit(Deposit("alice", "USD", 1))
        await venue.checkpoint()
        state = audit_venue(config, tmp_path, None, lambda *_: None).state
        previous = PreviousAudit(open_local_history(tmp_path), state)
        await venue.submit(Deposit("alice", "USD", 2))
    with pytest.raises(DifferenceError, match="a total of 10003 for 'alice' in 'USD', not 2"):
        audit_venue(config, tmp_path, None, lambda *_: None, previous=previous)


async def test_balance_that_changes_in_an_upgrade_is_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as old_release:
        old_release.setattr(Transactor, "version", "old")
        lose_a_balance(old_release)
        async with funded_venue(tmp_path) as venue:
            await venue.submit(Deposit("alice", "USD", 1))
            await venue.checkpoint()
    ranges = (0, "old"), (open_local_history(tmp_path).partitions["clearing"].end, Transactor.version)
    versions = [
        encode(decoder_activated("transactor", partition="clearing", position=position, version=version))
        for position, version in ranges
    ]
    await write_log(tmp_path, [("command", "operator", None, versions)], clearing=True)
    report = audit_venue(demo_venue(clearing=True), tmp_path, "clearing", lambda *_: None)
    assert [(it.decoder, it.version, it.is_checkpoint) for it in report.unproved] == [("transactor", "old", True)]
