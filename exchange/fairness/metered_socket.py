"""An accepted socket whose input is read, decrypted and parsed in small slices, each in a turn (decision 172).

This module does its own TLS. The event loop's TLS would decrypt all waiting input in one go, outside any turn, so its
CPU time could be neither limited nor charged to the peer.

A protocol with a rate limit of its own can do without the turns. That limit sees only decrypted data, but a peer can
also send TLS records that carry none, such as key updates. So a connection whose input is mostly such *overhead* takes
turns again, until it ends.
"""

import asyncio
import select
import socket
import ssl
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any, cast

from exchange.fairness.turns import Peer, Share
from exchange.runtime.operating_system import count_unsent_bytes, has_hung_up
from exchange.runtime.reasons import kind_and_reason, location_of, reason_of
from exchange.runtime.tasks import log_failure, spawn
from exchange.telemetry.log import logger

SLICE_BYTES = 4_096
"""The most bytes of input that are processed in one turn.

A turn then takes only about a millisecond, even for the costliest input: HTTP chunks or TLS records of one byte each.
"""
_UNMETERED_SLICE_BYTES = 64 * 1024
_RECORD_BYTES = 16 * 1024
_ENCRYPTED_PER_DECRYPTED_BYTE = 2
"""Input beyond this ratio counts as overhead. A Heartbeat in a TLS record of its own stays below it."""
_MAX_OVERHEAD_BYTES = 2 * _RECORD_BYTES
"""The overhead above which a connection takes turns again.

It exceeds one record, because an incomplete record looks like overhead until its end arrives.
"""
_HANDSHAKE_TURNS = 4
"""The turns that a new TLS connection needs: one to open the transport, two for the handshake, and one to read."""
_CROWD = 32
"""A connection is in a crowd if more than this many connections of its peer wait for a turn.

An anonymous connection is also in one if more than this many addresses wait at its port.
"""
_PEEK_AGAIN_S = 0.02

log = logger()
_opening: set[asyncio.Task[None]] = set()
"""The tasks that are opening a transport. They are kept here because the event loop holds only weak references."""


class MeteredSocket(asyncio.BufferedProtocol, asyncio.Transport):
    """A layer between a TCP or Unix socket and the protocol that `create_protocol` returns.

    Towards the socket's transport it acts as a protocol, and towards that inner protocol it acts as a transport. The
    inner protocol starts before the TLS handshake, so its own timeout must also cover a stalled handshake.
    """

    def __init__(self, accepted: socket.socket, peer: Peer, tls: ssl.SSLContext | None) -> None:
        asyncio.Transport.__init__(self)
        self.share = Share(peer)
        self.written_bytes = 0
        """The number of bytes written so far, counted after encryption."""
        self._socket = accepted
        self._context = tls
        self._tls: ssl.SSLObject | None = None
        self._is_negotiating = tls is not None
        self._is_tls_1_2 = False
        """Set after the handshake. `SSLObject.version` cannot serve, because it is None during a renegotiation."""
        self._raw: asyncio.Transport | None = None
        self._protocol: asyncio.Protocol | None = None
        self._slice = bytearray()
        self._held_bytes = 0
        """The size of the input that waits for a turn. The socket is not read meanwhile."""
        self._overhead_bytes = 0
        """The recent TLS input that has carried no data. Data reduces it again."""
        self._gathered: list[bytes] | None = None
        """The writes that have been buffered since `gather_output`, or None if writes are not being buffered."""
        self._is_paused = False
        self._is_metered = True
        self._is_lingering = False
        self._is_opening = False
        self._is_closing = False

    # --- for a subclass

    def create_protocol(self) -> asyncio.Protocol:
        """Return the inner protocol.

        This is called only once the connection has got its first turn, so that it costs little while it waits.
        """
        raise NotImplementedError

    def on_crowded(self, waiting: bytes) -> bool:
        """Inspect the input of a connection that waits for a turn behind many others.

        `waiting` is that input. A subclass may move `share` to another peer, so that an important request skips the
        queue. Return True if more input is needed to decide. This method is not called for TLS connections.
        """
        return False

    def on_tls_failed(self, reason: str) -> None:
        """Handle a failed handshake, or a request for a renegotiation. The connection is then closed."""

    def on_closed(self) -> None:
        """Handle the end of the connection."""

    # --- opening and closing

    def open(self) -> None:
        """Start to serve the socket, in its first turn."""
        self.share.setup_turns = 2 if self._context is None else _HANDSHAKE_TURNS
        self.share.run_in_turn(self._start_opening)
        if self._context is None:
            self._peek(may_wait=True)

    def stop_metering(self) -> None:
        """Process further input without waiting for turns. Call this once the protocol applies its own rate limit."""
        self._is_metered = False

    def _resume_metering(self) -> None:
        self._is_metered, self._slice = True, bytearray(SLICE_BYTES)
        log.warning("connection slowed down, because its TLS records carry little data", peer=self.share.peer.name)

    @property
    def is_open(self) -> bool:
        """Whether the protocol has started, and the connection has not ended."""
        return self._protocol is not None

    @property
    def _is_in_crowd(self) -> bool:
        peer, lane = self.share.peer, self.share.peer.lane
        is_anonymous = lane.port is not None
        return len(peer.waiting) > _CROWD or (is_anonymous and len(lane.waiting) > _CROWD)

    def _peek(self, may_wait: bool) -> None:
        if self._is_opening or self._is_closing or not self._is_in_crowd:
            return
        try:
            needs_more = self.on_crowded(self._socket.recv(SLICE_BYTES, socket.MSG_PEEK | socket.MSG_DONTWAIT))
        except OSError:  # nothing has arrived yet
            needs_more = True
        if needs_more and may_wait:
            asyncio.get_running_loop().call_later(_PEEK_AGAIN_S, lambda: self._peek(may_wait=False))

    def _start_opening(self) -> None:
        # During a flood, drop a client that has already disconnected, instead of working on its request.
        if self._is_in_crowd and has_hung_up(self._socket):
            self.abort()
            return
        self._is_opening = True
        task = spawn(self.share.meter(self._open_transport()), self._fail)
        _opening.add(task)
        task.add_done_callback(_opening.discard)

    def _fail(self, error: Exception) -> None:
        log_failure(error)
        self.abort()

    async def _open_transport(self) -> None:
        try:
            await asyncio.get_running_loop().connect_accepted_socket(lambda: self, self._socket)
        except OSError:
            self._socket.close()
            self.connection_lost(None)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._raw = cast(asyncio.Transport, transport)
        if self._is_closing:
            self._raw.abort()
        else:
            self.share.measure(self._start_protocol)

    def _start_protocol(self) -> None:
        self._slice = bytearray(SLICE_BYTES)
        if self._context is not None:
            self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
            self._tls = self._context.wrap_bio(self._incoming, self._outgoing, server_side=True)
        self._protocol = self.create_protocol()
        self._protocol.connection_made(self)

    def connection_lost(self, error: Exception | None) -> None:
        protocol, self._protocol, self._raw, self._tls = self._protocol, None, None, None
        self._is_closing = True
        self.on_closed()
        if protocol is not None:
            self.share.measure(protocol.connection_lost, error)
        self.share.close()

    def is_closing(self) -> bool:
        return self._is_closing or (self._raw is not None and self._raw.is_closing())

    def close(self) -> None:
        """Close the connection once its output is sent."""
        self._write_gathered()
        if self._raw is None:
            self.abort()
        elif not self.is_closing():
            self._end_tls()
            self._is_closing = True
            self._raw.close()

    def can_write_eof(self) -> bool:
        return False

    def linger(self) -> None:
        """Half-close the socket, and discard input until the peer closes.

        A full close with unread input would send a TCP reset, and the peer could lose the last output.
        """
        self._write_gathered()
        if self._raw is not None and not (self.is_closing() or self._is_lingering):
            self._end_tls()
            self._is_lingering = self._is_metered = True
            with suppress(OSError):  # the peer may already have reset the connection
                self._raw.write_eof()
            self.resume_reading()

    def _end_tls(self) -> None:
        if self._tls is not None and not (self._is_negotiating or self._is_lingering):
            with suppress(ssl.SSLError):  # the peer's close_notify is not awaited
                self._tls.unwrap()
            self._flush()

    def eof_received(self) -> None:
        if self._protocol is not None and not self._is_lingering:
            self._protocol.eof_received()
        self.close()

    def abort(self) -> None:
        """Close the connection, and discard unsent data."""
        self._is_closing = True
        if self._raw is not None:
            self._raw.abort()
        elif not self._is_opening:
            self._socket.close()
            self.connection_lost(None)

    # --- input

    def has_waiting_input(self) -> bool:
        """Return whether input has arrived that has not been processed."""
        if self._raw is None or self.is_closing():
            return False
        poll = select.poll()
        poll.register(self._raw.get_extra_info("socket"), select.POLLIN)
        return bool(self._held_bytes or poll.poll(0))

    def get_buffer(self, sizehint: int) -> bytearray:
        return self._slice

    def buffer_updated(self, nbytes: int) -> None:
        self._held_bytes = nbytes
        if not self._is_metered:
            self._process_slice()
            if self._overhead_bytes > _MAX_OVERHEAD_BYTES:
                self._resume_metering()
            elif len(self._slice) == nbytes == SLICE_BYTES:
                self._slice = bytearray(_UNMETERED_SLICE_BYTES)
        elif not self.share.run_in_turn(self._process_slice) and self._raw is not None:
            self._raw.pause_reading()
            if self._tls is None and self._is_in_crowd:
                self.on_crowded(bytes(self._slice[:nbytes]))

    def _process_slice(self) -> None:
        data, self._held_bytes = bytes(self._slice[: self._held_bytes]), 0
        if self._protocol is None or self._is_lingering or self.is_closing():
            self._resume_if_ready()
            return
        try:
            if self._tls is None:
                self._protocol.data_received(data)
            else:
                self._decrypt(self._tls, data, self._protocol.data_received)
        except Exception as error:
            reason, location = kind_and_reason(error), location_of(error)
            log.error("connection aborted after an internal error", reason=reason, location=location)
            self.abort()
        self._resume_if_ready()

    def _decrypt(self, tls: ssl.SSLObject, data: bytes, receive: Callable[[bytes], None]) -> None:
        self._incoming.write(data)
        records, has_ended = [], True
        try:
            if self._is_negotiating:
                tls.do_handshake()
                self._is_negotiating, self._is_tls_1_2 = False, tls.version() == "TLSv1.2"
                self._flush()  # otherwise the handshake's last output would be taken for an alert below
            # Read only while data is pending. Reading until SSLWantReadError would cost an exception every time.
            while self._incoming.pending or tls.pending():
                if not (record := tls.read(_RECORD_BYTES)):
                    break
                records.append(record)
            else:
                has_ended = False
        except ssl.SSLWantReadError:
            has_ended = False
        except ssl.SSLError as error:
            if self._is_negotiating:
                self.on_tls_failed(error.reason or reason_of(error))
        plain = b"".join(records)
        overhead_bytes = len(data) - _ENCRYPTED_PER_DECRYPTED_BYTE * len(plain)
        self._overhead_bytes = max(0, self._overhead_bytes + overhead_bytes)
        # After the handshake, TLS 1.2 writes in reply to input only to refuse a renegotiation. It sends an alert for
        # each request, and those would pile up if the peer did not read them. So the first one ends the connection.
        is_renegotiating = self._is_tls_1_2 and self._outgoing.pending > 0 and not has_ended
        self._flush()
        if plain:
            receive(plain)
        if is_renegotiating:
            self.on_tls_failed("RENEGOTIATION_NOT_SUPPORTED")
            self.abort()
        elif has_ended:
            self.eof_received()

    def pause_reading(self) -> None:
        self._is_paused = True
        if self._raw is not None:
            self._raw.pause_reading()

    def resume_reading(self) -> None:
        self._is_paused = False
        self._resume_if_ready()

    def _resume_if_ready(self) -> None:
        if self._raw is not None and not (self._is_paused or self._held_bytes or self.is_closing()):
            self._raw.resume_reading()

    # --- output

    def gather_output(self) -> None:
        """Buffer writes until the loop's next iteration, and send them together to save system calls."""
        if self._gathered is None:
            self._gathered = []
            asyncio.get_running_loop().call_soon(self._write_gathered)

    def _write_gathered(self) -> None:
        gathered, self._gathered = self._gathered, None
        if gathered:
            self.write(b"".join(gathered))

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if self._gathered is not None:
            self._gathered.append(bytes(data))
            return
        if self._raw is None or self._is_lingering or self.is_closing():
            return
        if self._tls is None:
            self.written_bytes += len(data)
            self._raw.write(data)
        elif data:
            try:
                self._tls.write(data)
            except ssl.SSLError:
                self.abort()
            self._flush()

    def writelines(self, list_of_data: Iterable[bytes | bytearray | memoryview]) -> None:
        self.write(b"".join(list_of_data))

    def _flush(self) -> None:
        if self._raw is not None and self._outgoing.pending and not (self._is_lingering or self.is_closing()):
            self.written_bytes += self._outgoing.pending
            self._raw.write(self._outgoing.read())

    def count_taken_bytes(self) -> int:
        """Return how many of `written_bytes` the peer has taken."""
        if self._raw is None:
            return self.written_bytes
        return self.written_bytes - self.get_write_buffer_size() - count_unsent_bytes(self.get_extra_info("socket"))

    def pause_writing(self) -> None:
        if self._protocol is not None:
            self._protocol.pause_writing()

    def resume_writing(self) -> None:
        if self._protocol is not None:
            self._protocol.resume_writing()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        if self._raw is not None:
            self._raw.set_write_buffer_limits(high, low)

    def get_write_buffer_size(self) -> int:
        return 0 if self._raw is None else self._raw.get_write_buffer_size()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        if self._tls is not None and name in ("sslcontext", "ssl_object"):
            return self._context if name == "sslcontext" else self._tls
        return default if self._raw is None else self._raw.get_extra_info(name, default)
