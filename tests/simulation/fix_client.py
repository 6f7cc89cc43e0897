"""Whoever is connected to the venue: it loses its connections, comes back, and remembers what it was told.

The session is the product's own, on the initiator's side. Clients differ in what they keep. One has its numbers and all
that it was told after any disconnect, and goes on where it stood. One loses all that it has not confirmed to have at
some disconnects, and begins its numbers again. One is as forgetful, and answers no TestRequest as such.
"""

import asyncio
from collections.abc import Mapping
from typing import cast

from gateway.fix.codec.fields import Fields
from gateway.fix.codec.messages import ApplicationMessage
from gateway.fix.dictionary.tags import HEARTBEAT, LOGON, RESEND_REQUEST
from gateway.fix.instant import Instant
from gateway.fix.limits import Limits
from gateway.fix.session.events import Event, LoggedOn, LoggedOut, ResendRequested
from gateway.fix.session.memory_session import MemorySession
from tests.simulation.hosting import PASSWORD
from tests.simulation.world import SimulatedProcess

_HEART_BT_INT_S = 1
_HEADER = (b"8", b"9", b"10", b"34", b"35", b"43", b"49", b"52", b"56", b"97", b"122")
_LENIENT = Limits(sending_time_skew_s=10**9, logon_timeout_s=2)
"""A client reads what a venue with a wrong clock says."""
_STORES = ("kept", "kept", "lost", "unconfirmed")
Told = tuple[tuple[bytes, bytes], ...]
"""A report without its header."""


def body_of(fields: Mapping[bytes, bytes]) -> Told:
    """What a report says, whatever number it came under."""
    return tuple(sorted(item for item in fields.items() if item[0] not in _HEADER))


class _Engine(MemorySession):
    """A client's FIX engine. `confirmed` is the last number that it has told the venue to have."""

    def __init__(self, name: str, venue: str, reports: frozenset[bytes], confirms: bool, wishes: bytes) -> None:
        super().__init__(name.encode(), venue.encode(), reports, limits=_LENIENT)
        self.confirmed = 0
        self._confirms = confirms
        self._wishes = wishes

    def _reset_numbers(self) -> int:
        self.confirmed = 0
        return super()._reset_numbers()

    def _send(self, msg_type: bytes, body: bytes, now: Instant) -> None:
        if msg_type == LOGON:
            body += self._wishes
        if msg_type == HEARTBEAT and not self._confirms:
            body = b""
        if (msg_type == HEARTBEAT and body) or msg_type == RESEND_REQUEST:
            self.confirmed = self.next_in - 1
        super()._send(msg_type, body, now)


class FixClient(asyncio.Protocol):
    """One FIX session's other end, as long as the simulation lasts.

    `record` is what it has of reports: what it has confirmed is safe, the rest goes when it loses its store.
    `told` is all that it was ever told, `doubled` what came again under another number without PossResend, and
    `endings` why it has closed connections. Once `quiet` it asks for nothing and loses nothing any more.
    Some begin their numbers again when they are logged out for that, as stock engines do not.
    `REPORTS` are the types that it is sent, `wishes` the fields that its Logon has besides the usual ones.
    """

    REPORTS: frozenset[bytes]

    def __init__(
        self, name: str, venue: str, process: SimulatedProcess, port: tuple[str, int], wishes: bytes = b""
    ) -> None:
        self.name = name
        self.process = process
        self.told: set[Told] = set()
        self.doubled: list[Told] = []
        self.endings: list[str] = []
        self.requests = 0
        self.quiet = False
        self._venue = venue
        self._port = port
        self._wishes = wishes
        self._choice = process.world.choice
        self.store = self._choice.choice(_STORES)
        self._reads_texts = self._choice.random() < 0.5
        self._safe: set[Told] = set()
        self._fresh: dict[Told, int] = {}
        """Reports that it has not confirmed to have, by number."""
        self._transport: asyncio.Transport | None = None
        self._ended = asyncio.Event()
        self._lose_store()

    def _lose_store(self) -> None:
        self.fix = _Engine(self.name, self._venue, self.REPORTS, self.store != "unconfirmed", self._wishes)
        self._reset = True
        self._must_begin_again = False
        self._forget()

    def _forget(self) -> None:
        """What it has sent is not sent again, and what it has not confirmed to have comes again."""
        self._fresh.clear()
        self._sent: list[tuple[bytes, bytes]] = []

    def _keep(self) -> None:
        """What has come in is not lost by a reset."""
        if self.store == "kept":
            self._safe |= self._fresh.keys()

    def _begin_again(self) -> None:
        """Both numbers are 1 again, without a word of it in the Logon."""
        self._keep()
        self._lose_store()
        self._reset = False

    @property
    def record(self) -> set[Told]:
        """What it has of what it was told."""
        return self._safe | self._fresh.keys()

    @property
    def is_content(self) -> bool:
        """Whether it is logged on and waits for nothing."""
        return self.fix.established

    def now(self) -> Instant:
        return Instant(self.process.world.now, self.process.clock.time_ns())

    async def live(self) -> None:
        """Connect, again and again; and work."""
        loop = asyncio.get_running_loop()
        working = loop.create_task(self._work())
        while True:
            self._ended.clear()
            try:
                await loop.create_connection(lambda: self, *self._port)
                await self._ended.wait()
            except OSError:
                pass
            await asyncio.sleep(self._choice.randrange(5, 60) / 1000)
            if working.done():
                working.result()

    async def _work(self) -> None:
        """What it does as long as it lives, connected or not."""
        raise NotImplementedError

    def _pass_time(self) -> None:
        """Whatever the session has to do by now."""
        for event in self.fix.on_time(self.now()):
            self._take(event)

    # --- the connection

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self.fix.start(self.now(), _HEART_BT_INT_S, password=PASSWORD, reset=self._reset)
        self._write()

    def connection_lost(self, error: Exception | None) -> None:
        self._transport = None
        self.fix.disconnected()
        if self._must_begin_again:
            self._begin_again()
        elif self.store != "kept" and not self.quiet and self._choice.random() < 0.5:
            self._lose_store()
        self._ended.set()

    def data_received(self, data: bytes) -> None:
        for event in self.fix.receive(data, self.now()):
            self._take(event)
        self._confirm()
        self._write()

    def _confirm(self) -> None:
        """What it has told the venue to have is on its disk."""
        confirmed = [report for report, number in self._fresh.items() if number <= self.fix.confirmed]
        self._safe.update(confirmed)
        for report in confirmed:
            del self._fresh[report]

    def _write(self) -> None:
        if self._transport is None:
            return
        data = self.fix.data_to_send()
        if data:
            self._transport.write(data)
        if self.fix.close_expected:
            self.endings.append(self.fix.close_reason)
            self._transport.close()

    def _take(self, event: Event) -> None:
        if isinstance(event, ApplicationMessage):
            self._hear(event.msg_seq_num, event.fields)
        elif isinstance(event, LoggedOn):
            if event.reset and not self._reset:  # the venue has begun again
                self._keep()
                self._forget()
            self._reset = False
        elif isinstance(event, LoggedOut):
            self._must_begin_again |= self._reads_texts and event.text.startswith(b"SESSION_RESET")
        elif isinstance(event, ResendRequested):
            while items := self.fix.next_resend_chunk(100):
                for item in items:
                    self.fix.resend(item, *self._sent[item.reference.position], self.now())

    def _send(self, msg_type: bytes, body: bytes) -> int:
        """Ask the venue for something; the MsgSeqNum."""
        self.requests += 1
        self._sent.append((msg_type, body))
        return self.fix.send_application(msg_type, body, 0, len(self._sent) - 1, self.now())

    def _hear(self, number: int, fields: Fields) -> None:
        """A report, or what else the venue says."""
        raise NotImplementedError

    def _note(self, number: int, report: Told, is_again: bool) -> None:
        """Put a report into the record; `is_again` says that the venue says that it may be known."""
        if report in self.told and not is_again:
            self.doubled.append(report)
        self.told.add(report)
        if report not in self._safe:
            self._fresh[report] = number
