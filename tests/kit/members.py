"""FIX clients for process tests, which can disconnect and lose their store, and which record every report.

They use the product's own session in the initiator role. The recorded reports belong to the test and survive the loss
of the store, which holds the sequence numbers and sent messages.
"""

import asyncio
import random
import socket
import struct
from collections.abc import Mapping, Sequence
from typing import cast

from gateway.clock import instant
from gateway.fix.codec.fields import timestamp_text
from gateway.fix.codec.messages import ApplicationMessage
from gateway.fix.session.events import Event, LoggedOn, LoggedOut, RejectReceived, ResendRequested
from gateway.fix.session.memory_store import MemoryStore
from gateway.fix.session.session import Session
from tests.kit.load.fix_text import PASSWORD, VENUE
from tests.kit.wire import member_settings

HEART_BT_INT_S = 5
REPORTS = frozenset((b"8", b"9", b"r", b"j"))
HEADER = frozenset((b"8", b"9", b"10", b"34", b"43", b"49", b"52", b"56", b"97", b"122"))
RECONNECT_DELAY_S = (0.02, 0.2)

ReportBody = tuple[tuple[bytes, bytes], ...]
"""A report without its session-level header and trailer fields."""


def body_of(fields: Mapping[bytes, bytes]) -> ReportBody:
    """Strip the session-level fields, so that reports compare equal regardless of MsgSeqNum."""
    return tuple(sorted(item for item in fields.items() if item[0] not in HEADER))


class Member(asyncio.Protocol):
    """The client side of one FIX session, across reconnects.

    `received` holds the distinct reports in arrival order, `duplicates` those repeated without PossResend(97), and
    `errors` any message that a correct venue would not send.
    """

    def __init__(self, comp_id: str, host: str, port: int, seed: int) -> None:
        self.comp_id = comp_id
        self.password = PASSWORD
        self.rng = random.Random(f"{seed} {comp_id}")
        self.received: dict[ReportBody, None] = {}
        self.duplicates: list[ReportBody] = []
        self.errors: list[str] = []
        self.logons = self.repeated = 0
        self._address = host, port
        self._transport: asyncio.Transport | None = None
        self._ended = asyncio.Event()
        self.lose_store()

    def lose_store(self) -> None:
        """Discard the store, so that the next Logon resets both sequence numbers."""
        self.fix = Session(member_settings(self.comp_id, VENUE, REPORTS))
        self._sent = MemoryStore(self.fix)
        self._reset = True

    @property
    def is_reading(self) -> bool:
        """Whether the client is logged on and reading from its socket."""
        return self._transport is not None and self._transport.is_reading() and self.fix.established

    # --- connections

    async def stay_connected(self) -> None:
        """Reconnect after every disconnect, until cancelled."""
        loop = asyncio.get_running_loop()
        while True:
            self._ended.clear()
            try:
                await loop.create_connection(lambda: self, *self._address)
            except OSError:
                pass  # no gateway listens at the moment
            else:
                await self._ended.wait()
            await asyncio.sleep(self.rng.uniform(*RECONNECT_DELAY_S))

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self.fix.start(instant(), HEART_BT_INT_S, password=self.password.encode(), reset=self._reset)
        self.write_out()

    def connection_lost(self, error: Exception | None) -> None:
        self._transport = None
        self.fix.disconnected()
        self._ended.set()

    def stop_reading(self) -> None:
        """Leave all further data unread in the socket."""
        if self._transport is not None:
            self._transport.pause_reading()

    def die(self) -> None:
        """Simulate kill -9: send RST and lose all unread data."""
        if self._transport is not None:
            sock = self._transport.get_extra_info("socket")
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            self._transport.abort()

    def data_received(self, data: bytes) -> None:
        for event in self.fix.receive(data, instant()):
            self._on_event(event)
        self.write_out()

    def on_time(self) -> None:
        """Run the session's due timers, such as heartbeats."""
        if self._transport is not None:
            self.fix.on_time(instant())
            self.write_out()

    def write_out(self) -> None:
        """Send what the session has rendered."""
        if self._transport is None:
            return
        data = self.fix.data_to_send()
        if data:
            self._transport.write(data)
        if self.fix.close_expected:
            self._transport.close()

    # --- messages

    def _on_event(self, event: Event) -> None:
        if isinstance(event, ApplicationMessage):
            self.on_report(event.fields)
        elif isinstance(event, LoggedOn):
            self._reset = False
            self.logons += 1
        elif isinstance(event, LoggedOut):
            self.errors.append(f"Logout: {event.text.decode()}")
        elif isinstance(event, RejectReceived):
            self.errors.append(f"Reject: {event.fields}")
        elif isinstance(event, ResendRequested):
            self._sent.serve_resends(instant())

    def on_report(self, fields: Mapping[bytes, bytes]) -> None:
        """Record a report."""
        report = body_of(fields)
        if report in self.received:
            self.repeated += 1
            if fields.get(b"97") != b"Y":
                self.duplicates.append(report)
        self.received[report] = None

    def send(self, msg_type: bytes, body: bytes) -> None:
        """Send an application message, and keep it for a resend."""
        self.fix.send_stored(msg_type, body, instant())


class DropCopyMember(Member):
    """A drop-copy client. Ignores a mass cancel report's position, which depends on the last partition to answer."""

    def on_report(self, fields: Mapping[bytes, bytes]) -> None:
        """See Member."""
        ignored_tags = (b"627",) if fields[b"35"] == b"r" else ()
        super().on_report({tag: value for tag, value in fields.items() if tag not in ignored_tags})


class Trader(Member):
    """Enters, replaces and cancels orders around one price. `unanswered` holds the stored, outstanding requests."""

    def __init__(self, comp_id: str, host: str, port: int, seed: int, symbols: Sequence[str]) -> None:
        self.unanswered: set[bytes] = set()
        self.requests = 0
        self._symbols = symbols
        self._live: list[tuple[bytes, bytes]] = []
        super().__init__(comp_id, host, port, seed)

    def lose_store(self) -> None:
        """See Member."""
        super().lose_store()
        self.unanswered.clear()

    @property
    def is_idle(self) -> bool:
        """Whether the client is logged on and has no outstanding requests."""
        return self.fix.established and not self.unanswered

    def __str__(self) -> str:
        state = "logged on" if self.fix.established else "not logged on"
        return f"{self.comp_id}: {state}, no answer to {sorted(self.unanswered)}, {self.errors}"

    def on_report(self, fields: Mapping[bytes, bytes]) -> None:
        """See Member."""
        super().on_report(fields)
        text = fields.get(b"58", b"")
        if text.startswith(b"DUPLICATE_CL_ORD_ID"):
            self.errors.append(f"sent once but sequenced twice: {fields}")
        if not text.startswith(b"PARTIAL"):
            self.unanswered.discard(fields.get(b"790") or fields.get(b"379") or fields[b"11"])

    def send_request(self) -> None:
        """Send one random request, usually a new order."""
        self.requests += 1
        cl_ord_id = b"%b-%d" % (self.comp_id.encode(), self.requests)
        draw = self.rng.randrange(200)
        if draw == 0:
            msg_type, body = b"q", b"11=%b\x01530=7\x0160=%b\x01" % (cl_ord_id, _time())
        elif draw < 120 or not self._live:
            msg_type, body = b"D", self._order(cl_ord_id)
        else:
            order, instrument = self.rng.choice(self._live[-12:])
            if draw < 140:
                msg_type, body = b"H", b"790=%b\x0111=%b\x01%b" % (cl_ord_id, order, instrument)
            else:
                msg_type, body = b"F", b"11=%b\x0141=%b\x01%b60=%b\x01" % (cl_ord_id, order, instrument, _time())
                if draw < 170:
                    self._live.append((cl_ord_id, instrument))
                    msg_type, body = b"G", body + self._quantity_and_price()
        self.unanswered.add(cl_ord_id)
        self.send(msg_type, body)

    def _order(self, cl_ord_id: bytes) -> bytes:
        instrument = b"55=%b\x0154=%d\x01" % (self.rng.choice(self._symbols).encode(), self.rng.choice((1, 2)))
        self._live.append((cl_ord_id, instrument))
        time_in_force = self.rng.choice((0, 1, 1, 3, 4))
        return b"11=%b\x01%b60=%b\x01%b59=%d\x01" % (
            cl_ord_id,
            instrument,
            _time(),
            self._quantity_and_price(),
            time_in_force,
        )

    def _quantity_and_price(self) -> bytes:
        return b"38=%d\x0140=2\x0144=10.%02d\x01" % (self.rng.randrange(1, 20), self.rng.randrange(10))


async def run_timers(members: Sequence[Member]) -> None:
    """Run every member's session timers."""
    while True:
        for member in members:
            member.on_time()
        await asyncio.sleep(0.25)


def _time() -> bytes:
    return timestamp_text(instant().wall)
