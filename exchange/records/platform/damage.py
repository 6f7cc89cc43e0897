"""Records of the command partition's `damage` stream: the audit trail of `ordinal admin accept-damage`."""

from ordinal.exchange.records.codec import Payload
from ordinal.exchange.records.kinds import Kind

STREAM = "damage"


class DamageAccepted(Payload, frozen=True, tag=Kind.DAMAGE_ACCEPTED.value):
    """The operator accepts the loss of the log offsets [offset, end). `file` is relative to the data directory."""

    file: str
    offset: int
    end: int
    who: str
    why: str
