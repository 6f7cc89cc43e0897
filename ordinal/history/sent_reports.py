"""Finds the FIX messages in which reports were sent, from the sessions' journals."""

from collections.abc import Collection, Iterator
from contextlib import suppress
from itertools import islice
from typing import NamedTuple

from ordinal.exchange.records.codec import try_decode
from ordinal.exchange.records.partitions import SESSION
from ordinal.exchange.records.platform.session_journal import (
    STATE_EVERY,
    MessagesSent,
    ReportRun,
    SessionState,
    decode_journal_record,
)
from ordinal.exchange.records.positions import End, Record, StreamPosition
from ordinal.exchange.streams.api import History, HistoryRemovedError
from ordinal.exchange.streams.venue_time import find_by_time
from ordinal.history.order_search import encode_needle
from ordinal.history.venue_log import Notify
from ordinal.times import UtcNs

Location = tuple[str, int]
"""A report's user stream and stream position."""


class SentReport(NamedTuple):
    """An outbound message. `sequence_index` is None if retention has removed the journal record that gives it."""

    session: str
    sequence_index: int | None
    msg_seq_num: int
    sending_time: UtcNs


def find_sent_reports(
    log: History, locations: Collection[Location], since: UtcNs, end: End, notify: Notify
) -> Iterator[tuple[Location, SentReport]]:
    """Yield each message with one of the reports, which were not sent before the time `since`.

    A report has a message for each session, and another whenever it is replayed or sent under a new MsgSeqNum.
    """
    first = find_by_time(log, SESSION, since, end)
    streams = {encode_needle(stream) for stream, _ in locations}
    try:
        for record in log.search(SESSION, first, end, {encode_needle(position) for _, position in locations}):
            is_candidate = any(stream in record.payload for stream in streams)
            if is_candidate and isinstance(sent := try_decode(decode_journal_record, record.payload), MessagesSent):
                for location, number in _number_reports(sent):
                    if location in locations:
                        index = _read_sequence_index(log, record)
                        yield location, SentReport(record.stream, index, number, sent.sending_time)
    except HistoryRemovedError:  # the rest of a trace is still useful
        notify("some reports may lack their MsgSeqNums, because retention has removed part of the sessions' journals")


def _number_reports(sent: MessagesSent) -> Iterator[tuple[Location, int]]:
    first = sent.first_seq_num
    for run in sent.runs:
        if isinstance(run, ReportRun):
            yield from (((run.stream, position), number) for number, position in enumerate(run.positions, first))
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
