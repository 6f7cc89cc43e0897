"""The sequencer service: repairs the log, and serves its partitions."""

import asyncio
import ssl
import time
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from errno import ENOSPC
from pathlib import Path

from msgspec.structs import replace

from exchange.hosting.creation import has_permit, remove_permit, warn_of_missing_id
from exchange.hosting.local_storage import load_sequencer_mark, locate_mark, locate_sequencer
from exchange.hosting.pending_commands import PendingCommands
from exchange.hosting.pending_publisher import PendingPublisher
from exchange.hosting.process_config import ProcessConfig, build_retention
from exchange.hosting.service import Service, exit_code_for
from exchange.record_text import time_text
from exchange.records.partitions import COMMAND, PartitionKind, Ticks, select_by_ticks
from exchange.runtime.operating_system import listen_unix
from exchange.runtime.reasons import reason_of
from exchange.runtime.remedies import format_command
from exchange.runtime.tasks import limit_time, report_long_wait, spawn, start_awaited
from exchange.runtime.times import UtcNs
from exchange.streams.access import AccessTable
from exchange.streams.address import SequencerAddress
from exchange.streams.api import LogError
from exchange.streams.certificate import Certificate
from exchange.streams.limits import StreamLimits
from exchange.streams.local.memory import MemoryServer
from exchange.streams.local.replication.committer_link import DISAGREEING_LOGS, CommitterLink, report_copy
from exchange.streams.local.replication.durable_mark import MarkKeeper, save_empty_mark
from exchange.streams.local.replication.repair import (
    CHECK_COMMITTER,
    ConflictingLogError,
    ExpectedLog,
    LogLostError,
    delete_accepted_loss,
    load_accepted_loss,
    repair,
)
from exchange.streams.local.sequencer import Sequencer
from exchange.streams.local.sequencer_peer import HELLO_S, Peer
from exchange.streams.local.storage.catalog_keeper import CatalogKeeper
from exchange.streams.local.storage.disk import DISK, Disk
from exchange.streams.local.storage.log import Log
from exchange.streams.local.storage.log_reader import log_directory
from exchange.streams.local.storage.retainer import Retainer
from exchange.streams.local.storage.scrubber import Scrubber
from exchange.streams.tls import TlsEntry, check_streams_certificate, streams_context, watch_handshakes
from exchange.streams.venue_id import derive_venue_id
from exchange.telemetry.log import logger

log = logger()


async def run_sequencer(
    config: ProcessConfig, service: Service, disk: Disk = DISK, wall_clock: Callable[[], UtcNs] = time.time_ns
) -> int:
    """Repair the log, begin new epochs and serve until shutdown. Return the exit code."""
    limits = config.limits.select(StreamLimits)
    memory = service.process.memory
    committers = [
        CommitterLink(name, Path(entry.unix_path), limits)
        for name, entry in config.committers.items()
        if entry.sequencer == config.name
    ]
    for committer in committers:
        committer.start()
    starting = start_awaited(_start(config, memory, committers, disk, wall_clock))
    await asyncio.wait((service.stop_requested, starting), return_when=asyncio.FIRST_COMPLETED)
    if not starting.done():
        starting.cancel()
        return 0
    try:
        sequencer, keeper, mark = starting.result()
    except (LogError, OSError) as error:
        log.error("log cannot be used", reason=reason_of(error))
        if isinstance(error, OSError) and error.errno == ENOSPC:
            await service.wait_for_free_space(disk, log_directory(_find_directory(config)), limits.log_free_bytes)
        return exit_code_for(error)
    publisher = PendingPublisher(sequencer, PendingCommands(Path(config.data_dir)), wall_clock)
    try:
        publisher.start()
    except OSError as error:
        # Refuse to start. The unreadable file may hold a kill switch, which must be sequenced before any order.
        log.error("pending commands cannot be read", reason=reason_of(error))
        sequencer.close()
        return 1
    servers, certificate = await _listen(sequencer, config.sequencers[config.name])
    if memory is not None:
        memory.listen(lambda: Peer(sequencer))
    retainer = Retainer(sequencer.log, build_retention(config), lambda: sequencer.committed, sequencer.now)
    retaining = spawn(retainer.run())
    cataloging = spawn(keeper.run())
    marking = spawn(mark.run())
    scrubber = Scrubber(lambda: sequencer.log.reader, limits.scrub_bytes_per_s)
    scrubbing = spawn(scrubber.run())
    service.report(
        lambda: replace(
            sequencer.status(),
            retention=retainer.status(),
            scrub_failure=scrubber.failure,
            index_failure=keeper.failures.lasting_reason,
            certificate_problems=certificate.list_problems(datetime.now(UTC)),
        )
    )
    with certificate.following():
        await asyncio.wait((service.stop_requested, sequencer.stopped), return_when=asyncio.FIRST_COMPLETED)
    if memory is not None:
        memory.close()
    for server in servers:
        server.close()
    publisher.close()
    retaining.cancel()
    cataloging.cancel()
    scrubbing.cancel()
    marking.cancel()
    sequencer.close()
    mark.update()
    for committer in committers:
        await committer.close()
    if sequencer.stopped.done():
        return sequencer.stopped.result()
    return 0


async def _start(
    config: ProcessConfig,
    memory: MemoryServer | None,
    committers: list[CommitterLink],
    disk: Disk,
    wall_clock: Callable[[], UtcNs],
) -> tuple[Sequencer, CatalogKeeper, MarkKeeper]:
    """Start a sequencer and wait for its epochs to begin. Raises LogError if it refuses its log."""
    data_dir, limits = _find_directory(config), config.limits.select(StreamLimits)
    loss = load_accepted_loss(data_dir, disk)
    repaired = await _repair(config, committers, loss is not None, disk)
    moved = [
        f"partition.{home.name}.home: changed to {home.sequencer}; allowed: {config.name}, which holds its log"
        for home in config.partitions
        if home.sequencer != config.name and home.name in repaired.reader.partitions
    ]
    # Refuse a config that drops a symbol partition. The partition's orders would be abandoned, and its instruments
    # could be listed a second time in another partition.
    dropped = [
        f"partition.{name}: missing, but the log has this partition; add [partition.{name}] to the config"
        for name in PartitionKind.SYMBOL.select(repaired.reader.partitions)
        if all(home.name != name for home in config.partitions)
    ]
    if moved or dropped:
        repaired.close()
        raise LogError("; ".join(moved + dropped))
    keeper = CatalogKeeper(repaired, build_retention(config).permanent)
    await keeper.update()
    partitions, secret = _local_partitions(config), config.sequencers[config.name].secret
    sequencer = Sequencer(
        repaired,
        partitions,
        AccessTable(config.access),
        limits,
        secret,
        wall_clock=wall_clock,
        committers=committers,
        settle_level=config.settle_level,
        loss=loss,
        ticking=select_by_ticks(partitions, Ticks.CLOCK),
        memory=memory,
    )
    sequencer.accepts_clock = config.accepts_clock
    await _wait_until_begun(sequencer, committers, limits.committer_wait_s)
    starts = repaired.reader.table.starts
    mark = MarkKeeper(disk, locate_mark(Path(config.data_dir), data_dir), starts[-1], lambda: sequencer.durable)
    remove_permit(data_dir, disk)
    if loss is not None:
        delete_accepted_loss(data_dir, disk)
    if COMMAND in partitions:
        warn_of_missing_id(config, derive_venue_id(starts[0].time))
    return sequencer, keeper, mark


async def _wait_until_begun(sequencer: Sequencer, committers: list[CommitterLink], wait_s: int) -> None:
    """Wait until the new epochs have begun. The committers may have to copy the log first.

    Raises LogError if the sequencer stops, or if the committers make no progress for `wait_s` seconds.
    """

    def list_late() -> list[CommitterLink]:
        return [committer for committer in committers if committer.end < sequencer.log.end]

    def report(_waited_s: int) -> None:
        for committer in list_late():
            report_copy("copying log to committer", committer.name, committer.end, sequencer.log.end)

    with suppress(TimeoutError), report_long_wait(report):
        async with limit_time(wait_s, lambda: [committer.end for committer in committers]):
            await asyncio.wait((sequencer.begun, sequencer.stopped), return_when=asyncio.FIRST_COMPLETED)
    if not sequencer.begun.done():
        problems = "; ".join(
            f"{it.name} has {it.end} of {sequencer.log.end} bytes, and has synced no more for {wait_s} s "
            f"({it.reason or 'connected'})"
            for it in list_late()
        )
        remedy = f"{CHECK_COMMITTER}, or lower durability.settle_level to start without it"
        raise LogError(sequencer.failed or f"{problems}; {remedy}", retryable=True)


async def _repair(config: ProcessConfig, committers: list[CommitterLink], accepted: bool, disk: Disk) -> Log:
    """Open the log, and repair it from the committers if necessary. Raises LogError, with a remedy, if that fails."""
    data_dir, limits = _find_directory(config), config.limits.select(StreamLimits)
    directory = log_directory(data_dir)
    expected = ExpectedLog(
        config.venue_id,
        load_sequencer_mark(Path(config.data_dir), data_dir, disk),
        may_be_new=not config.needs_permit or has_permit(data_dir, config.venue_id, disk),
        is_main=COMMAND in _local_partitions(config),
    )
    try:
        repaired = await repair(data_dir, limits, committers, config.settle_level, accepted, disk, expected=expected)
    except ConflictingLogError as error:
        other = log_directory(Path(config.committers[error.committer].directory))
        problem = f"{directory} and {other} disagree: the log of {error.committer} {error}"
        (log_state,) = (each.log_state for each in committers if each.name == error.committer)
        if log_state is not None and log_state.starts:
            problem += f", and was last started at {time_text(log_state.starts[-1].time)}"
        raise LogError(f"{problem}; find out which is right before you move either ({DISAGREEING_LOGS})") from error
    except LogLostError as error:
        remedy = f"restore the log, or accept the loss: {format_command('admin', 'accept-loss --why TEXT')}"
        if not expected.is_main and expected.mark is None:
            remedy = f"if this sequencer has never run, use `{format_command('create')}`; otherwise {remedy}"
        raise LogError(f"{directory}: {error}; {remedy}", error.retryable) from error
    # Record at once that the log exists. Otherwise, after an early crash, the next start would find a log without a
    # `DurableMark`, and take it for an incomplete copy.
    if expected.mark is None and repaired.end:
        save_empty_mark(disk, locate_mark(Path(config.data_dir), data_dir))
    return repaired


def _find_directory(config: ProcessConfig) -> Path:
    command_home = next(home.sequencer for home in config.partitions if home.name == COMMAND)
    return locate_sequencer(Path(config.data_dir), config.name, command_home)


def _local_partitions(config: ProcessConfig) -> tuple[str, ...]:
    return tuple(home.name for home in config.partitions if home.sequencer == config.name)


async def _listen(sequencer: Sequencer, address: SequencerAddress) -> tuple[list[asyncio.Server], Certificate]:
    def build_context(entry: TlsEntry) -> ssl.SSLContext:
        context = streams_context(entry, server_side=True)
        watch_handshakes(context, lambda why: sequencer.peer_rejected(f"TLS handshake failed: {why}", None))
        return context

    loop = asyncio.get_running_loop()
    servers = []
    certificate = Certificate(None if address.tcp_host is None else address.tls, check_streams_certificate)
    if address.unix_path is not None:
        servers.append(await listen_unix(lambda: Peer(sequencer), Path(address.unix_path)))
    if address.tcp_host is not None:
        tls = certificate.create_context(build_context)
        handshake_s = None if tls is None else HELLO_S
        servers.append(
            await loop.create_server(
                lambda: Peer(sequencer), address.tcp_host, address.tcp_port, ssl=tls, ssl_handshake_timeout=handshake_s
            )
        )
    return servers, certificate
