"""Records of the command partition's `damage` stream: the audit trail of `ordinal admin accept-damage`."""

from typing import NamedTuple

STREAM = "damage"


class DamageAccepted(NamedTuple):
    """The operator accepts the loss of the log offsets [offset, end). `file` is relative to the data directory."""

    kind: int
    file: str
    offset: int
    end: int
    who: str
    why: str
