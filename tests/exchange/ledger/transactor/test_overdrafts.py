"""A credit-checked participant that is beyond its line is blocked (docs/venue/credit.md, "Overdrawn members")."""

from collections.abc import Callable

import pytest
from msgspec.structs import astuple, replace

from exchange.ledger.transactor import transactor
from exchange.records.ledger.operations import (
    CallFunction,
    Chain,
    DefineAsset,
    Deposit,
    Forced,
    FreezeAccount,
    Operation,
    PlaceHold,
    PostHold,
    RegisterFunction,
    ReleaseHold,
    Reversal,
    Transfer,
    Withdrawal,
)
from exchange.records.ledger.trades import SettleContract, TradeBusted, TradeCorrected, TradeExecuted
from exchange.records.ledger.transactions import Status, Transaction
from exchange.records.trading.rules import LATEST_RULES, RULES, Rules
from tests.exchange.ledger.functions.modules import load_example
from tests.kit.clearing_partition import TRADE, TRADES, ClearingPartition, alerts, amounts, book_amendment
from tests.kit.records import instrument_set, participant_set

TAKE_A_COIN = Withdrawal("BOLT", "ALFA", 1)


def set_bolt(partition: ClearingPartition, credit_check: bool = True, **lines: str) -> Transaction:
    return partition.put("refdata", participant_set("BOLT", credit_check=credit_check, credit_lines=lines))[0]


def run(partition: ClearingPartition, *operations: Operation) -> list[str]:
    return [partition.submit(partition.with_legs(operation)).status.name for operation in operations]


def overdrawn(partition: ClearingPartition) -> dict[str, dict[str, int]]:
    state = partition.transactor.ledger.state
    return {account: state.find_overdrafts(account) for account in state.overdrawn}


def open_venue(rules: int = LATEST_RULES) -> ClearingPartition:
    """BOLT is checked and has 10 ALFA. ACME is not checked, and has 100.00 USD."""
    partition = ClearingPartition(rules)
    partition.set_limit("remembered_trades", 10)
    run(partition, DefineAsset("USD", 2), DefineAsset("ALFA", 0))
    partition.put("refdata", participant_set("ACME", opening_balances={"USD": "100"}))
    partition.put("refdata", participant_set("CRUX"))
    set_bolt(partition)
    run(partition, Deposit("BOLT", "ALFA", 10))
    return partition


def sell_and_withdraw(partition: ClearingPartition) -> None:
    partition.trade()
    assert run(partition, Withdrawal("BOLT", "USD", 3150)) == ["OK"]


def bust(partition: ClearingPartition) -> Transaction:
    sell_and_withdraw(partition)
    return book_amendment(partition, TradeBusted)


def correct(partition: ClearingPartition) -> Transaction:
    sell_and_withdraw(partition)
    return book_amendment(partition, TradeCorrected, price=1000)


def sell_contract(partition: ClearingPartition) -> None:
    """BOLT sells 3 RAIN for 31.50 USD."""
    run(partition, DefineAsset("RAIN", 0))
    partition.put("refdata", instrument_set("RAIN", cash_settled=True))
    set_bolt(partition, RAIN="3")
    partition.trade(symbol="RAIN", base="RAIN")


def settle(partition: ClearingPartition) -> Transaction:
    sell_contract(partition)
    return partition.put(TRADES, SettleContract("RAIN", 20, 0))[-1]


def lower_line(partition: ClearingPartition) -> Transaction:
    set_bolt(partition, USD="40")
    partition.trade(buyer="BOLT", seller="ACME")
    assert run(partition, TAKE_A_COIN) == ["OK"]
    return set_bolt(partition, USD="30")


def turn_check_on(partition: ClearingPartition) -> Transaction:
    set_bolt(partition, credit_check=False)
    bust(partition)
    assert run(partition, TAKE_A_COIN) == ["OK"]
    return set_bolt(partition)


def charge_fee(partition: ClearingPartition) -> Transaction:
    run(partition, RegisterFunction("trade_fee", load_example("tiered_fee")), Deposit("BOLT", "USD", 3150))
    return partition.trade(buyer="BOLT", seller="CRUX")


def charge_back(partition: ClearingPartition) -> Transaction:
    deposit = partition.submit(Deposit("BOLT", "USD", 4000))
    partition.trade(buyer="BOLT", seller="ACME")
    assert run(partition, deposit.reversal()) == ["INSUFFICIENT_FUNDS"]
    return partition.submit(Forced(deposit.reversal()))


@pytest.mark.parametrize(
    ("cause", "cents"),
    [
        (bust, 3150),
        (correct, 150),
        (settle, 2850),
        (lower_line, 150),
        (turn_check_on, 3150),
        (charge_fee, 3),
        (charge_back, 3150),
    ],
)
def test_every_overdraft_raises_an_alert_and_blocks_until_it_is_paid(
    cause: Callable[[ClearingPartition], Transaction], cents: int
) -> None:
    partition = open_venue()
    assert ("OVERDRAFT", "BOLT", "USD") in alerts(cause(partition))
    partition.restart()
    assert overdrawn(partition) == {"BOLT": {"USD": cents}}
    assert run(partition, Deposit("BOLT", "USD", cents - 1), TAKE_A_COIN) == ["OK", "ACCOUNT_OVERDRAWN"]
    assert run(partition, Transfer("ACME", "BOLT", "USD", 1)) == ["OK"]
    assert (overdrawn(partition), run(partition, TAKE_A_COIN)) == ({}, ["OK"])


def test_no_operation_takes_funds_from_an_overdrawn_member() -> None:
    partition = open_venue()
    run(partition, RegisterFunction("split", load_example("split_payment")), Deposit("CRUX", "ALFA", 5))
    gift = partition.submit(Transfer("CRUX", "BOLT", "ALFA", 1))
    deposit = partition.submit(Deposit("BOLT", "ALFA", 1))
    run(partition, PlaceHold("earlier", source="BOLT", target="CRUX", asset="ALFA", amount=1))
    bust(partition)
    for operation in (
        TAKE_A_COIN,
        Transfer("BOLT", "CRUX", "ALFA", 1),
        PlaceHold("later", source="BOLT", target="CRUX", asset="ALFA", amount=1),
        PostHold("earlier"),
        CallFunction("split", ("BOLT", "CRUX", "ACME"), ("ALFA",), (2, 0)),
        gift.reversal(),
        deposit.reversal(),
        Chain((Deposit("BOLT", "ALFA", 1), TAKE_A_COIN)),
        Chain((TAKE_A_COIN, Deposit("BOLT", "USD", 3150))),
    ):
        rejected = partition.submit(operation)
        assert rejected.status is Status.ACCOUNT_OVERDRAWN, operation
        assert rejected.details.text == "account 'BOLT' is overdrawn by 31.50 USD; deposit that, or force the operation"
    incoming = PlaceHold("in", source="CRUX", target="BOLT", asset="ALFA", amount=1), PostHold("in")
    assert run(partition, ReleaseHold("earlier"), *incoming) == ["OK", "OK", "OK"]
    assert partition.balance("BOLT", "ALFA") == (13, 0)


def test_chain_cannot_pay_the_debt_for_a_moment() -> None:
    partition = open_venue()
    bust(partition)
    part = partition.submit(Deposit("BOLT", "USD", 150))
    rest = Deposit("BOLT", "USD", 3000)
    assert run(partition, Chain((TAKE_A_COIN, rest))) == ["ACCOUNT_OVERDRAWN"]
    for undo in (part.reversal(), Withdrawal("BOLT", "USD", 3000), Transfer("BOLT", "CRUX", "USD", 1)):
        assert run(partition, Chain((rest, TAKE_A_COIN, undo))) == ["INSUFFICIENT_FUNDS"]
    assert run(partition, Chain((rest, TAKE_A_COIN, Forced(part.reversal())))) == ["MALFORMED"]
    assert run(partition, Chain((rest, TAKE_A_COIN))) == ["OK"]


@pytest.mark.parametrize(
    "remedy",
    [
        lambda partition: set_bolt(partition, USD="31.50"),
        lambda partition: set_bolt(partition, credit_check=False),
        lambda partition: partition.trade(number=2),
    ],
    ids=["higher line", "check turned off", "proceeds"],
)
def test_block_ends_without_a_deposit(remedy: Callable[[ClearingPartition], Transaction]) -> None:
    partition = open_venue()
    bust(partition)
    assert run(partition, TAKE_A_COIN) == ["ACCOUNT_OVERDRAWN"]
    remedy(partition)
    assert (overdrawn(partition), run(partition, TAKE_A_COIN)) == ({}, ["OK"])


def test_held_funds_do_not_cover_a_debt_until_the_hold_ends() -> None:
    partition = open_venue()
    partition.trade()
    run(partition, PlaceHold("payout", source="BOLT", target="CRUX", asset="USD", amount=3150, timeout_s=5))
    book_amendment(partition, TradeBusted)
    assert run(partition, PostHold("payout"), TAKE_A_COIN) == ["ACCOUNT_OVERDRAWN", "ACCOUNT_OVERDRAWN"]
    partition.tick(5)
    assert (overdrawn(partition), partition.balance("BOLT")) == ({}, (0, 0))


@pytest.mark.parametrize(
    ("rules", "line", "reject"),
    [
        (Rules.RELEASE_1_4, "0", "ACCOUNT_OVERDRAWN"),
        (LATEST_RULES, "0", "INSUFFICIENT_FUNDS"),
        (LATEST_RULES, "100", "INSUFFICIENT_FUNDS"),  # a line serves only for trading
    ],
)
def test_short_position_that_has_yet_to_be_converted_counts_as_a_debt(
    rules: int, line: str, reject: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transactor, "TRANSACTIONS_PER_STEP", 1)
    monkeypatch.setattr(transactor, "POSITIONS_PER_TRANSACTION", 1)
    partition = open_venue(rules)
    sell_contract(partition)
    set_bolt(partition, RAIN="3", USD=line)
    partition.put(TRADES, SettleContract("RAIN", 10, 0))
    assert partition.balance("BOLT", "RAIN") == (-3, 0)
    leaving = Withdrawal("BOLT", "USD", 151), Transfer("BOLT", "ACME", "USD", 151), Withdrawal("BOLT", "USD", 150)
    assert run(partition, *leaving) == [reject, reject, "OK"]


def test_settled_long_position_offsets_the_debt_for_a_short_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transactor, "TRANSACTIONS_PER_STEP", 0)
    partition = open_venue()
    sell_contract(partition)
    run(partition, DefineAsset("HAIL", 0))
    partition.put("refdata", instrument_set("HAIL", cash_settled=True))
    partition.put(TRADES, replace(TRADE, symbol="HAIL", base="HAIL", number=2, buyer="BOLT", seller="ACME", quantity=1))
    partition.put(TRADES, SettleContract("HAIL", 10, 0))
    partition.put(TRADES, SettleContract("RAIN", 10, 0))
    assert partition.balance("BOLT") == (2100, 0)  # of which it owes 30 USD for RAIN, less 10 USD for HAIL
    assert partition.submit(Withdrawal("BOLT", "USD", 101)).details.text == (
        "the available balance of BOLT is 0.01 USD too low once it has paid for its positions in settled contracts"
    )
    assert run(partition, Withdrawal("BOLT", "USD", 100)) == ["OK"]


def buy_back_and_settle(rules: int, monkeypatch: pytest.MonkeyPatch) -> tuple[ClearingPartition, TradeExecuted]:
    """BOLT sells 3 RAIN and buys them back. RAIN settles at 20 USD, but the next step converts only ACME's position."""
    monkeypatch.setattr(transactor, "TRANSACTIONS_PER_STEP", 1)
    monkeypatch.setattr(transactor, "POSITIONS_PER_TRANSACTION", 1)
    partition = open_venue(rules)
    sell_contract(partition)
    purchase = replace(TRADE, symbol="RAIN", base="RAIN", number=2, buyer="BOLT", seller="ACME")
    partition.put(TRADES, purchase)
    partition.put(TRADES, SettleContract("RAIN", 20, 0))
    return partition, purchase


@pytest.mark.parametrize(("rules", "expected"), [(Rules.RELEASE_1_4, {}), (LATEST_RULES, {"BOLT": {"USD": 2850}})])
def test_bust_after_a_settlement_overdraws_before_the_position_is_converted(
    rules: int, expected: dict[str, dict[str, int]], monkeypatch: pytest.MonkeyPatch
) -> None:
    partition, purchase = buy_back_and_settle(rules, monkeypatch)
    partition.put(TRADES, TradeBusted(*astuple(purchase)))
    assert (partition.balance("BOLT"), partition.balance("BOLT", "RAIN")) == ((3150, 0), (-3, 0))
    assert overdrawn(partition) == expected


@pytest.mark.parametrize(("rules", "expected"), [(Rules.RELEASE_1_4, {}), (LATEST_RULES, {"BOLT": {"USD": 1900}})])
def test_correction_after_a_settlement_overdraws_before_the_position_is_converted(
    rules: int, expected: dict[str, dict[str, int]], monkeypatch: pytest.MonkeyPatch
) -> None:
    partition, purchase = buy_back_and_settle(rules, monkeypatch)
    partition.put(TRADES, TradeCorrected(*astuple(replace(purchase, quantity=1))))
    assert (partition.balance("BOLT"), partition.balance("BOLT", "RAIN")) == ((2100, 0), (-2, 0))
    assert overdrawn(partition) == expected


def test_short_position_beyond_its_line_needs_a_higher_line_or_the_settlement() -> None:
    partition = open_venue()
    sell_contract(partition)
    set_bolt(partition, RAIN="1")
    text = "account 'BOLT' is overdrawn by 2 RAIN; have the credit line raised, or force the operation"
    assert partition.submit(TAKE_A_COIN).details.text == text
    partition.put(TRADES, SettleContract("RAIN", 1, 0))
    assert (overdrawn(partition), run(partition, TAKE_A_COIN)) == ({}, ["OK"])


def test_administrator_can_force_funds_out_but_only_those_that_exist() -> None:
    partition = open_venue()
    run(partition, PlaceHold("earlier", source="BOLT", target="CRUX", asset="ALFA", amount=1))
    bust(partition)
    run(partition, FreezeAccount("BOLT"), FreezeAccount("ACME"))
    forced = TAKE_A_COIN, PostHold("earlier"), Transfer("BOLT", "@fees", "ALFA", 7)
    assert run(partition, *map(Forced, forced)) == ["OK", "OK", "OK"]
    refused = Withdrawal("BOLT", "ALFA", 2), Transfer("BOLT", "ACME", "ALFA", 1)
    assert run(partition, *map(Forced, refused)) == ["INSUFFICIENT_FUNDS", "ACCOUNT_FROZEN"]


def test_spent_deposit_of_a_frozen_account_is_charged_back_once() -> None:
    partition = open_venue()
    deposit = partition.submit(Chain((Deposit("BOLT", "USD", 5000), Transfer("BOLT", "@fees", "USD", 100))))
    run(partition, Withdrawal("BOLT", "USD", 4000), FreezeAccount("BOLT"))
    chargeback = partition.submit(Forced(deposit.reversal()), "chargeback-1")
    assert amounts(chargeback) == [("@fees", -100), ("BOLT", 100), ("BOLT", -5000), ("@external", 5000)]
    assert overdrawn(partition) == {"BOLT": {"USD": 4000}}
    assert partition.submit(Forced(Reversal(deposit.id)), "chargeback-1").status is Status.DUPLICATE
    assert run(partition, Forced(deposit.reversal())) == ["ALREADY_REVERSED"]


def test_only_the_reversal_of_a_deposit_can_be_forced() -> None:
    partition = open_venue()
    gift = Transfer("ACME", "BOLT", "USD", 1)
    for operation in (gift, Chain((Deposit("BOLT", "USD", 1), gift)), TAKE_A_COIN):
        assert run(partition, Forced(partition.submit(operation).reversal())) == ["NOT_REVERSIBLE"]


def test_member_that_is_overdrawn_at_an_upgrade_is_blocked_once_it_is_published_again() -> None:
    partition = open_venue(Rules.RELEASE_1_0)
    bust(partition)
    assert run(partition, TAKE_A_COIN) == ["OK"]
    partition.set_limit(RULES, Rules.RELEASE_1_1)
    assert alerts(set_bolt(partition)) == [("OVERDRAFT", "BOLT", "USD")]
    assert run(partition, TAKE_A_COIN) == ["ACCOUNT_OVERDRAWN"]
    assert alerts(set_bolt(partition)) == []
