"""Follows the reference data and operator commands of a symbol partition."""

import asyncio
from collections.abc import Callable, Mapping

from exchange.records.platform import venue_time
from exchange.records.platform.epochs import RecordsLost
from exchange.records.positions import End, Position, StreamEnd
from exchange.records.trading import operator_commands, reference_data, scripts
from exchange.records.trading.reference_data import (
    CalendarSet,
    InstrumentSet,
    RefdataRecord,
    SessionSet,
    decode_reference_data,
)
from exchange.reference.amendments import COMMAND_STREAMS, AmendmentIndex
from exchange.reference.drop_copy_scope import Scope
from exchange.reference.venue_state import VenueState
from exchange.runtime.reasons import reason_of
from exchange.runtime.times import SECOND_NS, Instant, UtcNs, UtcSeconds
from exchange.streams.api import DURABLE, Detail, ReadGapError, ReadRun, StreamClient
from exchange.telemetry.log import logger
from gateway.messages.value_texts import TradeDates
from gateway.sessions.journal import SCHEDULE, Resets
from gateway.sessions.reset_schedule import ScheduledResets

log = logger()


class OperatorReader:
    """Reads the durable records of one partition's `refdata`, `operator` and `_time` streams from the start.

    Calls `on_record` once it has applied a record of reference data, and `on_reset` for each new reset command.
    With `has_script`, it also reads a sandbox's `script` stream, whose steps can amend trades.
    """

    def __init__(
        self,
        partition: str,
        client: StreamClient,
        on_record: Callable[[RefdataRecord], None],
        on_reset: Callable[[], None],
        dates: TradeDates,
        *,
        has_script: bool,
    ) -> None:
        self._dates = dates
        self._created = 0
        self._partition = partition
        self._on_record = on_record
        self._on_reset = on_reset
        self.state = VenueState()
        self.drop_copy_scopes: dict[tuple[str, str], list[tuple[UtcNs, Scope]]] = {}
        """The past and present scopes of each drop-copy session whose home partition this is, as (since, scope) pairs.

        The key is (CompID, participant), so a CompID that is reused for another participant inherits no scope.
        """
        self.losses: list[RecordsLost] = []
        self.amendments = AmendmentIndex()
        self.end = 0
        self.commands_end: int | None = None
        """The stream position from which an operator command is new, and must be acted on.

        Earlier commands have been applied, or were written before this gateway started. It is None until the
        subscription is confirmed.
        """
        self._reset_commands: dict[str, int] = {}
        """The stream position of the last reset command for each session."""
        self._scheduled = ScheduledResets()
        self.changed = asyncio.Event()
        self._initial_end: int | None = None
        self._commands_read = 0
        self._time_records_end = self._time_records_read = 0
        streams = operator_commands.STREAM, reference_data.STREAM, venue_time.STREAM
        names = (*streams, scripts.STREAM) if has_script else streams
        self._subscription = client.subscribe(partition, self, DURABLE, Position(0), names, detail=Detail.POSITIONS)

    @property
    def caught_up(self) -> bool:
        """Whether all records that existed when the subscription began have been read."""
        if self._initial_end is None or self.commands_end is None or self._time_records_read < self._time_records_end:
            return False
        return self.end >= self._initial_end and self._commands_read >= self.commands_end

    @property
    def instruments(self) -> Mapping[str, InstrumentSet]:
        """The listed instruments, by symbol."""
        return self.state.instruments

    @property
    def stall_timeout_ms(self) -> int | None:
        """The limit `stall_timeout_ms` from the partition's reference data, or None if it is not there."""
        limit = self.state.limits.get(reference_data.STALL_TIMEOUT_MS)
        return None if limit is None else limit.value

    def on_subscribed(self, ends: dict[str, StreamEnd]) -> None:
        """Note where the streams end, so that `caught_up` knows how far to read.

        After a sequencer restart, `commands_end` may move back. The restart can lose a command that was not durable,
        and a new command then takes its position.
        """
        self._initial_end = ends.get(reference_data.STREAM, 0)
        self._time_records_end = ends.get(venue_time.STREAM, 0)
        current_end = ends.get(operator_commands.STREAM, 0)
        self.commands_end = current_end if self.commands_end is None else min(self.commands_end, current_end)
        self.changed.set()

    def on_truncated(self, cut: Position) -> Position:
        """Fail, because durable records are never truncated."""
        raise AssertionError(f"{self._partition}: durable records cut at {cut}")

    def on_records(self, run: ReadRun) -> None:
        """Apply a run of records, according to its stream."""
        if run.stream in COMMAND_STREAMS:
            for position, payload in enumerate(run.payloads, run.position):
                self.amendments.add(run.stream, position, payload)
        if run.stream == operator_commands.STREAM:
            self._apply_commands(run)
        elif run.stream == reference_data.STREAM:
            self._apply_reference_data(run)
        elif run.stream == venue_time.STREAM:
            for payload in run.payloads:
                if step_ns := venue_time.measure_step_back_ns(payload, run.sequencing_time):
                    self._set_back(run.sequencing_time, step_ns)
            self._time_records_read = run.first + len(run.payloads)
            self.changed.set()

    def _set_back(self, now: UtcNs, step_ns: int) -> None:
        """Adjust stored times after the operator has set venue time back to `now`.

        Reference data that was published while the clock was ahead has times in the future. Those times are moved back,
        so that the data stays in effect.
        """
        self._dates.set_back(self._partition, self._created, now)
        self._scheduled.set_back(now // SECOND_NS, step_ns // SECOND_NS + 1)
        for (name, _), scopes in self.drop_copy_scopes.items():
            if scopes[-1][0] > now:
                scopes[:] = [(min(since, now), scope) for since, scope in scopes]
                if name in self.state.sessions:
                    self._on_record(self.state.sessions[name])

    def _apply_reference_data(self, run: ReadRun) -> None:
        if run.first != self.end:
            raise ReadGapError(f"{self._partition} {run.stream}: {run.first} follows {self.end}")
        self._created = self._created or run.sequencing_time
        for record in filter(None, map(decode_reference_data, run.payloads)):
            self.state.apply(record)
            if isinstance(record, SessionSet) and record.session.purpose == "drop_copy":
                self._add_scope(record, run.sequencing_time)
            elif isinstance(record, CalendarSet):
                self._dates.apply(self._partition, self._created, record, run.sequencing_time)
                self._schedule(record.calendar.session_reset, run.sequencing_time // SECOND_NS)
            self._on_record(record)
        self.end = run.first + len(run.payloads)
        self.changed.set()

    def _add_scope(self, record: SessionSet, now: UtcNs) -> None:
        scopes = self.drop_copy_scopes.setdefault((record.session.comp_id, record.session.participant), [])
        scope = Scope.of(record)
        if not scopes or scopes[-1][1] != scope:
            scopes.append((now, scope))

    def _schedule(self, schedule: str, now: UtcSeconds) -> None:
        try:
            self._scheduled.set(schedule, now)
        except ValueError as error:  # an old record may name a time zone that the system no longer has
            log.error(
                "invalid reset schedule; scheduled resets are disabled",
                partition=self._partition,
                schedule=schedule,
                reason=reason_of(error),
            )
            self._scheduled.set("", now)

    def _apply_commands(self, run: ReadRun) -> None:
        assert self.commands_end is not None
        for stream_position, payload in enumerate(run.payloads, run.first):
            is_new = stream_position >= self.commands_end
            self.commands_end = max(self.commands_end, stream_position + 1)
            self._commands_read = stream_position + 1
            command = operator_commands.decode_operator_command(payload)
            if isinstance(command, operator_commands.SessionReset):
                self._reset_commands[command.session] = stream_position
                if is_new:
                    self._on_reset()
            elif isinstance(command, RecordsLost):
                self.losses.append(command)
        self.changed.set()

    def resets_of(self, session: str, now: Instant) -> Resets:
        """Return a session's latest commanded and scheduled sequence resets, whether or not they have been applied.

        This partition must be the session's home partition.
        """
        commanded, scheduled = (
            self._reset_commands.get(session),
            self._scheduled.last(now.wall // SECOND_NS),
        )
        resets = {} if commanded is None else {self._partition: commanded}
        return resets | {SCHEDULE: scheduled} if scheduled else resets

    def next_reset(self, now: Instant) -> UtcSeconds:
        """Return the time of the next scheduled reset, or 0 if there is no schedule."""
        return self._scheduled.following(now.wall // SECOND_NS)

    def on_level(self, end: End) -> None:
        """Tell the index of trade amendments how far the partition has been read.

        The argument `end` is ignored, because it can be ahead of the records that have been delivered.
        """
        self.amendments.end = self._subscription.end


async def wait_for_reference_data(readers: Mapping[str, OperatorReader], participant: str | None = None) -> None:
    """Wait until each partition has reference data and all of it has been read.

    If `participant` is given, also wait until each partition knows that participant.
    """
    for partition, reader in readers.items():
        while not (
            reader.caught_up and reader.end and (participant is None or participant in reader.state.participants)
        ):
            if reader.caught_up:
                log.info("waiting for reference data", partition=partition, participant=participant)
            reader.changed.clear()
            await reader.changed.wait()
