"""Executes the stop orders that trades have triggered (docs/members/rules.md, stop orders)."""

from msgspec import structs

from ordinal.exchange.matching.executor import Executor
from ordinal.exchange.matching.instrument import TradedInstrument
from ordinal.exchange.matching.live_orders import LiveOrders
from ordinal.exchange.matching.market import Market
from ordinal.exchange.matching.order_book import Order
from ordinal.exchange.matching.order_types import FILL_OR_KILL, LIMIT, MARKET, STOP
from ordinal.exchange.matching.order_validation import validate_halt_and_band
from ordinal.exchange.matching.self_trade import find_mode
from ordinal.exchange.matching.tape_writer import TapeWriter
from ordinal.exchange.records.trading.phases import TradingPhase
from ordinal.exchange.records.trading.trade_tape import CancelReason

MAX_STOPS_PER_RECORD = 1_000
"""The maximum number of triggered stops that one input record executes. The rest stay queued."""

SCANNING_STOP_WEIGHT = 20
"""The number of stops that one counts as if its self-trade prevention may visit every resting order."""

_CONTINUOUS = TradingPhase.CONTINUOUS


class StopHandler:
    """Turns triggered stops into incoming orders."""

    def __init__(self, market: Market, tape: TapeWriter, live: LiveOrders, executor: Executor) -> None:
        self._market = market
        self._tape = tape
        self._live = live
        self._executor = executor
        self._cause = -1
        self._executed = 0
        """The stops that the input record at position `_cause` has executed."""

    def run(self, instrument: TradedInstrument) -> None:
        """Execute the triggered stops in order, including those that they trigger. In an auction, they join it."""
        if instrument.phase is not _CONTINUOUS and instrument.auction is None:
            return
        while self._may_execute() and (order := instrument.waiting.triggered.first()) is not None:
            self._execute(instrument, order)
        instrument.has_stops = instrument.waiting.has_stops()

    def _may_execute(self) -> bool:
        if self._cause != self._tape.cause:
            self._cause, self._executed = self._tape.cause, 0
        return self._executed < MAX_STOPS_PER_RECORD

    def _execute(self, instrument: TradedInstrument, order: Order) -> None:
        self._executed += SCANNING_STOP_WEIGHT if _scans_orders(order, instrument) else 1
        self._live.take_out(order)
        order_type = MARKET if order.attributes.order_type == STOP else LIMIT
        order.attributes = structs.replace(order.attributes, order_type=order_type)
        self._tape.write_triggered(order)
        if instrument.auction is not None or validate_halt_and_band(order.attributes.price, instrument) is None:
            self._executor.execute(order)
        else:
            self._live.cancel_remainder(order, CancelReason.STOP_OUTSIDE_BAND)


def _scans_orders(order: Order, instrument: TradedInstrument) -> bool:
    """Return whether self-trade prevention may check ahead, for a minimum quantity or for a volatility auction."""
    options = order.attributes.options
    has_minimum = order.attributes.time_in_force == FILL_OR_KILL or (options is not None and options.min_qty > 0)
    may_interrupt = instrument.volatility_auction_s is not None and instrument.phase is _CONTINUOUS
    return (has_minimum or may_interrupt) and find_mode(order) is not None
