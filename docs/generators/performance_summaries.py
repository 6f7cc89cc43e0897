"""Builds the small tables of the performance pages from the full results of `make bench`.

Rows and columns are found by their labels, which name the load. If a benchmark changes a load, its summary therefore
raises KeyError, and never shows a figure under the wrong label.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from docs.generators.figures import Cell, Part, Table

_LAYOUTS = ("standard", "low-latency", "single")
_LONE, _SATURATED = "One order at a time", "Saturated, orders/s"
_MEMORY = "Memory of all processes before the kills, MiB"


class Summary(NamedTuple):
    """`build` takes the results of `parts`, in that order."""

    build: Callable[..., Table]
    parts: tuple[str, ...]


def read_rows(*tables: Table) -> dict[str, dict[str, Cell]]:
    """Return the cells by the labels of their row and their column. Of two rows with one label, the first counts."""
    return {str(row[0]): dict(zip(it.columns, row, strict=True)) for it in reversed(tables) for row in it.rows}


def read_number(cell: Cell) -> float:
    """Return a cell's number. Raise TypeError if it is text, or empty."""
    if not isinstance(cell, int | float):
        raise TypeError(f"{cell!r} is not a number")
    return cell


def _select(table: Table, labels: Sequence[str], columns: Sequence[str] = ()) -> Table:
    """Return some rows of a table, by default with all its columns."""
    rows, kept = read_rows(table), [table.columns[0], *(columns or table.columns[1:])]
    return Table(table.title, kept, [[rows[label][column] for column in kept] for label in labels])


def _summarize_readme(booking: Part, latency: Part, market_data: Part) -> Table:
    """Lead with the real venue. Only the bare one, in the layout `standard`, was measured beside QuickFIX."""
    booked = read_rows(booking.tables[0])["Booked orders/s"]
    rows = [["Booked orders/s, without drop copies", booked["Real venue"], booked["Bare venue"], None, None]]
    compared = {
        "Answered orders/s, with drop copies": _SATURATED,
        "Median latency of a lone order, ms": f"{_LONE}, p50, ms",
        "Median latency at 2,000 orders/s, ms": "2,000 orders/s, p50, ms",
    }
    for label, measure in compared.items():
        row = read_rows(latency.tables[0])[measure]
        rows.append([label, None, row["standard"], row["QuickFIX"], row["QuickFIX, synced"]])
    lead = read_rows(market_data.tables[0])["500 requests/s, 10 subscribers, FIX"]
    rows.append(["Median lead of a fill at 500 orders/s, with 10 subscribers, ms", None, lead["standard"], None, None])
    return Table("", ["Measure", "Real venue", "Bare venue", "QuickFIX", "QuickFIX, synced"], rows)


def _summarize_rates(latency: Part) -> Table:
    """Return the latency of `standard` at each rate, beside that rate's share of the saturated one."""
    cells = {label: row["standard"] for label, row in read_rows(*latency.tables).items()}
    saturated = read_number(cells[_SATURATED])
    rates = sorted({point.rate for table in latency.tables for point in table.points})
    shares = {_LONE: ""} | {f"{rate:,} orders/s": f"{100 * rate / saturated:.0f} %" for rate in rates}
    rows = [[load, share, cells[f"{load}, p50, ms"], cells[f"{load}, p99, ms"]] for load, share in shares.items()]
    columns = ["Load", "Share of the saturated rate", "p50, ms", "p99, ms"]
    return Table(f"Layout `standard`, {latency.tables[0].title}", columns, rows)


def _summarize_layouts(latency: Part) -> Table:
    cells = read_rows(*latency.tables)
    labels = (f"{_LONE}, p50, ms", "2,000 orders/s, p50, ms", _SATURATED, "Memory after the run, MiB")
    rows = [[label, *(cells[label][layout] for layout in _LAYOUTS)] for label in labels]
    return Table(latency.tables[0].title, ["Measure", *(f"`{layout}`" for layout in _LAYOUTS)], rows)


def _summarize_booking(booking: Part) -> Table:
    return _select(booking.tables[0], ["Booked orders/s", "CPU per order, µs"])


def _summarize_cores(cores: Part) -> Table:
    labels = ["Booked orders/s on this machine", "Orders/s with a core for each process (estimate)"]
    return _select(cores.tables[0], labels, ["standard", "parallel, 4 partitions"])


def _summarize_resources(recovery: Part, latency: Part, contracts: Part) -> Table:
    sizes = recovery.tables[0].columns[1:]
    memory = read_rows(*recovery.tables)[_MEMORY]
    log_bytes = read_rows(*latency.tables)["Log bytes per order, one at a time"]["standard"]
    idle_mb = read_rows(*contracts.tables)["Idle log growth with the default `checkpoint_s`, MB per day"]
    rows = [[f"Memory {size.lower()}, MiB", memory[size]] for size in sizes]
    rows.append(["Log for each order, with its reports, market data and clearing, bytes", log_bytes])
    rows.append(["Log of an idle venue with 1,000 members and 1,000 contracts, MB a day", idle_mb["1,000 of each"]])
    return Table("Layout `standard`", ["Resource", "Measured"], rows)


def _summarize_leads(venue: str, percentile: str, market_data: Part) -> Table:
    """Return a row for each order rate, and a column for each number of subscribers and protocol."""
    title = f"The fill's lead, {percentile}, ms"
    [table] = (it for it in market_data.tables if it.title == title and it.columns[1] == venue)
    by_rate: dict[str, dict[str, Cell]] = {}
    for label, lead in table.rows:
        rate, _, subscribers = str(label).partition(", ")
        by_rate.setdefault(rate, {})[subscribers] = lead
    columns = ["Load", *next(iter(by_rate.values()))]
    return Table(title, columns, [[rate, *leads.values()] for rate, leads in by_rate.items()])


def _summarize_restarts(recovery: Part) -> Table:
    table = recovery.tables[0]
    return _select(table, [label for label in read_rows(table) if label != _MEMORY])


def _summarize_rushes(overload: Part) -> Table:
    labels = ["Accepted per second", "Rejected", "Dropped members", "Bystander's cancel, longest, s"]
    return _select(overload.tables[0], [*labels, "Kill switch, longest, s"])


def _summarize_events(overload: Part) -> Table:
    return _select(overload.tables[1], ["Pause for a bystander, s", "Last report after, s", "Peak memory, MiB"])


def _summarize_offenders(fairness: Part) -> Table:
    """Return the row without an offence, which is the first, and that with the highest p99."""
    table = fairness.tables[0]
    rows = read_rows(table)
    harmless, *offences = rows
    worst = max(offences, key=lambda label: read_number(rows[label]["Others' p99, ms"]))
    return _select(table, [harmless, worst], ["Others' p50, ms", "Others' p99, ms", "Others' rejects"])


def _summarize_cluster(cluster: Part) -> Table:
    return _select(cluster.tables[0], [f"{_LONE}, p50, ms", "500 orders/s, p50, ms", _SATURATED])


def _summarize_failover(failover: Part) -> Table:
    table = failover.tables[0]
    seconds: dict[Cell, list[float]] = {}
    for killed, _, taken in table.rows:
        seconds.setdefault(killed, []).append(read_number(taken))
    rows = [[killed, min(times), max(times)] for killed, times in seconds.items()]
    return Table(table.title, ["Killed", "Shortest, s", "Longest, s"], rows)


def _summarize_nodes(scale: Part) -> Table:
    """Return a row for each flow of orders, and a column for each measure and size of cluster."""
    measures = ("Busiest node, bytes", "Busiest node, bytes sent", "Mean node, CPU µs")
    cells = [(measure, size) for measure in measures for size in ("3 nodes", "6 nodes")]
    rows = [[it.title, *(read_rows(it)[measure][size] for measure, size in cells)] for it in scale.tables]
    return Table("", ["Work", *(f"{measure}, {size}" for measure, size in cells)], rows)


SUMMARIES = {
    "summary": Summary(_summarize_readme, ("booking", "latency", "market_data")),
    "rates": Summary(_summarize_rates, ("latency",)),
    "layouts": Summary(_summarize_layouts, ("latency",)),
    "booked_orders": Summary(_summarize_booking, ("booking",)),
    "more_cores": Summary(_summarize_cores, ("cores",)),
    "resources": Summary(_summarize_resources, ("recovery", "latency", "contracts")),
    "leads": Summary(partial(_summarize_leads, "standard", "p50"), ("market_data",)),
    "longest_leads": Summary(partial(_summarize_leads, "standard", "p99"), ("market_data",)),
    "cluster_leads": Summary(partial(_summarize_leads, "cluster", "p50"), ("market_data",)),
    "restarts": Summary(_summarize_restarts, ("recovery",)),
    "rushes": Summary(_summarize_rushes, ("overload",)),
    "large_events": Summary(_summarize_events, ("overload",)),
    "worst_offence": Summary(_summarize_offenders, ("fairness",)),
    "engines": Summary(_summarize_cluster, ("cluster",)),
    "failover_times": Summary(_summarize_failover, ("failover",)),
    "more_nodes": Summary(_summarize_nodes, ("scale",)),
}
"""By the name in a page's marker."""
