"""A column type for exact decimal amounts."""

from decimal import Decimal
from typing import Any

from sqlalchemy import Dialect, Numeric, Text, TypeDecorator
from sqlalchemy.types import TypeEngine


def format_amount(value: Decimal) -> str:
    """Return decimal text without an exponent or trailing zeros. Raise ValueError for NaN or infinity."""
    if not value.is_finite():
        raise ValueError(f"amount {value!r} is not a finite Decimal")
    text = f"{value:f}" if value else "0"
    return text.rstrip("0").rstrip(".") if "." in text else text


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
