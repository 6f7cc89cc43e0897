"""Members of a venue of real processes: FIX engines on sockets that come, break off, forget, and note what they hear.

The session is the product's own, on the initiator's side. What a member has noted is the test's and outlives the store
that the member loses: the numbers and messages that a FIX engine keeps.
"""

import asyncio
import random
import socket
import struct
from collections.abc import Mapping, Sequence
from typing import cast

from bench.fix_text import PASSWORD, VENUE
from gateway.clock import instant
from gateway.fix.codec.fields import timestamp_text
from gateway.fix.codec.messages import ApplicationMessage
from gateway.fix.session.events import Event, LoggedOn, LoggedOut, RejectReceived, ResendRequested
from gateway.fix.session.memory_session import MemorySession

HEART_BT_INT_S = 5
REPORTS = frozenset((b"8", b"9", b"r", b"j"))
HEADER = frozenset((b"8", b"9", b"10", b"34", b"43", b"49", b"52", b"56", b"97", b"122"))
AGAIN_AFTER_S = (0.02, 0.2)

Told = tuple[tuple[bytes, bytes], ...]
"""A report without what its number and time put around it."""


def told(fields: Mapping[bytes, bytes]) -> Told:
    """What a message says, under whatever number."""
    return tuple(sorted(item for item in fields.items() if item[0] not in HEADER))


class Member(asyncio.Protocol):
    """One FIX session's other end, through all its connections.

    `heard` is all it was told, in order, each report once; `doubled` what it was told again without PossResend(97),
    `complaints` what no sound venue says.
    """

    def __init__(self, comp_id: str, host: str, port: int, seed: int) -> None:
        self.comp_id = comp_id
        self.choice = random.Random(f"{seed} {comp_id}")
        self.heard: dict[Told, None] = {}
        self.doubled: list[Told] = []
        self.complaints: list[str] = []
        self.logons = self.repeated = 0
        self._address = host, port
        self._transport: asyncio.Transport | None = None
        self._ended = asyncio.Event()
        self.forget()

    def forget(self) -> None:
        """The store is lost: the next Logon begins both numberings again."""
        self.fix = MemorySession(self.comp_id.encode(), VENUE.encode(), REPORTS)
        self._sent: list[tuple[bytes, bytes]] = []
        self._reset = True

    @property
    def reads(self) -> bool:
        """Whether it is logged on and takes what comes."""
        return self._transport is not None and self._transport.is_reading() and self.fix.established

    # --- connections

    async def stay_connected(self) -> None:
        """Connect, whenever the connection has ended. Ends when cancelled."""
        loop = asyncio.get_running_loop()
        while True:
            self._ended.clear()
            try:
                await loop.create_connection(lambda: self, *self._address)
            except OSError:
                pass  # no gateway listens at the moment
            else:
                await self._ended.wait()
            await asyncio.sleep(self.choice.uniform(*AGAIN_AFTER_S))

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self.fix.start(instant(), HEART_BT_INT_S, password=PASSWORD.encode(), reset=self._reset)
        self.write_out()

    def connection_lost(self, error: Exception | None) -> None:
        self._transport = None
        self.fix.disconnected()
        self._ended.set()

    def stop_reading(self) -> None:
        """What comes from now on lies in the socket."""
        if self._transport is not None:
            self._transport.pause_reading()

    def die(self) -> None:
        """As by kill -9: RST, and whatever was not read is lost."""
        if self._transport is not None:
            own = self._transport.get_extra_info("socket")
            own.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            self._transport.abort()

    def data_received(self, data: bytes) -> None:
        for event in self.fix.receive(data, instant()):
            self._take(event)
        self.write_out()

    def on_time(self) -> None:
        """Heartbeats and what else is due."""
        if self._transport is not None:
            for event in self.fix.on_time(instant()):
                self._take(event)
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

    def _take(self, event: Event) -> None:
        if isinstance(event, ApplicationMessage):
            self.hear(event.fields)
        elif isinstance(event, LoggedOn):
            self._reset = False
            self.logons += 1
        elif isinstance(event, LoggedOut):
            self.complaints.append(f"Logout: {event.text.decode()}")
        elif isinstance(event, RejectReceived):
            self.complaints.append(f"Reject: {event.fields}")
        elif isinstance(event, ResendRequested):
            while items := self.fix.next_resend_chunk(100):
                for item in items:
                    self.fix.resend(item, *self._sent[item.reference.position], instant())

    def hear(self, fields: Mapping[bytes, bytes]) -> None:
        """Note a report."""
        report = told(fields)
        if report in self.heard:
            self.repeated += 1
            if fields.get(b"97") != b"Y":
                self.doubled.append(report)
        self.heard[report] = None

    def send(self, msg_type: bytes, body: bytes) -> None:
        """Send an application message, and keep it for a resend."""
        self._sent.append((msg_type, body))
        self.fix.send_application(msg_type, body, 0, len(self._sent) - 1, instant())


class Copier(Member):
    """A drop copy. Where the answer to a mass cancel lies is the place of its last part, which no order decides."""

    def hear(self, fields: Mapping[bytes, bytes]) -> None:
        """See Member."""
        places = (b"627",) if fields[b"35"] == b"r" else ()
        super().hear({tag: value for tag, value in fields.items() if tag not in places})


class Trader(Member):
    """Enters, replaces and cancels orders around one price. `unanswered` are the requests that its store knows of."""

    def __init__(self, comp_id: str, host: str, port: int, seed: int, symbols: Sequence[str]) -> None:
        self.unanswered: set[bytes] = set()
        self.requests = 0
        self._symbols = symbols
        self._live: list[tuple[bytes, bytes]] = []
        super().__init__(comp_id, host, port, seed)

    def forget(self) -> None:
        """See Member."""
        super().forget()
        self.unanswered.clear()

    @property
    def is_content(self) -> bool:
        """Whether it is logged on and waits for no answer."""
        return self.fix.established and not self.unanswered

    def __str__(self) -> str:
        state = "logged on" if self.fix.established else "not logged on"
        return f"{self.comp_id}: {state}, no answer to {sorted(self.unanswered)}, {self.complaints}"

    def hear(self, fields: Mapping[bytes, bytes]) -> None:
        """See Member."""
        super().hear(fields)
        text = fields.get(b"58", b"")
        if text.startswith(b"DUPLICATE_CL_ORD_ID"):
            self.complaints.append(f"sequenced twice, as it was sent once: {fields}")
        if not text.startswith(b"PARTIAL"):
            self.unanswered.discard(fields.get(b"790", fields[b"11"]))

    def ask(self) -> None:
        """One request: mostly an order."""
        self.requests += 1
        cl_ord_id = b"%b-%d" % (self.comp_id.encode(), self.requests)
        draw = self.choice.randrange(200)
        if draw == 0:
            msg_type, body = b"q", b"11=%b\x01530=7\x0160=%b\x01" % (cl_ord_id, _time())
        elif draw < 120 or not self._live:
            msg_type, body = b"D", self._order(cl_ord_id)
        else:
            order, instrument = self.choice.choice(self._live[-12:])
            if draw < 140:
                msg_type, body = b"H", b"790=%b\x0111=%b\x01%b" % (cl_ord_id, order, instrument)
            else:
                msg_type, body = b"F", b"11=%b\x0141=%b\x01%b60=%b\x01" % (cl_ord_id, order, instrument, _time())
                if draw < 170:
                    self._live.append((cl_ord_id, instrument))
                    msg_type, body = b"G", body + self._terms()
        self.unanswered.add(cl_ord_id)
        self.send(msg_type, body)

    def _order(self, cl_ord_id: bytes) -> bytes:
        instrument = b"55=%b\x0154=%d\x01" % (self.choice.choice(self._symbols).encode(), self.choice.choice((1, 2)))
        self._live.append((cl_ord_id, instrument))
        time_in_force = self.choice.choice((0, 1, 1, 3, 4))
        return b"11=%b\x01%b60=%b\x01%b59=%d\x01" % (cl_ord_id, instrument, _time(), self._terms(), time_in_force)

    def _terms(self) -> bytes:
        return b"38=%d\x0140=2\x0144=10.%02d\x01" % (self.choice.randrange(1, 20), self.choice.randrange(10))


def _time() -> bytes:
    return timestamp_text(instant().wall)
