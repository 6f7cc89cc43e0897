"""An asyncio FIX initiator for any counterparty (docs/internals/fix-engine.md)."""

import asyncio
import ssl
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import replace

from exchange.runtime.times import SECOND_NS, Instant, MonotonicNs
from gateway.fix.session.events import Event
from gateway.fix.session.handshake import LOGOUT_TIMEOUT_S
from gateway.fix.session.memory_store import STORED_MESSAGES, MemoryStore
from gateway.fix.session.session import Session
from gateway.fix.session.settings import SessionSettings
from gateway.fix.session.state import SequenceState

_CONNECT_TIMEOUT_S = 30
_READ_BYTES = 262_144
"""The most bytes that are read for one call of the handler.

It is also the limit of the StreamReader, which stops reading the socket once it has buffered twice as much.
"""

EventHandler = Callable[[Sequence[Event], SequenceState], Awaitable[None]]
"""The callback of an Initiator. It receives the new events, possibly none, and the sequence numbers to store.

The inbound number already includes those events. The outbound number already includes the messages that will be written
when the callback returns.
"""


class Initiator:
    """Runs one session over one connection at a time: call `connect`, then `run`, and repeat both to reconnect.

    While `handler` runs, nothing is sent and no input is processed. If the handler stores the events and the sequence
    numbers in one transaction, the stored `numbers` can therefore resume the session after a crash. An inbound message
    is never rejected because a slow handler made its SendingTime(52) too old.

    `stored_messages` is the number of outbound messages that are kept for resends.

    With `is_patient`, a peer that is silent or does not read is not disconnected. The caller must then detect a dead
    peer by other means, and limit how many messages it sends without an answer.
    """

    def __init__(
        self,
        settings: SessionSettings,
        handler: EventHandler,
        numbers: SequenceState = SequenceState(),  # noqa: B008
        stored_messages: int = STORED_MESSAGES,
        is_patient: bool = False,
    ) -> None:
        self._is_patient = is_patient
        self._session = Session(replace(settings, allow_late_messages=True), numbers)
        self._store = MemoryStore(self._session, stored_messages)
        self._limits = settings.limits
        self._handler = handler
        self._handled_numbers = numbers
        self._has_unhandled_events = False
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None
        self._has_output = False
        self._reading: asyncio.Timeout | None = None

    async def connect(self, host: str, port: int, tls: ssl.SSLContext | None = None) -> None:
        """Open the connection. Raises OSError if that fails or takes longer than 30 seconds."""
        self._check_disconnected()
        async with asyncio.timeout(_CONNECT_TIMEOUT_S):
            self._streams = await asyncio.open_connection(host, port, ssl=tls, limit=_READ_BYTES)

    def attach(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Use a connection that is already open, in place of `connect`."""
        self._check_disconnected()
        self._streams = reader, writer

    def _check_disconnected(self) -> None:
        if self._has_unhandled_events:
            raise RuntimeError("the handler did not complete; create a new Initiator from the stored sequence numbers")
        if self._streams is not None:
            raise RuntimeError("the initiator is already connected; wait for run() to return")

    async def run(
        self,
        heart_bt_int: int = 30,
        *,
        username: bytes | None = None,
        password: bytes | None = None,
        reset: bool = False,
        extra_fields: bytes = b"",
    ) -> str:
        """Log on (see Session.start) and serve the connection until it ends.

        Return why this side closed it, or an empty string if the peer or the network did. An exception from the
        handler or from `complete_logon` closes the connection and propagates.
        """
        if self._streams is None:
            raise RuntimeError("the initiator is not connected; call connect() first")
        reader, writer = self._streams
        try:
            self._session.start(_now(), heart_bt_int, username, password, reset, extra_fields)
            reason = await self._serve(reader, writer)
            # Do not close twice. After a second close, the abort() below would not end asyncio's TLS transport.
            if not writer.is_closing():
                writer.close()
            with suppress(OSError):
                await asyncio.wait_for(writer.wait_closed(), LOGOUT_TIMEOUT_S)
            return reason
        finally:
            self._streams = None
            self._session.disconnected()
            writer.transport.abort()

    def send(self, msg_type: bytes, body: bytes) -> int | None:
        """Queue an application message and return its MsgSeqNum. If not logged on, queue nothing and return None.

        `body` is the encoded fields after SendingTime(52). Raises BufferError if STORED_MESSAGES are already queued.
        """
        if not self._session.established:
            return None
        if self._session.next_out - self._handled_numbers.next_out >= STORED_MESSAGES:
            raise BufferError(f"{STORED_MESSAGES} messages are waiting to be sent; wait for the handler and the peer")
        self._wake()
        return self._session.send_stored(msg_type, body, _now())

    def send_transient(self, msg_type: bytes, body: bytes) -> int | None:
        """Write a message at once, and never resend it.

        Return its MsgSeqNum. If the session is not logged on or the socket is closing, write nothing and return None.

        The message is written before the handler has seen its MsgSeqNum. So use this only if the handler neither stores
        the sequence numbers nor awaits anything. There is no flow control: the caller must limit how much it sends to a
        peer that is not reading.
        """
        if self._streams is None or not self._session.established:
            return None
        _, writer = self._streams
        if writer.is_closing():
            return None
        msg_seq_num = self._session.next_out
        self._session.send_transient(msg_type, body, _now())
        writer.write(self._session.data_to_send())
        return msg_seq_num

    def logout(self, acknowledge: bool = False) -> None:
        """Start the Logout exchange, after which `run` returns. See Session.logout."""
        self._session.logout(None, _now(), acknowledge)
        self._wake()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> str:
        session = self._session
        events: list[Event] = []
        max_delay = self._limits.sending_time_skew_s * SECOND_NS // 2
        while True:
            # Take the output before calling the handler, so that it matches the `numbers` that the handler stores.
            # Messages that are queued while the handler runs are not in `numbers`, so they wait for the next iteration.
            self._has_output = False
            began = _now()
            self._store.serve_resends(began)
            output, numbers = session.data_to_send(), session.numbers
            if events or numbers != self._handled_numbers:
                self._has_unhandled_events = True
                await self._handler(events, numbers)
                self._has_unhandled_events, self._handled_numbers = False, numbers
            if _now().monotonic - began.monotonic > max_delay:
                # The output's SendingTime is now so old that the peer could reject it. Disconnect instead, and let the
                # peer request a resend after the next Logon.
                return "the handler took longer than half of sending_time_skew_s"
            try:
                if not writer.is_closing():
                    writer.write(output)
                    if not self._is_patient:
                        async with asyncio.timeout(2 * session.heart_bt_int):
                            await writer.drain()
                data = None if session.close_expected else await self._read(reader)
            except TimeoutError:
                return "the peer stopped reading"
            except OSError:
                data = None
            if data is None:
                return session.close_reason
            events = self._process(data)

    async def _read(self, reader: asyncio.StreamReader) -> bytes | None:
        """Wait until input arrives, output is queued, or the session's next deadline passes.

        Return the input, which is empty in the last two cases. Return None at the end of the stream.
        """
        timeout_s = ((self._session.next_deadline or 0) - _now().monotonic) / SECOND_NS
        reading = self._reading = asyncio.timeout(0 if self._has_output else timeout_s)
        try:
            async with reading:
                return await reader.read(_READ_BYTES) or None
        except TimeoutError:
            if not reading.expired():
                raise
            return b""  # unread input stays in the reader
        finally:
            self._reading = None

    def _wake(self) -> None:
        """End the wait in `_read`, because there is output."""
        if not self._has_output and self._reading is not None and not self._reading.expired():
            self._reading.reschedule(0)
        self._has_output = True

    def _process(self, data: bytes) -> list[Event]:
        session, now = self._session, _now()
        events = session.receive(data, now)
        while accepted := session.accept_logon(now):  # the peer has reset the sequence numbers in mid-session
            events += accepted + session.receive(b"", now)
        if self._is_patient and session.established:
            session.on_input_held(now.monotonic, now)
        session.on_time(now)
        return events


def _now() -> Instant:
    return Instant(MonotonicNs(time.monotonic_ns()), time.time_ns())
