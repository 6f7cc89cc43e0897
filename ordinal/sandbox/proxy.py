"""The proxy between a sandbox's clients and its gateway. It adapts their messages and injects faults (decision 77)."""

import asyncio
import socket
import time
from collections import OrderedDict, defaultdict
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import NamedTuple

from ordinal.errors import CommandError
from ordinal.exchange.records.tables import read_table
from ordinal.exchange.records.trading.entities import Purpose
from ordinal.exchange.records.trading.scripts import ReleaseRequest, ScriptStep
from ordinal.exchange.telemetry.log import logger
from ordinal.gateway.clock import instant
from ordinal.gateway.fix.codec.fields import SEQ_NUM_DIGITS, parse_unsigned
from ordinal.gateway.fix.codec.messages import encode_reply_routing
from ordinal.gateway.fix.dictionary.tags import (
    ADMIN_MSG_TYPES,
    APPLICATION_MESSAGE_REQUEST,
    EXECUTION_REPORT,
    HEARTBEAT,
    LOGON,
    ORDER_CANCEL_REJECT,
    TRADE_CAPTURE_REPORT_REQUEST,
    Tag,
)
from ordinal.gateway.fix.reject_reasons import Reason
from ordinal.gateway.http.errors import ApiError
from ordinal.gateway.market_data.requests import REQUEST_ID_TAGS
from ordinal.gateway.message_log.files import UNIDENTIFIED, ChunkKind
from ordinal.gateway.messages.rejects import GatewayRejectReason
from ordinal.gateway.run_gateway import Gateway
from ordinal.gateway.sessions.context import SessionContext
from ordinal.gateway.sessions.handler import ConnectionEnd
from ordinal.sandbox.driver import RuleDriver
from ordinal.sandbox.engines import find_remedy, refuse_version
from ordinal.sandbox.envelope import Address, open_envelope, unload
from ordinal.sandbox.faults import Fault, FaultScript
from ordinal.sandbox.first_use import MAX_SESSIONS, FirstUse, Identity
from ordinal.sandbox.rules import SERVED_TYPES, Step
from ordinal.sandbox.steps import StepError
from ordinal.sandbox.wire import (
    ENVELOPE_TAG,
    VENUE_COMP_ID,
    Field,
    Frame,
    adapt_inbound,
    find_logon_stand_ins,
    is_well_formed,
    keep_header,
    list_symbols,
    omit_foreign_tags,
    parse_frame,
    rename,
    take_frames,
)
from ordinal.sandbox.wire_log import WireLog

LOOPBACK = "127.0.0.1"
LOGON_TIMEOUT_S = 120
MAX_CONNECTIONS = 1_000
_BEGIN = b"8=FIX"
_COMP_ID_BYTES = 256
_READ_BYTES = 65_536
_QUEUED_BYTES = 1024 * 1024
"""Output that may wait for a client. The proxy then stops reading from the venue."""
_SERVED_ON_OTHER_PORTS = frozenset((*REQUEST_ID_TAGS, TRADE_CAPTURE_REPORT_REQUEST, APPLICATION_MESSAGE_REQUEST))
"""The requests of market data and drop copy sessions that a rule can take."""
_RECENT_REPORTS = 256
_REPORT_WAIT_S = 2.0
"""How long a fault waits for the report that precedes it, which a client that does not read can hold up."""
_LOGOUT_WAIT_S = 2.0
"""How long a sandbox that stops waits for its clients to answer their Logouts."""
log = logger()


class _Delivery(NamedTuple):
    """Messages for a client, and the time of the event loop before which it must not get them."""

    due: float
    frames: list[bytes]
    is_garbled: bool = False


class Proxy:
    """Relays the connections of one run of the venue. It implements the driver's Sessions."""

    driver: RuleDriver

    def __init__(self, gateway: Gateway, first_use: FirstUse) -> None:
        self.log = WireLog()
        self.first_use = first_use
        self.gateway = gateway
        self.relays: dict[str, _Relay] = {}
        """By session, the connection that is logged on."""
        self.recent_reports: dict[str, OrderedDict[Field, None]] = defaultdict(OrderedDict)
        """By session, a field of each of the latest reports, on whichever connection they have come from the venue."""
        self.is_stopping = asyncio.Event()
        """Ends all delays, so that no Logout waits behind one."""
        self._faults: dict[str, FaultScript] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    def admit(self, client: socket.socket, purpose: Purpose) -> None:
        """Start to relay a connection that was accepted on the port for `purpose`."""
        if len(self._tasks) >= MAX_CONNECTIONS:
            log.warning("connection refused", reason=f"the sandbox has {MAX_CONNECTIONS} connections")
            client.close()
            return
        task = asyncio.create_task(_Relay(self, client, purpose).run())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        task.add_done_callback(lambda _: client.close())

    async def log_out(self) -> None:
        """Send every client a Logout, and wait a moment for them to disconnect."""
        self.is_stopping.set()
        reason = Reason(GatewayRejectReason.VENUE_STOPS, "VENUE_STOPS: the sandbox is stopping")
        for port in self.gateway.ports.values():
            for session in port.registry.sessions.values():
                session.log_out(reason, ConnectionEnd.STOP)
        if self.relays:
            await asyncio.wait(self._tasks, timeout=_LOGOUT_WAIT_S)

    async def close(self) -> None:
        """Close all connections."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def has_unread_input(self) -> bool:
        """Return whether the gateway has yet to read a message that is in the log."""
        sessions = self.gateway.ports["order_entry"].registry.sessions
        return any(
            name in sessions and (sessions[name].numbers[0] or 0) <= relay.last_seq_num
            for name, relay in self.relays.items()
        )

    def find_faults(self, session: str) -> FaultScript:
        """Return the faults of a session, which need not exist yet. Raises StepError for too many names."""
        if session not in self._faults and len(self._faults) >= 2 * MAX_SESSIONS:
            raise StepError(f"{len(self._faults)} sessions have faults; reset the sandbox")
        return self._faults.setdefault(session, FaultScript())

    def count_order(self, session: str) -> bool:
        """See Sessions."""
        return session in self._faults and self._faults[session].count_order()

    def add_event(self, session: str, text: str) -> None:
        """See Sessions."""
        self.log.add_event(session, text)

    def find_session(self, name: str) -> SessionContext | None:
        """Return the session with a name, on any port."""
        return next(filter(None, (port.registry.sessions.get(name) for port in self.gateway.ports.values())), None)

    def send_directly(self, session: str, record: ScriptStep) -> bool:
        """See Sessions. Such a session gets no reports from the matcher, so the gateway stores the message for it."""
        context = self.find_session(session)
        if context is None or context.entry.purpose == "order_entry":
            return False
        if context.owned is None or not context.is_logged_on:
            raise StepError(f"session {session} is not logged on")
        assert isinstance(record, ReleaseRequest)
        context.owned.fix.send_stored(ORDER_CANCEL_REJECT, unload(record), instant())
        context.owned.flush()
        return True

    async def inject(self, session: str, step: Step, last_report: Field | None) -> None:
        """See Sessions."""
        relay = self.relays.get(session)
        if relay is not None and last_report is not None:
            await relay.wait_for_report(last_report)
        if step.do not in ("disconnect", "logout"):
            self.find_faults(session).add(read_table(Fault, {"fault": step.do, "seconds": step.seconds or "0"}))
        elif relay is None:
            raise StepError(f"session {session} is not logged on")
        elif step.do == "disconnect":
            relay.disconnect()
        else:
            reason = Reason(GatewayRejectReason.VENUE_STOPS, step.text or "SCRIPTED: a step of the sandbox")
            for port in self.gateway.ports.values():
                if session in port.registry.sessions:
                    port.registry.sessions[session].log_out(reason, ConnectionEnd.LOGOUT)


class _Relay:
    """One connection of a client, and the proxy's own connection to the gateway."""

    def __init__(self, proxy: Proxy, client: socket.socket, purpose: Purpose) -> None:
        self.last_seq_num = 0
        """MsgSeqNum(34) of the client's last message."""
        self._proxy = proxy
        self._client = client
        self._purpose = purpose
        self._venue = socket.socket()
        self._loop = asyncio.get_running_loop()
        self._session = UNIDENTIFIED
        self._to_venue: dict[Field, bytes] = {}
        self._to_client: dict[Field, bytes] = {}
        self._queue: asyncio.Queue[_Delivery | None] = asyncio.Queue()
        self._queued_bytes = 0
        self._has_delivered = asyncio.Event()
        self._has_report = asyncio.Event()
        self._is_disconnected = False
        self._remedies: set[str] = set()

    async def run(self) -> None:
        """Relay until either side closes."""
        with self._venue, suppress(OSError):  # which includes a timeout
            for side in (self._client, self._venue):
                side.setblocking(False)
            self._venue.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            inbound = self._read_frames(self._client)
            first = await asyncio.wait_for(anext(inbound, None), LOGON_TIMEOUT_S)
            if first is not None and await self._identify(first[0]):
                await self._relay(first, inbound)

    async def _identify(self, data: bytes) -> bool:
        """Find or create the session that a Logon names. Return False if that fails."""
        logon = parse_frame(data)
        if logon is None or logon.msg_type != LOGON:
            return True  # the gateway rejects it, and logs why
        if logout := refuse_version(logon, time.time_ns()):
            self._proxy.log.add(self._session, ChunkKind.IN, data)
            self._proxy.log.add(self._session, ChunkKind.OUT, logout.encode())
            log.warning("logon refused", reason=logout.find(Tag.TEXT).decode("latin-1"))
            await self._loop.sock_sendall(self._client, logout.encode())
            return False
        sender, target = logon.find(Tag.SENDER_COMP_ID), logon.find(Tag.TARGET_COMP_ID)
        if not (0 < len(sender) <= _COMP_ID_BYTES and 0 < len(target) <= _COMP_ID_BYTES):
            return True
        identity = Identity(self._purpose, *(text.decode("latin-1") for text in (logon.begin_string, sender, target)))
        try:
            self._session = await self._proxy.first_use.open_session(identity)
        except (ApiError, CommandError) as error:
            self._proxy.log.add(self._session, ChunkKind.IN, data)
            self._warn("session not created", error)
            return False
        name, venue = self._session.encode(), VENUE_COMP_ID.encode()
        self._to_venue = {(Tag.SENDER_COMP_ID, sender): name, (Tag.TARGET_COMP_ID, target): venue}
        self._to_client = {(Tag.SENDER_COMP_ID, venue): target, (Tag.TARGET_COMP_ID, name): sender}
        for (tag, value), stand_in in find_logon_stand_ins(logon).items():
            self._to_venue[tag, value], self._to_client[tag, stand_in] = stand_in, value
        return True

    async def _relay(self, first: list[bytes], inbound: AsyncIterator[list[bytes]]) -> None:
        port = self._proxy.gateway.ports[self._purpose]
        await self._loop.sock_connect(self._venue, (LOOPBACK, port.acceptor.port))
        own_address = "{}:{}".format(*self._venue.getsockname())
        try:
            async with asyncio.TaskGroup() as tasks:
                reading = tasks.create_task(self._forward(first, inbound)), tasks.create_task(self._read_venue())
                await self._deliver()
                for task in reading:
                    task.cancel()
        finally:
            if self._proxy.relays.get(self._session) is self:
                del self._proxy.relays[self._session]
            self._is_disconnected = True
            self._has_report.set()
        rejections = (logon.reason for logon in reversed(port.rejected_logons.recent) if logon.peer == own_address)
        self._proxy.add_event(self._session, f"disconnected: {next(rejections, 'the connection has closed')}")

    async def _read_frames(self, source: socket.socket) -> AsyncIterator[list[bytes]]:
        """Yield the messages that each read completes."""
        buffer, has_begun = bytearray(), False
        with suppress(OSError):
            while data := await self._loop.sock_recv(source, _READ_BYTES):
                if frames := take_frames(buffer, data):
                    has_begun = True
                    yield frames
                if not has_begun and not _BEGIN.startswith(buffer[: len(_BEGIN)]):
                    break  # another protocol, which never sends a CheckSum; the gateway rejects it, and logs why
                await asyncio.sleep(0)  # a socket that always has data would otherwise keep the event loop
        if buffer:
            yield [bytes(buffer)]

    # --- from the client

    async def _forward(self, first: list[bytes], inbound: AsyncIterator[list[bytes]]) -> None:
        with suppress(OSError):
            await self._forward_frames(first)
            async for pieces in inbound:
                await self._forward_frames(pieces)
                await self._proxy.driver.wait_for_room(self._session)
            self._venue.shutdown(socket.SHUT_WR)

    async def _forward_frames(self, pieces: list[bytes]) -> None:
        if self._is_disconnected:
            return
        frames = [*map(parse_frame, pieces)]
        for data, frame in zip(pieces, frames, strict=True):
            self._proxy.log.add(self._session, ChunkKind.IN, data, is_garbled=frame is None)
            if (remedy := find_remedy(data, frame)) and remedy not in self._remedies:
                self._remedies.add(remedy)
                self._warn("wrong option", remedy)
        if self._to_venue and (valid := [*filter(None, frames)]):
            self.last_seq_num = parse_unsigned(valid[-1].find(Tag.MSG_SEQ_NUM), SEQ_NUM_DIGITS)
            renamed = self._to_venue | await self._list_instruments(valid)
            pieces = [
                data if frame is None else self._adapt_inbound(frame, renamed).encode()
                for data, frame in zip(pieces, frames, strict=True)
            ]
        await self._loop.sock_sendall(self._venue, b"".join(pieces))

    def _adapt_inbound(self, frame: Frame, renamed: dict[Field, bytes]) -> Frame:
        is_order_entry = self._purpose == "order_entry"
        is_served = frame.msg_type in (SERVED_TYPES if is_order_entry else _SERVED_ON_OTHER_PORTS)
        if is_served and is_well_formed(frame) and (context := self._proxy.find_session(self._session)):
            sender = Address(context.entry.participant, self._session, encode_reply_routing(dict(frame.fields)))
            if context.is_logged_on and self._proxy.driver.intercept(sender, frame):
                frame = keep_header(frame, HEARTBEAT)  # the venue must still count its MsgSeqNum
        return adapt_inbound(frame, renamed, is_for_rules=is_order_entry and not is_served)

    async def _list_instruments(self, frames: list[Frame]) -> dict[Field, bytes]:
        """List the new symbols of several messages at once, because each change of the reference data takes time."""
        try:
            return await self._proxy.first_use.list_instruments([it for frame in frames for it in list_symbols(frame)])
        except (ApiError, CommandError) as error:
            if len(frames) == 1:
                self._warn("instrument not created", error)  # the venue then rejects the symbol as unknown
                return {}
        return {key: value for frame in frames for key, value in (await self._list_instruments([frame])).items()}

    def _warn(self, event: str, error: ApiError | CommandError | str) -> None:
        log.warning(event, session=self._session, reason=str(error))
        self._proxy.add_event(self._session, f"{event}: {error}")

    # --- to the client

    async def _read_venue(self) -> None:
        """Queue the venue's messages, and then None when the connection ends."""
        async for pieces in self._read_frames(self._venue):
            batch: list[bytes] = []
            for frame in filter(None, map(parse_frame, pieces)):
                self._note_report(frame)
                if self._is_disconnected:
                    continue
                if frame.msg_type == LOGON:
                    self._proxy.relays[self._session] = self
                frames, delay_s, faults = self._proxy.find_faults(self._session).apply(self._adapt_outbound(frame))
                if not faults and not delay_s:
                    batch += frames
                    continue
                self._enqueue(batch)
                batch = []
                for fault in faults:
                    number = frame.find(Tag.MSG_SEQ_NUM).decode()
                    self._proxy.add_event(self._session, f"fault {fault}: MsgSeqNum {number}")
                for each in frames:
                    self._enqueue([each], delay_s, is_garbled=parse_frame(each) is None)
                if "disconnect" in faults:
                    self.disconnect()
            self._enqueue(batch)
            while self._queued_bytes > _QUEUED_BYTES:
                self._has_delivered.clear()
                await self._has_delivered.wait()
        self._queue.put_nowait(None)

    def _adapt_outbound(self, frame: Frame) -> Frame:
        source = frame.find(Tag.ON_BEHALF_OF_COMP_ID) if self._purpose == "drop_copy" else b""
        frame = self._proxy.driver.orders.correct(source.decode() or self._session, frame)
        frame = open_envelope(frame, is_copy=bool(source))
        if source and frame.msg_type == EXECUTION_REPORT:
            version = self._proxy.first_use.versions.get(source)
            frame = frame if version == frame.begin_string else omit_foreign_tags(frame)
        return rename(rename(frame, self._to_client), self._proxy.first_use.originals)

    def _note_report(self, frame: Frame) -> None:
        if frame.msg_type not in ADMIN_MSG_TYPES:
            exec_id, recent = frame.find(Tag.EXEC_ID), self._proxy.recent_reports[self._session]
            is_named = exec_id and not (exec_id == b"0" and frame.find(ENVELOPE_TAG))  # a carrier has its own ClOrdID
            recent[(Tag.EXEC_ID, exec_id) if is_named else (Tag.CL_ORD_ID, frame.find(Tag.CL_ORD_ID))] = None
            if len(recent) > _RECENT_REPORTS:
                recent.popitem(last=False)
            self._has_report.set()

    def _enqueue(self, frames: list[bytes], delay_s: float = 0, is_garbled: bool = False) -> None:
        if frames:
            self._queued_bytes += sum(map(len, frames))
            self._queue.put_nowait(_Delivery(self._loop.time() + delay_s, frames, is_garbled))

    async def _deliver(self) -> None:
        with suppress(OSError):
            while delivery := await self._queue.get():
                if (wait_s := delivery.due - self._loop.time()) > 0:
                    with suppress(TimeoutError):
                        await asyncio.wait_for(self._proxy.is_stopping.wait(), wait_s)
                for frame in delivery.frames:
                    self._proxy.log.add(self._session, ChunkKind.OUT, frame, delivery.is_garbled)
                await self._loop.sock_sendall(self._client, data := b"".join(delivery.frames))
                self._queued_bytes -= len(data)
                self._has_delivered.set()

    async def wait_for_report(self, field: Field) -> None:
        """Wait until the report with a field has come from the venue, or the connection has ended."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_REPORT_WAIT_S):
                while field not in self._proxy.recent_reports[self._session] and not self._is_disconnected:
                    self._has_report.clear()
                    await self._has_report.wait()

    def disconnect(self) -> None:
        """Close the connection without a Logout, after the messages that have come from the venue so far."""
        self._is_disconnected = True
        # The venue must see the disconnect first, or it would reject the client's next Logon as a second one.
        with suppress(OSError):
            self._venue.shutdown(socket.SHUT_WR)
