"""The text of `ordinal status`: one screen with health and its causes, active controls, processes and the last backup.

Every list on that screen is truncated, so the output has the same size in any venue. `--all` shows everything.
"""

import math
from collections import Counter
from collections.abc import Iterator, Sequence

from rich.console import Console

from exchange.hosting.polling import group_rejected_logons
from exchange.record_text import printable, time_text
from exchange.runtime.times import SECOND_NS, UtcNs
from exchange.telemetry.status import OVERDUE_MS, Cause, ChildStatus, Health, ProcessState
from ordinal.monitor.failed_start import FailedStart
from ordinal.monitor.remedies import find_remedy
from ordinal.monitor.safe_mode import describe_safe_mode
from ordinal.monitor.status import (
    ClusterStatus,
    SessionSummary,
    UnknownHealth,
    UnsupervisedProcess,
    VenueStatus,
    print_tables,
)

_SCREEN_ROWS, _SCREEN_COLUMNS = 23, 80
"""The size of the summary: the smallest common terminal, minus a row for the prompt.

The summary does not adapt to the actual terminal, and is the same in a pipe.
"""
_CAUSE_ROWS = 12
_MAX_REASON_LENGTH = 640
_MAX_ERROR_LINES = 4
_MAX_NOTICE_LENGTH = 2 * _SCREEN_COLUMNS
_RECENT_LOGON_NS = 900 * SECOND_NS
_HINT = "--all shows every check, partition, decoder and session"
_PROCESS_HEADINGS = ("process", "pid", "state", "release", "deaths", "last death")

_Process = ChildStatus | UnsupervisedProcess


def print_status(status: VenueStatus, console: Console, now: UtcNs, shows_all: bool = False) -> None:
    """Print the summary or, if it `shows_all`, every cause, failing check and table."""
    lines = _describe_all(status, now) if shows_all else _summarize(status, now)
    for line in lines:
        console.print(printable(line), highlight=False, markup=False, soft_wrap=True)
    if shows_all:
        print_tables(status, console)


def describe_failed_starts(failures: Sequence[FailedStart], now: UtcNs, shows_all: bool = True) -> Iterator[str]:
    """Yield the time and the error of each start."""
    for failure in failures:
        of_node = "" if failure.node is None else f" of node {failure.node}"
        yield f"the last start{of_node} failed at {_describe_time(failure.time, now)}:"
        shown = failure.error if shows_all else failure.error[:_MAX_ERROR_LINES]
        yield from (f"  {line}" for line in shown)
        if hidden := len(failure.error) - len(shown):
            yield f"  and {hidden} more"


def _summarize(status: VenueStatus, now: UtcNs) -> list[str]:
    head = [_describe_health(status.health), *describe_failed_starts(status.failed_starts, now, shows_all=False)]
    notices = [*_describe_nodes(status), *_list_notices(status, now)]
    foot = [_describe_backup(status, now), _describe_id(status), _HINT]
    free_rows = _SCREEN_ROWS - _count_rows([*head, *notices, *foot])
    causes = _summarize_causes(status, min(_CAUSE_ROWS, free_rows - 1))
    return [*head, *causes, *notices, *_summarize_processes(status, free_rows - _count_rows(causes)), *foot]


def _describe_all(status: VenueStatus, now: UtcNs) -> Iterator[str]:
    yield _describe_health(status.health)
    yield from describe_failed_starts(status.failed_starts, now)
    for cause in status.health.causes:
        yield from _describe_cause(cause, status)
    if not status.health.causes:
        yield from _describe_last_errors(status.processes)
    if failing := [check for check in status.health.checks if check.reason]:
        yield "failing checks, with the consequences:"
        yield from (f"  {check.name}: {check.reason}" for check in failing)
    yield from describe_safe_mode(status.safe_mode)
    yield from _describe_unread(status.sessions)
    yield from _describe_rejected_reports(status.sessions)
    yield _describe_backup(status, now)
    yield _describe_id(status)


def _count_rows(lines: Sequence[str]) -> int:
    return sum(math.ceil(len(printable(line)) / _SCREEN_COLUMNS) for line in lines)


def _shorten(text: str, length: int) -> str:
    return text if len(text) <= length else f"{text[: length - 3]}..."


def _describe_health(health: Health | UnknownHealth) -> str:
    return (
        f"health: {health.status}, {health.reason}" if isinstance(health, UnknownHealth) else f"health: {health.status}"
    )


def _summarize_causes(status: VenueStatus, rows: int) -> list[str]:
    """Describe the first cause, and as many more as fit. The others are only named."""
    causes = status.health.causes
    if not causes and not status.failed_starts:  # as during a start
        return [_shorten(line, _MAX_REASON_LENGTH) for line in _describe_last_errors(status.processes)][:1]
    lines: list[str] = []
    for number, cause in enumerate(causes):
        own = [_shorten(line, _MAX_REASON_LENGTH) for line in _describe_cause(cause, status)]
        rows_for_the_rest = 0 if cause is causes[-1] else 2
        if lines and _count_rows([*lines, *own]) + rows_for_the_rest > rows:
            rest = [f"{it.check} reports {it.code}" for it in causes[number:]]
            return [*lines, _summarize_list("  also: ", rest, _MAX_NOTICE_LENGTH)]
        lines += own
    return lines


def _describe_cause(cause: Cause, status: VenueStatus) -> Iterator[str]:
    """Yield the lines for a cause: its check and code as in the alert, its reason, and its remedy."""
    yield f"  {cause.check} reports {cause.code}: {cause.reason}"
    for process in status.processes:
        if process.name == cause.check and (error := _find_last_error(process)):
            yield f"    last error: {error}"
    yield f"    to do: {find_remedy(cause.code)}"


def _find_last_error(process: _Process) -> str:
    """Return the error of a process that has not recovered from its last crash, or ""."""
    return process.last_error if isinstance(process, ChildStatus) and process.state != ProcessState.RUNNING else ""


def _describe_last_errors(processes: Sequence[_Process]) -> Iterator[str]:
    return (f"  last error of {it.name}: {error}" for it in processes if (error := _find_last_error(it)))


def _summarize_list(label: str, items: Sequence[str], length: int = _SCREEN_COLUMNS) -> str:
    """Return a line with the first item, as many more as fit into `length`, and the number of the others."""
    line = _shorten(label + items[0], _MAX_NOTICE_LENGTH - len(f", and {len(items)} more"))
    for count, item in enumerate(items[1:], start=1):
        rest = f", and {len(items) - count} more"
        if len(f"{line}, {item}{'' if count == len(items) - 1 else rest}") > length:
            return line + rest
        line += f", {item}"
    return line


def _describe_nodes(status: VenueStatus) -> list[str]:
    if not isinstance(status, ClusterStatus):
        return []
    nodes = sorted(status.nodes, key=lambda node: node.running)
    states = [f"{it.name} {it.health or 'running'}" if it.running else f"{it.name} unreachable" for it in nodes]
    return [_summarize_list("nodes: ", states)]


def _list_notices(status: VenueStatus, now: UtcNs) -> list[str]:
    """Return one line per kind of notice. Notices, such as kill switches and halts, do not affect health."""
    safe_mode = [] if status.safe_mode is None else [f"entered by {status.safe_mode.who}: {status.safe_mode.why}"]
    # A switch has a row for each partition.
    switches = dict.fromkeys(
        f"{it.scope} {it.name}".rstrip() + f" (by {it.who}{it.why and ': '}{it.why})"
        for it in sorted(status.kill_switches, key=lambda switch: switch.scope != "venue")
    )
    results = [
        f"{it.symbol} at {it.price} ({'held' if it.is_held else f'due at {_format_time(it.settles_at)}'}, by {it.who})"
        for it in status.announced_results
    ]
    recent = (logon for logon in status.rejected_logons if now - logon.time < _RECENT_LOGON_NS)
    logons = [f"{it.session or 'unknown session'} ({it.reason})" for it, _ in reversed(group_rejected_logons(recent))]
    phases = [f"{count} {phase}" for phase, count in Counter(row.phase for row in status.phases).items()]
    lists = [
        ("safe mode: ", safe_mode),
        ("pending commands: ", [str(row) for row in status.pending_commands]),
        ("kill switches: ", list(switches)),
        ("halted instruments: ", [instrument.symbol for instrument in status.halted]),
        ("not trading, because the price band rejects the orders (docs/venue/markets.md): ", status.blocked_by_band),
        ("instruments by phase: ", phases),
        ("announced results: ", results),
        ("", list(_describe_unread(status.sessions))),
        ("", list(_describe_rejected_reports(status.sessions))),
        ("rejected logons: ", logons),
    ]
    return [_summarize_list(label, items) for label, items in lists if items]


def _describe_unread(sessions: Sequence[SessionSummary]) -> Iterator[str]:
    for name, row in {row.name: row for row in sessions}.items():  # a session can have a row for each gateway
        if row.unread_ms is not None and row.unread_ms > OVERDUE_MS:
            yield f"drop copy {name}: a report has been unread for {row.unread_ms // 1000} s"


def _describe_rejected_reports(sessions: Sequence[SessionSummary]) -> Iterator[str]:
    for name, row in {row.name: row for row in sessions}.items():
        if row.rejected_reports:
            yield f"session {name}: its client has rejected {row.rejected_reports} of its reports"


def _summarize_processes(status: VenueStatus, rows: int) -> list[str]:
    """Return a table of the processes.

    If they do not fit, or have all stopped, return a count by state instead, and list only the unusual ones.
    """
    processes = status.processes
    if not processes:
        return []
    if len(processes) < rows and any(it.state != ProcessState.STOPPED for it in processes):
        return _format_processes(status, processes)
    states = ", ".join(f"{count} {state}" for state, count in Counter(it.state for it in processes).most_common())
    releases = sorted(set(status.releases.values()))
    counts = f"processes: {states}; release {' and '.join(releases)}" if releases else f"processes: {states}"
    down = [it for it in processes if it.state != ProcessState.RUNNING]
    restarted = [
        it for it in processes if it.state == ProcessState.RUNNING and isinstance(it, ChildStatus) and it.deaths
    ]
    exceptions = [*down, *restarted] if len(down) < len(processes) else []
    return [counts, *_format_processes(status, exceptions[: max(0, rows - 2)])]


def _format_processes(status: VenueStatus, processes: Sequence[_Process]) -> list[str]:
    rows: list[Sequence[str]] = [_PROCESS_HEADINGS] if processes else []
    for it in processes:
        deaths = (it.deaths, it.last_death) if isinstance(it, ChildStatus) else (None, None)
        cells = (it.name, it.pid, it.state, status.releases.get(it.name), *deaths)
        rows.append(["-" if cell is None else str(cell) for cell in cells])
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return ["  ".join(map(str.ljust, row, widths, strict=True)).rstrip() for row in rows]


def _describe_backup(status: VenueStatus, now: UtcNs) -> str:
    if status.last_backup is None:
        return "last backup: none is known (docs/venue/backup.md)"
    return f"last backup: {_describe_time(status.last_backup, now)}"


def _describe_id(status: VenueStatus) -> str:
    return "venue ID: " + (status.venue_id or "none (docs/venue/running.md, The venue's ID)")


def _format_time(time: UtcNs) -> str:
    return time_text(time).partition(".")[0] + "Z"


def _describe_time(time: UtcNs, now: UtcNs) -> str:
    """Return a time with its age, as in `2027-01-04T02:00:00Z, 7 h ago`."""
    age_s = (now - time) // SECOND_NS
    if age_s < 0:
        return f"{_format_time(time)}, which is in the future"
    for unit, unit_s in (("days", 86_400), ("h", 3_600), ("min", 60)):
        if age_s >= 2 * unit_s:
            return f"{_format_time(time)}, {age_s // unit_s} {unit} ago"
    return f"{_format_time(time)}, {age_s} s ago"
