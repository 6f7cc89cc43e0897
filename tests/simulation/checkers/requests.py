"""What a member has asked for stands in the log once, however often it was sent, and whoever died meanwhile.

A mass request stands in each of its targets once. What the member's store knows must be there: it was sent again on
request. What it asked for before it lost its store may have been on its way, and so may what the venue has answered
with a Reject: those stand there once or never.
"""

from exchange.records.codec import decode_fields
from exchange.records.kinds import Kind
from exchange.records.trading.order_entry import MassRequest, is_request
from exchange.records.trading.routes import split_route
from tests.simulation.checkers.evidence import Evidence

_REQUEST_ID = 3


def check(evidence: Evidence) -> None:
    """AssertionError for the first request that is missing, or came twice."""
    found: dict[str, dict[bytes, list[str]]] = {member.name: {} for member in evidence.members}
    expected: dict[tuple[str, bytes], list[str]] = {}
    for partition in evidence.symbol_partitions():
        for record in evidence.records[partition]:
            is_asked = record.stream.startswith("orders/")
            fields, _ = split_route(decode_fields(record.payload)) if is_asked else ((0,), b"")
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
            assert request in member.asked | member.forgotten, f"{member.name} never asked for {request!r}"
        missing = member.asked - requests.keys() - member.rejected
        assert not missing, f"{member.name}, store {member.store}: {min(missing)!r} was never sequenced"
