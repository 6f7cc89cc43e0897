"""Converts the rows of an order CSV file, which has a header and one request per row. Sans-I/O."""

import re

from ordinal.fix_tools.replay.events import (
    SYMBOL,
    SYMBOL_TEXT,
    CancelEvent,
    Event,
    FieldError,
    NewEvent,
    ReplaceEvent,
    check_field,
    parse_time,
)
from ordinal.fix_tools.requests import Side, TimeInForce

_REQUIRED_COLUMNS = ("time", "action", "order_id", "side", "quantity", "price")
_COLUMNS = (*_REQUIRED_COLUMNS, "symbol", "time_in_force")
_POSITIVE = re.compile(r"(?=.*[1-9])[0-9]{1,18}(\.[0-9]{1,18})?")
_POSITIVE_TEXT = "a positive decimal number, such as 10 or 10.25"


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
                check_field(name, row[name], _POSITIVE, _POSITIVE_TEXT)
        return time_s, self._parse_new(row) if action == "new" else _parse_change(action, row)

    def _parse_new(self, row: dict[str, str]) -> NewEvent:
        symbol = self._symbol or check_field("symbol", row["symbol"], SYMBOL, f"{SYMBOL_TEXT}; or pass --symbol")
        side = Side.__members__.get(row["side"].upper())
        if side is None:
            raise FieldError("side", row["side"], "buy or sell")
        time_in_force = TimeInForce.__members__.get(row["time_in_force"].upper() or "DAY")
        if time_in_force is None:
            raise FieldError("time_in_force", row["time_in_force"], "day, gtc, ioc, fok or empty")
        if not row["quantity"]:
            raise FieldError("quantity", "", _POSITIVE_TEXT)
        return NewEvent(row["order_id"], symbol, side, row["quantity"], row["price"], time_in_force)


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
