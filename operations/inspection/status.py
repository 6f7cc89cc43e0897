"""`ordinal status`: poll each process once and combine the results."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from rich.console import Console
from rich.table import Table
from rich.text import Text

from exchange.telemetry.status import ProcessStatus
from operations.config.process_plan import run_dir
from operations.config.venue import Venue
from operations.errors import UnreachableError
from operations.history.record_text import printable, time_text
from operations.history.venue_log import VenueLog, read_log
from operations.monitoring.health import NODE
from operations.monitoring.rejected_logons import group_rejected_logons
from operations.monitoring.status_poller import PollResult, StatusPoller

VenueStatus = dict[str, Any]


async def venue_status(venue: Venue, data_dir: Path) -> VenueStatus:
    """Return the status document, from the log if the venue is stopped. Raises UnreachableError if it has no log."""
    poller = StatusPoller(run_dir(data_dir), (*venue.processes, NODE))
    await poller.poll_once()
    statuses = {name: polled.status for name, polled in poller.latest.items() if polled.status is not None}
    partitions = [_partition(entry) for status in statuses.values() for entry in status.get("partitions", [])]
    replicas = [entry for status in statuses.values() for entry in status.get("decoders", [])]
    return {
        "processes": _processes(venue, poller.latest),
        "partitions": partitions or _partitions_of_log(_log(data_dir, bool(statuses))),
        "decoders": [_decoder(entry) for entry in replicas if entry["kind"] != "clock"],
        "installed_versions": {kind: decoder("").version for kind, decoder in venue.decoders.items()},
        "clocks": [_clock(entry) for entry in replicas if entry["kind"] == "clock"],
        "sessions": [
            _session(name, entry) for name, status in statuses.items() for entry in status.get("sessions", [])
        ],
        "halted": _halted(statuses),
        "history": [
            {"sequencer": name} | status["retention"] for name, status in statuses.items() if "retention" in status
        ],
        "rejected_logons": [entry for status in statuses.values() for entry in status.get("rejected_logons", [])],
        "health": _health(statuses),
    }


def _log(data_dir: Path, any_running: bool) -> VenueLog | None:
    try:
        return read_log(data_dir)
    except UnreachableError:
        if any_running:
            return None
        raise


def _processes(venue: Venue, latest: Mapping[str, PollResult]) -> list[ProcessStatus]:
    node = latest[NODE].status
    if node is not None:
        return list(node["processes"])
    return [_unsupervised(name, latest[name]) for name in venue.processes]


def _unsupervised(name: str, polled: PollResult) -> ProcessStatus:
    if polled.status is None:
        return {"name": name, "pid": None, "state": "stopped"}
    return {"name": name, "pid": polled.status["pid"], "state": "running" if polled.status.get("ready") else "starting"}


def _partition(entry: ProcessStatus) -> ProcessStatus:
    return {key: entry[key] for key in ("name", "epoch", "levels", "streams", "last_append")}


def _partitions_of_log(log: VenueLog | None) -> list[ProcessStatus]:
    if log is None:
        return []
    return [
        {"name": name, "epoch": table.epochs[-1][0], "levels": {"sequenced": table.end, "committed:1": table.end}}
        for name, table in log.partitions.items()
    ]


def _decoder(entry: ProcessStatus) -> ProcessStatus:
    return {key: entry[key] for key in ("name", "tag", "partition", "position", "input_end", "rewinds", "version")}


def _clock(entry: ProcessStatus) -> ProcessStatus:
    """Summarize a clock. It reads no partition, so its position is a tick count and it has no lag."""
    return {"tag": entry["tag"], "partition": entry["partition"], "ticks": entry["position"]}


def _session(gateway: str, entry: ProcessStatus) -> ProcessStatus:
    return {"gateway": gateway} | {
        key: entry[key] for key in ("name", "participant", "connected", "next_in", "next_out", "in_flight")
    }


def _halted(statuses: Mapping[str, ProcessStatus]) -> list[ProcessStatus]:
    """Return the halted instruments without duplicates: both matcher replicas report them."""
    halted = [
        (entry["partition"], entry["symbol"]) for status in statuses.values() for entry in status.get("halted", [])
    ]
    return [{"symbol": symbol, "partition": partition} for partition, symbol in sorted(set(halted))]


def _health(statuses: Mapping[str, ProcessStatus]) -> ProcessStatus:
    """Return the monitor's health result. A single poll cannot show whether positions are advancing."""
    for status in statuses.values():
        if "health" in status:
            health: ProcessStatus = status["health"]
            return health
    explanation = "the monitor is not running" if statuses else "the venue is not running"
    return {"status": "failed", "checks": [], "reason": explanation}


def print_status(status: VenueStatus, console: Console) -> None:
    """Print the status as tables."""
    health = status["health"]
    reason = f", {health['reason']}" if "reason" in health else ""
    console.print(f"health: {health['status']}{reason}", highlight=False)
    for check in health["checks"]:
        if check["reason"]:
            console.print(f"  {check['name']}: {printable(check['reason'])}", highlight=False, markup=False)
    levels = status["partitions"][0]["levels"] if status["partitions"] else ()
    partitions = [entry | entry["levels"] for entry in status["partitions"]]
    decoders = [entry | {"lag": max(0, entry["input_end"] - entry["position"])} for entry in status["decoders"]]
    versions = [{"decoder": kind, "version": version} for kind, version in status["installed_versions"].items()]
    rejected = [
        entry | {"last": time_text(entry["time"])} for entry in group_rejected_logons(status["rejected_logons"])
    ]
    for title, rows, columns in (
        ("processes", status["processes"], ("name", "pid", "state", "deaths", "last_death")),
        ("partitions", partitions, ("name", "epoch", *levels)),
        ("decoders", decoders, ("name", "partition", "tag", "position", "lag", "version")),
        ("installed versions", versions, ("decoder", "version")),
        ("clocks", status["clocks"], ("partition", "tag", "ticks")),
        ("sessions", status["sessions"], ("name", "gateway", "connected", "next_in", "next_out", "in_flight")),
        ("retention", status["history"], ("sequencer", "history", "segments")),
        ("halted instruments", status["halted"], ("symbol", "partition")),
        ("rejected logons", rejected, ("last", "times", "session", "reason")),
    ):
        if rows:
            console.print(title, style="italic")  # as a table's own title it would wrap at the table's width
            console.print(_table(columns, rows))


def _table(columns: tuple[str, ...], rows: list[ProcessStatus]) -> Table:
    table = Table(box=None, pad_edge=False)
    for column in columns:
        table.add_column(column.replace("_", " "))
    for row in rows:
        # Wrap in Text so that client-supplied strings are not interpreted as markup.
        table.add_row(*(Text("-" if row.get(column) is None else printable(str(row[column]))) for column in columns))
    return table
