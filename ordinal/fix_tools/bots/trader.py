"""One bot's orders and net positions. Sans-I/O."""

import re
from collections import Counter
from dataclasses import dataclass

from gateway.fix.codec.fields import Fields
from gateway.fix.dictionary.tags import BUSINESS_MESSAGE_REJECT, EXECUTION_REPORT, Tag
from ordinal.fix_tools.bots.market_model import BotInstrument, MarketModel
from ordinal.fix_tools.requests import (
    TERMINAL_STATUSES,
    Cancel,
    CancelAll,
    FixSide,
    FixTimeInForce,
    NewOrderSingle,
    Request,
    read_reject_code,
    read_text,
)

# A bot is an ordinary FIX client. A reject has a code, but FIX has no field for the limit, which is only in Text(58).
_RANGE = re.compile(r"allowed: ([0-9.]+) to ([0-9.]+)")
_LIMIT = re.compile(r", limit ([0-9.]+)")
_REACH = re.compile(r"(?:long|short) ([0-9.]+) with all open \w+, limit ([0-9.]+)")
_UNIT = re.compile(r"(tick|lot) size ([0-9]+)\.?([0-9]*)")


@dataclass(slots=True)
class BotOrder:
    """An order that has been sent and is not known to be terminal. `price` is in ticks and `leaves` in lots."""

    cl_ord_id: str
    market: MarketModel
    side: FixSide
    price: int
    leaves: int
    is_canceling: bool = False


class Trader:
    """Queues a bot's requests, and applies the venue's reports. `prefix` makes its ClOrdIDs unique across runs."""

    def __init__(self, prefix: str) -> None:
        self.positions: Counter[str] = Counter()
        """Net positions in lots, by symbol. They count from the start of the process, unless a reject corrects them."""
        self._instruments: dict[str, BotInstrument] = {}
        """By symbol: the instrument in whose units the orders and the net position are."""
        self._prefix = prefix
        self._last_id = 0
        self._orders: dict[str, BotOrder] = {}
        self._requests: list[Request] = []

    def list_orders(self, market: MarketModel, side: FixSide) -> list[BotOrder]:
        """Return the orders on one side, including those with a pending cancel."""
        self._convert_orders(market)
        return [order for order in self._orders.values() if order.market is market and order.side is side]

    def enter(self, market: MarketModel, side: FixSide, price: int, lots: int, time_in_force: FixTimeInForce) -> None:
        """Enter a limit order, raised to the minimum notional and reduced so that the position limit always holds."""
        instrument = market.instrument
        if not 1 <= price <= instrument.highest_price:
            return
        open_lots = sum(order.leaves for order in self.list_orders(market, side))
        exposure = side.sign * self.positions[instrument.symbol] + open_lots
        smallest = instrument.find_smallest_order(price)
        lots = min(max(lots, smallest), instrument.largest_order, instrument.position_limit - exposure)
        if lots < smallest:
            return
        cl_ord_id = self._next_id()
        self._orders[cl_ord_id] = BotOrder(cl_ord_id, market, side, price, lots)
        self._requests.append(
            NewOrderSingle(
                cl_ord_id,
                instrument.symbol,
                side,
                instrument.format_quantity(lots),
                instrument.format_price(price),
                time_in_force,
            )
        )

    def cancel(self, order: BotOrder) -> None:
        """Cancel an order."""
        order.is_canceling = True
        self._requests.append(Cancel(self._next_id(), order.cl_ord_id, order.market.instrument.symbol, order.side))

    def cancel_all(self) -> None:
        """Cancel all of the session's orders, including those of earlier connections, and forget them."""
        self._orders.clear()
        self._requests = [CancelAll(self._next_id())]

    def take_requests(self) -> list[Request]:
        """Return the queued requests, and empty the queue."""
        requests, self._requests = self._requests, []
        return requests

    def on_message(self, fields: Fields) -> str:
        """Apply a message from the venue. Return the reject code if it rejects an order, and otherwise ""."""
        order = self._orders.get(
            read_text(fields, Tag.ORIG_CL_ORD_ID)
            or read_text(fields, Tag.BUSINESS_REJECT_REF_ID)
            or read_text(fields, Tag.CL_ORD_ID)
        )
        if order is None:
            return ""
        market, instrument = order.market, order.market.instrument
        self._convert_orders(market)
        if fields.get(Tag.EXEC_TYPE) == b"F":
            lots = instrument.parse_quantity(read_text(fields, Tag.LAST_QTY))
            order.leaves -= lots
            self.positions[instrument.symbol] += order.side.sign * lots
            market.on_fill(instrument.parse_price(read_text(fields, Tag.LAST_PX)), lots)
        if reach := _REACH.search(read_text(fields, Tag.TEXT)):
            self._learn_position(order, *map(instrument.parse_quantity, reach.groups()))
        # A business reject refers to a new order, and a cancel is rejected only if its order has ended.
        if fields[Tag.MSG_TYPE] != EXECUTION_REPORT or fields[Tag.ORD_STATUS] in TERMINAL_STATUSES:
            del self._orders[order.cl_ord_id]
        if fields[Tag.MSG_TYPE] != BUSINESS_MESSAGE_REJECT and fields.get(Tag.EXEC_TYPE) != b"8":
            return ""
        code = read_reject_code(fields)
        _learn_from_reject(market, code, read_text(fields, Tag.TEXT))
        market.pause()
        return code

    def _learn_position(self, rejected: BotOrder, reach: int, limit: int) -> None:
        """Adopt the net position and the limit that a reject implies. The position may be from an earlier run."""
        market, side = rejected.market, rejected.side
        orders = self.list_orders(market, side)
        counted = orders[: orders.index(rejected) + 1]  # the venue had not seen the later ones
        self.positions[market.instrument.symbol] = side.sign * (reach - sum(order.leaves for order in counted))
        market.on_max_position(limit)

    def _convert_orders(self, market: MarketModel) -> None:
        """Convert the orders and the net position if a reject, to any bot, has changed the market's units."""
        new = market.instrument
        old, self._instruments[new.symbol] = self._instruments.get(new.symbol, new), new
        if old.units != new.units:
            position = self.positions[new.symbol]
            lots = new.parse_quantity(old.format_quantity(abs(position)))
            self.positions[new.symbol] = lots if position > 0 else -lots
            for order in self._orders.values():
                if order.market is market:
                    order.price = new.parse_price(old.format_price(order.price))
                    order.leaves = new.parse_quantity(old.format_quantity(order.leaves))

    def _next_id(self) -> str:
        self._last_id += 1
        return f"{self._prefix}-{self._last_id}"


def _learn_from_reject(market: MarketModel, code: str, text: str) -> None:
    """Apply what a reject says about the instrument, such as its price band or tick size, or about the bots' cash."""
    instrument = market.instrument
    if code == "PRICE_OUTSIDE_BAND" and (allowed := _RANGE.search(text)):
        market.on_band(*map(instrument.parse_price, allowed.groups()))
    elif code == "QUANTITY_TOO_LARGE" and (allowed := _RANGE.search(text)):
        market.on_largest_order(instrument.parse_quantity(allowed[2]))
    elif code == "NOTIONAL_TOO_SMALL" and (limit := _LIMIT.search(text)):
        market.on_min_notional(float(limit[1]))
    elif code.startswith("INSUFFICIENT_CREDIT") and instrument.max_price:
        market.on_lack_of_cash()
    elif code == "CONTRACT_CLOSED" or (code == "INSTRUMENT_DELISTED" and instrument.max_price):
        market.on_contract_end()
    elif code in ("PRICE_OFF_TICK", "QUANTITY_OFF_LOT") and (unit := _UNIT.search(text)):
        name, whole, fraction = unit.groups()
        tick, tick_decimals, lot, lot_decimals = instrument.units
        if name == "tick":
            tick, tick_decimals = int(whole + fraction), len(fraction)
        else:
            lot, lot_decimals = int(whole + fraction), len(fraction)
        market.on_units((tick, tick_decimals, lot, lot_decimals))
