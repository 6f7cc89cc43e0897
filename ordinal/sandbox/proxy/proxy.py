"""The proxy between a sandbox's clients and its gateway. It adapts their messages and injects faults (decision 132).

Each client connection has a `Relay`, with its own connection to the gateway. The gateway still numbers the messages and
serves resends.

- A message from the client is logged as it arrived. Its IDs, symbols and CompIDs are then translated for the venue.
- A message from the venue first gets the changes that a step has made (see `scripted`), and is translated back for the
  client. The session's faults are then applied, and it waits in the outbox.

A reset that keeps the sessions replaces only the connections to the gateway. `Proxy.detach` stops each relay's input
and then its output. The next venue's `Proxy.resume` logs on again on the client's behalf, with the same sequence
numbers.
"""

import asyncio
import socket
import time
from collections import OrderedDict, defaultdict
from collections.abc import AsyncIterator, Sequence
from contextlib import ExitStack, suppress
from itertools import chain, compress
from typing import NamedTuple, Protocol

from exchange.records.tables import read_table
from exchange.records.trading.entities import Purpose, find_token_name
from exchange.records.trading.scripts import SendMessage
from exchange.records.trading.trade_tape import ScriptedMessage
from exchange.runtime.tasks import log_failure, spawn
from exchange.runtime.times import MonotonicSeconds
from exchange.telemetry.log import logger
from gateway.clock import instant
from gateway.fix.codec.fields import timestamp_text
from gateway.fix.codec.garbled import explain_garbled
from gateway.fix.codec.messages import encode_reply_routing
from gateway.fix.dictionary.tags import (
    ADMIN_MSG_TYPES,
    APPLICATION_MESSAGE_REQUEST,
    EXECUTION_REPORT,
    HEARTBEAT,
    INCREMENTAL_REFRESH,
    LOGON,
    LOGOUT,
    SECURITY_LIST,
    SECURITY_STATUS,
    SNAPSHOT_FULL_REFRESH,
    TRADE_CAPTURE_REPORT,
    TRADE_CAPTURE_REPORT_REQUEST,
    Tag,
)
from gateway.fix.reject_reasons import Reason, RejectCode, SessionRejectReason
from gateway.market_data.requests import REQUEST_ID_TAGS
from gateway.message_log.files import UNIDENTIFIED, ChunkKind
from gateway.messages.execution_report import render
from gateway.messages.rejects import GatewayRejectReason
from gateway.run_gateway import Gateway
from gateway.sessions.context import SessionContext
from gateway.sessions.handler import ConnectionEnd
from ordinal.api.errors import ApiError
from ordinal.errors import CommandError
from ordinal.sandbox.groups import Field
from ordinal.sandbox.orders.driver import RuleDriver
from ordinal.sandbox.patches import apply_patch
from ordinal.sandbox.proxy.client_session import SUB_ID_TAGS, ClientSession, is_reset_logon
from ordinal.sandbox.proxy.engines import find_remedy, refuse_version, suggest_reset
from ordinal.sandbox.proxy.faults import Fault, FaultScript
from ordinal.sandbox.proxy.first_use import MAX_SESSIONS, FirstUse, Identity
from ordinal.sandbox.proxy.market_data import omit_unserved
from ordinal.sandbox.proxy.naming import (
    FILTERING_TYPES,
    WATCHING_TYPES,
    Symbols,
    add_qualifiers,
    list_named,
    name_by_symbols,
)
from ordinal.sandbox.proxy.numbers import (
    Attempt,
    Forecast,
    NextLogons,
    NumberedApplication,
    Numbers,
    read_number,
)
from ordinal.sandbox.proxy.outbox import Outbox
from ordinal.sandbox.proxy.relay_state import GatewayConnection, InputState, Phase
from ordinal.sandbox.proxy.scripted import complete_message
from ordinal.sandbox.proxy.wire_log import WireLog
from ordinal.sandbox.rules.logons import LogonAnswer, plan_logon
from ordinal.sandbox.rules.requests import Address
from ordinal.sandbox.rules.rules import SERVED_TYPES, Step
from ordinal.sandbox.rules.steps import NotLoggedOnError, StepError
from ordinal.sandbox.run_ids import RunIds
from ordinal.sandbox.wire import (
    VENUE_COMP_ID,
    Frame,
    adapt_inbound,
    decode_text,
    find_logon_stand_ins,
    from_wire_text,
    index_fields,
    is_well_formed,
    keep_header,
    omit_foreign_tags,
    parse_frame,
    rename,
    take_frames,
)

LOOPBACK = "127.0.0.1"
LOGON_TIMEOUT_S = 120
MAX_CONNECTIONS = 1_000
_BEGIN = b"8=FIX"
_COMP_ID_BYTES = 256
_READ_BYTES = 65_536
_SERVED_ON_OTHER_PORTS = frozenset((*REQUEST_ID_TAGS, TRADE_CAPTURE_REPORT_REQUEST, APPLICATION_MESSAGE_REQUEST))
"""The requests that a rule can intercept on the market data and drop-copy ports."""
_RECENT_REPORTS = 256
_REPORT_WAIT_S = 2.0
"""The timeout for a fault's wait for the preceding report. A client that does not read can block that report."""
_LOGOUT_WAIT_S = 2.0
"""How long a sandbox that stops waits for its clients to answer their Logouts."""
_INPUT_WAIT_S, _OUTPUT_WAIT_S = 5.0, 1.0
"""How long a reset waits for the end of a client's burst, and then for the old venue's last messages."""
_ANSWER_WAIT_S = 5.0
"""The timeout for a message's wait for the answers to earlier messages. A sequence gap can block those answers."""
_POLL_S, _DELAY_POLL_S = 0.002, 0.05
log = logger()


class Handover(NamedTuple):
    """The connections that a reset keeps: `relays` are logged on, and `silent` have sent nothing yet."""

    relays: list[Relay]
    silent: list[Relay]


class Tokens(Protocol):
    """The part of the member API that the proxy uses to apply faults to its clients."""

    async def inject(self, token: str, step: Step) -> None:
        """Apply a fault step to a token's clients, once its earlier events have passed. Raises StepError."""


class Proxy:
    """Relays the connections of one run of the venue. It implements the driver's Sessions."""

    driver: RuleDriver
    tokens: Tokens

    def __init__(
        self,
        gateway: Gateway,
        first_use: FirstUse,
        ids: RunIds,
        forecasts: dict[Identity, Forecast],
        reset_command: str,
    ) -> None:
        self.ids = ids
        self.reset_command = reset_command
        self.next_logons = NextLogons(forecasts)
        self.log = WireLog()
        self.first_use = first_use
        self.gateway = gateway
        self.relays: dict[str, Relay] = {}
        """By session, the connection that is logged on."""
        self.recent_reports: dict[str, OrderedDict[Field, None]] = defaultdict(OrderedDict)
        """By session, the ExecID or ClOrdID field of the latest reports from the venue, across connections."""
        self.faults: dict[str, FaultScript] = {}
        """The pending faults, by the name of a session or of a token."""
        self.connections: set[Relay] = set()
        for port in gateway.ports.values():
            port.registry.application = NumberedApplication(port.registry.application, self.next_logons)

    def admit(self, client: socket.socket, purpose: Purpose) -> None:
        """Start to relay a connection that was accepted on the port for `purpose`."""
        if len(self.connections) >= MAX_CONNECTIONS:
            log.warning("connection refused", reason=f"the sandbox has {MAX_CONNECTIONS} connections")
            client.close()
            return
        self.connections.add(Relay(self, client, purpose))

    async def log_out(self) -> None:
        """Send every client a Logout, and wait a moment for them to disconnect."""
        for relay in self.connections:
            relay.outbox.ignore_delays()
        reason = Reason(GatewayRejectReason.VENUE_STOPS, "VENUE_STOPS: the sandbox is stopping")
        for port in self.gateway.ports.values():
            for session in port.registry.sessions.values():
                session.log_out(reason, ConnectionEnd.STOP)
        if self.relays:
            await asyncio.wait([relay.task for relay in self.connections], timeout=_LOGOUT_WAIT_S)

    async def close(self) -> None:
        """Close all connections."""
        tasks = [relay.task for relay in self.connections]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def detach(self) -> Handover:
        """Detach the connections that a reset keeps, after this venue has read what their clients have sent."""
        silent = [relay for relay in self.connections if relay.phase is Phase.SILENT]
        for relay in silent:
            await relay.hold_logon()
        with suppress(TimeoutError):
            async with asyncio.timeout(_INPUT_WAIT_S):
                while any(relay.phase is Phase.LOGGING_ON for relay in self.connections):  # noqa: ASYNC110
                    await asyncio.sleep(_POLL_S)
        relays = [*self.relays.values()]
        # Stop all input before closing any gateway connection. Otherwise a drop copy would receive the reports of
        # another session's cancel on disconnect.
        await asyncio.gather(*(relay.stop_input() for relay in relays))
        can_keep = await asyncio.gather(*(relay.stop_output() for relay in relays))
        kept = [relay for relay in compress(relays, can_keep) if not relay.task.done()]
        self.connections.difference_update(kept, silent)
        return Handover(kept, silent)

    def remember_numbers(self) -> None:
        """Remember each session's sequence numbers, for its client's first Logon after a reset."""
        for client, name in self.first_use.names.items():
            self.next_logons.remember(client, name, self.find_current_numbers(name))

    async def resume(self, handover: Handover) -> None:
        """Continue the sessions of an earlier venue in this one. Their clients notice nothing."""
        with suppress(ApiError, CommandError):  # each connection then tries again, and reports its own error
            await self.first_use.open_sessions({relay.identity: relay.session for relay in handover.relays})
        await asyncio.gather(*(relay.resume(self) for relay in handover.relays))
        for relay in handover.silent:
            relay.move_to(self)

    def continue_from(self, earlier: Proxy) -> None:
        """Take over the message log and the pending faults from the venue before a restart."""
        self.log, self.faults = earlier.log, earlier.faults

    def get_numbers(self, name: str) -> Numbers:
        """Return the numbers with which a session continues. They are None if its first Logon will decide them."""
        return self.next_logons.chosen.get(name, Numbers()).fill_from(self.find_current_numbers(name))

    def find_current_numbers(self, name: str) -> Numbers:
        """Return the gateway's numbers of a session."""
        session = self.find_session(name)
        return Numbers() if session is None else Numbers(*session.numbers)

    def set_numbers(self, name: str, numbers: Numbers) -> None:
        """Set a session's numbers now or, if it is not logged on, for its next Logon. Raises StepError."""
        session, chosen = self.find_session(name), self.next_logons.chosen
        if session is not None:
            self.next_logons.on_numbers_set(name, self.find_current_numbers(name), session.is_logged_on)
        if session is not None and session.owned is not None and session.is_logged_on:
            session.owned.renumber(*numbers)
            session.owned.flush()
            if name in self.relays:
                self.relays[name].on_renumbered(numbers)
        elif name in chosen or len(chosen) < 2 * MAX_SESSIONS:
            chosen[name] = numbers.fill_from(chosen.get(name, Numbers()))
        else:
            raise StepError(f"{len(chosen)} sessions have numbers for their next Logon; reset the sandbox")
        listed = ", ".join(f"{key} {number}" for key, number in numbers._asdict().items() if number)
        self.add_event(name, f"sequence numbers set: {listed}")

    def has_unread_input(self) -> bool:
        """Return whether the gateway has yet to read a client's message, unless it is held back, as by a gap."""
        sessions = self.gateway.ports["order_entry"].registry.sessions
        return any(
            owned.fix.next_in <= relay.client.last_seq_num and not owned.is_input_delayed
            for name, relay in self.relays.items()
            if name in sessions and (owned := sessions[name].owned) is not None
        )

    def find_faults(self, session: str) -> FaultScript:
        """Return the faults of a session, which need not exist yet. Raises StepError for too many names."""
        if session not in self.faults and len(self.faults) >= 2 * MAX_SESSIONS:
            raise StepError(f"{len(self.faults)} sessions have faults; reset the sandbox")
        return self.faults.setdefault(session, FaultScript())

    def count_order(self, session: str) -> bool:
        """See Sessions."""
        faults = self.faults.get(find_token_name(session) or session)
        return faults is not None and faults.count_order()

    def add_event(self, session: str, text: str) -> None:
        """See Sessions."""
        self.log.add_event(session, text)

    def find_session(self, name: str) -> SessionContext | None:
        """Return the session with a name, on any port."""
        for port in self.gateway.ports.values():
            if name in port.registry.sessions:
                return port.registry.sessions[name]
        return None

    def find_dialect(self, session: str) -> str:
        """Return the dialect of a session's messages."""
        context = self.find_session(session)
        return self.first_use.dialect if context is None else context.entry.dialect

    def send_directly(self, record: SendMessage) -> bool:
        """See Sessions. The matcher sends nothing to these sessions, so the message goes straight to the gateway."""
        context = self.find_session(session := record.session)
        if context is None or context.entry.purpose == "order_entry":
            return False
        if context.owned is None or not context.is_logged_on:
            raise StepError(f"session {session} is not logged on")
        now = instant()
        message = ScriptedMessage(
            cause=0,
            ordinal=0,
            transact_time=now.wall,
            participant=record.participant,
            session=session,
            route=record.route,
            message=record.message,
            overrides=record.overrides,
            is_verbatim=record.is_verbatim,
            is_copied=False,
        )
        context.owned.fix.send_stored(*render(message, "", session), now)
        context.owned.flush()
        return True

    async def inject(self, session: str, step: Step, last_report: Field | None) -> None:
        """See Sessions."""
        if (token := find_token_name(session)) is not None:
            await self.tokens.inject(token, step)
            return
        relay = self.relays.get(session)
        if relay is not None and last_report is not None:
            await relay.wait_for_report(last_report)
        if step.do not in ("disconnect", "logout"):
            self.find_faults(session).add(read_table(Fault, {"fault": step.do, "seconds": step.seconds or "0"}))
        elif relay is None:
            raise NotLoggedOnError(f"session {session} is not logged on")
        elif step.do == "disconnect":
            relay.disconnect()
        elif context := self.find_session(session):
            context.log_out(_explain_logout(GatewayRejectReason.VENUE_STOPS, step), ConnectionEnd.LOGOUT)


class Relay:
    """Relays between one client connection and the proxy's own connection to the gateway.

    A reset may replace the gateway connection. `relay_state` explains the states of both connections.
    """

    client: ClientSession
    identity: Identity
    """`client` and `identity` are set once a Logon has named a session."""
    _gateway: GatewayConnection
    """The latest connection to the gateway. It is unset until the first one is made."""

    def __init__(self, proxy: Proxy, client: socket.socket, purpose: Purpose) -> None:
        self.session = UNIDENTIFIED
        self.outbox = Outbox()
        self.phase = Phase.SILENT
        self._proxy = proxy
        self._socket = client
        self._purpose = purpose
        self._loop = asyncio.get_running_loop()
        self._to_venue: dict[Field, bytes] = {}
        self._to_client: dict[Field, bytes] = {}
        self._has_report = asyncio.Event()
        self._is_disconnected = False
        self._remedies: set[str] = set()
        self._watched: dict[bytes, Sequence[Field]] = {}
        """By the venue's symbol, the qualifiers with which the client has asked for an instrument's market data."""
        self._forwarding = asyncio.Lock()
        """Held while input is forwarded, and during a reset."""
        self._input = InputState.FORWARDING
        self._attempt: Attempt | None = None
        """The client's Logon, from the moment that it may be forwarded to the gateway."""
        self._answer = LogonAnswer()
        self._logged_ahead = 0
        """The number of messages that were logged during a delayed Logon, and so must not be logged when forwarded."""
        self._next_in = 1
        self._resend_from: int | None = None
        self._venue_resources = ExitStack()
        """Closes the socket to the gateway, even if the connection attempt has failed."""
        self.task = spawn(self._run(), log_failure)
        self.task.add_done_callback(self._on_done)

    def _on_done(self, _: object) -> None:
        self._venue_resources.close()
        self._socket.close()
        self._proxy.connections.discard(self)

    async def _run(self) -> None:
        """Relay until either side closes."""
        with suppress(OSError):  # which includes a timeout
            self._socket.setblocking(False)  # noqa: FBT003
            inbound = self._read_frames(self._socket)
            async with asyncio.timeout(LOGON_TIMEOUT_S):  # not wait_for, which can swallow a reset's cancel
                first = await anext(inbound, None)
            async with self._forwarding:
                self.phase = Phase.LOGGING_ON
            if first is not None and await self._identify(first, inbound):
                await self._relay(first, inbound)

    async def _identify(self, first: list[bytes], inbound: AsyncIterator[list[bytes]]) -> bool:
        """Find or create the session that a Logon names, and apply its rule. Return False if the connection ends."""
        logon = parse_frame(data := first[0])
        if logon is None or logon.msg_type != LOGON:
            return True  # the gateway rejects it, and logs why
        if logout := refuse_version(logon, time.time_ns()):
            self._proxy.log.add(self.session, ChunkKind.IN, data)
            self._proxy.log.add(self.session, ChunkKind.OUT, logout.encode())
            log.warning("logon refused", reason=logout.find(Tag.TEXT).decode("latin-1"))
            await self._loop.sock_sendall(self._socket, logout.encode())
            return False
        sender, target = logon.find(Tag.SENDER_COMP_ID), logon.find(Tag.TARGET_COMP_ID)
        if not (0 < len(sender) <= _COMP_ID_BYTES and 0 < len(target) <= _COMP_ID_BYTES):
            return True
        version, own, other = (text.decode("latin-1") for text in (logon.begin_string, sender, target))
        sub_ids = tuple(logon.find(tag)[:_COMP_ID_BYTES].decode("latin-1") for tag in SUB_ID_TAGS)
        self.client, self.identity = ClientSession(logon), Identity(self._purpose, version, own, other, sub_ids)
        if not await self._open_session(self.identity.sender_comp_id):
            self._proxy.log.add(self.session, ChunkKind.IN, data)
            return False
        fields = index_fields([*logon.fields, (Tag.BEGIN_STRING, logon.begin_string)])
        self._answer = plan_logon(self._proxy.driver.rules.find_steps(fields))
        if self._answer.delay_s and not await self._delay_logon(first, inbound):
            self._proxy.add_event(self.session, "disconnected: the client has not waited for the reply to its Logon")
            return False
        await self._offer_logon(logon)
        return True

    async def _delay_logon(self, pieces: list[bytes], inbound: AsyncIterator[list[bytes]]) -> bool:
        """Hold back a Logon for its rule's delay. Return False if the client disconnects meanwhile.

        Further input is appended to `pieces`. The delay uses no sequence number, and a reset does not wait for it to
        end.
        """
        current = self._proxy.find_current_numbers(self.session)
        self._proxy.next_logons.on_delayed(self.identity, self.client.logon, current)
        self.phase, due = Phase.WAITING, self._loop.time() + self._answer.delay_s
        while True:
            for data in pieces[self._logged_ahead :]:
                self._proxy.log.add(self.session, ChunkKind.IN, data, is_garbled=parse_frame(data) is None)
            self._logged_ahead = len(pieces)
            if (left_s := due - self._loop.time()) <= 0:
                self.phase = Phase.LOGGING_ON
                return True
            if not _has_input(self._socket) or sum(map(len, pieces)) > _READ_BYTES:
                await asyncio.sleep(min(left_s, _DELAY_POLL_S))
            elif more := await anext(inbound, None):
                pieces += more
            else:
                return False

    async def _offer_logon(self, logon: Frame) -> None:
        proxy, reply, refusal = self._proxy, self._answer.reply, None
        if (kept := proxy.relays.get(self.session)) is not None and kept.client.is_unused:
            await kept.give_way()
            proxy.next_logons.remember(self.identity, self.session, proxy.find_current_numbers(self.session))
        # Use this code because the gateway always sends a Logout for it. For most other codes, it sends none while a
        # report is unacknowledged.
        if reply.do == "logout":
            refusal = _explain_logout(SessionRejectReason.INVALID_LOGON_OPTION, reply)
        self._attempt = Attempt(self.identity, logon, refusal)
        proxy.next_logons.offer(self.session, self._attempt)

    async def _open_session(self, wanted_name: str) -> bool:
        try:
            await self._proxy.first_use.open_sessions({self.identity: wanted_name})
        except (ApiError, CommandError) as error:
            self._warn("session not created", error)
            return False
        self.session, logon = self._proxy.first_use.names[self.identity], self.client.logon
        sender, target = logon.find(Tag.SENDER_COMP_ID), logon.find(Tag.TARGET_COMP_ID)
        name, venue = self.session.encode(), VENUE_COMP_ID.encode()
        self._to_venue, self._to_client = {}, {}
        if sender != name:
            self._to_venue[Tag.SENDER_COMP_ID, sender], self._to_client[Tag.TARGET_COMP_ID, name] = name, sender
        if target != venue:
            self._to_venue[Tag.TARGET_COMP_ID, target], self._to_client[Tag.SENDER_COMP_ID, venue] = venue, target
        for (tag, value), stand_in in find_logon_stand_ins(logon).items():
            self._to_venue[tag, value], self._to_client[tag, stand_in] = stand_in, value
        return True

    async def _connect(self, *, is_logon_repeated: bool) -> None:
        venue, own_address = await self._open_socket()
        reading = self._tasks.create_task(self._read_venue(venue))
        self._gateway = GatewayConnection(venue, own_address, reading, is_logon_repeated)

    async def _open_socket(self) -> tuple[socket.socket, str]:
        """Return a socket that is connected to the gateway, and the name by which the gateway knows it."""
        venue = self._venue_resources.enter_context(socket.socket())
        venue.setblocking(False)  # noqa: FBT003
        venue.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        port = self._proxy.gateway.ports[self._purpose].acceptor.port
        await self._loop.sock_connect(venue, (LOOPBACK, port))
        return venue, "{}:{}".format(*venue.getsockname())

    async def _relay(self, first: list[bytes], inbound: AsyncIterator[list[bytes]]) -> None:
        try:
            async with asyncio.TaskGroup() as tasks:
                self._tasks = tasks
                await self._connect(is_logon_repeated=False)
                forwarding = tasks.create_task(self._forward(first, inbound))
                await self._deliver()
                forwarding.cancel()
                self._gateway.reading.cancel()
        finally:
            if self._proxy.relays.get(self.session) is self:
                del self._proxy.relays[self.session]
            self._is_disconnected = True
            self._has_report.set()
        rejected = reversed(self._proxy.gateway.ports[self._purpose].rejected_logons.recent)
        rejections = (from_wire_text(logon.reason) for logon in rejected if logon.peer == self._gateway.own_address)
        self._proxy.add_event(self.session, f"disconnected: {next(rejections, 'the connection has closed')}")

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
                await asyncio.sleep(0)  # yield, or a socket that always has data would block the event loop
        if buffer:
            yield [bytes(buffer)]

    # --- from the client

    async def _forward(self, first: list[bytes], inbound: AsyncIterator[list[bytes]]) -> None:
        pieces: list[bytes] | None = first
        while pieces is not None:
            async with self._forwarding:
                with suppress(OSError):  # the venue has closed the connection, which its reader will notice
                    await self._forward_input(pieces)
            await self._proxy.driver.wait_for_room(self.session)
            self._input = InputState.AWAITED
            pieces = await anext(inbound, None)
            self._input = InputState.FORWARDING
        self._input = InputState.ENDED
        async with self._forwarding:
            self._gateway.end_input()

    async def _forward_input(self, pieces: list[bytes]) -> None:
        """Forward messages in one write where possible.

        The write is split where the proxy must first see an answer: after a Logon, and before a reused subscription ID.
        """
        batch: list[tuple[bytes, Frame | None]] = []
        deadline = self._loop.time() + _ANSWER_WAIT_S
        for data in pieces:
            frame = parse_frame(data)
            is_known = frame is not None and self.session != UNIDENTIFIED
            if frame is not None and is_known and self.client.reuses_id(frame):
                await self._forward_batch(batch)
                await self._wait_for_answers(deadline)
            if self._is_disconnected:
                return
            self._note_received(data, frame)
            batch.append((data, frame))
            if frame is not None and is_known and (self.phase is Phase.LOGGING_ON or is_reset_logon(frame)):
                self._gateway.is_logon_answered.clear()
                await self._forward_batch(batch)
                await self._gateway.wait_for_logon_answer(None if self.phase is Phase.LOGGING_ON else deadline)
        await self._forward_batch(batch)

    async def _forward_batch(self, batch: list[tuple[bytes, Frame | None]]) -> None:
        """Adapt and send the messages of a batch, and empty it."""
        if not batch:
            return
        pieces = [data for data, _ in batch]
        if self.session != UNIDENTIFIED:
            adapted = iter(await self._adapt_all([frame for _, frame in batch if frame is not None]))
            pieces = [data if frame is None else next(adapted) for data, frame in batch]
        batch.clear()
        await self._loop.sock_sendall(self._gateway.socket, b"".join(pieces))

    async def _wait_for_answers(self, deadline: MonotonicSeconds) -> None:
        """Wait until the first answer to each request so far has come from the venue or from a rule."""
        session, quiet_polls = self._proxy.find_session(self.session), 0
        with suppress(TimeoutError):
            async with asyncio.timeout_at(deadline):
                await self._proxy.driver.wait_until_idle(self.session)
                while quiet_polls < 2 and session and (owned := session.owned) and not owned.is_input_delayed:
                    is_answered = owned.fix.next_in > self.client.last_seq_num and not owned.is_awaiting_journal
                    quiet_polls = quiet_polls + 1 if is_answered and not _has_input(self._gateway.socket) else 0
                    await asyncio.sleep(_POLL_S)
        self.client.on_confirmed()

    def _note_received(self, data: bytes, frame: Frame | None) -> None:
        if self._logged_ahead:
            self._logged_ahead -= 1
        else:
            self._proxy.log.add(self.session, ChunkKind.IN, data, is_garbled=frame is None)
        if frame is None and self.session != UNIDENTIFIED:  # before a Logon, the disconnect event gives the reason
            self._proxy.add_event(self.session, f"garbled message ignored: {explain_garbled(data)}")
        if (remedy := find_remedy(data, frame)) and remedy not in self._remedies:
            self._remedies.add(remedy)
            self._warn("wrong option", remedy)
        if frame is not None and self.session != UNIDENTIFIED:
            self.client.on_received(frame)
            if self._attempt is not None and self._is_accepted:
                self._proxy.next_logons.on_received(self._attempt, frame)

    @property
    def _is_accepted(self) -> bool:
        """Whether the gateway has accepted the Logon of this connection."""
        return self._proxy.relays.get(self.session) is self

    def _find_sender(self, frame: Frame) -> Address:
        context = self._proxy.find_session(self.session)
        participant = self.session if context is None else context.entry.participant
        return Address(participant, self.session, encode_reply_routing(dict(frame.fields)))

    async def _adapt_all(self, frames: list[Frame]) -> list[bytes]:
        listed = zip(frames, await self._open_instruments(frames), strict=True)
        return [self._adapt_inbound(self._proxy.ids.to_venue(frame), symbols).encode() for frame, symbols in listed]

    def _adapt_inbound(self, frame: Frame, symbols: Symbols) -> Frame:
        is_order_entry = self._purpose == "order_entry"
        is_served = frame.msg_type in (SERVED_TYPES if is_order_entry else _SERVED_ON_OTHER_PORTS)
        may_have_rule = is_served and self._is_accepted and is_well_formed(frame)
        if may_have_rule and self._proxy.driver.intercept(self._find_sender(frame), frame):
            self.client.on_intercepted(frame)
            frame = keep_header(frame, HEARTBEAT)  # the venue must still count its MsgSeqNum
        is_for_rules = is_order_entry and not is_served
        if frame.msg_type in FILTERING_TYPES:
            return self._adapt_filters(adapt_inbound(frame, self._to_venue, is_for_rules), symbols)
        renamed = {(Tag.SYMBOL, named.symbol): symbol for named, symbol in symbols.items() if symbol != named.symbol}
        return adapt_inbound(frame, self._to_venue | renamed, is_for_rules)

    def _adapt_filters(self, frame: Frame, symbols: Symbols) -> Frame:
        adapted, omitted = omit_unserved(name_by_symbols(frame, symbols))
        if frame.msg_type in WATCHING_TYPES:
            self._watched |= {symbol: named.qualifiers for named, symbol in symbols.items()}
        if omitted:
            request = frame.find(Tag.MD_REQ_ID), b", ".join(map(b"=".join, omitted))
            self._proxy.add_event(self.session, decode_text(b"request %b is served without %b" % request))
        return adapted

    async def _open_instruments(self, frames: list[Frame]) -> list[Symbols]:
        """Create the instruments of several messages at once, because each change of the reference data takes time."""
        first_use, named = self._proxy.first_use, [*map(list_named, frames)]
        try:
            symbols = iter(await first_use.open_instruments(chain.from_iterable(named)))
            return [{description: next(symbols).encode() for description, _ in each} for each in named]
        except (ApiError, CommandError) as error:
            if len(frames) == 1:
                self._warn("instrument not created", error)
                return [{description: first_use.instruments.name_unlisted(description) for description, _ in named[0]}]
        return [(await self._open_instruments([frame]))[0] for frame in frames]

    def _warn(self, event: str, error: ApiError | CommandError | str) -> None:
        log.warning(event, session=self.session, reason=str(error))
        self._proxy.add_event(self.session, f"{event}: {error}")

    # --- to the client

    async def _read_venue(self, venue: socket.socket) -> None:
        """Queue the venue's messages until its connection ends."""
        async for pieces in self._read_frames(venue):
            batch: list[bytes] = []
            for frame in filter(None, map(parse_frame, pieces)):
                self._note_report(frame)
                if self._is_disconnected or (adapted := self._adapt_for_client(frame)) is None:
                    continue
                frames, delay_s, faults = self._proxy.find_faults(self.session).apply(adapted)
                if not faults and not delay_s:
                    batch += frames
                    continue
                self.outbox.put(batch)
                batch = []
                for fault in faults:
                    self._proxy.add_event(self.session, f"fault {fault}: MsgSeqNum {read_number(frame)}")
                if not any(map(parse_frame, frames)):
                    self.outbox.omitted.add(read_number(frame))
                for each in frames:
                    self.outbox.put([each], delay_s, is_garbled=parse_frame(each) is None)
                if "disconnect" in faults:
                    self.disconnect()
            self.outbox.put(batch)
            await self.outbox.wait_for_room()
        self._gateway.is_logon_answered.set()
        if not self._gateway.is_suspended:
            self.outbox.close()

    def _adapt_for_client(self, frame: Frame) -> Frame | None:
        """Adapt a message from the gateway for the client. Return None if the client must not get it."""
        if self.session == UNIDENTIFIED:
            return frame
        if frame.msg_type in (LOGON, LOGOUT):
            self._gateway.is_logon_answered.set()
            is_first, is_repeated = not self._is_accepted, self._gateway.is_logon_repeated
            if frame.msg_type == LOGON:
                self._on_logon(frame)
                if is_repeated:
                    return None
            if is_first and self._attempt is not None:
                frame = self._complete_reply(self._attempt, frame)
        adapted = self.client.address_reply(self._proxy.ids.to_client(self._adapt_outbound(frame)))
        self.client.on_sent(adapted)
        return adapted

    def _on_logon(self, reply: Frame) -> None:
        self._proxy.relays[self.session] = self
        self.phase = Phase.LOGGED_ON
        self._gateway.is_logon_repeated = False
        if is_reset_logon(reply):
            self.outbox.omitted.clear()
        if (session := self._proxy.find_session(self.session)) and session.owned is not None:
            session.owned.find_delivered = self._find_delivered

    def _complete_reply(self, attempt: Attempt, reply: Frame) -> Frame:
        """Return the reply to the client's Logon with the tags of its rule, and start the rule's later steps."""
        proxy, answer, sender = self._proxy, self._answer, self._find_sender(attempt.logon)
        proxy.next_logons.on_reply(attempt, reply)
        if reply.msg_type != LOGON:
            return reply
        if attempt.adopted is not None and attempt.adopted.rise:
            remedy = "if the client expects a higher one, let it log on again, or use `ordinal sandbox numbers`"
            proxy.add_event(self.session, f"the reply's MsgSeqNum {read_number(reply)} is a guess; {remedy}")
        try:
            patch = proxy.driver.list_tags(sender, attempt.logon, answer.reply) if answer.reply.tags else []
        except StepError as error:
            proxy.add_event(self.session, f"the rule ends at its step accept: {error}")
            return reply
        if answer.later:
            proxy.driver.run_steps(sender, attempt.logon, answer.later)
        return Frame(reply.begin_string, apply_patch(list(reply.fields), patch))

    def _find_delivered(self) -> int:
        """Return the MsgSeqNum up to which the client was given every message, or 0 if it may have refused them."""
        is_in_doubt = self._attempt is not None and self._proxy.next_logons.is_in_doubt(self._attempt.client)
        return 0 if is_in_doubt else self.outbox.delivered_until

    def _adapt_outbound(self, frame: Frame) -> Frame:
        source = frame.find(Tag.ON_BEHALF_OF_COMP_ID) if self._purpose == "drop_copy" else b""
        frame = self._proxy.driver.orders.adapt_report(source.decode() or self.session, frame)
        frame = suggest_reset(frame, self._proxy.reset_command)
        instruments = self._proxy.first_use.instruments
        if frame.msg_type in (SNAPSHOT_FULL_REFRESH, INCREMENTAL_REFRESH, SECURITY_STATUS):
            frame = add_qualifiers(frame, lambda symbol: self._watched.get(symbol, ()))
        elif frame.msg_type in (SECURITY_LIST, TRADE_CAPTURE_REPORT):
            frame = add_qualifiers(frame, instruments.list_distinctions)
        frame = complete_message(frame, self._proxy.find_dialect(self.session), is_copy=bool(source))
        if source and frame.msg_type == EXECUTION_REPORT:
            version = self._proxy.first_use.versions.get(source)
            frame = frame if version == frame.begin_string else omit_foreign_tags(frame)
        return rename(rename(frame, self._to_client), instruments.originals)

    def _note_report(self, frame: Frame) -> None:
        if frame.msg_type not in ADMIN_MSG_TYPES:
            exec_id, recent = frame.find(Tag.EXEC_ID), self._proxy.recent_reports[self.session]
            recent[(Tag.EXEC_ID, exec_id) if exec_id else (Tag.CL_ORD_ID, frame.find(Tag.CL_ORD_ID))] = None
            if len(recent) > _RECENT_REPORTS:
                recent.popitem(last=False)
            self._has_report.set()

    async def _deliver(self) -> None:
        with suppress(OSError):
            while delivery := await self.outbox.get():
                for frame in delivery.frames:
                    self._proxy.log.add(self.session, ChunkKind.OUT, frame, delivery.is_garbled)
                await self._loop.sock_sendall(self._socket, b"".join(delivery.frames))

    async def wait_for_report(self, field: Field) -> None:
        """Wait until the report with a field has come from the venue, or the connection has ended."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_REPORT_WAIT_S):
                while field not in self._proxy.recent_reports[self.session] and not self._is_disconnected:
                    self._has_report.clear()
                    await self._has_report.wait()

    def disconnect(self) -> None:
        """Close the connection without a Logout, after the messages that have come from the venue so far."""
        self._is_disconnected = True
        # Close the gateway's side first. Otherwise the gateway could reject the client's next Logon, because the
        # session would still be logged on.
        self._gateway.end_input()

    def on_renumbered(self, numbers: Numbers) -> None:
        """Note that the session's numbers have been set, so that a reset keeps the new ones."""
        if numbers.next_in:
            self.client.last_seq_num = numbers.next_in - 1
        if numbers.next_out:
            self.outbox.next_out = numbers.next_out

    # --- a reset that keeps the session

    async def stop_input(self) -> None:
        """Forward what the client has sent so far, and leave the rest in its socket until `resume`."""
        self.outbox.drain_venue()
        with suppress(TimeoutError):
            async with asyncio.timeout(_INPUT_WAIT_S):
                quiet_polls = 0
                # Require two quiet polls in a row. Input that was just read is no longer in the socket, but may not yet
                # show in `_input`.
                while quiet_polls < 2 and self._input is not InputState.ENDED and not self.task.done():
                    is_quiet = self._input is InputState.AWAITED and not _has_input(self._socket)
                    quiet_polls = quiet_polls + 1 if is_quiet else 0
                    await asyncio.sleep(_POLL_S)
        await self._forwarding.acquire()

    async def stop_output(self) -> bool:
        """End the connection to the gateway, and save the session's sequence numbers. Delayed messages are dropped.

        Return whether the client's connection can be kept for the next venue.
        """
        session = self._proxy.find_session(self.session)
        if session is None or self._is_disconnected or self._gateway.reading.done() or self._input is InputState.ENDED:
            return False
        self._gateway.is_suspended = True
        self._gateway.end_input()
        resend = session.owned and session.owned.fix.next_resend()
        await asyncio.wait([self._gateway.reading], timeout=_OUTPUT_WAIT_S)
        self._gateway.reading.cancel()
        await asyncio.wait([self._gateway.reading])
        self._venue_resources.close()
        self.outbox.drop_delayed()
        self._next_in = max(session.numbers[0] or 1, self.client.last_seq_num + 1)
        unfinished = resend.begin if resend and resend.begin < self.outbox.next_out else None
        self._resend_from = self.outbox.first_lost_resend or unfinished
        return not (self.client.has_logout or self._is_disconnected)

    async def resume(self, proxy: Proxy) -> None:
        """Log on to the gateway of a new venue with the session's numbers, and repeat the client's subscriptions."""
        self._proxy, self.client.is_unused = proxy, True
        if not self.task.done():
            try:
                async with asyncio.timeout(LOGON_TIMEOUT_S):
                    if not (await self._open_session(self.session) and await self._log_on_again()):
                        self.outbox.close()
            except OSError:  # which includes the timeout
                self.outbox.close()
        self.move_to(proxy)

    async def hold_logon(self) -> None:
        """Hold back the Logon of a client that has sent nothing yet, until `move_to` gives it the new venue."""
        await self._forwarding.acquire()

    def move_to(self, proxy: Proxy) -> None:
        """Forward the client's input to a new venue."""
        self._proxy = proxy
        if not self.task.done():
            proxy.connections.add(self)
        self._forwarding.release()

    async def _log_on_again(self) -> bool:
        frames, scripted = self.client.list_repeats(timestamp_text(time.time_ns()), self._resend_from)
        repeats = await self._adapt_all(frames)
        if self.task.done() or self._is_disconnected:
            return False
        # The gateway's Logon reply is not forwarded. Give it the last MsgSeqNum that the client already has, so that
        # the next message continues the client's sequence.
        self._proxy.next_logons.chosen[self.session] = Numbers(1, self.outbox.next_out - 1)
        self._attempt = Attempt(self.identity, self.client.logon, refusal=None)
        self._proxy.next_logons.offer(self.session, self._attempt)
        await self._connect(is_logon_repeated=True)
        await self._loop.sock_sendall(self._gateway.socket, b"".join(repeats))
        await self._gateway.wait_for_logon_answer(None)
        await self._forward_batch([(b"", frame) for frame in scripted])
        session = self._proxy.find_session(self.session)
        while session is not None and not self._gateway.reading.done():
            owned = session.owned
            has_logged_on = not self._gateway.is_logon_repeated
            if owned is not None and has_logged_on and owned.fix.next_in > len(frames) + len(scripted):
                owned.renumber(self._next_in, None)
                owned.flush()
                self._proxy.add_event(self.session, "the reset has kept the session")
                return True
            await asyncio.sleep(_POLL_S)
        return False

    async def give_way(self) -> None:
        """Disconnect, so that a new client can have the session. This connection is left over from an earlier test."""
        self._proxy.add_event(self.session, "a new Logon replaces the connection, which is unused since the reset")
        self.outbox.drain_venue()
        self.disconnect()
        await asyncio.wait([self._gateway.reading], timeout=_OUTPUT_WAIT_S)


def _explain_logout(code: RejectCode, step: Step) -> Reason:
    return Reason(code, step.text or "SCRIPTED: a step of the sandbox")


def _has_input(client: socket.socket) -> bool:
    """Return whether a socket has unread data, or has been closed by its peer."""
    try:
        client.recv(1, socket.MSG_PEEK)
    except OSError:
        return False
    return True
