"""Records of the command partition's streams `venue` and `requests` (decision 124).

`venue` is the plan log, from which every partition's reference data is derived. A plan is a run of reference data
records followed by a PlanCommitted. `requests` has the operator's requests that came with an idempotency key.
"""

from collections.abc import Callable

import msgspec

from exchange.records.codec import Payload, try_decode
from exchange.records.kinds import Kind
from exchange.records.trading.reference_data import RefdataRecord

STREAM = "venue"
REQUESTS = "requests"


class PlanCommitted(Payload, frozen=True, tag=Kind.PLAN_COMMITTED.value):
    """Makes the `records` records before it count. Any earlier ones since the last commit were abandoned."""

    records: int


class NoticesSent(Payload, frozen=True, tag=Kind.NOTICES_SENT.value):
    """Notes that the news about all earlier plans has been published. It belongs to no plan."""


class RequestStarted(Payload, frozen=True, tag=Kind.REQUEST_STARTED.value):
    """Reserves an idempotency key of `who` for the request that has this `digest`."""

    who: str
    key: str
    digest: str


class RequestEnded(Payload, frozen=True, tag=Kind.REQUEST_ENDED.value):
    """The outcome of a request. `code` is its error code, or empty on success, and `text` its message or its JSON.

    A `text` of None means that the request has changed nothing, and frees the key.
    """

    who: str
    key: str
    code: str
    text: str | None


PlanRecord = RefdataRecord | PlanCommitted | NoticesSent
RequestRecord = RequestStarted | RequestEnded

_decode: Callable[[bytes], PlanRecord] = msgspec.msgpack.Decoder(PlanRecord).decode
decode_request: Callable[[bytes], RequestRecord] = msgspec.msgpack.Decoder(RequestRecord).decode


def decode_plan_record(payload: bytes) -> PlanRecord | None:
    """Decode a record of the plan log. Return None if the payload is malformed."""
    return try_decode(_decode, payload)
