"""Finds the FIX messages in which reports were sent, from the sessions' journals.

Most reports are sent at once, so the journals are first searched around the time of each report.

But a session that was not logged on may get a report at any later time. At regular intervals, a journal records how far
the session has read each user stream, and how far the client has acknowledged it. A binary search on the read position
finds the first delivery. A binary search on the acknowledged position finds a repeated delivery after a sequence reset.
"""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from functools import cache, partial
from itertools import islice
from typing import NamedTuple

from exchange.records.codec import try_decode
from exchange.records.partitions import SESSION
from exchange.records.platform.session_journal import (
    STATE_EVERY,
    MessagesSent,
    ReportRun,
    SessionState,
    decode_journal_record,
)
from exchange.records.positions import End, Position, Record, StreamPosition, skip_lost
from exchange.records.trading import reference_data
from exchange.reference.drop_copy_scope import Scope
from exchange.runtime.times import UtcNs
from exchange.streams.api import History, HistoryRemovedError
from exchange.streams.search import find_first
from exchange.streams.venue_time import find_by_time
from ordinal.history.effects import MIN_WINDOW, encode_needle, find_window_end


class SentReport(NamedTuple):
    """An outbound message. `sequence_index` is None if retention has removed the journal record that gives it."""

    session: str
    sequence_index: int | None
    msg_seq_num: int
    sending_time: UtcNs


def list_drop_copies(log: History, partitions: Iterable[str], stream: str) -> set[str]:
    """Return the drop-copy sessions of these symbol partitions whose scope has ever included part of a user stream."""
    records = (record for name in partitions for record in log.stream_records(name, reference_data.STREAM))
    return {
        entry.session.comp_id
        for record in records
        if isinstance(entry := reference_data.decode_reference_data(record.payload), reference_data.SessionSet)
        and entry.session.purpose == "drop_copy"
        and Scope.of(entry).reads(stream)
    }


class JournalSearch:
    """Finds the FIX messages that delivered given reports of one user stream.

    `times` has the corrected time of each report, by its stream position. The session partition is searched below
    `end`. The searches raise LogError.
    """

    def __init__(self, log: History, stream: str, times: Mapping[int, UtcNs], end: End) -> None:
        self._log = log
        self._stream = stream
        self._times = times
        self._end = end
        self._needles = {encode_needle(position) for position in times}
        self._found: dict[tuple[int, int], tuple[int, SentReport]] = {}
        """By journal record position and MsgSeqNum: the report's stream position, and the message."""

    def list_messages(self) -> list[tuple[int, SentReport]]:
        """Return the messages found so far, in the order of sending, each with the stream position of its report."""
        return [self._found[key] for key in sorted(self._found)]

    def search_since(self, time: UtcNs) -> None:
        """Search all journals from a time on."""
        first = find_by_time(self._log, SESSION, time, self._end)
        self._add(self._log.search(SESSION, first, self._end, self._needles))

    def search_near_reports(self) -> bool:
        """Search all journals around each report's time. Return whether everything since the first was covered."""
        log, searched, searched_time, has_gap = self._log, 0, 0, False
        for time in sorted(self._times.values()):
            if time < searched_time:
                continue
            first = skip_lost(log.partitions[SESSION].lost_ranges, find_by_time(log, SESSION, time, self._end))
            has_gap = has_gap or 0 < searched < first - MIN_WINDOW
            with suppress(HistoryRemovedError):  # the journals' clock may be behind that of the reports
                self._add(log.search(SESSION, Position(max(searched, first - MIN_WINDOW)), End(first), self._needles))
            searched = find_window_end(log, SESSION, first, self._end)
            self._add(log.search(SESSION, first, searched, self._needles))
            if searched == self._end:
                return not has_gap
            middle = next(log.records(SESSION, Position((first + searched) // 2)), None)
            searched_time = 0 if middle is None else middle.sequencing_time
        return False

    def search_session(self, session: str) -> None:
        """Search a session's journal at the points where each report was read, and where it was acknowledged."""
        journal_end = self._log.partitions[SESSION].stream_ends.get(session, 0)
        intervals = len(range(0, journal_end, STATE_EVERY))

        def read_interval(number: int) -> Iterator[Record]:
            return islice(self._log.stream_records(SESSION, session, StreamPosition(number * STATE_EVERY)), STATE_EVERY)

        @cache
        def read_state(number: int) -> object:
            return try_decode(decode_journal_record, next(read_interval(number)).payload)

        def has_passed(position: int, number: int, *, is_acked: bool) -> bool:
            if not isinstance(state := read_state(number), SessionState):
                return False
            return (state.acked_read if is_acked else state.read).get(self._stream, 0) > position

        following = {
            find_first(intervals, partial(has_passed, position, is_acked=is_acked))
            for position in self._times
            for is_acked in (False, True)
        }
        for number in sorted(following - {0}, reverse=True):  # newest first, because reading a removed interval raises
            self._add(read_interval(number - 1))

    def _add(self, records: Iterable[Record]) -> None:
        needle = encode_needle(self._stream)
        for record in records:
            is_candidate = record.position < self._end and needle in record.payload
            if is_candidate and isinstance(sent := try_decode(decode_journal_record, record.payload), MessagesSent):
                for number, position in _number_reports(sent, self._stream):
                    if position in self._times and (record.position, number) not in self._found:
                        index = _read_sequence_index(self._log, record)
                        message = SentReport(record.stream, index, number, sent.sending_time)
                        self._found[record.position, number] = position, message


def _number_reports(sent: MessagesSent, stream: str) -> Iterator[tuple[int, int]]:
    """Yield the MsgSeqNum and the stream position of each report of a user stream."""
    first = sent.first_seq_num
    for run in sent.runs:
        if isinstance(run, ReportRun) and run.stream == stream:
            yield from enumerate(run.positions, first)
        first += run.count


def _read_sequence_index(log: History, record: Record) -> int | None:
    """Return the sequence index of the last SessionState before a journal record."""
    count = record.stream_position % STATE_EVERY
    index = None
    with suppress(HistoryRemovedError):
        for earlier in islice(
            log.stream_records(SESSION, record.stream, StreamPosition(record.stream_position - count)), count
        ):
            if isinstance(state := decode_journal_record(earlier.payload), SessionState):
                index = state.sequence_index
    return index
