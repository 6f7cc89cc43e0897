"""The transactor agrees with a naive model on every status and balance."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from exchange.ledger.state import LedgerState, restore_state
from exchange.records.amounts import MAX_AMOUNT, pack_amount
from exchange.records.ledger.operations import (
    Chain,
    Deposit,
    OpenAccount,
    Operation,
    PlaceHold,
    PostHold,
    ReleaseHold,
    Reversal,
    Transfer,
    Withdrawal,
)
from exchange.records.trading.rules import LATEST_RULES
from tests.exchange.ledger.transactor.model import Model
from tests.kit.clearing_partition import ClearingPartition, funded

pytestmark = pytest.mark.long

accounts, holds, usd = st.sampled_from("ABABC"), st.sampled_from("ghi"), st.just("USD")
amounts = st.sampled_from((1, 10, 40, 50, 60, 100, 0, 2**63, 2**64)).map(pack_amount)
linked = st.one_of(
    st.builds(Transfer, accounts, accounts, usd, amounts),
    st.builds(PlaceHold, holds, accounts, accounts, usd, amounts, st.integers(0, 2)),
    st.builds(PostHold, holds, usd, st.none() | amounts),
    st.builds(ReleaseHold, holds),
    st.builds(Deposit, accounts, usd, amounts),
    st.builds(Withdrawal, accounts, usd, amounts),
    st.builds(Reversal, st.integers(3, 12)),
    st.builds(OpenAccount, accounts),
)
operations = st.one_of(
    st.lists(linked, min_size=1, max_size=1).map(lambda steps: steps[0]),
    st.lists(linked, min_size=1, max_size=3).map(lambda steps: Chain(tuple(steps))),
)
steps = st.tuples(
    operations, st.sampled_from(("", "", "", "r", "s")), st.sampled_from(("", "", "tick", "restart", "retry"))
)
OPENING = (
    OpenAccount("A"),
    OpenAccount("B"),
    Deposit("A", "USD", 100),
    Deposit("B", "USD", 100),
    PlaceHold("g", source="A", target="B", asset="USD", amount=50, timeout_s=2),
)


@given(st.lists(steps, min_size=15, max_size=30), st.booleans())
@settings(max_examples=100)
def test_transactor_agrees_with_the_model(program: list[tuple[Operation, str, str]], is_nearly_full: bool) -> None:
    partition, model = funded(), Model(last_id=1)
    opening = OPENING + (Deposit("@fees", "USD", str(MAX_AMOUNT - 2**64)),) * is_nearly_full
    for operation, reference, event in [(each, "", "") for each in opening] + program:
        for _ in range(2 if event == "retry" else 1):
            assert partition.submit(partition.with_legs(operation), reference).status.name == model.submit(
                operation, reference
            )
        if event == "tick":
            partition.tick(1)
            model.tick(1)
        elif event == "restart":
            partition.restart()
        assert {name: partition.balance(name) for name in partition.transactor.ledger.state.accounts} == {
            name: model.books.balance(name) for name in model.books.accounts
        }
    check_read_side(partition)


def check_read_side(partition: ClearingPartition) -> None:
    """The transactions alone give the snapshot's state, and their back pointers skip nothing."""
    state, heads = LedgerState(rules_number=LATEST_RULES), {}
    for transaction in partition.transactions:
        assert all(entry.previous == heads.get(entry.account, 0) for entry in transaction.entries)
        heads |= {entry.account: transaction.id for entry in transaction.entries}
        state.apply(transaction)
    assert state == restore_state({part.name: part.encode() for part in partition.transactor.snapshot()})
