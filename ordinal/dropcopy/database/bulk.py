"""Bulk statements that bypass SQLAlchemy's per-row work."""

from collections.abc import Callable, Collection, Sequence
from typing import Any

from sqlalchemy import ColumnElement, Connection, Table, any_, func

from ordinal.dropcopy.database.amount import Amount, FeesText, format_amount, format_fees

_ENCODERS: dict[type, Callable[[Any], str]] = {Amount: format_amount, FeesText: format_fees}

_COPIED_ROWS = 5000


def insert_rows(connection: Connection, table: Table, rows: Sequence[tuple[Any, ...]]) -> None:
    """Insert tuples that hold every column of `table` in order, with COPY on PostgreSQL. A duplicate key raises."""
    if not rows:
        return
    if any(encoders := [_ENCODERS.get(type(column.type)) for column in table.columns]):
        columns = [
            [None if value is None else encode(value) for value in values] if encode else values
            for encode, values in zip(encoders, zip(*rows, strict=True), strict=True)
        ]
        rows = list(zip(*columns, strict=True))
    _insert_encoded(connection, table, rows)


def copy_table(scratch: Connection, target: Connection, table: Table) -> None:
    """Insert all rows of a SQLite table into the same table of another database, in bounded memory."""
    result = scratch.exec_driver_sql(f"SELECT * FROM {table.name}")  # as stored, without decoding amounts
    while rows := result.fetchmany(_COPIED_ROWS):
        _insert_encoded(target, table, list(map(tuple, rows)))


def _insert_encoded(connection: Connection, table: Table, rows: Sequence[tuple[Any, ...]]) -> None:
    names = ", ".join(f'"{column.name}"' for column in table.columns)
    if connection.dialect.name == "sqlite":
        markers = ", ".join("?" * len(table.columns))
        connection.exec_driver_sql(f"INSERT INTO {table.name} ({names}) VALUES ({markers})", list(rows))
        return
    driver: Any = connection.connection.driver_connection
    with driver.cursor() as cursor, cursor.copy(f"COPY {table.name} ({names}) FROM STDIN") as copy:
        for row in rows:
            copy.write_row(row)


def is_among(connection: Connection, column: ColumnElement[str], values: Collection[str]) -> ColumnElement[bool]:
    """Return `column IN values`, for texts without SOH. PostgreSQL gets one parameter, which is much faster."""
    if connection.dialect.name == "sqlite":
        return column.in_(values)
    return column == any_(func.string_to_array("\x01".join(values), "\x01"))
