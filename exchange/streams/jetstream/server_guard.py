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
from collections.abc import Callable, Mapping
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
from ordinal.exchange.streams.jetstream.slow_policy import Comparison, LinkPolicy, NetworkPolicy
from ordinal.exchange.streams.jetstream.stall_policy import ROUND_S, StallPolicy, is_dispensable
from ordinal.exchange.streams.jetstream.store_checks import StoreWatcher, is_server_storing, list_led_logs
from ordinal.exchange.streams.jetstream.tailer import LogTailer
from ordinal.exchange.streams.jetstream.viewpoint import Viewpoint, choose_neighbours
from ordinal.exchange.telemetry.log import logger
from ordinal.exchange.telemetry.status import DiskStall, SlowCause, SlowServer, StallResponse
from ordinal.runtime.tasks import start_awaited
from ordinal.runtime.times import MonotonicSeconds

_PROGRAM = "nats-server"
_SOUNDNESS, _TRANSFER, _BULLETINS = "disk", "transfer", "bulletin"
"""Each takes the place of a connection's instance in the subject of a probe, which every NATS user may already send."""
_SOUND, _UNSOUND = b"sound", b"unsound"
_PROMPT_S, _TIMEOUT_S, _TRANSFER_TIMEOUT_S = 0.25, 1.0, 4.0
_SLOW_SERVER_TIMEOUT_S = 30.0
"""A server with a slow disk answers only after several syncs."""
_BULLETIN_S = 10.0
"""How long a bulletin counts."""
_LAGGING_ROUNDS = 5
"""The rounds in a row after which a follower counts as catching up. Under load, each is behind now and then."""
_HEARD_S = 4.0
"""A server that no neighbour has heard for this long is cut off or stopped, and so disturbs no other."""
_CHECK_S, _PAUSE_S = 0.25, 5.0
"""How soon a finding is acted on, and the pause before a lasting one is acted on again."""
log = logger()


class _Bulletin(msgspec.Struct):
    """What a node sends to the others in each round. It gets through a link on which status polls time out."""

    server: str
    sent_at: MonotonicSeconds
    """Orders the copies that arrive on different paths."""
    sync_s: float
    is_stalled: bool
    hands_over: bool
    lags_behind: set[str]
    """The leaders with which the server is catching up."""
    slowness: SlowServer | None


class ServerGuard:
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
        self.stall: DiskStall | None = None
        """None unless the disk is stalled, or the server is still suspended for that."""
        self._slowness: SlowServer | None = None
        self._connection = connection
        self._tailers = tailers
        self._watcher = watcher
        self._server = watcher.server
        self._server_config = server_config
        self._name_indexer = name_indexer
        self._policy = StallPolicy()
        address, process = connection.address, connection.process
        self._home = Viewpoint(address, process, address.servers[0])
        """The indexer's own connection leaves this server when it is slow."""
        self._is_prompt_at_home = False
        self._links = {Viewpoint(address, process, url): LinkPolicy() for url in choose_neighbours(address)}
        self._network = NetworkPolicy(self._links.values())
        self._syncs = Comparison()
        self._response: StallResponse | None = None
        self._groups: dict[str, set[str]] = {partition: set() for partition in connection.address.partitions}
        """The servers of each log, as last reported. A stalled leader does not report them."""
        self._lagging_rounds: dict[str, int] = {}
        """By leader: the rounds in a row in which this server has lagged behind it."""
        self._bulletins: dict[str, tuple[MonotonicSeconds, _Bulletin]] = {}

    def start(self) -> None:
        """Guard the server until the connection is closed, and then leave it running."""
        connection = self._connection
        connection.serve(self._name_subject(self._server, _SOUNDNESS), self._answer_soundness)
        connection.spawn(self._play_rounds())
        if self._links:
            connection.spawn(self._home.stay_connected(self._serve_transfers))
            connection.spawn(self._hand_over_forever())
        for view in self._links:
            connection.spawn(view.stay_connected(self._subscribe_to_bulletins))
            connection.spawn(self._look_up_groups(view))
            connection.spawn(self._test_link_forever(view))

    def list_slow_servers(self) -> list[SlowServer]:
        """Return the servers that this node and the others have found slow."""
        reported = (bulletin.slowness for bulletin in self._list_bulletins())
        return [slowness for slowness in (self._slowness, *reported) if slowness is not None]

    async def _play_rounds(self) -> None:
        self._resume()  # the previous indexer may have been killed while the server was suspended
        sync = start_awaited(asyncio.to_thread(_time_sync_in, self._watcher.directory))
        try:
            while True:
                await asyncio.sleep(ROUND_S)
                sync_s = sync.result() if sync.done() else ROUND_S
                self._observe_logs()
                self._observe_network()
                self._compare_syncs(sync_s)
                self._policy.observe(sync.done(), self._has_network_fault)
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

    def _serve_transfers(self, connection: Connection) -> None:
        connection.serve(self._name_subject(self._server, _TRANSFER), self._answer_transfer)

    def _subscribe_to_bulletins(self, connection: Connection) -> None:
        connection.subscribe(self._name_subject(self._server, _BULLETINS), self._on_bulletin)

    async def _ask(self, connection: Connection, server: str, topic: str, timeout_s: float) -> bool:
        """Return whether another server's node answers that all is well."""
        subject, own_url = self._name_subject(server, topic), self._home.url.encode()
        try:
            return await connection.request(subject, own_url, timeout_s) == _SOUND
        except ConnectionError:
            return False

    def _list_others(self) -> list[str]:
        return sorted(set[str]().union(*self._groups.values()) - {self._server})

    async def _look_up_groups(self, view: Viewpoint) -> None:
        """Ask for the servers of each log, because the tailers may never open on a link that is slow from the start."""
        while unknown := [partition for partition, group in self._groups.items() if not group]:
            await asyncio.sleep(ROUND_S)
            for partition in unknown:
                with suppress(ConnectionError, LogError):  # the indexer reports a log that is not this venue's
                    info = await NatsLogReader(view.connection, partition).fetch_info()
                    self._groups[partition] = info.list_servers() or {self._server}

    def _observe_logs(self) -> None:
        for partition, tailer in self._tailers.items():
            if tailer.info is not None:
                self._groups[partition] = tailer.info.list_servers()
        leaders = {str(info.leader) for info in self._list_working_logs() if self._server in info.list_lagging()}
        self._lagging_rounds = {leader: self._lagging_rounds.get(leader, 0) + 1 for leader in leaders}

    def _list_working_logs(self) -> list[LogInfo]:
        """Return the logs in which a follower's lag matters. The others have no quorum left to lose."""
        return [it.info for it in self._tailers.values() if it.info is not None and it.info.shows_quorum]

    def _list_answering(self) -> set[str]:
        """Return the other servers that a neighbour reaches in time, choosing the neighbour that reaches more."""
        return max((set(view.answering) - {self._server} for view in self._links), key=len, default=set())

    def _list_fit(self) -> set[str]:
        """Return the servers that could take over, without asking a question that a slow link would delay.

        A server that lags only behind this one is fit, because the fault is this one's.
        """
        unfit = {it.server for it in self._list_bulletins() if it.is_stalled or it.lags_behind - {self._server}}
        return self._list_answering() - unfit

    def _send_bulletin(self, sync_s: float) -> None:
        lags_behind = {leader for leader, rounds in self._lagging_rounds.items() if rounds >= _LAGGING_ROUNDS}
        bulletin = _Bulletin(
            server=self._server,
            sent_at=time.monotonic(),
            sync_s=sync_s,
            is_stalled=self._policy.is_stalled,
            hands_over=self._should_hand_over,
            lags_behind=lags_behind,
            slowness=self._slowness,
        )
        for server in self._list_others():
            for view in self._links:  # either may lead to a slow server
                view.connection.publish(self._name_subject(server, _BULLETINS), msgspec.msgpack.encode(bulletin))

    async def _on_bulletin(self, message: Msg) -> None:
        with suppress(msgspec.DecodeError, UnicodeDecodeError):
            bulletin = msgspec.msgpack.decode(message.data, type=_Bulletin)
            known = (it.sent_at for it in self._list_bulletins() if it.server == bulletin.server)
            if bulletin.sent_at > max(known, default=-math.inf) and bulletin.server in self._list_others():
                self._bulletins[bulletin.server] = time.monotonic(), bulletin

    def _list_bulletins(self) -> list[_Bulletin]:
        oldest = time.monotonic() - _BULLETIN_S
        return [bulletin for received_at, bulletin in self._bulletins.values() if received_at > oldest]

    # --- a slow server

    @property
    def _should_hand_over(self) -> bool:
        return self._network.should_hand_over or self._syncs.is_slow

    def _compare_syncs(self, own_s: float) -> None:
        reported = {bulletin.server: bulletin.sync_s for bulletin in self._list_bulletins()}
        self._syncs.observe(own_s, [reported.get(server, math.inf) for server in self._list_others()])

    def _observe_network(self) -> None:
        """Judge the measurements so far, and start the next ones, which can outlast a round."""
        now = time.monotonic()
        is_heard = any(view.heard_at.get(self._server, -math.inf) > now - _HEARD_S for view in self._links)
        self._network.observe_round(is_heard and self._is_prompt_at_home)
        self._is_prompt_at_home = False
        self._connection.spawn(self._ask_at_home())
        for view in self._links:
            self._connection.spawn(self._compare_round_trips(view))

    async def _ask_at_home(self) -> None:
        self._is_prompt_at_home = await is_server_storing(self._home.connection, self._server, _PROMPT_S)

    async def _compare_round_trips(self, view: Viewpoint) -> None:
        round_trips = await view.measure_round_trips([self._server, *self._list_others()])
        own_s = round_trips.pop(self._server)
        self._links[view].observe_round_trips(own_s, round_trips.values())

    async def _test_link_forever(self, view: Viewpoint) -> None:
        link = self._links[view]
        while True:
            await asyncio.sleep(_CHECK_S)
            if self._network.needs_transfers:
                has_passed, have_others_passed = await asyncio.gather(view.try_transfer(), self._test_neighbour(view))
                link.observe_transfers(has_passed, have_others_passed)
                await asyncio.sleep(_PAUSE_S if link.is_cleared and not link.awaits_confirmation else ROUND_S)

    def _name_neighbour(self, view: Viewpoint) -> str | None:
        return next((server for server in view.answering if server != self._server), None)

    async def _test_neighbour(self, view: Viewpoint) -> bool:
        """Return whether a neighbour passes a transfer to a third node."""
        neighbour = self._name_neighbour(view)
        if neighbour is None or self._policy.suspends:  # only this node's own transfers can end a congestion
            return False
        return await self._ask(view.connection, neighbour, _TRANSFER, _TRANSFER_TIMEOUT_S)

    async def _answer_transfer(self, asker_url: bytes) -> bytes:
        view = next((it for it in self._links if it.url.encode() != asker_url and not it.is_transferring), None)
        return _SOUND if view is not None and await view.try_transfer(is_strict=True) else _UNSOUND

    async def _hand_over_forever(self) -> None:
        while True:
            await asyncio.sleep(_CHECK_S)
            if self._should_hand_over and self._response is not StallResponse.SUSPENDED:
                led = await list_led_logs(self._home.connection, self._server, _SLOW_SERVER_TIMEOUT_S)
                partitions = [name for name in self._groups if self._connection.subjects.log_name(name) in led]
                await asyncio.gather(*map(self._hand_over, partitions))
                await asyncio.sleep(_PAUSE_S)

    async def _hand_over(self, partition: str) -> None:
        fast = self._list_fit() - {bulletin.server for bulletin in self._list_bulletins() if bulletin.hands_over}
        successors = fast & self._groups[partition]
        behind_bad_link = {self._name_neighbour(view) for view, link in self._links.items() if link.should_hand_over}
        if self._should_hand_over and successors:
            successor = random.choice(sorted(successors - behind_bad_link or successors))
            log.warning("handing over a slow server's leadership", partition=partition, successor=successor)
            with suppress(ConnectionError):
                await hand_over_leadership(self._home.connection, partition, successor)

    # --- suspending the server

    @property
    def _has_network_fault(self) -> bool:
        return self._network.is_congested or self._network.is_jammed

    async def _answer_soundness(self, _: bytes) -> bytes:
        return _SOUND if self._policy.is_sound and self._watcher.is_storing else _UNSOUND

    async def _has_quorum_without_server(self) -> bool | None:
        """Return whether the other servers are a quorum of every log, or None if this node cannot find out."""
        if self._has_network_fault or self._policy.blames_link:
            if self._list_answering():
                return is_dispensable(self._server, self._groups.values(), self._list_fit())
            reaches_only_further_servers = self._connection.connected and not any(
                view.connection.connected for view in self._links
            )
            if not reaches_only_further_servers:
                return None
        # Disks can stall together, so each other node must vouch for its own.
        lagging = {server for info in self._list_working_logs() for server in info.list_lagging()}
        return is_dispensable(self._server, self._groups.values(), await self._list_sound() - lagging)

    async def _list_sound(self) -> set[str]:
        others = self._list_others()
        answers = await asyncio.gather(*(self._ask(self._connection, it, _SOUNDNESS, _TIMEOUT_S) for it in others))
        return {server for server, is_sound in zip(others, answers, strict=True) if is_sound}

    def _apply_policy(self) -> StallResponse | None:
        """Suspend or resume the server. Return how a fault is being handled, or None if there is none."""
        has_fault = self._policy.is_stalled or self._has_network_fault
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
        if self._network.is_congested:
            return SlowServer(self._server, SlowCause.CONGESTION, response=self._response)
        if self.stall is not None:
            return None
        if self._response is not None:
            return SlowServer(self._server, SlowCause.ROUTES, response=self._response)
        if self._syncs.is_slow:
            return self._describe(SlowCause.SYNC, self._syncs)
        for link in self._links.values():
            if link.has_slow_round_trips and math.isfinite(link.round_trips.own_s):  # other checks report silence
                return self._describe(SlowCause.ROUND_TRIP, link.round_trips)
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
