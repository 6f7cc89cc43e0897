"""Watches the store of a node's own NATS server, and resumes the server after a full disk (decision 99).

A server that cannot write disables JetStream, and enables it again only when it restarts or reloads its config.
"""

import asyncio
import shutil
from contextlib import suppress
from pathlib import Path

import msgspec

from ordinal.exchange.streams.jetstream.connection import Connection
from ordinal.exchange.telemetry.log import logger
from ordinal.exchange.telemetry.status import StoreStatus

RESUME_BYTES = 8 * 1024 * 1024
"""The free space at which a stopped store is resumed."""
_POLL_S = _TIMEOUT_S = 1.0
_RELOAD_S = 5.0
"""The time that a reload may take, and the pause after it."""
log = logger()


class _Identity(msgspec.Struct):
    id: str


class _Limits(msgspec.Struct):
    max_storage: int = 0


class _Usage(msgspec.Struct):
    disabled: bool = False
    storage: int = 0
    config: _Limits = msgspec.field(default_factory=_Limits)


class _Report(msgspec.Struct):
    """The fields of a server's JSZ response that the watcher uses."""

    server: _Identity
    data: _Usage = msgspec.field(default_factory=_Usage)


class StoreWatcher:
    """Watches the server named `server`, whose store is `directory`. `status` is None until the disk has been read."""

    def __init__(self, connection: Connection, server: str, directory: Path, least_bytes: int) -> None:
        self.status: StoreStatus | None = None
        self._connection = connection
        self._server = server
        self._directory = directory
        self._least_bytes = least_bytes

    async def run(self) -> None:
        """Poll the server and its disk until cancelled."""
        while True:
            report = await self._fetch_report()
            self.status = status = await self._measure(_Usage() if report is None else report.data)
            if report is not None and status is not None and status.is_stopped and status.free_bytes >= RESUME_BYTES:
                log.warning("resuming the NATS server's store", server=self._server, free_bytes=status.free_bytes)
                with suppress(ConnectionError):
                    await self._connection.request(self._connection.subjects.reload(report.server.id), b"", _RELOAD_S)
                await asyncio.sleep(_RELOAD_S)
            await asyncio.sleep(_POLL_S)

    async def _fetch_report(self) -> _Report | None:
        request = msgspec.json.encode({"server_name": self._server, "exact_match": True})
        try:
            reply = await self._connection.request(self._connection.subjects.stores, request, _TIMEOUT_S)
        except ConnectionError:
            return None  # the partitions' checks report a server that is down
        return msgspec.json.decode(reply, type=_Report)

    async def _measure(self, usage: _Usage) -> StoreStatus | None:
        try:
            free_bytes = (await asyncio.to_thread(shutil.disk_usage, self._directory)).free
        except OSError:
            return None  # the store has been moved away, or the server has not created it yet
        below_limit = max(0, usage.config.max_storage - usage.storage)
        is_limited = usage.config.max_storage > 0 and below_limit < free_bytes
        free_bytes = below_limit if is_limited else free_bytes
        return StoreStatus(self._server, free_bytes, free_bytes < self._least_bytes, is_limited, usage.disabled)
