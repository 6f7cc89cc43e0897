"""The FIX terminal's command language: commands to FIX bodies, and reports to lines and tables. Sans-I/O."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

import simplefix
from rich.table import Table
from rich.text import Text

from exchange.record_text import printable
from exchange.runtime.times import UtcNs
from gateway.fix.codec.fields import Fields, timestamp_text
from gateway.fix.dictionary.tags import (
    NEW_ORDER_SINGLE,
    ORDER_CANCEL_REPLACE_REQUEST,
    ORDER_CANCEL_REQUEST,
    ORDER_STATUS_REQUEST,
    Tag,
)

TIMES_IN_FORCE: Final = {"day": "0", "gtc": "1", "open": "2", "ioc": "3", "fok": "4", "gtd": "6", "close": "7"}
_REDUCTIONS: Final = {
    "SELF_TRADE": "reduced by self-trade prevention",
    "NOTIONAL_TOO_LARGE": "reduced by max_notional",
    "REPLACE_REFUSED": "reduced by the refused replace",
}
_SELF_TRADE_MODES: Final = {"newest": "1", "oldest": "2", "both": "3", "decrement": "100"}
_VALUE_TAGS: Final = {
    "stop": Tag.STOP_PX,
    "show": Tag.MAX_FLOOR,
    "min": Tag.MIN_QTY,
    "stp-id": Tag.SELF_MATCH_PREVENTION_ID,
}
"""The options whose value is sent as typed."""
_EXPIRY: Final = re.compile(r"(\d{4})-(\d\d)-(\d\d)(?:T(\d\d:\d\d)(:\d\d)?Z?)?", re.IGNORECASE)

OPTION_WORDS: Final = (*TIMES_IN_FORCE, *_VALUE_TAGS, "post", "stp")
"""The words that begin an option."""
VALUE_WORDS: Final = {"stp": tuple(_SELF_TRADE_MODES), "@": ("best",)} | dict.fromkeys((*_VALUE_TAGS, "gtd"), ())
"""The words that need a value, each with the keywords that can be that value."""

HELP = """\
buy|sell SYMBOL QUANTITY [@ PRICE] [OPTION ...]        without a price: a market order; @ best: market-to-limit
  day|gtc|ioc|fok|open|close                           time in force; open and close are for those auctions
  gtd 2030-01-31|2030-01-31T15:30                      good till that trading day, or that time in UTC
  stop PRICE                                           wait until a trade reaches PRICE
  show QUANTITY                                        iceberg: display at most QUANTITY
  min QUANTITY                                         with ioc: trade only if the minimum is available
  post                                                 post-only: rejected if it would trade on entry
  stp newest|oldest|both|decrement, stp-id ID          self-trade prevention: what to cancel, and among which orders
short|short-exempt SYMBOL QUANTITY ...                 like sell, marked as a short sale
replace NUMBER [QUANTITY] [@ PRICE] [OPTION ...]       QUANTITY is the new total, including the filled quantity
cancel NUMBER                                          NUMBER is shown after the #
status NUMBER                                          request the order's current status
orders                                                 list this terminal's live orders
book SYMBOL [DEPTH]                                    show the best 10 or DEPTH price levels; 0 shows all
watch|unwatch SYMBOL                                   follow best prices, trades and phases (market data session)
help, quit
A SYMBOL may have spaces, as in VOD LN. Put it in double quotes if a later word does not begin with a letter
For an order from an earlier run: cancel|status ORDERID SYMBOL buy|sell; status gives it a number
On a drop-copy session reports arrive automatically, and the only commands are:
status ORDERID SYMBOL buy|sell, book, help, quit"""

_SIDES = {"buy": "1", "sell": "2", "short": "5", "short-exempt": "6"}
_SIDE = f"(?P<side>{'|'.join(_SIDES)})"
_COMMANDS = (*_SIDES, "replace", "cancel", "status", "orders", "book", "watch", "unwatch", "help", "quit")
SYMBOL: Final = r'(?P<quote>"?)(?P<symbol>(?<=")[ !#-~]+(?=")|[^\s"]+(?: [A-Za-z][^\s"]*)*?)(?P=quote)'
"""A symbol in quotes, or else words of which all but the first begin with a letter, unlike a quantity."""
_OPTION = rf"(?:{'|'.join(OPTION_WORDS)})(?!\S)"
_PRICE_AND_OPTIONS = rf"(?:\s+@\s*(?P<price>\S+))?(?P<options>(?:\s+{_OPTION}.*)?)"
_ORDER = re.compile(rf"{_SIDE}\s+{SYMBOL}\s+(?P<quantity>\S+){_PRICE_AND_OPTIONS}", re.IGNORECASE)
_REPLACE = re.compile(
    rf"replace\s+#?(?P<number>\d+)(?:\s+(?!{_OPTION})(?P<quantity>[^\s@]+))?{_PRICE_AND_OPTIONS}", re.IGNORECASE
)
_CANCEL_OR_STATUS = re.compile(
    rf"(?P<verb>cancel|status)\s+(?:#?(?P<number>\d+)|(?P<order_id>\S+)\s+{SYMBOL}\s+{_SIDE})",
    re.IGNORECASE,
)
_SIDE_NAMES = {side: name for name, side in _SIDES.items()}
_UNPRICED_TYPES = ("1", "3")
"""OrdType(40) of market and stop orders."""
_STATES = {
    "0": "live",
    "1": "partially filled",
    "2": "filled",
    "4": "canceled",
    "8": "rejected",
    "A": "pending",
    "C": "expired",
}
"""Display names by OrdStatus(39)."""
_LIVE = ("0", "1")
_NO_ID = "NONE"

Command = tuple[bytes, bytes]
"""(MsgType, body) to send."""


class InvalidCommandError(ValueError):
    """The line is not a valid command. The message is shown to the user."""


def parse_options(text: str) -> dict[bytes, str]:
    """Parse options, in any order, to FIX fields by tag. Raises InvalidCommandError."""
    fields: dict[bytes, str] = {}
    words = iter(text.split())
    for word in map(str.lower, words):
        value = next(words, "") if word in VALUE_WORDS else ""
        parsed = _parse_option(word, value)
        if not fields.keys().isdisjoint(parsed):
            raise InvalidCommandError(f"{word} conflicts with an earlier option; give only one of them")
        fields |= parsed
    return fields


def _parse_option(word: str, value: str) -> dict[bytes, str]:
    if word == "gtd":
        if (expiry := _EXPIRY.fullmatch(value)) is None:
            raise InvalidCommandError("gtd needs a date or a UTC time, such as 2030-01-31 or 2030-01-31T15:30")
        year, month, day, time_of_day, seconds = expiry.groups()
        date = year + month + day
        if time_of_day:
            return {Tag.TIME_IN_FORCE: "6", Tag.EXPIRE_TIME: f"{date}-{time_of_day}{seconds or ':00'}"}
        return {Tag.TIME_IN_FORCE: "6", Tag.EXPIRE_DATE: date}
    if word in TIMES_IN_FORCE:
        return {Tag.TIME_IN_FORCE: TIMES_IN_FORCE[word]}
    if word == "post":
        return {Tag.EXEC_INST: "6"}
    if word == "stp":
        if value.lower() not in _SELF_TRADE_MODES:
            raise InvalidCommandError(f"stp needs one of: {', '.join(_SELF_TRADE_MODES)}")
        return {Tag.SELF_MATCH_PREVENTION_INSTRUCTION: _SELF_TRADE_MODES[value.lower()]}
    if word not in _VALUE_TAGS:
        raise InvalidCommandError(f"{word} is not an option; allowed: {', '.join(OPTION_WORDS)}")
    if not value:
        raise InvalidCommandError(f"{word} needs a value; type help for the syntax")
    return {_VALUE_TAGS[word]: value}


def format_options(fields: Mapping[bytes, str]) -> str:
    """Format the time in force and options of an order or its report as they are typed."""
    words = [word for word, code in TIMES_IN_FORCE.items() if code == fields.get(Tag.TIME_IN_FORCE)]
    if expiry := fields.get(Tag.EXPIRE_TIME, fields.get(Tag.EXPIRE_DATE, "")):
        words.append(f"{expiry[:4]}-{expiry[4:6]}-{expiry[6:8]}{expiry[8:17].replace('-', 'T')}")
    words += (f"{word} {fields[tag]}" for word, tag in _VALUE_TAGS.items() if tag in fields)
    return " ".join([*words, "post"] if fields.get(Tag.EXEC_INST) == "6" else words)


@dataclass(slots=True)
class TerminalOrder:
    """An order known to this terminal, as entered or as of its latest report."""

    number: int
    cl_ord_id: str
    symbol: str
    side: str
    order_id: str = ""
    quantity: str = ""
    price: str = ""
    order_type: str = "2"
    options: str = ""
    """The time in force and other options, as they are typed."""
    state: str = ""
    leaves: str = ""
    average: str = ""

    def apply_report(self, text: dict[bytes, str]) -> None:
        """Update the order from an ExecutionReport(8)."""
        self.order_id, self.state = text[Tag.ORDER_ID], text[Tag.ORD_STATUS]
        self.leaves, self.average = text[Tag.LEAVES_QTY], text[Tag.AVG_PX]
        self.quantity, self.price = text.get(Tag.ORDER_QTY, self.quantity), text.get(Tag.PRICE, self.price)
        if Tag.ORD_TYPE in text:
            self.order_type, self.options = text[Tag.ORD_TYPE], format_options(text)
        self.side = text.get(Tag.SIDE, self.side)  # a later replace must not change the short-sale marking
        if text[Tag.EXEC_TYPE] in ("5", "I"):
            self.cl_ord_id = text[Tag.CL_ORD_ID]


class Terminal:
    """Tracks this terminal's orders by number. `prefix` makes its ClOrdIDs unique across terminals."""

    def __init__(self, prefix: str) -> None:
        self._prefix = prefix
        self._orders: dict[int, TerminalOrder] = {}
        self._requests = 0
        self._pending: dict[str, TerminalOrder] = {}
        """The order of each unanswered request, by request ID."""

    @property
    def has_pending(self) -> bool:
        """Whether any request is unanswered."""
        return bool(self._pending)

    def command(self, line: str, wall: UtcNs) -> Command | str | Table:
        """Parse a line. Return a message to send or output to display. Raises InvalidCommandError."""
        line = re.sub(r'("[^"]*")|\s+', lambda match: match[1] or " ", line).strip()
        if not line.isprintable():
            raise InvalidCommandError(f"not sent: the line contains unprintable characters: {printable(line)}")
        if line.lower() == "help":
            return HELP
        if line.lower() == "orders":
            return self.live_orders() or "no live orders entered in this terminal"
        if match := _ORDER.fullmatch(line):
            return NEW_ORDER_SINGLE, self._new_order(match, wall)
        if match := _REPLACE.fullmatch(line):
            return ORDER_CANCEL_REPLACE_REQUEST, self._replace(match, wall)
        if match := _CANCEL_OR_STATUS.fullmatch(line):
            order = self._get_by_number(match["number"]) if match["number"] else self._get_or_add(match)
            if match["verb"].lower() == "cancel":
                return ORDER_CANCEL_REQUEST, self._cancel(order, wall)
            return ORDER_STATUS_REQUEST, self._status_request(order)
        raise InvalidCommandError(f"invalid command: {line}\n{HELP}")

    def live_orders(self) -> Table | None:
        """Return a table of this terminal's open and unacknowledged orders, or None if there are none."""
        live = [order for order in self._orders.values() if order.state in _LIVE or order.cl_ord_id in self._pending]
        return _table(live) if live else None

    def _get_by_number(self, number: str) -> TerminalOrder:
        order = self._orders.get(int(number))
        if order is None:
            raise InvalidCommandError(f"there is no order #{number}")
        return order

    def _get_or_add(self, match: re.Match[str]) -> TerminalOrder:
        """Return the order with the given OrderID, assigning it a number if it is new to this terminal."""
        order = self._find_by_order_id(match["order_id"]) or self._add(match["symbol"], match["side"], _NO_ID)
        order.order_id, order.symbol, order.side = match["order_id"], match["symbol"], _SIDES[match["side"].lower()]
        return order

    def _find_by_order_id(self, order_id: str) -> TerminalOrder | None:
        return next((order for order in self._orders.values() if order.order_id == order_id), None)

    def _add(self, symbol: str, side: str, cl_ord_id: str = "") -> TerminalOrder:
        number = len(self._orders) + 1
        order = TerminalOrder(number, cl_ord_id or f"{self._prefix}-{number}", symbol, _SIDES[side.lower()])
        self._orders[number] = order
        return order

    def _new_order(self, match: re.Match[str], wall: UtcNs) -> bytes:
        options, price = {Tag.TIME_IN_FORCE: "0"} | parse_options(match["options"]), match["price"] or ""
        if price.lower() == "best":
            order_type, price = "K", ""
        elif Tag.STOP_PX in options:
            order_type = "4" if price else "3"
        else:
            order_type = "2" if price else "1"
        order = self._add(match["symbol"], match["side"])
        order.quantity, order.price = match["quantity"], price
        order.order_type, order.options = order_type, format_options(options)
        self._pending[order.cl_ord_id] = order
        return encode_body(
            (Tag.CL_ORD_ID, order.cl_ord_id),
            (Tag.SYMBOL, order.symbol),
            (Tag.SIDE, order.side),
            (Tag.TRANSACT_TIME, _time(wall)),
            (Tag.ORDER_QTY, order.quantity),
            (Tag.ORD_TYPE, order_type),
            (Tag.PRICE, order.price),
            *options.items(),
        )

    def _replace(self, match: re.Match[str], wall: UtcNs) -> bytes:
        order = self._get_by_number(match["number"])
        quantity, price = match["quantity"] or order.quantity, match["price"] or order.price
        options = parse_options(match["options"])
        if not (match["quantity"] or match["price"] or options):
            raise InvalidCommandError(f"replace #{order.number} needs a QUANTITY, an @ PRICE or an option")
        if not (quantity and (price or order.order_type in _UNPRICED_TYPES)):
            raise InvalidCommandError(f"#{order.number} has no known quantity or price; run: status {order.number}")
        return encode_body(
            (Tag.ORIG_CL_ORD_ID, order.cl_ord_id),
            (Tag.ORDER_ID, order.order_id),
            (Tag.CL_ORD_ID, self._add_request(order)),
            (Tag.SYMBOL, order.symbol),
            (Tag.SIDE, order.side),
            (Tag.TRANSACT_TIME, _time(wall)),
            (Tag.ORDER_QTY, quantity),
            (Tag.ORD_TYPE, order.order_type),
            (Tag.PRICE, price),
            *options.items(),
        )

    def _cancel(self, order: TerminalOrder, wall: UtcNs) -> bytes:
        return encode_body(
            (Tag.ORIG_CL_ORD_ID, order.cl_ord_id),
            (Tag.ORDER_ID, order.order_id),
            (Tag.CL_ORD_ID, self._add_request(order)),
            (Tag.SYMBOL, order.symbol),
            (Tag.SIDE, order.side),
            (Tag.TRANSACT_TIME, _time(wall)),
        )

    def _status_request(self, order: TerminalOrder) -> bytes:
        return encode_body(
            (Tag.ORD_STATUS_REQ_ID, self._add_request(order)),
            (Tag.ORDER_ID, order.order_id),
            (Tag.CL_ORD_ID, order.cl_ord_id),
            (Tag.SYMBOL, order.symbol),
            (Tag.SIDE, order.side),
        )

    def _add_request(self, order: TerminalOrder) -> str:
        """Register a pending request for an order and return its ID."""
        self._requests += 1
        request = f"{self._prefix}-r{self._requests}"
        self._pending[request] = order
        return request

    def report(self, fields: Fields) -> Text:
        """Process an application message from the venue and return the line to display."""
        text = {name: value.decode("latin-1") for name, value in fields.items()}
        if Tag.AVG_PX in text:
            text[Tag.AVG_PX] = _pad_decimals(text.get(Tag.LAST_PX, text.get(Tag.PRICE, "")), text[Tag.AVG_PX])
        escaped = {name: printable(value) for name, value in text.items()}
        if fields[Tag.MSG_TYPE] == b"B":
            return Text(f"news: {escaped.get(Tag.HEADLINE, '')}: {escaped.get(Tag.TEXT, '')}", "cyan")
        if fields[Tag.MSG_TYPE] == b"r":  # drop copy only; each canceled order has its own report
            summary = Text(f"mass cancel report: {escaped.get(Tag.TOTAL_AFFECTED_ORDERS, '0')} canceled", "yellow")
            return Text(f"{escaped.get(Tag.ON_BEHALF_OF_COMP_ID, '')}: ").append_text(summary)
        if fields[Tag.MSG_TYPE] not in (b"8", b"9"):
            order = self._pending.pop(text.get(Tag.BUSINESS_REJECT_REF_ID, ""), None)
            if order is None:
                return self.rejected(fields)
            return Text(f"#{order.number} rejected: {escaped.get(Tag.TEXT, '')}", "red")
        requested = self._pending.pop(text.get(Tag.ORD_STATUS_REQ_ID, text.get(Tag.CL_ORD_ID, "")), None)
        order = requested or self._find_by_order_id(text[Tag.ORDER_ID])
        if fields[Tag.MSG_TYPE] == b"9":
            request = "replace" if text.get(Tag.CXL_REJ_RESPONSE_TO) == "2" else "cancel"
            summary = Text(f"{request} rejected: {escaped.get(Tag.TEXT, escaped.get(Tag.CXL_REJ_REASON, ''))}", "red")
        else:
            summary = _describe_report(escaped)
            if order is None and escaped[Tag.EXEC_TYPE] == "F":  # fills are normally identified by order number alone
                summary.append(f", OrderID {escaped[Tag.ORDER_ID]}")
            if fields.get(Tag.POSS_RESEND) == b"Y":  # an earlier run may already have shown this report
                summary = Text("possible resend: ").append_text(summary)
            if order is not None and text[Tag.ORDER_ID] != _NO_ID:
                order.apply_report(text)
        if Tag.ON_BEHALF_OF_COMP_ID in text:  # drop copy: show the originating session
            summary = Text(f"{escaped[Tag.ON_BEHALF_OF_COMP_ID]}: ").append_text(summary)
        return summary if order is None else Text(f"#{order.number} ").append_text(summary)

    def rejected(self, fields: Fields) -> Text:
        """Process a Reject(3) and return the line to display. The rejected request gets no other reply."""
        self._pending.clear()
        return describe_reject(fields)


def list_completions(line: str) -> list[str]:
    """Return the keywords that can complete the last word of an unfinished line."""
    *words, partial = re.split(r"\s+", line.lower().lstrip())
    if not words:
        keywords: tuple[str, ...] = _COMMANDS
    elif (words[0] in _SIDES and len(words) >= 3) or (words[0] == "replace" and len(words) >= 2):
        keywords = VALUE_WORDS.get(words[-1], OPTION_WORDS)
    else:
        keywords = ()
    return [keyword for keyword in keywords if keyword.startswith(partial)]


def describe_reject(fields: Fields) -> Text:
    """Return the line for any reject that gives its reason in Text(58)."""
    return Text(f"rejected: {printable(fields.get(Tag.TEXT, b'').decode('latin-1'))}", "red")


def encode_body(*fields: tuple[bytes, str]) -> bytes:
    """Encode the fields, omitting empty ones. The session adds the header and the trailer."""
    message = simplefix.FixMessage()
    for tag, value in fields:
        message.append_pair(tag, value.encode("latin-1", "replace") or None)
    return bytes(message.encode(raw=True))


def _time(wall: UtcNs) -> str:
    return timestamp_text(wall).decode()


def _table(orders: list[TerminalOrder]) -> Table:
    table = Table(box=None, pad_edge=False)
    for column in ("#", "side", "quantity", "symbol", "price", "TIF", "left", "average", "OrderID"):
        table.add_column(column, justify="right" if column in ("#", "quantity", "price", "left", "average") else "left")
    for order in orders:
        side = _SIDE_NAMES[order.side]
        cells = (
            str(order.number),
            side,
            order.quantity,
            order.symbol,
            order.price or "market",
            order.options,
            order.leaves,
            order.average,
            order.order_id or "unacknowledged",
        )
        table.add_row(*(Text(printable(cell)) for cell in cells), style="green" if side == "buy" else "red")
    return table


def _describe_report(text: dict[bytes, str]) -> Text:
    """Describe an ExecutionReport(8) according to its ExecType(150)."""
    order_id, reason = f"OrderID {text[Tag.ORDER_ID]}", text.get(Tag.TEXT, "")
    match text[Tag.EXEC_TYPE]:
        case "0":
            return Text(f"accepted: {_order_text(text)}, {order_id}")
        case "F":
            last = f"{_side(text)} {text[Tag.LAST_QTY]} {text[Tag.SYMBOL]} @ {text[Tag.LAST_PX]}"
            average = f"average {text[Tag.AVG_PX]}, ExecID {text[Tag.EXEC_ID]}"
            return Text(f"traded: {last}{_describe_fee(text)}, {text[Tag.LEAVES_QTY]} left, {average}", "bold green")
        case "5":
            priorities = {"0": ", kept time priority", "1": ", lost time priority"}
            priority = priorities.get(text.get(Tag.PRIORITY_INDICATOR, ""), "")
            return Text(f"replaced: {_order_text(text)}, {text[Tag.LEAVES_QTY]} left{priority}, {order_id}", "cyan")
        case "4":
            return Text(f"canceled{': ' if reason else ''}{reason}, {text[Tag.CUM_QTY]} filled, {order_id}", "yellow")
        case "C":
            return Text(f"expired, {text[Tag.CUM_QTY]} filled, {order_id}", "yellow")
        case "D" | "L":
            return Text(
                f"{_name_restatement(text)}: {_order_text(text)}, {text[Tag.LEAVES_QTY]} left, {order_id}", "cyan"
            )
        case "G" | "H":
            event = "trade busted" if text[Tag.EXEC_TYPE] == "H" else "trade corrected to"
            last = f"{_side(text)} {text[Tag.LAST_QTY]} {text[Tag.SYMBOL]} @ {text[Tag.LAST_PX]}"
            totals = f"{text[Tag.CUM_QTY]} filled, {text[Tag.LEAVES_QTY]} left, average {text[Tag.AVG_PX]}"
            reference = f"was ExecID {text[Tag.EXEC_REF_ID]}"
            return Text(f"{event}: {last}{_describe_fee(text)}, {totals}, {reference}", "bold yellow")
        case "8":
            return Text(f"rejected: {reason or text.get(Tag.ORD_REJ_REASON, '')}, {order_id}", "red")
        case "I" if text[Tag.ORD_STATUS] == "8":
            return Text(f"status unknown: {reason}", "red")
        case "I":
            state = _STATES.get(text[Tag.ORD_STATUS], f"OrdStatus {text[Tag.ORD_STATUS]}")
            return Text(
                f"{state}: {_order_text(text)}, {text[Tag.LEAVES_QTY]} left, average {text[Tag.AVG_PX]}, {order_id}",
                "cyan",
            )
    return Text(f"ExecType {text[Tag.EXEC_TYPE]}: {_order_text(text)}")


def _describe_fee(text: dict[bytes, str]) -> str:
    if Tag.COMMISSION not in text:
        return ""
    return f", fee {text[Tag.COMMISSION]} {text.get(Tag.COMM_CURRENCY, '')}".rstrip()


def _name_restatement(text: dict[bytes, str]) -> str:
    if text.get(Tag.WORKING_INDICATOR) == "Y":
        return "triggered"
    code, _, _ = text.get(Tag.TEXT, "").partition(":")
    return _REDUCTIONS.get(code, "restated")


def _order_text(text: dict[bytes, str]) -> str:
    price = " at market" if text.get(Tag.ORD_TYPE) in _UNPRICED_TYPES else ""
    if Tag.PRICE in text:
        price = f" @ {text[Tag.PRICE]}"
    quantity, symbol = text.get(Tag.ORDER_QTY, "?"), text.get(Tag.SYMBOL, "?")
    return f"{_side(text)} {quantity} {symbol}{price} {format_options(text)}".rstrip()


def _pad_decimals(price: str, average: str) -> str:
    """Pad an average price to at least the decimals of `price`: 10.5 becomes 10.50 next to 10.50."""
    whole, _, decimals = average.partition(".")
    decimals = decimals.ljust(len(price.partition(".")[2]), "0")
    return f"{whole}.{decimals}" if decimals else whole


def _side(text: dict[bytes, str]) -> str:
    return _SIDE_NAMES.get(text.get(Tag.SIDE, ""), "?")
