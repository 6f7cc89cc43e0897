"""Cash-settled contracts in the ledger (docs/venue/settlement.md)."""

import pytest
from msgspec.structs import astuple, replace

from exchange.ledger.transactor import transactor
from exchange.records.ledger.operations import (
    DefineAsset,
    Deposit,
    Operation,
    PlaceHold,
    RegisterFunction,
    Transfer,
    Withdrawal,
)
from exchange.records.ledger.trades import SettleContract, TradeBusted, TradeCorrected
from exchange.records.ledger.transactions import Status
from exchange.records.trading.credit import PositionConverted
from exchange.records.trading.rules import RULES, Rules
from tests.exchange.ledger.functions.modules import OK, build_module, call
from tests.kit.clearing_partition import TRADE, TRADES, ClearingPartition, alerts, amounts, funded
from tests.kit.records import instrument_set


@pytest.fixture
def partition() -> ClearingPartition:
    """ALFA is a contract, of which ACME has bought 3 from BOLT at 10.50 USD. Each began with 100 USD."""
    partition = funded(ACME=10_000, BOLT=10_000)
    for record in (DefineAsset("ALFA", 0), instrument_set("ALFA", cash_settled=True)):
        partition.put("refdata", record)
    partition.set_limit("remembered_trades", 10)
    partition.trade()
    return partition


def totals(partition: ClearingPartition, asset: str) -> list[int]:
    return [partition.balance(account, asset)[0] for account in ("ACME", "BOLT", "@settlement", "@rounding")]


@pytest.mark.parametrize(
    "operation",
    [
        Deposit("ACME", "ALFA", 1),
        Withdrawal("ACME", "ALFA", 1),
        Transfer("ACME", "BOLT", "ALFA", 1),
        PlaceHold("h", source="ACME", target="BOLT", asset="ALFA", amount=1),
    ],
)
def test_only_trades_move_a_contract(partition: ClearingPartition, operation: Operation) -> None:
    assert partition.submit(operation).status is Status.CONTRACT_ASSET


@pytest.mark.parametrize(
    ("price", "decimals", "cash"),
    [(12, 0, [10_450, 9_550, 0, 0]), (0, 0, [6_850, 13_150, 0, 0]), (1, 3, [6_850, 13_149, 0, 1])],
)
def test_positions_become_cash(partition: ClearingPartition, price: int, decimals: int, cash: list[int]) -> None:
    _, conversion = partition.put(TRADES, SettleContract("ALFA", price, decimals))
    assert (totals(partition, "ALFA"), totals(partition, "USD")) == ([0, 0, 0, 0], cash)
    assert partition.submit(conversion.reversal()).status is Status.NOT_REVERSIBLE
    assert partition.transactor.ledger.state.accounts["ACME"].net_deposits == {"USD": 10_000}


@pytest.mark.parametrize(
    ("rules", "reported"),
    [(Rules.RELEASE_1_0, []), (Rules.RELEASE_1_1, [("ACME", "3", "36.00"), ("BOLT", "-3", "-36.00")])],
)
def test_positions_from_before_an_upgrade_are_reported_after_it(rules: Rules, reported: list[tuple[str, ...]]) -> None:
    partition = funded(Rules.RELEASE_1_0, ACME=10_000, BOLT=10_000)
    for record in (DefineAsset("ALFA", 0), instrument_set("ALFA", cash_settled=True)):
        partition.put("refdata", record)
    partition.trade()
    partition.set_limit(RULES, rules)
    _, conversion = partition.put(TRADES, SettleContract("ALFA", 12, 0))
    converted = [it for it in conversion.details.effects if isinstance(it, PositionConverted)]
    assert [(it.account, it.position, it.payment) for it in converted] == reported


def test_second_settlement_changes_nothing(partition: ClearingPartition) -> None:
    partition.put(TRADES, SettleContract("ALFA", 12, 0))
    (repeat,) = partition.put(TRADES, SettleContract("ALFA", 99, 0))
    assert (repeat.status, partition.tick(), totals(partition, "USD")) == (
        Status.UNKNOWN_ASSET,
        [],
        [10_450, 9_550, 0, 0],
    )


def test_short_position_that_cannot_pay_raises_an_alert(partition: ClearingPartition) -> None:
    _, conversion = partition.put(TRADES, SettleContract("ALFA", 50, 0))
    assert (alerts(conversion), partition.balance("BOLT")) == ([("OVERDRAFT", "BOLT", "USD")], (-1_850, 0))


@pytest.mark.parametrize(
    ("schema", "quantity", "cash"),
    [(TradeBusted, 3, [10_000, 10_000, 0, 0]), (TradeCorrected, 1, [10_150, 9_850, 0, 0])],
)
def test_later_amendment_ends_as_if_it_had_come_first(
    partition: ClearingPartition, schema: type[TradeBusted | TradeCorrected], quantity: int, cash: list[int]
) -> None:
    partition.put(TRADES, SettleContract("ALFA", 12, 0))
    partition.restart()
    amendment, _ = partition.put(TRADES, schema(*astuple(replace(TRADE, quantity=quantity))))
    assert (totals(partition, "ALFA"), totals(partition, "USD"), alerts(amendment)) == ([0, 0, 0, 0], cash, [])


def test_many_positions_are_converted_once_across_restarts(partition: ClearingPartition) -> None:
    for number in range(4_200):
        partition.trade(buyer=f"P{number}", quantity=1)
    steps = [partition.put(TRADES, SettleContract("ALFA", 12, 0))[1:]]
    while steps[-1]:
        partition.restart()
        assert partition.trade(symbol="BETA", base="BETA", buyer="X", seller="Y").status is Status.OK
        steps.append(partition.tick())
    assert [len(step) for step in steps] == [32, 32, 2, 0]
    payments = [amount for step in steps for each in step for name, amount in amounts(each) if name == "P4199"]
    assert (payments, totals(partition, "USD")) == ([-1, 1_200], [10_450, 9_550 - 4_200 * 150, 0, 0])


def test_position_in_fractions_of_a_contract_is_closed_against_the_settlement_account() -> None:
    partition = funded(ACME=10_000, BOLT=10_000)
    partition.put("refdata", DefineAsset("ALFA", 1))
    partition.put("refdata", instrument_set("ALFA", cash_settled=True))
    partition.trade(quantity=2, quantity_decimals=1)
    _, converted = partition.put(TRADES, SettleContract("ALFA", 1100, 2))
    expected = [("ACME", -2), ("ACME", 220), ("BOLT", 2), ("BOLT", -220), ("@settlement", 0), ("@settlement", 0)]
    assert amounts(converted) == expected


def test_one_record_converts_a_bounded_number_of_positions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transactor, "POSITIONS_PER_TRANSACTION", 1)
    monkeypatch.setattr(transactor, "TRANSACTIONS_PER_STEP", 2)
    partition = funded()
    partition.put("refdata", DefineAsset("ALFA", 0))
    partition.put("refdata", instrument_set("ALFA", cash_settled=True))
    partition.trade()
    partition.trade(buyer="CRUX")
    steps = partition.put(TRADES, SettleContract("ALFA", 1100, 2))[1:], partition.tick(), partition.tick()
    assert [[each.entries[0].account for each in step] for step in steps] == [["ACME", "BOLT"], ["CRUX"], []]


def test_trade_after_the_settlement_is_converted_too_and_alerts_only_for_cash(partition: ClearingPartition) -> None:
    partition.put(TRADES, SettleContract("ALFA", 12, 0))
    trade, _ = partition.put(TRADES, replace(TRADE, quantity=10))
    assert alerts(trade) == [("OVERDRAFT", "ACME", "USD")]
    assert (totals(partition, "ALFA"), totals(partition, "USD")) == ([0, 0, 0, 0], [11_950, 8_050, 0, 0])


def test_fee_function_cannot_move_a_contract(partition: ClearingPartition) -> None:
    fee = build_module(call("debit", 0, 1, 1) + call("credit", 2, 1, 1) + OK, parameters=3)
    assert partition.submit(RegisterFunction("trade_fee", fee)).status is Status.OK
    assert partition.trade().details.alerts[0].text.startswith("CONTRACT_ASSET")
    assert [partition.balance(account, "ALFA")[0] for account in ("ACME", "BOLT")] == [6, -6]
