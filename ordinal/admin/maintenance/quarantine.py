"""`ordinal admin CONFIG quarantine`: make a decoder reject a poison record without processing it.

A record can be quarantined only while no output of it, or of a later record, has been published. After that, a
quarantine would change history. So every replica must be paused before the record. A replica that has crashed on the
record is paused already. A replica that is still applying the record is interrupted first (decision 258).
"""

import asyncio
from pathlib import Path
from typing import NamedTuple

from exchange.decoding.decisions import decisions_about
from exchange.hosting.polling import StatusPoller, list_statuses
from exchange.hosting.run_decoders import INTERRUPTION_S
from exchange.hosting.status_client import StatusClient
from exchange.record_text import payload_text
from exchange.records.codec import encode
from exchange.records.partitions import COMMAND
from exchange.records.platform.decoder_commands import STREAM, PositionQuarantined, decode_decision
from exchange.records.positions import Record
from exchange.reference.venue_state import VenueState
from exchange.runtime.remedies import format_command
from exchange.runtime.times import SECOND_NS
from exchange.telemetry.status import DecoderHostStatus, RecordInProgress
from ordinal.admin.attribution import Attribution
from ordinal.admin.controls.budgets import list_affected, suspend_budgets
from ordinal.admin.maintenance.replicas import fetch_replica_status, poll_replica_status
from ordinal.admin.operator_peer import TIMEOUT_S, OperatorPeer, repeat_until_timeout
from ordinal.admin.queries.log_queries import LogQueries
from ordinal.admin.queries.replays import FindPublishedEnd, ReadDurableRecord
from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError, UnreachableError, UsageError
from ordinal.history.venue_log import explain_silence, fetch_durable_ends


class QuarantineTarget(NamedTuple):
    """An input position of one decoder kind."""

    kind: str
    partition: str
    position: int

    def __str__(self) -> str:
        return f"{self.partition} position {self.position}"


async def interrupt_replicas(venue: Venue, client: StatusClient, target: QuarantineTarget) -> None:
    """Interrupt any replica that is applying the target record, so that it pauses before that record.

    Raises UsageError instead if another replica has finished the record, which then cannot be quarantined.
    """
    was_interrupted = False
    async for _ in repeat_until_timeout():
        records = await _fetch_records(venue, client, target)
        busy = {name: record for name, record in records.items() if record is not None}
        if not busy and not was_interrupted:
            break
        others = StatusPoller(client, records.keys() - busy.keys())
        await others.poll_once()
        replicas = [
            replica
            for host in list_statuses(others.latest, DecoderHostStatus)
            for replica in host.decoders
            if (replica.kind, replica.partition) == (target.kind, target.partition)
        ]
        if passed := [replica for replica in replicas if replica.position > target.position]:
            raise _usage_error(target, f"replica {passed[0].tag} has already applied it")
        await asyncio.gather(*(client.fetch_record(name, interrupt=record) for name, record in busy.items()))
        was_interrupted = True
        # Keep polling until all replicas are paused, because a replica that was behind may reach the record only now.
        is_busy = busy or any(result.record for result in others.latest.values())
        if not is_busy and all(replica.stopped for replica in replicas):
            break


async def _fetch_records(
    venue: Venue, client: StatusClient, target: QuarantineTarget
) -> dict[str, RecordInProgress | None]:
    """Return, for the process of each replica, the target record if that replica is applying it."""
    names = [
        process.name
        for process in venue.processes_running("decoders")
        if any((role.kind, role.partition) == (target.kind, target.partition) for role in process.roles)
    ]
    records = await asyncio.gather(*map(client.fetch_record, names))
    return {
        name: record if record and (record.kind, record.partition, record.position) == target else None
        for name, record in zip(names, records, strict=True)
    }


async def quarantine(
    peer: OperatorPeer, queries: LogQueries, state: VenueState, target: QuarantineTarget, who: str, why: str
) -> str:
    """Publish the quarantine, wait until every running replica has passed the position, and return a summary.

    If the record affects the credit of participants, their budgets are suspended first. Raises UsageError if the
    position cannot be quarantined, and CheckFailedError if a replica does not resume.
    """
    venue, data_dir = peer.venue, peer.data_dir
    record = await _record_at(venue, data_dir, queries, target)
    await peer.open(COMMAND, STREAM)  # locks out other operators
    decision_records = map(decode_decision, await peer.read(COMMAND, STREAM))
    if target.position in decisions_about(target.kind, target.partition, decision_records).quarantined:
        raise UsageError(f"{target}: is already quarantined")
    await _check_replicas_paused(venue, peer.statuses, target)
    checkpoint, end = await queries.run(FindPublishedEnd(target.kind, target.partition, target.position))
    if checkpoint is not None:
        raise _usage_error(target, f"a replica has already applied it and has a checkpoint at {checkpoint}")
    if end > target.position:
        raise _usage_error(target, f"the output of position {end - 1} is already published and cannot change")
    if affected := list_affected(state, target.kind, record):
        await suspend_budgets(peer, affected, Attribution(who, why))
    # Interrupt again. An interrupted replica pauses only for a while, and may have retried the record during the query.
    await interrupt_replicas(venue, peer.statuses, target)
    running = await _check_replicas_paused(venue, peer.statuses, target)
    payload = encode(PositionQuarantined(target.kind, target.partition, target.position, who, why))
    publication = await peer.publish(COMMAND, STREAM, [payload])
    decision = f"{target} quarantined: {publication.location}"
    await _wait_until_passed(venue, peer.statuses, target, running, decision)
    lines = [decision, f"skipped record: {record.stream}[{record.stream_position}] {payload_text(record.payload)}"]
    for name in affected:
        remedy = format_command("admin", f"reset-budgets {name}")
        lines.append(f"{name} is suspended until: {remedy}")
    return "\n".join(lines)


async def _record_at(venue: Venue, data_dir: Path, queries: LogQueries, target: QuarantineTarget) -> Record:
    """Read the target record. It must be durable, or a new epoch could assign its position to another record."""
    read = dict.fromkeys(partition for _, partition in venue.decoder_pairs)
    if target.partition not in read:
        raise UsageError(f"{target.partition} has no decoders; allowed: {', '.join(read)}")
    kinds = [kind for kind, partition in venue.decoder_pairs if partition == target.partition]
    if target.kind not in kinds:
        raise UsageError(f"--decoder: {target.partition} has no {target.kind}; allowed: {', '.join(kinds)}")
    durable = await fetch_durable_ends(venue, data_dir)
    if durable is None:
        raise UnreachableError(f"{await explain_silence(venue, data_dir)}; nothing was published")
    record = await queries.run(ReadDurableRecord(target.partition, target.position, durable))
    if not venue.decoders[target.kind].factory(target.partition).reads(record.stream):
        raise _usage_error(target, f"belongs to {record.stream}, which no {target.kind} reads")
    return record


async def _check_replicas_paused(venue: Venue, client: StatusClient, target: QuarantineTarget) -> list[str]:
    """Return the roles of the live replicas, after checking that each is paused at the position.

    No replica may be past the position, or reach it without having read the quarantine.
    """
    replicas = await fetch_replica_status(venue, client, target.kind, target.partition)
    # If a replica has crashed on the record, a replica on an unreachable node would crash too, and can be ignored. An
    # interruption proves no such thing, so all nodes must then respond. They must also if no replica is running.
    if not any(replicas.values()) or any(it.status.interrupted_ns is not None for it in replicas.values() if it):
        replicas = await fetch_replica_status(venue, client, target.kind, target.partition, needs_all_nodes=True)
    running = {role: replica for role, replica in replicas.items() if replica is not None}
    for role, replica in running.items():
        if replica.status.position != target.position or not replica.status.stopped:
            state = "is paused" if replica.status.stopped else "is running"
            raise _usage_error(target, f"{role} {state} at position {replica.status.position}")
        # Refuse if the replica's pause is nearly over. If it retried the record before the quarantine is durable, the
        # replicas could diverge.
        if (replica.status.interrupted_ns or 0) > INTERRUPTION_S * SECOND_NS * 3 // 4:
            raise UsageError(f"{target}: {role} is about to try it again; repeat the command in half a minute")
    return list(running)


async def _wait_until_passed(
    venue: Venue, client: StatusClient, target: QuarantineTarget, replicas: list[str], decision: str
) -> None:
    pending = set(replicas)
    async for _ in repeat_until_timeout():
        # Interrupt any replica that began the record just before the quarantine, so that it cannot finish the record.
        for name, record in (await _fetch_records(venue, client, target)).items():
            if record is not None:
                await client.fetch_record(name, interrupt=record)
        found = await poll_replica_status(venue, client, target.kind, target.partition)
        pending -= {role for role, replica in found.items() if replica and replica.status.position > target.position}
        if not pending:
            return
    names = ", ".join(sorted(pending))
    raise CheckFailedError(f"{decision}; {names} has not passed it in {TIMEOUT_S:g} s: see {format_command('status')}")


def _usage_error(target: QuarantineTarget, reason: str) -> UsageError:
    return UsageError(f"{target}: {reason}; allowed: the position at which every {target.kind} is paused")
