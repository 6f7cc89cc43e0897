"""`ordinal export`: writes the merged tape as an orders file and a trades file, or as a member's trade file."""

import csv
import io
import os
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from enum import StrEnum
from functools import lru_cache, partial
from importlib.util import find_spec
from itertools import batched
from pathlib import Path
from typing import Any, BinaryIO

import msgspec
from msgspec.structs import astuple

from exchange.record_text import escape_cell, time_text
from exchange.records.trading.trade_tape import Trade, TradeAmended
from exchange.runtime.files import make_directory, sync_directory, sync_file
from exchange.runtime.reasons import system_reason_of
from exchange.runtime.remedies import format_install_remedy
from exchange.runtime.times import MICROSECOND_NS, UtcNs
from ordinal.errors import CheckFailedError, UsageError
from ordinal.history.reporting.merged_tape import TapeEvent
from ordinal.history.reporting.rows import (
    DecimalText,
    Flag,
    MemberText,
    MemberTradeRow,
    OptionalTime,
    OrderEventRow,
    Time,
    TradeRow,
    build_order_rows,
    build_trade_row,
)

BATCH_ROWS = 32_768
"""The rows of one file that are held in memory, and the size of a Parquet row group."""

_Row = OrderEventRow | TradeRow | MemberTradeRow


class FileFormat(StrEnum):
    """The format of the exported files, and their extension."""

    CSV = "csv"
    PARQUET = "parquet"


class ExportedFile(msgspec.Struct, frozen=True):
    """A written file and its number of rows, without the header."""

    path: str
    rows: int


def check_format(file_format: FileFormat) -> None:
    """Raise UsageError if the format needs a library that is not installed."""
    if file_format is FileFormat.PARQUET and find_spec("pyarrow") is None:
        raise UsageError(f"--format: parquet needs pyarrow; {format_install_remedy('pyarrow')}")


def export_events(
    events: Iterable[TapeEvent], directory: Path, label: str, file_format: FileFormat
) -> tuple[ExportedFile, ExportedFile]:
    """Write `orders-LABEL` and `trades-LABEL` to `directory`, and return them in that order.

    Existing files are replaced only after all events are written. Raises CheckFailedError if writing fails.
    """
    paths = [directory / f"{name}-{label}.{file_format}" for name in ("orders", "trades")]
    with (
        _explain_failure(directory),
        _replace_files(paths) as (order_stream, trade_stream),
        closing(_Table(order_stream, OrderEventRow, file_format)) as orders,
        closing(_Table(trade_stream, TradeRow, file_format)) as trades,
    ):
        for event in events:
            for row in build_order_rows(event):
                orders.add(row)
            if isinstance(event.record, Trade | TradeAmended):
                trades.add(build_trade_row(event, event.record))
    return ExportedFile(str(paths[0]), orders.rows), ExportedFile(str(paths[1]), trades.rows)


def export_member_trades(
    rows: Iterable[MemberTradeRow], directory: Path, label: str, file_format: FileFormat
) -> ExportedFile:
    """Write a member's trade file `trades-LABEL` to `directory`. Raises CheckFailedError if writing fails."""
    path = directory / f"trades-{label}.{file_format}"
    with (
        _explain_failure(directory),
        _replace_files([path]) as (stream,),
        closing(_Table(stream, MemberTradeRow, file_format)) as trades,
    ):
        for row in rows:
            trades.add(row)
    return ExportedFile(str(path), trades.rows)


def write_csv(stream: BinaryIO, columns: dict[str, object], rows: Iterable[Sequence[object]]) -> None:
    """Write any rows in the format of the exported files. `columns` maps each name to an annotation of rows.py."""
    with closing(_CsvWriter(stream, columns)) as writer:
        for batch in batched(rows, BATCH_ROWS, strict=False):
            writer.write(zip(*batch, strict=True))


@contextmanager
def _explain_failure(directory: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise CheckFailedError(f"export to {directory} failed: {system_reason_of(error)}") from error


@contextmanager
def _replace_files(paths: Sequence[Path]) -> Iterator[list[BinaryIO]]:
    """Open private temporary files. On success, sync them all and rename them to `paths`, which share a directory."""
    make_directory(paths[0].parent, 0o777)
    temporaries = [path.with_name(f".{path.name}.{os.getpid()}.tmp") for path in paths]
    with ExitStack() as stack:
        streams: list[BinaryIO] = []
        for temporary in temporaries:
            stack.callback(temporary.unlink, missing_ok=True)
            streams.append(stack.enter_context(open(temporary, "wb", opener=partial(os.open, mode=0o600))))
        yield streams
        for stream in streams:
            stream.flush()
            sync_file(stream.fileno())
        for temporary, path in zip(temporaries, paths, strict=True):
            temporary.replace(path)
        sync_directory(paths[0].parent)


class _Table:
    """Collects rows, and passes them to a writer as columns, in batches of a fixed size."""

    def __init__(self, stream: BinaryIO, schema: type[_Row], file_format: FileFormat) -> None:
        writer = _CsvWriter if file_format is FileFormat.CSV else _ParquetWriter
        self._writer = writer(stream, schema.__annotations__)
        self._batch: list[_Row] = []
        self.rows = 0

    def add(self, row: _Row) -> None:
        self._batch.append(row)
        self.rows += 1
        if len(self._batch) == BATCH_ROWS:
            self._flush()

    def close(self) -> None:
        with closing(self._writer):
            if self._batch:
                self._flush()

    def _flush(self) -> None:
        batch, self._batch = self._batch, []
        self._writer.write(zip(*map(astuple, batch), strict=True))


class _CsvWriter:
    """Writes RFC 4180 in UTF-8, with a header. `columns` maps each name to its annotation."""

    def __init__(self, stream: BinaryIO, columns: dict[str, object]) -> None:
        self._text = io.TextIOWrapper(stream, "utf-8", newline="")
        self._writer = csv.writer(self._text)
        self._writer.writerow(columns)
        formats: dict[object, Any] = {
            Time: _format_time,
            OptionalTime: _format_time,
            Flag: {True: "true", False: "false"}.get,
            MemberText: _format_member_text,
        }
        self._formats = [formats.get(annotation) for annotation in columns.values()]

    def write(self, columns: Iterable[tuple[Any, ...]]) -> None:
        cells = (
            values if format_value is None else map(format_value, values)
            for format_value, values in zip(self._formats, columns, strict=True)
        )
        self._writer.writerows(zip(*cells, strict=True))

    def close(self) -> None:
        self._text.detach()


@lru_cache(64)
def _format_time(nanoseconds: UtcNs | None) -> str | None:
    if nanoseconds is None:
        return None
    return f"{time_text(nanoseconds)[:-1]}{nanoseconds % MICROSECOND_NS:03d}Z"


@lru_cache(4_096)
def _format_member_text(text: str | None) -> str | None:
    return text and escape_cell(text)


class _ParquetWriter:
    """Writes one row group per batch. Decimals have the same type in every file, so that files can be read together."""

    def __init__(self, stream: BinaryIO, columns: dict[str, object]) -> None:
        import pyarrow
        from pyarrow import parquet

        # A FIX price or quantity has at most 18 digits, and a unit at most 18 decimals.
        types = {Time: pyarrow.timestamp("ns", "UTC"), DecimalText: pyarrow.decimal128(38, 18), int: pyarrow.int64()}
        types |= {OptionalTime: types[Time], Flag: pyarrow.bool_()}
        self._schema = pyarrow.schema([(name, types.get(kind, pyarrow.string())) for name, kind in columns.items()])
        self._writer = parquet.ParquetWriter(stream, self._schema, compression="zstd")

    def write(self, columns: Iterable[tuple[Any, ...]]) -> None:
        import pyarrow

        arrays = [
            pyarrow.array(values, pyarrow.string()).cast(field.type)
            if pyarrow.types.is_decimal(field.type)
            else pyarrow.array(values, field.type)
            for field, values in zip(self._schema, columns, strict=True)
        ]
        self._writer.write_table(pyarrow.Table.from_arrays(arrays, schema=self._schema))

    def close(self) -> None:
        self._writer.close()
