"""Validates the argument of `ordinal admin accept-damage` and finds the ranges that it covers."""

from itertools import pairwise
from pathlib import Path

from exchange.streams.local.storage.damage import Damage, verify_segment
from exchange.streams.local.storage.disk import DISK
from exchange.streams.local.storage.segment import list_segments, load_index
from operations.errors import UsageError
from operations.history.venue_log import log_directories


def find_unaccepted_damage(data_dir: Path, file: Path) -> list[Damage]:
    """Scan a sealed segment of a sequencer's log, and return its damage that has not been accepted yet.

    Raises UsageError if there is none or it cannot be accepted, and LogError if a segment or its header is lost.
    """
    for directory in log_directories(data_dir):
        for segment, following in pairwise(list_segments(DISK, directory)):
            if file.resolve() not in (segment.path.resolve(), segment.archive_path.resolve()):
                continue
            scanned = verify_segment(DISK, segment, segment.base, following.base)
            damage = [found for found in scanned if isinstance(found, Damage) and not found.is_accepted(DISK)]
            if not damage:
                raise UsageError(f"{file}: no unaccepted damage found; allowed: a file that health reports")
            if load_index(DISK, segment) is None:
                raise UsageError(f"{segment.index_path}: also unreadable; restore it or the segment from a copy")
            return damage
    raise UsageError(f"{file}: not a sealed segment of a sequencer in {data_dir}; other files can only be restored")
