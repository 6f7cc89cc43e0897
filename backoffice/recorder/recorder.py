"""Runs the recorder: connects, commits what arrives, and reconnects with backoff."""

import asyncio
import logging
import time
from collections.abc import Sequence
from concurrent.futures import Executor, ThreadPoolExecutor

from backoffice.config.model import DropCopyConfig, Source
from backoffice.database.store import RoleLock
from backoffice.errors import reason_of
from backoffice.recorder.recording import Recording
from backoffice.recorder.store import commit_batch, load_state
from backoffice.shutdown import wait_for_stop
from gateway.fix.dictionary.data_dictionary import FIXT, DataDictionary
from gateway.fix.dictionary.tags import TRADE_CAPTURE_REPORT_REQUEST
from gateway.fix.limits import Limits
from gateway.fix.session.events import Event
from gateway.fix.session.settings import SessionSettings
from gateway.fix.session.state import SequenceState
from gateway.initiator import Initiator

_log = logging.getLogger(__name__)

_MIN_BACKOFF_S = 0.1
_MAX_BACKOFF_S = 5
_MAX_REJECTED_BACKOFF_S = 60
"""The longest delay after a rejected Logon. Venues lock out a session that fails too often."""


async def run_recorder(config: DropCopyConfig, lock: RoleLock, stop: asyncio.Event) -> None:
    """Record until `stop` is set, then log out.

    DatabaseUnavailableError and RoleLockError close the connection and propagate. Nothing uncommitted was
    acknowledged, so the next call requests it again.
    """
    password = (config.source.read_password() or "").encode()
    # Leaving this block waits for a commit in progress, even after a cancellation.
    with ThreadPoolExecutor(1, "recorder") as thread:
        stored = await asyncio.wrap_future(thread.submit(load_state, lock))
        await _Recorder(config.source, password, Recording(config, password, *stored), lock, thread, stop).run()


def build_settings(source: Source) -> SessionSettings:
    """Return session settings that accept any message type, tag and group."""
    version = source.fix_version
    return SessionSettings(
        source.sender_comp_id.encode(),
        source.target_comp_id.encode(),
        DataDictionary(FIXT, b"9") if version == "FIX.5.0SP2" else DataDictionary(version.encode()),
        limits=Limits(message_bytes=1_048_576, heart_bt_int_max_s=max(300, source.heartbeat_s)),
        report_messages=True,
        report_gaps=True,
    )


class _Recorder:
    def __init__(
        self,
        source: Source,
        password: bytes,
        recording: Recording,
        lock: RoleLock,
        thread: Executor,
        stop: asyncio.Event,
    ) -> None:
        self._source, self._password, self._recording = source, password, recording
        self._lock, self._thread, self._stop = lock, thread, stop
        self._settings = build_settings(source)
        self._tls = source.tls.create_context() if source.tls else None
        self._initiator = Initiator(self._settings, self._on_events)
        self._committing = asyncio.Lock()

    async def run(self) -> None:
        await self._commit()
        tasks = asyncio.create_task(self._reconnect()), asyncio.create_task(self._refresh())
        try:
            await asyncio.gather(*tasks)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _refresh(self) -> None:
        """Show every second that the recorder is running, and log out when it stops."""
        while not await wait_for_stop(self._stop, 1):
            await self._commit()
        self._initiator.logout()

    async def _reconnect(self) -> None:
        delay_s, logged = 0.0, None
        while not await wait_for_stop(self._stop, delay_s):
            began = time.monotonic()
            reason = self._recording.on_disconnected(await self._run_connection())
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
        source = self._source
        self._initiator = Initiator(self._settings, self._on_events, self._recording.prepare_logon(time.time_ns()))
        try:
            await self._initiator.connect(*source.connect, self._tls)
        except OSError as error:
            return f"cannot connect to {source.connect}: {reason_of(error)}"
        username = (source.username or "").encode()
        return await self._initiator.run(source.heartbeat_s, username=username, password=self._password)

    async def _on_events(self, events: Sequence[Event], numbers: SequenceState) -> None:
        request = self._recording.on_events(events, numbers, time.time_ns())
        await self._commit()
        if self._stop.is_set() or self._recording.must_reconnect:
            self._initiator.logout()
        elif request:
            self._initiator.send(TRADE_CAPTURE_REPORT_REQUEST, request)

    async def _commit(self) -> None:
        # Not `async with`: after a failure, another commit would store sequence numbers beyond the lost rows.
        await self._committing.acquire()
        state, batch = self._recording.take_batch(time.time_ns())
        await asyncio.wrap_future(self._thread.submit(commit_batch, self._lock, state, batch))
        self._committing.release()
