"""Keeps a node's own NATS server from holding up the other servers when it is stalled or slow.

Each node's indexer runs a *guard*, which monitors the node's server. The guard can move the server's leaderships to
other servers, and can suspend the server's process.

`guard_policy.py` makes the decisions. This module does the I/O: it takes the measurements, performs the actions, and
answers the guards of the other nodes. It touches the server's disk only from a thread, because that disk may be
stalled.
"""

import asyncio
import math
import os
import random
import tempfile
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import assert_never

import msgspec
from nats.aio.msg import Msg

from exchange.runtime.operating_system import find_process, resume_process, suspend_process, sync_data
from exchange.runtime.tasks import start_awaited
from exchange.streams.api import LogError
from exchange.streams.jetstream import guard_events as events
from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.guard_policy import GuardPolicy
from exchange.streams.jetstream.log_admin import hand_over_leadership
from exchange.streams.jetstream.log_reader import NatsLogReader
from exchange.streams.jetstream.stall_policy import ROUND_S
from exchange.streams.jetstream.store_checks import StoreWatcher, is_server_storing, list_led_logs
from exchange.streams.jetstream.tailer import LogTailer
from exchange.streams.jetstream.viewpoint import Viewpoint, choose_neighbours
from exchange.telemetry.log import logger
from exchange.telemetry.status import DiskStall, SlowServer

_PROGRAM = "nats-server"
_SOUNDNESS, _TRANSFER, _BULLETINS = "disk", "transfer", "bulletin"
"""The topics of the messages between the nodes' `ServerGuard`s. A topic is the last token of a NATS subject.

These subjects share the prefix of the liveness probes (`Subjects.owner`). Every NATS user may already publish under
that prefix, so the guards need no additional permission.
"""
_SOUND, _UNSOUND = b"sound", b"unsound"
_PROMPT_S, _TIMEOUT_S, _TRANSFER_TIMEOUT_S = 0.25, 1.0, 4.0
_SLOW_SERVER_TIMEOUT_S = 30.0
"""The timeout for asking a slow server which logs it leads.

It is long, because a server with a slow disk answers only after several syncs.
"""
_CHECK_S = 0.25
"""The interval at which the guard checks whether to test a network link, or to move leaderships off its server."""
log = logger()


class ServerGuard:
    """Monitors this node's NATS server. If it is slow or stalled, moves its leaderships away or suspends its process.

    `watcher` gives the server's name and data directory. `server_config` is the path of the server's config file, which
    identifies the server's process. `name_indexer` maps any server's name to the name of the indexer on the same node.
    """

    def __init__(
        self,
        connection: Connection,
        tailers: Mapping[str, LogTailer],
        watcher: StoreWatcher,
        server_config: Path,
        name_indexer: Callable[[str], str],
    ) -> None:
        self._connection = connection
        self._tailers = tailers
        self._watcher = watcher
        self._server = watcher.server
        self._server_config = server_config
        self._name_indexer = name_indexer
        address, process = connection.address, connection.process
        self._home = Viewpoint(address, process, address.servers[0])
        """A separate connection to this node's own server. Unlike the main connection, it never fails over."""
        self._views = {url: Viewpoint(address, process, url) for url in choose_neighbours(address)}
        self._policy = GuardPolicy(self._server, str(watcher.directory), address.partitions, self._views)

    @property
    def stall(self) -> DiskStall | None:
        """The current disk stall, or None. It stays set while the server is suspended because of the stall."""
        return self._policy.stall

    def start(self) -> None:
        """Start the monitoring tasks, which run until the connection closes.

        If the guard has suspended the server, it resumes the server when these tasks end.
        """
        connection = self._connection
        connection.serve(self._name_subject(self._server, _SOUNDNESS), self._answer_soundness)
        connection.spawn(self._play_rounds())
        if self._views:
            connection.spawn(self._home.stay_connected(self._serve_transfers))
            connection.spawn(self._check_forever(events.HandOverDue()))
        for view in self._views.values():
            connection.spawn(view.stay_connected(self._subscribe_to_bulletins))
            connection.spawn(self._look_up_groups(view))
            connection.spawn(self._check_forever(events.LinkTestDue(view.url)))

    def list_slow_servers(self) -> list[SlowServer]:
        """Return the NATS servers that are slow. Each node judges its own server, and tells the other nodes."""
        return self._policy.list_slow_servers(time.monotonic())

    async def _step(self, observation: events.Observation) -> None:
        """Pass an observation to the policy, and perform the actions that the policy returns.

        If an action has a result, that result is passed to the policy in turn, as the next observation.
        """
        for action in self._policy.step(observation, time.monotonic()):
            await self._perform(action)

    async def _perform(self, action: events.Action) -> None:
        match action:
            case events.Measure(servers):
                self._start_measurements(servers)
            case events.AskSoundness(servers):
                await self._step(events.SoundnessAnswered(await self._list_sound(servers)))
            case events.Suspend():
                await self._step(events.SuspensionTried(self._suspend()))
            case events.Resume():
                if self._resume():
                    await self._step(events.Resumed())
            case events.SendBulletin(bulletin, servers):
                self._send_bulletin(bulletin, servers)
            case events.ProbeLink(link, neighbour):
                await self._step(await self._probe_link(self._views[link], neighbour))
            case events.ListLeaderships():
                await self._step(events.LeadershipsListed(await self._list_led_partitions()))
            case events.HandOver(successors):
                await asyncio.gather(*(self._hand_over(*each) for each in successors.items()))
            case events.Pause(seconds):
                await asyncio.sleep(seconds)
            case _:
                assert_never(action)

    # --- observing

    async def _play_rounds(self) -> None:
        await self._step(events.Started())
        sync = start_awaited(asyncio.to_thread(_time_sync_in, self._watcher.directory))
        try:
            while True:
                await asyncio.sleep(ROUND_S)
                ended = self._observe_round(sync.result() if sync.done() else None)
                if sync.done():
                    sync = start_awaited(asyncio.to_thread(_time_sync_in, self._watcher.directory))
                previous_stall, previous_slowness = self._policy.stall, self._policy.slowness
                await self._step(ended)
                self._log_stall(previous_stall)
                self._log_slowness(previous_slowness)
        finally:
            sync.cancel()
            # Tell the policy that the guard is stopping, so that a suspended server is resumed. This `await` never
            # yields to the event loop, so a second cancellation cannot interrupt it.
            await self._step(events.Stopped())

    def _observe_round(self, sync_s: float | None) -> events.RoundEnded:
        views = self._views.values()
        reaches_neighbour = any(view.connection.connected for view in views)
        return events.RoundEnded(
            sync_s=sync_s,
            logs={partition: tailer.info for partition, tailer in self._tailers.items() if tailer.info is not None},
            heard_at=max((view.heard_at.get(self._server, -math.inf) for view in views), default=-math.inf),
            reaches_only_further_servers=self._connection.connected and not reaches_neighbour,
        )

    async def _check_forever(self, due: events.Observation) -> None:
        while True:
            await asyncio.sleep(_CHECK_S)
            await self._step(due)

    async def _look_up_groups(self, view: Viewpoint) -> None:
        """Find out which servers store each log. Ask through `view`, which is a connection to another node's server.

        This is a fallback. The guard normally gets the same information from the indexer's own requests to the leaders.
        But if this node's network is slow from the start, those requests may never be answered.
        """
        while unknown := self._policy.list_unknown_groups():
            await asyncio.sleep(ROUND_S)
            for partition in unknown:
                with suppress(ConnectionError, LogError):  # the indexer itself reports any LogError
                    info = await NatsLogReader(view.connection, partition).fetch_info()
                    await self._step(events.GroupFound(partition, info.list_servers()))

    def _start_measurements(self, servers: list[str]) -> None:
        self._connection.spawn(self._check_home())
        for view in self._views.values():
            self._connection.spawn(self._measure_round_trips(view, servers))

    async def _check_home(self) -> None:
        await self._step(events.HomeChecked(await is_server_storing(self._home.connection, self._server, _PROMPT_S)))

    async def _measure_round_trips(self, view: Viewpoint, servers: list[str]) -> None:
        await self._step(events.RoundTripsMeasured(view.url, await view.measure_round_trips(servers)))

    # --- the node's own server

    def _suspend(self) -> bool:
        pid = find_process(_PROGRAM, self._server_config)
        return pid is not None and suspend_process(pid)

    def _resume(self) -> bool:
        if (pid := find_process(_PROGRAM, self._server_config)) is not None:
            resume_process(pid)
        return pid is not None

    async def _list_led_partitions(self) -> list[str]:
        led = await list_led_logs(self._home.connection, self._server, _SLOW_SERVER_TIMEOUT_S)
        return [name for name in self._connection.address.partitions if self._connection.subjects.log_name(name) in led]

    async def _hand_over(self, partition: str, successors: list[str]) -> None:
        successor = random.choice(successors)
        log.warning("handing over a slow server's leadership", partition=partition, successor=successor)
        with suppress(ConnectionError):
            await hand_over_leadership(self._home.connection, partition, successor)

    # --- the other nodes

    def _name_subject(self, server: str, topic: str) -> str:
        return self._connection.subjects.owner(self._name_indexer(server), topic)

    async def _ask(self, connection: Connection, server: str, topic: str, timeout_s: float) -> bool:
        """Send a request on `topic` to the guard on the node of `server`. Return whether it replies _SOUND in time."""
        subject, own_url = self._name_subject(server, topic), self._home.url.encode()
        try:
            return await connection.request(subject, own_url, timeout_s) == _SOUND
        except ConnectionError:
            return False

    async def _list_sound(self, servers: list[str]) -> set[str]:
        answers = await asyncio.gather(*(self._ask(self._connection, it, _SOUNDNESS, _TIMEOUT_S) for it in servers))
        return {server for server, is_sound in zip(servers, answers, strict=True) if is_sound}

    async def _answer_soundness(self, _: bytes) -> bytes:
        return _SOUND if self._policy.is_sound and self._watcher.is_storing else _UNSOUND

    async def _probe_link(self, view: Viewpoint, neighbour: str | None) -> events.LinkTested:
        async def probe_neighbour() -> bool:
            return neighbour is not None and await self._ask(view.connection, neighbour, _TRANSFER, _TRANSFER_TIMEOUT_S)

        has_passed, have_others_passed = await asyncio.gather(view.try_transfer(), probe_neighbour())
        return events.LinkTested(view.url, has_passed, have_others_passed)

    def _serve_transfers(self, connection: Connection) -> None:
        connection.serve(self._name_subject(self._server, _TRANSFER), self._answer_transfer)

    async def _answer_transfer(self, asker_url: bytes) -> bytes:
        views = self._views.values()
        view = next((it for it in views if it.url.encode() != asker_url and not it.is_transferring), None)
        return _SOUND if view is not None and await view.try_transfer(is_strict=True) else _UNSOUND

    def _send_bulletin(self, bulletin: events.Bulletin, servers: list[str]) -> None:
        for server in servers:
            for view in self._views.values():  # send through both other servers, because either may be slow
                view.connection.publish(self._name_subject(server, _BULLETINS), msgspec.msgpack.encode(bulletin))

    def _subscribe_to_bulletins(self, connection: Connection) -> None:
        connection.subscribe(self._name_subject(self._server, _BULLETINS), self._on_bulletin)

    async def _on_bulletin(self, message: Msg) -> None:
        with suppress(msgspec.DecodeError, UnicodeDecodeError):
            await self._step(msgspec.msgpack.decode(message.data, type=events.Bulletin))

    # --- logging

    def _log_stall(self, previous: DiskStall | None) -> None:
        current, directory = self._policy.stall, str(self._watcher.directory)
        if current != previous:
            if current is None:
                log.info("disk recovered", server=self._server, directory=directory)
            else:
                log.error("disk stalled", server=self._server, directory=directory, response=current.response.value)

    def _log_slowness(self, previous: SlowServer | None) -> None:
        current = self._policy.slowness
        if current is None:
            if previous is not None:
                log.info("server no longer slow", server=self._server)
        elif previous is None or (current.cause, current.response) != (previous.cause, previous.response):
            response = "hands_over" if current.response is None else current.response.value
            log.warning("server slow", server=self._server, cause=current.cause.value, response=response)


def _time_sync_in(directory: Path) -> float:
    """Return the seconds that it takes to fsync one byte in `directory`.

    Return 0 after an I/O error. The caller is looking for a disk that hangs, and a disk that reports an error does not
    hang.
    """
    with suppress(OSError), tempfile.TemporaryFile(dir=directory) as file:
        os.write(file.fileno(), b"\0")
        started = time.monotonic()
        sync_data(file.fileno())
        return time.monotonic() - started
    return 0.0
