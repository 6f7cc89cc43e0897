"""Busts and corrections in the matcher, and its window of trades."""

from typing import Any

import pytest

from exchange.decoding import trade_window
from exchange.partitioners.user_partitioner import split_amendment
from exchange.records.trading.order_entry import OrderOptions, OrderType
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reference_data import InstrumentDelisted, LimitSet
from exchange.records.trading.trade_tape import CommandRejected, OrderAccepted, OrderTriggered, Trade
from tests.kit.records import (
    UNITS,
    amend_trade,
    instrument_set,
    new_order,
    participant_set,
    phase_set,
)
from tests.kit.symbol_partition import BUY, IOC, MARKET, SELL, SymbolPartition


class Partition(SymbolPartition):
    """Restarts before each amendment, so that every test also covers snapshots."""

    def __init__(self, window: int = 10, remembered_orders: int | None = None) -> None:
        super().__init__(remembered_orders=remembered_orders)
        self.put("refdata", LimitSet("remembered_trades", window))

    def sell(self, quantity: int, price: int = 100, symbol: str = "ALFA") -> Trade:
        return self.order("BOLT-1", f"S{self.next_position}", SELL, quantity, price, symbol=symbol)[1]

    def trade(self, price: int = 100, symbol: str = "ALFA") -> Trade:
        self.order("ACME-1", f"B{self.next_position}", BUY, 10, price, symbol=symbol)
        return self.sell(10, price, symbol)

    def cross_market_orders(self) -> list[int]:
        """Halt ALFA and reopen it with two market orders, which trade at the reference price. Return the prices."""
        self.halt()
        self.put("operator", phase_set(TradingPhase.REOPENING_AUCTION))
        for session, side in (("ACME-1", BUY), ("BOLT-1", SELL)):
            self.order(session, f"M{self.next_position}", side, 1, None, order_type=MARKET)
        tape = self.put("operator", phase_set(TradingPhase.CONTINUOUS))
        return [record.price for record in tape if isinstance(record, Trade)]

    def set_band(self, basis_points: int) -> None:
        self.put("refdata", instrument_set("ALFA", UNITS, 1_000, price_band_bps=basis_points))

    def accepts(self, price: int) -> bool:
        """Return whether a buy order at this price is accepted."""
        (report, *_) = self.order("ACME-1", f"I{self.next_position}", BUY, 1, price, time_in_force=IOC)
        return isinstance(report, OrderAccepted)

    def sell_stop(self, stop_price: int) -> Any:
        options = OrderOptions(stop_price=stop_price)
        return self.put(
            "orders/CRUX/CRUX-1",
            new_order(f"T{self.next_position}", SELL, quantity=1, order_type=OrderType.STOP, options=options),
        )[0]

    def amend(self, trade: Trade, price: str | None = None, quantity: str | None = None, number: int = 1) -> Any:
        self.restart()
        (record,) = self.put(
            "operator", amend_trade(trade.cause, trade_number=number, price=price, quantity=quantity, why="error")
        )
        self.restart()
        return record

    def bust(self, trade: Trade, number: int = 1) -> Any:
        return self.amend(trade, quantity="0", number=number)


def maker_state(amended: Any) -> tuple[str, int, int, int, int]:
    """Return OrdStatus, OrderQty, CumQty, LeavesQty and the notional."""
    half = amended.maker
    return amended.maker_status.name, half.attributes.quantity, half.cum_qty, half.leaves_qty, half.notional


def reject(record: CommandRejected) -> str:
    return f"{record.reject_reason.name}: {record.detail}"


def test_live_order_loses_quantity_and_keeps_its_priority() -> None:
    partition = Partition()
    partition.order("ACME-1", "A", BUY, 10, 100)
    partition.order("CRUX-1", "C", BUY, 10, 100)
    first, second = partition.sell(3), partition.sell(2)
    assert maker_state(partition.amend(first, "0.90", "1")) == ("PARTLY_FILLED", 8, 3, 5, 290)
    assert maker_state(partition.bust(second)) == ("PARTLY_FILLED", 6, 1, 5, 90)
    assert maker_state(partition.bust(first)) == ("NEW", 5, 0, 5, 0)
    assert partition.book() == ([("A", 100, 5), ("C", 100, 10)], [])
    last = partition.sell(5).maker
    assert (last.cl_ord_id, last.cum_qty, last.leaves_qty, last.notional) == ("A", 5, 0, 500)


def test_status_of_a_terminal_order_follows_its_amendments() -> None:
    partition = Partition()
    partition.order("ACME-1", "A", BUY, 10, 100)
    trade = partition.sell(4)
    partition.cancel("ACME-1", "X", "A", BUY)
    amended = partition.amend(trade, "1.01")
    assert (amended.maker.cl_ord_id, amended.taker_status.name) == ("A", "FILLED")
    partition.amend(trade, quantity="3")
    for session, cl_ord_id, side in (("ACME-1", "X", BUY), ("BOLT-1", trade.taker.cl_ord_id, SELL)):
        status = partition.status(session, cl_ord_id, side)
        assert (status.cl_ord_id, status.ord_status.name) == (cl_ord_id, "CANCELED")
        assert (status.cum_qty, status.leaves_qty, status.notional) == (3, 0, 303)


def test_forgotten_order_keeps_the_totals_of_all_its_fills_and_amendments() -> None:
    partition = Partition(window=4, remembered_orders=1)
    partition.order("ACME-1", "A", BUY, 10, 100)
    first, second, third = partition.sell(1), partition.sell(2), partition.sell(7)
    for number in range(3):
        partition.cancel("ACME-1", f"X{number}", "NONE", BUY)
    assert partition.status("ACME-1", "A", BUY).reject_reason.name == "UNKNOWN_ORDER"
    assert maker_state(partition.amend(second, "2")) == ("FILLED", 10, 10, 0, 1200)
    assert maker_state(partition.bust(first)) == ("CANCELED", 10, 9, 0, 1100)
    partition.trade()
    partition.trade()
    partition.bust(partition.trade())  # the first two trades have left the window, but their amendments still count
    assert maker_state(partition.bust(third)) == ("CANCELED", 10, 2, 0, 400)


def test_self_trade_is_amended_on_both_sides() -> None:
    partition = Partition()
    partition.order("BOLT-2", "B", BUY, 10, 100)
    amended = partition.bust(partition.sell(4))
    assert maker_state(amended) == ("NEW", 6, 0, 6, 0)
    assert (amended.taker_status.name, amended.taker.cum_qty) == ("CANCELED", 0)


def test_auction_trade_is_busted_buyer_first() -> None:
    partition = Partition()
    partition.put("operator", phase_set(TradingPhase.OPENING_AUCTION))
    partition.order("BOLT-1", "S", SELL, 4, 100)
    partition.order("ACME-1", "B", BUY, 10, 100)
    trade = partition.put("operator", phase_set(TradingPhase.CONTINUOUS))[0]
    reports = split_amendment(partition.bust(trade))
    assert [(it.cl_ord_id, it.ref_ordinal, it.liquidity.name, it.ord_status.name) for it in reports] == [
        ("B", 0, "AUCTION", "NEW"),
        ("S", 1, "AUCTION", "CANCELED"),
    ]


def test_correction_uses_the_units_of_the_trade_after_a_change_and_a_delisting() -> None:
    partition = Partition()
    trade = partition.trade()
    partition.put("refdata", instrument_set("ALFA", (5, 1, 100, 0), 1_000))
    partition.put("refdata", InstrumentDelisted("ALFA"))
    amended = partition.amend(trade, "1.030", "7")
    assert (amended.units, amended.price, amended.quantity) == ((1, 2, 1, 0), 103, 7)


@pytest.mark.parametrize(
    ("price", "quantity", "expected"),
    [
        ("1.005", None, "PRICE_OFF_TICK: price 1.005 is not a multiple of the trade's tick size"),
        ("0", None, "PRICE_MALFORMED: price 0 is not allowed"),
        ("9" * 20, None, "PRICE_MALFORMED: price 99999999999999999999 is not allowed"),
        ("1", "0", "PRICE_MALFORMED: price 1 is not allowed"),
        (None, "1.5", "QUANTITY_OFF_LOT: quantity 1.5 is not a multiple of the trade's lot size"),
        (None, "11", "QUANTITY_TOO_LARGE: quantity 11 exceeds the trade's; a correction can only lower it"),
        ("1.00", "10", "NOTHING_TO_DO: sym-1-7-T1 has this price and quantity already"),
    ],
)
def test_invalid_correction_is_rejected(price: str | None, quantity: str | None, expected: str) -> None:
    partition = Partition()
    assert reject(partition.amend(partition.trade(), price, quantity)) == expected


def test_unknown_old_and_busted_trades_have_their_own_errors() -> None:
    partition = Partition(window=1)
    early, trade = partition.trade(), partition.trade()
    assert reject(partition.bust(early)) == "TRADE_TOO_OLD: sym-1-7-T1 precedes the window of remembered_trades"
    assert reject(partition.bust(trade, number=2)) == "UNKNOWN_TRADE: no trade has the ID sym-1-9-T2"
    assert partition.bust(trade).quantity == 0
    assert reject(partition.amend(trade, "2")) == "TRADE_BUSTED: sym-1-9-T1 is busted already"


def test_window_is_exact_across_pages_and_changes_of_its_limit() -> None:
    partition = Partition(window=600)
    trades = [partition.trade() for _ in range(1_600)]
    assert [part.name for part in partition.matcher.snapshot() if "trades" in part.name] == ["trades/1", "trades/2"]
    assert partition.bust(trades[999]).reject_reason.name == "TRADE_TOO_OLD"
    assert partition.bust(trades[1_000]).trade_cause == trades[1_000].cause
    for limit in (64, 1_000):
        partition.put("refdata", LimitSet("remembered_trades", limit))
    assert partition.bust(trades[1_535]).reject_reason.name == "TRADE_TOO_OLD"
    assert partition.bust(trades[1_536]).trade_cause == trades[1_536].cause


def test_auction_reference_is_the_last_trade_that_stands() -> None:
    partition = Partition()
    partition.trade(100)
    partition.bust(partition.trade(10))
    assert partition.cross_market_orders() == [100]


def test_auction_reference_follows_repeated_corrections_of_the_last_trade_only() -> None:
    partition = Partition()
    first, second, third = partition.trade(100), partition.trade(10), partition.trade(20)
    partition.amend(second, "0.98")
    partition.amend(second, "0.99", "3")
    partition.bust(third)
    partition.amend(first, "5")
    assert partition.cross_market_orders() == [99]


def test_bust_of_the_only_trade_leaves_no_reference_and_no_band() -> None:
    partition = Partition()
    partition.set_band(500)
    partition.bust(partition.trade(10))
    assert partition.accepts(1_000)
    assert partition.cross_market_orders() == []


def test_last_price_returns_to_a_trade_that_has_left_the_window_as_it_was_amended() -> None:
    partition = Partition(window=10)
    corrected, busted = partition.trade(100), partition.trade(50)
    partition.amend(corrected, "1.01")
    partition.bust(busted)
    for _ in range(1_100):
        partition.trade(7, "BETA")
    partition.bust(partition.trade(10))
    assert partition.cross_market_orders() == [101]


def test_band_follows_the_trades_that_stand_since_the_last_halt() -> None:
    partition = Partition()
    partition.set_band(500)
    first = partition.trade(100)
    partition.bust(partition.trade(95))
    assert [partition.accepts(price) for price in (94, 95, 105, 106)] == [False, True, True, False]
    partition.amend(first, "2")
    assert [partition.accepts(price) for price in (189, 190, 210, 211)] == [False, True, True, False]
    partition.halt()
    partition.resume()
    partition.bust(partition.trade(170))
    assert [partition.accepts(price) for price in (1, 240, 241)] == [True, True, False]


def test_bust_triggers_no_stop_but_new_stops_are_checked_against_the_restored_price() -> None:
    partition = Partition()
    partition.trade(100)
    outlier = partition.trade(200)
    assert isinstance(partition.sell_stop(150), OrderAccepted)
    partition.bust(outlier)
    assert partition.tick() == []
    assert partition.sell_stop(150).reject_reason.name == "STOP_PRICE_REACHED"
    partition.order("ACME-1", "B", BUY, 1, 100)
    assert isinstance(partition.order("BOLT-1", "S", SELL, 1, 100)[2], OrderTriggered)


def test_market_order_is_valued_at_the_last_trade_that_stands() -> None:
    partition = Partition()
    partition.trade(100)
    partition.bust(partition.trade(10))
    partition.put("refdata", participant_set("ACME", max_notional="5"))
    (reject,) = partition.order("ACME-1", "M", BUY, 6, None, order_type=MARKET)
    assert reject.reject_reason.name == "NOTIONAL_TOO_LARGE"


def test_each_forgotten_order_keeps_its_own_status() -> None:
    partition = Partition(remembered_orders=1)
    partition.order("ACME-1", "A", BUY, 4, 100)
    partition.order("ACME-1", "B", BUY, 6, 100)
    trade = partition.sell(10)
    for session in ("ACME-1", "BOLT-1"):
        for number in range(3):
            partition.cancel(session, f"X{number}", "NONE", BUY)
    partition.bust(trade)
    partition.amend(trade, "2", number=2)
    amended = partition.amend(trade, "3", number=2)
    assert (amended.maker_status.name, amended.taker_status.name) == ("FILLED", "CANCELED")


def test_corrected_quantity_is_converted_to_lots() -> None:
    partition = Partition()
    partition.put("refdata", instrument_set("GAMMA", (1, 2, 5, 2)))
    assert partition.amend(partition.trade(symbol="GAMMA"), quantity="0.35").quantity == 7


def test_band_returns_to_the_trade_that_ended_a_halt() -> None:
    partition = Partition()
    partition.set_band(500)
    partition.put("operator", phase_set(TradingPhase.OPENING_AUCTION))
    partition.order("ACME-1", "A", BUY, 1, 100)
    partition.order("BOLT-1", "B", SELL, 1, 100)
    partition.halt()
    partition.resume()
    partition.bust(partition.trade(105))
    assert (partition.accepts(105), partition.accepts(106)) == (True, False)


def test_amendments_are_dropped_after_their_trades(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(trade_window, "PAGE", 3)
    partition = Partition(window=2)
    for _ in range(20):
        partition.bust(partition.trade())
    assert len(partition.matcher._market.trades.state().amendments) == 6
