"""Copies the drop-copy log to Parquet files.

Each file holds a fixed range of log positions, and is replaced atomically whenever it grows. Repeating a page after a
crash therefore duplicates nothing. The files are never read back: the watermark and the log alone determine what is
written.
"""

from collections.abc import Callable, Sequence
from importlib.util import find_spec
from itertools import groupby
from pathlib import Path
from typing import Any

from sqlalchemy import Connection, func, select

from exchange.runtime.files import make_directory, path_exists, sync_directory, sync_file
from exchange.runtime.remedies import format_install_remedy
from exchange.runtime.times import UtcNs
from gateway.fix.dictionary.tags import Tag
from ordinal.dropcopy.booking.entry import BookingError
from ordinal.dropcopy.booking.fields import split_message
from ordinal.dropcopy.booking.messages import unwrap_report
from ordinal.dropcopy.config import DropCopyConfig
from ordinal.dropcopy.consumers.loop import ConsumerStopError
from ordinal.dropcopy.database.log import LogRow, read_log, read_watermark
from ordinal.dropcopy.database.schema import dropcopy_log
from ordinal.dropcopy.database.store import Database
from ordinal.dropcopy.errors import IngestionError, InvalidInputError, reason_of

FILE_ROWS = 10_000
REPORTING_WRITE_FAILED = "REPORTING_WRITE_FAILED"
_TAG_COLUMNS = {
    "exec_id": Tag.EXEC_ID,
    "exec_type": Tag.EXEC_TYPE,
    "order_id": Tag.ORDER_ID,
    "account": Tag.ACCOUNT,
    "symbol": Tag.SYMBOL,
    "side": Tag.SIDE,
    "last_qty": Tag.LAST_QTY,
    "last_px": Tag.LAST_PX,
    "transact_time": Tag.TRANSACT_TIME,
}


def find_file_start(position: int) -> int:
    """Return the first log position of the file that holds `position`."""
    return position - (position - 1) % FILE_ROWS


class ReportingConsumer:
    """Writes one Parquet row per readable log row. It keeps the newest file, at most FILE_ROWS rows, in memory."""

    def __init__(self, config: DropCopyConfig) -> None:
        self._directory = _require_directory(config)
        self._table: Any = None
        self._next_position = 0

    def find_conflict(self, connection: Connection) -> None:
        """Return None: no setting changes the files."""

    def apply_config(self, connection: Connection) -> None:
        """Do nothing: it stores no settings."""

    def process(self, connection: Connection, rows: Sequence[LogRow], now: UtcNs) -> None:
        """Write and fsync the rows' files, before the loop commits the watermark. Raises ConsumerStopError."""
        import pyarrow

        for start, group in groupby(rows, lambda row: find_file_start(row.position)):
            added = list(group)
            first, table = added[0].position, self._table
            if first == start or first != self._next_position:
                table = _build_table(read_log(connection, start, first - 1))
            table = pyarrow.concat_tables([table, _build_table(added)]).combine_chunks()
            try:
                _replace_file(_name_file(self._directory, start), table)
            except IngestionError as error:
                raise ConsumerStopError(first, REPORTING_WRITE_FAILED, str(error)) from error
            self._table, self._next_position = table, added[-1].position + 1

    def sweep(self, connection: Connection, now: UtcNs) -> None:
        """Do nothing: no work depends on time."""


def rebuild_reporting(database: Database, config: DropCopyConfig, progress: Callable[[int, int], None]) -> int:
    """Rewrite the files up to the reporting watermark, and return their number. The consumer may be running.

    An existing file is kept if the log no longer has all its rows. `progress` receives the files done and their total.
    """
    directory = _require_directory(config)
    with database.read() as connection:
        oldest = connection.scalar(select(func.min(dropcopy_log.c.position))) or 1
        starts = range(find_file_start(oldest), read_watermark(connection, "reporting") + 1, FILE_ROWS)
    written = 0
    for done, start in enumerate(starts, 1):
        # Lock out the running consumer only for the newest file, which it also writes. On SQLite, that lock blocks the
        # recorder too.
        with database.write(exclude="reporting") if start == starts[-1] else database.read() as connection:
            last = min(start + FILE_ROWS - 1, read_watermark(connection, "reporting"))
            rows, file = read_log(connection, start, last), _name_file(directory, start)
            if len(rows) == last - start + 1 or not path_exists(file):
                _replace_file(file, _build_table(rows))
                written += 1
        progress(done, len(starts))
    return written


def _require_directory(config: DropCopyConfig) -> Path:
    if config.reporting is None:
        raise InvalidInputError("reporting.directory: missing; set it to enable the reporting copy")
    if find_spec("pyarrow") is None:
        raise InvalidInputError(f"reporting: the Parquet copy needs pyarrow; {format_install_remedy('pyarrow')}")
    return config.reporting.directory


def _name_file(directory: Path, start: int) -> Path:
    return directory / f"{start:012}.parquet"


def _build_table(rows: Sequence[LogRow]) -> Any:
    import pyarrow

    rows = [row for row in rows if row.unreadable is None]
    types = {
        "position": pyarrow.int64(),
        "epoch": pyarrow.int64(),
        "msg_seq_num": pyarrow.int64(),
        "msg_type": pyarrow.string(),
        "received_at": pyarrow.timestamp("ns", "UTC"),
        "raw": pyarrow.binary(),
    }
    columns = {name: pyarrow.array([getattr(row, name) for row in rows], kind) for name, kind in types.items()}
    values = [_extract_tags(row.raw) for row in rows]
    for index, name in enumerate(_TAG_COLUMNS):
        columns[name] = pyarrow.array([row[index] for row in values], pyarrow.string())
    return pyarrow.table(columns)


def _extract_tags(frame: bytes) -> list[str | None]:
    try:
        fields, _ = split_message(frame)
        if fields.get(Tag.MSG_TYPE) == "n":
            fields, _ = split_message(unwrap_report(fields))
    except BookingError:
        return [None] * len(_TAG_COLUMNS)
    return [fields[tag].partition("\x01")[0] if tag in fields else None for tag in _TAG_COLUMNS.values()]


def _replace_file(file: Path, table: Any) -> None:
    from pyarrow import parquet

    # Parquet readers ignore a file whose name starts with a dot. If a crash leaves it, the next write replaces it.
    temporary = file.with_name(f".{file.stem}.tmp")
    try:
        make_directory(file.parent)
        with temporary.open("wb") as stream:
            parquet.write_table(table, stream, compression="zstd", use_dictionary=False)
            stream.flush()
            sync_file(stream.fileno())
        temporary.replace(file)
        sync_directory(file.parent)
    except OSError as error:
        raise IngestionError(f"cannot write {file}: {reason_of(error)}; repair reporting.directory") from error
