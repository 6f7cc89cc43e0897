"""The input that a connection has read, but may not process yet. Sans-I/O.

Input is *held* during a pause, and while it waits for a turn at the gateway's `Intake`. A long read is held too, so
that it can be processed in slices. Several parts of the gateway pause a connection, each for a reason of its own, and
the pause lasts until the last reason is cleared.

The socket is still read meanwhile, up to READ_AHEAD_BYTES. That shows when the peer falls silent or closes the
connection, which would otherwise be noticed only after its whole queue had been processed. A peer that has not logged
on gets no such buffer: its socket is not read during a pause.
"""

from collections.abc import Callable
from enum import IntEnum, auto

from exchange.runtime.times import Instant, MonotonicNs

READ_AHEAD_BYTES = 262_144
"""The held input at which the socket is no longer read. One read may add as much again."""


class PauseReason(IntEnum):  # a plain Enum is hashed in Python, and a saturated session is often paused
    """Why a connection's input is not being processed."""

    ALLOWANCE = auto()
    """The participant has used up its allowance."""
    CREDENTIALS = auto()
    """Messages have followed a Logon that is still being checked."""
    RESET = auto()
    """A sequence reset in mid-session is not durable yet."""
    JOURNAL = auto()
    """More than `outbound_bytes` of output waits for the journal."""
    UNSETTLED_SEQ_NUMS = auto()
    """The session is close to the limit `unsettled_seq_nums`."""
    OUTBOUND_BYTES = auto()
    """More than `outbound_bytes` of output waits for the client."""
    IN_FLIGHT_ORDERS = auto()
    """The session has too many unanswered requests."""
    MASS_REQUESTS = auto()
    """The responses to too many mass requests wait for the client."""
    STATUS_REQUESTS = auto()
    """A drop-copy session's status requests are being published."""


_UNREAD_OUTPUT_REASONS = (PauseReason.OUTBOUND_BYTES, PauseReason.MASS_REQUESTS)
"""The only pauses that last until the client reads. Both bound memory."""


class HeldInput:
    """One connection's held input, and the reasons for which it is paused. Only that connection changes it.

    Its state is in plain attributes, because every read and write tests them.
    """

    def __init__(self) -> None:
        self.data = bytearray()
        """The connection appends what it reads."""
        self.since: MonotonicNs | None = None
        """Since when some input has always been waiting, or None if none is."""
        self.pause_reasons: set[PauseReason] = set()
        self.is_paused = False
        """Whether there is any reason to pause."""
        self.was_dropped = False
        """Whether the connection has ended with held input."""

    def process_slice(self, size: int, process: Callable[[bytes, Instant], None], now: Instant) -> None:
        """Pass the oldest `size` bytes to `process`, which can still see in `since` how long they have waited."""
        data = bytes(self.data[:size])
        del self.data[:size]
        process(data, now)
        if not self.data:
            self.since = None

    def start_waiting(self, now: MonotonicNs) -> None:
        """Note that input is left over. Input that is processed as soon as it arrives does not count as waiting."""
        if self.since is None:
            self.since = now

    def drop(self) -> None:
        """Discard the input. Unless the session is reset, its next Logon requests what is dropped."""
        if self.data:
            self.was_dropped = True
        self.data.clear()
        self.since = None

    def pause(self, reason: PauseReason) -> None:
        """Add a reason to pause. Adding it twice is the same as adding it once."""
        self.pause_reasons.add(reason)
        self.is_paused = True

    def resume(self, reason: PauseReason) -> None:
        """Clear a reason to pause, if it is set."""
        self.pause_reasons.discard(reason)
        self.is_paused = bool(self.pause_reasons)

    def clear_pauses(self) -> None:
        """Clear every reason to pause."""
        self.pause_reasons.clear()
        self.is_paused = False

    @property
    def is_paused_by_unread_output(self) -> bool:
        """Whether the pause will last until the client reads."""
        return not self.pause_reasons.isdisjoint(_UNREAD_OUTPUT_REASONS)

    def must_stop_reading(self, is_authenticated: bool) -> bool:
        """Return whether further input must stay in the socket."""
        if len(self.data) >= READ_AHEAD_BYTES:
            return True
        is_logging_on = not is_authenticated or PauseReason.CREDENTIALS in self.pause_reasons
        return self.is_paused and is_logging_on
