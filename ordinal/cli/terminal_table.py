"""Shows a list of the operator API as a table that fits the terminal.

The columns are the fields of the items, so a new field needs no change here. A session has thirty, so a field is left
out if every item has its default. If the table is still too wide, some fields go below their rows. No value is cut off,
because an operator copies IDs from here.
"""

import textwrap
from collections.abc import Sequence
from typing import NamedTuple

import msgspec
from msgspec.structs import FieldInfo

from exchange.record_text import printable
from ordinal.cli.ledger_output import format_rows

_GAP = 2
_INDENT = "    "
_EMPTY = "-"


class _Column(NamedTuple):
    """A field's text in each row, and the rows in which it has another value than its default."""

    name: str
    cells: list[str]
    set_rows: set[int]
    is_required: bool

    @property
    def width(self) -> int:
        return max(map(len, (self.name, *self.cells)))


def format_table(items: Sequence[msgspec.Struct], width: int) -> list[str]:
    """Return the lines of a table of items of one type, for a terminal with `width` columns."""
    if not items:
        return ["none"]
    every_column = (_build_column(field, items) for field in msgspec.structs.fields(items[0]))
    columns = [column for column in every_column if column.set_rows]
    inside = _select_fitting(columns, width)
    below = [column for column in columns if column not in inside]
    heading, *rows = format_rows([{it.name: it.cells[row] for it in inside} for row in range(len(items))])
    lines = [heading]
    for row, line in enumerate(rows):
        lines.append(line)
        lines += _wrap_fields([f"{it.name}: {it.cells[row]}" for it in below if row in it.set_rows], width)
    return lines


def _build_column(field: FieldInfo, items: Sequence[msgspec.Struct]) -> _Column:
    default = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
    values = [getattr(item, field.name) for item in items]
    cells = [printable(_format_cell(msgspec.to_builtins(value))) for value in values]
    if field.required:
        set_rows = {row for row, cell in enumerate(cells) if cell != _EMPTY}
    else:
        set_rows = {row for row, value in enumerate(values) if value != default}
    return _Column(field.encode_name, cells, set_rows, field.required)


def _format_cell(value: object) -> str:
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, dict):
        cells = {key: _format_cell(item) for key, item in value.items()}
        return " ".join(f"{key}={cell}" for key, cell in cells.items() if cell != _EMPTY) or _EMPTY
    if isinstance(value, list | tuple):
        return ",".join(map(_format_cell, value)) or "[]"
    return _EMPTY if value is None or value == "" else str(value)


def _select_fitting(columns: Sequence[_Column], width: int) -> list[_Column]:
    """Return the first column, which names the row, and those of the others that fit beside it, in their order."""
    first, *others = columns
    chosen, room = {first.name}, width - first.width
    # Every row has the required fields, so as many of them as possible get a column. Settings get the remaining room.
    required = sorted((it for it in others if it.is_required), key=lambda it: max(map(len, it.cells)))
    settings = [it for it in others if not it.is_required]
    for column in (*required, *settings):
        if _GAP + column.width <= room:
            chosen.add(column.name)
            room -= _GAP + column.width
    return [column for column in columns if column.name in chosen]


def _wrap_fields(fields: Sequence[str], width: int) -> list[str]:
    """Return indented lines with the fields of one row. A field is split only if it is longer than a line."""
    lines: list[str] = []
    for field in fields:
        has_room = lines and len(lines[-1]) + _GAP + len(field) <= width
        if has_room and not lines[-1].startswith(2 * _INDENT):
            lines[-1] += " " * _GAP + field
        else:
            lines += textwrap.wrap(
                field,
                width,
                initial_indent=_INDENT,
                subsequent_indent=2 * _INDENT,
                break_long_words=False,
                break_on_hyphens=False,
            )
    return lines
