"""Records of the command partition's streams `venue` and `requests` (decision 124).

`venue` is the plan log, from which every partition's reference data is derived. A plan is a series of reference data
records, followed by a PlanCommitted.

`requests` records each operator request that came with an idempotency key, so that a retry is not executed again.
"""

from collections.abc import Callable

import msgspec

from exchange.records.codec import Payload, try_decode
from exchange.records.kinds import Kind
from exchange.records.trading.reference_data import RefdataRecord

STREAM = "venue"
REQUESTS = "requests"


class PlanCommitted(Payload, frozen=True, tag=Kind.PLAN_COMMITTED.value):
    """Commits the plan that directly precedes this record. `records` is the number of records in that plan.

    If more records than that have been written since the previous commit, the earlier ones belong to an abandoned plan,
    and have no effect.
    """

    records: int


class NoticesSent(Payload, frozen=True, tag=Kind.NOTICES_SENT.value):
    """Notes that the venue has published its news items for all earlier plans. This record is not part of a plan.

    Such an item tells members that a plan has changed a contract's terms or its result.
    """


class RequestStarted(Payload, frozen=True, tag=Kind.REQUEST_STARTED.value):
    """The operator `who` has started a request with the idempotency key `key`. `digest` identifies the request."""

    who: str
    key: str
    digest: str


class RequestEnded(Payload, frozen=True, tag=Kind.REQUEST_ENDED.value):
    """The outcome of a request.

    - On success, `code` is empty and `text` is the JSON response.
    - On failure, `code` and `text` are the error's code and message.
    - If `text` is None, the request has changed nothing, and its idempotency key can be used again.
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
