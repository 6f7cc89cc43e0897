"""Busts and corrects trades (docs/members/rules.md, busts and corrections)."""

from fractions import Fraction

from msgspec import structs

from ordinal.exchange.matching.cl_ord_ids import AmendedTotals
from ordinal.exchange.matching.market import Market
from ordinal.exchange.matching.order_lookup import ResolvedOrder, resolve_last_report, resolve_order
from ordinal.exchange.matching.rejects import Reject
from ordinal.exchange.matching.tape_writer import TapeWriter
from ordinal.exchange.records.codec import MAX_INT
from ordinal.exchange.records.trading.operator_commands import AmendTrade
from ordinal.exchange.records.trading.order_entry import OrdStatus
from ordinal.exchange.records.trading.reference_data import Units
from ordinal.exchange.records.trading.reject_reasons import RejectReason
from ordinal.exchange.records.trading.trade_tape import Trade, TradeAmended, TradeHalf, pack_notional


class AmendmentHandler:
    """Changes the totals of a trade's two orders and the last trade price. Books, budgets and stops do not change."""

    def __init__(self, partition: str, market: Market, tape: TapeWriter) -> None:
        self._partition = partition
        self._market = market
        self._tape = tape

    def on_command(self, command: AmendTrade) -> None:
        """Write a TradeAmended or a CommandRejected."""
        if reject := self._try_amend(command):
            self._tape.write_command_rejected(reject.reason, reject.detail)

    def _try_amend(self, command: AmendTrade) -> Reject | None:
        history, key = self._market.trades, (command.trade_cause, command.trade_number)
        trade_id = f"{self._partition}-{command.trade_cause}-T{command.trade_number}"
        if history.is_too_old(key):
            return Reject(RejectReason.TRADE_TOO_OLD, f"{trade_id} precedes the window of remembered_trades")
        found = history.find(key)
        if found is None:
            return Reject(RejectReason.UNKNOWN_TRADE, f"no trade has the ID {trade_id}")
        trade, amendment = found
        latest = amendment or trade
        if not latest.quantity:
            return Reject(RejectReason.TRADE_BUSTED, f"{trade_id} is busted already")
        terms = _convert_terms(command, trade.units, latest.price, latest.quantity)
        if isinstance(terms, Reject):
            return terms
        if terms == (latest.price, latest.quantity):
            return Reject(RejectReason.NOTHING_TO_DO, f"{trade_id} has this price and quantity already")
        self._amend(trade, latest, *terms)
        return None

    def _amend(self, trade: Trade, latest: Trade | TradeAmended, price: int, quantity: int) -> None:
        removed, notional_change = latest.quantity - quantity, price * quantity - latest.price * latest.quantity
        maker, maker_status = self._amend_order(trade.maker, removed, notional_change)
        taker, taker_status = self._amend_order(trade.taker, removed, notional_change)
        amended = TradeAmended(
            cause=self._tape.cause,
            ordinal=0,
            transact_time=self._tape.now,
            trade_cause=trade.cause,
            trade_number=trade.number,
            trade_time=trade.transact_time,
            ref_cause=latest.cause,
            ref_ordinal=latest.ordinal,
            is_auction=trade.is_auction,
            units=trade.units,
            old_price=latest.price,
            old_quantity=latest.quantity,
            price=price,
            quantity=quantity,
            maker=maker,
            taker=taker,
            maker_status=maker_status,
            taker_status=taker_status,
        )
        self._market.trades.add_amendment(amended)
        self._tape.write_trade_amended(amended)
        cause, last_price = self._market.trades.find_last_price(trade.symbol) or (0, None)
        self._market.instruments[trade.symbol].restate_last_trade(cause, last_price)

    def _amend_order(self, half: TradeHalf, removed: int, notional_change: int) -> tuple[TradeHalf, OrdStatus]:
        """Take `removed` lots from an order's fills. Return the order's new state."""
        ids, position = self._market.participants[half.participant], half.order_position
        target = resolve_order(ids, "", position) or self._resolve_forgotten(position)
        order, status = target.order, target.terminal_status
        cum_qty = order.cum_qty - removed
        order.notional += notional_change
        notional = pack_notional(order.notional)
        if status is None:
            order.attributes = structs.replace(order.attributes, quantity=order.attributes.quantity - removed)
            leaves, status = order.leaves, target.ord_status
        else:
            leaves, status = 0, OrdStatus.CANCELED if removed and status is OrdStatus.FILLED else status
            ids.amend_terminal_order(position, AmendedTotals(cum_qty, notional, status))
        state = TradeHalf(
            order.participant, order.session, order.route, position, order.cl_ord_id, order.attributes, cum_qty, leaves,
            notional,
        )  # fmt: skip
        return state, status

    def _resolve_forgotten(self, order_position: int) -> ResolvedOrder:
        return resolve_last_report(self._market.trades.find_last_report(order_position), order_position)


def _convert_terms(command: AmendTrade, units: Units, old_price: int, old_quantity: int) -> tuple[int, int] | Reject:
    """Return the new price in ticks and quantity in lots, or why the command's are invalid."""
    tick, tick_decimals, lot, lot_decimals = units
    price = old_price if command.price is None else Fraction(command.price) * Fraction(10**tick_decimals, tick)
    quantity = (
        old_quantity if command.quantity is None else Fraction(command.quantity) * Fraction(10**lot_decimals, lot)
    )
    if price % 1:
        return Reject(RejectReason.PRICE_OFF_TICK, f"price {command.price} is not a multiple of the trade's tick size")
    if command.price is not None and not (quantity and 0 < price <= MAX_INT):
        return Reject(RejectReason.PRICE_MALFORMED, f"price {command.price} is not allowed")
    if quantity % 1:
        detail = f"quantity {command.quantity} is not a multiple of the trade's lot size"
        return Reject(RejectReason.QUANTITY_OFF_LOT, detail)
    if quantity > old_quantity:
        detail = f"quantity {command.quantity} exceeds the trade's; a correction can only lower it"
        return Reject(RejectReason.QUANTITY_TOO_LARGE, detail)
    return int(price), int(quantity)
