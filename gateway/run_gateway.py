"""The gateway process: `python -m gateway.run_gateway CONFIG.json`."""

import asyncio
import ssl
from collections import Counter
from contextlib import suppress
from operator import itemgetter
from typing import Any, TypeVar

from exchange.hosting.cpu_wake_ups import keep_awake_while_busy
from exchange.hosting.process import (
    Stop,
    add_partitions,
    freeze_memory,
    run_process,
    sequencer_status,
    serve,
    stream_clients,
)
from exchange.hosting.process_config import GatewayEntry, ProcessConfig, SessionEntry
from exchange.records.trading.reference_data import STALL_TIMEOUT_MS
from exchange.streams.tls import server_context
from exchange.telemetry.log import logger
from exchange.telemetry.status import ProcessStatus
from gateway.clock import instant
from gateway.drop_copy.acceptor import TAKEN_TYPES, DropCopyAcceptor, DropCopySessionAcquirer
from gateway.drop_copy.scope_history import ScopeHistory
from gateway.echo.acceptor import EchoAcceptor, EchoSessionAcquirer
from gateway.echo.replies import ECHOED_TYPES
from gateway.fix.instant import NANOSECONDS_PER_SECOND
from gateway.fix.limits import Limits
from gateway.fix.reject_reasons import SessionRejectReason
from gateway.operator_reader import OperatorReader, reference_data_known
from gateway.order_entry.cancel_on_disconnect import CancelOnDisconnect
from gateway.order_entry.converter import APPLICATION_TYPES, MASS_REQUEST_TYPES, OrderEntry
from gateway.reports.dispatcher import ReportDispatcher
from gateway.reports.replay_pacer import ReplayPacer
from gateway.reports.stall_detector import StallDetector
from gateway.sessions.acquirer import SessionAcquirer
from gateway.sessions.context import SessionContext
from gateway.sessions.credentials import LogonLimits
from gateway.sessions.journal import Resets
from gateway.sessions.passwords import first_password
from gateway.sessions.throttle import Throttle
from gateway.transport.acceptor import Acceptor
from gateway.transport.fix_connection import STALL_CHECK_MS

_LOGOUT_S = 2.0
_FIRST_HEARTBEAT_POLL_S = 0.01
_TAKEN = APPLICATION_TYPES | MASS_REQUEST_TYPES
_Kind = TypeVar("_Kind", Limits, LogonLimits)
log = logger()


class Gateway:
    """What a gateway process is made of: it reads reference data and user partitions, writes order streams."""

    def __init__(self, config: ProcessConfig, entry: GatewayEntry) -> None:
        self._config = config
        self._entry = entry
        self._limits = _limits(config, Limits)
        self._clients = stream_clients(config)
        self._distinct = list(dict.fromkeys(self._clients.values()))
        self._failed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.failures = [self._failed, *(client.failed for client in self._distinct)]
        self._configured = frozenset(session.comp_id for session in entry.sessions)
        self._opening: dict[str, asyncio.Task[None]] = {}
        self._references = {name: self._reader(name) for name in entry.symbol_partitions}
        self.sessions = self._sessions("order_entry")
        self._feed_names: list[str] = []
        self._stalled_partitions: list[str] = []
        self._deliveries = {name: self._delivery(name) for name in sorted(set(entry.user_partitions.values()))}
        order_entry = OrderEntry(self._references, self._limits.identifier_bytes)
        presences = CancelOnDisconnect(config.name, self._clients, self._limits.presence_answer_s)
        taken = ECHOED_TYPES if entry.echoes else _TAKEN
        taking = entry.comp_id, self._clients, entry.symbol_partitions, self._limits, taken
        taker = (
            EchoSessionAcquirer(*taking, reset_on_logon=entry.reset_on_logon)
            if entry.echoes
            else SessionAcquirer(*taking)
        )
        pacer = ReplayPacer(self._limits.replay_loop_percent, lambda: instant().monotonic)
        self.acceptor = (EchoAcceptor if entry.echoes else Acceptor)(
            entry.comp_id,
            self.sessions,
            self._deliveries,
            self._feed_names,
            self._clients,
            taker,
            order_entry,
            presences,
            self._limits,
            _limits(config, LogonLimits),
            config.limits["in_flight_orders"],
            self._resets_of,
            pacer,
        )
        self.copies = DropCopyAcceptor(
            entry.comp_id,
            self._sessions("drop_copy"),
            self._deliveries,
            self._feed_names,
            self._clients,
            DropCopySessionAcquirer(entry.comp_id, self._clients, entry.symbol_partitions, self._limits, TAKEN_TYPES),
            order_entry,
            presences,
            self._limits,
            _limits(config, LogonLimits),
            config.limits["in_flight_orders"],
            self._resets_of,
            pacer,
            scopes_of=self._scopes_of,
            dispatcher_of=self._dispatcher_of,
        )
        self._acceptors = {"order_entry": self.acceptor, "drop_copy": self.copies}
        """By purpose of their sessions."""

    def _sessions(self, purpose: str) -> dict[str, SessionContext]:
        return {
            session.comp_id: self._served(session, self._entry.user_partitions[session.participant])
            for session in self._entry.sessions
            if session.purpose == purpose
        }

    def _scopes_of(self, session: SessionEntry) -> ScopeHistory:
        return ScopeHistory(self._references[session.home_partition].copy_scopes.get(session.comp_id, ()))

    def _dispatcher_of(self, participant: str) -> ReportDispatcher | None:
        """What reads a participant's streams, or those that a projection has of it, `ACME/desk`."""
        owner = participant.partition("/")[0]
        partitions = (reader.participants.get(owner, "") for reader in self._references.values())
        dispatchers = (self._deliveries[name] for name in partitions if name in self._deliveries)
        return next((dispatcher for dispatcher in dispatchers if dispatcher.ready.is_set()), None)

    def _delivery(self, user_partition: str) -> ReportDispatcher:
        return ReportDispatcher(
            user_partition, self._clients[user_partition], self._feed_names, StallDetector(self._references)
        )

    def _served(self, entry: SessionEntry, user_partition: str) -> SessionContext:
        throttle = Throttle(self._limits) if entry.options.throttle else None
        committed = entry.options.committed
        level = committed if committed is not None and committed > self._config.settle_level else None
        return SessionContext(entry, user_partition, throttle=throttle, level=level)

    # --- what the operator does at run time

    def _session_changed(self, name: str) -> None:
        """Serve a session as reference data has it by now, or no more. What the config says of one holds."""
        self.copies.scopes_changed()
        if name in self._configured:
            return
        entry, user_partition = self._added_session(name) or (None, "")
        acceptor = next((acceptor for acceptor in self._acceptors.values() if name in acceptor.sessions), None)
        if acceptor is not None and acceptor.sessions[name].entry == entry:
            return
        if name in self._opening:
            self._opening.pop(name).cancel()
        if acceptor is not None:
            acceptor.remove_session(name)
        if entry is not None:
            opening = asyncio.get_running_loop().create_task(self._open_session(entry, user_partition))
            self._opening[name] = opening
            opening.add_done_callback(lambda opening: self._session_opened(name, opening))

    def _added_session(self, name: str) -> tuple[SessionEntry, str] | None:
        """What reference data says of a session, and the user partition of its participant."""
        for partition, reader in self._references.items():
            added = reader.sessions.get(name)
            if added is not None:
                entry = SessionEntry(
                    name, added.participant, added.purpose, partition, added.password_hash, added.options
                )
                return entry, reader.participants[added.participant]
        return None

    async def _open_session(self, entry: SessionEntry, user_partition: str) -> None:
        """Let a session log on once its reports are read."""
        if user_partition not in self._deliveries:
            self._deliveries[user_partition] = self._delivery(user_partition)
        await self._deliveries[user_partition].ready.wait()
        self.copies.scopes_changed()
        self._acceptors[entry.purpose].sessions[entry.comp_id] = self._served(entry, user_partition)
        log.info("session added", session=entry.comp_id)

    def _session_opened(self, name: str, opening: asyncio.Task[None]) -> None:
        if self._opening.get(name) is opening:
            del self._opening[name]
        error = None if opening.cancelled() else opening.exception()
        if error is not None and not self._failed.done():
            self._failed.set_exception(error)

    def _resets_of(self, session: SessionEntry) -> Resets:
        return self._references[session.home_partition].resets_of(session.comp_id, instant())

    def announce_resets(self) -> None:
        """Tell clients that want to know beforehand."""
        now = instant()
        for acceptor in self._acceptors.values():
            acceptor.announce_resets(lambda session: self._references[session.home_partition].next_reset(now), now)

    def reset_sessions(self) -> None:
        """Log out the clients of those whose numbers are to begin again by now."""
        for acceptor in self._acceptors.values():
            acceptor.reset_sessions()

    async def keep_schedule(self) -> None:
        """Reset sessions when it is time, for ever: schedules have whole minutes, and change, and clocks are set."""
        while True:
            self.reset_sessions()
            self.announce_resets()
            await asyncio.sleep(1 - instant().wall % NANOSECONDS_PER_SECOND / NANOSECONDS_PER_SECOND)

    async def monitor_stalls(self) -> None:
        """Log stalled partitions and notify order-entry clients, until cancelled."""
        while True:
            await asyncio.sleep(STALL_CHECK_MS / 1000)
            if not self.acceptor.listening:
                continue
            now = instant()
            detectors = [dispatcher.stalls for dispatcher in self._deliveries.values()]
            stalled = sorted({name for each in detectors for name in each.stalled_partitions(now.monotonic)})
            if stalled and stalled != self._stalled_partitions:
                log.error("gate closed", stalled_partitions=stalled, limit="stall_timeout_ms")
            elif self._stalled_partitions and not stalled:
                log.info("gate open")
            self._stalled_partitions = stalled
            for connection in list(self.acceptor.connections):
                connection.check_stalls(self._config.limits[STALL_TIMEOUT_MS], now)

    async def grow(self, config: ProcessConfig) -> None:
        """Serve what the config has gained: symbol partitions, then sessions. Passwords are the config's of now.

        Who is logged on notices nothing.
        """
        assert config.gateway is not None
        add_partitions(self._clients, config)
        self._entry = entry = config.gateway
        gained = {name: self._reader(name) for name in entry.symbol_partitions if name not in self._references}
        await reference_data_known({**self._references, **gained}, frozenset(entry.user_partitions))
        for acceptor in self._acceptors.values():
            await acceptor.grow(entry.symbol_partitions)
        self._references |= gained  # orders are routed there from now on
        self._configured = frozenset(session.comp_id for session in entry.sessions)
        for session in entry.sessions:
            sessions = self._acceptors[session.purpose].sessions
            if session.comp_id in sessions:
                sessions[session.comp_id].entry = session
            else:
                await self._open_session(session, entry.user_partitions[session.participant])

    def _reader(self, partition: str) -> OperatorReader:
        return OperatorReader(partition, self._clients[partition], self._session_changed, self.reset_sessions)

    def start(self) -> None:
        """Connect to the sequencers, for as long as the process lives."""
        for client in self._distinct:
            client.start()

    async def open(self) -> int:
        """Listen once the reference data is known and user partitions are read.

        The port that is open then.
        """
        entry = self._entry
        await reference_data_known(self._references, frozenset(session.participant for session in entry.sessions))
        for dispatcher in self._deliveries.values():
            await dispatcher.ready.wait()
        if self._opening:
            await asyncio.wait(self._opening.values())
        # A gateway that starts during a stall must not accept orders.
        # A detector's timeout starts at its first check, so this test must not short-circuit.
        while False in [each.stalls.is_initialized(instant().monotonic) for each in self._deliveries.values()]:  # noqa: ASYNC110
            await asyncio.sleep(_FIRST_HEARTBEAT_POLL_S)
        port = await self.acceptor.listen(entry.host, entry.port, _tls(entry))
        if entry.echoes:
            log.warning("orders are echoed, not entered, and nobody is asked for a password")
        log.info("order entry open", host=entry.host, port=port, tls=entry.tls is not None, sessions=len(self.sessions))
        if entry.drop_copy_port is not None:
            copy_port = await self.copies.listen(entry.host, entry.drop_copy_port, _tls(entry))
            log.info("drop copy open", host=entry.host, port=copy_port, sessions=len(self.copies.sessions))
        return port

    async def stop(self) -> None:
        """Accept nobody, say Logout to all, and hand over what they sent until then."""
        acceptors = self._acceptors.values()
        for acceptor in acceptors:
            acceptor.close_port()
        await asyncio.gather(
            *(each.log_out_all(SessionRejectReason.VENUE_STOPS.text(), _LOGOUT_S) for each in acceptors)
        )
        with suppress(TimeoutError):
            async with asyncio.timeout(_LOGOUT_S):
                await asyncio.gather(*(acceptor.left() for acceptor in acceptors))

    async def close(self) -> None:
        """Let everything go."""
        for acceptor in self._acceptors.values():
            acceptor.close()
        for opening in self._opening.values():
            opening.cancel()
        for client in self._distinct:
            await client.close()

    def status(self) -> ProcessStatus:
        """What the facts socket answers."""
        acceptors = list(self._acceptors.values())
        rejections: Counter[str] = Counter()
        for acceptor in acceptors:
            rejections.update(acceptor.rejections())
        rejected = sorted((logon for each in acceptors for logon in each.rejected_logons), key=itemgetter("time"))
        return {
            "ready": self.acceptor.listening and all(client.connected for client in self._distinct),
            "sequencers": sequencer_status(self._config, self._clients),
            "sessions": [
                _session_status(self._config.name, session)
                for acceptor in acceptors
                for session in acceptor.sessions.values()
            ],
            "rejected_logons": rejected,
            "refdata": {name: reader.end for name, reader in self._references.items()},
            "operator": {name: reader.commands_end for name, reader in self._references.items()},
            "user_partitions": {name: dispatcher.status() for name, dispatcher in self._deliveries.items()},
            "stalled_partitions": self._stalled_partitions,
            "full_ports": [acceptor.port for acceptor in acceptors if acceptor.is_full()],
            "rejections": dict(rejections),
            "counters": {
                "logons_rejected": sum(acceptor.logons_rejected for acceptor in acceptors),
                "connections": sum(len(acceptor.connections) for acceptor in acceptors),
            },
        }


async def run_gateway(config: ProcessConfig, stop: Stop) -> int:
    """Open the port, serve until told to stop; then Logout to all."""
    assert config.gateway is not None
    gateway = Gateway(config, config.gateway)
    status_server = await serve(config, gateway.status, stop, gateway.grow)
    gateway.start()
    loop = asyncio.get_running_loop()
    opening = loop.create_task(gateway.open())
    schedule = loop.create_task(gateway.keep_schedule())
    stalls = loop.create_task(gateway.monitor_stalls())
    awake = loop.create_task(keep_awake_while_busy(lambda: gateway.acceptor.requests, config.limits["cpus_awake_ms"]))
    try:
        failures = [*gateway.failures, schedule, stalls]
        first: list[asyncio.Future[Any]] = [opening, stop.requested, *failures]
        await asyncio.wait(first, return_when=asyncio.FIRST_COMPLETED)
        if opening.done():
            opening.result()
        freeze_memory()
        await stop.wait(failures)
        await gateway.stop()
    finally:
        opening.cancel()
        awake.cancel()
        schedule.cancel()
        stalls.cancel()
        status_server.close()
        await gateway.close()
    return 0


def _tls(entry: GatewayEntry) -> ssl.SSLContext | None:
    """One for each port, which is told of its failures."""
    return None if entry.tls is None else server_context(entry.tls)


def _limits(config: ProcessConfig, kind: type[_Kind]) -> _Kind:
    """Those limits of the venue that are fields of `kind`."""
    names = kind.__dataclass_fields__
    return kind(**{name: value for name, value in config.limits.items() if name in names})


def _session_status(gateway: str, session: SessionContext) -> ProcessStatus:
    """Its numbers are null when it has never been at this gateway."""
    next_in, next_out = session.numbers
    return {
        "name": session.name,
        "gateway": gateway,
        "participant": session.entry.participant,
        "purpose": session.entry.purpose,
        "home_partition": session.entry.home_partition,
        "first_password": first_password(session.entry),
        "connected": session.owned is not None and session.owned.fix.established,
        "next_in": next_in,
        "next_out": next_out,
        "in_flight": session.in_flight,
    }


if __name__ == "__main__":
    run_process(run_gateway)
