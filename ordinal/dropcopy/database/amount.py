"""Column types for exact decimal amounts."""

from decimal import Decimal
from typing import Any

from sqlalchemy import Dialect, Numeric, Text, TypeDecorator
from sqlalchemy.types import TypeEngine

Fees = tuple[tuple[str, Decimal], ...]
"""Currencies in alphabetical order, each with an amount other than 0. The currency is empty if it was not reported."""


def format_amount(value: Decimal) -> str:
    """Return decimal text without an exponent or trailing zeros. Raise ValueError for NaN or infinity."""
    if not value.is_finite():
        raise ValueError(f"amount {value!r} is not a finite Decimal")
    text = f"{value:f}" if value else "0"
    return text.rstrip("0").rstrip(".") if "." in text else text


def format_fees(fees: Fees) -> str:
    """Return text such as `0.001 BTC + 90 USDT`, `2.5` or `0`."""
    if not fees:
        return "0"
    return " + ".join(f"{format_amount(amount)} {currency}".rstrip() for currency, amount in fees)


class Amount(TypeDecorator[Decimal]):
    """A Decimal of any precision: NUMERIC on PostgreSQL, and text on SQLite, whose NUMERIC is a float.

    Do arithmetic and ordering in Python, never in SQL.
    """

    impl = Text
    cache_ok = True

    def load_dialect_impl(self, dialect: Dialect) -> TypeEngine[Any]:
        """Select the storage type."""
        return dialect.type_descriptor(Text() if dialect.name == "sqlite" else Numeric())

    def process_bind_param(self, value: Decimal | None, dialect: Dialect) -> str | None:
        """Encode a value."""
        return None if value is None else format_amount(value)

    def process_result_value(self, value: Any, dialect: Dialect) -> Decimal | None:
        """Decode a value."""
        return None if value is None else Decimal(value)


class FeesText(TypeDecorator[Fees]):
    """Fees, stored as the text of `format_fees`."""

    impl = Text
    cache_ok = True

    def process_bind_param(self, value: Fees | None, dialect: Dialect) -> str | None:
        """Encode a value."""
        return None if value is None else format_fees(value)

    def process_result_value(self, value: Any, dialect: Dialect) -> Fees | None:
        """Decode a value."""
        if value is None:
            return None
        parts = [] if value == "0" else [part.partition(" ") for part in value.split(" + ")]
        return tuple((currency, Decimal(amount)) for amount, _, currency in parts)
