"""Base class of the simulated FIX clients, which reconnect after each disconnect and record the reports they receive.

Clients use the product's own session in the initiator role, with one of three stores. A "kept" store retains sequence
numbers and reports across disconnects. A "lost" store sometimes drops unacknowledged reports on disconnect and resets
sequence numbers. An "unconfirmed" store does the same, and its client omits TestReqID from Heartbeats.

Half of the clients have the habits of QuickFIX. They count a Logout or a Reject as the next message, whatever its
MsgSeqNum, and they may be stopped, with a Logout, while they wait for a resend. Half ask for resends in chunks.
"""

import asyncio
from collections.abc import Mapping
from dataclasses import replace
from random import Random
from typing import cast

from exchange.runtime.times import Instant
from gateway.fix.codec.fields import Fields
from gateway.fix.codec.messages import ApplicationMessage, Message
from gateway.fix.dictionary.tags import HEARTBEAT, LOGON, LOGOUT, REJECT, RESEND_REQUEST
from gateway.fix.session.events import Event, LoggedOn, LoggedOut, MessageQueued, ResendRequested
from gateway.fix.session.memory_store import MemoryStore
from gateway.fix.session.session import Session
from gateway.fix.session.settings import Limits
from tests.kit.wire import member_settings
from tests.simulation.hosting import PASSWORD
from tests.simulation.world import SimulatedProcess

_HEART_BT_INT_S = 1
_HEADER = (b"8", b"9", b"10", b"34", b"35", b"43", b"49", b"52", b"56", b"97", b"122")
_LENIENT = Limits(sending_time_skew_s=10**9, logon_timeout_s=2)
"""Limits that tolerate a wrong venue clock."""
_STORES = ("kept", "kept", "lost", "unconfirmed")
_CHUNK_MESSAGES = (0, 0, 1, 3)
_LAST_CHUNK_RATE = 0.3
"""How often the next request asks for all the rest. Small chunks would take minutes to cross a failover's jump."""
_STOP_RATE = 0.2
"""How often a read that leaves a gap open is followed by a stop."""
ReportBody = tuple[tuple[bytes, bytes], ...]
"""A report without its header."""


def body_of(fields: Mapping[bytes, bytes]) -> ReportBody:
    """Strip the header and trailer, so that reports compare equal regardless of MsgSeqNum."""
    return tuple(sorted(item for item in fields.items() if item[0] not in _HEADER))


class FixClient(asyncio.Protocol):
    """The client side of one FIX session, for the whole simulation.

    `stored_reports` is its store: acknowledged reports are durable, and the rest can be lost. `received_reports` holds
    every report received, `duplicates` those repeated under a new MsgSeqNum without PossResend, and `close_reasons` the
    reasons for which it closed connections. Once `quiet` is set, it sends no requests and keeps its store. Unlike stock
    engines, some clients reset their sequence numbers after a SESSION_RESET Logout.

    `REPORTS` lists the application MsgTypes that it accepts, and `logon_fields` holds extra Logon fields.
    """

    REPORTS: frozenset[bytes]

    def __init__(
        self, name: str, venue: str, process: SimulatedProcess, port: tuple[str, int], logon_fields: bytes = b""
    ) -> None:
        self.name = name
        self.process = process
        self.received_reports: set[ReportBody] = set()
        self.duplicates: list[ReportBody] = []
        self.close_reasons: list[str] = []
        self.requests = 0
        self.quiet = False
        self._venue = venue
        self._port = port
        self._logon_fields = logon_fields
        self._rng = process.world.rng
        self.store = self._rng.choice(_STORES)
        self._parses_logout_text = self._rng.random() < 0.5
        self._habits = Random(f"{process.world.seed} {name}")
        self._is_like_quickfix = self._habits.random() < 0.5
        self._chunk_messages = self._habits.choice(_CHUNK_MESSAGES)
        self.has_miscounted = False
        """Whether it has counted a message in place of another. A report may then arrive after later ones."""
        self._is_logged_on = self._is_stopping = False
        self._durable: set[ReportBody] = set()
        self._unacked: dict[ReportBody, int] = {}
        """The MsgSeqNum of each unacknowledged report."""
        self._transport: asyncio.Transport | None = None
        self._ended = asyncio.Event()
        self._lose_store()

    def _lose_store(self) -> None:
        settings = member_settings(self.name, self._venue, self.REPORTS, _LENIENT)
        settings = replace(settings, resend_request_messages=self._chunk_messages, report_gaps=True)
        self.fix = Session(replace(settings, translate=self._on_outbound))
        self._sent = MemoryStore(self.fix)
        self._confirmed = 0
        """The last MsgSeqNum that the client has acknowledged to the venue."""
        self._reset = True
        self._must_reset = False
        self._discard_volatile_state()

    def _discard_volatile_state(self) -> None:
        """Discard the unacknowledged reports, which the venue must resend."""
        self._unacked.clear()

    def _on_outbound(self, msg_type: bytes, body: bytes) -> Message:
        """Track what the client acknowledges, and omit TestReqID if its store is "unconfirmed"."""
        if msg_type == LOGON:
            if b"\x01141=Y\x01" in body:
                self._confirmed = 0
            body += self._logon_fields
        if msg_type == HEARTBEAT and self.store == "unconfirmed":
            body = b""
        if (msg_type == HEARTBEAT and body) or msg_type == RESEND_REQUEST:
            self._confirmed = self.fix.next_in - 1
        if msg_type == RESEND_REQUEST and self._habits.random() < _LAST_CHUNK_RATE:
            self.fix._state.gap._request_messages = 0  # until the connection ends
        return msg_type, body

    def _persist_unacked(self) -> None:
        """Make unacknowledged reports durable before a reset, if the store is "kept"."""
        if self.store == "kept":
            self._durable |= self._unacked.keys()

    def _reset_silently(self) -> None:
        """Reset both sequence numbers to 1 without setting ResetSeqNumFlag on the next Logon."""
        self._persist_unacked()
        self._lose_store()
        self._reset = False

    @property
    def stored_reports(self) -> set[ReportBody]:
        """The reports currently in the client's store."""
        return self._durable | self._unacked.keys()

    @property
    def is_idle(self) -> bool:
        """Whether the client is logged on and has no outstanding requests."""
        return self.fix.established

    def now(self) -> Instant:
        return Instant(self.process.world.now, self.process.clock.time_ns())

    async def run(self) -> None:
        """Run the workload and reconnect after every disconnect."""
        loop = asyncio.get_running_loop()
        working = loop.create_task(self._work())
        while True:
            self._ended.clear()
            try:
                await loop.create_connection(lambda: self, *self._port)
                await self._ended.wait()
            except OSError:
                pass
            await asyncio.sleep(self._rng.randrange(5, 60) / 1000)
            if working.done():
                working.result()

    async def _work(self) -> None:
        """Run the client's workload forever, whether connected or not."""
        raise NotImplementedError

    def _run_timers(self) -> None:
        """Run the session's due timers."""
        self.fix.on_time(self.now())

    # --- the connection

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self.fix.start(self.now(), _HEART_BT_INT_S, password=PASSWORD, reset=self._reset)
        self._write()

    def connection_lost(self, error: Exception | None) -> None:
        self._transport = None
        self._is_logged_on = self._is_stopping = False
        self.fix.disconnected()
        if self._must_reset:
            self._reset_silently()
        elif self.store != "kept" and not self.quiet and self._rng.random() < 0.5:
            self._lose_store()
        self._ended.set()

    def data_received(self, data: bytes) -> None:
        for event in self.fix.receive(data, self.now()):
            self._on_event(event)
        self._persist_acked()
        if self._is_like_quickfix and self.fix.established and self.fix.has_inbound_gap:
            self._stop_at_random()
        self._write()

    def _stop_at_random(self) -> None:
        if not self.quiet and not self._is_stopping and self._habits.random() < _STOP_RATE:
            self._is_stopping = True
            self.fix.send_transient(LOGOUT, b"", self.now())  # `logout` would send none during a gap

    def _count_out_of_sequence(self) -> None:
        """Count a message that the session has not counted, because it came during a gap or before the Logon reply."""
        if self._is_like_quickfix and (self.fix.has_inbound_gap or not self._is_logged_on):
            self.has_miscounted = True
            self.fix.renumber(self.fix.next_in + 1, self.fix.next_out, starts_sequence=False)

    def _persist_acked(self) -> None:
        """Make acknowledged reports durable."""
        confirmed = [report for report, number in self._unacked.items() if number <= self._confirmed]
        self._durable.update(confirmed)
        for report in confirmed:
            del self._unacked[report]

    def _write(self) -> None:
        if self._transport is None:
            return
        data = self.fix.data_to_send()
        if data:
            self._transport.write(data)
        if self.fix.close_expected or (self._is_stopping and not self.fix.established):
            self.close_reasons.append(self.fix.close_reason)
            self._transport.close()

    def _on_event(self, event: Event) -> None:
        if isinstance(event, ApplicationMessage):
            self._on_message(event.msg_seq_num, event.fields)
        elif isinstance(event, LoggedOn):
            if event.reset and not self._reset:  # the venue initiated the reset
                self._persist_unacked()
                self._discard_volatile_state()
            self._reset, self._is_logged_on = False, True
        elif isinstance(event, LoggedOut):
            self._must_reset |= self._parses_logout_text and event.text.startswith(b"SESSION_RESET")
            self._count_out_of_sequence()
        elif isinstance(event, MessageQueued) and event.msg_type == REJECT:
            self._count_out_of_sequence()
        elif isinstance(event, ResendRequested):
            self._sent.serve_resends(self.now())

    def _send(self, msg_type: bytes, body: bytes) -> int:
        """Send an application message and return its MsgSeqNum."""
        self.requests += 1
        return self.fix.send_stored(msg_type, body, self.now())

    def _on_message(self, number: int, fields: Fields) -> None:
        """Handle an application message from the venue."""
        raise NotImplementedError

    def _store_report(self, number: int, report: ReportBody, poss_resend: bool) -> None:
        """Store a report. `poss_resend` is its PossResend flag."""
        if report in self.received_reports and not poss_resend:
            self.duplicates.append(report)
        self.received_reports.add(report)
        if report not in self._durable:
            self._unacked[report] = number
