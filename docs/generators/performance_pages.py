"""Write the figures of docs/figures.json into the README and the performance pages, and draw the latency plot.

The text between `<!-- figures: NAME -->` and `<!-- end -->` is replaced. NAME is one of these:

- A summary of performance_summaries.py.
- A part of `make bench`, for all its tables. `PART: TEXT` gives only those whose title begins with TEXT.
- `machine` for a sentence about the run, or `conditions` for the details.
"""

import re
from collections.abc import Mapping
from pathlib import Path

import msgspec

from docs.generators.figures import PUBLISHED, Part, Run, Table, format_cell
from docs.generators.latency_plot import draw_latency
from docs.generators.performance_summaries import SUMMARIES

_DOCS = PUBLISHED.parent
_PAGES = (_DOCS.parent / "README.md", _DOCS / "performance.md", _DOCS / "reference" / "benchmarks.md")
_PLOT = _DOCS / "images" / "latency.svg"
_BLOCK = re.compile(r"<!-- figures: ([^\n]+) -->\n.*?<!-- end -->", re.DOTALL)


def read_published() -> dict[str, Part]:
    """Return the published results, by the name of their part."""
    return msgspec.json.decode(PUBLISHED.read_bytes(), type=dict[str, Part])


def performance_pages() -> dict[Path, str]:
    """Return the text of each file that has figures."""
    parts = read_published()
    points = [point for table in parts["latency"].tables for point in table.points]
    return {page: insert_figures(page.read_text(), parts) for page in _PAGES} | {_PLOT: draw_latency(points)}


def insert_figures(page: str, parts: Mapping[str, Part]) -> str:
    """Return the page with new text between its markers. Raise ValueError if a marker selects no table."""
    return _BLOCK.sub(lambda it: f"<!-- figures: {it[1]} -->\n{_format_block(it[1], parts)}\n<!-- end -->", page)


def describe_run(run: Run) -> str:
    """Return a sentence with the commit, the date and the machine."""
    machine = run.machine
    return (
        f"Commit {run.commit}{' with uncommitted changes' if run.dirty else ''}, measured on {run.date[:10]}: "
        f"{machine.cores} cores of {machine.cpu}, {machine.memory_gib} GiB, Python {machine.python}, "
        f"disk sync p50 {run.sync_p50_us:,} µs and p99 {run.sync_p99_us:,} µs."
    )


def _format_block(marker: str, parts: Mapping[str, Part]) -> str:
    if marker == "machine":
        is_one_run = len({part.run for part in parts.values()}) == 1
        return describe_run(parts["latency"].run) + ("" if is_one_run else " Some figures are from another run.")
    if marker == "conditions":
        return _format_conditions(parts)
    name, _, title = marker.partition(": ")
    sources = SUMMARIES[name].parts if name in SUMMARIES else (name,)
    if missing := ",".join(source for source in sources if source not in parts):
        return f"The published run is older than this benchmark. To measure it, run `make bench ONLY={missing}`."
    if name in SUMMARIES:
        return _format_table(SUMMARIES[name].build(*(parts[source] for source in sources)))
    tables = [table for table in parts[name].tables if table.title.startswith(title)]
    if not tables:
        raise ValueError(f"the part {name} has no table whose title begins with {title!r}")
    return "\n\n".join(map(_format_table, tables))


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
    return "\n\n".join([*paragraphs, f"The parts took {minutes:.0f} minutes in all."])


def _format_table(table: Table) -> str:
    rule = ["---", *["---:"] * (len(table.columns) - 1)]
    rows = [table.columns, rule, *([format_cell(cell) for cell in row] for row in table.rows)]
    caption = f"{table.title}:\n\n" if table.title else ""
    return caption + "\n".join(f"| {' | '.join(row)} |" for row in rows)


if __name__ == "__main__":
    for path, text in performance_pages().items():
        path.write_text(text)
