"""Executes the stop orders that trades have triggered (docs/reference/rules.md, stop orders).

A stop buy without a limit or a price bound has reserved funds only at its stop price. When it triggers, the offers may
cost more than its budget covers. It is then parked, like a new market order, until the ledger has answered. Other stops
execute meanwhile.
"""

from itertools import takewhile

from msgspec import structs

from exchange.matching.budgets import Credit, ParkedStop
from exchange.matching.executor import Executor
from exchange.matching.handlers.credit import CreditHandler
from exchange.matching.instrument import TradedInstrument
from exchange.matching.live_orders import LiveOrders
from exchange.matching.market import Market
from exchange.matching.max_notional import count_excess
from exchange.matching.order_book import Order
from exchange.matching.order_types import LIMIT, MARKET, STOP, find_minimum
from exchange.matching.order_validation import validate_band
from exchange.matching.price_band import AWAITED, HELD, WIDE
from exchange.matching.self_trade import find_prevention
from exchange.matching.tape_writer import TapeWriter
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.trade_tape import CancelReason

MAX_STOPS_PER_RECORD = 1_000
"""The most triggered stops that one input record may execute or park. The rest stay queued.

A slow stop counts as several: see SCANNING_STOP_WEIGHT.
"""

SCANNING_STOP_WEIGHT = 20
"""The weight of a slow stop in MAX_STOPS_PER_RECORD, where an ordinary stop counts as 1.

A stop is slow if its self-trade prevention may have to search the book.
"""

_CONTINUOUS = TradingPhase.CONTINUOUS


class StopHandler:
    """Turns triggered stops into incoming orders."""

    def __init__(
        self, market: Market, tape: TapeWriter, live: LiveOrders, executor: Executor, credit: CreditHandler
    ) -> None:
        self._market = market
        self._tape = tape
        self._live = live
        self._executor = executor
        self._credit = credit
        self._cause = -1
        self._executed = 0
        """How much of MAX_STOPS_PER_RECORD the input record at position `_cause` has used.

        A stop that is executed or parked counts as 1, but executing a slow stop counts as SCANNING_STOP_WEIGHT.
        """

    def run(self, instrument: TradedInstrument) -> None:
        """Execute the triggered stops in order, including any further stops that their trades trigger.

        In an auction, the stops join the auction. They stay queued in a halt, a close or safe mode, and once the input
        record has used up MAX_STOPS_PER_RECORD.
        """
        if (instrument.phase is not _CONTINUOUS and instrument.auction is None) or self._market.is_in_safe_mode:
            return
        while self._may_execute() and (order := instrument.waiting.triggered.first()) is not None:
            if self._credit.must_park_stop(order, self._tape.cause):
                self._park(instrument, order)
            else:
                self._execute(instrument, order)
        waiting, band = instrument.waiting, instrument.band
        if band.state is HELD and waiting.triggered.first() is None and waiting.parked_stops.first() is None:
            band.update()  # the last triggered stop has executed, so the held band may move to the last trade
        instrument.must_run_stops = waiting.has_stops() or band.state is HELD

    def cancel_through_wide_band(self, instrument: TradedInstrument) -> None:
        """Cancel the triggered stop-limit orders that rest through the wide band: bids above it and offers below it.

        A stop that triggers in an auction or after a halt skips the band check, so that it can trade however far the
        price has jumped. Once continuous trading resumes, its remainder must not stay in the book, where an incoming
        order would trade with it at its extreme limit price. With volatility auctions it can stay, because such a trade
        would start an auction instead.
        """
        if instrument.volatility_auction_s:
            return
        lowest, highest = instrument.band.find_wide_limits()
        bids = takewhile(lambda order: order.price > highest, instrument.book.bids.orders())
        offers = takewhile(lambda order: order.price < lowest, instrument.book.asks.orders())
        for order in [*bids, *offers]:
            if order.attributes.options is not None and order.attributes.options.stop_price:
                self._live.cancel(order, CancelReason.STOP_OUTSIDE_BAND, ends_event=True)

    def release(self, participant: str, credit: Credit) -> None:
        """Execute a participant's parked stops, oldest first, until one still has to wait for funds.

        A stop that has waited too long buys what its budget covers. That protects the member better than a cancel
        would.

        A stop returns to the queue of triggered stops if no stop can execute now. That is so outside continuous
        trading, in safe mode, and once the input record has used up MAX_STOPS_PER_RECORD.
        """
        while credit.parked_stops:
            position, parked = next(iter(credit.parked_stops.items()))
            order = self._market.participants[participant].live_positions[position]
            instrument = self._market.instruments[order.attributes.symbol]
            if instrument.phase is not _CONTINUOUS or self._market.is_in_safe_mode or not self._may_execute():
                self._live.move(order, instrument.waiting.triggered)
                instrument.must_run_stops = True
            elif self._credit.check_wait(parked.time) is None and self._credit.must_park_stop(order, parked.position):
                return
            else:
                self._execute(instrument, order)
            credit.parked_stops.pop(position, None)  # the entry is gone already if the stop was canceled
            self.run(instrument)

    def _park(self, instrument: TradedInstrument, order: Order) -> None:
        self._executed += 1  # count it as executed: finding its cost in the book is as slow as executing it
        self._live.move(order, instrument.waiting.parked_stops)
        parked_stops = self._market.credit[order.participant].parked_stops
        parked_stops[order.position] = ParkedStop(self._tape.cause, self._tape.now)

    def _may_execute(self) -> bool:
        if self._cause != self._tape.cause:
            self._cause, self._executed = self._tape.cause, 0
        return self._executed < MAX_STOPS_PER_RECORD

    def _execute(self, instrument: TradedInstrument, order: Order) -> None:
        self._executed += SCANNING_STOP_WEIGHT if _scans_orders(self._market, order, instrument) else 1
        if not self._live.cap(order, count_excess(self._market, order)):
            return
        self._live.take_out(order)
        order_type = MARKET if order.attributes.order_type == STOP else LIMIT
        order.attributes = structs.replace(order.attributes, order_type=order_type)
        self._tape.write_triggered(order)
        if _is_checked_by_band(instrument) and validate_band(order.attributes, instrument) is not None:
            self._live.cancel_remainder(order, CancelReason.STOP_OUTSIDE_BAND)
        else:
            self._executor.execute(order)


def _is_checked_by_band(instrument: TradedInstrument) -> bool:
    """Return whether the band applies to the limit price of a triggered stop.

    It does not apply in an auction, or while the band is wide, as after a halt. The price may then have jumped by any
    amount, and the stop must still be able to trade.

    Outside an auction, a wide band does apply while it is centered on an operator's price that awaits confirmation.
    """
    has_operator_price = instrument.reference.confirmation is AWAITED
    return instrument.auction is None and (has_operator_price or instrument.band.state is not WIDE)


def _scans_orders(market: Market, order: Order, instrument: TradedInstrument) -> bool:
    """Return whether executing a stop may involve a search of the book for self-trades.

    Only an order with self-trade prevention needs that search. It is made before a FOK or MinQty order trades. Without
    the rule `prevents_self_trades_in_auctions`, it is also made before an order starts a volatility auction.
    """
    may_interrupt = instrument.volatility_auction_s is not None and instrument.phase is _CONTINUOUS
    looks_ahead = find_minimum(order.attributes) > 0 or (
        may_interrupt and not market.rules.prevents_self_trades_in_auctions
    )
    return looks_ahead and find_prevention(order.participant, order.attributes, market.self_trade_modes) is not None
