"""Converts the rows of a LOBSTER message file or an order CSV file to events. Sans-I/O.

A LOBSTER row has the time, type, order id, size, price and direction. An order CSV file has a header, and one request
per row. Prices and quantities are decimal text.
"""

import re
from dataclasses import dataclass

from msgspec import Struct

from exchange.records.codec import decimal_text
from exchange.records.tables import format_value
from ordinal.fix_tools.requests import FixSide, FixTimeInForce

SYMBOL = re.compile(r"[!-~]([ -~]{0,30}[!-~])?")
SYMBOL_TEXT = "1 to 32 printable ASCII characters, without a space at either end"
_SECONDS = re.compile(r"[0-9]{1,12}(\.[0-9]*)?")

_REQUIRED_COLUMNS = ("time", "action", "order_id", "side", "quantity", "price")
_COLUMNS = (*_REQUIRED_COLUMNS, "symbol", "time_in_force")
_DECIMAL = re.compile(r"(?=.*[1-9])[0-9]{1,18}(\.[0-9]{1,18})?")
_DECIMAL_TEXT = "a positive decimal number, such as 10 or 10.25"


class NewEvent(Struct, frozen=True):
    """A new order. Later events refer to it by `order_id`, unless that is empty.

    If the recording shows that this order fills the remainder of a resting order, `completes` is that one's `order_id`.
    """

    order_id: str
    symbol: str
    side: FixSide
    quantity: str
    price: str
    time_in_force: FixTimeInForce = FixTimeInForce.DAY
    completes: str = ""


class ReplaceEvent(Struct, frozen=True):
    """A replace. `quantity` is the new total, including the filled quantity. An empty value is left unchanged."""

    order_id: str
    quantity: str
    price: str = ""


class CancelEvent(Struct, frozen=True):
    """A cancel of an order's whole remainder."""

    order_id: str


class Skip(Struct, frozen=True):
    """A valid row for which nothing is sent."""

    reason: str


Event = NewEvent | ReplaceEvent | CancelEvent | Skip


class Row(Struct, frozen=True):
    """An event with its line number, from 1, and its recorded time in seconds."""

    line: int
    time_s: float
    event: Event


class FieldError(ValueError):
    """A field of a row is invalid. The message has the field, the value and the allowed values."""

    def __init__(self, field: str, value: str, allowed: str) -> None:
        problem = f"{format_value(value)} is not allowed" if value else "missing"
        super().__init__(f"{field}: {problem}; allowed: {allowed}")


def check_field(field: str, value: str, pattern: re.Pattern[str], allowed: str) -> str:
    """Return `value`. Raise FieldError unless it matches `pattern`."""
    if not pattern.fullmatch(value):
        raise FieldError(field, value, allowed)
    return value


def parse_time(value: str) -> float:
    """Parse a row's time in seconds. Raise FieldError if it is invalid."""
    return float(check_field("time", value, _SECONDS, "seconds as a decimal number, such as 34200.25"))


_FILE_NAME = re.compile(r"([A-Za-z0-9.]{1,32})_[0-9]{4}-[0-9]{2}-[0-9]{2}_")
_ORDER_ID = re.compile(r"[0-9]{1,20}")
_POSITIVE = re.compile(r"[1-9][0-9]{0,17}")
_PRICE_DECIMALS = 4
_SIDES = {"1": FixSide.BUY, "-1": FixSide.SELL}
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

    side: FixSide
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
        time_cell, kind, id_cell, size_cell, price_cell, direction = cells[:6]
        time_s = parse_time(time_cell)
        if kind in _SKIPPED_TYPES:
            return time_s, _SKIPPED_TYPES[kind]
        if kind not in (_SUBMISSION, _PARTIAL_CANCEL, _DELETION, _EXECUTION):
            raise FieldError("type", kind, "1 to 7")
        order_id = check_field("order id", id_cell, _ORDER_ID, "an integer")
        size = int(check_field("size", size_cell, _POSITIVE, "a positive integer"))
        price = int(check_field("price", price_cell, _POSITIVE, "the price times 10000, as a positive integer"))
        side = _SIDES.get(direction)
        if side is None:
            raise FieldError("direction", direction, "1 (buy) or -1 (sell)")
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
            return NewEvent(
                order_id="",
                symbol=self._symbol,
                side=order.side.opposite,
                quantity=str(size),
                price=order.price,
                time_in_force=FixTimeInForce.IOC,
                completes=completes,
            )
        order.total -= size
        return ReplaceEvent(order_id, str(order.total)) if order.remaining else CancelEvent(order_id)


class OrderCsvFormat:
    """Parses rows according to a header. `symbol`, if given, replaces the symbol of every row."""

    def __init__(self, header: list[str], symbol: str | None) -> None:
        """Raise FieldError if the header is invalid."""
        self._header = [name.lower() for name in header]
        self._symbol = symbol
        for name in self._header:
            if name not in _COLUMNS or self._header.count(name) > 1:
                raise FieldError("column", name, f"{', '.join(_COLUMNS)}, once each; a LOBSTER file has no header")
        for name in _REQUIRED_COLUMNS:
            if name not in self._header:
                raise FieldError(f"column {name}", "", f"a header with at least {', '.join(_REQUIRED_COLUMNS)}")

    def parse_row(self, cells: list[str]) -> tuple[float, Event]:
        """Return a row's time in seconds and its event. Raise FieldError if it is invalid."""
        if len(cells) != len(self._header):
            raise FieldError("number of fields", str(len(cells)), f"{len(self._header)}, as in the header")
        row = dict.fromkeys(_COLUMNS, "") | dict(zip(self._header, cells, strict=True))
        time_s, action = parse_time(row["time"]), row["action"].lower()
        if action not in ("new", "replace", "cancel"):
            raise FieldError("action", row["action"], "new, replace or cancel")
        for name in ("quantity", "price"):
            if row[name]:
                check_field(name, row[name], _DECIMAL, _DECIMAL_TEXT)
        return time_s, self._parse_new(row) if action == "new" else _parse_change(action, row)

    def _parse_new(self, row: dict[str, str]) -> NewEvent:
        symbol = self._symbol or check_field("symbol", row["symbol"], SYMBOL, f"{SYMBOL_TEXT}; or pass --symbol")
        side = FixSide.__members__.get(row["side"].upper())
        if side is None:
            raise FieldError("side", row["side"], "buy or sell")
        time_in_force = FixTimeInForce.__members__.get(row["time_in_force"].upper() or "DAY")
        if time_in_force is None:
            raise FieldError("time_in_force", row["time_in_force"], "day, gtc, ioc, fok or empty")
        if not row["quantity"]:
            raise FieldError("quantity", "", _DECIMAL_TEXT)
        return NewEvent(
            order_id=row["order_id"],
            symbol=symbol,
            side=side,
            quantity=row["quantity"],
            price=row["price"],
            time_in_force=time_in_force,
        )


def _parse_change(action: str, row: dict[str, str]) -> ReplaceEvent | CancelEvent:
    if not row["order_id"]:
        raise FieldError("order_id", "", "the order_id of an earlier new order")
    if action == "cancel":
        if row["quantity"]:
            raise FieldError("quantity", row["quantity"], "empty in a cancel; to reduce an order, use replace")
        return CancelEvent(row["order_id"])
    if row["time_in_force"]:
        raise FieldError("time_in_force", row["time_in_force"], "empty in a replace")
    if not row["quantity"] and not row["price"]:
        raise FieldError("quantity", "", "a new quantity, a new price or both")
    return ReplaceEvent(row["order_id"], row["quantity"], row["price"])
