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

    `checkpoints` names the checkpoint streams of all running decoder replicas. Retention keeps what these replicas need
    to restart. A replica with no checkpoint needs its entire input partition.

    `permanent` has patterns of stream names. Matching streams are never removed, and neither is the command partition.
    """

    history: str = KEEP
    age_s: int = 0
    checkpoints: tuple[str, ...] = ()
    permanent: tuple[str, ...] = ()

    def is_permanent(self, stream: str) -> bool:
        """Return whether a stream matches a pattern in `permanent`."""
        return matches_any(stream, self.permanent)


def matches_any(stream: str, patterns: tuple[str, ...]) -> bool:
    """Return whether a stream's name matches any of these shell patterns, such as `emergency/*`."""
    return bool(patterns) and _compile(patterns).match(stream) is not None


@cache
def _compile(patterns: tuple[str, ...]) -> re.Pattern[str]:
    """Compile the patterns into one regular expression, for speed: every stream is tested for each segment."""
    return re.compile("|".join(map(fnmatch.translate, patterns)))


class Pin(NamedTuple):
    """The first positions that a replica needs, in its input partition and in its snapshot stream."""

    input: Position = Position(0)
    snapshot: StreamPosition = StreamPosition(0)


def find_pin(checkpoints: Iterable[bytes]) -> Pin:
    """Return the earliest positions that a replica needs in order to resume from any of these checkpoint records."""
    decoded = [decode_checkpoint(payload) for payload in checkpoints]
    return Pin(
        Position(min(each.input_end for each in decoded)),
        StreamPosition(min(each.first_part_position for each in decoded)),
    )


def parse_checkpoint_stream(name: str) -> tuple[str, str]:
    """Return a replica's input partition and snapshot stream, given the name of its checkpoint stream."""
    snapshots = name.removeprefix(STREAMS)
    return snapshots.split("/")[1], snapshots


def find_journal_tail(end: int) -> StreamPosition:
    """Return the position from which a gateway must read a session journal with `end` records, to take it over.

    A journal has a record with the session's full state at every multiple of STATE_EVERY. The result is the position of
    the last such record. The records from there on are the journal's tail.
    """
    return StreamPosition(max(0, end - 1) // STATE_EVERY * STATE_EVERY)
