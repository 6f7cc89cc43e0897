"""Suspends a node's NATS server while its disk is stalled. `stall_policy.py` has the rules.

Nothing here touches that disk from the event loop.
"""

import asyncio
import os
import tempfile
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path

from ordinal.exchange.operating_system import find_process, resume_process, suspend_process, sync_data
from ordinal.exchange.streams.jetstream.connection import Connection
from ordinal.exchange.streams.jetstream.stall_policy import ROUND_S, StallPolicy, is_dispensable
from ordinal.exchange.streams.jetstream.store_checks import StoreWatcher
from ordinal.exchange.streams.jetstream.tailer import LogTailer
from ordinal.exchange.telemetry.log import logger
from ordinal.exchange.telemetry.status import DiskStall, StallResponse
from ordinal.runtime.tasks import start_awaited

_PROGRAM = "nats-server"
_INSTANCE = "disk"
"""Takes the place of a connection's instance in the subject of a probe, which every NATS user may already send."""
_SOUND, _UNSOUND = b"sound", b"unsound"
_TIMEOUT_S = 1.0
log = logger()


class StallGuard:
    """Guards the server that `watcher` watches, and whose config file is `server_config`.

    `name_indexer` returns the name of the indexer on a server's node.
    """

    def __init__(
        self,
        connection: Connection,
        tailers: Mapping[str, LogTailer],
        watcher: StoreWatcher,
        server_config: Path,
        name_indexer: Callable[[str], str],
    ) -> None:
        self.status: DiskStall | None = None
        """None unless the disk is stalled, or the server is still suspended."""
        self._connection = connection
        self._tailers = tailers
        self._watcher = watcher
        self._server_config = server_config
        self._name_indexer = name_indexer
        self._policy = StallPolicy()
        self._groups: dict[str, set[str]] = {}
        """The servers of each log, as last reported. A stalled leader does not report them."""

    async def run(self) -> None:
        """Guard the server until cancelled, and then leave it running."""
        self._connection.serve(self._connection.subjects.owner(self._connection.process, _INSTANCE), self._answer)
        self._resume()  # the previous indexer may have been killed while the server was suspended
        sync = start_awaited(asyncio.to_thread(_sync_file_in, self._watcher.directory))
        try:
            while True:
                await asyncio.sleep(ROUND_S)
                self._policy.observe_disk(sync.done())
                if sync.done():
                    sync.result()
                    sync = start_awaited(asyncio.to_thread(_sync_file_in, self._watcher.directory))
                self._note_groups()
                if self._policy.needs_decision:
                    self._policy.decide(await self._has_quorum_without_server())
                self._report(self._apply_policy())
        finally:
            sync.cancel()
            if self._policy.suspends:
                self._resume()

    async def _answer(self, _: bytes) -> bytes:
        return _SOUND if self._policy.is_sound and self._watcher.is_storing else _UNSOUND

    def _note_groups(self) -> None:
        for name, tailer in self._tailers.items():
            if tailer.info is not None and (cluster := tailer.info.cluster) is not None:
                self._groups[name] = {str(cluster.leader), *(follower.name for follower in cluster.followers)}

    async def _has_quorum_without_server(self) -> bool:
        groups = [self._groups.get(name, set()) for name in self._tailers]
        candidates = sorted(set().union(*groups) - self._list_catching_up() - {self._watcher.server})
        answers = await asyncio.gather(*map(self._is_sound, candidates))
        sound = (server for server, is_sound in zip(candidates, answers, strict=True) if is_sound)
        return is_dispensable(self._watcher.server, groups, sound)

    def _list_catching_up(self) -> set[str]:
        """Return the servers that lag in a log that still works. The other logs have no quorum left to lose."""
        working = [it.info for it in self._tailers.values() if it.info is not None and it.info.shows_quorum]
        clusters = [info.cluster for info in working if info.cluster is not None]
        return {follower.name for cluster in clusters for follower in cluster.followers if not follower.current}

    async def _is_sound(self, server: str) -> bool:
        subject = self._connection.subjects.owner(self._name_indexer(server), _INSTANCE)
        try:
            return await self._connection.request(subject, b"", _TIMEOUT_S) == _SOUND
        except ConnectionError:
            return False

    def _apply_policy(self) -> StallResponse | None:
        """Suspend or resume the server. Return how a stall is being handled, or None if there is none."""
        if self._policy.suspends:
            pid = find_process(_PROGRAM, self._server_config)  # in each round, because it may have been restarted
            if pid is not None and suspend_process(pid):
                return StallResponse.SUSPENDED
            return StallResponse.OUT_OF_REACH if self._policy.is_stalled else None
        if self.status is not None and self.status.response is StallResponse.SUSPENDED:
            self._resume()
        return StallResponse.NEEDED if self._policy.is_stalled else None

    def _resume(self) -> None:
        if (pid := find_process(_PROGRAM, self._server_config)) is not None:
            resume_process(pid)

    def _report(self, response: StallResponse | None) -> None:
        server, directory, previous = self._watcher.server, str(self._watcher.directory), self.status
        self.status = None if response is None else DiskStall(server, directory, response)
        if self.status != previous:
            if response is None:
                log.info("disk recovered", server=server, directory=directory)
            else:
                log.error("disk stalled", server=server, directory=directory, response=response.value)


def _sync_file_in(directory: Path) -> None:
    """Block until the disk has stored a byte or has refused it. A disk that is full or has failed is not stalled."""
    with suppress(OSError), tempfile.TemporaryFile(dir=directory) as file:
        os.write(file.fileno(), b"\0")
        sync_data(file.fileno())
