"""The sequencer process: `python -m exchange.hosting.run_sequencer CONFIG.json`."""

import asyncio
import time
from collections.abc import Callable
from errno import ENOSPC
from pathlib import Path

from exchange.hosting.process import Stop, code_of_log_error, freeze_memory, run_process, serve, stream_limits
from exchange.hosting.process_config import ProcessConfig
from exchange.records.partitions import COMMAND, is_symbol_partition
from exchange.records.platform.checkpoints import STREAMS
from exchange.records.trading import operator_commands, reference_data
from exchange.streams.access import AccessTable
from exchange.streams.limits import StreamLimits
from exchange.streams.local.protocol.address import SequencerAddress
from exchange.streams.local.replication.accepted_loss import find_decision, forget_decision
from exchange.streams.local.replication.committer_link import CommitterLink
from exchange.streams.local.replication.repair import LogLostError, mark_as_run, repair
from exchange.streams.local.sequencer import Sequencer
from exchange.streams.local.sequencer_peer import HELLO_S, Peer
from exchange.streams.local.storage.disk import DISK, Disk
from exchange.streams.local.storage.log_reader import log_directory
from exchange.streams.local.storage.retainer import Retainer
from exchange.streams.local.storage.retention import Retention
from exchange.streams.local.storage.scrubber import Scrubber
from exchange.streams.log_error import LogError
from exchange.streams.tls import streams_context, watch_handshakes
from exchange.telemetry.log import logger
from exchange.telemetry.reasons import reason_of
from exchange.unix_sockets import listen_unix

log = logger()


async def run_sequencer(
    config: ProcessConfig, stop: Stop, disk: Disk = DISK, wall_clock: Callable[[], int] = time.time_ns
) -> int:
    """Repair the log, begin the epochs, serve until told to stop. The exit code."""
    limits = stream_limits(config)
    committers = [CommitterLink(name, Path(entry.unix_path), limits) for name, entry in config.committers.items()]
    for committer in committers:
        committer.start()
    starting = asyncio.ensure_future(_start(config, limits, committers, disk, wall_clock))
    await asyncio.wait((stop.requested, starting), return_when=asyncio.FIRST_COMPLETED)
    if not starting.done():
        starting.cancel()
        return 0
    try:
        sequencer = starting.result()
    except (LogError, OSError) as error:
        log.error("log cannot be used", reason=reason_of(error))
        if isinstance(error, OSError) and error.errno == ENOSPC:
            await stop.or_room(disk, log_directory(Path(config.data_dir)), limits.log_free_bytes)
        return code_of_log_error(error)
    servers = await _listen(sequencer, config.sequencers[config.name])
    retainer = Retainer(sequencer.log, _retention(config), lambda: sequencer.committed, wall_clock)
    retaining = asyncio.ensure_future(retainer.run())
    scrubbing = asyncio.ensure_future(Scrubber(lambda: sequencer.log.reader, limits.scrub_bytes_per_s).run())

    async def grow(told: ProcessConfig) -> None:
        await sequencer.begin(_homed_here(told), AccessTable(told.access))
        retainer.retention = _retention(told)

    status_server = await serve(config, lambda: sequencer.status() | {"retention": retainer.status()}, stop, grow)
    freeze_memory()
    await asyncio.wait((stop.requested, sequencer.stopped), return_when=asyncio.FIRST_COMPLETED)
    status_server.close()
    for server in servers:
        server.close()
    retaining.cancel()
    scrubbing.cancel()
    sequencer.close()
    for committer in committers:
        await committer.close()
    if sequencer.stopped.done():
        return sequencer.stopped.result()
    stop.requested.result()  # raises what went wrong with a config that has grown
    return 0


async def _start(
    config: ProcessConfig,
    limits: StreamLimits,
    committers: list[CommitterLink],
    disk: Disk,
    wall_clock: Callable[[], int],
) -> Sequencer:
    """A sequencer whose epochs have begun. Raises LogError when its log is gone and nobody has decided what to do."""
    data_dir = Path(config.data_dir)
    loss = find_decision(data_dir, disk)
    try:
        repaired = await repair(data_dir, limits, committers, config.settle_level, loss is not None, disk)
    except LogLostError as error:
        accept = f"ordinal admin CONFIG accept-loss --data {Path(config.run_dir).parent} --why TEXT"
        reason = f"{log_directory(data_dir)}: {error}; bring it back, or go on without: {accept}"
        raise LogError(reason, error.may_pass) from error
    elsewhere = [
        f"partition.{home.name}.home: changed to {home.sequencer}; allowed: {config.name}, whose log has it"
        for home in config.partitions
        if home.sequencer != config.name and home.name in repaired.reader.partitions
    ]
    if elsewhere:
        repaired.close()
        raise LogError("; ".join(elsewhere))
    partitions, secret = _homed_here(config), config.sequencers[config.name].secret
    sequencer = Sequencer(
        repaired, partitions, AccessTable(config.access), limits, secret, wall_clock, committers,
        config.settle_level, loss, tuple(filter(is_symbol_partition, partitions)),
    )  # fmt: skip
    await asyncio.wait(
        (sequencer.begun, sequencer.stopped), timeout=limits.committer_wait_s, return_when=asyncio.FIRST_COMPLETED
    )
    if not sequencer.begun.done():
        late = ", ".join(committer.name for committer in committers if committer.end < sequencer.log.end)
        reason = sequencer.failed or f"{late} did not sync the start within committer_wait_s"
        raise LogError(reason, may_pass=True)
    mark_as_run(data_dir, disk)
    if loss is not None:
        forget_decision(data_dir, disk)
    return sequencer


def _homed_here(config: ProcessConfig) -> tuple[str, ...]:
    return tuple(home.name for home in config.partitions if home.sequencer == config.name)


def _retention(config: ProcessConfig) -> Retention:
    """The copies that run are those that may name checkpoints."""
    named = (stream for access in config.access if access.partition == COMMAND for stream in access.writes)
    return Retention(
        config.history,
        config.limits["history_s"],
        tuple(stream for stream in named if stream.startswith(STREAMS)),
        (operator_commands.STREAM, reference_data.STREAM),
    )


async def _listen(sequencer: Sequencer, address: SequencerAddress) -> list[asyncio.Server]:
    loop = asyncio.get_running_loop()
    servers = []
    if address.unix_path is not None:
        servers.append(await listen_unix(lambda: Peer(sequencer), Path(address.unix_path)))
    if address.tcp_host is not None:
        tls = handshake_s = None
        if address.tls is not None:
            tls, handshake_s = streams_context(address.tls, server_side=True), HELLO_S
            watch_handshakes(tls, lambda why: sequencer.peer_rejected(f"TLS handshake failed: {why}", None))
        servers.append(
            await loop.create_server(
                lambda: Peer(sequencer), address.tcp_host, address.tcp_port, ssl=tls, ssl_handshake_timeout=handshake_s
            )
        )
    return servers


if __name__ == "__main__":
    run_process(run_sequencer)
