"""Trades are always booked, with alerts where a submitted operation would be rejected."""

import random

import pytest
from msgspec.structs import replace

from exchange.ledger.transactor import transactor
from exchange.records.codec import Payload
from exchange.records.ledger.operations import (
    Chain,
    DefineAsset,
    Deposit,
    PlaceHold,
    PostHold,
    Transfer,
    Withdrawal,
)
from exchange.records.ledger.trades import InstrumentListed, TradeNotCleared
from exchange.records.ledger.transactions import (
    Alert,
    AlertReason,
    AssetDefined,
    Details,
    Entry,
    Status,
    Transaction,
)
from tests.kit.clearing_partition import TRADE, TRADES, ClearingPartition, alerts, amounts, funded
from tests.kit.records import instrument_set, participant_set


def test_funded_trade_moves_both_assets_without_alerts() -> None:
    partition = funded(ACME=3150)
    assert partition.put(TRADES, InstrumentListed("ALFA", "ALFA", "USD", 1))[0].details.effects == (
        AssetDefined("ALFA", 1),
    )
    for participant in ("ACME", "BOLT"):
        partition.put("refdata", participant_set(participant))
    partition.submit(Deposit("BOLT", "ALFA", 50))
    trade = partition.trade()
    assert trade.entries == (
        Entry("ACME", asset="ALFA", amount=30, total=30, held=0, previous=3),
        Entry("BOLT", asset="ALFA", amount=-30, total=20, held=0, previous=7),
        Entry("ACME", asset="USD", amount=-3150, total=0, held=0, previous=3),
        Entry("BOLT", asset="USD", amount=3150, total=3150, held=0, previous=7),
    )
    assert trade.details == Details()
    assert partition.submit(trade.reversal()).status is Status.NOT_REVERSIBLE


def test_unfunded_trade_is_booked_with_linked_alerts() -> None:
    partition = ClearingPartition()
    assert partition.trade().details.alerts == (
        Alert(AlertReason.OVERDRAFT, "BOLT", "ALFA", "the available balance is -3 ALFA"),
        Alert(AlertReason.OVERDRAFT, "ACME", "USD", "the available balance is -31.50 USD"),
    )
    assert alerts(partition.trade(seller="ACME")) == []
    partition.restart()
    assert partition.trade().details.previous_alert == 1
    assert partition.transactor.ledger.state.alert_counts == {AlertReason.OVERDRAFT: 4}


def test_overdrawn_account_can_receive_and_post_its_holds_but_not_pay() -> None:
    partition = funded(ACME=100, BOLT=0)
    partition.submit(PlaceHold("h", source="ACME", target="BOLT", asset="USD", amount=100))
    partition.trade()
    deposit = Deposit("ACME", "USD", 50)
    operations = (deposit, PostHold("h"), Chain((deposit, Withdrawal("ACME", "USD", 1))))
    assert [partition.submit(each).status.name for each in operations] == ["OK", "OK", "INSUFFICIENT_FUNDS"]
    assert partition.balance("ACME") == (-3100, 0)


def test_trade_beyond_128_bits_is_booked_exactly_and_can_be_worked_off() -> None:
    partition = ClearingPartition()
    trade = partition.trade(price=str(2**100), quantity=2**30)
    assert alerts(trade)[2:] == [("OUT_OF_RANGE", "ACME", "USD"), ("OUT_OF_RANGE", "BOLT", "USD")]
    assert partition.submit(Deposit("BOLT", "USD", 1)).status is Status.OVERFLOW
    assert partition.submit(Transfer("BOLT", "ACME", "USD", 1)).status is Status.OK
    assert partition.balance("BOLT") == (2**130 - 1, 0)


@pytest.mark.parametrize(("record", "quarantined"), [(TRADE, True), (TradeNotCleared(9), False), (b"\xc1", False)])
def test_record_that_cannot_be_booked_raises_an_alert(record: Payload | bytes, quarantined: bool) -> None:
    (reject,) = ClearingPartition().put(TRADES, record, quarantined)
    assert alerts(reject) == [("NOT_BOOKED", "", "")]


def test_trade_shortcut_agrees_with_the_general_path(monkeypatch: pytest.MonkeyPatch) -> None:
    def book_trades() -> list[Transaction]:
        rng, transactions = random.Random(1), []
        for _ in range(100):
            partition = funded(ACME=rng.choice((1, 3_200, 2**63 - 2, 2**63)), BOLT=10_000)
            partition.submit(PlaceHold("h", source="BOLT", target="ACME", asset="USD", amount=9_000))
            for _ in range(10):
                buyer, seller = rng.choices(("ACME", "BOLT", "@rounding"), (9, 9, 1), k=2)
                trade = replace(TRADE, buyer=buyer, seller=seller, base=rng.choices(("ALFA", "USD"), (19, 1))[0])
                price = rng.choices((10_500, -10_500, 0, 10_501, 2**62, str(2**64)), (20, 5, 2, 1, 1, 1))[0]
                partition.put(TRADES, replace(trade, price=price, price_decimals=3))
            transactions += partition.transactions
        return transactions

    with_shortcut = book_trades()
    monkeypatch.setattr(transactor, "build_plain_trade", lambda *_: None)
    assert with_shortcut == book_trades()


@pytest.mark.parametrize("fee", [0, 7, 2**60 + 1])
def test_trade_between_existing_balances_books_a_fraction_and_the_fee_of_one_side(fee: int) -> None:
    partition = funded(ACME=10_000, BOLT=10_000)
    partition.put("refdata", DefineAsset("ALFA", 1))
    partition.trade()
    transaction = partition.trade(quantity=2, quantity_decimals=1, buyer_fee=fee, fee_decimals=2)
    fees = [("ACME", -fee), ("@fees", fee)] if fee else []
    assert amounts(transaction) == [("ACME", 2), ("BOLT", -2), ("ACME", -210), ("BOLT", 210), *fees]


def test_instrument_with_delivery_is_no_contract() -> None:
    partition = funded(ACME=0)
    partition.put("refdata", DefineAsset("ALFA", 0))
    partition.put("refdata", instrument_set("ALFA"))
    assert partition.submit(Deposit("ACME", "ALFA", 1)).status is Status.OK


@pytest.mark.parametrize(
    ("price", "quantity", "cents"), [(12_100, 3, 36_300), (1, str(2**64), 2**64)], ids=["plain", "wide"]
)
def test_trade_between_existing_balances_moves_its_exact_value(price: int, quantity: int | str, cents: int) -> None:
    partition = funded(ACME=10_000, BOLT=10_000)
    partition.trade()
    assert amounts(partition.trade(price=price, quantity=quantity))[2:] == [("ACME", -cents), ("BOLT", cents)]


def test_hold_beyond_64_bits_blocks_a_transfer_from_a_smaller_balance() -> None:
    partition = funded(ACME=2**63, BOLT=1)
    partition.submit(PlaceHold("h", source="ACME", target="BOLT", asset="USD", amount=2**63))
    partition.trade()
    assert partition.submit(Transfer("ACME", "BOLT", "USD", 1)).status is Status.INSUFFICIENT_FUNDS
