"""Tables for the terminal."""

from collections.abc import Iterable, Mapping, Sequence
from statistics import median

from rich.table import Table

Cell = str | int | float


def table(title: str, columns: Sequence[str], rows: Iterable[Sequence[Cell]]) -> Table:
    """Build a titled table with every column but the first right-aligned."""
    result = Table(title=title, title_justify="left")
    for number, column in enumerate(columns):
        result.add_column(column, justify="right" if number else "left")
    for row in rows:
        result.add_row(*(_text(cell) for cell in row))
    return result


def _text(cell: Cell) -> str:
    return f"{cell:,}" if isinstance(cell, int) else str(cell)


def cpu_table(title: str, cpu: Mapping[str, float], resident: Mapping[str, float] | None = None) -> Table:
    """Tabulate CPU per order and, if given, memory by process."""
    memory = resident or {}
    columns = ["process", "CPU µs per order", "RSS MiB"] if memory else ["process", "CPU µs per order"]
    rows = [[name, used, *([memory.get(name, "")] if memory else [])] for name, used in cpu.items()]
    return table(title, columns, rows)


def spread(values: Sequence[float]) -> dict[str, float]:
    """Return the median, minimum and maximum."""
    return {"median": round(median(values), 1), "min": round(min(values), 1), "max": round(max(values), 1)}


def as_range(values: dict[str, float]) -> str:
    """Format the result of `spread` for a table."""
    return f"{values['median']} ({values['min']} to {values['max']})"
