"""Upgrades a stopped venue whose rules are too old for it to open (decision 157).

Only the decoders still know those rules. A start therefore activates the installed decoders and commits the latest
rules, before it writes any other reference data and before any port opens. Each step can be repeated after a crash.
"""

from collections.abc import Collection

from exchange.records.partitions import COMMAND
from exchange.records.platform import decoder_commands
from exchange.records.trading import plans
from exchange.records.trading.rules import LATEST_RULES
from exchange.runtime.remedies import format_command
from ordinal.admin.attribution import Attribution
from ordinal.admin.maintenance.activation import activate_decoders
from ordinal.admin.maintenance.safe_mode import record_safe_mode
from ordinal.admin.operator_peer import OperatorPeer, operator_peer
from ordinal.admin.plans.rules import commit_latest_rules, find_process_steps
from ordinal.admin.plans.writer import VenueWriter
from ordinal.errors import UnreachableError


class UpgradeWaitsError(UnreachableError):
    """The upgrade must wait for another node or process. A node then tries again, without a deadline."""


async def upgrade_outdated_venue(
    peer: OperatorPeer, writer: VenueWriter, safe_mode: Attribution | None, lost_nodes: Collection[str]
) -> None:
    """Activate the installed decoders, and commit the latest rules. The caller must then reconcile the partitions.

    Raises UpgradeWaitsError until every node but `lost_nodes` responds, and CheckFailedError if a decoder cannot take
    over. The earlier rules then still apply.
    """
    # Record safe mode before the wait, because any other node may be the one that opens the venue.
    if safe_mode is not None and writer.log.state.safe_mode is None:
        async with operator_peer(peer.venue, peer.data_dir, COMMAND) as own:  # closing it frees the plan log for them
            await _claim(own, writer)
            await record_safe_mode(own, writer, safe_mode)
    await _check_all_respond(peer, writer, lost_nodes)
    try:
        await peer.open(COMMAND, decoder_commands.STREAM)
    except UnreachableError as error:  # its replay can take longer than `cluster_wait_s`
        raise UpgradeWaitsError(f"{peer.venue.file}: another node or command is activating the decoders") from error
    await activate_decoders(peer, lost_nodes=lost_nodes)
    await _claim(peer, writer)
    await commit_latest_rules(peer, writer)


async def _claim(peer: OperatorPeer, writer: VenueWriter) -> None:
    """Do what `VenueWriter.claim` does, which refuses an outdated venue."""
    await peer.claim(COMMAND, plans.STREAM)
    await writer.log.update(peer)


async def _check_all_respond(peer: OperatorPeer, writer: VenueWriter, lost_nodes: Collection[str]) -> None:
    """Raise UpgradeWaitsError unless each process is known to be stopped, or to run this release."""
    venue = peer.venue
    names = [name for name, process in venue.processes.items() if process.node not in lost_nodes]
    steps = await find_process_steps(peer.statuses, names, includes_stopped=False)
    if not any(steps.values()):
        return
    problem = f"the venue has the rules of release {writer.log.state.rules.release}"
    missing = ", ".join(dict.fromkeys(filter(None, steps.values())))
    message = f"{venue.file}: {problem}, and opens with those of {LATEST_RULES.release} once you {missing}"
    if venue.nodes:
        nodes = dict.fromkeys([*lost_nodes, *(venue.processes[name].node for name, step in steps.items() if step)])
        command = format_command("process", " ".join(["operator", *(f"--lost-node {node}" for node in nodes)]))
        message += f"; to go on without a lost node, make sure that its host is off, and run: {command}"
    raise UpgradeWaitsError(message)
