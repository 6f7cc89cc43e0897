"""Generate docs/decisions/README.md from the decision records."""

import re
from dataclasses import dataclass
from pathlib import Path

_DIRECTORY = Path(__file__).parents[1] / "decisions"
_HEADER = re.compile(r"# (?P<number>\d+)\. (?P<title>.+)\n\nArea: (?P<area>.+)\n")

AREAS = (
    "The log",
    "Decoders and compatibility",
    "Matching and market data",
    "FIX sessions",
    "Ledger and credit",
    "HTTP APIs and security",
    "Configuration and operation",
    "The JetStream cluster",
    "Performance",
    "Drop-copy ingestion",
    "Sandbox, game and packaging",
)
"""The sections of the index, in order."""

_FOR_NEWCOMERS = (62, 10, 45, 157, 14, 43, 69, 85, 126, 124, 19, 20, 38, 57, 53, 51, 56, 138, 176, 11)
"""The records that explain the most, in the order in which to read them."""

_INTRODUCTION = """\
# Decision records

The [architecture](../internals/architecture.md) says how Ordinal works. A decision record says why, for a choice that a
maintainer could wrongly undo. Numbers have gaps, because a record is deleted when it no longer applies.

`make docs` generates this page from the records.
See [how to write one](../../CONTRIBUTING.md#writing-a-decision-record).
"""


@dataclass(frozen=True)
class Record:
    """The header of a decision record."""

    path: Path
    number: int
    title: str
    area: str


def read_records() -> list[Record]:
    """Return the records by number. Raises ValueError if one lacks its header or has an unknown area."""
    return [_read_record(path) for path in sorted(_DIRECTORY.glob("[0-9]*.md"))]


def _read_record(path: Path) -> Record:
    header = _HEADER.match(path.read_text())
    if header is None:
        raise ValueError(f'{path.name} must begin with "# NUMBER. TITLE", an empty line and "Area: AREA"')
    if header["area"] not in AREAS:
        raise ValueError(f"{path.name} has the unknown area {header['area']!r}; use one of {AREAS}")
    return Record(path, int(header["number"]), header["title"], header["area"])


def decisions_page() -> str:
    """Return the text of the page."""
    records = read_records()
    by_number = {record.number: record for record in records}
    sections = {"Read these first": [by_number[number] for number in _FOR_NEWCOMERS]}
    sections |= {area: [record for record in records if record.area == area] for area in AREAS}
    return _INTRODUCTION + "".join(_format_section(heading, listed) for heading, listed in sections.items())


def _format_section(heading: str, records: list[Record]) -> str:
    rows = "".join(f"| {record.number} | [{record.title}]({record.path.name}) |\n" for record in records)
    return f"\n## {heading}\n\n| Number | Decision |\n|---|---|\n{rows}"


if __name__ == "__main__":
    print(decisions_page(), end="")
