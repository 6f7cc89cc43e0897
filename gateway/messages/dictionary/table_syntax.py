"""Reads the text tables of this package."""

from collections.abc import Iterable, Iterator


def split_rows(table: str) -> Iterator[list[str]]:
    """Split a table into rows of words. An indented line continues the previous row."""
    for line in table.replace("\n  ", " ").strip().splitlines():
        yield line.split()


def expand_ranges(texts: Iterable[str]) -> Iterator[bytes]:
    """Expand tag numbers and inclusive ranges such as `200-202`."""
    for text in texts:
        first, _, last = text.partition("-")
        yield from (b"%d" % tag for tag in range(int(first), int(last or first) + 1))
