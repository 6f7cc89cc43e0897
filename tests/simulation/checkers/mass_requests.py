"""Mass requests are answered with what all partitions have done, and disconnects cancel in all of them or in none.

A session that is to be told of its orders at each logon is told after the last, at least, how many live.

That holds from the first request on that a member makes after it has come back: until then a partition may be behind. A
partition may also take a gateway for dead that lives, and cancel for the present presence: then that is about to end.

Does not check the reports of the single orders: those are like any others.
"""

from exchange.records.codec import decode_fields
from exchange.records.kinds import Kind
from exchange.records.trading.connection_state import SessionConnected
from exchange.records.trading.order_entry import MassScope, is_request
from exchange.records.trading.trade_tape import STREAM as TAPE
from exchange.records.trading.trade_tape import ConnectionStateReported, MassAnswer
from tests.simulation.checkers.evidence import Evidence


def check(evidence: Evidence) -> None:
    """AssertionError for the first answer that is missing or wrong, and the first disconnect that counts here only."""
    orders: dict[tuple[str, bytes], int] = {}
    at_logon: dict[str, dict[bytes, int]] = {}
    canceled_for: dict[str, dict[str, int]] = {}
    for source, _, fields in evidence.told:
        if fields[0] in (Kind.MASS_CANCELED, Kind.MASS_STATUS_REPORTED):
            answer = MassAnswer(*fields)
            if answer.scope == MassScope.AT_LOGON:
                listed = at_logon.setdefault(answer.session, {})
                listed[answer.request_id.encode()] = listed.get(answer.request_id.encode(), 0) + answer.orders
                continue
            key = answer.session, answer.request_id.encode()
            orders[key] = orders.get(key, 0) + answer.orders
        elif fields[0] == Kind.CONNECTION_STATE_REPORTED:
            told = ConnectionStateReported(*fields)
            canceled_for.setdefault(told.session, {})[source] = told.canceled_for
    for member in evidence.members:
        expected = {(request, total) for (session, request), total in orders.items() if session == member.name}
        answers = member.mass_answers
        assert answers == expected, f"{member.name}, store {member.store}: told {answers}, not {expected}"
        listed = at_logon.get(member.name, {})
        assert member.listed <= listed.items(), f"{member.name}: listed {member.listed}, not {listed}"
        last = max(listed.items(), key=lambda item: int(item[0].rpartition(b"-")[2]), default=None)
        assert last is None or last in member.listed, f"{member.name}: not told that {last} live"
    for session, partitions in canceled_for.items():
        assert len(set(partitions.values())) == 1, f"{session}: canceled for presences {partitions}"
    _check_returns(evidence)


def _check_returns(evidence: Evidence) -> None:
    found: dict[tuple[str, int], dict[str, int]] = {}
    for partition in evidence.symbol_partitions():
        present: dict[str, int] = {}
        canceled_for: dict[str, int] = {}
        for record in evidence.records[partition]:
            is_asked = record.stream.startswith("orders/")
            fields = decode_fields(record.payload) if is_asked or record.stream == TAPE else (0,)
            if fields[0] == Kind.CONNECTION_STATE_REPORTED:
                told = ConnectionStateReported(*fields)
                canceled_for[told.session] = told.canceled_for
            elif is_asked:
                session = record.stream.split("/")[2]
                if fields[0] == Kind.SESSION_CONNECTED:
                    present[session] = SessionConnected(*fields).fencing_token
                elif is_request(fields) and canceled_for.get(session, 0) < present.get(session, 0):
                    of_presence = found.setdefault((session, present[session]), {})
                    of_presence.setdefault(partition, canceled_for.get(session, 0))
    for (session, fencing_token), partitions in found.items():
        assert len(set(partitions.values())) == 1, (
            f"{session}, presence {fencing_token}, asks where its orders were canceled for presences {partitions}"
        )
