"""Reads the pages of records that consumers get over HTTP. It runs in a child process.

A consumer remembers only a position. It must get an error if it cannot safely continue from there (architecture, rule
13). There are three such cases:

- Retention has removed the records at that position. The engine's `History` notices that.
- A restore or an accepted loss has discarded records that the consumer has read. The log then skipped a lost range, so
  the position stays inside that range however far the log grows (decision 85).
- The log was replaced without the venue's knowledge, for example by a snapshot of its disk. The position may then hold
  another record. To detect that, a consumer can also send the time of the last record that it has read.

The log's files may end with records that are not durable, and that a new epoch will replace. So the parent process asks
the engine for the epoch and the durable end. The child reads nothing beyond that end, and only from a view of the log
that has this epoch.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from itertools import takewhile

import msgspec
from msgspec import Raw, Struct

from exchange.hosting.engine import select_engine
from exchange.hosting.process_config import ProcessConfig
from exchange.record_text import HIDDEN, RecordJson, json_to_line, record_to_json
from exchange.records.positions import End, Epoch, Position, Record, skip_lost
from exchange.runtime.reasons import reason_of
from exchange.runtime.times import UtcNs
from exchange.streams.api import History, HistoryRemovedError, LogError, StoredPartition
from exchange.streams.search import seek_stream
from ordinal.api.errors import ApiError

PAGE_BYTES = 256 * 1024
"""The size of a page in JSON. The record that reaches this size is the last of the page."""
SCAN_POSITIONS = 50_000
"""The most positions that are scanned for one page. A sparse stream's page may be empty, and still advance."""

_UNCHECKED_FIELDS = {
    "unreadable": ("bytes",),
    "held_request": ("message",),
    "scripted_message": ("message",),
    "send_message": ("message",),
}
"""By record kind, the fields that are always hidden, because they may contain anything, even secrets.

They hold a record of a later release, or a raw FIX message of a sandbox.
"""
_NEWS_FIELDS = ("headline", "text", "key")
_LEDGER_KINDS = ("submission", "submission_with_options", "transaction")
"""The record kinds that have a ledger reference and an operation.

As in the ledger API, references and the binaries of functions are hidden, except from administrators.
"""


class DurableEnd(Struct, frozen=True):
    """A partition's current epoch and durable end, as the engine has just reported them."""

    partition: str
    epoch: Epoch
    end: End


class PageQuery(Struct, frozen=True):
    """A request for up to `limit` records from `first` to `end`.

    `last_time` is the sequencing time that the consumer expects of the record before `first`.
    """

    durable: DurableEnd
    stream: str | None
    first: int
    end: int
    limit: int
    last_time: UtcNs | None = None
    as_text: bool = False
    shows_private_news: bool = False
    is_administrator: bool = False


class Page(Struct, frozen=True):
    """One page of records.

    `records` is a JSON array. `next` is the position from which to continue, and `last_time` is the sequencing time of
    the record before it, if there is one.
    """

    records: Raw
    count: int
    next: int
    last_time: UtcNs | None


class OutlineQuery(Struct, frozen=True):
    """Asks for the Outline of a partition."""

    durable: DurableEnd


class Outline(Struct, frozen=True):
    """The streams of a partition, and its lost ranges."""

    streams: list[str]
    lost_ranges: list[tuple[int, int]]


class PageReader:
    """Answers queries from one view of the log, which it extends or opens again as needed. Its methods block."""

    def __init__(self, open_history: Callable[[], History]) -> None:
        self._open_history = open_history
        self._history: History | None = None

    def answer(self, query: PageQuery | OutlineQuery) -> Page | Outline:
        """Return what the query asks for. Raises ApiError."""
        try:
            return self._answer_from_any_view(query)
        except HistoryRemovedError as error:
            remedy = "read them from a backup with `ordinal tail`, and continue at a later position"
            raise ApiError("history_removed", f"from: {reason_of(error)}; {remedy}") from error
        except (LogError, OSError) as error:
            is_temporary = not isinstance(error, LogError) or error.retryable
            raise ApiError("not_ready" if is_temporary else "history_damaged", reason_of(error)) from error

    def _answer_from_any_view(self, query: PageQuery | OutlineQuery) -> Page | Outline:
        if self._history is not None:
            try:
                return self._answer_once(query)
            except HistoryRemovedError:
                raise
            except LogError, OSError:  # retention may have moved the view's files
                self._history = None
        return self._answer_once(query)

    def _answer_once(self, query: PageQuery | OutlineQuery) -> Page | Outline:
        durable = query.durable
        if isinstance(query, OutlineQuery):
            stored = self._load(durable, durable.end).partitions[durable.partition]
            return Outline(sorted(stored.stream_ends), [*stored.lost_ranges])
        return _read_page(self._load(durable, query.first + SCAN_POSITIONS), query)

    def _load(self, durable: DurableEnd, needed_end: int) -> History:
        """Return a view of the current epoch with the durable records below `needed_end`. Raises LogError."""

        def is_sufficient(history: History) -> bool:
            stored = history.partitions.get(durable.partition)
            return stored is not None and stored.epoch == durable.epoch and stored.end >= min(needed_end, durable.end)

        if self._history is None:
            self._history = self._open_history()
        elif not is_sufficient(self._history):
            epochs = _list_epochs(self._history)
            self._history.refresh()
            if _list_epochs(self._history) != epochs:  # the view may still have records that the old epoch has lost
                self._history = self._open_history()
        if not is_sufficient(self._history):
            raise LogError(f"{durable.partition}: the log has changed while it was read; retry", retryable=True)
        return self._history


def _list_epochs(history: History) -> dict[str, Epoch]:
    return {name: stored.epoch for name, stored in history.partitions.items()}


def _read_page(log: History, query: PageQuery) -> Page:
    partition = query.durable.partition
    stored = log.partitions[partition]
    _check_position(log, query)
    first = _pass_lost(stored, query.first)
    end = End(max(query.first, min(first + SCAN_POSITIONS, query.end, query.durable.end, stored.end)))
    items: list[bytes] = []
    size, last = 0, None
    try:
        for last in _read_records(log, partition, query.stream, first, end):
            items.append(msgspec.json.encode(_present(last, query)))
            size += len(items[-1])
            if len(items) == query.limit or size >= PAGE_BYTES:
                end = End(last.position + 1)
                break
    except LogError:
        if last is None:
            raise
        end = End(last.position + 1)  # return what was read; the request for the next page gets the error
    limit = min(query.end, query.durable.end, stored.end)
    if last is None and query.stream is not None and end < limit:
        # Jump to the stream's next record. Otherwise a quiet stream would need an empty page for every SCAN_POSITIONS
        # of the history.
        with suppress(LogError):
            following = next(seek_stream(log, partition, query.stream, end), None)
            end = End(limit if following is None else min(following.position, limit))
    if _is_lost(stored, end):
        end = End(_pass_lost(stored, end))
    if last is not None and last.position + 1 == end:
        last_time: UtcNs | None = last.sequencing_time
    else:
        last_time = _find_last_time(log, partition, end)
    if last_time is None and end == query.first:
        # Pass the consumer's time back. Its record may not be in the view yet, so a later request must verify it.
        last_time = query.last_time
    return Page(Raw(b"[%b]" % b",".join(items)), len(items), end, last_time)


def _check_position(log: History, query: PageQuery) -> None:
    """Raise ApiError if the consumer has read records that the log no longer has."""
    partition, first = query.durable.partition, query.first
    for intact_end, resumed in log.partitions[partition].lost_ranges:
        if intact_end < first < resumed:
            problem = f"{partition} has lost its records from position {intact_end} on in a restore or an accepted loss"
            remedy = f"discard your results of those records, and continue from {intact_end}"
            raise ApiError("position_lost", f"from: {first} is lost, because {problem}; {remedy}")
    if query.last_time is not None and _find_last_time(log, partition, first) not in (None, query.last_time):
        problem = f"{partition} has another record before position {first}, so this is not the log that you have read"
        raise ApiError("position_lost", f"last_time: {problem}; discard your results, and read it again")


def _is_lost(stored: StoredPartition, position: int) -> bool:
    return any(intact_end < position < resumed for intact_end, resumed in stored.lost_ranges)


def _pass_lost(stored: StoredPartition, position: int) -> Position:
    """Return `position`, or the end of the lost range that it is in. Adjacent lost ranges are skipped together."""
    while (following := skip_lost(stored.lost_ranges, position)) > position:
        position = following
    return Position(position)


def _find_last_time(log: History, partition: str, end: int) -> UtcNs | None:
    """Return the sequencing time of the record before `end`, or None if there is none or retention has removed it."""
    with suppress(HistoryRemovedError):
        for record in log.records(partition, Position(max(0, end - 1)), End(end)):
            return record.sequencing_time
    return None


def _read_records(log: History, partition: str, stream: str | None, first: Position, end: End) -> Iterator[Record]:
    position = first
    try:
        for run in log.runs(partition, first, end, lambda name: stream in (None, name)):
            yield from run.records()
            position = Position(run.position + len(run.payloads))
    except HistoryRemovedError:
        if stream is None:
            raise
        # The partition has removed records here, but this stream may still be complete: retention may keep it, or it
        # may have begun later.
        records = takewhile(lambda record: record.position < end, log.stream_records(partition, stream))
        yield from (record for record in records if record.position >= position)


def _present(record: Record, query: PageQuery) -> RecordJson | str:
    shown = record_to_json(record)
    shown["payload"] = _withhold(shown["kind"], shown["payload"], query)
    return json_to_line(shown) if query.as_text else shown


def _withhold(kind: str, fields: Mapping[str, object], query: PageQuery) -> Mapping[str, object]:
    """Hide the fields that the consumer's token may not see. `record_to_json` has already hidden the secrets."""
    if kind == "projected":
        inner = fields["record"]
        assert isinstance(inner, dict)
        return {**fields, "record": _withhold(inner["kind"], inner, query)}
    if kind in _LEDGER_KINDS and not query.is_administrator:
        operation = fields["operation"]
        if isinstance(operation, dict):
            operation = _hide(operation, ("binary",))
        return {**_hide(fields, ("reference",)), "operation": operation}
    is_private_news = (kind == "news_published" and fields["participants"] is not None) or (
        kind == "news_delivered" and fields["is_private"]
    )
    if is_private_news and not query.shows_private_news:
        return _hide(fields, _NEWS_FIELDS)
    return _hide(fields, _UNCHECKED_FIELDS[kind]) if kind in _UNCHECKED_FIELDS else fields


def _hide(fields: Mapping[str, object], names: tuple[str, ...]) -> Mapping[str, object]:
    """Hide those of the named fields that exist and are not empty."""
    return {**fields, **{name: HIDDEN for name in names if fields.get(name)}}


_readers: dict[str, PageReader] = {}
"""The readers of this child process, by data directory. They are cached, because opening the log is slow."""


def answer_consumer(config: ProcessConfig, query: PageQuery | OutlineQuery) -> Page | Outline:
    """Return what the query asks for. Raises ApiError."""
    return _readers.setdefault(config.data_dir, PageReader(select_engine(config).open_history)).answer(query)
