"""Checks that each request is sequenced exactly once, despite resends and failures.

A mass request appears once in each target partition. Every request in the member's store must appear, because the
member resends it on demand. Requests sent before the store was lost, or answered with a Reject, appear at most once.
"""

from exchange.records.codec import decode_fields
from exchange.records.kinds import Kind
from exchange.records.trading.order_entry import MassRequest, is_request
from exchange.records.trading.routes import split_route
from tests.simulation.checkers.evidence import Evidence

_REQUEST_ID = 3


def check(evidence: Evidence) -> None:
    """Raise AssertionError for the first missing or duplicated request."""
    found: dict[str, dict[bytes, list[str]]] = {member.name: {} for member in evidence.members}
    expected: dict[tuple[str, bytes], list[str]] = {}
    for partition in evidence.symbol_partitions():
        for record in evidence.records[partition]:
            is_order_stream = record.stream.startswith("orders/")
            fields, _ = split_route(decode_fields(record.payload)) if is_order_stream else ((0,), b"")
            if is_request(fields):
                session, request = record.stream.split("/")[2], fields[_REQUEST_ID].encode()
                found[session].setdefault(request, []).append(partition)
                is_mass = fields[0] in (Kind.MASS_CANCEL, Kind.MASS_STATUS_REQUEST)
                expected[session, request] = list(MassRequest(*fields).targets) if is_mass else [partition]
    for member in evidence.members:
        requests = found[member.name]
        for request, partitions in requests.items():
            assert partitions == expected[member.name, request], (
                f"{member.name}: {request!r} was sequenced in {partitions}"
            )
            assert request in member.requested | member.forgotten, f"{member.name} never sent {request!r}"
        missing = member.requested - requests.keys() - member.rejected
        assert not missing, f"{member.name}, store {member.store}: {min(missing)!r} was never sequenced"
