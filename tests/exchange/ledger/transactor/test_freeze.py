"""Frozen accounts."""

from ordinal.exchange.records.ledger.operations import (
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
from ordinal.exchange.records.ledger.transactions import Status
from tests.exchange.ledger.functions.modules import load_example
from tests.kit.clearing_partition import funded, with_function


def test_only_trades_change_the_total_of_a_frozen_account() -> None:
    partition = with_function(load_example("split_payment"))
    payment = partition.submit(Transfer("ACME", "BOLT", "USD", 500))
    partition.submit(PlaceHold("out", "ACME", "BOLT", "USD", 7))
    partition.submit(PlaceHold("in", "BOLT", "ACME", "USD", 7))
    freeze = partition.submit(FreezeAccount("ACME"))
    assert partition.submit(FreezeAccount("ACME")).status is Status.OK
    partition.restart()
    for operation in (
        Deposit("ACME", "USD", 1),
        Withdrawal("ACME", "USD", 10**9),
        Transfer("ACME", "BOLT", "USD", 1),
        Transfer("BOLT", "ACME", "USD", 1),
        PlaceHold("h", "ACME", "BOLT", "USD", 1),
        PlaceHold("h", "BOLT", "ACME", "USD", 1),
        PostHold("out"),
        PostHold("in"),
        payment.reversal(),
        CallFunction("f", ("BOLT", "ACME", "CRUX"), ("USD",), (100, 0)),
        Chain((Deposit("BOLT", "USD", 1), Deposit("ACME", "USD", 1))),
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


def test_only_an_ordinary_account_can_be_frozen() -> None:
    partition = funded(A=0)
    operations = FreezeAccount("@external"), FreezeAccount("B"), UnfreezeAccount("A")
    assert [partition.submit(each).status for each in operations] == [
        Status.RESERVED,
        Status.UNKNOWN_ACCOUNT,
        Status.OK,
    ]
