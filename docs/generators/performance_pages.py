"""Write the figures of docs/figures.json into README.md and docs/performance.md, and draw the latency plot.

The text between `<!-- figures: NAME -->` and `<!-- end -->` is replaced. NAME is a part of `make bench`, `conditions`,
or `summary`, which is the README's table.
"""

import re
from collections.abc import Mapping
from pathlib import Path

import msgspec

from docs.generators.figures import PUBLISHED, Cell, Part, Run, Table, format_cell
from docs.generators.latency_plot import draw_latency

_DOCS = PUBLISHED.parent
_PLOT = "images/latency.svg"
_BLOCK = re.compile(r"<!-- figures: (\w+) -->\n.*?<!-- end -->", re.DOTALL)
_SUMMARY_COLUMNS = ["Measure", "Real venue", "Bare venue", "QuickFIX", "QuickFIX, synced"]
_COMPARED_MEASURES = {
    "Answered orders/s, with drop copies": "Saturated, orders/s",
    "Median latency of a lone order, ms": "One order at a time, p50, ms",
    "Median latency at 2,000 orders/s, ms": "2,000 orders/s, p50, ms",
}
"""The summary's rows that compare the bare venue with QuickFIX, and the name of each in the part `latency`."""


def performance_pages() -> dict[Path, str]:
    """Return the text of each file that has figures."""
    parts = msgspec.json.decode(PUBLISHED.read_bytes(), type=dict[str, Part])
    points = [point for table in parts["latency"].tables for point in table.points]
    pages = (_DOCS.parent / "README.md", _DOCS / "performance.md")
    return {page: insert_figures(page.read_text(), parts) for page in pages} | {_DOCS / _PLOT: draw_latency(points)}


def insert_figures(page: str, parts: Mapping[str, Part]) -> str:
    """Return the page with new text between its markers."""
    return _BLOCK.sub(lambda it: f"<!-- figures: {it[1]} -->\n{_format_block(it[1], parts)}\n<!-- end -->", page)


def describe_run(run: Run) -> str:
    """Return a sentence with the commit, the date and the machine."""
    machine = run.machine
    return (
        f"Commit {run.commit}{' with uncommitted changes' if run.dirty else ''}, measured on {run.date[:10]}: "
        f"{machine.cores} cores of {machine.cpu}, {machine.memory_gib} GiB, Python {machine.python}, "
        f"disk sync p50 {run.sync_p50_us:,} µs and p99 {run.sync_p99_us:,} µs."
    )


def _format_block(name: str, parts: Mapping[str, Part]) -> str:
    if name == "summary":
        return _format_summary(parts["booking"], parts["latency"], parts["market_data"])
    if name == "conditions":
        return _format_conditions(parts)
    if name not in parts:
        return f"The published run is older than this benchmark. To measure it, run `make bench ONLY={name}`."
    return "\n\n".join(
        f"{f'![Latency by order rate]({_PLOT})' if table.points else ''}\n\n{table.title}:\n\n".lstrip()
        + _format_table(table)
        for table in parts[name].tables
    )


def _format_summary(booking: Part, latency: Part, market_data: Part) -> str:
    """Lead with the real venue. Only the bare one, in the layout `standard`, was measured beside QuickFIX."""
    booked = _find_row(booking, "Booked orders/s")
    rows = [["Booked orders/s, without drop copies", booked["Real venue"], booked["Bare venue"], None, None]]
    for label, measure in _COMPARED_MEASURES.items():
        row = _find_row(latency, measure)
        rows.append([label, None, row["standard"], row["QuickFIX"], row["QuickFIX, synced"]])
    lead = _find_row(market_data, "500 requests/s, 10 subscribers, FIX")
    rows.append(["Median lead of a fill at 500 orders/s, with 10 subscribers, ms", None, lead["standard"], None, None])
    runs = {"First row": booking.run, "Middle rows": latency.run, "Last row": market_data.run}
    conditions = describe_run(booking.run)
    if len(set(runs.values())) > 1:
        conditions = "\n".join(f"{label}: {describe_run(run)}" for label, run in runs.items())
    return f"{_format_table(Table('Summary', _SUMMARY_COLUMNS, rows))}\n\n{conditions}"


def _find_row(part: Part, measure: str) -> dict[str, Cell]:
    """Return a row of the part's first table, by column."""
    table = part.tables[0]
    [row] = (row for row in table.rows if row[0] == measure)
    return dict(zip(table.columns, row, strict=True))


def _format_conditions(parts: Mapping[str, Part]) -> str:
    """Describe each run. There are several if a part was repeated or replaced."""
    runs = dict.fromkeys(part.run for part in parts.values())
    paragraphs = []
    for run in runs:
        own = {name: part for name, part in parts.items() if part.run == run}
        names = f"Parts {', '.join(f'`{name}`' for name in own)}. " if len(runs) > 1 else ""
        paragraphs.append(
            f"{names}{describe_run(run)} The load average at the start was {run.load_average:.2f}, and the hypervisor "
            f"withheld at most {max(part.steal_percent for part in own.values()):.1f} % of a part's CPU time."
        )
    minutes = sum(part.seconds for part in parts.values()) / 60
    return "\n\n".join([*paragraphs, f"The [results]({PUBLISHED.name}) took {minutes:.0f} minutes to measure."])


def _format_table(table: Table) -> str:
    rule = ["---", *["---:"] * (len(table.columns) - 1)]
    rows = [table.columns, rule, *([format_cell(cell) for cell in row] for row in table.rows)]
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


if __name__ == "__main__":
    for path, text in performance_pages().items():
        path.write_text(text)
