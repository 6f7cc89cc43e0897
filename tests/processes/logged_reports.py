"""Derives the reports that each session must receive by rendering the user streams in a venue's log."""

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from exchange.records.positions import Record
from exchange.records.trading.trade_tape import MassResponse
from exchange.records.trading.user_stream import decode_user_stream
from gateway.messages.execution_report import render
from gateway.sessions.delivery.dispatcher import ControlReport, recipients
from gateway.sessions.delivery.mass_requests import MassRequests
from tests.kit.local_streams import open_log
from tests.kit.members import HEADER, ReportBody

MASS_SUMMARIES = "mass answers"
"""Pseudo stream name for mass request summaries, which combine several user streams."""


class Report(NamedTuple):
    """An expected report, with its session and the stream position of its record."""

    session: str
    stream: str
    position: int
    content: ReportBody


def reports_in(data: Path, user_partitions: Iterable[str]) -> list[Report]:
    """Return all reports in a venue's log, in order within each user stream."""
    log = open_log(data)
    return [report for partition in user_partitions for report in render_reports(log.records(partition))]


def render_reports(records: Iterable[Record]) -> Iterator[Report]:
    """Yield the reports for the records of one user partition."""
    mass_requests: dict[str, MassRequests] = {}
    for record in records:
        source, slash, _ = record.stream.partition("/")
        if not slash:
            continue  # the appender's internal stream
        report = decode_user_stream(record.payload)
        for session, _ in recipients(report):
            if not isinstance(report, ControlReport):
                content = _parse_body(*render(report, source, session))
                yield Report(session, record.stream, record.stream_position, content)
            elif isinstance(report, MassResponse) and (
                answer := mass_requests.setdefault(session, MassRequests(session)).on_record(source, report, 0)
            ):
                yield Report(session, MASS_SUMMARIES, 0, _parse_body(*answer))


def _parse_body(msg_type: bytes, body: bytes) -> ReportBody:
    fields = [(b"35", msg_type), *(tuple(field.split(b"=", 1)) for field in body.split(b"\x01")[:-1])]
    return tuple(sorted((tag, value) for tag, value in fields if tag not in HEADER))


def expected_reports(session: str, reports: Iterable[Report]) -> dict[str, list[ReportBody]]:
    """Return an order-entry session's expected reports, by user stream."""
    found: dict[str, list[ReportBody]] = {}
    for report in reports:
        if report.session == session:
            found.setdefault(report.stream, []).append(report.content)
    return found


def expected_drop_copies(participant: str, reports: Iterable[Report]) -> dict[str, list[ReportBody]]:
    """Return a participant's expected drop copies, by user stream: its reports plus their session and position."""
    found: dict[str, list[ReportBody]] = {}
    for session, stream, position, content in reports:
        fields = dict(content)
        if not session.startswith(participant) or fields.get(b"150") == b"I" or fields[b"35"] == b"j":
            continue  # status responses and admission rejects are not drop-copied
        fields[b"115"] = session.encode()
        if stream != MASS_SUMMARIES:
            fields[b"627"] = b"1\x01628=%b\x01630=%d\x01" % (stream.encode(), position + 1)
        if fields[b"35"] == b"8":
            fields[b"797"] = b"Y"
        found.setdefault(stream, []).append(tuple(sorted(fields.items())))
    return found
