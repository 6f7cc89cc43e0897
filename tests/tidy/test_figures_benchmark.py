"""The published figures name the run that they come from, and the pages show them."""

import re
from pathlib import Path
from xml.etree import ElementTree

import msgspec
import pytest
from msgspec.structs import replace

from bench.parts import PARTS, PUBLISHED_PARTS, PublicationError, collect_results, replace_published
from docs.generators.figures import PUBLISHED, Machine, Part, Point, Run, Table
from docs.generators.latency_plot import draw_latency
from docs.generators.performance_pages import insert_figures, performance_pages
from docs.generators.performance_summaries import SUMMARIES

RUN = Run(
    commit="0123abcd",
    dirty=False,
    date="2026-01-02T03:04:05Z",
    machine=Machine("Z80", 2, 8, "3.11.2"),
    load_average=0.1,
    sync_p50_us=250,
    sync_p99_us=1_900,
    default_options=True,
)
TABLE = Table("Title", ["Measure", "a", "b"], [["Rate", 12_791.4, None], ["Time", 1.234, "4.00 (overloaded)"]])
PART = Part(RUN, 60, 0.0, [TABLE])


def test_the_published_figures_are_up_to_date() -> None:
    assert [path for path, text in performance_pages().items() if path.read_text() != text] == [], "run: make docs"


def test_the_default_run_measures_exactly_the_parts_that_the_pages_show() -> None:
    markers = re.findall(r"<!-- figures: (\w+)", "".join(performance_pages().values()))
    names = set(markers) - {"machine", "conditions"}
    assert names >= SUMMARIES.keys()
    shown = {part for name in names for part in (SUMMARIES[name].parts if name in SUMMARIES else [name])}
    assert shown == PUBLISHED_PARTS.keys()


def test_the_guide_names_every_part() -> None:
    guide = (PUBLISHED.parent / "internals" / "benchmarking.md").read_text()
    assert [name for name in PARTS if f"`{name}`" not in guide] == []


def test_a_marker_selects_tables_by_their_title() -> None:
    parts = {"book": replace(PART, tables=[TABLE, Table("Leads", ["Measure", "a"], [["Lead", -11.94]])])}
    page = insert_figures("<!-- figures: book: Lead -->\n<!-- end -->", parts)
    assert page.splitlines()[1:-1] == ["Leads:", "", "| Measure | a |", "| --- | ---: |", "| Lead | -11.9 |"]
    with pytest.raises(ValueError, match="no table whose title begins with 'Costs'"):
        insert_figures("<!-- figures: book: Costs -->\n<!-- end -->", parts)


def test_only_the_text_between_markers_is_replaced() -> None:
    page = "Before\n<!-- figures: book -->\nold\n<!-- end -->\nAfter"
    assert insert_figures(page, {"book": PART}).splitlines() == [
        "Before",
        "<!-- figures: book -->",
        "Title:",
        "",
        "| Measure | a | b |",
        "| --- | ---: | ---: |",
        "| Rate | 12,800 |  |",
        "| Time | 1.23 | 4.00 (overloaded) |",
        "<!-- end -->",
        "After",
    ]


def test_the_summary_leads_with_the_real_venue() -> None:
    booking = Table("Booking", ["Measure", "Real venue", "Bare venue"], [["Booked orders/s", 400, 600]])
    latency = Table(
        "Latency",
        ["Measure", "standard", "single", "QuickFIX", "QuickFIX, synced"],
        [
            ["One order at a time, p50, ms", 1.11, 0, 2.22, 3.33],
            ["2,000 orders/s, p50, ms", 4.44, 0, 5.55, 6.66],
            ["Saturated, orders/s", 700, 0, 800, 900],
        ],
    )
    lead = Table("Lead", ["Measure", "standard"], [["500 requests/s, 10 subscribers, FIX", 7.77]])
    parts = {"booking": booking, "latency": latency, "market_data": lead}
    results = {name: replace(PART, tables=[table]) for name, table in parts.items()}
    assert insert_figures("<!-- figures: summary -->\n<!-- end -->", results).splitlines()[1:-1] == [
        "| Measure | Real venue | Bare venue | QuickFIX | QuickFIX, synced |",
        "| --- | ---: | ---: | ---: | ---: |",
        "| Booked orders/s, without drop copies | 400 | 600 |  |  |",
        "| Answered orders/s, with drop copies |  | 700 | 800 | 900 |",
        "| Median latency of a lone order, ms |  | 1.11 | 2.22 | 3.33 |",
        "| Median latency at 2,000 orders/s, ms |  | 4.44 | 5.55 | 6.66 |",
        "| Median lead of a fill at 500 orders/s, with 10 subscribers, ms |  | 7.77 |  |  |",
    ]


def test_the_description_of_the_machine_says_if_there_were_several_runs() -> None:
    def describe(other: Run) -> str:
        parts = {"latency": PART, "book": replace(PART, run=other)}
        return insert_figures("<!-- figures: machine -->\n<!-- end -->", parts).splitlines()[1]

    assert describe(RUN) == (
        "Commit 0123abcd, measured on 2026-01-02: 2 cores of Z80, 8 GiB, Python 3.11.2,"
        " disk sync p50 250 µs and p99 1,900 µs."
    )
    assert describe(replace(RUN, commit="4567cdef")).endswith("µs. Some figures are from another run.")


def test_parts_that_are_not_replaced_keep_their_conditions(tmp_path: Path) -> None:
    newer = replace(PART, run=replace(RUN, commit="4567cdef"))
    (tmp_path / "latency.json").write_bytes(msgspec.json.encode(newer))
    published = msgspec.json.encode({"latency": PART, "book": PART})
    text = replace_published(published, collect_results(tmp_path, ["latency"]))
    page = insert_figures("<!-- figures: conditions -->\n<!-- end -->", msgspec.json.decode(text, type=dict[str, Part]))
    assert re.findall(r"Parts .*? Commit \w+", page) == [
        "Parts `latency`. Commit 4567cdef",
        "Parts `book`. Commit 0123abcd",
    ]


def test_the_plot_has_logarithmic_axes_and_marks_overload() -> None:
    plot = ElementTree.fromstring(draw_latency([Point("a", 100, 1, 10, False), Point("a", 1_000, 10, 100, True)]))
    circles = [(it.get("cy"), it.get("fill")) for it in plot.findall("{*}circle")]
    assert circles == [("345", "#2f81f7"), ("253", "none"), ("253", "#2f81f7"), ("162", "none")]


@pytest.mark.parametrize(
    ("run", "fault"),
    [
        (None, "results are missing"),
        (replace(RUN, dirty=True), "with uncommitted changes"),
        (replace(RUN, default_options=False), "with BASELINE or OPTIONS"),
        (replace(RUN, machine=replace(RUN.machine, cores=4)), "on another machine"),
        (replace(RUN, commit="4567cdef"), "whose product code differs"),
    ],
)
def test_a_part_that_does_not_belong_to_the_run_is_refused(tmp_path: Path, run: Run | None, fault: str) -> None:
    for name in PUBLISHED_PARTS:
        (tmp_path / f"{name}.json").write_bytes(msgspec.json.encode(PART))
    assert collect_results(tmp_path) == dict.fromkeys(PUBLISHED_PARTS, PART)
    (tmp_path / "book.json").unlink()
    if run:
        (tmp_path / "book.json").write_bytes(msgspec.json.encode(replace(PART, run=run)))
    with pytest.raises(PublicationError, match=f"{fault}.*; run: make bench ONLY=book$"):
        collect_results(tmp_path)
