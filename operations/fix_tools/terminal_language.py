"""What one types at the FIX terminal and what it says back. Pure: text to FIX bodies, reports to lines and tables."""

import re
from dataclasses import dataclass

from rich.table import Table
from rich.text import Text

from gateway.fix.codec.fields import Fields, timestamp_text
from gateway.fix.dictionary.tags import (
    NEW_ORDER_SINGLE,
    ORDER_CANCEL_REPLACE_REQUEST,
    ORDER_CANCEL_REQUEST,
    ORDER_STATUS_REQUEST,
)
from operations.history.record_text import printable

HELP = """\
buy|sell SYMBOL QUANTITY [@ PRICE] [day|gtc|ioc|fok]   without a price: a market order
short|short-exempt SYMBOL QUANTITY ...                 like sell, marked as a short sale
replace NUMBER [QUANTITY] [@ PRICE]                    QUANTITY is the new total, what has traded included
cancel NUMBER                                          NUMBER is the one behind the #
status NUMBER                                          what the venue says of it now
orders                                                 the live orders of this terminal
help, quit
An order of an earlier terminal: cancel|status ORDERID SYMBOL buy|sell; status gives it a number
On a drop copy reports come by themselves, and nothing can be traded: status ORDERID SYMBOL buy|sell, help, quit"""

_SIDES = {"buy": "1", "sell": "2", "short": "5", "short-exempt": "6"}
_SIDE = f"(?P<side>{'|'.join(_SIDES)})"
_ORDER = re.compile(
    rf"{_SIDE}\s+(?P<symbol>\S+)\s+(?P<quantity>\S+)(?:\s+@\s*(?P<price>\S+))?"
    r"(?:\s+(?P<tif>day|gtc|ioc|fok))?",
    re.IGNORECASE,
)
_REPLACE = re.compile(
    r"replace\s+#?(?P<number>\d+)(?:\s+(?P<quantity>[^\s@]+))?(?:\s+@\s*(?P<price>\S+))?", re.IGNORECASE
)
_ASK = re.compile(
    rf"(?P<what>cancel|status)\s+(?:#?(?P<number>\d+)|(?P<order_id>\S+)\s+(?P<symbol>\S+)\s+{_SIDE})",
    re.IGNORECASE,
)
_TIMES_IN_FORCE = {"day": "0", "gtc": "1", "ioc": "3", "fok": "4"}
_SIDE_NAMES = {side: name for name, side in _SIDES.items()}
_TIME_IN_FORCE_NAMES = {code: name for name, code in _TIMES_IN_FORCE.items()}
_STATES = {
    "0": "live", "1": "partly filled", "2": "filled", "4": "canceled", "8": "rejected", "C": "expired",
}  # fmt: skip
"""By OrdStatus(39)."""
_LIVE = ("0", "1")
_NO_ID = "NONE"

Command = tuple[bytes, bytes]
"""(MsgType, body) to send."""


class NotUnderstoodError(ValueError):
    """A line that is no command; the text says what is."""


@dataclass(slots=True)
class TypedOrder:
    """An order of this terminal, as it was typed or as its last report left it."""

    number: int
    cl_ord_id: str
    symbol: str
    side: str
    order_id: str = ""
    quantity: str = ""
    price: str = ""
    time_in_force: str = ""
    state: str = ""
    leaves: str = ""
    average: str = ""

    def take(self, text: dict[bytes, str]) -> None:
        """What an ExecutionReport(8) says of the order."""
        self.order_id, self.state, self.leaves, self.average = text[b"37"], text[b"39"], text[b"151"], text[b"6"]
        self.quantity, self.price = text.get(b"38", self.quantity), text.get(b"44", self.price)
        self.time_in_force = text.get(b"59", self.time_in_force)
        self.side = text.get(b"54", self.side)  # a later replace must not change the short-sale marking
        if text[b"150"] in ("5", "I"):
            self.cl_ord_id = text[b"11"]


class Terminal:
    """Orders of this terminal by number. `prefix` makes its ClOrdIDs unlike those of any other."""

    def __init__(self, prefix: str) -> None:
        self._prefix = prefix
        self._orders: dict[int, TypedOrder] = {}
        self._requests = 0
        self._awaited: dict[str, TypedOrder] = {}
        """By the id of a request that has had no answer yet: the order it is about."""

    @property
    def waits(self) -> bool:
        """Whether a request has had no answer yet."""
        return bool(self._awaited)

    def command(self, line: str, wall: int) -> Command | str | Table:
        """A message to send, or something to show. NotUnderstoodError for anything else."""
        line = " ".join(line.split())
        if not line.isprintable():
            raise NotUnderstoodError(f"not sent, for it has characters that cannot be seen: {printable(line)}")
        if line.lower() == "help":
            return HELP
        if line.lower() == "orders":
            return self.live_orders() or "no live orders entered in this terminal"
        if match := _ORDER.fullmatch(line):
            return NEW_ORDER_SINGLE, self._new_order(match, wall)
        if match := _REPLACE.fullmatch(line):
            return ORDER_CANCEL_REPLACE_REQUEST, self._replace(match, wall)
        if match := _ASK.fullmatch(line):
            order = self._numbered(match["number"]) if match["number"] else self._named(match)
            if match["what"].lower() == "cancel":
                return ORDER_CANCEL_REQUEST, self._cancel(order, wall)
            return ORDER_STATUS_REQUEST, self._ask_status(order)
        raise NotUnderstoodError(f"not understood: {line}\n{HELP}")

    def live_orders(self) -> Table | None:
        """The orders of this terminal that are live, or may be since the venue has not answered; None without any."""
        live = [order for order in self._orders.values() if order.state in _LIVE or order.cl_ord_id in self._awaited]
        return _table(live) if live else None

    def _numbered(self, number: str) -> TypedOrder:
        order = self._orders.get(int(number))
        if order is None:
            raise NotUnderstoodError(f"there is no order #{number}")
        return order

    def _named(self, match: re.Match[str]) -> TypedOrder:
        """The order of an OrderID; one that this terminal has not seen gets a number."""
        order = self._with_order_id(match["order_id"]) or self._add(match["symbol"], match["side"], _NO_ID)
        order.order_id, order.symbol, order.side = match["order_id"], match["symbol"], _SIDES[match["side"].lower()]
        return order

    def _with_order_id(self, order_id: str) -> TypedOrder | None:
        return next((order for order in self._orders.values() if order.order_id == order_id), None)

    def _add(self, symbol: str, side: str, cl_ord_id: str = "") -> TypedOrder:
        number = len(self._orders) + 1
        order = TypedOrder(number, cl_ord_id or f"{self._prefix}-{number}", symbol, _SIDES[side.lower()])
        self._orders[number] = order
        return order

    def _new_order(self, match: re.Match[str], wall: int) -> bytes:
        order = self._add(match["symbol"], match["side"])
        order.quantity, order.price = match["quantity"], match["price"] or ""
        order.time_in_force = _TIMES_IN_FORCE[(match["tif"] or "day").lower()]
        self._awaited[order.cl_ord_id] = order
        return _body(
            ("11", order.cl_ord_id), ("55", order.symbol), ("54", order.side), ("60", _time(wall)),
            ("38", order.quantity), ("40", "2" if order.price else "1"), ("44", order.price),
            ("59", order.time_in_force),
        )  # fmt: skip

    def _replace(self, match: re.Match[str], wall: int) -> bytes:
        order = self._numbered(match["number"])
        quantity, price = match["quantity"] or order.quantity, match["price"] or order.price
        if not (match["quantity"] or match["price"]):
            raise NotUnderstoodError(f"replace #{order.number} by what? A QUANTITY, an @ PRICE, or both")
        if not (quantity and price):
            raise NotUnderstoodError(f"#{order.number} has no known quantity or price; status {order.number} asks")
        return _body(
            ("41", order.cl_ord_id), ("37", order.order_id), ("11", self._request(order)), ("55", order.symbol),
            ("54", order.side), ("60", _time(wall)), ("38", quantity), ("40", "2"), ("44", price),
        )  # fmt: skip

    def _cancel(self, order: TypedOrder, wall: int) -> bytes:
        return _body(
            ("41", order.cl_ord_id), ("37", order.order_id), ("11", self._request(order)), ("55", order.symbol),
            ("54", order.side), ("60", _time(wall)),
        )  # fmt: skip

    def _ask_status(self, order: TypedOrder) -> bytes:
        return _body(
            ("790", self._request(order)), ("37", order.order_id), ("11", order.cl_ord_id), ("55", order.symbol),
            ("54", order.side),
        )  # fmt: skip

    def _request(self, order: TypedOrder) -> str:
        """A new id for a request about an order."""
        self._requests += 1
        request = f"{self._prefix}-r{self._requests}"
        self._awaited[request] = order
        return request

    def report(self, fields: Fields) -> Text:
        """One line for an application message of the venue."""
        text = {name: value.decode("latin-1") for name, value in fields.items()}
        if b"6" in text:
            text[b"6"] = _with_decimals_of(text.get(b"31", text.get(b"44", "")), text[b"6"])
        shown = {name: printable(value) for name, value in text.items()}
        if fields[b"35"] == b"B":
            return Text(f"news: {shown.get(b'148', '')}: {shown.get(b'58', '')}", "cyan")
        if fields[b"35"] == b"r":  # on a drop copy: the orders have lines of their own
            said = Text(f"mass cancel answered: {shown.get(b'533', '0')} canceled", "yellow")
            return Text(f"{shown.get(b'115', '')}: ").append_text(said)
        if fields[b"35"] not in (b"8", b"9"):
            self._awaited.clear()
            return Text(f"rejected: {shown.get(b'58', '')}", "red")
        asked = self._awaited.pop(text.get(b"790", text.get(b"11", "")), None)
        order = asked or self._with_order_id(text[b"37"])
        if fields[b"35"] == b"9":
            request = "replace" if text.get(b"434") == "2" else "cancel"
            said = Text(f"{request} rejected: {shown.get(b'58', shown.get(b'102', ''))}", "red")
        else:
            said = _describe_report(shown)
            if order is None and shown[b"150"] == "F":  # the one line without its OrderID, for most have a number
                said.append(f", OrderID {shown[b'37']}")
            if fields.get(b"97") == b"Y":  # known already, if an earlier terminal of the session lived to show it
                said = Text("sent again: ").append_text(said)
            if order is not None and text[b"37"] != _NO_ID:
                order.take(text)
        if b"115" in text:  # a drop copy: whose report it is
            said = Text(f"{shown[b'115']}: ").append_text(said)
        return said if order is None else Text(f"#{order.number} ").append_text(said)

    def rejected(self, fields: Fields) -> Text:
        """One line for a Reject(3) of one of our messages, which will have no other answer."""
        self._awaited.clear()
        return Text(f"rejected: {printable(fields.get(b'58', b'').decode('latin-1'))}", "red")


def _body(*fields: tuple[str, str]) -> bytes:
    """The fields that have a value."""
    return "".join(f"{tag}={value}\x01" for tag, value in fields if value).encode("latin-1", "replace")


def _time(wall: int) -> str:
    return timestamp_text(wall).decode()


def _table(orders: list[TypedOrder]) -> Table:
    table = Table(box=None, pad_edge=False)
    for column in ("#", "side", "quantity", "symbol", "price", "for", "left", "average", "OrderID"):
        table.add_column(column, justify="right" if column in ("#", "quantity", "price", "left", "average") else "left")
    for order in orders:
        side, time_in_force = _SIDE_NAMES[order.side], _TIME_IN_FORCE_NAMES.get(order.time_in_force, "")
        cells = (
            str(order.number), side, order.quantity, order.symbol, order.price or "market", time_in_force, order.leaves,
            order.average, order.order_id or "not answered",
        )  # fmt: skip
        table.add_row(*(Text(printable(cell)) for cell in cells), style="green" if side == "buy" else "red")
    return table


def _describe_report(text: dict[bytes, str]) -> Text:
    """An ExecutionReport(8) by its ExecType(150)."""
    order_id, why = f"OrderID {text[b'37']}", text.get(b"58", "")
    match text[b"150"]:
        case "0":
            return Text(f"accepted: {_order_text(text)}, {order_id}")
        case "F":
            last = f"{_side(text)} {text[b'32']} {text[b'55']} @ {text[b'31']}"
            average = f"average {text[b'6']}, ExecID {text[b'17']}"
            return Text(f"traded: {last}, {text[b'151']} left, {average}", "bold green")
        case "5":
            place = {"0": ", place kept", "1": ", place lost"}.get(text.get(b"638", ""), "")
            return Text(f"replaced: {_order_text(text)}, {text[b'151']} left{place}, {order_id}", "cyan")
        case "4":
            return Text(f"canceled{': ' if why else ''}{why}, {text[b'14']} done, {order_id}", "yellow")
        case "C":
            return Text(f"expired, {text[b'14']} done, {order_id}", "yellow")
        case "D":
            return Text(f"lives on: {_order_text(text)}, {text[b'151']} left, {order_id}", "cyan")
        case "8":
            return Text(f"rejected: {why or text.get(b'103', '')}, {order_id}", "red")
        case "I" if text[b"39"] == "8":
            return Text(f"status unknown: {why}", "red")
        case "I":
            state = _STATES.get(text[b"39"], f"OrdStatus {text[b'39']}")
            return Text(f"{state}: {_order_text(text)}, {text[b'151']} left, average {text[b'6']}, {order_id}", "cyan")
    return Text(f"ExecType {text[b'150']}: {_order_text(text)}")


def _order_text(text: dict[bytes, str]) -> str:
    price = f" @ {text[b'44']}" if b"44" in text else " at market" if text.get(b"40") == "1" else ""
    time_in_force = _TIME_IN_FORCE_NAMES.get(text.get(b"59", ""), "")
    return f"{_side(text)} {text.get(b'38', '?')} {text.get(b'55', '?')}{price} {time_in_force}".rstrip()


def _with_decimals_of(price: str, average: str) -> str:
    """An average with at least as many decimals as a price: 10.5 beside 10.50 is 10.50."""
    whole, _, decimals = average.partition(".")
    decimals = decimals.ljust(len(price.partition(".")[2]), "0")
    return f"{whole}.{decimals}" if decimals else whole


def _side(text: dict[bytes, str]) -> str:
    return _SIDE_NAMES.get(text.get(b"54", ""), "?")
