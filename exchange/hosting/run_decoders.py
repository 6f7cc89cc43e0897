"""The service that runs the decoder replicas and clocks of a process."""

import asyncio
import gc
from collections.abc import Iterable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, TypeGuard, cast

from exchange.decoding.checkpoints.checkpointer import encode_in_process
from exchange.decoding.checkpoints.forked_encoding import encode_in_child
from exchange.decoding.decisions import DecisionsReader, decisions_about
from exchange.decoding.decoder import ReadLevel, SnapshotMode
from exchange.decoding.driver import DecoderDriver
from exchange.decoding.runner import CheckpointLimits
from exchange.hosting.book_socket import serve_books
from exchange.hosting.clock_driver import ClockDriver
from exchange.hosting.decoders import decoder_specs
from exchange.hosting.process_config import CLOCK, DECODER_SERVICE, ProcessConfig, Role, SupervisionLimits
from exchange.hosting.service import EXIT_RESTART, Service, sequencer_status
from exchange.hosting.status_client import locate_book_socket
from exchange.matching.limits import MatcherLimits
from exchange.records.partitions import ALL_PARTICIPANTS, COMMAND
from exchange.records.platform.decoder_commands import PairDecision, PositionQuarantined
from exchange.records.trading import clock, trade_tape
from exchange.runtime.remedies import format_command
from exchange.runtime.tasks import log_failure, spawn, start_awaited
from exchange.streams.api import SEQUENCED, StreamClient
from exchange.streams.limits import StreamLimits
from exchange.telemetry.log import logger
from exchange.telemetry.status import (
    DecoderHostStatus,
    DecoderStatus,
    HaltedInstrument,
    KillSwitchStatus,
    TradingStatus,
)
from exchange.telemetry.status_socket import mark_progress

if TYPE_CHECKING:
    from exchange.matching.matcher import Matcher

log = logger()

Driver = DecoderDriver | ClockDriver
INTERRUPTION_S = 60
"""The seconds for which an interrupted replica waits for its record to be quarantined, before it retries the record.

The wait is limited because the quarantine may never come: the operator's command may have been refused or killed.
"""


async def run_decoders(config: ProcessConfig, service: Service) -> int:
    """Run the replicas and clocks until shutdown, or until an operator decision requires a new process."""
    while True:
        decision = await _run_until_decision(config, service)
        if service.stop_requested.done():
            return 0
        if decision is not None and not isinstance(decision, PositionQuarantined):
            return EXIT_RESTART  # the active version has changed, and only a new process can load other code
        gc.collect()  # free the old replicas, which have reference cycles; automatic collection may be off


async def _run_until_decision(config: ProcessConfig, service: Service) -> PairDecision | None:
    """Run the replicas until a shutdown, or until they must restart.

    Return the operator decision that requires the restart, or None if there is no such decision.
    """
    clients = service.connect()
    drivers = [_build_driver(config, role, clients) for role in config.select_roles(DECODER_SERVICE)]
    decoders = _Decoders(clients, config)
    distinct = list(dict.fromkeys(clients.values()))
    for client in distinct:
        client.start()
    starting = start_awaited(decoders.start(drivers))

    def status() -> DecoderHostStatus:
        return DecoderHostStatus(
            ready=starting.done() and all(client.connected for client in distinct),
            reason="" if starting.done() else "it is loading the checkpoints",
            sequencers=sequencer_status(config, clients),
            decoders=[_build_status(driver) for driver in drivers],
            halted=[instrument for driver in drivers for instrument in _list_halted(driver)],
            kill_switches=[switch for driver in drivers for switch in _list_kill_switches(driver)],
        )

    service.report(status)
    service.process.replicas = tuple(driver for driver in drivers if isinstance(driver, DecoderDriver))
    book_servers = []
    try:
        for matcher in filter(_is_matcher, drivers):
            path = locate_book_socket(Path(config.run_dir), config.name, matcher.partition)
            book_servers.append(await serve_books(path, matcher, clients[matcher.partition]))
        await service.wait([decoders.restart_due, *(client.failed for client in distinct)], starting)
        await decoders.finish(config.limits.select(SupervisionLimits).stop_grace_ms / 2000)
    finally:
        service.process.replicas = ()
        decoders.close()
        starting.cancel()
        for server in book_servers:
            server.close()
        for driver in drivers:
            driver.close()
        for client in distinct:
            await client.close()
    return decoders.decision


class _Decoders:
    """The decoders of a process. Each starts once its version is active.

    `restart_due` completes when they must all restart. The cause is either an operator `decision`, or an interrupted
    record that was not quarantined within INTERRUPTION_S.
    """

    def __init__(self, clients: dict[str, StreamClient], config: ProcessConfig) -> None:
        self._drivers: list[DecoderDriver] = []
        self._waiting: list[DecoderDriver] = []
        self._decisions = DecisionsReader(clients[COMMAND], config.settle_level, self._on_decision)
        self.decision: PairDecision | None = None
        self._starts: set[asyncio.Task[None]] = set()
        self.restart_due: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._retry: asyncio.TimerHandle | None = None

    async def start(self, drivers: Iterable[Driver]) -> None:
        """Start the decoders among `drivers`, applying the operator decisions recorded so far."""
        decoders = [driver for driver in drivers if isinstance(driver, DecoderDriver)]
        if not decoders:
            return  # the process runs only clocks, so it has no permission to read the operator's decisions
        await self._decisions.read()
        self._drivers = decoders
        for driver in decoders:
            driver.on_interrupted = self._retry_later
        await asyncio.gather(*map(self._start, decoders))

    async def _start(self, driver: DecoderDriver) -> None:
        kind, partition, version = driver.decoder.kind, driver.partition, driver.decoder.version
        decisions = decisions_about(kind, partition, self._decisions.history)
        if decisions.version == version:
            await driver.start(decisions)
            return
        # The installed version is not the active one, so keep this replica stopped until its version is activated. Two
        # versions must never write to the same stream.
        self._waiting.append(driver)
        active = "none is" if decisions.version is None else f"{decisions.version} is"
        # Do not warn if no version has ever been active. In a new venue, it is normal for a container to start before
        # the first activation.
        if decisions.version_ranges:
            log.warning(
                "version is not active", decoder=kind, partition=partition, installed=version, active=decisions.version
            )
        activate = format_command("admin", f"activate {kind} {partition} --version {version} --why TEXT")
        driver.stop_applying(f"installed version {version} is not active, {active}: {activate}")

    def _on_decision(self, decision: PairDecision) -> None:
        """Start the decoders that were waiting for this decision. If it affects a running decoder, restart them all."""
        for driver in filter(lambda driver: driver.is_affected_by(decision), self._drivers):
            log.info(
                "operator decision", decision=type(decision).__name__, partition=decision.partition, why=decision.why
            )
            if driver in self._waiting:
                self._waiting.remove(driver)
                start = spawn(self._start(driver), driver.fail)
                self._starts.add(start)
                start.add_done_callback(self._starts.discard)
            elif self.decision is None:
                self.decision = decision
                self._restart()
            elif isinstance(self.decision, PositionQuarantined):
                # A restart is already due for a quarantine. That restart keeps the process, but the later decision may
                # require a new process. So keep the later decision.
                self.decision = decision

    def _retry_later(self) -> None:
        self.close()
        self._retry = asyncio.get_running_loop().call_later(INTERRUPTION_S, self._restart)

    def _restart(self) -> None:
        if not self.restart_due.done():
            self.restart_due.set_result(None)

    def close(self) -> None:
        """Cancel the timer that would restart the replicas after an interrupted record."""
        if self._retry is not None:
            self._retry.cancel()

    async def finish(self, timeout_s: float) -> None:
        """Checkpoint each decoder, waiting at most `timeout_s`."""
        if self._drivers:
            await asyncio.wait([spawn(driver.finish(), log_failure) for driver in self._drivers], timeout=timeout_s)


def _is_matcher(driver: Driver) -> TypeGuard[DecoderDriver]:
    return isinstance(driver, DecoderDriver) and driver.decoder.kind == "matcher"


def _build_status(driver: Driver) -> DecoderStatus:
    """Return a role's status. That of a matcher also has its trading activity and the phases of its instruments."""
    status = driver.status()
    if _is_matcher(driver) and (tape_end := driver.live_end(trade_tape.STREAM)) is not None:
        matcher = cast("Matcher", driver.decoder)
        unsettled = (it for it in matcher.instruments.values() if it.terms.settlement_price is None)
        status.trading = TradingStatus(
            tape_end=tape_end,
            resting_orders=matcher.count_resting_orders(),
            phases={instrument.symbol: instrument.phase.name for instrument in unsettled},
            orders=dict(matcher.activity.orders),
            trades=dict(matcher.activity.trades),
            volume=matcher.activity.sum_volumes(),
            suspended=matcher.suspended_participants,
            blocked_by_band=matcher.blocked_by_band,
        )
    return status


def _list_halted(driver: Driver) -> list[HaltedInstrument]:
    """Return a matcher's halted instruments. Other roles have none."""
    if not _is_matcher(driver):
        return []
    symbols = cast("Matcher", driver.decoder).halted_symbols
    return [HaltedInstrument(symbol=symbol, partition=driver.partition) for symbol in symbols]


def _list_kill_switches(driver: Driver) -> list[KillSwitchStatus]:
    """Return a matcher's active kill switches. Other roles have none."""
    if not _is_matcher(driver):
        return []
    switches = cast("Matcher", driver.decoder).kill_switches
    return [KillSwitchStatus(it.scope.name.lower(), it.name, driver.partition, it.who, it.why) for it in switches]


def _build_driver(config: ProcessConfig, role: Role, clients: dict[str, StreamClient]) -> Driver:
    partition, tag = role.partition, role.tag
    assert partition is not None
    assert tag is not None
    if role.kind == CLOCK:
        return ClockDriver(partition, tag, clients[partition], config.limits.select(MatcherLimits).tick_interval_ms)
    spec = decoder_specs(config.projections)[role.kind]
    stream_limits = config.limits.select(StreamLimits)
    return DecoderDriver(
        partial(spec.factory, partition),
        partition,
        tag,
        level=SEQUENCED if spec.read_level is ReadLevel.SEQUENCED else config.settle_level,
        clients=clients,
        limits=config.limits.select(CheckpointLimits),
        encode=encode_in_child if spec.snapshot_mode is SnapshotMode.FORKED else encode_in_process,
        interval_ms=spec.limit_interval(stream_limits.delivery_interval_ms),
        # While applying records, update the status socket's modification time, to show the supervisor that the process
        # is not hung. One batch of busts or of function calls can block status replies for longer than hang_timeout_s.
        on_progress=partial(mark_progress, config.status_path),
        has_ticks=_has_ticks,
        history_s=stream_limits.history_s,
    )


def _has_ticks(stream: str) -> bool:
    """Return whether a stream grows even in an idle market. Streams of clock ticks and of feed heartbeats do."""
    return stream == clock.STREAM or stream.partition("/")[2] == ALL_PARTICIPANTS
