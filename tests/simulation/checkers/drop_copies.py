"""Every drop copy has what its scope had of the user streams, each event once, and as order entry was told it.

What is in scope is found out anew, from the scopes in the log and the reports of order entry: every report on an order,
no answer to a question. A copy is in its client's record as a report is in a member's; new ones come in the order of
their streams, and the sums of every beacon are those of the record.

Does not check the order between two streams: there is none.
"""

from collections.abc import Iterator

from exchange.records.codec import decode_fields
from exchange.records.kinds import Kind
from exchange.records.trading.reference_data import STREAM as REFERENCE_DATA
from exchange.records.trading.reference_data import DropCopyScopeSet
from exchange.records.trading.routes import split_route
from exchange.records.trading.trade_tape import MassAnswer
from gateway.messages.execution_report import render
from gateway.reports.recipients import TAKEN_IN, recipients
from tests.simulation.checkers.evidence import Evidence
from tests.simulation.drop_copy_clients import is_of_mass_cancel
from tests.simulation.fix_client import Told, body_of

_TIME, _SESSION = 3, 5
_STATUS = b"150=I\x01"


def check(evidence: Evidence) -> None:
    """AssertionError for the first copy that is missing, came too often, or is not what it must be."""
    for client in evidence.copies:
        since, scope = _scope(evidence, client.name)
        record = client.record
        owed = set(_owed(evidence, since, scope))
        for copy in client.told:
            assert copy in owed or is_of_mass_cancel(copy), f"{client.name} was sent what is not in its scope: {copy}"
        for copy in owed:
            assert copy in record, f"{client.name}, store {client.store}, lacks {copy}"
        mass_cancels, expected = set(filter(is_of_mass_cancel, record)), set(_mass_cancels(evidence, since, scope))
        assert mass_cancels == expected, f"{client.name}, store {client.store}: {mass_cancels}, not {expected}"
        assert not client.doubled, f"{client.name} was sent twice: {client.doubled[0]}"
        assert not client.disordered, f"{client.name} was sent behind later ones: {client.disordered[0]}"
        assert not client.wrong_beacons, f"{client.name} was sent a wrong beacon: {client.wrong_beacons[0]}"


def _scope(evidence: Evidence, session: str) -> tuple[int, DropCopyScopeSet]:
    """What a drop copy is sent, and since when."""
    for partition in evidence.symbol_partitions():
        for record in evidence.records[partition]:
            fields = decode_fields(record.payload) if record.stream == REFERENCE_DATA else (0,)
            if fields[0] == Kind.DROP_COPY_SCOPE_SET and fields[1] == session:
                return record.sequencing_time, DropCopyScopeSet(*fields)
    raise AssertionError(f"{session} has no scope")


def _owed(evidence: Evidence, since: int, scope: DropCopyScopeSet) -> Iterator[Told]:
    """The copy of each event: the report of the session that entered the order, or else of the one that asked."""
    for partition in evidence.user_partitions():
        for record in evidence.records[partition]:
            source, slash, participant = record.stream.partition("/")
            fields, _ = split_route(decode_fields(record.payload)) if slash else ((0,), b"")
            sessions = [name for name, _ in recipients(fields)] if slash and fields[0] not in TAKEN_IN else []
            if not sessions or fields[_TIME] < since:
                continue
            for session in sorted(sessions, key=fields[_SESSION].__ne__):
                msg_type, body = render(fields, source.encode(), session)
                if msg_type == b"j" or _STATUS in body:
                    break
                told = dict(field.split(b"=", 1) for field in body.split(b"\x01")[:-1])
                is_owner_s = session == fields[_SESSION]
                if (
                    (session, participant) in scope.sessions
                    or (is_owner_s and participant in scope.participants)
                    or (is_owner_s and (told.get(b"1", b"").decode(), participant) in scope.accounts)
                ):
                    place = {b"628": record.stream.encode(), b"630": b"%d" % (record.stream_position + 1)}
                    mark = {b"797": b"Y"} if msg_type == b"8" else {}
                    yield body_of(told | {b"115": session.encode(), b"627": b"1"} | place | mark)
                    break


def _mass_cancels(evidence: Evidence, since: int, scope: DropCopyScopeSet) -> Iterator[Told]:
    """What members were told of their mass cancels in the end."""
    answers: dict[tuple[str, bytes], int] = {}
    for _, participant, fields in evidence.told:
        if fields[0] == Kind.MASS_CANCELED:
            answer = MassAnswer(*fields)
            if participant in scope.participants or (answer.session, participant) in scope.sessions:
                key = answer.session, answer.request_id.encode()
                answers[key] = min(answer.transact_time, answers.get(key, answer.transact_time))
    for member in evidence.members:
        for report in filter(is_of_mass_cancel, member.told):
            told = dict(report)
            told.pop(b"57", None)  # the way back is the member's own
            is_whole = not told.get(b"58", b"").startswith(b"PARTIAL")
            if is_whole and answers.get((member.name, told[b"11"]), 0) >= since:
                yield body_of(told | {b"115": member.name.encode(), b"627": b"1"})
