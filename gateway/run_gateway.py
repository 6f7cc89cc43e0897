"""The gateway process: `python -m gateway.run_gateway CONFIG.json`."""

import asyncio
import ssl
from collections import Counter
from contextlib import suppress
from operator import attrgetter
from typing import Any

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
from exchange.streams.tls import server_context
from exchange.symbol_partition.limits import MatcherLimits
from exchange.telemetry.log import logger
from exchange.telemetry.status import GatewayCounters, GatewayStatus, SessionStatus
from gateway.clock import instant
from gateway.drop_copy.acceptor import RECEIVED_TYPES, DropCopyAcceptor, DropCopySessionAcquirer
from gateway.drop_copy.scope_history import ScopeHistory
from gateway.echo.acceptor import EchoAcceptor, EchoSessionAcquirer
from gateway.echo.replies import ECHOED_TYPES
from gateway.fix.instant import NANOSECONDS_PER_SECOND
from gateway.fix.limits import Limits
from gateway.limits import GatewayLimits
from gateway.messages.gateway_rejects import GatewayRejectReason
from gateway.operator_reader import OperatorReader, wait_for_reference_data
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
_ORDER_ENTRY_TYPES = APPLICATION_TYPES | MASS_REQUEST_TYPES
log = logger()


class Gateway:
    """The components of a gateway, which reads reference data and user partitions and writes order streams."""

    def __init__(self, config: ProcessConfig, entry: GatewayEntry) -> None:
        self._config = config
        self._entry = entry
        self._limits = config.limits.select(Limits)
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
        self._dispatchers = {
            name: self._create_dispatcher(name) for name in sorted(set(entry.user_partitions.values()))
        }
        order_entry = OrderEntry(self._references, self._limits.identifier_bytes)
        cancel_on_disconnect = CancelOnDisconnect(config.name, self._clients, self._limits.disconnect_outcome_timeout_s)
        accepted_types = ECHOED_TYPES if entry.echoes else _ORDER_ENTRY_TYPES
        acquirer_args = entry.comp_id, self._clients, entry.symbol_partitions, self._limits, accepted_types
        acquirer = (
            EchoSessionAcquirer(*acquirer_args, reset_on_logon=entry.reset_on_logon)
            if entry.echoes
            else SessionAcquirer(*acquirer_args)
        )
        pacer = ReplayPacer(self._limits.replay_loop_percent, lambda: instant().monotonic)
        self.acceptor = (EchoAcceptor if entry.echoes else Acceptor)(
            entry.comp_id,
            self.sessions,
            self._dispatchers,
            self._feed_names,
            self._clients,
            acquirer,
            order_entry,
            cancel_on_disconnect,
            self._limits,
            config.limits.select(LogonLimits),
            config.limits.select(GatewayLimits).in_flight_orders,
            self._resets_of,
            pacer,
        )
        self.drop_copy_acceptor = DropCopyAcceptor(
            entry.comp_id,
            self._sessions("drop_copy"),
            self._dispatchers,
            self._feed_names,
            self._clients,
            DropCopySessionAcquirer(
                entry.comp_id, self._clients, entry.symbol_partitions, self._limits, RECEIVED_TYPES
            ),
            order_entry,
            cancel_on_disconnect,
            self._limits,
            config.limits.select(LogonLimits),
            config.limits.select(GatewayLimits).in_flight_orders,
            self._resets_of,
            pacer,
            scopes_of=self._scopes_of,
            dispatcher_of=self._dispatcher_of,
        )
        self._acceptors = {"order_entry": self.acceptor, "drop_copy": self.drop_copy_acceptor}
        """Keyed by session purpose."""

    def _sessions(self, purpose: str) -> dict[str, SessionContext]:
        return {
            session.comp_id: self._create_context(session, self._entry.user_partitions[session.participant])
            for session in self._entry.sessions
            if session.purpose == purpose
        }

    def _scopes_of(self, session: SessionEntry) -> ScopeHistory:
        return ScopeHistory(self._references[session.home_partition].drop_copy_scopes.get(session.comp_id, ()))

    def _dispatcher_of(self, participant: str) -> ReportDispatcher | None:
        """Return the dispatcher for a participant or for one of its projections, such as `ACME/desk`."""
        owner = participant.partition("/")[0]
        partitions = (reader.participants.get(owner, "") for reader in self._references.values())
        dispatchers = (self._dispatchers[name] for name in partitions if name in self._dispatchers)
        return next((dispatcher for dispatcher in dispatchers if dispatcher.ready.is_set()), None)

    def _create_dispatcher(self, user_partition: str) -> ReportDispatcher:
        return ReportDispatcher(
            user_partition, self._clients[user_partition], self._feed_names, StallDetector(self._references)
        )

    def _create_context(self, entry: SessionEntry, user_partition: str) -> SessionContext:
        throttle = Throttle(self._limits) if entry.options.throttle else None
        committed = entry.options.committed
        level = committed if committed is not None and committed > self._config.settle_level else None
        return SessionContext(entry, user_partition, throttle=throttle, level=level)

    # --- run-time changes

    def _session_changed(self, name: str) -> None:
        """Add, replace or remove a session to match reference data. Sessions in the config take precedence."""
        self.drop_copy_acceptor.scopes_changed()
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
        """Return a session's entry and user partition from reference data, or None."""
        for partition, reader in self._references.items():
            added = reader.sessions.get(name)
            if added is not None:
                entry = SessionEntry(
                    name, added.participant, added.purpose, partition, added.password_hash, added.options
                )
                return entry, reader.participants[added.participant]
        return None

    async def _open_session(self, entry: SessionEntry, user_partition: str) -> None:
        """Enable logons for a session once its user partition is subscribed."""
        if user_partition not in self._dispatchers:
            self._dispatchers[user_partition] = self._create_dispatcher(user_partition)
        await self._dispatchers[user_partition].ready.wait()
        self.drop_copy_acceptor.scopes_changed()
        self._acceptors[entry.purpose].sessions[entry.comp_id] = self._create_context(entry, user_partition)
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
        """Send advance notices of scheduled resets."""
        now = instant()
        for acceptor in self._acceptors.values():
            acceptor.announce_resets(lambda session: self._references[session.home_partition].next_reset(now), now)

    def reset_sessions(self) -> None:
        """Log out the clients whose sequence reset is due."""
        for acceptor in self._acceptors.values():
            acceptor.reset_sessions()

    async def run_reset_schedule(self) -> None:
        """Apply and announce resets until cancelled. Polls every second, because schedules and clocks can change."""
        while True:
            self.reset_sessions()
            self.announce_resets()
            await asyncio.sleep(1 - instant().wall % NANOSECONDS_PER_SECOND / NANOSECONDS_PER_SECOND)

    async def monitor_stalls(self) -> None:
        """Log stalled partitions and notify order-entry clients, until cancelled."""
        timeout_ms = self._config.limits.select(MatcherLimits).stall_timeout_ms
        while True:
            await asyncio.sleep(STALL_CHECK_MS / 1000)
            if not self.acceptor.listening:
                continue
            now = instant()
            detectors = [dispatcher.stalls for dispatcher in self._dispatchers.values()]
            stalled = sorted({name for each in detectors for name in each.stalled_partitions(now.monotonic)})
            if stalled and stalled != self._stalled_partitions:
                log.error("gate closed", stalled_partitions=stalled, limit="stall_timeout_ms")
            elif self._stalled_partitions and not stalled:
                log.info("gate open")
            self._stalled_partitions = stalled
            for connection in list(self.acceptor.connections):
                connection.check_stalls(timeout_ms, now)

    async def reload(self, config: ProcessConfig) -> None:
        """Apply a new config: add symbol partitions, then add sessions and update passwords.

        Connected clients are not affected.
        """
        assert config.gateway is not None
        add_partitions(self._clients, config)
        self._entry = entry = config.gateway
        new_readers = {name: self._reader(name) for name in entry.symbol_partitions if name not in self._references}
        await wait_for_reference_data({**self._references, **new_readers}, frozenset(entry.user_partitions))
        for acceptor in self._acceptors.values():
            await acceptor.add_partitions(entry.symbol_partitions)
        self._references |= new_readers  # orders are routed there from now on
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
        """Connect to the sequencers. The clients reconnect automatically."""
        for client in self._distinct:
            client.start()

    async def open(self) -> int:
        """Open the ports once reference data and user partitions are ready. Return the order entry port."""
        entry = self._entry
        await wait_for_reference_data(self._references, frozenset(session.participant for session in entry.sessions))
        for dispatcher in self._dispatchers.values():
            await dispatcher.ready.wait()
        if self._opening:
            await asyncio.wait(self._opening.values())
        # A gateway that starts during a stall must not accept orders.
        # A detector's timeout starts at its first check, so this test must not short-circuit.
        while False in [each.stalls.is_initialized(instant().monotonic) for each in self._dispatchers.values()]:  # noqa: ASYNC110
            await asyncio.sleep(_FIRST_HEARTBEAT_POLL_S)
        port = await self.acceptor.listen(entry.host, entry.port, _tls(entry))
        if entry.echoes:
            log.warning("echo mode: orders are not matched and passwords are not checked")
        log.info("order entry open", host=entry.host, port=port, tls=entry.tls is not None, sessions=len(self.sessions))
        if entry.drop_copy_port is not None:
            drop_copy_port = await self.drop_copy_acceptor.listen(entry.host, entry.drop_copy_port, _tls(entry))
            log.info(
                "drop copy open", host=entry.host, port=drop_copy_port, sessions=len(self.drop_copy_acceptor.sessions)
            )
        return port

    async def stop(self) -> None:
        """Close the ports, log out all clients and wait for their orders to settle."""
        acceptors = self._acceptors.values()
        for acceptor in acceptors:
            acceptor.close_port()
        await asyncio.gather(
            *(each.log_out_all(GatewayRejectReason.VENUE_STOPS.format(), _LOGOUT_S) for each in acceptors)
        )
        with suppress(TimeoutError):
            async with asyncio.timeout(_LOGOUT_S):
                await asyncio.gather(*(acceptor.wait_released() for acceptor in acceptors))

    async def close(self) -> None:
        """Close all connections and cancel pending tasks."""
        for acceptor in self._acceptors.values():
            acceptor.close()
        for opening in self._opening.values():
            opening.cancel()
        for client in self._distinct:
            await client.close()

    def status(self) -> GatewayStatus:
        """Return the response for the status socket."""
        acceptors = list(self._acceptors.values())
        rejections: Counter[str] = Counter()
        for acceptor in acceptors:
            rejections.update(acceptor.rejections())
        rejected = sorted((logon for each in acceptors for logon in each.rejected_logons), key=attrgetter("time"))
        return GatewayStatus(
            ready=self.acceptor.listening and all(client.connected for client in self._distinct),
            sequencers=sequencer_status(self._config, self._clients),
            sessions=[
                _session_status(self._config.name, session)
                for acceptor in acceptors
                for session in acceptor.sessions.values()
            ],
            rejected_logons=rejected,
            refdata={name: reader.end for name, reader in self._references.items()},
            operator={name: reader.commands_end for name, reader in self._references.items()},
            user_partitions={name: dispatcher.status() for name, dispatcher in self._dispatchers.items()},
            stalled_partitions=self._stalled_partitions,
            full_ports=[acceptor.port for acceptor in acceptors if acceptor.is_full()],
            rejections=dict(rejections),
            counters=GatewayCounters(
                logons_rejected=sum(acceptor.logons_rejected for acceptor in acceptors),
                connections=sum(len(acceptor.connections) for acceptor in acceptors),
            ),
        )


async def run_gateway(config: ProcessConfig, stop: Stop) -> int:
    """Run the gateway until a stop is requested, then log out all clients."""
    assert config.gateway is not None
    gateway = Gateway(config, config.gateway)
    status_server = await serve(config, gateway.status, stop, gateway.reload)
    gateway.start()
    loop = asyncio.get_running_loop()
    opening = loop.create_task(gateway.open())
    schedule = loop.create_task(gateway.run_reset_schedule())
    stalls = loop.create_task(gateway.monitor_stalls())
    awake = loop.create_task(
        keep_awake_while_busy(lambda: gateway.acceptor.requests, config.limits.select(GatewayLimits).cpus_awake_ms)
    )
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
    """Create the TLS context for a port, or return None if TLS is disabled."""
    return None if entry.tls is None else server_context(entry.tls)


def _session_status(gateway: str, session: SessionContext) -> SessionStatus:
    """Return a session's status. Its sequence numbers are None if this gateway has never owned it."""
    next_in, next_out = session.numbers
    return SessionStatus(
        name=session.name,
        gateway=gateway,
        participant=session.entry.participant,
        purpose=session.entry.purpose,
        home_partition=session.entry.home_partition,
        first_password=first_password(session.entry),
        connected=session.owned is not None and session.owned.fix.established,
        next_in=next_in,
        next_out=next_out,
        in_flight=session.in_flight,
    )


if __name__ == "__main__":
    run_process(run_gateway)
