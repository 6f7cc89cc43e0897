"""Tables for the terminal and for Markdown."""

from collections.abc import Iterable, Sequence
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


def as_markdown(source: Table) -> str:
    """Format a table with its title and caption as Markdown."""
    header = [str(column.header) for column in source.columns]
    rule = ["---:" if column.justify == "right" else "---" for column in source.columns]
    rows = zip(*(column.cells for column in source.columns), strict=True)
    lines = "".join(f"| {' | '.join(row)} |\n" for row in (header, rule, *rows))
    return f"### {source.title}\n\n{lines}" + (f"\n{source.caption}\n" if source.caption else "")


def spread(values: Sequence[float]) -> dict[str, float]:
    """Return the median, minimum and maximum."""
    return {"median": round(median(values), 1), "min": round(min(values), 1), "max": round(max(values), 1)}


def as_range(values: dict[str, float]) -> str:
    """Format the result of `spread` for a table."""
    return f"{values['median']} ({values['min']} to {values['max']})"
