"""Adopts the latest rules after an upgrade, once every process can read the new records (decision 157)."""

import asyncio
from collections.abc import Sequence

from exchange.decoding.decisions import decisions_about
from exchange.hosting.releases import find_old_processes, reads_records
from exchange.hosting.status_client import NodeUnreachableError, StatusClient
from exchange.records.partitions import COMMAND
from exchange.records.platform.decoder_commands import STREAM, decode_decision
from exchange.records.trading.rules import LATEST_RULES
from exchange.reference.venue_state import VenueState
from exchange.telemetry.log import logger
from exchange.telemetry.status import HostStatus
from ordinal.admin.operator_peer import OperatorPeer
from ordinal.admin.plans.plan import Wanted
from ordinal.admin.plans.writer import VenueWriter
from ordinal.errors import UsageError

log = logger()


async def check_upgrade_supported(peer: OperatorPeer, state: VenueState) -> None:
    """Raise UsageError if an upgrade is incomplete, and a process on any node is older than the previous release."""
    if state.is_new or state.rules == LATEST_RULES:
        return
    if problem := await find_old_processes(peer.statuses, peer.venue.processes):
        raise UsageError(f"{peer.venue.file}: {problem}")


async def adopt_latest_rules(peer: OperatorPeer, writer: VenueWriter, *, is_start: bool) -> str | None:
    """Publish the latest rules unless the venue has them. Return what the operator must do first, if anything.

    With `is_start`, stopped processes are no obstacle, because they are about to start with this release. At any other
    time, the rules wait until those processes run again. The operator may have reinstalled the earlier release, and the
    crash of its processes must not make the upgrade final.

    Raises UnreachableError, or CheckFailedError if the outcome is unknown. It is safe to repeat.
    """
    state = await writer.log.update(peer)
    if state.is_new or state.rules == LATEST_RULES:  # a new venue gets them with its first plan
        return None
    if steps := await _list_missing_steps(peer, is_start):
        problem = f"the rules of release {state.rules.release} still apply"
        return f"{problem}; those of {LATEST_RULES.release} follow once you {', '.join(steps)}"
    await writer.claim(peer)
    await commit_latest_rules(peer, writer)
    await writer.reconcile(peer)
    return None


async def commit_latest_rules(peer: OperatorPeer, writer: VenueWriter) -> None:
    """Commit the latest rules, unless another node was first. The caller must have claimed the plan log."""
    plan = await writer.plan(Wanted(rules=LATEST_RULES), why=f"rules of release {LATEST_RULES.release}")
    await writer.commit(peer, plan.records)
    if plan.records:
        log.info("rules adopted", release=LATEST_RULES.release)


async def _list_missing_steps(peer: OperatorPeer, is_start: bool) -> list[str]:
    """Return the remaining steps of the upgrade, in the order in which to do them.

    An activation restarts the processes of its decoder. It is therefore listed before the step for the first of those
    processes.
    """
    venue, activations = peer.venue, {}
    decisions = [*map(decode_decision, await peer.read(COMMAND, STREAM))]
    for kind, partition in venue.decoder_pairs:
        installed = venue.decoders[kind].factory(partition).version
        if decisions_about(kind, partition, decisions).version != installed:
            activations[kind, partition] = f"activate {kind} {partition} --version {installed}"
    readers = [name for name, process in venue.processes.items() if reads_records(process.services)]
    # Gateways come first, so that members try the new release while the operator can still roll back.
    readers.sort(key=lambda name: "gateway" not in venue.processes[name].services)
    steps = []
    for name, step in (await find_process_steps(peer.statuses, readers, includes_stopped=not is_start)).items():
        steps += [activations.get((role.kind, str(role.partition)), "") for role in venue.processes[name].roles]
        steps.append(step)
    return [*dict.fromkeys(filter(None, steps))]


async def find_process_steps(client: StatusClient, names: Sequence[str], includes_stopped: bool) -> dict[str, str]:
    """Return the remaining upgrade step, or "", for each of these processes."""
    steps = await asyncio.gather(*(_find_step_for_process(client, name, includes_stopped) for name in names))
    return dict(zip(names, steps, strict=True))


async def _find_step_for_process(client: StatusClient, name: str, includes_stopped: bool) -> str:
    """Return what to do about a process that may be running an earlier release, or ""."""
    try:
        status = await client.fetch(name)
    except NodeUnreachableError:  # it may only be cut off
        return f"start or reconnect node {client.find_other_node(name)}"
    except FileNotFoundError, ConnectionRefusedError:
        return f"start {name}" if includes_stopped else ""
    except OSError, ValueError:
        return f"restart {name} (it does not report its release)"
    return "" if isinstance(status, HostStatus) and status.known_rules >= LATEST_RULES else f"restart {name}"
