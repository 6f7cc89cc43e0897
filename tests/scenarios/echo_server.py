"""A FIX acceptor that sends orders back, for testing FIX engines: `python -m tests.scenarios.echo_server [PORT]`.

It runs the venue's session layer without the venue, and checks no passwords (docs/testing/certification.md).
"""

import asyncio
import sys
from contextlib import closing, suppress

from exchange.runtime.times import SECOND_NS
from gateway.clock import instant
from gateway.fix.codec.fields import SOH, Fields, Group
from gateway.fix.codec.messages import ApplicationMessage
from gateway.fix.dictionary.tags import HEADER_TAGS, NEW_ORDER_SINGLE, POSS_RESEND
from gateway.fix.session.events import LogonReceived
from gateway.fix.session.handshake import UnidentifiedConnection
from gateway.fix.session.memory_store import MemoryStore
from gateway.fix.session.settings import DEFAULT_LIMITS
from gateway.messages.dictionary.inbound import VENUE_DICTIONARIES
from gateway.messages.dictionary.wire_format import Dialect, select_wire_format
from gateway.messages.venue_session import create_session

COMP_ID = b"ISLD"
KEPT_SESSIONS = (b"FIRM-1", b"FIRM-2")
"""The sessions that keep their sequence numbers across disconnects, while the FIX version stays the same."""
RESET_SESSIONS = (b"TW", b"TW42", b"TW44", b"TW50SP2")
"""The sessions of the public acceptance suites, whose cases each start at MsgSeqNum 1."""

SECURITY_DEFINITION = b"d"
ECHOED_TYPES = frozenset((NEW_ORDER_SINGLE, SECURITY_DEFINITION))
"""The application messages that the server accepts. Others are rejected as unsupported."""

REMEMBERED_ORDERS = 100_000
"""The number of most recent ClOrdIDs kept per session."""

_ENVELOPE_TAGS = HEADER_TAGS | {b"93", b"89"}
"""Header and trailer tags, which are not echoed."""


def encode_body(fields: Fields) -> bytes:
    """Encode a message's body in ascending tag order. Group entries stay after their count.

    PossResend(97) is the only header field kept.
    """
    tags = sorted((tag for tag in fields if tag not in _ENVELOPE_TAGS), key=int)
    body = b"".join(b"%b=%b\x01" % (tag, _value(fields[tag])) for tag in tags if tag != b"97")
    return POSS_RESEND + body if fields.get(b"97") == b"Y" else body


def _value(value: bytes) -> bytes:
    return value.removesuffix(SOH) if isinstance(value, Group) else value


class SeenOrders:
    """The ClOrdIDs(11) that a session has sent since its last sequence reset."""

    def __init__(self) -> None:
        self._sequence_index = 0
        self._seen: dict[bytes, None] = {}

    def check_and_add(self, order: ApplicationMessage) -> bool:
        """Record an order's ClOrdID and return whether it had been seen before."""
        if order.sequence_index != self._sequence_index:
            self._sequence_index = order.sequence_index
            self._seen.clear()
        cl_ord_id = order.fields[b"11"]
        seen = cl_ord_id in self._seen
        self._seen[cl_ord_id] = None
        if len(self._seen) > REMEMBERED_ORDERS:
            del self._seen[next(iter(self._seen))]
        return seen


def echo_reply(message: ApplicationMessage, seen: SeenOrders) -> bytes | None:
    """Return the body to send back with the same MsgType(35), or None for a resent duplicate order.

    An order with 97=Y may already have arrived under another MsgSeqNum (FIX 4.4 vol. 2, PossResend).
    """
    if message.msg_type == NEW_ORDER_SINGLE:
        was_seen = seen.check_and_add(message)
        if was_seen and message.fields.get(b"97") == b"Y":
            return None
    return encode_body(message.fields)


class EchoSession:
    """One client's session, with the messages and orders that it keeps across connections."""

    def __init__(self, logon: LogonReceived) -> None:
        wire_format = select_wire_format(logon.begin_string.decode(), Dialect.STRICT, None)
        self.begin_string = logon.begin_string
        self.fix = create_session(COMP_ID, logon.sender_comp_id, ECHOED_TYPES, wire_format=wire_format)
        self._store = MemoryStore(self.fix)
        self._seen = SeenOrders()

    def process(self, data: bytes) -> bytes:
        """Process received bytes and the timers that are due, and return the bytes to send."""
        now = instant()
        while True:
            for event in self.fix.receive(data, now):
                if isinstance(event, ApplicationMessage) and (body := echo_reply(event, self._seen)) is not None:
                    self.fix.send_stored(event.msg_type, body, now)
            self._store.serve_resends(now)
            if not self.fix.accept_logon(now):  # input is paused behind a Logon, also in mid-session
                break
            data = b""
        self.fix.on_time(now)
        return self.fix.data_to_send()


class EchoServer:
    """Serves each connection with the session that its Logon names."""

    def __init__(self) -> None:
        self._sessions: dict[bytes, EchoSession] = {}

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one connection until either side closes it."""
        connection = UnidentifiedConnection(VENUE_DICTIONARIES, DEFAULT_LIMITS, instant())
        logon = None
        with closing(writer), suppress(OSError, EOFError):
            while logon is None and connection.close_reason is None:
                connection.on_time(instant())
                logon = connection.receive(await _read(reader, connection.next_deadline), instant())
            if logon is not None and (session := self._find_session(logon)) is not None:
                session.fix.connect(connection, logon, instant())
                try:
                    writer.write(session.process(b""))
                    while not session.fix.close_expected:
                        await writer.drain()
                        writer.write(session.process(await _read(reader, session.fix.next_deadline or 0)))
                finally:
                    session.fix.disconnected()

    def _find_session(self, logon: LogonReceived) -> EchoSession | None:
        """Return the Logon's session, or None if it is unknown or already connected."""
        name = logon.sender_comp_id
        session = self._sessions.get(name)
        if logon.target_comp_id != COMP_ID or name not in KEPT_SESSIONS + RESET_SESSIONS:
            return None
        if session is not None and session.fix.connected:
            return None
        if session is None or name in RESET_SESSIONS or session.begin_string != logon.begin_string:
            session = self._sessions[name] = EchoSession(logon)
        return session


async def _read(reader: asyncio.StreamReader, deadline: int) -> bytes:
    """Return the next input, or nothing at `deadline` (monotonic nanoseconds). Raises EOFError after the last input."""
    try:
        async with asyncio.timeout((deadline - instant().monotonic) / SECOND_NS):
            data = await reader.read(65_536)
    except TimeoutError:
        return b""
    if not data:
        raise EOFError
    return data


async def _main(port: int) -> None:
    async with await asyncio.start_server(EchoServer().serve, "127.0.0.1", port) as server:
        print(f"echo server {COMP_ID.decode()} on 127.0.0.1:{server.sockets[0].getsockname()[1]}", flush=True)
        await server.serve_forever()


if __name__ == "__main__":
    with suppress(KeyboardInterrupt):
        asyncio.run(_main(int(sys.argv[1]) if len(sys.argv) > 1 else 9001))
