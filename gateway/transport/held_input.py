"""The input that a connection has read, but may not process yet. Sans-I/O.

Input is *held* in three cases: while the connection is paused, while it waits for a turn at the gateway's `Intake`, and
while a long read is processed in slices. Several parts of the gateway can pause a connection, each with its own
`PauseReason`. The pause lasts until every reason is cleared.

The connection keeps reading its socket while it holds input, up to READ_AHEAD_BYTES. This way it notices promptly if
the peer falls silent or disconnects. Otherwise it would notice only after processing the peer's whole queue. A peer
that has not logged on gets no read-ahead: its socket is not read during a pause.
"""

from collections.abc import Callable
from enum import IntEnum, auto

from exchange.runtime.times import Instant, MonotonicNs

READ_AHEAD_BYTES = 262_144
"""The bytes of held input at which a connection stops reading its socket.

One read can be as large as this, so a connection may hold up to twice as much.
"""


class PauseReason(IntEnum):  # hashes faster than a plain Enum, and a saturated session pauses often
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
    """The number of outbound MsgSeqNums that are not durable yet is close to the limit `unsettled_seq_nums`."""
    OUTBOUND_BYTES = auto()
    """More than `outbound_bytes` of output waits for the client."""
    IN_FLIGHT_ORDERS = auto()
    """The session has too many unanswered requests."""
    MASS_REQUESTS = auto()
    """Too many mass requests are open, because the client has not read their responses yet."""
    STATUS_REQUESTS = auto()
    """A drop-copy session's status requests are being published."""


_UNREAD_OUTPUT_REASONS = (PauseReason.OUTBOUND_BYTES, PauseReason.MASS_REQUESTS)
"""The pause reasons that end only when the client reads its output. Both exist to limit the gateway's memory use."""


class HeldInput:
    """One connection's held input, and the reasons for which it is paused. Only that connection changes it.

    The state is in plain attributes instead of properties, because every socket read and write checks it.
    """

    def __init__(self) -> None:
        self.data = bytearray()
        """The bytes that wait to be processed. The connection appends to them directly."""
        self.since: MonotonicNs | None = None
        """The time since which input has been waiting without a break, or None if no input is waiting."""
        self.pause_reasons: set[PauseReason] = set()
        self.is_paused = False
        """Whether there is any reason to pause."""
        self.was_dropped = False
        """Whether the connection has ended with held input."""

    def process_slice(self, size: int, process: Callable[[bytes, Instant], None], now: Instant) -> None:
        """Remove the oldest `size` bytes, and pass them to `process`.

        `since` is cleared only afterwards, so that `process` can tell how long the bytes have waited.
        """
        data = bytes(self.data[:size])
        del self.data[:size]
        process(data, now)
        if not self.data:
            self.since = None

    def start_waiting(self, now: MonotonicNs) -> None:
        """Start the waiting time, because some input could not be processed at once. An earlier start is kept."""
        if self.since is None:
            self.since = now

    def drop(self) -> None:
        """Discard the input. The client is asked to resend it after its next Logon, unless the session is reset."""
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
