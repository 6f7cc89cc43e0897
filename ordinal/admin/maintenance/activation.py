"""Activates a new version of a decoder.

Before a version produces output, a record in the command partition states the input position at which it takes over.
Normally that is the position of the previous version's last checkpoint. But if the replicas were killed, they may have
published output after that checkpoint. The new version must then reproduce this output exactly, and takes over after
it.
"""

import asyncio
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import NamedTuple

from exchange.decoding.checkpoints.checkpointer import SOURCE_DIGEST
from exchange.decoding.decisions import decisions_about, logged_decisions
from exchange.hosting.process_config import SupervisionLimits
from exchange.hosting.status_client import NodeUnreachableError, StatusClient, name_supervisor
from exchange.records.codec import encode
from exchange.records.partitions import COMMAND
from exchange.records.platform.decoder_commands import (
    STREAM,
    DecoderActivated,
    DecoderSuspended,
    decode_decision,
)
from exchange.records.positions import End, Position
from exchange.records.trading.reference_data import CONFIG
from exchange.runtime.remedies import format_command
from exchange.streams.api import SEQUENCED, History, HistoryRemovedError, level_name
from exchange.telemetry.log import logger
from exchange.telemetry.status import PartitionStatus
from ordinal.admin.maintenance.replicas import (
    RunningReplica,
    SilentNodeError,
    fetch_replica_status,
    poll_replica_status,
)
from ordinal.admin.operator_peer import TIMEOUT_S, OperatorPeer, operator_peer, repeat_until_timeout
from ordinal.admin.plans.rules import adopt_latest_rules, check_upgrade_supported
from ordinal.admin.plans.writer import VenueWriter, refuse_outdated
from ordinal.admin.queries.log_queries import LogQueries
from ordinal.admin.queries.replays import FindTakeover
from ordinal.config.deployment import Deployment
from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError, UnreachableError, UsageError
from ordinal.history.venue_log import fetch_partitions, level_end, observer_config, read_log

log = logger()

_CHECKED_POSITIONS = End(1_000_000)
"""How many of a partition's first positions `check_input_retained` checks. Retention removes the oldest first."""


class ReplicaPair(NamedTuple):
    """Identifies the replicas of one decoder kind on one partition."""

    kind: str
    partition: str

    def installed_version(self, venue: Venue) -> str:
        """Return the locally installed version of the decoder."""
        return venue.decoders[self.kind].factory(self.partition).version

    def __str__(self) -> str:
        return f"{self.kind} of {self.partition}"


async def activate_installed(
    venue: Venue, data_dir: Path, only_new: bool = False, lost_nodes: Collection[str] = ()
) -> None:
    """Activate every installed decoder version that is not active yet, and then the latest rules if they can apply.

    With `only_new`, activate only decoders that have never had an active version. The replicas on `lost_nodes` count as
    killed. Raises CheckFailedError if another version is running, or if a version cannot take over.
    """
    async with operator_peer(venue, data_dir) as peer:
        await activate_decoders(peer, only_new, lost_nodes)
        if reason := await adopt_latest_rules(peer, VenueWriter(venue, data_dir), is_start=True):
            log.warning("earlier rules apply", reason=reason)


async def activate_decoders(peer: OperatorPeer, only_new: bool = False, lost_nodes: Collection[str] = ()) -> None:
    """Do what `activate_installed` does, except for the rules."""
    venue, data_dir = peer.venue, peer.data_dir
    await peer.open(COMMAND, STREAM)
    decision_records = [*map(decode_decision, await peer.read(COMMAND, STREAM))]
    if any(not decisions_about(*pair, decision_records).version_ranges for pair in _pairs(venue)):
        await asyncio.to_thread(check_input_retained, venue, data_dir)
    activated, queries = [], LogQueries(Deployment(venue, data_dir))
    for pair in _pairs(venue):
        active = decisions_about(*pair, decision_records).version
        if active != pair.installed_version(venue) and (active is None or not only_new):
            replicas = await _fetch_replicas(venue, peer.statuses, pair, active is not None, lost_nodes)
            # Only a running replica of another version prevents the activation. A replica with the installed
            # version, as in a container that has just started, publishes nothing until that version is active.
            running = [
                role
                for role, replica in replicas.items()
                if replica and not replica.status.stopped and replica.status.version != pair.installed_version(venue)
            ]
            if running and active is not None:  # with no active version, the replicas are about to pause
                arguments = f"{pair.kind} {pair.partition} --version {pair.installed_version(venue)} --why TEXT"
                command = format_command("admin", f"activate {arguments}")
                raise CheckFailedError(f"{running[0]} is not running the installed version; run: {command}")
            activated.append(await _build_activation(queries, pair, CONFIG, "installed"))
    await peer.publish(COMMAND, STREAM, [*map(encode, activated)])
    for activation in activated:
        log.info(
            "version activated",
            decoder=activation.decoder,
            partition=activation.partition,
            position=activation.position,
            version=activation.version,
        )


def list_activations(venue: Venue, history: History) -> list[DecoderActivated]:
    """Return the records that activate the installed decoder versions in a stopped venue that has other versions.

    Raises CheckFailedError if a version cannot take over.
    """
    activations = []
    for pair in _pairs(venue):
        installed = pair.installed_version(venue)
        if logged_decisions(history, *pair).version not in (None, installed):
            position = FindTakeover(*pair, installed).search(venue, history)
            activations.append(DecoderActivated(*pair, position, installed, SOURCE_DIGEST, CONFIG, "installed"))
    return activations


async def _fetch_replicas(
    venue: Venue, client: StatusClient, pair: ReplicaPair, needs_all_nodes: bool, lost_nodes: Collection[str]
) -> dict[str, RunningReplica | None]:
    """Call `fetch_replica_status`. If a node does not respond, add to the error how to activate without that node."""
    try:
        return await fetch_replica_status(venue, client, *pair, needs_all_nodes, lost_nodes)
    except SilentNodeError as error:
        arguments = f"{pair.kind} {pair.partition} --version {pair.installed_version(venue)} --lost-node {error.node}"
        command = format_command("admin", f"activate {arguments} --why TEXT")
        raise UnreachableError(f"{error.lines[0]}, or make sure that its host is off, and run: {command}") from error


def check_input_retained(venue: Venue, data_dir: Path) -> None:
    """Raise CheckFailedError if a decoder that has never run cannot read its input from position 0."""
    history = read_log(observer_config(venue, data_dir))
    for pair in _pairs(venue):
        if pair.partition not in history.partitions or logged_decisions(history, *pair).version_ranges:
            continue
        try:
            list(history.search(pair.partition, Position(0), _CHECKED_POSITIONS, patterns=()))
        except HistoryRemovedError as error:
            raise CheckFailedError(
                f"{pair}: must read {pair.partition} from position 0, but those records are gone ({error}); "
                f"restore the segments, use a new data directory, or undo the change that added it to {venue.file}"
            ) from error


def _pairs(venue: Venue) -> list[ReplicaPair]:
    return [ReplicaPair(*pair) for pair in venue.decoder_pairs]


async def _build_activation(queries: LogQueries, pair: ReplicaPair, who: str, why: str) -> DecoderActivated:
    """Build the activation record for the first input position whose output the installed version may publish.

    Raises CheckFailedError if that version does not reproduce the output published since the last checkpoint.
    """
    venue = queries.deployment.venue
    await _wait_until_durable(venue, queries.deployment.data_dir)
    position = await queries.run(FindTakeover(*pair, pair.installed_version(venue)))
    return DecoderActivated(*pair, position, pair.installed_version(venue), SOURCE_DIGEST, who, why)


async def _wait_until_durable(venue: Venue, data_dir: Path) -> None:
    """Wait until everything sequenced so far is durable, including the final output of replicas that have exited."""
    if venue.jetstream is not None:
        return  # on JetStream, a record is durable as soon as it is sequenced
    sequenced: dict[str, End] = {}
    async for _ in repeat_until_timeout():
        status = await fetch_partitions(venue, data_dir)
        if status is not None:
            sequenced = sequenced or _ends(venue, status, SEQUENCED)
            durable = _ends(venue, status, venue.settle_level)
            if all(durable[name] >= end for name, end in sequenced.items()):
                return
    raise CheckFailedError(f"{data_dir}: the log is still not durable after {TIMEOUT_S:g} s; nothing was activated")


def _ends(venue: Venue, status: Sequence[PartitionStatus], level: int) -> dict[str, End]:
    return {name: level_end(venue, status, name, level_name(level)) for name in venue.partitions}


async def activate(
    peer: OperatorPeer,
    queries: LogQueries,
    pair: ReplicaPair,
    version: str,
    who: str,
    why: str,
    lost_node: str | None = None,
) -> str:
    """Switch a running pair to the installed version at a single position, and return a summary.

    Each replica first writes a checkpoint and exits. The new version is activated once all have exited. If that fails,
    the previous version resumes. Pairs that share a process with `pair` are switched too, because a process runs one
    installation.

    The replicas on `lost_node` count as killed. Only the operator can know that a node is off, and not just cut off.
    Replicas that were cut off could publish more of the previous version's output when they reconnect, before they read
    the activation.

    Raises UsageError or UnreachableError before anything is published, and CheckFailedError afterwards.
    """
    venue, data_dir = peer.venue, peer.data_dir
    pairs = _affected_pairs(venue, pair, version)
    lost_nodes = () if lost_node is None else (lost_node,)
    if lost_node is not None:
        await check_node_silent(venue, peer.statuses, lost_node)
        why = f"{why} (node {lost_node} is lost)"
    state = await VenueWriter(venue, data_dir).log.update(peer)  # fails for rules that this release does not know
    await check_upgrade_supported(peer, state)
    refuse_outdated(venue, state)
    await peer.open(COMMAND, STREAM)  # locks out other operators
    decision_records = [*map(decode_decision, await peer.read(COMMAND, STREAM))]
    before = {affected: decisions_about(*affected, decision_records) for affected in pairs}
    replaced = [
        affected for affected, decisions in before.items() if decisions.version != affected.installed_version(venue)
    ]
    if pair not in replaced:
        raise UsageError(f"--version: {version} is already active; install another version first")
    running = await _replica_start_times(venue, peer.statuses, replaced, lost_nodes)
    await peer.publish(COMMAND, STREAM, [encode(DecoderSuspended(*affected, who, why)) for affected in replaced])
    try:
        await _wait_until_restarted(venue, peer.statuses, replaced, running)
        activated = [await _build_activation(queries, affected, who, why) for affected in replaced]
    except CheckFailedError:
        rollback = [
            encode(DecoderActivated(*affected, last.first, last.version, last.source_digest, who, "goes on"))
            for affected, decisions in before.items()
            if affected in replaced
            for last in decisions.version_ranges[-1:]
        ]
        await peer.publish(COMMAND, STREAM, rollback)
        raise
    publication = await peer.publish(COMMAND, STREAM, [*map(encode, activated)])
    summary = [
        f"{affected}: version {entry.version} from position {entry.position} on: {COMMAND} position {command_position}"
        for affected, entry, command_position in zip(replaced, activated, publication.positions, strict=True)
    ]
    await _wait_until_resumed(venue, peer.statuses, replaced, summary)
    return "\n".join(summary)


async def check_node_silent(venue: Venue, client: StatusClient, node: str) -> None:
    """Raise UsageError unless `node` is a node of the venue, and does not respond."""
    if node not in venue.nodes:
        remedy = f"allowed: {', '.join(venue.nodes)}" if venue.nodes else "omit it, as the venue is not a cluster"
        raise UsageError(f"--lost-node: {node} is not a node; {remedy}")
    try:
        await client.fetch(name_supervisor(node))
    except NodeUnreachableError:
        return
    except OSError, ValueError:
        pass
    raise UsageError(f"--lost-node: {node} is not lost, as it can be reached; omit the option")


def _affected_pairs(venue: Venue, pair: ReplicaPair, version: str) -> list[ReplicaPair]:
    """Return `pair` and the pairs that share a process with it. Raise UsageError if `version` is not installed."""
    pairs = _pairs(venue)
    if pair not in pairs:
        raise UsageError(f"no {pair}; allowed: {', '.join(map(str, pairs))}")
    if version != pair.installed_version(venue):
        raise UsageError(f"--version: {version} is not installed here; allowed: {pair.installed_version(venue)}")
    processes = [
        {(role.kind, role.partition) for role in process.roles} for process in venue.processes_running("decoders")
    ]
    together: set[tuple[str, str | None]] = {pair}
    while any(roles & together and not roles <= together for roles in processes):
        together.update(*(roles for roles in processes if roles & together))
    return [affected for affected in pairs if affected in together]


async def _replica_start_times(
    venue: Venue, client: StatusClient, pairs: list[ReplicaPair], lost_nodes: Collection[str]
) -> dict[str, int]:
    """Return the process start time of each replica that must exit, by role.

    Replicas that are already paused with the installed version are left out.
    """
    return {
        role: replica.started
        for pair in pairs
        for role, replica in (
            await _fetch_replicas(venue, client, pair, needs_all_nodes=True, lost_nodes=lost_nodes)
        ).items()
        if replica is not None
        and (replica.status.version != pair.installed_version(venue) or not replica.status.stopped)
    }


async def _wait_until_restarted(
    venue: Venue, client: StatusClient, pairs: list[ReplicaPair], running: dict[str, int]
) -> None:
    """Wait until every replica in `running` has restarted with the installed version and paused."""
    awaited = dict(running)
    async for _ in repeat_until_timeout(venue.limits.select(SupervisionLimits).stop_grace_ms / 1000):
        for pair in pairs:
            for role, replica in (await poll_replica_status(venue, client, *pair)).items():
                if replica is None or replica.started == running.get(role) or not replica.status.stopped:
                    continue
                if replica.status.version != pair.installed_version(venue):
                    raise CheckFailedError(
                        f"{role}: has version {replica.status.version} installed; nothing was activated"
                    )
                awaited.pop(role, None)
        if not awaited:
            return
    raise CheckFailedError(f"{', '.join(awaited)}: did not restart; nothing was activated")


async def _wait_until_resumed(venue: Venue, client: StatusClient, pairs: list[ReplicaPair], summary: list[str]) -> None:
    """Wait until at least one replica of each pair has resumed."""
    pending = pairs
    async for _ in repeat_until_timeout():
        replicas = {pair: (await poll_replica_status(venue, client, *pair)).values() for pair in pending}
        pending = [pair for pair, statuses in replicas.items() if not any(map(_has_resumed, statuses))]
        if not pending:
            return
    raise CheckFailedError((*summary, f"no replica resumed within {TIMEOUT_S:g} s: see {format_command('status')}"))


def _has_resumed(replica: RunningReplica | None) -> bool:
    return replica is not None and replica.status.position > 0 and not replica.status.stopped
