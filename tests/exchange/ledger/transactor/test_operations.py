"""Transfers, chains and reversals, and the checks that all operations share."""

import random
from itertools import product

import pytest
from msgspec.structs import replace

from exchange.ledger.transactor import transactor
from exchange.ledger.transactor.builder import TransactionBuilder
from exchange.records.amounts import pack_amount
from exchange.records.codec import Payload
from exchange.records.ledger.operations import (
    CallFunction,
    Chain,
    DefineAsset,
    Deposit,
    FreezeAccount,
    Leg,
    OpenAccount,
    Operation,
    PlaceHold,
    PostHold,
    ReleaseHold,
    Reversal,
    Submission,
    Transfer,
    Withdrawal,
)
from exchange.records.ledger.transactions import AccountOpened, Details, Entry, Status, Transaction
from exchange.records.trading.reference_data import LimitSet
from tests.kit.clearing_partition import OPERATIONS, START_TIME, TRADE, TRADES, funded
from tests.kit.records import instrument_set


def pay(amount: int, target: str = "B") -> Transfer:
    return Transfer("A", target, "USD", pack_amount(amount))


def test_transaction_describes_a_transfer_completely() -> None:
    entries = (
        Entry("A", asset="USD", amount=-30, total=70, held=0, previous=3),
        Entry("B", asset="USD", amount=30, total=30, held=0, previous=0),
    )
    assert funded(A=100, B=0).submit(pay(30), "r1", "desk") == Transaction(
        id=5,
        time=START_TIME,
        source=OPERATIONS,
        source_position=3,
        reference="r1",
        submitter="desk",
        operation=pay(30),
        status=Status.OK,
        entries=entries,
        previous_use=0,
    )


@pytest.mark.parametrize(
    ("operation", "status"),
    [
        (OpenAccount("@mine"), Status.INVALID_NAME),
        (OpenAccount("C\n"), Status.INVALID_NAME),
        (OpenAccount("A"), Status.ACCOUNT_EXISTS),
        (DefineAsset("", 2), Status.INVALID_NAME),
        (DefineAsset("USD", 3), Status.ASSET_EXISTS),
        (PlaceHold(hold="", source="@external", target="@external", asset="EUR", amount=0), Status.INVALID_NAME),
        (Transfer("@external", "@external", "EUR", 0), Status.INVALID_AMOUNT),
        (Transfer("@external", "@external", "EUR", 101), Status.RESERVED),
        (Transfer("C", "C", "EUR", 101), Status.SAME_ACCOUNT),
        (Transfer("A", "C", "EUR", 101), Status.UNKNOWN_ACCOUNT),
        (Transfer("A", "B", "EUR", 101), Status.UNKNOWN_ASSET),
        (pay(101), Status.INSUFFICIENT_FUNDS),
        (pay(-1), Status.INVALID_AMOUNT),
        (pay(2**127), Status.INVALID_AMOUNT),
        (PlaceHold("h", source="@external", target="A", asset="USD", amount=1), Status.RESERVED),
        (Withdrawal("@fees", "USD", 1), Status.INSUFFICIENT_FUNDS),
        (Deposit("B", "USD", str(2**127 - 100)), Status.OVERFLOW),
        (Reversal(5), Status.UNKNOWN_TRANSACTION),
        (Reversal(4), Status.NOT_REVERSIBLE),
        (Reversal(3, (Leg("C", "USD", 1), Leg("A", "USD", -1))), Status.UNKNOWN_ACCOUNT),
        (Reversal(3, (Leg("A", "USD", -1),)), Status.UNBALANCED),
        (Reversal(3, (Leg("A", "USD", -1), Leg("A", "USD", 1)) * 129), Status.LIMIT_EXCEEDED),
        (Deposit("A", "USD", "1_0"), Status.MALFORMED),
        (Chain(()), Status.MALFORMED),
        (Chain((pay(1),) * 65), Status.MALFORMED),
        (Chain((Chain((pay(1),)),)), Status.MALFORMED),
    ],
)
def test_reject_has_the_first_applicable_status_and_changes_nothing(operation: Operation, status: Status) -> None:
    partition = funded(A=100, B=0)
    assert partition.submit(operation).status is status
    assert replace(partition.transactor.ledger.state, last_id=4) == funded(A=100, B=0).transactor.ledger.state


def test_reject_states_the_shortfall() -> None:
    assert funded(A=100, B=0).submit(pay(105)).details == Details(text="the available balance of A is 0.05 USD too low")


@pytest.mark.parametrize(
    ("stream", "record"),
    [
        (OPERATIONS, TRADE),
        (OPERATIONS, Submission(TRADE)),
        (OPERATIONS, Submission(LimitSet("open_holds", 1))),
        (TRADES, Submission(pay(1))),
        ("refdata", pay(1)),
    ],
)
def test_stream_accepts_only_its_own_kinds(stream: str, record: Payload) -> None:
    assert [each.status for each in funded(A=100, B=0).put(stream, record)] == [Status.MALFORMED]


@pytest.mark.parametrize("amount", [2**63 - 1, 2**63, 2**64, 2**127 - 1])
def test_amounts_are_exact_up_to_128_bits(amount: int) -> None:
    partition = funded(A=0, B=0)
    partition.submit(Deposit("A", "USD", pack_amount(amount)))
    partition.restart()
    partition.submit(pay(amount - 1))
    assert [partition.balance(name)[0] for name in ("A", "B", "@external")] == [1, amount - 1, -amount]


def test_failed_chain_is_undone_before_the_next_operation() -> None:
    """The example follows TigerBeetle's documentation of linked events."""
    partition = funded(A=20, B=0)
    chain = partition.submit(Chain((pay(15), pay(5, "nobody"))))
    assert (chain.status, chain.details.failed_index) == (Status.UNKNOWN_ACCOUNT, 1)
    assert partition.submit(pay(15)).status is Status.OK
    assert (partition.balance("A"), partition.balance("B")) == ((5, 0), (15, 0))


def test_linked_operation_sees_earlier_ones_but_not_later_ones() -> None:
    partition = funded(A=20)
    steps = (
        OpenAccount("B"),
        PlaceHold("h", source="A", target="B", asset="USD", amount=9),
        PostHold("h"),
        Withdrawal("B", "USD", 4),
    )
    assert [entry.previous for entry in partition.submit(Chain(steps)).entries] == [3, 3, 0, 0, 3]
    assert partition.submit(Chain((pay(12), Deposit("A", "USD", 1)))).details.failed_index == 0
    assert (partition.balance("A"), partition.balance("B")) == ((11, 0), (5, 0))


def test_oversized_transaction_is_rejected() -> None:
    partition, name, amount = funded(), "\u20ac" * 66, 2**126
    partition.trade(buyer=name, seller=name)  # which opens an account of any name
    partition.submit(
        Chain(
            (
                Deposit(name, "USD", str(amount // 2)),
                PlaceHold("h", source=name, target="@fees", asset="USD", amount=str(2**120)),
            )
        )
    )
    reversal = Reversal(3, (Leg(name, "USD", str(amount)), Leg(name, "USD", str(-amount))) * 128)
    assert partition.submit(reversal, "r").details.text == "the transaction exceeds 131072 bytes; split it"
    assert partition.submit(reversal, "r").details.first_status is Status.LIMIT_EXCEEDED


def test_reversal_needs_funds_and_succeeds_once() -> None:
    partition = funded(A=100, B=0)
    reversal = partition.submit(pay(30)).reversal()
    partition.submit(Withdrawal("B", "USD", 1))
    assert partition.submit(reversal).status is Status.INSUFFICIENT_FUNDS
    partition.submit(Deposit("B", "USD", 51))
    assert partition.submit(Chain((reversal, reversal))).status is Status.ALREADY_REVERSED
    assert partition.submit(reversal).status is Status.OK
    partition.restart()
    assert partition.submit(reversal).status is Status.ALREADY_REVERSED
    assert (partition.balance("A"), partition.balance("B")) == ((100, 0), (50, 0))


def test_forgotten_reversal_cannot_be_repeated() -> None:
    partition = funded(A=100, B=100)
    partition.set_limit("remembered_reversals", 1)
    reversals = [partition.submit(pay(1)).reversal() for _ in range(4)]
    partition.submit(Chain((reversals[2], reversals[1], reversals[0])))
    partition.restart()
    assert [partition.submit(each).status.name for each in reversals] == [
        "TOO_OLD_TO_REVERSE",
        "TOO_OLD_TO_REVERSE",
        "ALREADY_REVERSED",
        "OK",
    ]


def test_full_tables_reject_submitters_but_not_trades() -> None:
    partition = funded(A=100)
    for name, value in (("ledger_accounts", 2), ("ledger_assets", 1), ("open_holds", 1)):
        partition.set_limit(name, value)
    partition.restart()
    holds = tuple(PlaceHold(name, source="A", target="@fees", asset="USD", amount=1) for name in "gh")
    operations = (Chain((OpenAccount("B"), OpenAccount("C"))), Chain(holds), DefineAsset("EUR", 2))
    assert [partition.submit(each).details for each in operations] == [
        Details(text="the limit of 2 is reached; raise limits.ledger_accounts", failed_index=1),
        Details(text="the limit of 1 is reached; raise limits.open_holds", failed_index=1),
        Details(text="the limit of 1 is reached; raise limits.ledger_assets"),
    ]
    assert partition.trade().status is Status.OK
    assert partition.put("refdata", LimitSet("other", 1))[0].status is Status.INVALID_NAME


def test_rollback_to_a_savepoint_keeps_earlier_changes() -> None:
    builder = TransactionBuilder(funded(A=100).transactor.ledger, 0)
    builder.add_entry("A", "USD", 0, 10)
    savepoint = builder.savepoint()
    builder.effects.append(AccountOpened("B"))
    builder.add_entry("A", "USD", -5)
    builder.rollback(savepoint)
    assert (builder.balance("A", "USD"), builder.has_account("B"), len(builder.entries)) == ((100, 10), False, 1)


def test_assets_do_not_balance_each_other() -> None:
    partition = funded(A=100)
    partition.submit(DefineAsset("EUR", 2))
    reject = partition.submit(Reversal(3, (Leg("A", "USD", 1), Leg("A", "EUR", -1))))
    assert reject.details.text == "the entries sum to 0.01 EUR, not zero"


@pytest.mark.long
def test_transfer_shortcut_agrees_with_the_general_path() -> None:
    """An operation in a chain never takes the shortcut."""
    names, sizes = ("A", "B", "@external"), (1, 10, 2**63 - 2, 2**63)
    for a, b, source, target, amount in product(sizes, (0, *sizes), names, names, (-1, 0, 1, 2, 9, 10, "3", 2**63)):
        transfer, results = Transfer(source, target, "USD", amount), []
        for operation in (transfer, Chain((transfer,))):
            partition = funded(A=a, B=b)
            partition.submit(PlaceHold("h", source="A", target="B", asset="USD", amount=1))
            transaction = partition.submit(operation)
            results.append((transaction.status, transaction.entries, transaction.details.text))
        assert results[0] == results[1]


def test_transfer_between_existing_accounts_needs_its_asset() -> None:
    assert funded(ACME=5, BOLT=0).submit(Transfer("ACME", "BOLT", "EUR", 1)).status is Status.UNKNOWN_ASSET


def test_only_a_transaction_with_alerts_points_to_the_previous_one() -> None:
    partition = funded()
    transactions = partition.trade(), partition.submit(OpenAccount("CRUX")), partition.trade(buyer="DUNE")
    assert [each.details.previous_alert for each in transactions] == [0, None, 2]


def test_plain_transfer_respects_holds_and_links_its_reference() -> None:
    partition = funded(ACME=100, BOLT=10)
    partition.submit(PlaceHold("h", source="ACME", target="BOLT", asset="USD", amount=40))
    transfers = [
        partition.submit(Transfer("ACME", "BOLT", "USD", cents), "r", f"by-{cents}") for cents in (59, 2, 0, 1)
    ]
    assert [each.status.name for each in transfers] == ["OK", "INSUFFICIENT_FUNDS", "INVALID_AMOUNT", "OK"]
    assert [each.previous_use for each in transfers] == [0, 7, 8, 9]
    assert (partition.balance("ACME"), partition.balance("BOLT")) == ((40, 40), (70, 0))


def test_plain_movements_equal_those_of_the_builder(monkeypatch: pytest.MonkeyPatch) -> None:
    def book_movements() -> list[object]:
        rng, results = random.Random(1), []
        for _ in range(100):
            partition = funded(ACME=rng.choice((1, 100, 2**62, 2**63 - 2, 2**63)), BOLT=rng.choice((0, 10)))
            partition.submit(PlaceHold("h", source="ACME", target="BOLT", asset="USD", amount=40))
            partition.submit(rng.choices((OpenAccount("CRUX"), FreezeAccount("BOLT")), (4, 1))[0])
            for _ in range(12):
                source, target = rng.choices(("ACME", "BOLT", "CRUX", "@fees", "@external"), (5, 5, 2, 1, 1), k=2)
                asset, amount = rng.choices(("USD", "EUR"), (19, 1))[0], rng.choice((0, 1, 10, 60, 61, 2**62, 2**63))
                operations = Transfer(source, target, asset, amount), Deposit(target, asset, amount)
                operation = rng.choice((*operations, Withdrawal(source, asset, amount)))
                partition.put(OPERATIONS, Submission(operation, f"r{rng.randrange(30)}", memo=rng.choice(("", "rent"))))
            results += partition.transactions, partition.transactor.ledger.state
        return results

    with_shortcut = book_movements()
    monkeypatch.setattr(transactor, "build_plain_movement", lambda *_: ())
    assert with_shortcut == book_movements()


def test_transfer_keeps_its_memo_and_moves_nothing_if_quarantined() -> None:
    partition, transfer = funded(ACME=100, BOLT=10), Transfer("ACME", "BOLT", "USD", 1)
    assert partition.put(OPERATIONS, Submission(transfer, memo="rent"))[0].details.memo == "rent"
    assert partition.put(OPERATIONS, Submission(transfer), quarantined=True)[0].status is Status.QUARANTINED


def test_every_use_of_an_unknown_asset_is_rejected() -> None:
    partition = funded(ACME=5)
    rejects = [
        partition.submit(Deposit("ACME", "EUR", 1)),
        partition.submit(Reversal(3, (Leg("ACME", "EUR", -1), Leg("@external", "EUR", 1)))),
        partition.submit(CallFunction("f", ("ACME",), ("EUR",), ())),
        *partition.put("refdata", instrument_set("FUT", cash_settled=True)),
        *partition.put("refdata", instrument_set("FX", base="USD", quote="EUR")),
    ]
    assert [each.status.name for each in rejects] == ["UNKNOWN_ASSET"] * 5


def test_chain_can_replace_a_hold_at_the_limit() -> None:
    partition = funded(ACME=5, BOLT=0)
    partition.set_limit("open_holds", 1)
    partition.submit(PlaceHold("g", source="ACME", target="BOLT", asset="USD", amount=1))
    assert (
        partition.submit(
            Chain((ReleaseHold("g"), PlaceHold("h", source="ACME", target="BOLT", asset="USD", amount=1)))
        ).status
        is Status.OK
    )
