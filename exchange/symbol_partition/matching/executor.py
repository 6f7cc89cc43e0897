"""The life cycle of a valid order: matching, resting, replacement, cancellation and expiry.

Orders match in price-time priority and trade at the resting order's price. The full rules are in docs/members/rules.md.
"""

from collections.abc import Sequence

from msgspec.structs import force_setattr

from exchange.records.trading.cancel_reasons import CancelReason
from exchange.records.trading.order_entry import OrderAttributes
from exchange.records.trading.trade_tape import Requester
from exchange.symbol_partition.book.instrument import Instrument
from exchange.symbol_partition.book.order_book import MakerFill, Order
from exchange.symbol_partition.matching.market import Market
from exchange.symbol_partition.matching.tape_writer import TapeWriter
from exchange.symbol_partition.order_rules import DAY, FILL_OR_KILL, IMMEDIATE_OR_CANCEL, MARKET


class Executor:
    """Makes every change to an order, and keeps the book, ClOrdIDs, budgets and the tape consistent."""

    def __init__(self, market: Market, tape: TapeWriter) -> None:
        self._market = market
        self._tape = tape

    def execute(self, order: Order) -> None:
        """Match an order, then rest or cancel its remainder.

        The order is new, or was replaced and lost time priority. It is neither in the book nor registered as live.
        """
        market, attributes = self._market, order.attributes
        instrument = market.instruments[attributes.symbol]
        own, opposite = instrument.sides[attributes.side]
        limit = attributes.price
        if limit is None and order.participant in market.budgets:
            limit = instrument.band_limit(attributes.side)  # the price at which its credit was checked
        if attributes.time_in_force == FILL_OR_KILL and not opposite.can_fill(limit, order.leaves):
            self._cancel_remainder(order, CancelReason.FILL_OR_KILL)
            return
        options = attributes.options
        if options is not None and options.min_qty and not opposite.can_fill(limit, options.min_qty):
            self._cancel_remainder(order, CancelReason.MIN_QTY_NOT_MET)
            return
        fills = opposite.match(limit, order.leaves)
        if fills:
            self._apply_fills(instrument, order, fills)
            if not order.leaves:
                return
        if attributes.order_type == MARKET:
            self._cancel_remainder(order, CancelReason.MARKET_REMAINDER)
        elif attributes.time_in_force == IMMEDIATE_OR_CANCEL:
            self._cancel_remainder(order, CancelReason.IMMEDIATE_REMAINDER)
        else:
            # Share the instrument's equal string. The decoded one would cost 64 bytes per resting order.
            force_setattr(attributes, "symbol", instrument.symbol)
            own.add(order)
            market.participants[order.participant].add_live(order)
            if market.budgets:
                market.reserve(order, 0, order.leaves)

    def replace(self, order: Order, attributes: OrderAttributes, requester: Requester) -> None:
        """Give a resting order new attributes and the requester's ClOrdID. The quantity must cover its fills."""
        ids, side = self._market.participants[order.participant], order.level.side
        orig_cl_ord_id, keeps_priority = order.cl_ord_id, order.keeps_priority(attributes)
        leaves = attributes.quantity - order.cum_qty
        ids.retire(order, None, self._market.remembered_orders)
        if self._market.budgets:
            self._market.reserve(order, order.leaves, leaves if keeps_priority else 0)
        if keeps_priority and leaves:
            side.reduce(order, order.leaves - leaves)
        else:
            side.remove(order)
            order.price, order.leaves = attributes.price or 0, leaves
        order.cl_ord_id, order.attributes = requester.cl_ord_id, attributes
        report = self._tape.write_replaced(order, requester, orig_cl_ord_id, keeps_priority)
        if not leaves:
            self._remember(order, report)
        elif keeps_priority:
            ids.add_live(order)
        else:
            self.execute(order)

    def cancel(self, order: Order, reason: CancelReason, requester: Requester | None = None) -> None:
        """Cancel a resting order. `requester` is None for an unsolicited cancel."""
        self._remove(order, self._tape.write_canceled(order, reason, requester))

    def end_day(self) -> None:
        """Expire all Day orders, then restate the orders that carry over."""
        for order in list(self._market.resting_orders()):
            if order.attributes.time_in_force == DAY:
                self._remove(order, self._tape.write_expired(order))
        for order in self._market.resting_orders():
            self._tape.write_restated(order)

    def _apply_fills(self, instrument: Instrument, taker: Order, fills: Sequence[MakerFill]) -> None:
        """Write a Trade for each of one or more fills, and move the completely filled orders to the history."""
        market = self._market
        price = 0
        for fill in fills:
            maker, price, lots, maker_leaves, _ = fill
            taker.leaves -= lots
            taker.notional += price * lots
            trade = self._tape.write_trade(fill, taker, instrument.units)
            if market.budgets:
                market.reserve(maker, maker_leaves + lots, maker_leaves)
                market.spend(maker, price, lots)
                market.spend(taker, price, lots)
            if not maker_leaves:
                market.participants[maker.participant].retire(maker, trade, market.remembered_orders)
            if not taker.leaves:
                self._remember(taker, trade)
        if instrument.price_band is not None:
            instrument.move_band(price)

    def _cancel_remainder(self, order: Order, reason: CancelReason) -> None:
        self._remember(order, self._tape.write_canceled(order, reason))

    def _remove(self, order: Order, terminal_record: bytes) -> None:
        """Move a resting order from the book to the history."""
        order.level.side.remove(order)
        if self._market.budgets:
            self._market.reserve(order, order.leaves, 0)
        self._market.participants[order.participant].retire(order, terminal_record, self._market.remembered_orders)

    def _remember(self, order: Order, terminal_record: bytes) -> None:
        """Add an order that is not resting to the history."""
        ids = self._market.participants[order.participant]
        ids.remember(order.cl_ord_id, order.position, terminal_record, self._market.remembered_orders)
