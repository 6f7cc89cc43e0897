"""The reference matcher's busts and corrections. It keeps every trade, and marks those that are outside the window."""

from fractions import Fraction
from typing import Any

from msgspec import structs

from exchange.records.trading.operator_commands import AmendTrade
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import TradeAmended
from tests.exchange.matching.oracle_books import CANCELED, FILLED, SlowOrder, SlowTrade
from tests.exchange.matching.oracle_credit import SlowCredit, reprice


class SlowAmendments(SlowCredit):
    """Adds busts and corrections to the books."""

    def amend_trade(self, command: AmendTrade) -> list[Any]:
        key = command.trade_cause, command.trade_number
        gone = [trade.key for trade in self.trades if trade.has_left]
        if any(key <= each for each in gone):
            return [self.reject_command(RejectReason.TRADE_TOO_OLD)]
        trade = next((trade for trade in self.trades if trade.key == key), None)
        if trade is None:
            return [self.reject_command(RejectReason.UNKNOWN_TRADE)]
        tick, tick_decimals, lot, lot_decimals = trade.record.units
        price = trade.price if command.price is None else Fraction(command.price) * 10**tick_decimals / tick
        lots = trade.lots if command.quantity is None else Fraction(command.quantity) * 10**lot_decimals / lot
        highest = self.instruments[trade.record.symbol].options.max_price
        for applies, reason in (
            (trade.lots == 0, RejectReason.TRADE_BUSTED),
            (price % 1, RejectReason.PRICE_OFF_TICK),
            (not 0 < price < 2**63 or (lots == 0 and command.price is not None), RejectReason.PRICE_MALFORMED),
            (lots % 1, RejectReason.QUANTITY_OFF_LOT),
            (lots > trade.lots, RejectReason.QUANTITY_TOO_LARGE),
            (highest and Fraction(command.price or 0) > Fraction(highest), RejectReason.PRICE_ABOVE_MAXIMUM),
            ((price, lots) == (trade.price, trade.lots), RejectReason.NOTHING_TO_DO),
        ):
            if applies:
                return [self.reject_command(reason)]
        return [self.apply_amendment(trade, int(price), int(lots))]

    def apply_amendment(self, trade: SlowTrade, price: int, lots: int) -> TradeAmended:
        old, record, reported_by = (trade.price, trade.lots), trade.record, trade.amended_by
        for order in trade.orders:
            if not self.is_remembered(order):
                restore_last_report(order)
            if order.leaves:
                order.quantity -= trade.lots - lots
            elif order.state == FILLED and lots < trade.lots:
                order.terminal_status = CANCELED
            self.add_to_position(order, lots - trade.lots)
            order.fills.remove(old)
            order.fills.append((price, lots))
            order.last_report = order.half(), order.state
        trade.price, trade.lots, trade.amended_by = price, lots, self.position
        self.instruments[record.symbol].held_band = None
        reference = (record.cause, self.ordinals[trade.key]) if reported_by is None else (reported_by, 0)
        originals = record.maker.fee, record.taker.fee
        is_corrected = reported_by is not None
        old_fees = [fee and (reprice(fee, record.units, *old) if is_corrected else fee) for fee in originals]
        fees = [fee and (reprice(fee, record.units, price, lots) if lots else fee) for fee in old_fees]
        for order, old_fee, fee in zip(trade.orders, old_fees, fees, strict=True):
            if fee:
                self.carry_amendment(order.participant, old_fee, (record.units, *old), -1)
                self.carry_amendment(order.participant, fee, (record.units, price, lots), 1 if lots else 0)
        halves = (structs.replace(order.half(), fee=fee) for order, fee in zip(trade.orders, fees, strict=True))
        return TradeAmended(
            *self.head(), *trade.key, record.transact_time, *reference, record.is_auction, record.units,
            *old, price, lots, *halves, *(order.state for order in trade.orders),
        )  # fmt: skip


def restore_last_report(order: SlowOrder) -> None:
    """Take a forgotten order as its last fill, bust or correction reported it."""
    half, status = order.last_report
    order.route, order.cl_ord_id = half.route, half.cl_ord_id
    for name, attribute in structs.asdict(half.attributes).items():
        setattr(order, name, attribute)
    order.terminal_status = CANCELED if half.leaves_qty else None if status == FILLED else status
