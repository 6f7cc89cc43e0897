"""However fills are split, no participant gains from rounding, or loses a whole minor unit."""

from collections import Counter
from fractions import Fraction
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import astuple, replace

from exchange.records.ledger.operations import DefineAsset, Transfer, Withdrawal
from exchange.records.ledger.trades import TradeBusted, TradeCorrected, TradeExecuted
from exchange.records.ledger.transactions import Status
from exchange.records.trading.entities import Token
from ordinal.api.ledger.presenter import Presenter
from tests.exchange.ledger.functions.modules import load_example
from tests.kit.clearing_partition import TRADE, ClearingPartition, amounts, book_amendment, funded, with_function

DUST: dict[str, Any] = {"base": "BTC", "price": 90_000_00, "quantity": 5, "quantity_decimals": 8}
"""0.00000005 BTC at 90,000.00, which is 0.45 cents."""


def totals(partition: ClearingPartition, *accounts: str, asset: str = "USD") -> list[int]:
    return [partition.balance(account, asset)[0] for account in accounts]


def test_many_tiny_buys_cost_their_sum() -> None:
    partition = funded()
    for _ in range(2000):
        partition.trade(**DUST)
    assert totals(partition, "ACME", "BOLT", "@rounding") == [-900, 900, 0]
    assert totals(partition, "ACME", "BOLT", "@rounding", asset="BTC") == [10_000, -10_000, 0]
    assert partition.transactor.ledger.state.remainders == {}


def test_rounding_account_keeps_the_difference() -> None:
    partition = funded(ACME=2, BOLT=0)
    cash = [amounts(partition.trade(**DUST))[2:] for _ in range(3)]
    assert cash == [
        [("ACME", -1), ("BOLT", 0), ("@rounding", 1)], [("ACME", 0), ("BOLT", 0)], [("ACME", -1), ("BOLT", 1)],
    ]  # fmt: skip
    assert not partition.transactions[-3].is_fee(4)
    for operation in (Withdrawal("@rounding", "USD", 1), Transfer("@rounding", "BOLT", "USD", 1)):
        assert partition.submit(operation).status is Status.RESERVED


def test_api_shows_the_remainders_exactly() -> None:
    partition = funded()
    trade = partition.trade(**DUST)
    presenter = Presenter(partition.transactor.ledger.state.assets, {}, Token(name="admin", role="administrator"))
    assert presenter.present_transaction(trade).effects[-2:] == [
        {"type": "remainder", "account": account, "asset": "USD", "amount": amount}
        for account, amount in (("ACME", "0.0055"), ("BOLT", "0.0045"))
    ]


def test_quantity_finer_than_its_asset_is_carried_too() -> None:
    partition = funded()
    partition.submit(DefineAsset("ALFA", 0))
    for expected in ([2, -3, 1], [5, -5, 0]):
        partition.trade(quantity=25, quantity_decimals=1)
        assert totals(partition, "ACME", "BOLT", "@rounding", asset="ALFA") == expected


def test_bust_of_the_fill_that_paid_does_not_make_the_others_free() -> None:
    partition = funded()
    partition.set_limit("remembered_trades", 10)
    for cause in (1, 2):
        partition.trade(cause=cause, **DUST)
    book_amendment(partition, TradeBusted, cause=1, **DUST)
    assert totals(partition, "ACME", "BOLT", "@rounding") == [-1, 0, 1]
    book_amendment(partition, TradeBusted, cause=2, **DUST)
    assert totals(partition, "ACME", "BOLT", "@rounding") == [0, 0, 0]


@pytest.mark.parametrize(("price", "decimals", "fees"), [(100, 2, [-100, -200]), (4, 3, [-1, -2])])
def test_small_fills_do_not_avoid_the_example_fee(price: int, decimals: int, fees: list[int]) -> None:
    partition = with_function(load_example("tiered_fee"), "trade_fee", 10_000)
    charged: Counter[str] = Counter()
    for _ in range(1000):
        trade = partition.trade(price=price, price_decimals=decimals, quantity=1)
        for index, entry in enumerate(trade.entries):
            charged[entry.account] += entry.amount * trade.is_fee(index)
    assert [charged["ACME"], charged["BOLT"]] == fees


PARTITIONS = ("sym-1", "sym-2")
PARTICIPANTS = st.sampled_from(("ACME", "BOLT", "CRUX"))
TERMS = st.fixed_dictionaries(
    {
        "price": st.integers(1, 30),
        "price_decimals": st.sampled_from((2, 3, 3, 18)),
        "quantity": st.integers(1, 15),
        "quantity_decimals": st.sampled_from((0, 1, 1, 18)),
    }
)
FILLS = st.tuples(
    st.booleans(),
    st.sampled_from(PARTITIONS),  # an instrument can move at any time
    st.fixed_dictionaries({"symbol": st.sampled_from("XY"), "buyer": PARTICIPANTS, "seller": PARTICIPANTS}),
    TERMS,
    st.integers(1, 12),
)
AMENDMENTS = st.tuples(st.integers(0, 500), st.none() | TERMS)


class Market:
    """Books fills and amendments, and keeps each participant's gain by asset, in minor units."""

    def __init__(self) -> None:
        self.partition = partition = funded()
        partition.submit(DefineAsset("ALFA", 0))
        partition.set_limit("remembered_trades", 1000)
        self.standing: list[tuple[str, TradeExecuted]] = []
        self.gains: dict[tuple[str, str], Fraction] = {}

    def fill(self, is_auction: bool, partition: str, parties: Any, terms: Any, count: int) -> None:
        for _ in range(count):
            trade = replace(TRADE, cause=len(self.partition.records), is_auction=is_auction, **parties, **terms)
            self.standing.append((f"trades/{partition}", trade))
            self._book(f"trades/{partition}", trade, (trade, 1))

    def amend(self, index: int, terms: Any) -> None:
        stream, old = self.standing.pop(index % len(self.standing))
        if terms is None:
            self._book(stream, TradeBusted(*astuple(old)), (old, -1))
        else:
            new = replace(old, **terms)
            self.standing.append((stream, new))
            self._book(stream, TradeCorrected(*astuple(new)), (old, -1), (new, 1))

    def _book(self, stream: str, record: TradeExecuted, *changes: tuple[TradeExecuted, int]) -> None:
        (transaction,) = self.partition.put(stream, record)
        gains = [(it.account, it.asset, Fraction(it.amount)) for it in transaction.entries if it.account != "@rounding"]
        for trade, sign in changes:
            quantity = Fraction(sign * trade.quantity, 10**trade.quantity_decimals)
            cents = 100 * quantity * Fraction(trade.price, 10**trade.price_decimals)
            gains += [(trade.buyer, "ALFA", -quantity), (trade.seller, "ALFA", quantity)]
            gains += [(trade.buyer, "USD", cents), (trade.seller, "USD", -cents)]
        for account, asset, gain in gains:
            self.gains[account, asset] = self.gains.get((account, asset), 0) + gain
        assert all(-1 < gain <= 0 for gain in self.gains.values())


@pytest.mark.long
@given(st.lists(FILLS | FILLS | AMENDMENTS | st.none(), max_size=40))
def test_balance_is_the_exact_one_rounded_down(steps: list[Any]) -> None:
    market = Market()
    for step in steps:
        if step is None:
            market.partition.restart()
        elif len(step) > 2:
            market.fill(*step)
        elif market.standing:
            market.amend(*step)
