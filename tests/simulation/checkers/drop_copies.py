"""Checks that each drop-copy session receives every in-scope event once, with the same content as order entry.

The expected events are recomputed from the scopes and reports in the log: all order reports and settlements, but no
status responses. Each must be in the client's store, new events must arrive in stream order, and the totals in
every feed heartbeat must match the store.

No order is defined between different streams.
"""

from collections.abc import Iterator

from exchange.records.trading.entities import find_recipient
from exchange.records.trading.reference_data import STREAM as REFERENCE_DATA
from exchange.records.trading.reference_data import SessionSet, decode_reference_data
from exchange.records.trading.trade_tape import ContractSettled, MassCanceled
from exchange.records.trading.user_stream import decode_user_stream
from exchange.reference.drop_copy_scope import Scope
from gateway.messages.execution_report import render
from gateway.messages.news import settlement_news
from gateway.sessions.delivery.dispatcher import ControlReport, recipients
from tests.simulation.checkers.evidence import Evidence
from tests.simulation.drop_copy_clients import is_mass_cancel_report
from tests.simulation.fix_client import ReportBody, body_of

_STATUS = b"150=I\x01"


def check(evidence: Evidence) -> None:
    """Raise AssertionError for the first missing, duplicated or incorrect drop copy."""
    for client in evidence.drop_copies:
        since, scope = _scope(evidence, client.name)
        stored = client.stored_reports
        in_scope = set(_expected_drop_copies(evidence, since, scope))
        for copy in client.received_reports:
            assert copy in in_scope or is_mass_cancel_report(copy), (
                f"{client.name} received an out-of-scope report: {copy}"
            )
        for copy in in_scope:
            assert copy in stored, f"{client.name}, store {client.store}, lacks {copy}"
        mass_cancels, expected = set(filter(is_mass_cancel_report, stored)), set(_mass_cancels(evidence, since, scope))
        assert mass_cancels == expected, f"{client.name}, store {client.store}: {mass_cancels}, not {expected}"
        assert not client.duplicates, f"{client.name} received a duplicate: {client.duplicates[0]}"
        assert not client.out_of_order, f"{client.name} received out of order: {client.out_of_order[0]}"
        assert not client.wrong_feed_heartbeats, (
            f"{client.name} received a wrong feed heartbeat: {client.wrong_feed_heartbeats[0]}"
        )


def _scope(evidence: Evidence, session: str) -> tuple[int, Scope]:
    """Return the time at which a drop-copy session's scope was set, and the scope."""
    for partition in evidence.symbol_partitions():
        for record in evidence.records[partition]:
            entry = decode_reference_data(record.payload) if record.stream == REFERENCE_DATA else None
            if isinstance(entry, SessionSet) and entry.session.comp_id == session:
                return record.sequencing_time, Scope.of(entry)
    raise AssertionError(f"{session} has no scope")


def _expected_drop_copies(evidence: Evidence, since: int, scope: Scope) -> Iterator[ReportBody]:
    """Yield the drop copy of each event: the report to the order's session, or else to the requesting session."""
    for partition in evidence.user_partitions():
        for record in evidence.records[partition]:
            source, slash, participant = record.stream.partition("/")
            event = decode_user_stream(record.payload) if slash else None
            position = {b"627": b"1", b"628": record.stream.encode(), b"630": b"%d" % (record.stream_position + 1)}
            if isinstance(event, ContractSettled) and participant in scope.owners():
                _, body = settlement_news(source, event)
                yield body_of(dict(field.split(b"=", 1) for field in body.split(b"\x01")[:-1]) | position)
            sessions = [name for name, _ in recipients(event)] if slash and not isinstance(event, ControlReport) else []
            if not sessions or event.transact_time < since:
                continue
            for session in sorted(sessions, key=event.session.__ne__):
                msg_type, body = render(event, source, session, routed=False)
                if msg_type == b"j" or _STATUS in body:
                    break
                tags = dict(field.split(b"=", 1) for field in body.split(b"\x01")[:-1])
                is_owner = session == event.session
                if (
                    (find_recipient(session), participant) in scope.sessions
                    or (is_owner and participant in scope.participants)
                    or (is_owner and (tags.get(b"1", b"").decode(), participant) in scope.accounts)
                ):
                    indicator = {b"797": b"Y"} if msg_type == b"8" else {}
                    yield body_of(tags | {b"115": session.encode()} | position | indicator)
                    break


def _mass_cancels(evidence: Evidence, since: int, scope: Scope) -> Iterator[ReportBody]:
    """Yield the drop copies of the final mass cancel reports that members received."""
    answers: dict[tuple[str, bytes], int] = {}
    for _, participant, answer in evidence.user_records:
        if isinstance(answer, MassCanceled) and (
            participant in scope.participants or (answer.session, participant) in scope.sessions
        ):
            key = answer.session, answer.request_id.encode()
            answers[key] = min(answer.transact_time, answers.get(key, answer.transact_time))
    for member in evidence.members:
        for report in filter(is_mass_cancel_report, member.received_reports):
            tags = dict(report)
            tags.pop(b"57", None)  # drop copies omit reply routing fields
            is_complete = not tags.get(b"58", b"").startswith(b"PARTIAL")
            if is_complete and answers.get((member.name, tags[b"11"]), 0) >= since:
                yield body_of(tags | {b"115": member.name.encode(), b"627": b"1"})
