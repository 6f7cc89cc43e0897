"""Asks the matchers which instruments are halted, and whether the venue's kill switch is active.

Each answer comes from a matcher that has applied all earlier commands.
"""

import shlex
from collections.abc import Collection, Iterable
from dataclasses import dataclass

from exchange.hosting.pending_commands import PendingCommands, call_with_timeout
from exchange.hosting.polling import poll_statuses
from exchange.matching.matcher import Matcher
from exchange.records.platform.epochs import RecordsLost
from exchange.records.trading import operator_commands
from exchange.records.trading.operator_commands import (
    EmergencyCommand,
    InstrumentResumed,
    KillScope,
    KillSwitchSet,
    OperatorCommand,
    PhaseSet,
    decode_operator_command,
)
from exchange.records.trading.phases import TradingPhase
from exchange.runtime.reasons import system_reason_of
from exchange.runtime.remedies import format_command
from exchange.telemetry.status import DecoderHostStatus, KillSwitchStatus
from ordinal.admin.operator_peer import TIMEOUT_S, OperatorPeer, repeat_until_timeout
from ordinal.admin.stream_summary import StreamSummary
from ordinal.errors import UnreachableError


async def lock_halts(peer: OperatorPeer, partitions: Collection[str]) -> set[str]:
    """Return the halted instruments of `partitions`. No command can resume one until the peer closes.

    Raises UnreachableError if no matcher of a partition has applied the earlier commands in time.
    """
    halted: set[str] = set()
    for partition in (name for name in peer.venue.symbol_partitions if name in partitions):
        await peer.open(partition, operator_commands.STREAM)
        halted |= await fetch_halted(peer, partition)
    return halted


async def fetch_halted(peer: OperatorPeer, partition: str) -> set[str]:
    """Return the halted instruments of a partition. Raises UnreachableError."""
    phases, _ = await _fetch_controls(peer, partition)
    return {symbol for symbol, phase in phases.items() if phase == TradingPhase.HALTED.name}


async def read_pending(peer: OperatorPeer) -> list[EmergencyCommand]:
    """Return the pending commands. Raises UnreachableError.

    Call this before you ask the matchers. A command moves from here to the log, so the other order could miss it in
    both places.
    """
    try:
        return [it.command for it in await call_with_timeout(PendingCommands(peer.data_dir).read)]
    except OSError as error:
        raise UnreachableError(f"the pending commands cannot be read: {system_reason_of(error)}") from error


async def is_venue_killed(peer: OperatorPeer) -> bool:
    """Return whether the venue's kill switch is pending, or active in any partition. Raises UnreachableError."""
    if any(isinstance(it, KillSwitchSet) and it.scope is KillScope.VENUE for it in await read_pending(peer)):
        return True
    for partition in peer.venue.symbol_partitions:
        _, switches = await _fetch_controls(peer, partition)
        if any(switch.scope == "venue" for switch in switches):
            return True
    return False


async def _fetch_controls(peer: OperatorPeer, partition: str) -> tuple[dict[str, str], list[KillSwitchStatus]]:
    """Return each instrument's phase and the kill switches, from a matcher that has applied every sequenced record."""
    hosts = [
        process.name
        for process in peer.venue.processes_running("decoders")
        if any((role.kind, role.partition) == (Matcher.kind, partition) for role in process.roles)
    ]
    sequenced = await peer.partition_end(partition)
    async for _ in repeat_until_timeout():
        for host in (await poll_statuses(peer.statuses, hosts, DecoderHostStatus)).values():
            for replica in host.decoders:
                if replica.partition == partition and replica.trading is not None and replica.position >= sequenced:
                    return replica.trading.phases, [it for it in host.kill_switches if it.partition == partition]
    raise UnreachableError(f"{partition}: no matcher is up to date after {TIMEOUT_S:g} s; nothing was published")


def explain_halt(symbol: str) -> str:
    """Return the end of the error for an action that needs a halt, with the command to run."""
    command = format_command("admin", f"instrument halt {shlex.quote(symbol)}")
    return f"needs a halt and cancels its resting orders; first run: {command}"


@dataclass(slots=True)
class _LatestEvent:
    is_loss: bool | None = None
    """Whether a loss came after the last resumption. None if there has been neither."""


class LossWatch(StreamSummary[_LatestEvent]):
    """Tracks the data losses and the resumptions of trading in one partition."""

    def __init__(self, partition: str) -> None:
        super().__init__(partition, operator_commands.STREAM, _LatestEvent)

    def _apply(self, payload: bytes) -> None:
        command = decode_operator_command(payload)
        if isinstance(command, RecordsLost) or _ends_halt(command):
            self.state.is_loss = isinstance(command, RecordsLost)


async def is_closed_by_loss(peer: OperatorPeer, watches: Iterable[LossWatch]) -> bool:
    """Return whether the venue has recorded a loss, and no instrument has been resumed since."""
    latest = [(await watch.update(peer)).is_loss for watch in watches]
    return True in latest and False not in latest


def _ends_halt(command: OperatorCommand | None) -> bool:
    return isinstance(command, InstrumentResumed) or (isinstance(command, PhaseSet) and command.symbol is not None)
