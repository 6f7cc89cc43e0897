"""A bust reverses what its trade booked, and a correction then books the new terms."""

from msgspec.structs import astuple, replace

from exchange.records.ledger.operations import RemoveFunction
from exchange.records.ledger.trades import TradeBusted, TradeCorrected
from exchange.records.ledger.transactions import Status
from tests.exchange.ledger.functions.modules import load_example
from tests.kit.clearing_partition import TRADE, alerts, amounts, book_amendment, funded, with_function


def test_bust_reverses_the_original_fees_after_the_fee_function_is_removed() -> None:
    partition = with_function(load_example("tiered_fee"), "trade_fee", 10_000)
    partition.set_limit("remembered_trades", 10)
    partition.trade()
    partition.submit(RemoveFunction("trade_fee"))
    bust = book_amendment(partition, TradeBusted)
    assert amounts(bust) == [
        ("ACME", -3), ("BOLT", 3), ("ACME", 3150), ("BOLT", -3150), ("ACME", 3), ("BOLT", 6), ("@fees", -9),
    ]  # fmt: skip
    assert (bust.trade_id, bust.is_fee(3), bust.is_fee(4)) == ("sym-1-7-T1", False, True)
    assert partition.submit(bust.reversal()).status is Status.NOT_REVERSIBLE
    assert book_amendment(partition, TradeBusted).status is Status.UNKNOWN_TRANSACTION


def test_each_amendment_reverses_the_previous_one() -> None:
    partition = with_function(load_example("tiered_fee"), "trade_fee", 10_000)
    partition.set_limit("remembered_trades", 10)
    partition.trade()
    correction = book_amendment(
        partition, TradeCorrected, price=1000, quantity=2, quote="EUR"
    )  # the trade's assets apply
    assert amounts(correction) == [
        ("ACME", -3), ("BOLT", 3), ("ACME", 3150), ("BOLT", -3150),
        ("ACME", 2), ("BOLT", -2), ("ACME", -2000), ("BOLT", 2000),
        ("ACME", 3), ("BOLT", 6), ("@fees", -9), ("ACME", -2), ("BOLT", -4), ("@fees", 6),
    ]  # fmt: skip
    assert (correction.is_fee(7), correction.is_fee(8)) == (False, True)
    book_amendment(partition, TradeCorrected, price=1000, quantity=1)
    assert (partition.balance("ACME"), partition.balance("@fees")) == ((8_999, 0), (3, 0))
    book_amendment(partition, TradeBusted)
    assert (partition.balance("ACME"), partition.balance("@fees")) == ((10_000, 0), (0, 0))


def test_bust_may_overdraw_an_account() -> None:
    partition = funded(ACME=3150)
    partition.set_limit("remembered_trades", 10)
    partition.trade()
    partition.trade(cause=8, buyer="BOLT", seller="CRUX")
    assert alerts(book_amendment(partition, TradeBusted)) == [("OVERDRAFT", "BOLT", "USD")]
    assert (partition.balance("ACME"), partition.balance("BOLT")) == ((3150, 0), (-3150, 0))


def test_bust_of_a_forgotten_trade_raises_an_alert() -> None:
    partition = funded()
    partition.set_limit("remembered_trades", 520)
    for cause in range(521):
        partition.trade(cause=cause)
    forgotten = book_amendment(partition, TradeBusted, cause=0)
    assert (forgotten.status, alerts(forgotten)) == (Status.UNKNOWN_TRANSACTION, [("NOT_BOOKED", "", "")])
    assert book_amendment(partition, TradeBusted, cause=1).status is Status.OK


def test_each_partition_has_its_own_window_and_a_trade_is_busted_once() -> None:
    partition = funded()
    partition.set_limit("remembered_trades", 5)

    def bust(name: str, cause: int) -> str:
        return partition.put(f"trades/{name}", TradeBusted(*astuple(replace(TRADE, cause=cause))))[0].status.name

    assert bust("sym-2", 7) == "UNKNOWN_TRANSACTION"
    partition.put("trades/sym-2", TRADE)
    for cause in (7, 8, 9, 10):
        partition.trade(cause=cause)
    assert bust("sym-2", 7) == "OK"
    partition.set_limit("remembered_trades", 2)
    assert [bust("sym-1", cause) for cause in (8, 9, 10, 9)] == [
        "UNKNOWN_TRANSACTION",
        "OK",
        "OK",
        "UNKNOWN_TRANSACTION",
    ]
    assert bust("sym-2", 7) == "UNKNOWN_TRANSACTION"
