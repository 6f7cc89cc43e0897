"""The clearing partitioner forwards each trade with its exact price and quantity, and loses none silently."""

import pytest
from msgspec.structs import replace

from exchange.partitioners.clearing_partitioner import ClearingPartitioner
from exchange.records.codec import Payload, encode
from exchange.records.ledger.trades import (
    InstrumentListed,
    MarketRecord,
    SettleContract,
    TradeBusted,
    TradeCorrected,
    TradeExecuted,
    TradeNotCleared,
    decode_market_record,
)
from exchange.records.positions import Outputs
from exchange.records.trading.credit import BudgetRequested
from exchange.records.trading.order_entry import Side
from exchange.records.trading.reference_data import InstrumentDelisted
from exchange.records.trading.trade_tape import BudgetReported
from tests.kit.records import amend_trade, instrument_set, participant_set
from tests.kit.symbol_partition import BUY, SELL, SymbolPartition, time_of

PAIR = instrument_set("BTC/EUR", (5, 2, 25, 4), 10**18, base="BTC", quote="EUR")


def decode(outputs: Outputs) -> list[MarketRecord]:
    assert all(destination == ("clearing", "trades/sym-1") for destination, _ in outputs)
    return [decode_market_record(payload) for _, payload in outputs]


def apply(partitioner: ClearingPartitioner, stream: str, *records: Payload) -> list[MarketRecord]:
    return decode([output for record in records for output in partitioner.apply(77, stream, 0, 0, 0, encode(record))])


def cross(maker_side: int, taker_side: int, lots: int = 3) -> list[Payload]:
    """Return the tape of one trade at 201 ticks, with ACME as the maker."""
    market = SymbolPartition()
    market.put("refdata", PAIR)
    return [
        *market.order("ACME-1", "A", maker_side, lots, 201, symbol="BTC/EUR"),
        *market.order("BOLT-1", "B", taker_side, lots, 201, symbol="BTC/EUR"),
    ]


def test_first_listing_of_an_instrument_sets_its_assets() -> None:
    plain, repeated = (instrument_set(symbol, (1, 2, 1, 0), 9) for symbol in ("ALFA", "BTC/EUR"))
    assert apply(ClearingPartitioner("sym-1"), "refdata", PAIR, plain, repeated, participant_set("ACME")) == [
        InstrumentListed("BTC/EUR", "BTC", "EUR", 4),
        InstrumentListed("ALFA", "ALFA", "USD", 0),
    ]


@pytest.mark.parametrize(
    ("sides", "lots", "quantity", "parties"),
    [
        ((BUY, SELL), 3, 75, ("ACME", "BOLT", True)),
        ((SELL, BUY), 3, 75, ("BOLT", "ACME", False)),
        ((int(Side.SELL_SHORT), BUY), 10**18, "25000000000000000000", ("BOLT", "ACME", False)),
    ],
)
def test_trade_is_forwarded_exactly(
    sides: tuple[int, int], lots: int, quantity: int | str, parties: tuple[str, str, bool]
) -> None:
    partitioner = ClearingPartitioner("sym-1")
    apply(partitioner, "refdata", PAIR)
    buyer, seller, buyer_is_maker = parties
    assert apply(partitioner, "tape", *cross(*sides, lots)) == [
        TradeExecuted(
            cause=7,
            number=1,
            transact_time=time_of(7),
            symbol="BTC/EUR",
            base="BTC",
            quote="EUR",
            price=1005,
            price_decimals=2,
            quantity=quantity,
            quantity_decimals=4,
            buyer=buyer,
            seller=seller,
            buyer_is_maker=buyer_is_maker,
        )
    ]


def test_fees_go_to_the_buyer_and_the_seller_of_a_trade_and_of_its_amendments() -> None:
    market, partitioner = SymbolPartition(), ClearingPartitioner("sym-1")
    tape = market.put("refdata", instrument_set("ALFA", maker_fee="-0.02", taker_fee="0.1"))
    tape += market.order("ACME-1", "A", SELL, 100, 4225) + market.order("BOLT-1", "B", BUY, 100, 4225)
    for quantity in ("50", "0"):
        tape += market.put("operator", amend_trade(7, quantity=quantity))
    _, *forwarded = apply(partitioner, "tape", *tape)
    assert [(type(each), each.buyer_fee, each.seller_fee, each.fee_decimals) for each in forwarded] == [
        (TradeExecuted, 422, -84, 2),
        (TradeCorrected, 211, -42, 2),
        (TradeBusted, 211, -42, 2),
    ]


def test_settlements_and_budget_reports_are_forwarded() -> None:
    request = BudgetRequested("ACME", "USD", 5, None)
    tape = SymbolPartition().put("refdata", InstrumentDelisted("ALFA", settlement_price="0.125"))
    forwarded = apply(ClearingPartitioner("sym-1"), "tape", BudgetReported(5, 0, 0, request), *tape)
    assert forwarded == [request, SettleContract("ALFA", 125, 3)]


def test_quarantined_malformed_and_unlisted_trades_are_reported() -> None:
    partitioner, trade = ClearingPartitioner("sym-1"), cross(BUY, SELL)[-1]
    assert decode(partitioner.reject_quarantined(5, "tape", 0, 0, 0, encode(trade))) == [TradeNotCleared(5)]
    assert decode(partitioner.apply(6, "tape", 0, 0, 0, encode(trade)[:-1])) == [TradeNotCleared(6)]
    assert apply(partitioner, "tape", trade) == [TradeNotCleared(77)]
    apply(partitioner, "refdata", PAIR)
    assert apply(partitioner, "tape", replace(trade, units=(5, 19, 25, 4))) == [TradeNotCleared(77)]
