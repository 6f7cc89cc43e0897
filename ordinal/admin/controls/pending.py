"""Makes a kill switch or a halt pending if it cannot be sequenced, and tells the operator so (decision 224)."""

import asyncio
import errno
import shlex
import time
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path

from exchange.hosting.local_storage import has_run, load_retirement
from exchange.hosting.pending_commands import (
    NotKeptError,
    PendingCommand,
    PendingCommands,
    call_with_timeout,
    name_command,
)
from exchange.hosting.pending_publisher import CHECK_INTERVAL_NS
from exchange.records.partitions import PartitionKind
from exchange.records.trading.operator_commands import (
    EmergencyCommand,
    InstrumentHalted,
    InstrumentResumed,
    KillScope,
    KillSwitchSet,
    OperatorCommand,
    PhaseSet,
    decode_operator_command,
    is_command_stream,
)
from exchange.runtime.operating_system import check_port_free
from exchange.runtime.reasons import system_reason_of
from exchange.runtime.remedies import format_command
from exchange.runtime.times import SECOND_NS
from exchange.streams.api import History, LogError
from exchange.streams.moving import MoveNote
from ordinal.config.deployment import Deployment
from ordinal.config.entity_checks import list_names
from ordinal.config.process_plan import explain_other_data_dir
from ordinal.errors import CheckFailedError, CommandError, RejectedError, UnknownNameError, UnreachableError
from ordinal.history.venue_log import explain_stop, read_entities, read_log

_LOG_TIMEOUT_S = 10.0
"""The timeout for reading the log of a stopped venue. The pending command is stored or removed before that read."""


class CommandKeeper:
    """Stores one command as a pending command.

    It does so at most once for each partition. Storing it again could undo an `unkill` that has removed it meanwhile.
    """

    def __init__(self, deployment: Deployment, command: EmergencyCommand) -> None:
        self._deployment = deployment
        self._command = command
        self._subject = name_command(command)
        self._given_at = time.time_ns()
        self._store = PendingCommands(deployment.data_dir)
        self._kept: set[PendingCommand] = set()
        self._failure = ""
        self._spare_reasons: list[str] = []

    @property
    def has_store(self) -> bool:
        """Whether this venue can have pending commands."""
        return not _explain_no_store(self._deployment)

    @property
    def has_kept(self) -> bool:
        """Whether the command has been made pending. A sequencer may have taken it since."""
        return bool(self._kept)

    async def keep(self, partitions: Iterable[str]) -> None:
        """Make the command pending for these partitions, if possible. Call `explain` for the outcome."""
        places = [None for _ in partitions] if isinstance(self._command, InstrumentHalted) else partitions
        commands = (PendingCommand(self._command, place, self._given_at) for place in dict.fromkeys(places))
        new = [pending for pending in commands if pending not in self._kept]
        if not new:
            return
        self._failure = _explain_no_store(self._deployment)
        if self._failure:
            return
        try:
            self._spare_reasons += await self._store.add(new)
        except NotKeptError as error:
            self._failure = str(error)
        else:
            self._kept.update(new)
            # Check again. A move of the venue may have read the pending commands just before this one was stored.
            self._failure = _explain_no_store(self._deployment)
            await asyncio.sleep(CHECK_INTERVAL_NS / SECOND_NS)

    async def discard(self) -> list[str]:
        """Remove what `keep` has stored, because the venue has answered after all. Return a line if that fails."""
        try:
            if self._kept:
                await self._store.remove(lambda it: (it.subject, it.given_at) == (self._subject, self._given_at))
        except OSError as error:
            return [f"it is still listed as pending: {system_reason_of(error)}"]
        return []

    async def explain(self, is_name_checked: bool) -> list[str]:
        """Return the lines that say what has become of the command. Call `keep` first."""
        if self._failure:
            remedy = "Orders can trade as soon as the venue returns. Repeat the command until it succeeds"
            if self._deployment.venue.nodes:
                remedy = "Other nodes may be trading now. Repeat the command, also on them, until it succeeds"
            elif _find_retirement(self._deployment):
                remedy = "Orders may be trading there now. Repeat the command with that config"
            return [f"NOT KEPT: the {self._subject} is not pending: {self._failure}", remedy]
        if doubt := await _explain_other_directory(self._deployment):
            return [
                f"NOT IN FORCE: the {self._subject} is kept in {self._deployment.data_dir}, but {doubt}",
                "It applies only if the venue starts there. Repeat the command with the right --data",
            ]
        lines = [
            f"PENDING: the {self._subject} is kept on this host, and will be in force before any later order trades",
            *await self._describe_name(is_name_checked),
            f"`{format_command('status')}` shows it, and `{self._format_undo()}` removes it",
        ]
        if self._spare_reasons:
            lines += [
                f"WARNING: it is kept only in {self._store.spare_path}, because of {self._spare_reasons[0]}",
                "A venue in another container, or with systemd's PrivateTmp, does not see that file. If yours is one, "
                "stop it, repair the disk, and repeat this command before you start it",
            ]
        return lines

    def _format_undo(self) -> str:
        if isinstance(self._command, InstrumentHalted):
            return format_command("admin", f"instrument resume {shlex.quote(self._command.symbol)}")
        switch = f"{self._command.scope.name.lower()} {self._command.name}".rstrip()
        return format_command("admin", f"unkill {switch}")

    async def _describe_name(self, is_checked: bool) -> list[str]:
        command = self._command
        if isinstance(command, KillSwitchSet) and command.scope is KillScope.VENUE:
            return []
        name = command.symbol if isinstance(command, InstrumentHalted) else command.name
        if not is_checked:
            names = await _read_stopped(self._deployment, partial(_list_names, self._deployment, command))
            if not names:
                return [f"The name {name} was NOT checked, so check its spelling yourself"]
            if name not in names:  # the command stays pending, because the log may be about to be restored
                return [f"The name {name} was checked, and is NOT IN THE LOG; allowed: {list_names(names)}"]
        return [f"The name {name} was checked"]


async def lift_command(deployment: Deployment, command: EmergencyCommand, lift: Callable[[], Awaitable[str]]) -> str:
    """Remove a kill switch or a halt from the pending commands, then `lift` it in the log, and return a summary.

    In the opposite order, a crash between the two steps would leave the command pending, and it would apply again.
    """
    subject = name_command(command)
    if deployment.venue.nodes:
        return await lift()
    store = PendingCommands(deployment.data_dir)
    try:
        removed = await store.remove(lambda pending: pending.subject == subject)
    except OSError as error:
        problem = f"the {subject} may be pending, and cannot be removed: {system_reason_of(error)}"
        raise UnreachableError(f"{error.filename or store.path}: {problem}; nothing was published") from error
    if not removed:
        return await lift()
    done = f"pending {subject} removed"
    if reason := await explain_stop(deployment.venue, deployment.data_dir):
        is_logged = await _read_stopped(deployment, lambda: _is_in_force(read_log(deployment.observer), command))
        if is_logged is False:
            return done
        state = "has it too" if is_logged else "cannot be read, and may have it too"
        raise UnreachableError([done, f"The log {state}, and {reason}; repeat the command once it is"])
    try:
        return f"{done}\n{await lift()}"
    except (RejectedError, UnknownNameError) as error:
        return f"{done}\n{error}"  # it had not reached the log
    except (CheckFailedError, UnreachableError) as error:
        heading = f"{done}, but the log may have it too; repeat the command once the venue responds"
        raise type(error)([heading, *error.lines]) from error


def is_pending_halt(data_dir: Path, symbol: str) -> bool:
    """Return whether a halt of `symbol` may be pending. If so, `resume` has work to do even in a stopped venue."""
    try:
        commands = [pending.command for pending in PendingCommands(data_dir).read()]
    except OSError:
        return True
    return any(isinstance(command, InstrumentHalted) and command.symbol == symbol for command in commands)


def _explain_no_store(deployment: Deployment) -> str:
    if deployment.venue.nodes:
        return "a cluster keeps no command outside its log, because other nodes could trade without this one"
    if retirement := _find_retirement(deployment):
        return f"the venue has moved to {retirement.destination}"
    with suppress(OSError):  # if the disk is broken, the command is stored in the spare file
        if not has_run(deployment.data_dir):
            return f"no venue has run in {deployment.data_dir}; mount its disk, or pass the right one with --data"
    return ""


def _find_retirement(deployment: Deployment) -> MoveNote | None:
    with suppress(LogError, OSError):  # a kill switch must work even if the disk is broken
        return load_retirement(deployment.data_dir)
    return None


async def _explain_other_directory(deployment: Deployment) -> str:
    """Return any evidence that the venue runs from another data directory, or "".

    Such a venue would never read the commands that are pending in this directory.
    """
    venue, data_dir = deployment.venue, deployment.data_dir
    sign = explain_other_data_dir(venue, data_dir)
    for gateway in venue.processes_running("gateway"):
        for port in gateway.ports.values():
            try:
                check_port_free(venue.listen_host(gateway), port)
            except OSError as error:
                if error.errno == errno.EADDRINUSE:
                    sign = sign or f"another process has the venue's port {port}"
    # Check for a stopped venue last. It may have started in this directory meanwhile, and taken the ports itself.
    return f"no venue is running there, and {sign}" if sign and await explain_stop(venue, data_dir) else ""


async def _read_stopped[Result](deployment: Deployment, read: Callable[[], Result]) -> Result | None:
    """Return the result of `read`, which reads the log, or None if the venue is running or the read fails.

    In a running venue, this process may carry orders, and so must not read the log (decision 176).
    """
    try:
        if await explain_stop(deployment.venue, deployment.data_dir):
            return await call_with_timeout(read, _LOG_TIMEOUT_S)
    except CommandError, LogError, OSError:
        pass
    return None


def _list_names(deployment: Deployment, command: EmergencyCommand) -> list[str]:
    entities = read_entities(deployment.observer)
    if isinstance(command, InstrumentHalted):
        return [instrument.symbol for instrument in entities.instruments]
    if command.scope is KillScope.PARTICIPANT:
        return [participant.name for participant in entities.participants]
    return [session.comp_id for session in entities.sessions if session.purpose == "order_entry"]


def _is_in_force(log: History, command: EmergencyCommand) -> bool:
    """Return whether the commands in a partition's log leave a kill switch active, or an instrument halted."""
    for partition in PartitionKind.SYMBOL.select(log.partitions):
        streams = filter(is_command_stream, log.partitions[partition].stream_ends)
        records = [record for stream in streams for record in log.stream_records(partition, stream)]
        is_in_force = False
        for record in sorted(records, key=lambda record: record.position):
            if (effect := _find_effect(decode_operator_command(record.payload), command)) is not None:
                is_in_force = effect
        if is_in_force:
            return True
    return False


def _find_effect(logged: OperatorCommand | None, command: EmergencyCommand) -> bool | None:
    """Return True if `logged` sets the kill switch or halt of `command`, False if it lifts it, and otherwise None."""
    if isinstance(command, KillSwitchSet):
        return logged.active if isinstance(logged, KillSwitchSet) and logged.target == command.target else None
    if isinstance(logged, InstrumentHalted | InstrumentResumed | PhaseSet) and logged.symbol == command.symbol:
        return isinstance(logged, InstrumentHalted)
    return None
