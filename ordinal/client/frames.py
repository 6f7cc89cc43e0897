"""Converts the client's results to a pandas DataFrame for analysis.

`pandas.DataFrame` keeps Decimals, because money must not become inexact by default. This is the explicit step to
floats.
"""

from __future__ import annotations  # `inspect.signature` would fail on a type that only type checkers import

from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any

from msgspec import inspect

if TYPE_CHECKING:
    import pandas

_Row = inspect.StructType | inspect.NamedTupleType


class Rows[Result](list[Result]):
    """A list that knows the type of its rows, so that `to_frame` finds the columns of an empty one."""

    row_type: type[Result]


def make_rows[Result](row_type: type[Result], rows: Iterable[Result]) -> list[Result]:
    """Return the rows as a list that remembers their type."""
    result = Rows(rows)
    result.row_type = row_type
    return result


def to_frame(rows: Iterable[object] | Mapping[str, object]) -> pandas.DataFrame:
    """Return a list of results, or the balances by asset, as a DataFrame that is ready for arithmetic and plots.

    Numbers are floats, times are UTC, and a nested value has columns such as `order.price`. For exact Decimals, use
    `pandas.DataFrame(rows)`. You must install pandas yourself.
    """
    import pandas

    if hasattr(rows, "__struct_fields__") or hasattr(rows, "_fields"):
        remedy = "pass a list such as book.bids or positions.positions, or put one result in a list"
        raise TypeError(f"rows: a {type(rows).__name__} is not a list; {remedy}")
    values = list(rows.values() if isinstance(rows, Mapping) else rows)
    row_type = type(values[0]) if values else getattr(rows, "row_type", None)
    columns = () if row_type is None else _convert_columns(inspect.type_info(row_type), values)
    frame = pandas.DataFrame(dict(columns))
    return frame.set_axis(list(rows)) if isinstance(rows, Mapping) else frame


def _convert_columns(kind: inspect.Type, values: list[Any], name: str = "") -> Iterator[tuple[str, object]]:
    """Yield the columns of some values. Their declared type decides, because all of them may be None."""
    import pandas

    if isinstance(kind, inspect.UnionType):
        kind = next(each for each in kind.types if not isinstance(each, inspect.NoneType))
    if isinstance(kind, _Row):
        for field in kind.fields:
            parts = [None if value is None else getattr(value, field.name) for value in values]
            yield from _convert_columns(field.type, parts, f"{name}.{field.name}" if name else field.name)
    elif isinstance(kind, inspect.DecimalType):
        yield name, pandas.Series(values, dtype=float)
    elif isinstance(kind, inspect.DateTimeType):
        yield name, pandas.to_datetime(values, utc=True)
    else:
        yield name, values or pandas.Series(dtype=object)  # pandas would take an empty list for floats
