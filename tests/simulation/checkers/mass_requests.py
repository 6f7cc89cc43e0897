"""Checks that mass request summaries cover all partitions, and that a disconnect cancels in all partitions or none.

A session with `orders_at_logon` must receive its open-order count at least after its last logon.

Partitions must agree on cancel on disconnect from a member's first request after it reconnects; until then one may lag.
The exception is a partition that presumes a live gateway dead and cancels for the current connection, which is then
about to close.

The reports checker covers the reports on individual orders.
"""

from exchange.records.codec import decode_fields
from exchange.records.kinds import Kind
from exchange.records.trading.connection_state import SessionConnected
from exchange.records.trading.order_entry import MassScope, is_request
from exchange.records.trading.trade_tape import STREAM as TAPE
from exchange.records.trading.trade_tape import ConnectionStateReported, MassResponse
from tests.simulation.checkers.evidence import Evidence


def check(evidence: Evidence) -> None:
    """Raise AssertionError for the first missing or wrong summary, or partly applied disconnect."""
    orders: dict[tuple[str, bytes], int] = {}
    at_logon: dict[str, dict[bytes, int]] = {}
    canceled_for: dict[str, dict[str, int]] = {}
    for source, _, fields in evidence.user_records:
        if fields[0] in (Kind.MASS_CANCELED, Kind.MASS_STATUS_REPORTED):
            answer = MassResponse(*fields)
            if answer.scope == MassScope.AT_LOGON:
                logon_lists = at_logon.setdefault(answer.session, {})
                logon_lists[answer.request_id.encode()] = logon_lists.get(answer.request_id.encode(), 0) + answer.orders
                continue
            key = answer.session, answer.request_id.encode()
            orders[key] = orders.get(key, 0) + answer.orders
        elif fields[0] == Kind.CONNECTION_STATE_REPORTED:
            state = ConnectionStateReported(*fields)
            canceled_for.setdefault(state.session, {})[source] = state.canceled_for
    for member in evidence.members:
        expected = {(request, total) for (session, request), total in orders.items() if session == member.name}
        answers = member.mass_summaries
        assert answers == expected, f"{member.name}, store {member.store}: received {answers}, not {expected}"
        logon_lists = at_logon.get(member.name, {})
        assert member.logon_lists <= logon_lists.items(), (
            f"{member.name}: listed {member.logon_lists}, not {logon_lists}"
        )
        last = max(logon_lists.items(), key=lambda item: int(item[0].rpartition(b"-")[2]), default=None)
        assert last is None or last in member.logon_lists, f"{member.name}: missing open-order list {last}"
    for session, partitions in canceled_for.items():
        assert len(set(partitions.values())) == 1, f"{session}: canceled for connections {partitions}"
    _check_reconnects(evidence)


def _check_reconnects(evidence: Evidence) -> None:
    found: dict[tuple[str, int], dict[str, int]] = {}
    for partition in evidence.symbol_partitions():
        connected: dict[str, int] = {}
        canceled_for: dict[str, int] = {}
        for record in evidence.records[partition]:
            is_order_stream = record.stream.startswith("orders/")
            fields = decode_fields(record.payload) if is_order_stream or record.stream == TAPE else (0,)
            if fields[0] == Kind.CONNECTION_STATE_REPORTED:
                state = ConnectionStateReported(*fields)
                canceled_for[state.session] = state.canceled_for
            elif is_order_stream:
                session = record.stream.split("/")[2]
                if fields[0] == Kind.SESSION_CONNECTED:
                    connected[session] = SessionConnected(*fields).fencing_token
                elif is_request(fields) and canceled_for.get(session, 0) < connected.get(session, 0):
                    by_partition = found.setdefault((session, connected[session]), {})
                    by_partition.setdefault(partition, canceled_for.get(session, 0))
    for (session, fencing_token), partitions in found.items():
        assert len(set(partitions.values())) == 1, (
            f"{session}, connection {fencing_token}: partitions canceled for different connections {partitions}"
        )
