"""What the operator tells the gateway, followed for ever: reference data and commands."""

import asyncio
from collections.abc import Callable, Mapping

from exchange.records.codec import decode_fields
from exchange.records.kinds import Kind
from exchange.records.positions import End, Position, StreamEnd
from exchange.records.trading import operator_commands, reference_data
from exchange.records.trading.reference_data import (
    DropCopyScopeSet,
    InstrumentAdded,
    LimitSet,
    ParticipantAdded,
    ResetScheduleSet,
    SessionAdded,
    SessionRemoved,
    Units,
)
from exchange.streams.levels import SETTLED
from exchange.streams.local.client import StreamClient
from exchange.streams.local.protocol.block_reader import BlockReader, ReadGapError, ReadRun
from exchange.symbol_partition.drop_copy_scope import Scope
from exchange.symbol_partition.reference_data import decode_reference_data
from exchange.telemetry.log import logger
from exchange.telemetry.reasons import reason_of
from gateway.fix.instant import NANOSECONDS_PER_SECOND, Instant
from gateway.sessions.journal import SCHEDULE, Resets
from gateway.sessions.reset_schedule import ScheduledResets

OnSession = Callable[[str], None]
"""Told the session's name."""

log = logger()


class OperatorReader:
    """Reads one partition's `refdata` and `operator` streams once they are settled, from the beginning.

    Keeps the partition's instruments, participants and added sessions, and the resets of each session. Says when a
    session was added or removed, and when one is reset from now on.
    """

    def __init__(
        self, partition: str, client: StreamClient, on_changed: OnSession, on_reset: Callable[[], None]
    ) -> None:
        self.level = SETTLED
        self.streams: tuple[str, ...] | None = (operator_commands.STREAM, reference_data.STREAM)
        self._partition = partition
        self._on_changed = on_changed
        self._on_reset = on_reset
        self.block_reader = BlockReader(partition, Position(0))
        self.instruments: dict[str, Units] = {}
        self.participants: dict[str, str] = {}
        self.sessions: dict[str, SessionAdded] = {}
        """By name, the sessions that were added with this partition as their home, and not removed since."""
        self.copy_scopes: dict[str, list[tuple[int, Scope]]] = {}
        """By drop-copy session with this partition as its home: its scopes, each with its sequencing time."""
        self.stall_timeout_ms: int | None = None
        self.end = 0
        self.commands_end: int | None = None
        """Up to here commands have been obeyed, or were given before this gateway began; None: not known yet."""
        self._commanded: dict[str, int] = {}
        """By session: the place of the last command that resets it."""
        self._scheduled = ScheduledResets()
        self.changed = asyncio.Event()
        self._told_end: int | None = None
        self._commands_read = 0
        client.subscribe(self)

    @property
    def caught_up(self) -> bool:
        """Whether all has been read that was there when reading began or went on."""
        if self._told_end is None or self.commands_end is None:
            return False
        return self.end >= self._told_end and self._commands_read >= self.commands_end

    def subscribed(self, ends: dict[str, StreamEnd]) -> None:
        """Reading begins or goes on. A command that was not settled is gone with its epoch; another takes its place."""
        self._told_end = ends.get(reference_data.STREAM, 0)
        present = ends.get(operator_commands.STREAM, 0)
        self.commands_end = present if self.commands_end is None else min(self.commands_end, present)
        self.changed.set()

    def cut(self, cut: Position) -> None:
        """Settled input survives: nothing that was read is ever cut."""
        raise AssertionError(f"{self._partition}: settled records cut at {cut}")

    def received(self, run: ReadRun) -> None:
        """Records of both streams, in order; records of the binding stream come along and are none of ours."""
        if run.stream == operator_commands.STREAM:
            self._obey(run)
        elif run.stream == reference_data.STREAM:
            self._learn(run)

    def _learn(self, run: ReadRun) -> None:
        if run.first != self.end:
            raise ReadGapError(f"{self._partition} {run.stream}: {run.first} follows {self.end}")
        for added in map(decode_reference_data, run.payloads):
            if isinstance(added, InstrumentAdded):
                self.instruments.setdefault(added.symbol, added.units)
            elif isinstance(added, ParticipantAdded):
                self.participants.setdefault(added.participant, added.user_partition)
            elif isinstance(added, SessionAdded):
                self.sessions.setdefault(added.session, added)
                self._on_changed(added.session)
            elif isinstance(added, SessionRemoved):
                self.sessions.pop(added.session, None)
                self._on_changed(added.session)
            elif isinstance(added, DropCopyScopeSet):
                scope = Scope.of(added.participants, added.accounts, added.sessions, added.projections)
                self.copy_scopes.setdefault(added.session, []).append((run.sequencing_time, scope))
                self._on_changed(added.session)
            elif isinstance(added, LimitSet) and added.name == reference_data.STALL_TIMEOUT_MS:
                self.stall_timeout_ms = added.value
            elif isinstance(added, ResetScheduleSet):
                self._schedule(added.schedule, run.sequencing_time // NANOSECONDS_PER_SECOND)
        self.end = run.first + len(run.payloads)
        self.changed.set()

    def _schedule(self, schedule: str, now: int) -> None:
        try:
            self._scheduled.set(schedule, now)
        except ValueError as error:  # systems lose time zones, and what was published long ago is read all the same
            log.error(
                "schedule of resets not kept", partition=self._partition, schedule=schedule, reason=reason_of(error)
            )
            self._scheduled.set("", now)

    def _obey(self, run: ReadRun) -> None:
        assert self.commands_end is not None
        for stream_position, payload in enumerate(run.payloads, run.first):
            is_new = stream_position >= self.commands_end
            self.commands_end = max(self.commands_end, stream_position + 1)
            self._commands_read = stream_position + 1
            fields = decode_fields(payload)
            if fields[0] == Kind.SESSION_RESET:
                self._commanded[fields[1]] = stream_position
                if is_new:
                    self._on_reset()
        self.changed.set()

    def resets_of(self, session: str, now: Instant) -> Resets:
        """The last ones of a session whose home this partition is. Whoever had it may have died before."""
        commanded, scheduled = self._commanded.get(session), self._scheduled.last(now.wall // NANOSECONDS_PER_SECOND)
        resets = {} if commanded is None else {self._partition: commanded}
        return resets | {SCHEDULE: scheduled} if scheduled else resets

    def next_reset(self, now: Instant) -> int:
        """When the numbers of all sessions begin again next, in seconds UTC; 0: never by themselves."""
        return self._scheduled.following(now.wall // NANOSECONDS_PER_SECOND)

    def level_passed(self, end: End) -> None:
        """How far the partition has come does not matter here."""


async def reference_data_known(readers: Mapping[str, OperatorReader], participants: frozenset[str]) -> None:
    """Wait until all reference data is read and names the participants: before that no port opens."""
    for partition, reader in readers.items():
        while not (reader.caught_up and participants <= reader.participants.keys()):
            missing = sorted(participants - reader.participants.keys())
            if missing:
                log.info("waiting for reference data", partition=partition, participants=missing)
            reader.changed.clear()
            await reader.changed.wait()
