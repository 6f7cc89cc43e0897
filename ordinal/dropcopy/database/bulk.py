"""Bulk statements that bypass SQLAlchemy's per-row work."""

import json
from collections.abc import Callable, Collection, Sequence
from typing import Any

from sqlalchemy import ColumnElement, Connection, Table, any_, func, select

from ordinal.dropcopy.database.schema import Amount, FeesText, format_amount, format_fees

_ENCODERS: dict[type, Callable[[Any], str]] = {Amount: format_amount, FeesText: format_fees}
_COPIED_ROWS = 5000
_STATEMENT_ROWS = 100
"""The number of rows per INSERT on SQLite.

The driver releases the GIL for each statement, and must then wait to get it back. One row per statement would be slow.
"""
_Columns = dict[str, Sequence[Any]]


def insert_rows(connection: Connection, table: Table, rows: Sequence[tuple[Any, ...]]) -> None:
    """Insert tuples that hold every column of `table` in order, with COPY on PostgreSQL. A duplicate key raises."""
    if not rows:
        return
    columns = _transpose(table, rows)
    for name, values in columns.items():
        if encode := _ENCODERS.get(type(table.c[name].type)):
            texts = {value: None if value is None else encode(value) for value in set(values)}
            columns[name] = list(map(texts.__getitem__, values))
    _insert_columns(connection, table, columns)


def copy_table(scratch: Connection, target: Connection, table: Table) -> None:
    """Insert all rows of a SQLite table into the same table of another database, in bounded memory."""
    result = scratch.exec_driver_sql(f"SELECT * FROM {table.name}")  # as stored, without decoding amounts
    while rows := result.fetchmany(_COPIED_ROWS):
        _insert_columns(target, table, _transpose(table, rows))


def _transpose(table: Table, rows: Sequence[Sequence[Any]]) -> _Columns:
    """Return the values by column name. Columns that are NULL throughout are left out, because NULL is slow to bind."""
    columns = zip(table.columns.keys(), zip(*rows, strict=True), strict=True)
    return {name: values for name, values in columns if values[0] is not None or values.count(None) < len(values)}


def _insert_columns(connection: Connection, table: Table, columns: _Columns) -> None:
    names = ", ".join(f'"{name}"' for name in columns)
    if connection.dialect.name == "sqlite":
        statement, markers = f"INSERT INTO {table.name} ({names}) VALUES ", f"({', '.join('?' * len(columns))})"
        # Insert either _STATEMENT_ROWS rows or one row per statement, so that the driver need only cache two
        # statements.
        values, width = _interleave(list(columns.values())), len(columns)
        size = width * _STATEMENT_ROWS
        whole = len(values) - len(values) % size
        if batches := [values[at : at + size] for at in range(0, whole, size)]:
            connection.exec_driver_sql(statement + ", ".join([markers] * _STATEMENT_ROWS), batches)
        if rest := [values[at : at + width] for at in range(whole, len(values), width)]:
            connection.exec_driver_sql(statement + markers, rest)
        return
    driver: Any = connection.connection.driver_connection
    with driver.cursor() as cursor, cursor.copy(f"COPY {table.name} ({names}) FROM STDIN") as copy:
        for row in zip(*columns.values(), strict=True):
            copy.write_row(row)


def _interleave(columns: list[Sequence[Any]]) -> tuple[Any, ...]:
    """Return the values row by row, without building the rows."""
    values: list[Any] = [None] * (len(columns) * len(columns[0]))
    for index, column in enumerate(columns):
        values[index :: len(columns)] = column
    return tuple(values)


def is_among(connection: Connection, column: ColumnElement[str], values: Collection[str]) -> ColumnElement[bool]:
    """Return `column IN values` with a single bound parameter, which is much faster. No value may contain SOH."""
    if connection.dialect.name == "sqlite":
        return column.in_(select(func.json_each(json.dumps(list(values))).table_valued("value")))
    return column == any_(func.string_to_array("\x01".join(values), "\x01"))
