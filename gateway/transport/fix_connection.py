"""One accepted socket: its I/O, timer, tasks and flow control. A handler interprets the bytes.

A connection passes through the phases of `ConnectionPhase`, in their order:

    OPENING -> OPEN -> FINISHING_INPUT -> FINISHING_OUTPUT -> CLOSING

When the venue ends a connection, the connection goes straight to CLOSING. The two FINISHING phases are for a peer that
closes its side first:

- FINISHING_INPUT processes the input that is still held, because the peer's last messages may be cancels.
- FINISHING_OUTPUT sends the replies that still wait for the journal, because the peer may still be reading.

A FINISHING phase is skipped if it has nothing to do. Each of the two lasts at most LINGER_S, so that a peer cannot
postpone cancel on disconnect, which starts only in CLOSING.

Authentication is tracked separately from the phase, because it still matters in CLOSING. A peer that has not logged on
is charged for every read, even if the data is discarded.

A short read goes straight to the handler, unless the connection has to wait. All other input joins the `HeldInput`, and
is processed in slices. Three things can delay a slice: a pause, the participant's `Allowance` and the gateway's
`Intake`.

Unsent output has two limits:

- At SEND_WINDOW_BYTES, the connection stops being `writable`. Further reports then stay in the log, where they use no
  memory and delay no Heartbeat. Input is still processed, so a cancel acts at once even on a slow link.
- The replies to that input still add to the output. If it exceeds `outbound_bytes`, the input is paused too.
"""

import asyncio
import time
from collections.abc import Callable, Coroutine
from contextlib import suppress
from enum import IntEnum, auto
from typing import Protocol, cast

from exchange.fairness.allowance import BYTES_PER_MESSAGE, Allowance
from exchange.fairness.metered_socket import MeteredSocket
from exchange.fairness.turns import Share
from exchange.runtime.operating_system import count_unsent_bytes, is_host_answering, limit_unsent_bytes
from exchange.runtime.reasons import kind_and_reason, location_of, reason_of
from exchange.runtime.tasks import spawn
from exchange.runtime.times import SECOND_NS, DeadlineNs, Instant, MonotonicNs
from exchange.telemetry.log import logger
from gateway.clock import instant
from gateway.limits import GatewayLimits
from gateway.message_log.writer import ConnectionLog, MessageLog
from gateway.transport.held_input import HeldInput, PauseReason
from gateway.transport.intake import FEW_REQUESTS_BYTES, Intake

LINGER_S = 2.0
"""How long a peer has to read the remaining output after the connection starts to close.

It also limits the time for processing held input after the peer has closed the connection.
"""
SEND_WINDOW_BYTES = 65_536
"""The bytes of unsent output at which a connection stops being writable, unless `outbound_bytes` is lower.

The connection is writable again once the unsent output has fallen to a quarter of that limit.
"""
_SUSPENDED_AFTER_NS = 500_000_000
_READ_FIRST_NS = 5_000_000
_ANONYMOUS_READ_COST = 400
"""The charge, in messages, for each socket read before the Logon.

It is high, to slow down a peer that trickles in data. A real client sends its Logon in one or two reads.
"""
log = logger()
_Callback = Callable[[], None]


class ConnectionPhase(IntEnum):
    """How far a connection has come. It may skip a phase, but never returns to an earlier one."""

    OPENING = auto()
    """There is no transport yet. On a TLS port, the transport is created in the socket's first turn."""
    OPEN = auto()
    """Bytes pass both ways. A TLS handshake and the Logon are part of this phase."""
    FINISHING_INPUT = auto()
    """The peer has stopped sending, and its held input is still being processed. The transport may be gone."""
    FINISHING_OUTPUT = auto()
    """The handler has been told that the input has ended, but still has output to send. Its timer does not fire."""
    CLOSING = auto()
    """The handler, its timer and its tasks are gone. The socket may linger, but its input is discarded."""


class ConnectionHandler(Protocol):
    """Receives a connection's events.

    A connection starts with a logon handler. Once the Logon is accepted, the session becomes the handler.
    """

    def on_data(self, data: bytes, now: Instant) -> None:
        """Process received bytes."""

    def on_time(self, now: Instant) -> None:
        """Handle the deadlines that have passed, and set the timer. Also called when the connection opens."""

    def on_writable(self, is_writable: bool) -> None:
        """Handle a write buffer that has reached SEND_WINDOW_BYTES or has drained again."""

    def on_eof(self) -> bool:
        """Handle the end of input, and return whether the handler still has output to send.

        If it has, the handler must call `FixConnection.close` after sending that output.
        """


class ConnectionOwner(Protocol):
    """Admits and tracks the connections of a port."""

    def admit(self, connection: FixConnection, transport: asyncio.BaseTransport) -> bool:
        """Register an accepted connection. Return False if it was aborted instead."""

    def authenticated(self, connection: FixConnection) -> None:
        """Exempt a connection from eviction."""

    def disconnected(self, connection: FixConnection) -> None:
        """Unregister a closed connection."""


class _OutputProgress:
    """Tracks when a peer last accepted any output. `written` counts the bytes that were passed to the transport."""

    def __init__(self) -> None:
        self.written = 0
        self._taken = self.unsent = 0
        self._taken_at = MonotonicNs(0)

    def observe(self, unsent: int, now: MonotonicNs) -> MonotonicNs:
        """Note that `unsent` bytes are waiting, and return the last time at which the output was flowing.

        The output is flowing if the peer has taken bytes since the previous call. It also counts as flowing if nothing
        is waiting now, or if nothing was waiting at the previous call.
        """
        taken = self.written - unsent
        if not unsent or not self.unsent or taken > self._taken:
            self._taken_at = now
        self._taken, self.unsent = taken, unsent
        return self._taken_at


class FixConnection(asyncio.Protocol):
    """An accepted socket. Once it starts to close, it drops its handler and cancels its timer and tasks."""

    def __init__(self, owner: ConnectionOwner, limits: GatewayLimits, message_log: MessageLog | None = None) -> None:
        self._phase = ConnectionPhase.OPENING
        self.handler: ConnectionHandler | None = None
        self.transport: asyncio.Transport | None = None
        self.tls_socket: MeteredSocket | None = None
        """The TLS layer, or None on a plain port. It is set when the connection is admitted, before `transport` is."""
        self.address = ""
        self.peer = ""
        """The address with its port."""
        self.has_peer_worked: Callable[[], bool] | None = None
        """Returns whether the peer's process has used the CPU since the last call. Set only for a local monitor."""
        self.message_log: ConnectionLog | None = None
        self.held_input = HeldInput()
        self.is_socket_paused = False
        self.arrived_at = MonotonicNs(0)
        """When input last arrived, or the socket was last resumed."""
        self.closing = asyncio.Event()
        """Set once the connection has started to close, and so has given up its session."""
        self.writable = asyncio.Event()
        self.writable.set()
        self._is_writable = True
        """A copy of `writable.is_set()`, which saves a call on every write."""
        self._owner = owner
        self._message_logs = message_log
        self._outbound_bytes = limits.outbound_bytes
        self._loop = asyncio.get_running_loop()
        self._session_name: str | None = None
        self._allowance = Allowance(limits.messages_per_s)
        """The rate limit on input. The connection has its own until it authenticates, and then the participant's."""
        self._intake: Intake | None = None
        self._share: Share | None = None
        self._is_continuing = False
        """Whether processing of the held input is already scheduled, as a turn or as a callback."""
        self._output = _OutputProgress()
        self._on_closing: _Callback | None = None
        self._tasks: list[asyncio.Task[None]] = []
        self._timer: asyncio.TimerHandle | None = None
        self._timer_due: DeadlineNs = 0
        self._eof_timer: asyncio.TimerHandle | None = None
        """The timeout for FINISHING_INPUT."""
        self._linger_timer: asyncio.TimerHandle | None = None
        """The timeout for FINISHING_OUTPUT and CLOSING together. It aborts the transport."""

    def bind(
        self, session_name: str, participant: str, allowance: Allowance, intake: Intake | None, on_closing: _Callback
    ) -> None:
        """Mark the connection as authenticated.

        `on_closing` is called once, when the connection starts to close. `intake` is None if the connection's input
        cannot cause requests to a symbol partition.
        """
        self._session_name, self._allowance, self._on_closing = session_name, allowance, on_closing
        if intake is not None:
            self._intake, self._share = intake, Share(intake.lane.find_peer(participant))
        self._owner.authenticated(self)
        if self.tls_socket is not None:
            self.tls_socket.stop_metering()

    def _advance_to(self, phase: ConnectionPhase) -> None:
        """Enter a phase, unless the connection is already in a later one.

        The check is needed because a transport can still report events while the connection is CLOSING.
        """
        self._phase = max(self._phase, phase)

    # --- socket I/O

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)  # uvloop's transports do not inherit from it
        self._advance_to(ConnectionPhase.OPEN)
        self.transport.set_write_buffer_limits(high=min(SEND_WINDOW_BYTES, self._outbound_bytes))
        if (connected := transport.get_extra_info("socket")) is not None:
            limit_unsent_bytes(connected)
        if (self.tls_socket is not None or self._owner.admit(self, transport)) and self.handler is not None:
            if self._message_logs is not None:
                self.message_log = self._message_logs.open_connection(self.peer)
            self.handler.on_time(instant())

    def data_received(self, data: bytes) -> None:
        is_closing = self._phase is ConnectionPhase.CLOSING
        if self._session_name is None:
            self.charge(_ANONYMOUS_READ_COST)
            if is_closing and self._allowance.is_overdrawn(instant().monotonic):
                # Stop reading from this flooding peer. The pause lasts until the linger timer aborts the connection.
                self.pause_processing(PauseReason.ALLOWANCE)
        if is_closing:
            return
        now, held = instant(), self.held_input
        self.arrived_at = now.monotonic
        if held.data or held.is_paused or len(data) > BYTES_PER_MESSAGE or self._must_wait_for_turn():
            held.data += data
            self._process_held_input(now)
        else:
            self._process(data, now)

    def write(self, data: bytes) -> None:
        """Send bytes, unless the socket has closed."""
        if data and self.transport is not None:
            if self.message_log is not None:
                self.message_log.add_output(data)
            self._output.written += len(data)
            self.transport.write(data)
            if not self._is_writable:
                self._limit_output(self.transport.get_write_buffer_size())

    def _limit_output(self, waiting_bytes: int) -> None:
        if waiting_bytes > self._outbound_bytes and not self.is_paused_for(PauseReason.OUTBOUND_BYTES):
            log.warning("client reads too slowly", session=self._session_name, limit="outbound_bytes")
            self.pause_processing(PauseReason.OUTBOUND_BYTES)

    # --- closing

    def eof_received(self) -> bool:
        if self.held_input.data or self.held_input.is_paused:
            self._start_finishing_input()
        if self._phase is not ConnectionPhase.FINISHING_INPUT:
            self._report_eof()
        if self._phase is ConnectionPhase.CLOSING:
            return False
        # Return True to keep the transport open for the remaining output. TLS cannot half-close, so return False for
        # it.
        return self.transport is not None and self.transport.can_write_eof()

    @property
    def has_input_ended(self) -> bool:
        """Whether the socket will deliver no more input. The connection may still be finishing its work."""
        return self._phase is not ConnectionPhase.OPEN or self.transport is None or self.transport.is_closing()

    def _start_finishing_input(self) -> None:
        """Enter FINISHING_INPUT, but only from OPEN, and only if the peer has authenticated."""
        if self._phase is ConnectionPhase.OPEN and self._session_name is not None:
            self._advance_to(ConnectionPhase.FINISHING_INPUT)
            self._eof_timer = self._loop.call_later(LINGER_S, self._stop_finishing_input)

    def _stop_finishing_input(self) -> None:
        """Leave FINISHING_INPUT, because the held input has been processed or its time is up."""
        self._stop_input()
        self._report_eof()
        if self._phase is ConnectionPhase.FINISHING_OUTPUT:
            return
        if self.transport is None:
            self._owner.disconnected(self)
        else:
            self.transport.close()

    def _report_eof(self) -> None:
        """Tell the handler that the input has ended.

        If the handler still has output to send, enter FINISHING_OUTPUT. Otherwise enter CLOSING.
        """
        # A closing transport stays open until its output is sent, which never happens if the peer does not read. Start
        # the linger timer, which aborts the transport in that case.
        self._start_linger_timer()
        try:
            has_output = self.transport is not None and self.handler is not None and self.handler.on_eof()
        except Exception as error:
            self.failed(error)
            return
        if has_output:
            self._advance_to(ConnectionPhase.FINISHING_OUTPUT)
        else:
            self._start_closing("by peer")

    def connection_lost(self, error: Exception | None) -> None:
        self.transport = self.tls_socket = None
        if self.held_input.data:
            self._start_finishing_input()
        if self._phase is ConnectionPhase.FINISHING_INPUT:
            return
        self._start_closing("by peer" if error is None else reason_of(error))
        if self._linger_timer is not None:
            self._linger_timer.cancel()
        self._owner.disconnected(self)

    def close(self, reason: str) -> None:
        """Close the connection in a way that lets the final messages reach the peer.

        The socket is half-closed if its transport allows that, and further input is discarded. The connection is
        aborted if it is still open after LINGER_S.
        """
        if self._phase is ConnectionPhase.CLOSING:
            return
        transport = self.transport
        if transport is None or transport.is_closing():
            if self._phase is ConnectionPhase.FINISHING_INPUT:
                # The socket has closed already. The connection was kept only to process its held input, so end it now.
                self.abort()
            return
        self._start_closing(reason)
        self._start_linger_timer()
        self.held_input.clear_pauses()
        self._pause_or_resume_socket()
        if self.tls_socket is not None:
            self.tls_socket.linger()
            return
        if not transport.can_write_eof():
            transport.close()
            return
        with suppress(OSError):  # the peer may already have reset the connection
            transport.write_eof()

    def abort(self) -> None:
        """Close the connection and discard unsent data."""
        self._start_closing("aborted")
        if self.transport is not None:
            self.transport.abort()
        elif self.tls_socket is not None:
            self.tls_socket.abort()
        else:
            self._owner.disconnected(self)

    def failed(self, error: BaseException) -> None:
        """Log an internal error and abort this connection only."""
        # Do not log the exception's repr. It may contain a whole message, including a Logon's password.
        log.error(
            "connection aborted after an internal error",
            session=self._session_name,
            reason=kind_and_reason(error),
            location=location_of(error),
        )
        self.abort()

    def _start_linger_timer(self) -> None:
        if self.transport is not None and self._linger_timer is None:
            self._linger_timer = self._loop.call_later(LINGER_S, self.transport.abort)

    def _stop_input(self) -> None:
        """Process no further input."""
        self.held_input.drop()
        if self._share is not None:
            self._share.close()
        if self._eof_timer is not None:
            self._eof_timer.cancel()
            self._eof_timer = None

    def _start_closing(self, reason: str) -> None:
        """Enter CLOSING. This is idempotent.

        The phase changes first, because `on_closing` may call back into this connection.
        """
        self._advance_to(ConnectionPhase.CLOSING)
        self.handler = None
        self.closing.set()
        self._stop_input()
        self.stop_timer()
        for task in self._tasks:
            task.cancel()
        on_closing, self._on_closing = self._on_closing, None
        if on_closing is not None:
            on_closing()
            log.info("disconnected", session=self._session_name, reason=reason, peer=self.peer)
        message_log, self.message_log = self.message_log, None
        if message_log is not None:
            message_log.close(reason)

    # --- flow control

    def find_last_sign_of_life(self, now: MonotonicNs) -> MonotonicNs:
        """Return when the peer last showed that it is alive. Use this while its input is not being processed.

        Normally the result is the time at which input last arrived. If the gateway is not reading the socket, the
        result is `now`, because the peer is not to blame for the silence.

        Input is not always proof of life, though: a socket can keep delivering the queued data of a peer that has died.
        So if the peer stopped reading our output at an earlier time, that time is returned instead.

        Unread output is ignored if the peer's host still answers TCP packets. Such a peer may well be alive, because
        some FIX engines write their whole queue before they read anything.
        """
        if self.transport is None:
            return self.arrived_at
        input_at, output_at = now if self.is_socket_paused else self.arrived_at, self.find_output_progress(now)
        connected = self.transport.get_extra_info("socket")
        if output_at < input_at and (connected is None or not is_host_answering(connected)):
            return output_at
        return input_at

    @property
    def is_blocking_peer(self) -> bool:
        """Whether the gateway may be blocking the peer's writes, because it has stopped reading the socket.

        This is False if the peer has caused the pause itself, by not reading what the gateway sends.
        """
        return self.is_socket_paused and not self.held_input.is_paused_by_unread_output

    def find_output_progress(self, now: MonotonicNs) -> MonotonicNs:
        """Return when the peer was last seen to take output.

        The result is `now` if it has taken bytes since the previous call, or if nothing is waiting now or was then.
        """
        return self._output.observe(self._count_unsent(), now)

    def poll_output(self, now: MonotonicNs) -> bool:
        """Return whether the peer is working through a queue of output.

        Two conditions must hold: bytes are waiting now or were at the previous check, and the peer has not stopped
        taking them.
        """
        had_unsent = self._output.unsent > 0
        return self.find_output_progress(now) == now and (had_unsent or self._output.unsent > 0)

    @property
    def has_waiting_output(self) -> bool:
        """Whether there is output that the kernel has not accepted yet."""
        return self.transport is not None and self.transport.get_write_buffer_size() > 0

    def _count_unsent(self) -> int:
        if self.transport is None:
            return 0
        connected = self.transport.get_extra_info("socket")
        return self.transport.get_write_buffer_size() + (0 if connected is None else count_unsent_bytes(connected))

    def count_output(self) -> tuple[int, int]:
        """Return the number of bytes that have been written, and how many of them the peer has taken."""
        if self.tls_socket is not None:
            return self.tls_socket.written_bytes, self.tls_socket.count_taken_bytes()
        return self._output.written, self._output.written - self._count_unsent()

    def charge(self, messages: int) -> None:
        """Charge the participant's allowance for work that is worth this many messages."""
        self._allowance.charge(messages, instant().monotonic)

    async def wait_for_allowance(self) -> None:
        """Wait, for at most a second, until the participant's allowance covers what has been charged so far."""
        if wait_ns := self._allowance.wait_ns(instant().monotonic):
            await asyncio.sleep(wait_ns / SECOND_NS)

    @property
    def is_waiting_for_turn(self) -> bool:
        """Whether input is held only because the gateway is busy."""
        return self.held_input.since is not None and not self.held_input.is_paused

    def _must_wait_for_turn(self) -> bool:
        intake = self._intake
        return intake is not None and (intake.is_full or bool(intake.lane.waiting))

    def _process_held_input(self, now: Instant) -> None:
        """Process as much held input as is allowed now. The rest waits for a turn, or for the end of a pause."""
        held = self.held_input
        while held.data and not (held.is_paused or self._is_continuing):
            if self._share is not None and self._must_wait_for_turn():
                self._is_continuing = True
                if len(held.data) > FEW_REQUESTS_BYTES:
                    self._share.forgo_head_start()
                self._share.run_in_turn(self._use_turn)
            else:
                self._process_slice(now)
        if held.data:
            held.start_waiting(now.monotonic)
        if held.data or self.is_socket_paused:  # skip the call in the usual case, in which nothing is held
            self._pause_or_resume_socket()
        if self._phase is ConnectionPhase.FINISHING_INPUT and not (held.data or held.is_paused):
            self._stop_finishing_input()

    def _use_turn(self) -> None:
        self._loop.call_soon(self._continue)
        if self.held_input.data and not self.held_input.is_paused:
            self._process_slice(instant())

    def _continue(self) -> None:
        self._is_continuing = False
        if self._phase is not ConnectionPhase.CLOSING:
            self._process_held_input(instant())

    def _process_slice(self, now: Instant) -> None:
        size = self._allowance.slice_bytes(now.monotonic)
        if self._intake is not None and self._intake.slice_bytes < size:
            size = self._intake.slice_bytes
        self.held_input.process_slice(size, self._process, now)

    def _process(self, data: bytes, now: Instant) -> None:
        self._allowance.charge_input(data, now.monotonic)
        try:
            if self.message_log is not None:
                self.message_log.add_input(data)
            if self.handler is not None:
                self.handler.on_data(data, now)
        except Exception as error:
            self.failed(error)
        if self._phase is not ConnectionPhase.CLOSING and self._allowance.wait_ns(now.monotonic):
            self.pause_processing(PauseReason.ALLOWANCE)
            self.run(self._resume_with_allowance())

    async def _resume_with_allowance(self) -> None:
        await self.wait_for_allowance()
        self.resume_processing(PauseReason.ALLOWANCE)

    def is_paused_for(self, reason: PauseReason) -> bool:
        """Return whether `reason` is one of the reasons for which processing is paused."""
        return reason in self.held_input.pause_reasons

    def pause_processing(self, reason: PauseReason) -> None:
        """Process no input until `resume_processing` is called with the same reason."""
        self.held_input.pause(reason)
        self._pause_or_resume_socket()

    def resume_processing(self, reason: PauseReason) -> None:
        """Clear one pause reason. If none remains, processing resumes in the loop's next iteration."""
        held = self.held_input
        if reason not in held.pause_reasons:
            return
        held.resume(reason)
        self._pause_or_resume_socket()
        has_work = bool(held.data) or self._phase is ConnectionPhase.FINISHING_INPUT
        if has_work and not (held.is_paused or self._is_continuing):
            self._is_continuing = True
            self._loop.call_soon(self._continue)

    def _pause_or_resume_socket(self) -> None:
        must_pause = self.held_input.must_stop_reading(is_authenticated=self._session_name is not None)
        if must_pause == self.is_socket_paused or self.transport is None or self.transport.is_closing():
            return
        self.is_socket_paused = must_pause
        if must_pause:
            self.transport.pause_reading()
        else:
            # Count the peer's silence from now, because nothing could arrive while the socket was paused.
            self.arrived_at = instant().monotonic
            self.transport.resume_reading()

    def pause_writing(self) -> None:
        self._is_writable = False
        self.writable.clear()
        if self.handler is not None:
            self.handler.on_writable(is_writable=False)

    def resume_writing(self) -> None:
        self._is_writable = True
        self.writable.set()
        self.resume_processing(PauseReason.OUTBOUND_BYTES)
        if self.handler is not None:
            self.handler.on_writable(is_writable=True)

    # --- tasks and the timer

    def run(self, work: Coroutine[object, None, None]) -> asyncio.Task[None]:
        """Run a task until it ends or the connection closes. If the task fails, abort the connection."""
        task = spawn(work, self.failed)
        self._tasks.append(task)
        task.add_done_callback(self._tasks.remove)
        return task

    def set_timer(self, deadline: DeadlineNs) -> None:
        """Arm the timer unless it already fires before `deadline`.

        Most messages only postpone a deadline. It is cheaper to let `on_time` fire early than to replace the timer for
        every message.
        """
        if self._timer is not None:
            if self._timer_due <= deadline:
                return
            self._timer.cancel()
        self._timer_due = deadline
        delay = max(0, deadline - time.monotonic_ns()) / SECOND_NS
        self._timer = self._loop.call_later(delay, self._on_time)

    def stop_timer(self) -> None:
        """Cancel the timer, if it is armed."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _on_time(self) -> None:
        self._timer = None
        if self._phase is ConnectionPhase.FINISHING_OUTPUT or self.handler is None:
            return
        now = instant()
        if now.monotonic - self._timer_due > _SUSPENDED_AFTER_NS:
            # The timer is very late, so the gateway itself was suspended, and the peer's messages may be waiting in the
            # socket. Postpone the timer briefly, so that they are read before the peer is timed out.
            self.set_timer(now.monotonic + _READ_FIRST_NS)
            return
        try:
            self.handler.on_time(now)
        except Exception as error:
            self.failed(error)
