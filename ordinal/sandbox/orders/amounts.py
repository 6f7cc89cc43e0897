"""Converts the prices and quantities of a sandbox's orders to and from exact amounts.

An *exact amount* is a fixed-point integer with EXACT_DECIMALS decimal places, as `to_exact` returns it.
"""

import re
from decimal import Decimal
from functools import lru_cache

from exchange.records.amounts import EXACT, EXACT_DECIMALS, to_exact
from exchange.records.trading.entities import Units

ONE = to_exact(1, 0)
_NUMBER = re.compile(rb"-?(\d{1,30}\.?\d{0,30}|\.\d{1,30})")
_SHOWN_DECIMALS = 12


def to_amount(text: str) -> int:
    """Convert decimal text to an exact amount."""
    return int(Decimal(text).scaleb(EXACT_DECIMALS, EXACT))


@lru_cache(maxsize=1_024)
def parse_amount(value: bytes) -> int | None:
    """Convert the value of a client's field to an exact amount. Return None if it is empty or malformed."""
    return to_amount(value.decode()) if _NUMBER.fullmatch(value) else None


@lru_cache(maxsize=1_024)
def format_amount(amount: int) -> bytes:
    """Format an amount, rounded to 12 decimals."""
    rounded = Decimal(round(amount, _SHOWN_DECIMALS - EXACT_DECIMALS)).scaleb(-EXACT_DECIMALS, EXACT)
    return f"{rounded.normalize(EXACT):f}".encode()


@lru_cache(maxsize=1_024)
def measure_units(units: Units) -> tuple[int, int]:
    """Return the tick size and the lot size as exact amounts."""
    tick, tick_decimals, lot, lot_decimals = units
    return to_exact(tick, tick_decimals), to_exact(lot, lot_decimals)
