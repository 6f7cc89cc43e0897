"""Generate docs/decisions/README.md from the decision records."""

import re
from pathlib import Path

_DIRECTORY = Path(__file__).parents[1] / "decisions"
_SUPERSEDED = re.compile(r"^(?:partly )?superseded by .*?\[decision \d+\]\([^)]+\)", re.MULTILINE | re.IGNORECASE)

_INTRODUCTION = """\
# Decision records

Each record gives the reasons for one design choice. The [architecture](../internals/architecture.md)
describes the result.

When a decision replaces another, begin the older record's text with "Superseded by" or "Partly superseded by" and a
link, as in [decision 30](0030-reply-routing-fields.md). This page is generated from the records by `make docs`.

| Number | Decision | Status |
|---|---|---|
"""


def decisions_page() -> str:
    """Return the text of the page."""
    return _INTRODUCTION + "".join(_format_row(record) for record in sorted(_DIRECTORY.glob("[0-9]*.md")))


def _format_row(record: Path) -> str:
    heading, _, text = record.read_text().partition("\n")
    number, _, title = heading.removeprefix("# ").partition(". ")
    superseded = _SUPERSEDED.search(text)
    return f"| {number} | [{title}]({record.name}) | {superseded[0] if superseded else ''} |\n"


if __name__ == "__main__":
    print(decisions_page(), end="")
