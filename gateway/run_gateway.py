"""The gateway service: FIX ports and their sessions."""

import asyncio
from collections import Counter
from collections.abc import Callable, Collection, Coroutine
from contextlib import AbstractAsyncContextManager, nullcontext, suppress
from datetime import UTC, datetime
from functools import partial
from operator import attrgetter
from pathlib import Path
from typing import Any

from exchange.fairness.turns import get_turns
from exchange.hosting.cpu_wake_ups import keep_awake_while_busy
from exchange.hosting.engine import select_engine
from exchange.hosting.process_config import GatewayEntry, ProcessConfig
from exchange.hosting.safe_mode_request import has_request
from exchange.hosting.service import Service, sequencer_status
from exchange.market_data.feed import MarketDataFeed, MarketDataLimits
from exchange.matching.limits import MatcherLimits
from exchange.records.partitions import CLEARING, SESSION
from exchange.records.platform.epochs import RecordsLost
from exchange.records.platform.venue_time import MAX_CLOCK_STEP_NS
from exchange.records.trading import scripts
from exchange.records.trading.entities import Session
from exchange.records.trading.reference_data import (
    InstrumentDelisted,
    InstrumentSet,
    ParticipantSet,
    RefdataRecord,
    SessionDisabled,
    SessionRemoved,
    SessionSet,
)
from exchange.reference.drop_copy_scope import ScopeHistory
from exchange.runtime.tasks import log_failure, spawn, start_awaited
from exchange.runtime.times import MILLISECOND_NS, SECOND_NS, Instant, UtcNs
from exchange.streams.api import LogError, StreamClient, StreamClientError, retry_until_connected
from exchange.streams.certificate import Certificate
from exchange.streams.limits import StreamLimits
from exchange.telemetry.log import logger
from exchange.telemetry.status import ClientEvent, GatewayCounters, GatewayStatus, SessionStatus, UnreadReports
from gateway.clock import instant
from gateway.drop_copy.application import DropCopyApplication
from gateway.drop_copy.unread import UnreadMeter
from gateway.ledger_monitor import LedgerMonitor
from gateway.limits import GatewayLimits
from gateway.market_data.application import MarketDataApplication
from gateway.message_log.writer import MessageLog, MessageLogLimits
from gateway.messages.value_texts import TradeDates
from gateway.operator_reader import OperatorReader, wait_for_reference_data
from gateway.order_entry.admission import ELECTION_TIMEOUT_S, STALL_CHECK_MS, CutOffDetector
from gateway.order_entry.application import OrderEntryApplication
from gateway.order_entry.converter import RequestConverter
from gateway.sessions.acquirer import SessionAcquirer
from gateway.sessions.context import SessionContext
from gateway.sessions.credentials import Passwords
from gateway.sessions.delivery.backlog_reader import CommitLevels
from gateway.sessions.delivery.dispatcher import ReportDispatcher
from gateway.sessions.delivery.stall_detector import StallDetector
from gateway.sessions.journal import LOSS, Resets
from gateway.sessions.journal_reader import read_numbers
from gateway.sessions.ports.logon import LogonPolicy
from gateway.sessions.ports.port import FixPort
from gateway.sessions.ports.registry import Application, SessionRegistry
from gateway.transport.hop import serve_hop
from gateway.transport.intake import Intake
from gateway.transport.ledger_backpressure import LEDGER_CHECK_MS, LedgerBackpressure
from gateway.withdrawal import withdraw_while_congested

_FIRST_HEARTBEAT_POLL_S = 0.01
LISTED_SESSIONS = 500
"""How many of each port's newest sessions are always listed in the status. See `_select_listed_sessions`."""
log = logger()


class Gateway:
    """A gateway: its FIX ports, their applications, and the readers of the log that they need.

    It reads the user partitions only if it has an order-entry or drop-copy port, and market data only if it has a
    market data port. In a large cluster, it starts to read some user partitions only when a Logon needs them (decision
    270).

    A sandbox passes `adapt`, a function that returns the application to use for the order-entry port.
    """

    def __init__(
        self,
        config: ProcessConfig,
        entry: GatewayEntry,
        clients: dict[str, StreamClient] | None = None,
        adapt: Adapt | None = None,
    ) -> None:
        self._config = config
        self._entry = entry
        self._limits = config.limits.select(GatewayLimits)
        self._clients = clients or select_engine(config).connect()
        self._journalled: Collection[str] | None = None
        """The sessions that had a journal when the gateway started; None until `read_stored_numbers` has found out."""
        self._distinct_clients = list(dict.fromkeys(self._clients.values()))
        self._failed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.failures = [self._failed, *(client.failed for client in self._distinct_clients)]
        self._is_loaded = False
        """Whether the existing reference data has been read. Until then, `_on_reference_data` ignores each record."""
        self._opening: dict[str, asyncio.Task[None]] = {}
        """The running tasks that add a session or wait for a user partition.

        The key is the session's CompID, or `/` followed by the partition's name.
        """
        self._opening_step = "it is reading the reference data"
        self.certificate = Certificate(entry.tls)
        self._dates = TradeDates()
        self._references = {name: self._create_reader(name) for name in entry.symbol_partitions}
        self._stream_names: list[str] = []
        self._stalled_partitions: list[str] = []
        self._user_partitions: set[str] = set()
        """All user partitions that have participants. This gateway reads only those in `_dispatchers`."""
        self._dispatchers: dict[str, ReportDispatcher] = {}
        clients, limits = self._clients, self._limits
        self._stall_timeout_ms = config.limits.select(MatcherLimits).stall_timeout_ms
        backpressure = LedgerBackpressure(config.limits.select(StreamLimits).delivery_interval_ms)
        self.intake = Intake(get_turns(), self._stall_timeout_ms, limits.in_flight_orders, backpressure)
        has_trades_to_book = CLEARING in clients and "order_entry" in entry.ports
        self._ledger = LedgerMonitor(clients[CLEARING], self.intake, self._fail) if has_trades_to_book else None
        converter, levels = RequestConverter(self._references, has_ledger=CLEARING in clients), CommitLevels(clients)
        self.order_entry = OrderEntryApplication(
            gateway=config.name,
            clients=clients,
            symbol_partitions=entry.symbol_partitions,
            dispatchers=self._dispatchers,
            converter=converter,
            levels=levels,
            limits=limits,
        )
        amendments = {name: reader.amendments for name, reader in self._references.items()}
        self._drop_copy = DropCopyApplication(
            clients, self._dispatchers, converter, levels, self._scopes_of, self._open_dispatcher_for, amendments
        )
        self._feed = feed = MarketDataFeed(clients, config.limits.select(MarketDataLimits))
        self.market_data = MarketDataApplication(feed, self._references, limits)
        self.failures.append(self.market_data.failed)
        applications: dict[str, Application] = {
            "order_entry": self.order_entry if adapt is None else adapt(self),
            "drop_copy": self._drop_copy,
            "market_data": self.market_data,
        }
        self._acquirer = SessionAcquirer(entry.comp_id, clients, entry.symbol_partitions, self._stream_names, limits)
        self._message_log = MessageLog(Path(config.data_dir), config.name, config.limits.select(MessageLogLimits))
        self.ports = {name: self._create_port(name, each) for name, each in applications.items() if name in entry.ports}
        """The ports, by the purpose of their sessions: order entry, drop copy or market data."""
        self.unread = self._create_unread_meter()

    def _create_unread_meter(self) -> UnreadMeter:
        return UnreadMeter(
            list_sessions=self._list_measured_drop_copies,
            client=self._clients[SESSION],
            create_reader=self._drop_copy.create_reader,
            scopes_of=self._scopes_of,
            schedule_of=lambda session: self._references[session.home_partition].state.calendar.schedule,
            read_venue_time=self._read_venue_time,
        )

    def _list_measured_drop_copies(self) -> list[SessionContext]:
        sessions = self.ports["drop_copy"].registry.sessions.values() if "drop_copy" in self.ports else ()
        return [it for it in sessions if it.user_partition in self._dispatchers]

    def _create_port(self, purpose: str, application: Application) -> FixPort:
        intake = None if purpose == "market_data" else self.intake
        registry = SessionRegistry(
            application=application,
            acquirer=self._acquirer,
            resets_of=self._resets_of,
            list_losses=self._list_losses,
            prepare=self._wait_for_user_partitions,
            is_prepared=lambda session: self._list_user_partitions(session) <= self._dispatchers.keys(),
            messages_per_s=self._limits.messages_per_s,
            intake=intake,
        )
        passwords = Passwords(self._clients[SESSION])
        message_log = self._message_log if self._entry.message_log else None
        demo_password = self._entry.demo_password.encode() if self._entry.demo_password else None
        find_other_port = partial(self._find_other_port, purpose)
        has_play_money = self._config.accepts_clock
        policy = LogonPolicy(self._entry.comp_id, demo_password, has_play_money, self._is_in_safe_mode, find_other_port)
        return FixPort(policy, registry, passwords, self._limits, message_log)

    def _find_other_port(self, own_purpose: str, name: str) -> str | None:
        """Return a hint for a session that has logged on to the wrong port: which ports of the venue serve it.

        Return None if the session is unknown, or if its purpose is `own_purpose`.
        """
        records = filter(None, (reader.state.sessions.get(name) for reader in self._references.values()))
        purpose = next((record.session.purpose for record in records), own_purpose)
        if purpose == own_purpose:
            return None
        numbers = " or ".join(map(str, self._entry.venue_ports.get(purpose, ())))
        return f"use the {purpose} port, {numbers or 'which no gateway has'}"

    def _is_in_safe_mode(self) -> bool:
        is_recorded = any(reader.state.safe_mode is not None for reader in self._references.values())
        return is_recorded or has_request(self._config.data_dir)

    def open_hop(self) -> AbstractAsyncContextManager[None]:
        """Return a context manager that serves the hop, through which monitors send the member API's orders.

        It does nothing if this gateway has no order-entry port.
        """
        if (port := self.ports.get("order_entry")) is None:
            return nullcontext()
        port.hop.public = [each.acceptor for each in self.ports.values()]
        return serve_hop(self._config, port.hop, self._find_problem)

    def _find_problem(self) -> str:
        """Return why orders that arrive now would wait or be rejected. The string is empty if there is no problem."""
        if reason := next((client.reason for client in self._distinct_clients if not client.connected), None):
            return f"is not connected to the log: {reason}"
        return f"sees a stall of {', '.join(self._stalled_partitions)}" if self._stalled_partitions else ""

    @property
    def _listening(self) -> bool:
        return all(port.acceptor.listening for port in self.ports.values())

    def _scopes_of(self, session: Session) -> ScopeHistory:
        scopes = self._references[session.home_partition].drop_copy_scopes
        return ScopeHistory(scopes.get((session.comp_id, session.participant), ()))

    def _level_of(self, entry: Session) -> int | None:
        committed = entry.committed
        return committed if committed is not None and committed > self._config.settle_level else None

    # --- user partitions

    def _add_user_partition(self, name: str) -> None:
        self._user_partitions.add(name)
        if name not in self._entry.read_on_demand:
            self._follow_user_partition(name)
        self._weigh_fills()

    def _follow_user_partition(self, name: str) -> ReportDispatcher:
        """Return the dispatcher of a user partition. If there is none yet, create and start one."""
        if name in self._dispatchers:
            return self._dispatchers[name]
        dispatcher = self._dispatchers[name] = ReportDispatcher(
            partition=name,
            client=self._clients[name],
            stream_names=self._stream_names,
            stalls=StallDetector(self._references),
            intake=self.intake,
            limits=self._limits,
            dates=self._dates,
        )
        self._weigh_fills()

        async def announce() -> None:
            await dispatcher.ready.wait()
            self._drop_copy.scopes_changed()

        self._start_opening(f"/{name}", announce())
        return dispatcher

    def _weigh_fills(self) -> None:
        """Tell the ledger backpressure how to estimate the venue's fills from those that this gateway receives.

        A gateway that reads 2 of 8 user partitions counts each fill 4 times.
        """
        partitions_read = max(1, len(self._dispatchers))
        self.intake.backpressure.fill_weight = max(1, round(len(self._user_partitions) / partitions_read))

    def _find_user_partition(self, participant: str) -> str | None:
        """Return a participant's user partition, or None if the participant is unknown."""
        records = filter(None, (reader.state.participants.get(participant) for reader in self._references.values()))
        return next((record.participant.user_partition for record in records), None)

    def _open_dispatcher_for(self, participant: str) -> ReportDispatcher | None:
        """Return the dispatcher of a participant's user partition, for a drop copy. Start it if necessary.

        Return None if the participant is unknown, or if the dispatcher is not ready yet.
        """
        if (name := self._find_user_partition(participant)) is None:
            return None
        dispatcher = self._follow_user_partition(name)
        return dispatcher if dispatcher.ready.is_set() else None

    def _list_user_partitions(self, session: SessionContext) -> set[str]:
        """Return the user partitions whose reports a session gets."""
        purpose = session.entry.purpose
        if purpose == "market_data":
            return set()
        owners = self._scopes_of(session.entry).owners() if purpose == "drop_copy" else ()
        return {session.user_partition, *filter(None, map(self._find_user_partition, owners))}

    async def _wait_for_user_partitions(self, session: SessionContext) -> None:
        """Start to read the user partitions that a session needs, and wait until their dispatchers are ready.

        For an order-entry session, also wait until the gateway knows which symbol partitions are stalled. Return at
        once if this gateway reads no partition on demand.
        """
        if not self._entry.read_on_demand:
            return
        dispatchers = [self._follow_user_partition(name) for name in sorted(self._list_user_partitions(session))]
        for dispatcher in dispatchers:
            await dispatcher.ready.wait()
        if session.entry.purpose == "order_entry":
            await self._wait_for_heartbeats(self._dispatchers[session.user_partition])

    async def _wait_for_heartbeats(self, dispatcher: ReportDispatcher) -> None:
        """Wait until a dispatcher knows which symbol partitions are stalled.

        The gateway must know this before it takes orders, because it rejects those for a stalled partition.
        """
        if not dispatcher.stalls.is_initialized(instant().monotonic):
            await dispatcher.read_stored_heartbeats(list(self._references))
        while not dispatcher.stalls.is_initialized(instant().monotonic):  # noqa: ASYNC110
            await asyncio.sleep(_FIRST_HEARTBEAT_POLL_S)

    # --- reference data

    def _on_reference_data(self, record: RefdataRecord) -> None:
        if not self._is_loaded:
            return
        match record:
            case InstrumentSet() | InstrumentDelisted():
                self.order_entry.converter.forget_listings()
            case ParticipantSet() if self._entry.serves_reports:
                self._add_user_partition(record.participant.user_partition)
                if self._ledger is not None:
                    self._ledger.on_participant(record.participant)
            case SessionSet():
                self._session_changed(record.session.comp_id)
            case SessionRemoved() | SessionDisabled():
                self._session_changed(record.session)

    def _session_changed(self, name: str) -> None:
        """Add, update or remove a session to match the reference data."""
        self._drop_copy.scopes_changed()
        record = self._find_session(name)
        registry = next((port.registry for port in self.ports.values() if name in port.registry.sessions), None)
        if registry and record and registry.sessions[name].entry.identity == record.session.identity:
            self._update_session(registry.sessions[name], record)
            registry.follow_settings(registry.sessions[name])
            return
        if name in self._opening:
            self._opening.pop(name).cancel()
        if registry is not None:
            registry.remove_session(name)
        if record is not None:
            self._start_opening(name, self._open_session(record))

    def _find_session(self, name: str) -> SessionSet | None:
        """Return a session's record, or None if it does not exist or no port here serves it."""
        records = (reader.state.sessions.get(name) for reader in self._references.values())
        return next((record for record in records if record and record.session.purpose in self.ports), None)

    def _update_session(self, session: SessionContext, record: SessionSet) -> None:
        session.set_disabled(session.name in self._references[record.session.home_partition].state.disabled)
        session.update(record.session, self._level_of(record.session), record.password_hash)

    async def _open_session(self, record: SessionSet) -> None:
        """Add a session, so that it can log on.

        First wait until every symbol partition knows the session's participant. Then wait until the participant's user
        partition is being read. The second wait is skipped if this gateway serves no reports, or reads that partition
        only on demand.
        """
        entry = record.session
        await wait_for_reference_data(self._references, entry.participant)
        participant = self._references[entry.home_partition].state.participants[entry.participant].participant
        if self._entry.serves_reports and participant.user_partition not in self._entry.read_on_demand:
            await self._dispatchers[participant.user_partition].ready.wait()
        session = SessionContext(entry, record.password_hash, participant.user_partition, self.intake)
        self._update_session(session, record)
        self.ports[entry.purpose].registry.sessions[entry.comp_id] = session
        if self._listening:
            log.info("session added", session=entry.comp_id)

    def _start_opening(self, name: str, work: Coroutine[Any, Any, None]) -> None:
        opening = self._opening[name] = spawn(work, self._fail)
        opening.add_done_callback(partial(self._on_opened, name))

    def _on_opened(self, name: str, opening: asyncio.Task[None]) -> None:
        if self._opening.get(name) is opening:
            del self._opening[name]

    def _fail(self, error: Exception) -> None:
        if not self._failed.done():
            self._failed.set_exception(error)

    def _resets_of(self, session: Session) -> Resets:
        resets = self._references[session.home_partition].resets_of(session.comp_id, self._read_schedule_time())
        losses = self._list_losses()
        return {**resets, LOSS: max(loss.next_id for _, loss in losses)} if losses else resets

    def _read_schedule_time(self) -> Instant:
        """Return the current time to compare with the schedule of sequence resets.

        This is normally the system time. But if the system clock has jumped far ahead of venue time, venue time is
        returned, so that a wrong clock triggers no reset.
        """
        now = instant()
        latest = self._read_venue_time()
        return Instant(now.monotonic, latest) if latest < now.wall - MAX_CLOCK_STEP_NS else now

    def _read_venue_time(self) -> UtcNs:
        """Return the latest venue time that this gateway has seen, or the system time if it has seen none yet."""
        ticks = [tick for dispatcher in self._dispatchers.values() for tick in dispatcher.last_ticks.values()]
        return max([0, *ticks, *(market.time for market in self._feed.markets.values())]) or instant().wall

    def _list_losses(self) -> list[tuple[str, RecordsLost]]:
        return [(partition, loss) for partition, reader in self._references.items() for loss in reader.losses]

    def announce_resets(self) -> None:
        """Send advance notices of scheduled resets."""
        now = instant()
        for port in self.ports.values():
            port.registry.announce_resets(lambda session: self._references[session.home_partition].next_reset(now), now)

    def reset_sessions(self) -> None:
        """Log out the clients whose sequence reset is due."""
        for port in self.ports.values():
            port.registry.reset_sessions()

    async def run_reset_schedule(self) -> None:
        """Apply and announce resets until cancelled. Polls every second, because schedules and clocks can change."""
        while True:
            self.reset_sessions()
            self.announce_resets()
            await asyncio.sleep(1 - instant().wall % SECOND_NS / SECOND_NS)

    async def monitor_stalls(self) -> None:
        """Watch for stalled partitions, a lagging ledger and stale market data, until cancelled."""
        election_ms = ELECTION_TIMEOUT_S * 1000 if select_engine(self._config).is_clustered else 0
        cut_off = CutOffDetector(max(2 * self._stall_timeout_ms, election_ms))
        backpressure = self.intake.backpressure
        while True:
            may_pause = backpressure.has_many_unbooked_fills or backpressure.is_behind
            interval_ms = LEDGER_CHECK_MS if may_pause else STALL_CHECK_MS
            await asyncio.sleep(interval_ms / 1000)
            if not self._listening:
                continue
            now = instant()
            detectors = [dispatcher.stalls for dispatcher in self._dispatchers.values() if dispatcher.ready.is_set()]
            for detector in detectors:
                detector.reopen_recovered(now.wall, now.monotonic)
            stalled = sorted({name for each in detectors for name in each.stalled_partitions(now.monotonic)})
            if stalled and stalled != self._stalled_partitions:
                log.error("gate closed", stalled_partitions=stalled, limit="stall_timeout_ms")
            elif self._stalled_partitions and not stalled:
                log.info("gate open")
            self._stalled_partitions = stalled
            self.intake.check(stalled, now.monotonic)
            if self._ledger is not None:
                self._ledger.check(now.monotonic)
            self.order_entry.check_stalls(cut_off, interval_ms, now)
            self.market_data.check_staleness(now)

    async def monitor_link(self) -> None:
        """Turn clients away while this node's link is congested, but only on ports that another node also serves."""
        acceptors = [port.acceptor for purpose, port in self.ports.items() if purpose in self._entry.served_elsewhere]
        await withdraw_while_congested(self._config, acceptors, self._find_problem)

    def _create_reader(self, partition: str) -> OperatorReader:
        client = self._clients[partition]
        has_script = any(row.partition == partition and scripts.STREAM in row.writes for row in self._config.access)
        return OperatorReader(
            partition, client, self._on_reference_data, self.reset_sessions, self._dates, has_script=has_script
        )

    def start(self) -> None:
        """Connect to the sequencers. The clients reconnect automatically."""
        for client in self._distinct_clients:
            client.start()

    async def open(self) -> None:
        """Open the ports once reference data and user partitions are ready."""
        entry = self._entry
        await wait_for_reference_data(self._references)
        self._is_loaded = True
        for reader in self._references.values():
            for participant in reader.state.participants.values():
                self._on_reference_data(participant)
            for name in reader.state.sessions:
                self._session_changed(name)
        while self._opening:
            self._opening_step = f"it is opening {', '.join(name.lstrip('/') for name in list(self._opening)[:3])}"
            await asyncio.wait(self._opening.values())
        self._opening_step = "it waits for the first heartbeat of each symbol partition"
        await asyncio.gather(*map(self._wait_for_heartbeats, self._dispatchers.values()))
        if "market_data" in self.ports:
            self._opening_step = "it is loading the market data"
            await self.market_data.follow(self._config.market_data_partitions)
        self._opening_step = ""
        tls = self.certificate.create_context()
        for purpose, number in entry.ports.items():
            port = self.ports[purpose]
            await port.acceptor.listen(entry.host, number, tls)
            port.hop.is_open = True
            log.info(
                "port open",
                purpose=purpose,
                host=entry.host,
                port=port.acceptor.port,
                tls=entry.tls is not None,
                sessions=len(port.registry.sessions),
            )

    async def read_stored_numbers(self) -> None:
        """Read sequence numbers from the journals, so that the status can show them.

        They are kept only for the sessions that have not yet logged on to this gateway.
        """
        client = self._clients[SESSION]
        ends = (await retry_until_connected(partial(client.state, SESSION))).durable_stream_ends
        self._journalled = {name for name, end in ends.items() if end}
        for session in [session for port in self.ports.values() for session in port.registry.sessions.values()]:
            if end := ends.get(session.name, 0):
                # Skip a journal that cannot be read. The error is reported when the session logs on.
                with suppress(LogError, StreamClientError):
                    numbers = await read_numbers(client, session.entry, end)
                    if session.last_numbers is None:
                        session.last_numbers, session.last_journal_end = numbers, end

    async def stop(self) -> None:
        """Close the ports, log out all clients and wait for their orders to become durable."""
        await asyncio.gather(*(port.stop() for port in self.ports.values()))

    async def close(self) -> None:
        """Close all connections and cancel pending tasks."""
        for port in self.ports.values():
            port.close()
        self.order_entry.cancel_on_disconnect.close()
        self.market_data.close()
        if self._ledger is not None:
            self._ledger.close()
        for opening in self._opening.values():
            opening.cancel()
        for client in self._distinct_clients:
            await client.close()
        await self._message_log.close()

    def _select_listed_sessions(self) -> list[SessionContext]:
        """Return the sessions to list in the status.

        The newest LISTED_SESSIONS of each port are always listed. An older session is listed if this gateway owns it,
        or if it is disabled. It is also listed if it may have state to show (`_has_state`), unless it is a member
        token's session.

        The list is limited because the status is polled often, and is built on the event loop. Listing 10,000 sessions
        would delay orders each time.
        """
        listed: list[SessionContext] = []
        for port in self.ports.values():
            sessions = list(port.registry.sessions.values())
            listed += [
                session
                for session in sessions[:-LISTED_SESSIONS]
                if session.owned or session.disabled or (not session.is_of_token and self._has_state(session))
            ]
            listed += sessions[-LISTED_SESSIONS:]
        return listed

    def _has_state(self, session: SessionContext) -> bool:
        """Return whether an idle session may have sequence numbers or unread reports for the status to show."""
        if session.last_numbers is not None or session.entry.purpose == "drop_copy":
            return True
        return self._journalled is None or session.name in self._journalled

    def status(self) -> GatewayStatus:
        """Return the response for the status socket."""
        ports = self.ports.values()
        rejections: Counter[str] = Counter()
        for port in ports:
            rejections.update(port.registry.rejections() + port.rejected_logons.counts)
        rejected = sorted((logon for port in ports for logon in port.rejected_logons.recent), key=attrgetter("time"))
        lags = {session: handler.reports.count_backlog() for session, handler in self._drop_copy.handlers.items()}
        listed = self._select_listed_sessions()
        return GatewayStatus(
            ready=self._listening and all(client.connected for client in self._distinct_clients),
            reason=self._opening_step,
            sequencers=sequencer_status(self._config, self._clients),
            sessions=[
                _session_status(
                    self._config.name, session, lags.get(session), self.unread.status(session), self._journalled
                )
                for session in listed
            ],
            unlisted_sessions=sum(len(port.registry.sessions) for port in ports) - len(listed),
            is_adding_sessions=bool(self._opening),
            rejected_logons=rejected,
            garbled_messages=[garbled for port in ports for garbled in port.garbled.recent],
            refdata={name: reader.end for name, reader in self._references.items()},
            operator={name: reader.commands_end for name, reader in self._references.items()},
            user_partitions={name: dispatcher.status() for name, dispatcher in self._dispatchers.items()},
            stalled_partitions=self._stalled_partitions,
            full_ports=[port.acceptor.port for port in ports if port.acceptor.is_full()],
            input_wait_ms=self.order_entry.measure_wait_ns(instant().monotonic) // MILLISECOND_NS,
            unmeasured_drop_copies=self.unread.count_unmeasured(),
            certificate_problems=self.certificate.list_problems(datetime.now(UTC)),
            rejections=dict(rejections),
            counters=GatewayCounters(
                logons_rejected=sum(port.rejected_logons.counts.total() for port in ports),
                connections=sum(len(port.acceptor.connections) + len(port.hop.connections) for port in ports),
                market_data_subscriptions=self.market_data.subscription_count,
                market_data_conflations=self.market_data.conflations,
                message_log_dropped_bytes=self._message_log.dropped_bytes,
            ),
            message_log_queued=self._message_log.queued_bytes,
            message_log_processed=self._message_log.processed_bytes,
            purposes=tuple(self.ports),
            client_events={purpose: _name_events(port.registry.events) for purpose, port in self.ports.items()},
            stale_market_data=list(self.market_data.market.stale),
            order_latency=self.order_entry.order_latency if "order_entry" in self.ports else None,
        )


Adapt = Callable[[Gateway], Application]


async def run_gateway(config: ProcessConfig, service: Service, adapt: Adapt | None = None) -> int:
    """Run the gateway until a stop is requested, then log out all clients."""
    assert config.gateway is not None
    gateway = Gateway(config, config.gateway, service.connect(), adapt)
    service.report(gateway.status)
    gateway.start()
    opening = start_awaited(gateway.open())
    schedule = start_awaited(gateway.run_reset_schedule())
    stalls = start_awaited(gateway.monitor_stalls())
    unread = start_awaited(gateway.unread.run())
    awake_ms = config.limits.select(GatewayLimits).cpus_awake_ms
    awake = spawn(keep_awake_while_busy(lambda: gateway.order_entry.requests, awake_ms), log_failure)
    link = spawn(gateway.monitor_link(), log_failure)
    numbers: asyncio.Task[None] | None = None
    try:
        async with gateway.open_hop():
            failures = [*gateway.failures, schedule, stalls, unread]
            first: list[asyncio.Future[Any]] = [opening, service.stop_requested, *failures]
            await asyncio.wait(first, return_when=asyncio.FIRST_COMPLETED)
            if opening.done():
                opening.result()
                numbers = spawn(gateway.read_stored_numbers(), log_failure)
            with gateway.certificate.following():
                await service.wait(failures)
            await gateway.stop()
    finally:
        if numbers is not None:
            numbers.cancel()
        opening.cancel()
        awake.cancel()
        link.cancel()
        schedule.cancel()
        stalls.cancel()
        unread.cancel()
        await gateway.close()
    return 0


def _name_events(counts: Counter[ClientEvent]) -> dict[str, int]:
    return {event.value: count for event, count in counts.items()}


def _session_status(
    gateway: str,
    session: SessionContext,
    drop_copy_lag: int | None,
    unread: UnreadReports | None,
    journalled: Collection[str] | None,
) -> SessionStatus:
    """Return a session's status."""
    next_in, next_out = session.numbers
    if next_in is None and journalled is not None and session.name not in journalled:
        next_in = next_out = 1
    return SessionStatus(
        name=session.name,
        gateway=gateway,
        participant=session.entry.participant,
        purpose=session.entry.purpose,
        home_partition=session.entry.home_partition,
        connected=session.is_logged_on,
        next_in=next_in,
        next_out=next_out,
        in_flight=session.in_flight,
        disabled=session.disabled,
        drop_copy_lag=drop_copy_lag,
        journal_end=session.journal_end,
        unread=unread,
        events=_name_events(session.events),
        rejected_logons=session.count_rejected_logons(instant().monotonic) if session.logons_rejected_at else 0,
    )
