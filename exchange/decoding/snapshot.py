"""The state of a decoder as a sequence of named parts.

Much of a state may be append-only. It is split into parts that never change once full, so each is encoded and published
once and later snapshots refer to it.
"""

from collections.abc import Callable
from typing import NamedTuple


class Part(NamedTuple):
    """One part of a snapshot.

    `name` is unique within the snapshot. An `immutable` part has the same bytes in every snapshot of the same history
    that contains it, even after a restore. `encode` computes the canonical bytes on demand, and is valid until the
    decoder applies its next record.
    """

    name: str
    immutable: bool
    encode: Callable[[], bytes]
