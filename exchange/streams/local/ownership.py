"""Who may write a stream that changes hands: a FIX session's, which any gateway can take over. Pure.

A claim carries an incarnation. The stream's record of the highest one lies in the partition itself, so that no restart
forgets it; whoever comes with a lower one is rejected for ever (architecture, sessions: owners).

Who holds a stream at present is no record, but a connection (decision 20). After a start of the sequencer all are gone,
those of living owners too: `Returns` says how long these are waited for.
"""

import math
from collections.abc import Iterable

from exchange.records.positions import End, Nanoseconds
from exchange.streams.local.appender import Appender, Stream, Writer
from exchange.streams.local.protocol.wire import ISSUE, ClaimRejectReason


def claim(
    appender: Appender,
    stream: Stream,
    claimant: Writer,
    process: str,
    fencing_token: int,
    now: Nanoseconds,
    others_return: bool,
) -> ClaimRejectReason | None:
    """Make `claimant` the only writer of a stream. None: it is, once `stream.owned_from` is settled.

    With ISSUE a stream that another live process holds is rejected, and so is one that nobody has claimed since the
    start while `others_return`: one of them may be its owner. With an incarnation of its own, which a journal has
    issued, the claimant takes it over from whoever has it. Coming back with the present one appends nothing.
    """
    if stream.writers.keys() - {None}:
        return ClaimRejectReason.TAGGED
    holder = stream.writers.get(None)
    if fencing_token == ISSUE:
        if holder is not None and holder is not claimant and not stream.yielded:
            return ClaimRejectReason.HELD
        if holder is None and others_return and stream.fencing_token and not stream.owned_from:
            return ClaimRejectReason.RETURNING
        fencing_token = stream.fencing_token + 1
    elif fencing_token < stream.fencing_token:
        return ClaimRejectReason.FENCED
    if fencing_token > stream.fencing_token:
        appender.record_owner(stream, fencing_token, process, now)
    stream.writers[None] = claimant
    stream.yielded = False
    return None


def is_settled(appender: Appender, stream: Stream) -> bool:
    """Whether the present owner's claim outlives every crash; only then is it told."""
    return appender.settled >= (stream.owned_from or End(0))


class Returns:
    """Which processes have come back since the sequencer has started, and claimed again whatever they still have.

    Those that have not are waited for, until `patience_s` after the first of all. Times are monotonic seconds.
    """

    def __init__(self, patience_s: float) -> None:
        self._patience_s = patience_s
        self._until = math.inf
        self._returned: set[str] = set()

    def returned(self, process: str, now: float) -> None:
        """A process is here, and has claimed again what it has."""
        self._until = min(self._until, now + self._patience_s)
        self._returned.add(process)

    def awaits(self, processes: Iterable[str], now: float) -> bool:
        """Whether one of these may still come."""
        return now < self._until and not self._returned.issuperset(processes)
