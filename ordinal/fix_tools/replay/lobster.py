"""Converts the rows of a LOBSTER message file: time, type, order id, size, price and direction. Sans-I/O."""

import re
from dataclasses import dataclass

from ordinal.exchange.records.codec import decimal_text
from ordinal.fix_tools.replay.events import (
    CancelEvent,
    Event,
    FieldError,
    NewEvent,
    ReplaceEvent,
    Skip,
    check_field,
    parse_time,
)
from ordinal.fix_tools.requests import Side, TimeInForce

_FILE_NAME = re.compile(r"([A-Za-z0-9.]{1,32})_[0-9]{4}-[0-9]{2}-[0-9]{2}_")
_ORDER_ID = re.compile(r"[0-9]{1,20}")
_POSITIVE = re.compile(r"[1-9][0-9]{0,17}")
_PRICE_DECIMALS = 4
_SIDES = {"1": Side.BUY, "-1": Side.SELL}
_SUBMISSION, _PARTIAL_CANCEL, _DELETION, _EXECUTION = "1", "2", "3", "4"
_SKIPPED_TYPES = {"5": Skip("hidden execution"), "6": Skip("cross trade"), "7": Skip("halt indicator")}
_UNKNOWN_ORDER = Skip("order not submitted in the file")


def find_symbol(file_name: str) -> str | None:
    """Return the symbol in a name such as `AAPL_2012-06-21_34200000_57600000_message_10.csv`, if there is one."""
    match = _FILE_NAME.match(file_name)
    return match[1] if match else None


@dataclass(slots=True)
class _RecordedOrder:
    """An open order according to the file. `total` includes the executed shares, as OrderQty(38) does."""

    side: Side
    price: str
    total: int
    remaining: int


class LobsterFormat:
    """Tracks the file's open orders, because its rows give only the change in an order's size."""

    def __init__(self, symbol: str) -> None:
        self._symbol = symbol
        self._orders: dict[str, _RecordedOrder] = {}

    def parse_row(self, cells: list[str]) -> tuple[float, Event]:
        """Return a row's time in seconds and its event. Raise FieldError if it is invalid."""
        if len(cells) not in (6, 7):  # the seventh identifies the market participant
            allowed = "6 or 7, as in a LOBSTER message file (not its orderbook file); any other CSV needs a header"
            raise FieldError("number of fields", str(len(cells)), allowed)
        time_s, kind = parse_time(cells[0]), cells[1]
        if kind in _SKIPPED_TYPES:
            return time_s, _SKIPPED_TYPES[kind]
        if kind not in (_SUBMISSION, _PARTIAL_CANCEL, _DELETION, _EXECUTION):
            raise FieldError("type", kind, "1 to 7")
        order_id = check_field("order id", cells[2], _ORDER_ID, "an integer")
        size = int(check_field("size", cells[3], _POSITIVE, "a positive integer"))
        price = int(check_field("price", cells[4], _POSITIVE, "the price times 10000, as a positive integer"))
        side = _SIDES.get(cells[5])
        if side is None:
            raise FieldError("direction", cells[5], "1 (buy) or -1 (sell)")
        if kind != _SUBMISSION:
            return time_s, self._reduce(kind, order_id, size)
        order = self._orders[order_id] = _RecordedOrder(side, decimal_text(price, _PRICE_DECIMALS).decode(), size, size)
        return time_s, NewEvent(order_id, self._symbol, side, str(size), order.price)

    def _reduce(self, kind: str, order_id: str, size: int) -> Event:
        order = self._orders.get(order_id)
        if order is None:
            return _UNKNOWN_ORDER
        size = order.remaining if kind == _DELETION else min(size, order.remaining)
        order.remaining -= size
        if not order.remaining:
            del self._orders[order_id]
        if kind == _EXECUTION:
            completes = "" if order.remaining else order_id
            return NewEvent("", self._symbol, order.side.opposite, str(size), order.price, TimeInForce.IOC, completes)
        order.total -= size
        return ReplaceEvent(order_id, str(order.total)) if order.remaining else CancelEvent(order_id)
