"""Sends kill switches and halts on the emergency streams (decision 81).

These commands must work while other things fail. So sending one to a partition does not wait for all the other
partitions, for another writer, or for the status of a process. If a partition does not take a command promptly, the
command is also stored as a pending command (see `pending.py`).
"""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from functools import partial

from exchange.hosting.polling import PartitionPoller
from exchange.hosting.status_client import open_status_client
from exchange.records.partitions import PartitionKind
from exchange.records.trading import reference_data
from exchange.records.trading.operator_commands import (
    EmergencyCommand,
    InstrumentHalted,
    KillScope,
    KillSwitchSet,
    emergency_stream,
)
from exchange.records.trading.reference_data import SessionSet, decode_reference_data
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import CommandRejected, KillSwitchChanged
from exchange.reference.venue_state import VenueState
from exchange.runtime.remedies import format_command
from exchange.runtime.tasks import limit_time, start_awaited
from exchange.streams.api import (
    LogError,
    retry_until_connected,
)
from ordinal.admin.attribution import encode_checked
from ordinal.admin.controls.pending import CommandKeeper, lift_command
from ordinal.admin.operator_peer import TIMEOUT_S, Authority, Authorize, Confirmation, OperatorPeer
from ordinal.admin.stream_summary import StreamSummary
from ordinal.config.deployment import Deployment
from ordinal.config.entity_checks import list_names
from ordinal.config.process_plan import OPERATOR
from ordinal.errors import CheckFailedError, CommandError, RejectedError, UnknownNameError, UnreachableError, UsageError
from ordinal.history.venue_log import explain_stop, name_venue

_Outcome = Confirmation | CommandError

_SESSION = "order-entry session"
_STREAM = emergency_stream(OPERATOR)
_SPARE_STREAMS = tuple(f"{_STREAM}/{number}" for number in range(2, 9))
"""The streams to try if `_STREAM` is in use. A command that hangs keeps its stream open, and must not block others."""
_PATIENCE_S = 0.5
"""How long a command waits for a session's home partition, before it looks for the session in the other partitions."""
_CONNECTING_S = 0.25
"""How long a command tries to connect before it also checks whether the venue is stopped."""
_LISTING_S = 1.0
"""The timeout for the list of running partitions. It delays only the reply: the kill switch is in effect by then."""
_UNCONNECTED_S, _NOT_DURABLE_S = 1.0, 3.0
"""The times after which a command is made pending for a partition: if not connected, and if not yet durable there.

They are much shorter than the command's timeouts. The venue may come back at any moment, and its queued orders would
then get ahead of a command that is not pending yet.
"""


@dataclass(slots=True)
class _Names:
    venue: VenueState = field(default_factory=VenueState)
    sessions: dict[str, None] = field(default_factory=dict)
    """Every order-entry session that has ever existed. A removed session may still have orders to cancel."""


class PartitionNames(StreamSummary[_Names]):
    """The names that a kill switch or a halt can target, from one partition's reference data.

    Unlike the planner, this ignores records that it cannot decode, so that they cannot block a kill switch.
    """

    def __init__(self, partition: str) -> None:
        super().__init__(partition, reference_data.STREAM, _Names)

    async def read(self, peer: OperatorPeer, command: EmergencyCommand) -> list[str]:
        """Return the known instruments, participants or sessions, whichever kind `command` targets."""
        names = await self.update(peer)
        if isinstance(command, InstrumentHalted):
            return list(names.venue.instruments)
        return list(names.venue.participants if command.scope is KillScope.PARTICIPANT else names.sessions)

    def _apply(self, payload: bytes) -> None:
        record = decode_reference_data(payload)
        self.state.venue.apply(record)
        if isinstance(record, SessionSet) and record.session.purpose == "order_entry":
            self.state.sessions[record.session.comp_id] = None


class _Delivery:
    """The progress of one command. Each partition has its own connection, so that its failure affects no other."""

    def __init__(self, deployment: Deployment, authority: Authority) -> None:
        self.authority = authority
        self.partitions = deployment.venue.symbol_partitions
        """The partitions that need the command. For a halt, this shrinks to the instrument's, once that is known."""
        self.peers = {name: OperatorPeer(deployment.venue, deployment.data_dir, authority) for name in self.partitions}
        self.is_name_checked = False
        self.may_be_repeat = False
        """Whether the command has been made pending, so that a sequencer may have appended it already."""
        self.is_durable: dict[str, Callable[[], bool]] = {}

    def list_unconnected(self) -> list[str]:
        return [name for name in self.partitions if self.peers[name].client(name).epoch(name) is None]

    def list_not_durable(self) -> list[str]:
        return [name for name in self.partitions if name not in self.is_durable or not self.is_durable[name]()]


async def run_emergency_command(
    deployment: Deployment,
    command: EmergencyCommand,
    names: dict[str, PartitionNames] | None = None,
    authorize: Authorize = lambda: None,
) -> str:
    """Send a kill switch to every partition, or a halt to the instrument's partition, and return a summary.

    Raises CommandError unless each of these partitions has confirmed the command. The error says whether the command is
    pending. Repeating a command is safe.

    `names` is a cache, which starts empty. A caller that sends many commands passes the same one each time, so that
    only new reference data is read.
    """
    venue = deployment.venue
    if not venue.symbol_partitions:
        raise UsageError(f"{venue.file}: has no symbol partition, and so no orders to block")
    encode_checked(command)  # validate first, so that an invalid command cannot change the pending commands
    delivery = _Delivery(deployment, Authority(authorize))
    names = {} if names is None else names
    names |= {name: PartitionNames(name) for name in venue.symbol_partitions if name not in names}
    deliver = partial(_deliver, deployment, command, names, delivery)
    if isinstance(command, KillSwitchSet) and not command.active:
        authorize()  # check here, because a pending command is removed without a peer, which would check
        return await lift_command(deployment, command, deliver)
    return await _deliver_or_keep(start_awaited(deliver()), delivery, CommandKeeper(deployment, command))


async def _deliver_or_keep(delivering: asyncio.Future[str], delivery: _Delivery, keeper: CommandKeeper) -> str:
    async def keep(partitions: list[str]) -> None:
        if partitions and keeper.has_store:
            delivery.authority.exercise()
            delivery.may_be_repeat = True
        await keeper.keep(partitions)

    try:
        await asyncio.wait((delivering,), timeout=_UNCONNECTED_S)
        if not delivering.done():
            await keep(delivery.list_unconnected())
            await asyncio.wait((delivering,), timeout=_NOT_DURABLE_S - _UNCONNECTED_S)
        if not delivering.done():
            await keep(delivery.list_not_durable())
        summary = await delivering
    except (UnknownNameError, RejectedError) as error:
        if not keeper.has_kept:
            raise
        note = f"the command was pending meanwhile, and may have taken effect that way; see {format_command('status')}"
        raise type(error)([*error.lines, note, *await keeper.discard()]) from error
    except (CheckFailedError, UnreachableError) as error:
        if not (not_durable := delivery.list_not_durable()):
            raise type(error)([*error.lines, *await keeper.discard()]) from error
        await keep(not_durable)
        raise type(error)([*error.lines, *await keeper.explain(delivery.is_name_checked)]) from error
    finally:
        delivering.cancel()
        await asyncio.gather(delivering, return_exceptions=True)
    notes = ["  it was pending meanwhile; what it did then is not counted here"] if keeper.has_kept else []
    return "\n".join((summary, *notes, *await keeper.discard()))


async def _deliver(
    deployment: Deployment, command: EmergencyCommand, names: Mapping[str, PartitionNames], delivery: _Delivery
) -> str:
    venue = deployment.venue
    sending = start_awaited(_send_to_partitions(delivery, names, command))
    watching = start_awaited(_wait_for_stop(deployment, delivery.peers))
    listing = start_awaited(_list_running_partitions(deployment, command))
    try:
        await asyncio.wait((sending, watching), return_when=asyncio.FIRST_COMPLETED)
        if not sending.done() and (reason := watching.result()):
            raise UnreachableError(reason)
        outcomes = await sending
        await asyncio.wait((listing,), timeout=_LISTING_S)
        running = listing.result() if listing.done() else []
    finally:
        for task in (sending, watching, listing):
            task.cancel()
        await asyncio.gather(sending, watching, listing, return_exceptions=True)
    if isinstance(command, InstrumentHalted):
        (outcome,) = outcomes.values()
        if isinstance(outcome, CommandError):
            raise outcome
        if outcome.rejection and not (delivery.may_be_repeat and _has_no_effect(outcome)):
            raise RejectedError(outcome.rejection)
        return f"{command.symbol} halted: {outcome.location}"
    for name in PartitionKind.SYMBOL.select(running):
        outcomes.setdefault(name, UnreachableError(f"{name}: is running, but missing from {venue.file}; restore it"))
    return _summarize_kill_switch(command, outcomes)


def _has_no_effect(confirmation: Confirmation) -> bool:
    response = confirmation.response
    return isinstance(response, CommandRejected) and response.reject_reason is RejectReason.NOTHING_TO_DO


async def _wait_for_stop(deployment: Deployment, peers: Mapping[str, OperatorPeer]) -> str:
    """Return why the venue is certainly down, or "". This only lets a command fail before its timeouts expire."""

    def has_connected() -> bool:
        return any(peer.client(name).epoch(name) is not None for name, peer in peers.items())

    venue, data_dir = deployment.venue, deployment.data_dir
    await asyncio.sleep(_CONNECTING_S)
    try:
        reason = "" if has_connected() else await explain_stop(venue, data_dir)
    except UnreachableError as error:
        return "" if has_connected() else str(error)
    # In a cluster, ignore whether the nodes are stopped. The NATS servers store a command even while no node runs, and
    # a node that does not answer may still be running.
    return f"{name_venue(venue, data_dir)}: {reason}" if reason and not venue.nodes and not has_connected() else ""


async def _list_running_partitions(deployment: Deployment, command: EmergencyCommand) -> list[str]:
    """Return the partitions that the running venue reports, if any. An outdated config may lack some of them."""
    if isinstance(command, InstrumentHalted):
        return []
    async with open_status_client(deployment.observer) as client:
        return [partition.name for partition in await PartitionPoller(client, deployment.observer).poll() or ()]


async def _send_to_partitions(
    delivery: _Delivery, names: Mapping[str, PartitionNames], command: EmergencyCommand
) -> dict[str, _Outcome]:
    payload, peers = encode_checked(command), delivery.peers
    async with AsyncExitStack() as stack:
        for name, peer in peers.items():
            peer.start([name])
            stack.push_async_callback(peer.close)
        if isinstance(command, InstrumentHalted):
            delivery.partitions = (await _find_name(peers, names, command),)
        # Lifting a kill switch skips the lookup, because the switch can outlive its session.
        elif command.active and command.scope is not KillScope.VENUE:
            await _find_name(peers, names, command)
        delivery.is_name_checked = True
        outcomes = await asyncio.gather(*(_send(delivery, name, payload) for name in delivery.partitions))
    return dict(zip(delivery.partitions, outcomes, strict=True))


async def _send(delivery: _Delivery, partition: str, payload: bytes) -> _Outcome:
    peer = delivery.peers[partition]
    try:
        with peer.convert_errors(partition):
            stream = await peer.open(partition, _STREAM, _SPARE_STREAMS)
            position = peer.end(partition, stream)
            delivery.is_durable[partition] = lambda: peer.durable_end(partition, stream) > position
            return await peer.publish(partition, stream, [payload], await_matcher=True, repeatable=True)
    except CommandError as error:
        return error
    except LogError as error:
        return CheckFailedError(f"{partition}: {error}")


def _summarize_kill_switch(command: KillSwitchSet, outcomes: Mapping[str, _Outcome]) -> str:
    """Return a heading and a line per partition. Raise CheckFailedError if one failed, or there was nothing to lift."""
    state = "active" if command.active else "lifted"

    def describe(canceled_orders: int) -> str:
        return f"{state}, canceled orders: {canceled_orders}" if command.active else state

    lines, failed, canceled = [], [], []
    for partition, outcome in outcomes.items():
        match outcome:
            case Confirmation(response=KillSwitchChanged(orders=orders)):
                lines.append(f"  {outcome.location}: {describe(orders)}")
                canceled.append(orders)
            case Confirmation() if _has_no_effect(outcome):
                lines.append(f"  {partition}: already {state}")
            case _:
                lines.append(f"  {outcome.rejection if isinstance(outcome, Confirmation) else outcome}")
                failed.append(partition)
    if failed:
        heading = f"kill switch of {command.target} NOT CONFIRMED in {', '.join(failed)}; repeat the command"
        is_unsent = all(isinstance(outcome, UnreachableError) for outcome in outcomes.values())
        raise (UnreachableError if is_unsent else CheckFailedError)((heading, *lines))
    if not command.active and not canceled:
        raise RejectedError(
            f"no kill switch of {command.target} is active; `{format_command('status')}` lists those that are"
        )
    return "\n".join((f"kill switch of {command.target} {describe(sum(canceled))}", *lines))


async def _find_name(
    peers: Mapping[str, OperatorPeer], names: Mapping[str, PartitionNames], command: EmergencyCommand
) -> str:
    """Return the first partition that reports the instrument, participant or session that a command targets.

    If none does, raises UnknownNameError. It raises UnreachableError instead if a partition has not responded, because
    that partition might know the name.
    """
    if isinstance(command, InstrumentHalted):
        kind, name = "instrument", command.symbol
    else:
        kind, name = "participant" if command.scope is KillScope.PARTICIPANT else _SESSION, command.name
    known: dict[str, list[str]] = {}
    silent: list[str] = []

    async def read(partition: str) -> str:
        peer = peers[partition]
        try:
            with peer.convert_errors(partition):
                async with limit_time(TIMEOUT_S):
                    known[partition] = await retry_until_connected(partial(names[partition].read, peer, command))
                    if kind == _SESSION and name not in known[partition]:
                        await asyncio.sleep(_PATIENCE_S)
                        # Only a session's home partition has it in its reference data. That may be the partition that
                        # has not answered, so look for the session's order stream here.
                        if len(known) < len(peers):
                            known[partition] += await retry_until_connected(partial(_list_sessions, peer, partition))
        except (CommandError, LogError) as error:
            silent.append(str(error))
        return partition

    reads = [start_awaited(read(partition)) for partition in peers]
    try:
        for next_read in asyncio.as_completed(reads):
            if name in known.get(partition := await next_read, ()):
                return partition
    finally:
        for task in reads:
            task.cancel()
    if silent:
        problem = f"cannot look up the {kind} {name}, because a partition does not respond"
        raise UnreachableError([problem, *silent])  # the keeper adds whether the command must be repeated
    allowed = dict.fromkeys(each for partition in peers for each in known[partition])
    raise UnknownNameError(f"no {kind} {name}; allowed: {list_names(allowed)}")


async def _list_sessions(peer: OperatorPeer, partition: str) -> list[str]:
    """Return the sessions that have an order stream, which a Logon creates in every symbol partition."""
    streams = await peer.stream_ends(partition)
    return [stream.rpartition("/")[2] for stream in streams if stream.startswith("orders/")]
