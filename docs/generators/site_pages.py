"""The pages that only the site has, and the Markdown that their generators share."""

import re
from collections.abc import Iterable
from typing import NamedTuple


class SitePage(NamedTuple):
    """A page of Markdown. `name` is that of its file, without the suffix."""

    name: str
    title: str
    text: str


def join_blocks(blocks: Iterable[str]) -> str:
    """Return a page's text from its headings, paragraphs and tables. Empty ones are left out."""
    return "\n\n".join(filter(None, blocks)) + "\n"


def escape(text: str) -> str:
    """Escape what Markdown would take for HTML, a link or emphasis, except in code."""
    entities = {"<": "&lt;", "*": "&#42;", "[": "&#91;"}
    return re.sub(r"`[^`]*`|[<*\[]", lambda found: entities.get(found[0], found[0]), text)


def format_table(headings: tuple[str, ...], rows: Iterable[tuple[str, ...]]) -> str:
    """Return a table. The last column is left out if it is empty."""
    cells = [[" ".join(cell.split()) for cell in row] for row in rows]
    width = len(headings) if any(row[-1] for row in cells) else len(headings) - 1
    return "\n".join(f"| {' | '.join(row[:width])} |" for row in (headings, ["---"] * width, *cells))
