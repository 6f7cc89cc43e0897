"""Checks that each request is sequenced exactly once, despite resends and failures.

A mass request appears once in each target partition. Every request in the member's store must appear, because the
member resends it on demand. Requests sent before the store was lost, or answered with a Reject, appear at most once.
"""

from exchange.records.trading.order_entry import (
    MassRequest,
    StatusRequest,
    decode_order_stream,
    is_request,
    unwrap,
)
from tests.simulation.checkers.evidence import Evidence


def check(evidence: Evidence) -> None:
    """Raise AssertionError for the first missing or duplicated request."""
    found: dict[str, dict[bytes, list[str]]] = {member.name: {} for member in evidence.members}
    expected: dict[tuple[str, bytes], list[str]] = {}
    for partition in evidence.symbol_partitions():
        for record in evidence.records[partition]:
            if record.stream.startswith("orders/") and is_request(entry := unwrap(decode_order_stream(record.payload))):
                request_id = entry.request_id if isinstance(entry, MassRequest | StatusRequest) else entry.cl_ord_id
                session, request = record.stream.split("/")[2], request_id.encode()
                found[session].setdefault(request, []).append(partition)
                expected[session, request] = list(entry.targets) if isinstance(entry, MassRequest) else [partition]
    for member in evidence.members:
        requests = found[member.name]
        for request, partitions in requests.items():
            assert partitions == expected[member.name, request], (
                f"{member.name}: {request!r} was sequenced in {partitions}"
            )
            assert request in member.requested | member.forgotten, f"{member.name} never sent {request!r}"
        missing = member.requested - requests.keys() - member.rejected
        assert not missing, f"{member.name}, store {member.store}: {min(missing)!r} was never sequenced"
