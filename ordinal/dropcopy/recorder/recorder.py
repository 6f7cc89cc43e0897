"""Runs the recorder: loads its state, connects, commits what arrives, and reconnects with backoff."""

import asyncio
import logging
import time
from collections.abc import Sequence
from concurrent.futures import Executor, ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import fields

from sqlalchemy import insert, select, update

from exchange.runtime.tasks import report_long_wait, start_awaited
from exchange.runtime.times import SECOND_NS
from gateway.fix.dictionary.data_dictionary import FIXT, DataDictionary
from gateway.fix.session.events import Event, LoggedOn
from gateway.fix.session.settings import Limits, SessionSettings
from gateway.fix.session.state import SequenceState
from gateway.initiator import Initiator
from ordinal.dropcopy.config import DropCopyConfig, encode_values
from ordinal.dropcopy.database.bulk import insert_rows
from ordinal.dropcopy.database.log import read_open_holes, resolve_hole
from ordinal.dropcopy.database.schema import confirmations, dropcopy_log, epochs, holes, source, witness_ledger
from ordinal.dropcopy.database.store import RoleLock
from ordinal.dropcopy.errors import reason_of
from ordinal.dropcopy.recorder.batch import Batch, HoleKind, SourceState
from ordinal.dropcopy.recorder.logon import LogonBuilder, LogonHookError
from ordinal.dropcopy.recorder.recording import Recording
from ordinal.dropcopy.recorder.requests import PROBES_PER_LIMIT

_log = logging.getLogger(__name__)

_MIN_BACKOFF_S = 0.1
_MAX_BACKOFF_S = 5
_MAX_REJECTED_BACKOFF_S = 60
"""The longest delay after a rejected Logon. Venues lock out a session that fails too often."""


async def run_recorder(config: DropCopyConfig, lock: RoleLock, stop: asyncio.Event) -> None:
    """Record until `stop` is set, then log out.

    DatabaseUnavailableError and RoleLockError close the connection and propagate. No message is lost: the stored
    sequence number covers only committed messages, so the next call asks the venue to resend the rest.
    """
    logon = LogonBuilder(config)
    # Leaving this block waits for a commit in progress, even after a cancellation.
    with ThreadPoolExecutor(1, "recorder") as thread:
        stored = await asyncio.wrap_future(thread.submit(load_state, lock))
        await _Recorder(config, logon, Recording(config, logon, *stored), lock, thread, stop).run()


def build_settings(config: DropCopyConfig, logon: LogonBuilder) -> SessionSettings:
    """Return session settings that accept any message type, tag and group."""
    source, version = config.source, config.source.fix_version
    return SessionSettings(
        source.sender_comp_id.encode(),
        source.target_comp_id.encode(),
        DataDictionary(FIXT, b"9") if version == "FIX.5.0SP2" else DataDictionary(version.encode()),
        limits=Limits(message_bytes=1_048_576, heart_bt_int_max_s=max(300, source.heartbeat_s)),
        report_messages=True,
        report_gaps=True,
        header_fields=encode_values(config.profile.header_fields),
        resend_request_messages=config.profile.resend_request_messages or 0,
        complete_logon=logon.complete,
    )


class _Recorder:
    def __init__(
        self,
        config: DropCopyConfig,
        logon: LogonBuilder,
        recording: Recording,
        lock: RoleLock,
        thread: Executor,
        stop: asyncio.Event,
    ) -> None:
        self._config, self._recording = config, recording
        self._lock, self._thread, self._stop = lock, thread, stop
        self._settings = build_settings(config, logon)
        self._tls = config.source.tls.create_context() if config.source.tls else None
        self._initiator = Initiator(self._settings, self._on_events)
        self._committing = asyncio.Lock()
        self._starting = ExitStack()
        """Holds the context that logs a warning while the first Logon takes long. It is closed at that Logon."""
        self._disconnect_reason = "no answer yet"

    async def run(self) -> None:
        await self._commit()
        tasks = start_awaited(self._reconnect()), start_awaited(self._refresh())
        self._starting.enter_context(report_long_wait(self._report_wait))
        try:
            await asyncio.gather(*tasks)
        finally:
            self._starting.close()
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    def _report_wait(self, waited_s: int) -> None:
        venue, reason = self._config.source.connect, self._disconnect_reason
        _log.warning("recorder: still starting after %d s; waits for a Logon from %s: %s", waited_s, venue, reason)

    async def _refresh(self) -> None:
        """Run the periodic work at least every second, and log out once `stop` is set.

        Each round adopts a new confirmation, commits to show that the recorder is alive, and sends any due request.
        """
        period_s = min(1, self._config.monitoring.staleness_limit_s / PROBES_PER_LIMIT / 2)
        while not await wait_for_stop(self._stop, period_s):
            if confirmed_at := await asyncio.wrap_future(self._thread.submit(read_confirmation, self._lock)):
                self._recording.on_confirmation(confirmed_at, time.time_ns())
            await self._commit()
            self._recording.send_requests(self._initiator.send, time.time_ns())
        self._log_out()

    def _log_out(self) -> None:
        self._recording.on_logout_requested()
        self._initiator.logout()

    async def _reconnect(self) -> None:
        delay_s, logged = 0.0, None
        while not await wait_for_stop(
            self._stop, max(delay_s, self._recording.time_to_reset_ns(time.time_ns()) / SECOND_NS)
        ):
            began = time.monotonic()
            reason = self._disconnect_reason = self._recording.on_disconnected(await self._run_connection())
            await self._commit()
            if self._recording.is_logon_rejected:
                delay_s = min(max(1, 2 * delay_s), _MAX_REJECTED_BACKOFF_S)
            elif time.monotonic() - began > 2 * _MAX_BACKOFF_S:
                delay_s, logged = _MIN_BACKOFF_S, None
            else:
                delay_s = min(max(_MIN_BACKOFF_S, 2 * delay_s), _MAX_BACKOFF_S)
            if reason != logged and not self._stop.is_set():
                _log.warning("%s; reconnecting", reason)
                logged = reason

    async def _run_connection(self) -> str:
        """Serve one connection, and return why it ended; an empty string if the venue closed it."""
        source = self._config.source
        self._initiator = Initiator(self._settings, self._on_events, self._recording.prepare_logon(time.time_ns()))
        try:
            await self._initiator.connect(*source.connect, self._tls)
        except OSError as error:
            return f"cannot connect to {source.connect}: {reason_of(error)}"
        try:
            return await self._initiator.run(source.heartbeat_s, reset=self._config.profile.resets_at_logon)
        except LogonHookError as error:
            return str(error)

    async def _on_events(self, events: Sequence[Event], numbers: SequenceState) -> None:
        if any(isinstance(event, LoggedOn) for event in events):
            self._starting.close()
        self._recording.on_events(events, numbers, time.time_ns())
        await self._commit()
        if self._stop.is_set() or self._recording.must_reconnect:
            self._log_out()
        else:
            self._recording.send_requests(self._initiator.send, time.time_ns())

    async def _commit(self) -> None:
        # Not `async with`: after a failed commit, the lock must stay held. A later commit would store sequence numbers
        # beyond the rows that were lost.
        await self._committing.acquire()
        state, batch = self._recording.take_batch(time.time_ns())
        await asyncio.wrap_future(self._thread.submit(commit_batch, self._lock, state, batch))
        self._committing.release()


def load_state(lock: RoleLock) -> tuple[SourceState, int, set[int]]:
    """Return the state, the start time of its epoch, and the witnessed sequence numbers from `next_in` on."""
    with lock.write() as connection:
        state = SourceState(*connection.execute(select(*(source.c[it.name] for it in fields(SourceState)))).one())
        started_at = connection.scalar(select(epochs.c.started_at).filter_by(epoch=state.epoch))
        number = witness_ledger.c.first_seq_num  # from next_in on, each row covers a single number
        witnessed = connection.scalars(select(number).filter_by(epoch=state.epoch).where(number >= state.next_in))
        return state, started_at or 0, set(witnessed)


def read_confirmation(lock: RoleLock) -> int | None:
    """Return the time of the latest operator confirmation, unless a hole has been detected since."""
    with lock.database.read() as connection:
        confirmed_at = connection.scalar(
            select(confirmations.c.confirmed_at).order_by(confirmations.c.id.desc()).limit(1)
        )
        detected_at = connection.scalar(select(holes.c.detected_at).order_by(holes.c.id.desc()).limit(1))
    return confirmed_at if confirmed_at and confirmed_at > (detected_at or 0) else None


def commit_batch(lock: RoleLock, state: SourceState, batch: Batch) -> None:
    """Write a batch and the state after it in one transaction."""
    with lock.write() as connection:
        insert_rows(connection, dropcopy_log, batch.rows)
        insert_rows(connection, epochs, batch.epochs)
        insert_rows(connection, witness_ledger, batch.witnesses)
        if batch.holes:
            connection.execute(insert(holes), [hole._asdict() for hole in batch.holes])
        for first, last, kind, why, now in batch.resolutions:
            for row in read_open_holes(connection, first - 1):
                if row.position <= last and row.kind != HoleKind.UNRECOVERABLE:
                    resolve_hole(connection, row.id, kind, "recorder", why, now)
        connection.execute(update(source), vars(state))
    for hole in batch.holes:
        _log.warning("hole at log position %d: %s", hole.position, hole.detail)
    for resolution in batch.resolutions:
        _log.info("holes from log position %d are resolved: %s", resolution.first_position, resolution.why)


async def wait_for_stop(stop: asyncio.Event, timeout_s: float) -> bool:
    """Wait until `stop` is set or the timeout expires, and return whether it is set."""
    with suppress(TimeoutError):
        await asyncio.wait_for(stop.wait(), timeout_s)
    return stop.is_set()
