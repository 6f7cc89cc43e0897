"""Puts the operator's pending commands into a sequencer's log, ahead of every later order (decision 224).

It is not enough to read the pending commands when the sequencer starts. A sequencer that was frozen, or whose disk
stalled, resumes without a restart, and would go straight on with the queued orders. So before the sequencer appends a
peer's records, it checks for pending commands, unless it has done so within the last CHECK_INTERVAL_NS. The operator is
told that a command is pending only after the same interval has passed. From then on, no order can overtake the command.

A command stays pending until its record is durable. If the sequencer crashes before it has removed the command, its
next start appends the command again, and the matcher rejects the repeat. A repeat cannot undo an `unkill` or a
`resume`, because those remove the pending command first.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress

from exchange.hosting.pending_commands import PendingCommand, PendingCommands
from exchange.records.codec import encode
from exchange.records.partitions import PartitionKind
from exchange.records.positions import End, StreamPosition
from exchange.records.trading import reference_data
from exchange.records.trading.operator_commands import PENDING_STREAM, InstrumentHalted
from exchange.records.trading.reference_data import decode_reference_data
from exchange.reference.venue_state import VenueState
from exchange.runtime.reasons import reason_of
from exchange.runtime.tasks import log_failure, spawn
from exchange.runtime.times import MILLISECOND_NS, LogTimeNs, UtcNs
from exchange.streams.api import LogError
from exchange.streams.local.appender import Appender
from exchange.streams.local.sequencer import Sequencer
from exchange.telemetry.log import logger

CHECK_INTERVAL_NS = 100 * MILLISECOND_NS
_POLL_S = 0.01
log = logger()


class _Listings:
    """The instruments of a partition. Its reference data is read only while a halt is pending."""

    def __init__(self, sequencer: Sequencer, partition: str) -> None:
        self._reader = sequencer.log.reader
        self._appender = sequencer.appenders[partition]
        self._state = VenueState()
        self._next = StreamPosition(0)

    def may_include(self, symbol: str) -> bool:
        stream = self._appender.stream(reference_data.STREAM)
        try:
            if stream is not None and stream.end > self._next:
                for record in self._reader.stream_records(self._appender.name, stream.name, self._next):
                    self._state.apply(decode_reference_data(record.payload))
                    self._next = StreamPosition(record.stream_position + 1)
        except LogError, OSError:
            return True  # the listings are unknown, so append the halt and let the matcher decide
        return symbol in self._state.instruments


class PendingPublisher:
    """Appends the pending commands to one sequencer's log. Call `start` before the sequencer serves any peer."""

    def __init__(self, sequencer: Sequencer, commands: PendingCommands, wall_clock: Callable[[], UtcNs]) -> None:
        self._sequencer = sequencer
        self._commands = commands
        self._wall_clock = wall_clock
        self._listings = {name: _Listings(sequencer, name) for name in PartitionKind.SYMBOL.select(sequencer.appenders)}
        self._checked_at = 0
        self._stamp = b""
        self._problem = ""
        self._waiting: list[PendingCommand] = []
        """The pending commands that have not been appended here.

        After each check, only two kinds remain: commands for other sequencers, and halts of instruments that none of
        this sequencer's partitions lists.
        """
        self._appended: set[PendingCommand] = set()
        self._removals: set[asyncio.Task[None]] = set()

    def start(self) -> None:
        """Append the commands that are pending now, and start checking for new ones.

        The sequencer runs the check before it appends a peer's records. This method does nothing if the sequencer has
        no symbol partition. Raises OSError if the pending commands cannot be read.
        """
        if self._listings:
            self._read()
            self._append_waiting()
            self._sequencer.before_publish = self._check

    def close(self) -> None:
        """Stop publishing. Commands that have not been removed from the file yet stay pending for the next start."""
        self._sequencer.before_publish = None
        for task in self._removals:
            task.cancel()

    def _check(self) -> None:
        now = self._wall_clock()
        if 0 <= now - self._checked_at < CHECK_INTERVAL_NS:
            return
        self._checked_at = now
        try:
            # Reread the commands if the stamp has changed, which shows that one was added. Also reread while any
            # command is waiting: it may have been removed since, and a removal does not change the stamp.
            if self._waiting or self._commands.read_stamp() != self._stamp:
                self._read()
            self._problem = ""
        except OSError as error:
            if self._problem != reason_of(error):
                self._problem = reason_of(error)
                log.error("pending commands cannot be read", reason=self._problem)
            self._stamp, self._waiting = b"", []
            with suppress(OSError):  # the main file may be on a broken disk, so try the spare file alone
                self._waiting = [it for it in self._commands.read_spare() if it not in self._appended]
        self._append_waiting()

    def _read(self) -> None:
        stamp = self._commands.read_stamp()
        found = self._commands.read()
        self._stamp = stamp
        self._appended.intersection_update(found)
        self._waiting = [pending for pending in found if pending not in self._appended]

    def _append_waiting(self) -> None:
        ends: dict[Appender, End] = {}
        appended: set[PendingCommand] = set()
        for pending in self._waiting:
            for partition in self._find_partitions(pending):
                appender, command = self._sequencer.appenders[partition], pending.command
                self._sequencer.append_record(appender, LogTimeNs(pending.given_at), encode(command), PENDING_STREAM)
                ends[appender] = appender.end
                appended.add(pending)
                log.warning(
                    "pending command sequenced",
                    command=pending.subject,
                    partition=partition,
                    age_s=pending.measure_age_s(self._wall_clock()),
                    who=command.who,
                    why=command.why,
                )
        if appended:
            self._appended |= appended
            self._waiting = [pending for pending in self._waiting if pending not in appended]
            task = spawn(self._remove_when_durable(appended, ends), log_failure)
            self._removals.add(task)
            task.add_done_callback(self._removals.discard)

    def _find_partitions(self, pending: PendingCommand) -> list[str]:
        if isinstance(pending.command, InstrumentHalted):
            return [name for name, listings in self._listings.items() if listings.may_include(pending.command.symbol)]
        return [name for name in self._listings if name == pending.partition]

    async def _remove_when_durable(self, appended: set[PendingCommand], ends: dict[Appender, End]) -> None:
        # Poll, because a notification would add work to the commit of every order.
        while any(appender.durable < end for appender, end in ends.items()):  # noqa: ASYNC110
            await asyncio.sleep(_POLL_S)
        try:
            await self._commands.remove(appended.__contains__)
        except OSError as error:
            log.error("sequenced command is still listed as pending", reason=reason_of(error))
