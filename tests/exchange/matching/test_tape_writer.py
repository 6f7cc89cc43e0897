"""The tape writer numbers any sequence of reports, and reports each fill with its own quantities."""

from decimal import Decimal

from exchange.matching.fee_rates import NO_FEES
from exchange.matching.instrument import TradedInstrument
from exchange.matching.tape_writer import TapeWriter
from exchange.matching.trade_history import TradeHistory
from exchange.records.trading.trade_tape import CancelReason, decode_tape
from tests.kit.records import UNITS
from tests.kit.symbol_partition import BUY, SymbolPartition, make_order


def test_maker_that_fills_twice_around_a_cancel() -> None:
    instrument = TradedInstrument("ALFA", UNITS, 100, None)
    tape = TapeWriter("sym-1", {"ALFA": instrument}, TradeHistory().window)
    asks, taker = instrument.book.asks, make_order("T", 7, 10)
    asks.add(make_order("M", 7, 10))
    fills = [*asks.match(7, 3), *asks.match(7, 7)]
    outputs = tape.begin(40, 1)
    tape.write_trade(fills[0], taker, UNITS, NO_FEES)
    tape.write_canceled(make_order("C", 7, 1), CancelReason.OPERATOR, None, ends_event=False)
    tape.write_trade(fills[1], taker, UNITS, NO_FEES)
    first, canceled, second = (decode_tape(payload) for _, payload in outputs)
    assert (first.ordinal, canceled.ordinal, second.ordinal) == (0, 2, 3)
    assert (first.number, first.maker.cum_qty, first.maker.leaves_qty, first.maker.notional) == (1, 3, 7, 21)
    assert (second.number, second.maker.cum_qty, second.maker.leaves_qty, second.maker.notional) == (2, 10, 0, 70)


def test_volume_is_counted_in_the_units_of_each_trade() -> None:
    instrument = TradedInstrument("ALFA", UNITS, 100, None)
    tape = TapeWriter("sym-1", {"ALFA": instrument}, TradeHistory().window)
    asks = instrument.book.asks
    asks.add(make_order("M", 7, 10))
    for lots, units in ((3, (1, 2, 100, 0)), (7, (1, 2, 5, 4))):
        tape.write_trade(asks.match(7, lots)[0], make_order("T", 7, lots), units, NO_FEES)
    assert (tape.activity.trades, tape.activity.sum_volumes()) == ({"ALFA": 2}, {"ALFA": Decimal("300.0035")})


def test_accepted_orders_are_counted() -> None:
    partition = SymbolPartition()
    for name in "ABB":
        partition.order("ACME-1", name, BUY, 1, 100)
    assert partition.matcher.activity.orders == {"ALFA": 2}


def test_display_and_indication_take_no_ordinal() -> None:
    instrument, order = TradedInstrument("ALFA", UNITS, 100, None), make_order("A", 7, 1)
    tape = TapeWriter("sym-1", {"ALFA": instrument}, TradeHistory().window)
    outputs = tape.begin(40, 1)
    tape.write_phase(instrument)
    tape.write_displayed(order)
    tape.write_indicated("ALFA", None)
    tape.write_canceled(order, CancelReason.OPERATOR, None, ends_event=True)
    assert [decode_tape(payload).ordinal for _, payload in outputs] == [0, 1, 1, 1]
