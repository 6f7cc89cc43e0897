"""Frozen accounts."""

from exchange.records.ledger.operations import (
    CallFunction,
    Chain,
    Deposit,
    FreezeAccount,
    PlaceHold,
    PostHold,
    ReleaseHold,
    Transfer,
    UnfreezeAccount,
    Withdrawal,
)
from exchange.records.ledger.transactions import Status
from exchange.records.trading.rules import RULES, Rules
from tests.exchange.ledger.functions.modules import load_example
from tests.kit.clearing_partition import funded, with_function


def test_no_transfer_or_withdrawal_changes_the_total_of_a_frozen_account() -> None:
    partition = with_function(load_example("split_payment"))
    payment = partition.submit(Transfer("ACME", "BOLT", "USD", 500))
    partition.submit(PlaceHold("out", source="ACME", target="BOLT", asset="USD", amount=7))
    partition.submit(PlaceHold("in", source="BOLT", target="ACME", asset="USD", amount=7))
    freeze = partition.submit(FreezeAccount("ACME"))
    assert partition.submit(FreezeAccount("ACME")).status is Status.OK
    partition.restart()
    for operation in (
        Withdrawal("ACME", "USD", 10**9),
        Transfer("ACME", "BOLT", "USD", 1),
        Transfer("BOLT", "ACME", "USD", 1),
        PlaceHold("h", source="ACME", target="BOLT", asset="USD", amount=1),
        PlaceHold("h", source="BOLT", target="ACME", asset="USD", amount=1),
        PostHold("out"),
        PostHold("in"),
        payment.reversal(),
        CallFunction("f", ("BOLT", "ACME", "CRUX"), ("USD",), (100, 0)),
        Chain((Deposit("ACME", "USD", 1), Transfer("ACME", "@fees", "USD", 1))),
        Chain((Deposit("BOLT", "USD", 1), Transfer("BOLT", "ACME", "USD", 1))),
    ):
        rejected = partition.submit(operation)
        assert rejected.status is Status.ACCOUNT_FROZEN, operation
        assert rejected.details.text == f"account 'ACME' is frozen since transaction {freeze.id}; unfreeze it first"
    assert partition.submit(Transfer("BOLT", "CRUX", "USD", 1)).status is Status.OK
    assert partition.submit(ReleaseHold("out")).status is Status.OK
    partition.trade()
    assert partition.balance("ACME") == (6350, 0)
    partition.submit(UnfreezeAccount("ACME"))
    assert partition.submit(PostHold("in")).status is Status.OK


def test_frozen_account_accepts_funds_from_outside_and_keeps_them() -> None:
    partition = funded(ACME=100, BOLT=0)
    payout = partition.submit(Withdrawal("ACME", "USD", 100))
    partition.submit(FreezeAccount("ACME"))
    deposit = partition.submit(Deposit("ACME", "USD", 20))
    assert partition.submit(Chain((Deposit("BOLT", "USD", 1), Deposit("ACME", "USD", 3)))).status is Status.OK
    assert partition.submit(payout.reversal()).status is Status.OK
    for operation in deposit.reversal(), Withdrawal("ACME", "USD", 1):
        assert partition.submit(operation).status is Status.ACCOUNT_FROZEN
    assert partition.balance("ACME") == (123, 0)


def test_deposit_that_earlier_rules_have_rejected_stays_rejected() -> None:
    partition, deposit = funded(Rules.RELEASE_1_1, ACME=0), Deposit("ACME", "USD", 5)
    partition.submit(FreezeAccount("ACME"))
    assert partition.submit(deposit, "wire-1").status is Status.ACCOUNT_FROZEN
    partition.set_limit(RULES, Rules.RELEASE_1_2)
    assert partition.submit(deposit, "wire-1").details.first_status is Status.ACCOUNT_FROZEN
    assert partition.submit(deposit, "wire-2").status is Status.OK
    assert partition.balance("ACME") == (5, 0)


def test_only_an_ordinary_account_can_be_frozen() -> None:
    partition = funded(A=0)
    operations = FreezeAccount("@external"), FreezeAccount("B"), UnfreezeAccount("A")
    assert [partition.submit(each).status for each in operations] == [
        Status.RESERVED,
        Status.UNKNOWN_ACCOUNT,
        Status.OK,
    ]
