"""Checks that mass request summaries cover all partitions, and that a disconnect cancels in all partitions or none.

A session with `orders_at_logon` must receive its open-order count at least after its last logon.

Partitions must agree on cancel on disconnect from a member's first request after it reconnects; until then one may lag.
The exception is a partition that presumes a live gateway dead and cancels for the current connection, which is then
about to close.

The reports checker covers the reports on individual orders.
"""

from exchange.records.registry import decode_record
from exchange.records.trading.order_entry import MassScope, SessionConnected, is_request, unwrap
from exchange.records.trading.trade_tape import STREAM as TAPE
from exchange.records.trading.trade_tape import ConnectionStateReported, MassResponse
from tests.simulation.checkers.evidence import Evidence


def check(evidence: Evidence) -> None:
    """Raise AssertionError for the first missing or wrong summary, or partly applied disconnect."""
    orders: dict[tuple[str, bytes], int] = {}
    at_logon: dict[str, dict[bytes, int]] = {}
    canceled_for: dict[str, dict[str, int]] = {}
    for source, _, entry in evidence.user_records:
        if isinstance(entry, MassResponse):
            if entry.scope == MassScope.AT_LOGON:
                logon_lists = at_logon.setdefault(entry.session, {})
                logon_lists[entry.request_id.encode()] = logon_lists.get(entry.request_id.encode(), 0) + entry.orders
                continue
            key = entry.session, entry.request_id.encode()
            orders[key] = orders.get(key, 0) + entry.orders
        elif isinstance(entry, ConnectionStateReported):
            canceled_for.setdefault(entry.session, {})[source] = entry.canceled_for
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
            entry = decode_record(record.payload) if is_order_stream or record.stream == TAPE else None
            if isinstance(entry, ConnectionStateReported):
                canceled_for[entry.session] = entry.canceled_for
            elif is_order_stream:
                session = record.stream.split("/")[2]
                if isinstance(entry, SessionConnected):
                    connected[session] = entry.fencing_token
                elif is_request(unwrap(entry)) and canceled_for.get(session, 0) < connected.get(session, 0):
                    by_partition = found.setdefault((session, connected[session]), {})
                    by_partition.setdefault(partition, canceled_for.get(session, 0))
    for (session, fencing_token), partitions in found.items():
        assert len(set(partitions.values())) == 1, (
            f"{session}, connection {fencing_token}: partitions canceled for different connections {partitions}"
        )
