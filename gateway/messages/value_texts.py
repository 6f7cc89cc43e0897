"""Formats the order attributes, quantities, prices, times and trade dates of reports, and caches the results."""

import re
from collections.abc import Callable, Iterable
from typing import Final

from exchange.record_text import fee_text, find_fee_currency, price_text, quantity_text, shortest_text
from exchange.records.trading.entities import Units
from exchange.records.trading.order_entry import OrderOptions, OrderType
from exchange.records.trading.reference_data import CalendarSet
from exchange.records.trading.trade_tape import Fee, Notional
from exchange.reference.trading_calendar import TradingCalendar
from exchange.runtime.times import DAY_NS, UtcNs
from gateway.fix.codec.fields import timestamp_text
from gateway.fix.dictionary.tags import Tag
from gateway.messages.dictionary.echo import ECHOED_TERMS

AVG_PX_DECIMALS: Final = 8
"""The number of decimals to which AvgPx(6) is rounded, half up.

If the tick size has more decimals, AvgPx is rounded to that many instead.
"""

ORDER_TYPE_CODES: Final = {int(it): "K" if it is OrderType.MARKET_TO_LIMIT else str(int(it)) for it in OrderType}
"""OrdType(40) for each OrderType."""

_STOP_TYPES: Final = (OrderType.STOP, OrderType.STOP_LIMIT)
_ECHOED_TERM: Final = re.compile(rb"\x01(%b)=" % b"|".join(ECHOED_TERMS))
_CACHE_SIZE: Final = 16_384
_SharedAttributes = tuple[str | None, str, int, int, int, OrderOptions | None]
"""The account, symbol, side, order type, time in force and options of an order."""


class _Cache[Key, Value](dict[Key, Value]):
    """A cache that is populated on demand and cleared when full. A hit runs no Python code."""

    def __init__(self, make: Callable[[Key], Value], capacity: int = _CACHE_SIZE) -> None:
        super().__init__()
        self._make = make
        self._capacity = capacity

    def __missing__(self, key: Key) -> Value:
        if len(self) >= self._capacity:
            self.clear()
        value = self[key] = self._make(key)
        return value


class UnitTexts:
    """Caches of formatted values for one tick size and lot size.

    `quantities` is keyed by lots, and `prices` and `averages` by ticks. `attributes` and `price_fields` hold complete
    FIX fields, with their tags. `price_fields[None]`, for a market order, is empty.
    """

    __slots__ = ("attributes", "averages", "price_fields", "prices", "quantities")

    def __init__(self, units: Units) -> None:
        self.quantities = _Cache[int, str](lambda lots: quantity_text(lots, units))
        self.prices = _Cache[int, str](lambda ticks: price_text(ticks, units))
        self.averages = _Cache[int, str](lambda ticks: average_price(ticks, 1, units))
        self.price_fields = _Cache[int | None, str](
            lambda ticks: "" if ticks is None else f"44={self.prices[ticks]}\x01"
        )
        self.attributes = _Cache(self._format_attributes)

    def _format_attributes(self, shared: _SharedAttributes) -> str:
        """Format the attributes that precede OrderQty(38) in every type of ExecutionReport, including any options."""
        account, symbol, side, order_type, time_in_force, options = shared
        code = ORDER_TYPE_CODES.get(order_type, order_type)
        text = f"{format_optional(Tag.ACCOUNT, account)}55={symbol}\x0154={side}\x0140={code}\x0159={time_in_force}\x01"
        if options is not None:
            text = _append_echo(text + self._format_options(options), options.echo)
        # WorkingIndicator(636)=N marks an untriggered stop. The order type is enough to tell, because a triggered stop
        # gets another order type.
        return f"{text}636=N\x01" if order_type in _STOP_TYPES else text

    def _format_options(self, options: OrderOptions) -> str:
        """Format the options. Self-trade prevention is left out, because many engines' dictionaries lack its tags."""
        fields = (
            (Tag.MIN_QTY, options.min_qty and self.quantities[options.min_qty]),
            (Tag.STOP_PX, options.stop_price and self.prices[options.stop_price]),
            (Tag.MAX_FLOOR, options.max_floor and self.quantities[options.max_floor]),
            (Tag.EXEC_INST, options.post_only and "6"),
            (Tag.EXPIRE_TIME, options.expire_time and timestamp_text(options.expire_time).decode()),
            (Tag.EXPIRE_DATE, options.expire_date),
        )
        return "".join(f"{tag.decode()}={value}\x01" for tag, value in fields if value)


def _append_echo(text: str, echo: bytes) -> str:
    """Append the echoed fields. If an echoed tag is in ECHOED_TERMS, remove the venue's own field with that tag."""
    for tag in _ECHOED_TERM.findall(b"\x01" + echo):
        text = re.sub(f"\x01{tag.decode()}=[^\x01]*", "", text)
    return text + echo.decode("latin-1")


UNIT_TEXTS: Final = _Cache(UnitTexts)
"""The UnitTexts for each combination of tick size and lot size."""

TIME_TEXTS: Final = _Cache[int, str](lambda time: timestamp_text(time).decode(), capacity=1_024)
"""A cache of formatted TransactTime(60) values, by nanoseconds UTC.

All reports from one block of the log have the same time. The cache is small, because only recent times are used again.
"""


def average_price(notional: Notional, cum_qty: int, units: Units) -> str:
    """Format AvgPx(6) as notional * tick size / cum_qty, rounded once half up, without trailing zeros.

    `notional` is in ticks times lots, and `cum_qty` in lots. The result is 0 for an order without fills.
    """
    if not cum_qty:
        return "0"
    mantissa, decimals, _, _ = units
    places = AVG_PX_DECIMALS if decimals <= AVG_PX_DECIMALS else decimals
    numerator = int(notional) * mantissa * 10**places
    denominator = cum_qty * 10**decimals
    return shortest_text((2 * numerator + denominator) // (2 * denominator), places)


def format_optional(tag: bytes, value: str | None) -> str:
    """Format a field, or return an empty string if the value is None."""
    return "" if value is None else f"{tag.decode()}={value}\x01"


def format_fee(fee: Fee | None) -> str:
    """Format Commission(12) as an absolute amount with its currency, or return an empty string if there is no fee."""
    if fee is None:
        return ""
    return f"12={fee_text(fee)}\x0113=3\x01{format_optional(Tag.COMM_CURRENCY, find_fee_currency(fee))}"


SECURITY_ID_SOURCES = {"isin": "4", "cusip": "1", "sedol": "2", "ric": "5", "figi": "S"}
"""SecurityIDSource(22) for each kind of identifier."""


def join_symbols(symbols: Iterable[str]) -> str:
    """Separate symbols by spaces. A symbol that has a space is put in double quotes."""
    return " ".join(f'"{symbol}"' if " " in symbol else symbol for symbol in symbols)


class TradeDates:
    """Converts times to TradeDate(75): the trading day on which a time falls.

    Each symbol partition has its own copy of the calendar. This class uses the copy of the oldest partition. A calendar
    change never affects earlier times, so a resent report has the same TradeDate as the original (decision 82).
    """

    __slots__ = ("_calendar", "_calendars", "_end", "_start", "_text")

    def __init__(self) -> None:
        self._calendars: dict[tuple[UtcNs, str], TradingCalendar] = {}
        self._calendar = TradingCalendar()
        # A cache of the last date formatted: the start and end of that trading day, and its text.
        self._start = self._end = 0
        self._text = ""

    def apply(self, partition: str, created: UtcNs, record: CalendarSet, now: UtcNs) -> None:
        """Apply a partition's calendar record, which was sequenced at `now`.

        `created` is the time of the partition's first reference data, and shows which partition is the oldest.
        """
        self._calendars.setdefault((created, partition), TradingCalendar()).apply(record, now)
        self._calendar = self._calendars[min(self._calendars)]
        self._start = self._end = 0

    def set_back(self, partition: str, created: UtcNs, now: UtcNs) -> None:
        """Adjust a partition's calendar after the operator has set its venue time back to `now`."""
        if (created, partition) in self._calendars:
            self._calendars[created, partition].set_back(now)
            self._start = self._end = 0

    def format(self, time: UtcNs) -> str:
        """Return the trade date of a time as YYYYMMDD."""
        if not self._start <= time < self._end:
            day = self._calendar.find_day(time)
            self._start, self._end = self._calendar.find_span(day)
            self._text = timestamp_text(day * DAY_NS)[:8].decode()
        return self._text

    def find_span(self, midnight: UtcNs) -> tuple[UtcNs, UtcNs]:
        """Return the times at which a trading day starts and ends. `midnight` is 00:00 UTC on its date."""
        return self._calendar.find_span(midnight // DAY_NS)


UTC_DATES = TradeDates()
"""The trade dates of a venue whose days end at midnight UTC."""
