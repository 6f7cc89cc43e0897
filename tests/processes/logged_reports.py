"""What each session must have been told: the user streams of a venue's log, rendered as order entry renders them."""

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from exchange.records.codec import decode
from exchange.records.record import Record
from exchange.streams.local.storage.log_reader import open_log
from gateway.messages.execution_report import render
from gateway.reports.recipients import TAKEN_IN, recipients
from gateway.sessions.mass_requests import MassRequests
from tests.processes.members import HEADER, Told

MASS_ANSWERS = "mass answers"
"""Takes the place of the user stream for what is made of several."""


class Report(NamedTuple):
    """What a session must be told, and the stream position of its record."""

    session: str
    stream: str
    position: int
    told: Told


def reports_in(data: Path, user_partitions: Iterable[str]) -> list[Report]:
    """All reports of a venue, those of a user stream in its order."""
    log = open_log(data)
    return [report for partition in user_partitions for report in _reports(log.records(partition))]


def _reports(records: Iterable[Record]) -> Iterator[Report]:
    mass_requests: dict[str, MassRequests] = {}
    for record in records:
        source, slash, _ = record.stream.partition("/")
        if not slash:
            continue  # the appender's own
        fields = decode(record.payload)
        for session, _ in recipients(fields):
            if fields[0] not in TAKEN_IN:
                told = _told(*render(fields, source.encode(), session))
                yield Report(session, record.stream, record.stream_position, told)
            elif answer := mass_requests.setdefault(session, MassRequests(session)).take(source, fields, 0):
                yield Report(session, MASS_ANSWERS, 0, _told(*answer))


def _told(msg_type: bytes, body: bytes) -> Told:
    fields = [(b"35", msg_type), *(tuple(field.split(b"=", 1)) for field in body.split(b"\x01")[:-1])]
    return tuple(sorted((tag, value) for tag, value in fields if tag not in HEADER))


def told_to(session: str, reports: Iterable[Report]) -> dict[str, list[Told]]:
    """What an order-entry session is told, by user stream."""
    found: dict[str, list[Told]] = {}
    for report in reports:
        if report.session == session:
            found.setdefault(report.stream, []).append(report.told)
    return found


def copied_of(participant: str, reports: Iterable[Report]) -> dict[str, list[Told]]:
    """What a drop copy of a whole participant is told, by user stream: the same, whose it is, and where it lies."""
    found: dict[str, list[Told]] = {}
    for session, stream, position, told in reports:
        fields = dict(told)
        if not session.startswith(participant) or fields.get(b"150") == b"I":
            continue  # a status is an answer, and no event
        fields[b"115"] = session.encode()
        if stream != MASS_ANSWERS:
            fields[b"627"] = b"1\x01628=%b\x01630=%d\x01" % (stream.encode(), position + 1)
        if fields[b"35"] == b"8":
            fields[b"797"] = b"Y"
        found.setdefault(stream, []).append(tuple(sorted(fields.items())))
    return found
