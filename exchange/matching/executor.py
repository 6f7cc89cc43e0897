"""Matches valid orders that are new, triggered or replaced.

Orders match in price-time priority and trade at the resting order's price. The rules are in docs/reference/rules.md.
"""

from collections.abc import Sequence

from msgspec import structs

from exchange.matching.fee_rates import NO_FEES
from exchange.matching.fees import charge_fees
from exchange.matching.instrument import NO_RATES, TradedInstrument, find_price_bound
from exchange.matching.live_orders import LiveOrders
from exchange.matching.market import Market
from exchange.matching.order_book import BookSide, MakerFill, Order, OrderQueue
from exchange.matching.order_types import (
    AT_THE_CLOSE,
    FILL_OR_KILL,
    IMMEDIATE,
    IMMEDIATE_OR_CANCEL,
    LIMIT,
    MARKET,
    STOP_TYPES,
    find_minimum,
)
from exchange.matching.price_band import AWAITED, HELD
from exchange.matching.quotas import REFILL_RECORDS, VISITS_PER_RECORD, Work
from exchange.matching.self_trade import (
    FILL_OR_KILL_ORDERS,
    Prevention,
    find_crossed_order,
    find_prevention,
    list_own_orders,
    search_minimum,
)
from exchange.matching.tape_writer import TapeWriter
from exchange.matching.volatility import (
    is_barred,
    may_start_auction,
    note_replace,
    restrict_to_band,
    start_auction,
)
from exchange.records.codec import MAX_INT
from exchange.records.trading.fees import Fee
from exchange.records.trading.order_entry import NewOrder, OrderAttributes, SelfTradeMode, Side
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.trade_tape import CancelReason, Requester

SHORT_SEARCH = VISITS_PER_RECORD
"""The most orders or price levels that a short book search visits.

A short search is not charged to the search quota. A participant that has used up this quota gets only short searches.
"""

MAX_SWEEP_LEVELS = 100
"""The most price levels that are read to find the cost of a market buy.

If a buy reaches deeper, its cost is not known. The matcher then normally asks the ledger for all the participant's free
funds.
"""

MAX_REFILLS = 100
"""The most iceberg refills that one input record may cause.

After that, icebergs trade their hidden quantity directly. The incoming order is not canceled, because it is not to
blame for another member's small peak.
"""

_CONTINUOUS = TradingPhase.CONTINUOUS
_BUY = Side.BUY


class Executor:
    """Makes every trade of a live or incoming order, and hands what remains of the order to LiveOrders."""

    def __init__(self, market: Market, tape: TapeWriter, live: LiveOrders) -> None:
        self._market = market
        self._tape = tape
        self._live = live
        self._self_trade_modes = market.self_trade_modes
        self._cause = -1
        self._refills = 0
        """The number of iceberg refills that the input record at position `_cause` has caused."""

    def execute(self, order: Order) -> None:
        """Match an order, then rest or cancel its remainder. An order that cannot trade yet only rests.

        The order is new, triggered, or was replaced and lost time priority. It is neither in the book nor registered as
        live. Its trades may trigger stops, which the caller must execute afterwards with `StopHandler.run`.
        """
        attributes = order.attributes
        instrument = self._market.instruments[attributes.symbol]
        if attributes.options is not None and attributes.options.is_scripted:
            self._live.rest(instrument, order)
            return
        limit = attributes.price if attributes.order_type == LIMIT else _set_limit(order, instrument)
        if attributes.order_type in STOP_TYPES:
            self._live.rest(instrument, order)
        elif instrument.phase is _CONTINUOUS and attributes.time_in_force != AT_THE_CLOSE:
            self._match(instrument, order, limit)
        elif _can_join_auction(attributes):
            waits = attributes.time_in_force == AT_THE_CLOSE and instrument.phase is not TradingPhase.CLOSING_AUCTION
            if waits or self._prevent_in_auction(instrument, order):
                self._live.rest(instrument, order)
        else:  # a triggered stop that is IOC, FOK or MinQty; an auction rejects new orders of these kinds earlier
            self._live.cancel_remainder(order, _find_shortfall_reason(attributes))

    def enter_plain(self, instrument: TradedInstrument, order: Order, request: NewOrder) -> None:
        """Accept and execute a new plain order. This is a fast path for `write_accepted` followed by `execute`."""
        attributes = order.attributes
        own, opposite = instrument.sides[attributes.side]
        has_conditions = opposite.icebergs or instrument.volatility_auction_s
        if (has_conditions or order.participant in self._self_trade_modes) and opposite.is_marketable(order.price):
            self._tape.write_accepted(order, request)
            self.execute(order)
            return
        fills = opposite.match(order.price, order.leaves)
        is_immediate = attributes.time_in_force == IMMEDIATE_OR_CANCEL
        if not fills and not is_immediate:
            self._tape.write_accepted(order, request, (order.price, order.leaves))
            self._live.register(order)
            own.add(order)
            return
        self._tape.write_accepted(order, request)
        if fills:
            self._apply_fills(instrument, order, fills)
        if order.leaves and is_immediate:
            self._live.cancel_remainder(order, CancelReason.IMMEDIATE_REMAINDER)
        elif order.leaves:
            self._live.rest(instrument, order)

    def join_closing_auction(self, instrument: TradedInstrument, order: Order) -> None:
        """Let a live at-the-close order join the closing auction, which has just begun."""
        if self._find_self_trade(instrument, order) is not None:
            self._live.take_out(order)
            if self._prevent_in_auction(instrument, order):
                self._live.rest(instrument, order)
            return
        instrument.waiting.at_the_close.remove(order)
        self._live.place(instrument, order)
        self._market.recount(order)
        self._tape.end_entry(order)

    def find_sweep_cost(
        self, participant: str, attributes: OrderAttributes, limit: int | None, lots: int
    ) -> int | None:
        """Return the cost of buying up to `lots` from the book now, including fees.

        The cost has EXACT_DECIMALS decimal places, like a budget. Return None if the buy would reach more price levels
        than the search may visit.
        """
        max_levels = SHORT_SEARCH if self._must_search_briefly(participant) else MAX_SWEEP_LEVELS
        notional, visits = self._market.instruments[attributes.symbol].book.asks.find_notional(limit, lots, max_levels)
        self._charge_search(participant, visits)
        return None if notional is None else self._market.funds.find_cost(participant, attributes, 1, notional)

    def trade_in_auction(self, instrument: TradedInstrument, buy: Order, sell: Order, price: int, lots: int) -> None:
        """Trade `lots` between two live orders in an uncross. An order that is then filled moves to the history.

        An iceberg gets a new peak, and keeps its place in the queue.
        """
        market = self._market
        fill = buy.level.side.fill(buy, price, lots)
        sell.level.side.fill(sell, price, lots)
        buy.peak, sell.peak = buy.max_floor, sell.max_floor
        fees = charge_fees(market, instrument, buy, sell, price, lots, is_auction=True)
        trade = self._tape.write_trade(fill, sell, instrument.units, fees, is_auction=True)
        for order, fee in zip((buy, sell), fees, strict=True):
            self._finish_fill(instrument, order, price, lots, fee, trade)

    def trade_with(self, order: Order, other: Order) -> None:
        """Fill a live order against `other`, the counterparty's order in a sandbox's scripted fill.

        `other` must be marked as filled already. The trade does not change the last trade price, and triggers no stop.
        """
        market, price, lots = self._market, other.price, other.attributes.quantity
        fill = order.level.side.fill(order, price, lots)
        instrument = market.instruments[order.attributes.symbol]
        fees = charge_fees(market, instrument, order, other, price, lots, is_auction=False)
        trade = self._tape.write_trade(fill, other, instrument.units, fees)
        fee, _ = fees
        self._finish_fill(instrument, order, price, lots, fee, trade)

    def replace(
        self, order: Order, attributes: OrderAttributes, requester: Requester, is_plain: bool, keeps_priority: bool
    ) -> None:
        """Apply a valid cancel/replace: give a live order new attributes and the requester's ClOrdID.

        The new quantity must be at least the filled quantity. `is_plain` allows a shortcut for a limit order without
        options in continuous trading. `keeps_priority` is the result of `Order.keeps_priority`.
        """
        instrument = self._market.instruments[attributes.symbol]
        ids, side = self._market.participants[order.participant], order.level.side
        orig_cl_ord_id = order.cl_ord_id
        leaves = attributes.quantity - order.cum_qty
        displayed = order.displayed if attributes.options is not None and not isinstance(side, OrderQueue) else 0
        if instrument.auction is not None:
            note_replace(instrument.auction, order)
        ids.retire(order, None, self._market.remembered_orders)
        stays_in_place = keeps_priority and leaves > 0
        self._live.set_open_quantity(order, leaves if stays_in_place else 0)
        if not stays_in_place:
            order.price, order.leaves = attributes.price or order.market_bound, leaves
        order.cl_ord_id, order.attributes = requester.cl_ord_id, attributes
        if stays_in_place:
            ids.add_live(order)
            if attributes.options is not None:
                self._market.track_expiry(order)
            if displayed and order.max_floor:
                side.show(order, min(displayed, order.max_floor))
        enters_anew = not keeps_priority
        _, opposite = instrument.sides[attributes.side]
        if enters_anew and is_plain and not opposite.is_marketable(order.price):
            # The order cannot trade, so rest it before its report is written. Otherwise `end_entry` would have to
            # encode the report a second time, to add what the order displays.
            self._live.register(order)
            side.add(order)
            enters_anew = False
        report = self._tape.write_replaced(order, requester, orig_cl_ord_id, keeps_priority, enters_anew)
        if not leaves:
            self._live.remember(order, report)
        elif enters_anew:
            self.execute(order)

    def _match(self, instrument: TradedInstrument, taker: Order, limit: int | None) -> None:
        """Match an order in continuous trading, then rest or cancel its remainder."""
        attributes = taker.attributes
        _, opposite = instrument.sides[attributes.side]
        band_limit = limit
        if instrument.volatility_auction_s:
            self._count_blocked_trade(instrument, taker, opposite, limit)
            self._cancel_through_band(instrument, taker, opposite, limit)
            band_limit = restrict_to_band(instrument, opposite, limit)
        is_limited = attributes.order_type == MARKET and self._is_limited_by_funds(instrument, taker)
        may_have_minimum = attributes.options is not None or attributes.time_in_force == FILL_OR_KILL
        if may_have_minimum and self._cancel_unless_fillable(taker, opposite, band_limit, is_limited):
            return
        traded = 0
        if attributes.options or opposite.icebergs or is_limited or taker.participant in self._self_trade_modes:
            cum_qty = taker.cum_qty
            if not self._match_singly(instrument, taker, opposite, limit, is_limited):
                return
            traded = taker.cum_qty - cum_qty
        elif fills := opposite.match(band_limit, taker.leaves):
            self._apply_fills(instrument, taker, fills)
        if not taker.leaves:
            return
        interrupts = instrument.volatility_auction_s and _can_join_auction(attributes)
        if interrupts and not self._interrupt_if_crossing(instrument, taker, opposite, limit, is_limited):
            return
        if attributes.order_type == MARKET and instrument.phase is _CONTINUOUS:
            self._live.cancel_remainder(taker, CancelReason.MARKET_REMAINDER)
        elif attributes.time_in_force == IMMEDIATE_OR_CANCEL:
            self._live.cancel_remainder(taker, CancelReason.IMMEDIATE_REMAINDER)
        else:
            self._live.rest(instrument, taker, traded)

    def _is_limited_by_funds(self, instrument: TradedInstrument, taker: Order) -> bool:
        """Return whether a market order must stop trading when its budget runs out.

        That is so if the order spends cash and its participant is credit-checked.
        """
        spends_cash = taker.attributes.side is _BUY or instrument.max_price is not None
        return spends_cash and taker.participant in self._market.credit

    def _count_blocked_trade(
        self, instrument: TradedInstrument, taker: Order, opposite: BookSide, limit: int | None
    ) -> None:
        """Count `taker` as blocked by the band if the best opposite price is within its limit but outside the band.

        The count lets monitoring detect a band that blocks all trading. Volatility auctions do not rule that out,
        because some orders, such as IOC orders, cannot start an auction.
        """
        best = opposite.best()
        if best is None or instrument.band.lowest <= best <= instrument.band.highest:
            return
        if opposite.is_within(best, limit):
            self._tape.activity.band_rejects.add(instrument, taker.participant, taker.attributes, self._tape.now)

    def _cancel_through_band(
        self, instrument: TradedInstrument, taker: Order, opposite: BookSide, limit: int | None
    ) -> None:
        """Cancel the resting orders that are priced through the band and within the limit of `taker`.

        A bid above the band or an offer below it is **through the band**. Such an order can trade only in an auction,
        and until then would block the orders behind it (docs/reference/rules.md, orders through the band).

        Stop at the first order with which `taker` can start an auction, or which is in the self-trade group of `taker`.
        Neither exception applies if `taker` is post-only.
        """
        market, now, attributes = self._market, self._tape.now, taker.attributes
        is_post_only = attributes.options is not None and attributes.options.post_only
        while (maker := opposite.first()) is not None and instrument.band.is_crossed_by(maker):
            if not opposite.is_within(maker.price, limit):
                break
            if not is_post_only:
                prevention = find_prevention(taker.participant, taker.attributes, self._self_trade_modes)
                if prevention is not None and prevention.covers(maker):
                    break  # the two orders are in one self-trade group, so leave them to self-trade prevention
                can_start = _can_join_auction(attributes) and may_start_auction(market, instrument, taker, now)
                if can_start and not is_barred(market, instrument, maker, now):
                    break
            self._live.cancel(maker, CancelReason.THROUGH_BAND)

    def _cancel_unless_fillable(self, taker: Order, opposite: BookSide, limit: int | None, is_limited: bool) -> bool:
        """Cancel a FOK or MinQty order that cannot trade its minimum at once. Return whether it was canceled.

        The order is also canceled if the search of the book reaches its limit before it has found the minimum.
        """
        lots = min(find_minimum(taker.attributes), taker.leaves)
        if not lots:
            return False
        if is_limited:
            limit = self._limit_to_funds(taker, limit, lots)
        max_visits = self._find_search_limit(taker.participant)
        prevention = find_prevention(taker.participant, taker.attributes, self._self_trade_modes)
        can_fill, visits = search_minimum(prevention, opposite, limit, lots, max_visits)
        # Do not charge the search quota for a search that succeeds. The orders that it visited are about to be filled,
        # and each of them has already paid for that work when it was entered.
        if can_fill:
            return False
        self._charge_search(taker.participant, visits)
        was_cut_short = visits == max_visits == SHORT_SEARCH
        self._live.cancel_remainder(
            taker, CancelReason.THROTTLED if was_cut_short else _find_shortfall_reason(taker.attributes)
        )
        return True

    def _limit_to_funds(self, taker: Order, limit: int | None, lots: int) -> int | None:
        """Return a limit price in ticks, no worse than `limit`, at which a market order can afford `lots`.

        None means any price. If the order cannot afford `lots` at any price, the result lets it trade nothing.
        """
        funds = self._market.funds
        if self._market.instruments[taker.attributes.symbol].max_price is not None:
            return funds.collateral.find_affordable_limit(taker, limit, lots)
        # Estimate the cost from the best offers, but not for an order with self-trade prevention. That order may skip
        # its participant's own offers and pay higher prices, so the estimate would be too low.
        has_prevention = find_prevention(taker.participant, taker.attributes, self._self_trade_modes) is not None
        cost = None if has_prevention else self.find_sweep_cost(taker.participant, taker.attributes, limit, lots)
        unused = funds.find_budget(taker.participant, taker.attributes).unused
        if cost is not None and cost <= unused:
            return limit
        cost_per_tick = funds.find_cost(taker.participant, taker.attributes, 1, lots)
        return min(MAX_INT if limit is None else limit, max(0, unused) // cost_per_tick)

    def _must_search_briefly(self, participant: str) -> bool:
        return self._market.quotas.is_used_up(participant, Work.SEARCHES, self._tape.now)

    def _find_search_limit(self, participant: str) -> int:
        return SHORT_SEARCH if self._must_search_briefly(participant) else FILL_OR_KILL_ORDERS

    def _charge_search(self, participant: str, visits: int) -> None:
        if visits > SHORT_SEARCH:
            self._market.quotas.charge(participant, Work.SEARCHES, visits // VISITS_PER_RECORD, self._tape.now)

    def _admit_refill(self, maker: Order) -> bool:
        """Return whether an iceberg may be refilled, and charge its participant's quota if so.

        A refill is refused if the input record has caused MAX_REFILLS already, or if the quota is used up. The iceberg
        then trades its hidden quantity directly.
        """
        if self._refills >= MAX_REFILLS:
            return False
        return self._market.quotas.admit(maker.participant, Work.REFILLS, REFILL_RECORDS, self._tape.now) is None

    def _match_singly(
        self, instrument: TradedInstrument, taker: Order, opposite: BookSide, limit: int | None, is_limited: bool
    ) -> bool:
        """Match `taker` against one resting order at a time. Return False if `taker` has been canceled.

        This slow path handles iceberg refills and self-trade prevention. With `is_limited`, it also cancels `taker`
        when its participant's budget is used up.
        """
        if self._cause != self._tape.cause:
            self._cause, self._refills = self._tape.cause, 0
        prevention = find_prevention(taker.participant, taker.attributes, self._self_trade_modes)
        lowest, highest = 1, MAX_INT
        # Copy the band's limits before the loop, so that they stay fixed for this order. Under the older rules, without
        # `holds_band_during_stops`, each trade moves the band.
        if instrument.volatility_auction_s:
            lowest, highest = instrument.band.lowest, instrument.band.highest
        while taker.leaves and (maker := opposite.first()) is not None and opposite.is_within(maker.price, limit):
            if prevention is not None and prevention.covers(maker):
                if not self._prevent_self_trade(taker, maker, prevention.mode):
                    return False
                continue
            if not lowest <= maker.price <= highest:
                break
            displayed = maker.displayed
            lots = min(taker.leaves, maker.leaves)
            if is_limited and not (lots := self._market.funds.count_affordable(taker, maker.price, lots)):
                self._live.cancel_remainder(taker, self._market.explain_unfunded(taker))
                return False
            if displayed < lots and self._admit_refill(maker):
                lots = displayed
            fill = opposite.fill(maker, maker.price, lots)
            if maker.leaves and maker.max_floor:
                maker.peak = displayed - lots
                if maker.peak <= 0:
                    self._refills += 1
                    opposite.remove(maker)
                    self._live.place(instrument, maker)
            self._apply_fills(instrument, taker, (fill,))
        return True

    def _interrupt_if_crossing(
        self, instrument: TradedInstrument, taker: Order, opposite: BookSide, limit: int | None, is_limited: bool
    ) -> bool:
        """Start a volatility auction if only the band keeps `taker` from trading further.

        Return False if `taker` has been canceled instead, for example because it may not start an auction. Otherwise
        return True, even if no auction was needed.
        """
        maker = opposite.first()
        if maker is None or not opposite.is_within(maker.price, limit):
            return True
        if not may_start_auction(self._market, instrument, taker, self._tape.now):
            self._live.cancel_remainder(taker, CancelReason.AUCTION_NOT_STARTED)
            return False
        if is_limited and not self._can_fund_auction(instrument, taker, maker, limit):
            self._live.cancel_remainder(taker, self._market.explain_unfunded(taker))
            return False
        prevention = find_prevention(taker.participant, taker.attributes, self._self_trade_modes)
        if self._market.rules.prevents_self_trades_in_auctions:
            if not self._prevent_in_auction(instrument, taker):
                return False
        elif prevention is not None:
            max_visits = self._find_search_limit(taker.participant)
            own_orders, visits = list_own_orders(taker, prevention, opposite, limit, max_visits)
            self._charge_search(taker.participant, visits)
            if visits == max_visits == SHORT_SEARCH:
                self._live.cancel_remainder(taker, CancelReason.THROTTLED)
                return False
            for own, ahead in own_orders:
                if ahead < taker.leaves and not self._prevent_self_trade(taker, own, prevention.mode):
                    return False
        start_auction(self._market, instrument, taker, maker, self._tape)
        return True

    def _can_fund_auction(self, instrument: TradedInstrument, taker: Order, maker: Order, limit: int | None) -> bool:
        """Return whether a market order that has met `maker` has the funds to wait in an auction."""
        funds = self._market.funds
        if instrument.max_price is not None:
            return funds.collateral.is_affordable(taker, limit, taker.leaves)
        # An order with a price bound joins the auction like a limit order, so the budget must cover all its lots. For
        # an order without a bound, one lot is enough now, because its funds are checked again at the uncross.
        price, lots = (maker.price, 1) if limit is None else (limit, taker.leaves)
        return funds.count_affordable(taker, price, lots) == lots

    def _prevent_in_auction(self, instrument: TradedInstrument, taker: Order) -> bool:
        """Apply self-trade prevention to an order that is about to join an auction. Return whether `taker` remains.

        The uncross itself cannot do that, because removing an order would change its price.
        """
        while (found := self._find_self_trade(instrument, taker)) is not None:
            maker, prevention = found
            if not self._prevent_self_trade(taker, maker, prevention.mode):
                return False
        return True

    def _find_self_trade(self, instrument: TradedInstrument, taker: Order) -> tuple[Order, Prevention] | None:
        prevention = find_prevention(taker.participant, taker.attributes, self._self_trade_modes)
        if prevention is None or not self._market.rules.prevents_self_trades_in_auctions:
            return None
        maker = find_crossed_order(taker, prevention, instrument, self._market.find_open_lots(instrument))
        return None if maker is None else (maker, prevention)

    def _prevent_self_trade(self, taker: Order, maker: Order, mode: SelfTradeMode) -> bool:
        """Prevent a self-trade by canceling or decrementing one or both orders. Return whether `taker` remains."""
        lots = min(taker.leaves, maker.leaves)
        if mode is SelfTradeMode.DECREMENT and lots < maker.leaves:
            self._live.set_open_quantity(maker, maker.leaves - lots)
            self._report_decrement(maker, lots, is_resting=True)
        elif mode is not SelfTradeMode.CANCEL_NEWEST:
            self._live.cancel(maker, CancelReason.SELF_TRADE)
        if mode is SelfTradeMode.DECREMENT and lots < taker.leaves:
            taker.leaves -= lots
            self._report_decrement(taker, lots, is_resting=False)
        elif mode is not SelfTradeMode.CANCEL_OLDEST:
            self._live.cancel_remainder(taker, CancelReason.SELF_TRADE)
            return False
        return True

    def _report_decrement(self, order: Order, lots: int, is_resting: bool) -> None:
        order.attributes = structs.replace(order.attributes, quantity=order.attributes.quantity - lots)
        self._tape.write_reduced(order, is_resting)

    def _apply_fills(self, instrument: TradedInstrument, taker: Order, fills: Sequence[MakerFill]) -> None:
        """Write a Trade for each fill, and apply its effects. `fills` must not be empty.

        The fills update `taker`, the net positions, the budgets and the reference price, and may trigger stops. A
        completely filled order moves to the history.
        """
        market, reference, band = self._market, instrument.reference, instrument.band
        price, fees = 0, NO_FEES
        for fill in fills:
            maker, price, lots, _, _ = fill
            taker.leaves -= lots
            taker.notional += price * lots
            if market.fees.overrides or instrument.fee_rates != NO_RATES:
                fees = charge_fees(market, instrument, maker, taker, price, lots, is_auction=False)
            trade = self._tape.write_trade(fill, taker, instrument.units, fees)
            maker_fee, taker_fee = fees
            self._finish_fill(instrument, maker, price, lots, maker_fee, trade)
            if market.positions.since is not None:
                bought = lots if taker.attributes.side is _BUY else -lots
                market.positions.net[instrument.symbol][taker.participant] += bought * instrument.lot_quantity
            if taker.participant in market.credit:
                market.funds.spend(taker, price, lots, taker_fee)
            if not taker.leaves:
                self._live.remember(taker, trade)
            if instrument.must_run_stops:
                instrument.waiting.trigger(price)
            if reference.confirmation is AWAITED and band.is_confirmed_by(maker):
                reference.confirm(self._tape.cause)
        reference.last_trade_price = price
        if band.width_bps is not None:
            band.follow_trade(price)
            if band.state is HELD:  # request a call of `StopHandler.run`, which lets a held band move again
                instrument.must_run_stops = True

    def _finish_fill(
        self, instrument: TradedInstrument, order: Order, price: int, lots: int, fee: Fee | None, trade: bytes
    ) -> None:
        """Update the net position and the budget after a fill of a live order.

        If the order is now completely filled, move it to the history. The book must have applied the fill to the order
        already.
        """
        market = self._market
        if market.positions.since is not None:
            bought = lots if order.attributes.side is _BUY else -lots
            market.positions.net[instrument.symbol][order.participant] += bought * instrument.lot_quantity
            market.positions.changed[instrument.symbol] = None
        if order.participant in market.credit or instrument.symbol in market.open_lots:
            self._live.set_open_quantity(order, order.leaves)  # frees the reservation of the filled lots
        if order.participant in market.credit:
            market.funds.spend(order, price, lots, fee)
        if not order.leaves:
            market.participants[order.participant].retire(order, trade, market.remembered_orders)


def _set_limit(order: Order, instrument: TradedInstrument) -> int | None:
    """Return an order's limit in ticks, or None for any price.

    If `order.price` is not set, first set it to the order's price bound. A triggered stop or a replaced market order
    keeps its existing bound, because it has reserved funds at that price.
    """
    if not order.price:
        order.price = find_price_bound(order.attributes, instrument) or 0
    return order.price or None


def _can_join_auction(attributes: OrderAttributes) -> bool:
    return attributes.time_in_force not in IMMEDIATE and not (attributes.options and attributes.options.min_qty)


def _find_shortfall_reason(attributes: OrderAttributes) -> CancelReason:
    """Return the reason for canceling an IOC, FOK or MinQty order that cannot trade."""
    if attributes.time_in_force == FILL_OR_KILL:
        return CancelReason.FILL_OR_KILL
    has_minimum = attributes.options is not None and attributes.options.min_qty > 0
    return CancelReason.MIN_QTY_NOT_MET if has_minimum else CancelReason.IMMEDIATE_REMAINDER
