"""The retention policy, and the records that it must keep on every engine."""

import fnmatch
import re
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cache
from typing import NamedTuple

from exchange.records.platform.checkpoints import STREAMS, decode_checkpoint
from exchange.records.platform.session_journal import STATE_EVERY
from exchange.records.positions import Position, StreamPosition

KEEP, ARCHIVE, REMOVE = "keep", "archive", "remove"


@dataclass(frozen=True, slots=True)
class Retention:
    """The policy for history older than `age_s`: KEEP, ARCHIVE or REMOVE.

    `checkpoints` names the checkpoint streams of all running decoder replicas. A replica with no checkpoint needs its
    entire partition. Streams that match a pattern in `permanent`, in any partition, and all streams of COMMAND are
    never removed.
    """

    history: str = KEEP
    age_s: int = 0
    checkpoints: tuple[str, ...] = ()
    permanent: tuple[str, ...] = ()

    def is_permanent(self, stream: str) -> bool:
        """Return whether a stream matches a pattern in `permanent`."""
        return matches_any(stream, self.permanent)


def matches_any(stream: str, patterns: tuple[str, ...]) -> bool:
    """Return whether a stream's name matches a shell pattern, such as `emergency/*`."""
    return bool(patterns) and _compile(patterns).match(stream) is not None


@cache
def _compile(patterns: tuple[str, ...]) -> re.Pattern[str]:
    """Join the patterns, because every stream of the venue is tested for each segment."""
    return re.compile("|".join(map(fnmatch.translate, patterns)))


class Pin(NamedTuple):
    """The first positions that a replica needs, in its input partition and in its snapshot stream."""

    input: Position = Position(0)
    snapshot: StreamPosition = StreamPosition(0)


def find_pin(checkpoints: Iterable[bytes]) -> Pin:
    """Return what a replica needs in order to resume from any of these checkpoint records."""
    decoded = [decode_checkpoint(payload) for payload in checkpoints]
    return Pin(
        Position(min(each.input_end for each in decoded)),
        StreamPosition(min(each.first_part_position for each in decoded)),
    )


def parse_checkpoint_stream(name: str) -> tuple[str, str]:
    """Return the input partition and the snapshot stream of the replica that writes a checkpoint stream."""
    snapshots = name.removeprefix(STREAMS)
    return snapshots.split("/")[1], snapshots


def find_journal_tail(end: int) -> StreamPosition:
    """Return the first position that a failover needs in a stream of the session partition."""
    return StreamPosition(max(0, end - 1) // STATE_EVERY * STATE_EVERY)
