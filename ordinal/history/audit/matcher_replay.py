"""Rebuilds a matcher or another decoder from the nearest checkpoint, as at start-up. Its output is discarded."""

from collections.abc import Callable

from exchange.decoding.checkpoints.restore import restore_nearest
from exchange.decoding.decisions import logged_decisions
from exchange.decoding.decoder import Decoder
from exchange.decoding.runner import DecoderCrashedError, apply_run, under_quarantine
from exchange.matching.matcher import Matcher
from exchange.records.positions import End, Position
from exchange.runtime.garbage_collection import PostponedCollection
from exchange.streams.api import History
from ordinal.errors import CheckFailedError
from ordinal.history.audit.workers import Progress

_REPORT_EVERY = 4_096
"""The number of runs between progress updates."""


def replay_matcher(log: History, partition: str, end: End, progress: Progress) -> Matcher:
    """Return a matcher that has applied all records of the partition below `end`.

    Raises CheckFailedError if a record crashes it.
    """
    return replay_decoder(log, lambda: Matcher(partition), partition, end, progress)


def replay_decoder[DecoderT: Decoder](
    log: History, make: Callable[[], DecoderT], partition: str, end: End, progress: Progress = lambda *_: None
) -> DecoderT:
    """Return a decoder that has applied all records of the partition below `end`. Raises as `replay_matcher` does."""
    restored, cut = restore_nearest(log, make, partition, end)
    decoder = under_quarantine(restored, logged_decisions(log, restored.kind, partition).quarantined)
    runs = log.runs(partition, Position(cut.end), end, restored.reads)
    with PostponedCollection():  # a book leaves no cyclic garbage, and collections slow down as it grows
        for count, run in enumerate(runs):
            if count % _REPORT_EVERY == 0:
                progress(partition, run.position, end)
            try:
                apply_run(decoder, run, [])
            except DecoderCrashedError as crash:
                reason = f"{partition} position {crash.position} of {crash.stream} crashes {restored.kind}s ({crash})"
                if isinstance(restored, Matcher):
                    reason += f"; --as-of {crash.position} shows the book before it"
                raise CheckFailedError(reason) from crash
    progress(partition, end, end)
    return restored
