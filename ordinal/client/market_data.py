"""The public data that the member's client returns, and the numbers and times that it takes."""

import math
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal, InvalidOperation
from fractions import Fraction

from ordinal.api.errors import ApiError
from ordinal.api.public_messages import CandleFields, Side, Status, TradeFields
from ordinal.api.schemas import Response

Number = Decimal | int | str | float
"""A price or a quantity. A float stands for the digits that `print` shows."""
Moment = datetime | date | str
"""A time with a zone, a UTC day, or ISO 8601 text of either."""

_FLOAT_ERROR = Fraction(1, 10**6)
"""A float this close to a whole number of ticks or lots is that number. Otherwise 0.1 + 0.2 would round up to 0.31."""


class Instrument(Response, frozen=True):
    """An instrument's terms and status. `max_price` is the most that one unit of a collateralized contract can pay."""

    symbol: str
    base: str
    quote: str
    tick: Decimal
    lot: Decimal
    min_notional: Decimal | None
    cash_settled: bool = False
    description: str | None = None
    max_price: Decimal | None = None
    max_position: Decimal | None = None
    name: str | None = None
    status: Status = "continuous"
    closes_at: datetime | None = None
    settlement_price: Decimal | None = None

    def round_price(self, price: Number, side: Side) -> Decimal:
        """Round to the tick, never to a worse price: down for a buy, and up for a sell."""
        if side not in ("buy", "sell"):
            raise ApiError("invalid_request", f"side: {side!r} is not allowed; allowed: buy, sell")
        ticks = _count_steps(price, self.tick)
        return (math.floor(ticks) if side == "buy" else math.ceil(ticks)) * self.tick

    def round_quantity(self, quantity: Number) -> Decimal:
        """Round to the lot, never to a larger size. The result may be zero."""
        return math.trunc(_count_steps(quantity, self.lot)) * self.lot


class Trade(TradeFields[Decimal, datetime], frozen=True):
    """A trade. Its `id` is the `trade_id` of its fills. `aggressor` is None in an auction."""


class Candle(CandleFields[Decimal, datetime], frozen=True):
    """The trades of the interval that begins at `start`: their prices, their total quantity and their number."""


def read_number(number: Number) -> Decimal:
    """Return the exact value of a number. Raises ApiError."""
    try:
        if (value := Decimal(str(number))).is_finite():
            return value
    except InvalidOperation:
        pass
    raise ApiError("invalid_request", f"{number!r} is not a number")


def _count_steps(number: Number, step: Decimal) -> Fraction:
    steps = Fraction(read_number(number)) / Fraction(step)
    is_whole = isinstance(number, float) and abs(steps - round(steps)) < _FLOAT_ERROR
    return Fraction(round(steps)) if is_whole else steps


def format_bound(name: str, moment: Moment) -> str:
    """Return the `start` or the `end` of a range as text. The range includes the whole of a day. Raises ApiError."""
    value = _parse_moment(moment) if isinstance(moment, str) else moment
    if isinstance(value, datetime):
        if value.utcoffset() is not None:
            return value.isoformat()
    elif isinstance(value, date):
        return (datetime.combine(value, time(), UTC) + timedelta(days=name == "end")).isoformat()
    allowed = 'a time with a zone, such as datetime.now(UTC) or "2030-01-31T09:30Z", or a date'
    raise ApiError("invalid_request", f"{name}: {moment!r} is not allowed; allowed: {allowed}")


def _parse_moment(text: str) -> date | None:
    for kind in (date, datetime):
        try:
            return kind.fromisoformat(text)
        except ValueError:
            pass
    return None
