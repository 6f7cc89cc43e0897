"""Gives an upgraded venue the latest rules, once every process can read what they write (decision 157)."""

import asyncio

from ordinal.admin.operator_peer import OperatorPeer
from ordinal.admin.plans.plan import Wanted
from ordinal.admin.plans.writer import VenueWriter
from ordinal.errors import UsageError
from ordinal.exchange.decoding.decisions import decisions_about
from ordinal.exchange.hosting.process_config import INDEXER
from ordinal.exchange.hosting.releases import find_old_processes
from ordinal.exchange.hosting.status_client import NodeUnreachableError, StatusClient
from ordinal.exchange.records.codec import encode
from ordinal.exchange.records.partitions import COMMAND
from ordinal.exchange.records.platform.decoder_commands import STREAM, FirstReleaseRetired, decode_decision
from ordinal.exchange.records.trading.reference_data import CONFIG
from ordinal.exchange.records.trading.rules import LATEST_RULES, Rules
from ordinal.exchange.reference.venue_state import VenueState
from ordinal.exchange.telemetry.log import logger
from ordinal.exchange.telemetry.status import HostStatus

log = logger()

_STORAGE_SERVICES = frozenset(("committer", "sequencer", INDEXER))
"""They store records without reading them, so an upgrade need not restart them."""


async def check_upgrade_supported(peer: OperatorPeer, state: VenueState) -> None:
    """Raise UsageError if an upgrade is incomplete, and a process on any node is older than the previous release."""
    if state.is_new or state.rules == LATEST_RULES:
        return
    if problem := await find_old_processes(peer.statuses, peer.venue.processes):
        raise UsageError(f"{peer.venue.file}: {problem}")


async def adopt_latest_rules(peer: OperatorPeer, writer: VenueWriter) -> str:
    """Publish the latest rules unless the venue has them. Return "", or what the operator must do first.

    Raises UnreachableError, or CheckFailedError if the outcome is unknown. It is safe to repeat.
    """
    state = await writer.log.update(peer)
    if state.is_new or state.rules == LATEST_RULES:  # a new venue gets them with its first plan
        return ""
    if steps := await _list_missing_steps(peer):
        problem = f"the rules of release {state.rules.release} still apply"
        return f"{problem}; those of {LATEST_RULES.release} follow once you {', '.join(steps)}"
    why = f"rules of release {LATEST_RULES.release}"
    if state.rules == Rules.RELEASE_1_0:  # its `activate` does not read the plan log, and so would not see the rules
        await peer.open(COMMAND, STREAM)
        await peer.publish(COMMAND, STREAM, [encode(FirstReleaseRetired(CONFIG, why))], repeatable=True)
    await writer.claim(peer)
    plan = await writer.plan(Wanted(rules=LATEST_RULES), why=why)
    await writer.commit(peer, plan.records)
    await writer.reconcile(peer)
    if plan.records:  # otherwise another node was first
        log.info("rules adopted", release=LATEST_RULES.release)
    return ""


async def _list_missing_steps(peer: OperatorPeer) -> list[str]:
    """Return what remains of the upgrade: the decoders to activate and the processes to restart."""
    venue, steps = peer.venue, []
    decisions = [*map(decode_decision, await peer.read(COMMAND, STREAM))]
    for kind, partition in venue.decoder_pairs:
        installed = venue.decoders[kind].factory(partition).version
        if decisions_about(kind, partition, decisions).version != installed:
            steps.append(f"activate {kind} {partition} --version {installed}")
    return [*steps, *await list_outdated_processes(peer)]


async def list_outdated_processes(peer: OperatorPeer) -> list[str]:
    """Return what to do about each process that reads records, and may be running an earlier release."""
    readers = [name for name, it in peer.venue.processes.items() if not _STORAGE_SERVICES.issuperset(it.services)]
    restarts = await asyncio.gather(*(_find_step_for_process(peer.statuses, name) for name in readers))
    return [*dict.fromkeys(filter(None, restarts))]


async def _find_step_for_process(client: StatusClient, name: str) -> str:
    """Return what to do about a process that may be running an earlier release, or ""."""
    try:
        status = await client.fetch(name)
    except NodeUnreachableError:  # it may only be cut off
        return f"start or reconnect node {client.find_other_node(name)}"
    except (FileNotFoundError, ConnectionRefusedError):
        return ""  # it is not running, and its next start loads the installed release
    except (OSError, ValueError):
        return f"restart {name} (it does not report its release)"
    return "" if isinstance(status, HostStatus) and status.known_rules >= LATEST_RULES else f"restart {name}"
