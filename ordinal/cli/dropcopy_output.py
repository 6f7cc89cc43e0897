"""Text output of the `ordinal dropcopy` commands. Text from the venue is escaped."""

import logging
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict
from datetime import timedelta
from typing import TYPE_CHECKING, Any

from exchange.record_text import printable, time_text
from exchange.runtime.journald import Priority, add_priority
from exchange.runtime.times import SECOND_NS, UtcNs
from ordinal.cli.ledger_output import print_rows

if TYPE_CHECKING:
    from ordinal.dropcopy.booking.comparison import Reconciliation
    from ordinal.dropcopy.consumers.rebuild import Rebuild
    from ordinal.dropcopy.health import IngestionHealth
    from ordinal.dropcopy.log_check import LogCheck


class LogFormatter(logging.Formatter):
    """One line per event, with the time in UTC."""

    def format(self, record: logging.LogRecord) -> str:
        """Format an event with its traceback. Under systemd, each line gets the event's priority."""
        if record.levelno >= logging.ERROR:
            priority = Priority.ERROR
        elif record.levelno >= logging.WARNING:
            priority = Priority.WARNING
        else:
            priority = Priority.INFO
        return add_priority(super().format(record), priority)

    def formatMessage(self, record: logging.LogRecord) -> str:  # noqa: N802 - overrides the standard library
        """Format everything but the traceback."""
        return f"{format_time(int(record.created * SECOND_NS))} {record.levelname} {printable(record.message)}"


def format_time(nanoseconds: UtcNs) -> str:
    """Format a time since 1970 as ISO 8601 in UTC, with milliseconds."""
    return f"{time_text(nanoseconds)[:-4]}Z"


def print_table(columns: Sequence[str], rows: Iterable[Mapping[str, object]]) -> None:
    """Print the given keys of each row, or only the headings if there are no rows."""
    print_rows(({column: _select_value(row, column) for column in columns} for row in rows), empty="  ".join(columns))


def print_csv(columns: Sequence[str], rows: Iterable[Mapping[str, Any]]) -> None:
    """Print the given keys of each row as `ordinal export` would, followed by `fee` and `fee_currency`."""
    from ordinal.history.reporting.export import write_csv
    from ordinal.history.reporting.rows import DecimalText, MemberText, OptionalTime

    kinds = dict.fromkeys(("fills", "quantity", "price", "average_price", "realized_pnl", "fee"), DecimalText)
    kinds |= dict.fromkeys(("transact_time", "corrected_at"), OptionalTime)

    def split_fees(row: Mapping[str, Any]) -> Iterator[list[object]]:
        """Yield a line for each currency. Only the first has the other numbers, so that every column can be summed."""
        values = [row[name] for name in columns]
        for currency, amount in row["fees_by_currency"].items() or [("", "0")]:
            yield [*values, amount, currency]
            values = [None if kinds.get(name) is DecimalText else row[name] for name in columns]

    header: dict[str, object] = {name: kinds.get(name, MemberText) for name in (*columns, "fee", "fee_currency")}
    write_csv(sys.stdout.buffer, header, (line for row in rows for line in split_fees(row)))


def print_health(health: IngestionHealth, feed_consumers: Sequence[Mapping[str, object]]) -> None:
    """Print the output of `status`."""
    end, window = health.last_position or 0, health.resend_window
    print(f"health: {health.status}; the order gate is {'open' if health.is_ready else 'closed'}")
    if health.off_hours:
        print("  the venue is outside its hours, so this raises no alert")
    for problem in health.problems:
        print(f"  {printable(problem)}")
    print(f"last log position: {end}")
    if window is None:
        print("resend window: no limit in the venue profile")
    elif window.remaining_s:
        print(f"resend window: {timedelta(seconds=window.remaining_s)} left, until {format_time(window.closes_at)}")
    else:
        print(f"resend window: closed at {format_time(window.closes_at)}")
    print()
    print_table(("name", "connected", "caught_up", "current", "age_s"), map(asdict, health.checks))
    print()
    print_table(
        ("consumer", "watermark", "lag"),
        ({"consumer": it.name, "watermark": it.watermark, "lag": end - it.watermark} for it in health.consumers),
    )
    if feed_consumers:
        print()
        columns = ("feed_consumer", "watermark", "lag", "lag_s")
        print_table(columns, ({**it, "feed_consumer": it["name"]} for it in feed_consumers))
    if health.holes:
        print()
        print_table(
            ("hole", "position", "kind", "detected", "detail"),
            (asdict(hole) | {"hole": hole.id, "detected": format_time(hole.detected_at)} for hole in health.holes),
        )
    if len(health.order_mismatches) > 1:
        print()
        print(*map(printable, health.order_mismatches), sep="\n")


def _select_value(row: Mapping[str, Any], column: str) -> object:
    if column in ("fee", "fees") and row.get("fees_by_currency"):
        return " + ".join(f"{amount} {currency}".rstrip() for currency, amount in row["fees_by_currency"].items())
    if isinstance(row[column], bool):
        return "yes" if row[column] else "no"
    return row[column]


def print_reconciliation(result: Reconciliation, is_dry_run: bool) -> None:
    """Print the output of `reconcile`."""
    for line in (*result.differences, *(f"{it} is later than the file" for it in result.later_amendments)):
        print(printable(line))
    print(f"compared {result.period or 'only the records of the file'}")
    print(
        f"{result.booked} {'to book' if is_dry_run else 'booked'}, {result.matched} matched,"
        f" {result.conflicts} in conflict, {result.unlisted} not in the file"
    )
    for number in result.resolved_holes:
        print(f"resolved hole {number}")


def print_rebuild(result: Rebuild) -> None:
    """Print the differences that `rebuild` has found."""
    rows: list[Mapping[str, object]] = [
        {**(position or {}), "account": change["account"], "symbol": change["symbol"], "books": books}
        for change in result.positions
        for books, position in (("before", change["before"]), ("after", change["after"]))
    ]
    if rows:
        columns = ("books", "account", "symbol", "quantity", "average_price", "realized_pnl", "fees")
        print_table(columns, (dict.fromkeys(columns) | dict(row) for row in rows))
    else:
        print("no net position changes")
    print(f"fills: {result.added} added, {result.removed} removed, {result.changed} changed")
    positions = f"{result.first_position} to {result.watermark_after}"
    print(f"booked log positions {positions}; the present books reach {result.watermark_before}", flush=True)
    if result.stop:
        print(f"the consumer will stop: {printable(result.stop)}", flush=True)


def print_log_check(result: LogCheck) -> None:
    """Print the output of `check`."""
    print_table(("account", "symbol", "quantity", "average_price", "realized_pnl", "fees"), result.positions)
    print()
    for stop in result.stops:
        lines = ", ".join(map(str, stop.lines))
        if more := stop.count - len(stop.lines):
            lines += f" and {more} more"
        print(f"{'line' if stop.count == 1 else 'lines'} {lines}: {stop.code}: {printable(stop.detail)}")
    for gap in result.gaps:
        print(f"line {gap.line}: MsgSeqNum {gap.first_seq_num} to {gap.last_seq_num} is not in the file")
    for reason in result.gate_reasons:
        print(f"the order gate would stay closed: {printable(reason)}")
    print(
        f"{result.messages} messages from the venue, of which {result.stopped_messages} would stop booking;"
        f" {result.other_messages} other messages ignored"
    )
