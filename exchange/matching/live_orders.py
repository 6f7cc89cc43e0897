"""The life cycle of live orders: how they become live, how their open quantity changes, and how they end.

A live order is recorded in up to four places:

- A queue of its instrument, in the book or outside it.
- Its participant's ClOrdIDs.
- A reservation of its participant's budget, if the participant is credit-checked.
- The instrument's OpenLots, if these are being counted.

LiveOrders updates them together, so that the code that matches orders never deals with reservations. An incoming order
is in none of these places until it rests.
"""

from collections.abc import Sequence

from msgspec import structs

from exchange.matching.instrument import TradedInstrument
from exchange.matching.market import Market
from exchange.matching.order_book import Order, OrderQueue
from exchange.matching.order_types import AT_THE_CLOSE, MARKET, OVERNIGHT, STOP_TYPES
from exchange.matching.tape_writer import TapeWriter
from exchange.records.trading.order_entry import NewOrder, OrderAttributes, OrdStatus
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.trade_tape import CancelReason, Requester
from exchange.runtime.times import UtcNs


class LiveOrders:
    """Rests, reduces, cancels and expires orders, and keeps the book, ClOrdIDs, budgets and the tape consistent."""

    def __init__(self, market: Market, tape: TapeWriter) -> None:
        self._market = market
        self._tape = tape

    def set_open_quantity(self, order: Order, lots: int) -> None:
        """Set a live order's open quantity to `lots`, and reserve funds for exactly that quantity.

        - If `lots` equals `leaves`, as for a new order or after a fill, only the reservation and OpenLots are updated.
        - Otherwise, if `lots` is 0, the order is removed from its queue. Its `leaves` stays unchanged, because its
          report needs that value.
        - If `lots` is between 0 and `leaves`, the order is reduced, and keeps its time priority.
        """
        if not lots and order.leaves:
            order.level.side.remove(order)
        elif lots < order.leaves:
            order.level.side.reduce(order, order.leaves - lots)
        if order.participant in self._market.credit:
            self._market.funds.reserve(order, lots)
        if order.attributes.symbol in self._market.open_lots:
            self._market.open_lots[order.attributes.symbol].set(order, lots)

    def register(self, order: Order) -> None:
        """Make an incoming order live, and track its expiry. The caller must add it to a queue."""
        market = self._market
        market.participants[order.participant].add_live(order)
        if market.is_large:
            market.share_values(order)
        if market.credit or order.attributes.symbol in market.open_lots:
            self.set_open_quantity(order, order.leaves)  # reserves its funds and counts its open lots
        if order.attributes.options is not None:
            market.track_expiry(order)

    def take_out(self, order: Order) -> None:
        """Remove a live order from its queue and free its funds, so that it can enter anew. Write no report."""
        self.set_open_quantity(order, 0)
        self._market.participants[order.participant].remove_live(order)

    def rest(self, instrument: TradedInstrument, order: Order, traded: int = 0) -> None:
        """Make an incoming order live, add it to its queue, and end its event on the tape."""
        self.register(order)
        self.place(instrument, order, traded)
        self._tape.end_entry(order)

    def place(self, instrument: TradedInstrument, order: Order, traded: int = 0) -> None:
        """Append a live order to the queue that fits its attributes and the phase. It must not be in a queue yet.

        `traded` is the number of lots that it has just traded on entry. These use up part of an iceberg's peak.
        """
        attributes = order.attributes
        if attributes.options is not None and attributes.options.is_scripted:
            instrument.waiting.scripted.append(order)
        elif attributes.order_type in STOP_TYPES:
            instrument.waiting.add_stop(order)
            instrument.must_run_stops = True
        elif attributes.time_in_force == AT_THE_CLOSE and instrument.phase is not TradingPhase.CLOSING_AUCTION:
            instrument.waiting.at_the_close.append(order)
        elif not order.price:
            instrument.waiting.add_market_order(order)
        else:
            if attributes.order_type == MARKET:  # it joins the auction as a limit order at its price bound
                instrument.has_auction_orders = True
            side, _ = instrument.sides[attributes.side]
            side.add(order)
            if attributes.options is not None and (max_floor := attributes.options.max_floor):
                side.show(order, max_floor - traded % max_floor)

    def move(self, order: Order, queue: OrderQueue) -> None:
        """Move a live order to the back of another queue. It keeps its reservation."""
        order.level.side.remove(order)
        queue.append(order)

    def park(self, order: Order) -> None:
        """Hold a new order that waits for funds. It is live, but has no report, reservation or place in the book."""
        order.set_overrides(b"", OrdStatus.PENDING_NEW)
        self._market.participants[order.participant].add_live(order)
        self._market.instruments[order.attributes.symbol].waiting.parked.append(order)

    def unpark(self, order: Order) -> None:
        """Undo `park`, so that the order's request can be handled again."""
        order.level.side.remove(order)
        self._market.participants[order.participant].remove_live(order)

    def revise(self, order: Order, attributes: OrderAttributes, returned: int = 0) -> None:
        """Give a sandbox's scripted order new attributes.

        `returned` is a number of busted lots, which are added to its open quantity. An order that was filled becomes
        live again.
        """
        ids, leaves = self._market.participants[order.participant], attributes.quantity - order.cum_qty + returned
        if order.position in ids.live_positions:
            self.take_out(order)
        else:
            ids.reopen(order.position)
        order.attributes, order.price, order.leaves = attributes, attributes.price or 0, leaves
        self.register(order)
        self.place(self._market.instruments[attributes.symbol], order)

    def cancel(
        self, order: Order, reason: CancelReason, requester: Requester | None = None, ends_event: bool = False
    ) -> None:
        """Cancel a live order. `requester` is None for an unsolicited cancel.

        Unless `ends_event` is set, the caller must go on to write a record that ends the event, such as a response.
        """
        if order.participant in self._market.credit:
            self._stop_waiting(order)
        self._end(order, self._tape.write_canceled(order, reason, requester, ends_event))

    def reduce(self, order: Order, lots: int) -> None:
        """Lower a live order's total quantity by `lots`, which must be less than its leaves. Write no report."""
        order.attributes = structs.replace(order.attributes, quantity=order.attributes.quantity - lots)
        self.set_open_quantity(order, order.leaves - lots)

    def retreat(self, order: Order, attributes: OrderAttributes) -> None:
        """Give a live order a stricter limit, with which it cannot trade now, and no more quantity. Write no report."""
        self.take_out(order)
        order.leaves, order.price = attributes.quantity - order.cum_qty, attributes.price or 0
        order.attributes = attributes
        self.register(order)
        self.place(self._market.instruments[attributes.symbol], order)

    def cap(self, order: Order, excess: int) -> bool:
        """Reduce a live order outside the book by `excess`, the lots by which it exceeds `max_notional`.

        If nothing would be left, cancel the order and return False.
        """
        if excess == order.leaves:
            self.cancel(order, CancelReason.NOTIONAL_TOO_LARGE, ends_event=True)
            return False
        if excess:
            self.reduce(order, excess)
            self._tape.write_capped(order)
        return True

    def cancel_remainder(self, order: Order, reason: CancelReason) -> None:
        """Cancel what is left of an incoming order, and end its event."""
        self.remember(order, self._tape.write_canceled(order, reason, None, ends_event=True))

    def expire(self, orders: Sequence[Order]) -> None:
        """Expire live orders, in one event."""
        for order in orders:
            if order.participant in self._market.credit:
                self._stop_waiting(order)
            self._end(order, self._tape.write_expired(order, ends_event=order is orders[-1]))

    def expire_good_till_date(self, now: UtcNs) -> None:
        """Expire the GTD orders that are due."""
        self.expire(self._market.pop_expired_orders(now))

    def end_day(self) -> None:
        """Expire the orders that end with the day. With a `day_end`, then restate the orders that carry over."""
        market, has_day_end = self._market, self._market.day.time_of_day is not None
        past_dates = market.pop_past_dates(self._tape.now)
        ending = [
            order
            for order in market.live_orders()
            if order.attributes.time_in_force not in OVERNIGHT or order.position in past_dates
        ]
        spared = {} if has_day_end else market.lasting_orders
        market.lasting_orders = {
            order.position: None for order in ending if order.position in spared and order.position not in past_dates
        }
        self.expire([order for order in ending if order.position not in market.lasting_orders])
        if not has_day_end:
            return
        for order in market.live_orders():
            if not (market.credit and market.is_parked(order)):
                self._tape.write_restated(order)

    def remember(self, order: Order, terminal_record: bytes) -> None:
        """Add an order that is not live to the history."""
        ids = self._market.participants[order.participant]
        ids.remember(order.cl_ord_id, order.position, terminal_record, self._market.remembered_orders)

    def _stop_waiting(self, order: Order) -> None:
        """End an order's wait for funds, because the order is about to be canceled or to expire.

        A parked new order has had no report yet. It is acknowledged now, so that the member sees it accepted before it
        ends.
        """
        credit = self._market.credit[order.participant]
        credit.parked_stops.pop(order.position, None)
        if order.position in credit.parked:
            request = credit.unpark(order.position).request
            assert isinstance(request, NewOrder)
            order.attributes = structs.replace(order.attributes, options=request.attributes.options)
            self._tape.write_accepted(order, request)

    def _end(self, order: Order, terminal_record: bytes) -> None:
        """Move a live order to the history."""
        self.set_open_quantity(order, 0)
        self._market.participants[order.participant].retire(order, terminal_record, self._market.remembered_orders)
