"""Keeps a node's own NATS server from holding up the others.

A slow server hands over its leaderships, by the rules of `slow_policy.py`. One whose disk has stalled, or whose link is
congested, is suspended by those of `stall_policy.py`. Nothing here touches that disk from the event loop.
"""

import asyncio
import math
import os
import random
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import msgspec
from nats.aio.msg import Msg

from ordinal.exchange.operating_system import find_process, resume_process, suspend_process, sync_data
from ordinal.exchange.streams.api import LogError
from ordinal.exchange.streams.jetstream.connection import Connection
from ordinal.exchange.streams.jetstream.log_admin import hand_over_leadership
from ordinal.exchange.streams.jetstream.log_info import LogInfo
from ordinal.exchange.streams.jetstream.log_reader import NatsLogReader
from ordinal.exchange.streams.jetstream.outside_view import OutsideView
from ordinal.exchange.streams.jetstream.slow_policy import Comparison, LinkPolicy
from ordinal.exchange.streams.jetstream.stall_policy import ROUND_S, StallPolicy, is_dispensable
from ordinal.exchange.streams.jetstream.store_checks import StoreWatcher, list_led_logs
from ordinal.exchange.telemetry.log import logger
from ordinal.exchange.telemetry.status import DiskStall, SlowCause, SlowServer, StallResponse
from ordinal.runtime.tasks import start_awaited
from ordinal.runtime.times import MonotonicSeconds

_PROGRAM = "nats-server"
_SOUNDNESS, _TRANSFER, _BULLETINS = "disk", "transfer", "bulletin"
"""Each takes the place of a connection's instance in the subject of a probe, which every NATS user may already send."""
_SOUND, _UNSOUND = b"sound", b"unsound"
_TIMEOUT_S, _TRANSFER_TIMEOUT_S = 1.0, 4.0
_SLOW_SERVER_TIMEOUT_S = 30.0
"""A server with a slow disk answers only after several syncs."""
_BULLETIN_S = 10.0
"""How long a bulletin counts."""
_GROUPS_S = 30.0
"""The interval at which the servers of each log are looked up."""
_CHECK_S, _PAUSE_S = 0.25, 5.0
"""How soon a finding is acted on, and the pause before a lasting one is acted on again."""
log = logger()


class _Bulletin(msgspec.Struct):
    """What a node sends to the others in each round. It gets through a link on which status polls time out."""

    server: str
    sync_s: float
    can_store: bool
    slowness: SlowServer | None


class ServerGuard:
    """Guards the server that `watcher` watches, and whose config file is `server_config`.

    `name_indexer` returns the name of the indexer on a server's node.
    """

    def __init__(
        self, connection: Connection, watcher: StoreWatcher, server_config: Path, name_indexer: Callable[[str], str]
    ) -> None:
        self.stall: DiskStall | None = None
        """None unless the disk is stalled, or the server is still suspended for that."""
        self._slowness: SlowServer | None = None
        self._connection = connection
        self._view = OutsideView(connection.address, connection.process)
        self._watcher = watcher
        self._server = watcher.server
        self._server_config = server_config
        self._name_indexer = name_indexer
        self._policy = StallPolicy()
        self._link = LinkPolicy()
        self._syncs = Comparison()
        self._response: StallResponse | None = None
        self._groups: dict[str, set[str]] = {partition: set() for partition in connection.address.partitions}
        """The servers of each log, as last reported. A stalled leader does not report them."""
        self._answering: set[str] = set()
        """The other servers that have answered in time in the latest round."""
        self._bulletins: dict[str, tuple[MonotonicSeconds, _Bulletin]] = {}

    def start(self) -> None:
        """Guard the server until the connection is closed, and then leave it running."""
        connection = self._connection
        connection.serve(self._name_subject(self._server, _SOUNDNESS), self._answer_soundness)
        connection.subscribe(self._name_subject(self._server, _BULLETINS), self._on_bulletin)
        connection.spawn(self._view.stay_connected(self._listen))
        connection.spawn(self._look_up_groups_forever())
        connection.spawn(self._test_links_forever())
        connection.spawn(self._hand_over_forever())
        connection.spawn(self._play_rounds())

    def list_slow_servers(self) -> list[SlowServer]:
        """Return the servers that this node and the others have found slow."""
        reported = (bulletin.slowness for bulletin in self._list_bulletins())
        return [slowness for slowness in (self._slowness, *reported) if slowness is not None]

    async def _play_rounds(self) -> None:
        self._resume()  # the previous indexer may have been killed while the server was suspended
        sync = start_awaited(asyncio.to_thread(_time_sync_in, self._watcher.directory))
        try:
            while True:
                self._connection.spawn(self._compare_round_trips())  # on a slow link, this outlasts the round
                await asyncio.sleep(ROUND_S)
                sync_s = sync.result() if sync.done() else ROUND_S
                self._compare_syncs(sync_s)
                self._policy.observe(sync.done(), self._link.is_congested)
                if sync.done():
                    sync = start_awaited(asyncio.to_thread(_time_sync_in, self._watcher.directory))
                if self._policy.needs_decision:
                    self._policy.decide(await self._has_quorum_without_server())
                self._response = self._apply_policy()
                self._report_stall()
                self._report_slowness()
                self._send_bulletin(sync_s)
        finally:
            sync.cancel()
            if self._policy.suspends:
                self._resume()

    # --- the other nodes

    def _name_subject(self, server: str, topic: str) -> str:
        return self._connection.subjects.owner(self._name_indexer(server), topic)

    def _listen(self, connection: Connection) -> None:
        """Subscribe on the outside view's connection, which works when the node's own server does not."""
        connection.serve(self._name_subject(self._server, _TRANSFER), self._answer_transfer)
        connection.subscribe(self._name_subject(self._server, _BULLETINS), self._on_bulletin)

    async def _ask(self, connection: Connection, server: str, topic: str, timeout_s: float) -> bool:
        """Return whether another server's node answers that all is well."""
        own_url = self._connection.address.servers[0]
        try:
            return await connection.request(self._name_subject(server, topic), own_url.encode(), timeout_s) == _SOUND
        except ConnectionError:
            return False

    def _list_others(self) -> list[str]:
        return sorted(set[str]().union(*self._groups.values()) - {self._server})

    async def _look_up_groups_forever(self) -> None:
        while True:
            await self._fetch_infos(self._view.connection)
            await asyncio.sleep(_GROUPS_S if all(self._groups.values()) else ROUND_S)

    async def _fetch_infos(self, connection: Connection) -> dict[str, LogInfo]:
        """Return the state of each partition whose leader answers, and note its servers."""
        infos: dict[str, LogInfo] = {}

        async def fetch(partition: str) -> None:
            with suppress(ConnectionError, LogError):  # the indexer reports a log that is not this venue's
                info = infos[partition] = await NatsLogReader(connection, partition).fetch_info()
                self._groups[partition] = info.list_servers() or {self._server}

        await asyncio.gather(*map(fetch, self._groups))
        return infos

    def _send_bulletin(self, sync_s: float) -> None:
        store = self._watcher.status
        can_store = not self._policy.is_stalled and (store is None or not store.is_stopped)
        bulletin = msgspec.msgpack.encode(_Bulletin(self._server, sync_s, can_store, self._slowness))
        for server in self._list_others():
            for connection in (self._connection, self._view.connection):  # either may lead to the slow server
                connection.publish(self._name_subject(server, _BULLETINS), bulletin)

    async def _on_bulletin(self, message: Msg) -> None:
        with suppress(msgspec.DecodeError, UnicodeDecodeError):
            bulletin = msgspec.msgpack.decode(message.data, type=_Bulletin)
            if bulletin.server in self._list_others():
                self._bulletins[bulletin.server] = time.monotonic(), bulletin

    def _list_bulletins(self) -> list[_Bulletin]:
        oldest = time.monotonic() - _BULLETIN_S
        return [bulletin for received_at, bulletin in self._bulletins.values() if received_at > oldest]

    # --- a slow server

    @property
    def _is_slow(self) -> bool:
        return self._link.is_slow or self._syncs.is_slow

    def _compare_syncs(self, own_s: float) -> None:
        reported = {bulletin.server: bulletin.sync_s for bulletin in self._list_bulletins()}
        self._syncs.observe(own_s, [reported.get(server, math.inf) for server in self._list_others()])

    async def _compare_round_trips(self) -> None:
        round_trips = await self._view.measure_round_trips([self._server, *self._list_others()])
        own_s = round_trips.pop(self._server)
        self._link.observe_round_trips(own_s, round_trips.values())
        self._answering = {server for server, seconds in round_trips.items() if math.isfinite(seconds)}

    async def _test_links_forever(self) -> None:
        while True:
            await asyncio.sleep(_CHECK_S)
            if self._link.needs_transfers and self._view.connection.connected:
                has_passed, have_others_passed = await asyncio.gather(self._view.try_transfer(), self._test_others())
                self._link.observe_transfers(has_passed, have_others_passed)
                await asyncio.sleep(_PAUSE_S if self._link.is_cleared else ROUND_S)

    async def _test_others(self) -> bool:
        """Return whether any other node passes a transfer that does not involve this one."""
        if self._policy.suspends:
            return False  # only this node's own result can end a congestion, so their links are spared
        connection = self._view.connection
        asked = [start_awaited(self._ask(connection, it, _TRANSFER, _TRANSFER_TIMEOUT_S)) for it in self._list_others()]
        try:
            for answer in asyncio.as_completed(asked):
                if await answer:
                    return True
            return False
        finally:
            for task in asked:
                task.cancel()

    async def _answer_transfer(self, asker_url: bytes) -> bytes:
        if self._view.is_transferring or self._view.connection.url.encode() == asker_url:
            return _UNSOUND
        return _SOUND if await self._view.try_transfer(is_strict=True) else _UNSOUND

    async def _hand_over_forever(self) -> None:
        while True:
            await asyncio.sleep(_CHECK_S)
            if self._is_slow and self._response is not StallResponse.SUSPENDED:
                with suppress(ConnectionError):
                    led = await list_led_logs(self._connection, self._server, _SLOW_SERVER_TIMEOUT_S)
                    partitions = [name for name in self._groups if self._connection.subjects.log_name(name) in led]
                    await asyncio.gather(*map(self._hand_over, partitions))
                await asyncio.sleep(_PAUSE_S)

    async def _hand_over(self, partition: str) -> None:
        fast = self._answering - {slowness.server for slowness in self.list_slow_servers()}
        if self._is_slow and (successors := sorted(fast & self._groups[partition])):
            successor = random.choice(successors)
            log.warning("handing over a slow server's leadership", partition=partition, successor=successor)
            with suppress(ConnectionError):
                await hand_over_leadership(self._connection, partition, successor)

    # --- suspending the server

    async def _answer_soundness(self, _: bytes) -> bytes:
        return _SOUND if self._policy.is_sound and self._watcher.is_storing else _UNSOUND

    async def _has_quorum_without_server(self) -> bool | None:
        """Return whether the other servers are a quorum of every log, or None if this node cannot find out."""
        if not self._policy.blames_link:
            sound, catching_up = await asyncio.gather(self._list_sound(), self._list_catching_up())
            return is_dispensable(self._server, self._groups.values(), sound - catching_up)
        # Further questions would take too long on this link. A server that is catching up is still the better partner.
        if not self._answering:
            return None
        not_storing = {bulletin.server for bulletin in self._list_bulletins() if not bulletin.can_store}
        return is_dispensable(self._server, self._groups.values(), self._answering - not_storing)

    async def _list_catching_up(self) -> set[str]:
        """Return the servers that lag in a log that still works. The other logs have no quorum left to lose."""
        working = [info for info in (await self._fetch_infos(self._connection)).values() if info.shows_quorum]
        return {server for info in working for server in info.list_servers() - info.list_current()}

    async def _list_sound(self) -> set[str]:
        others = self._list_others()
        answers = await asyncio.gather(*(self._ask(self._connection, it, _SOUNDNESS, _TIMEOUT_S) for it in others))
        return {server for server, is_sound in zip(others, answers, strict=True) if is_sound}

    def _apply_policy(self) -> StallResponse | None:
        """Suspend or resume the server. Return how a fault is being handled, or None if there is none."""
        has_fault = self._policy.is_stalled or self._link.is_congested
        if self._policy.suspends:
            pid = find_process(_PROGRAM, self._server_config)  # in each round, because it may have been restarted
            if pid is not None and suspend_process(pid):
                return StallResponse.SUSPENDED
            return StallResponse.OUT_OF_REACH if has_fault else None
        if self._response is StallResponse.SUSPENDED:
            self._resume()
        return StallResponse.NEEDED if has_fault else None

    def _resume(self) -> None:
        if (pid := find_process(_PROGRAM, self._server_config)) is not None:
            resume_process(pid)

    # --- reporting

    def _report_stall(self) -> None:
        directory, previous = str(self._watcher.directory), self.stall
        response = None if self._policy.blames_link else self._response
        self.stall = None if response is None else DiskStall(self._server, directory, response)
        if self.stall != previous:
            if response is None:
                log.info("disk recovered", server=self._server, directory=directory)
            else:
                log.error("disk stalled", server=self._server, directory=directory, response=response.value)

    def _report_slowness(self) -> None:
        previous, current = self._slowness, self._find_slowness()
        self._slowness = current
        if current is None:
            if previous is not None:
                log.info("server no longer slow", server=self._server)
        elif previous is None or (current.cause, current.response) != (previous.cause, previous.response):
            response = "hands_over" if current.response is None else current.response.value
            log.warning("server slow", server=self._server, cause=current.cause.value, response=response)

    def _find_slowness(self) -> SlowServer | None:
        if self.stall is not None:
            return None
        if self._response is not None:
            return SlowServer(self._server, SlowCause.CONGESTION, response=self._response)
        if self._syncs.is_slow:
            return self._describe(SlowCause.SYNC, self._syncs)
        if self._link.is_distant and math.isfinite(self._link.round_trips.own_s):  # other checks report silence
            return self._describe(SlowCause.ROUND_TRIP, self._link.round_trips)
        return None

    def _describe(self, cause: SlowCause, times: Comparison) -> SlowServer:
        return SlowServer(self._server, cause, round(1000 * times.own_s), math.ceil(1000 * times.majority_s))


def _time_sync_in(directory: Path) -> float:
    """Return the seconds until the disk has stored a byte or has refused it. A full or failed disk is not stalled."""
    with suppress(OSError), tempfile.TemporaryFile(dir=directory) as file:
        os.write(file.fileno(), b"\0")
        started = time.monotonic()
        sync_data(file.fileno())
        return time.monotonic() - started
    return 0.0
