"""One partition's log on an unreliable server in memory, in simulated time. Real clients use it without sockets."""

import asyncio
import json
import re
import selectors
from collections import Counter
from collections.abc import Callable
from datetime import UTC, datetime
from functools import lru_cache
from random import Random
from typing import Any, NamedTuple, cast

from nats.aio.msg import Msg

from exchange.records.positions import Record
from exchange.runtime.times import SECOND_NS, LogTimeNs
from exchange.streams.address import JetStreamAddress
from exchange.streams.jetstream.connection import Connection, Headers
from exchange.streams.jetstream.fold import PartitionFold, copy_fold, encode_index_entry
from exchange.streams.jetstream.log_info import INFO_API
from exchange.streams.jetstream.log_reader import Floor, encode_floor, log_metadata
from exchange.streams.jetstream.messages import Attempt, NatsLogEntry, decode_attempt, encode_attempt
from exchange.streams.jetstream.subjects import DIRECT_GET_API, Subjects

PARTITION = "sym-1"
ADDRESS = JetStreamAddress("memory", ("nats://memory",), replicas=1)
_SUBJECTS = Subjects(ADDRESS.venue)
_START_NS = 1_900_000_000 * SECOND_NS
_FOLLOWER_LAG_S = 0.02


class _SkippingSelector(selectors.SelectSelector):
    now = 0.0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        assert timeout is not None, "every task waits for another"
        self.now += timeout + 1e-6
        return []


class SimulatedLoop(asyncio.SelectorEventLoop):
    """Skips the time until the next timer. It does no I/O."""

    def __init__(self) -> None:
        self._clock = _SkippingSelector()
        super().__init__(self._clock)

    def time(self) -> float:
        return self._clock.now


@lru_cache(4096)
def _matches(pattern: str, subject: str) -> bool:
    return re.fullmatch(re.escape(pattern).replace(r"\*", "[^.]+").replace(">", ".+"), subject) is not None


class _Stored(NamedTuple):
    subject: str
    data: bytes
    headers: dict[str, str]
    stored_at: float


class MemoryServer:
    """Stores and republishes messages, and answers direct gets and info requests, as a NATS cluster does.

    `fold` has applied every message, and is what the clients must agree with.
    """

    def __init__(self, chance: Random) -> None:
        self.fold = PartitionFold(PARTITION)
        self.records: list[Record] = []
        self.final_ends: dict[tuple[str, int], int] = {}
        """The end that each stream has reached under each fencing token."""
        self.connections: list[MemoryConnection] = []
        self.loss = 0.0
        """The share of the attempts and of the republished messages that are lost. As many are repeated."""
        self.clock_step_ns = 0
        self._chance = chance
        self._loop = asyncio.get_running_loop()
        self._messages: dict[int, _Stored] = {}
        self._last_on: dict[str, int] = {}

    def connect(self, address: JetStreamAddress, process: str) -> MemoryConnection:
        """Take the place of the class `Connection`."""
        self.connections.append(MemoryConnection(self, address, process, self._chance))
        return self.connections[-1]

    # --- what other processes do to the log

    def write(self, attempt: Attempt) -> None:
        """Store an attempt."""
        self.store(_SUBJECTS.stream(PARTITION, attempt.stream), encode_attempt(attempt))

    def index(self) -> PartitionFold:
        """Store an index entry, and return its state."""
        fold = copy_fold(self.fold)
        self.store(_SUBJECTS.index(PARTITION), encode_index_entry(fold))
        return fold

    async def purge(self, fold: PartitionFold) -> None:
        """Publish a floor, and remove what retention would once every server has it."""
        self.store(_SUBJECTS.floor(PARTITION), encode_floor(Floor(fold)))
        await asyncio.sleep(2)
        self._keep(lambda sequence, message: sequence >= fold.sequence or ".permanent." in message.subject)

    def restore(self, fold: PartitionFold) -> None:
        """Go back to an earlier state, as from a copy of the servers' disks. Every client must reconnect."""
        self._keep(lambda sequence, _: sequence <= fold.sequence)
        self.fold = copy_fold(fold)
        self.records = [record for record in self.records if record.position < fold.end]
        for connection in self.connections:
            connection.reconnect(after_s=1)

    def _keep(self, is_kept: Callable[[int, _Stored], bool]) -> None:
        self._messages = {sequence: it for sequence, it in self._messages.items() if is_kept(sequence, it)}
        self._last_on = {message.subject: sequence for sequence, message in self._messages.items()}

    def store(self, subject: str, data: bytes) -> None:
        """Commit a message, and republish it."""
        sequence, now = self.fold.sequence + 1, self._loop.time()
        time = LogTimeNs(_START_NS + round(now * SECOND_NS) + self.clock_step_ns)
        stamp = f"{datetime.fromtimestamp(time // SECOND_NS, UTC):%Y-%m-%dT%H:%M:%S}.{time % SECOND_NS:09}Z"
        headers = {"Nats-Subject": subject, "Nats-Sequence": str(sequence), "Nats-Time-Stamp": stamp}
        previous, self._last_on[subject] = self._last_on.get(subject, 0), sequence
        self._messages[sequence] = _Stored(subject, data, headers, now)
        attempt = decode_attempt(data)
        runs = self.fold.apply(NatsLogEntry(sequence, time, len(data), attempt, subject == _SUBJECTS.index(PARTITION)))
        self.records += [record for run in runs for record in run.records()]
        if attempt is not None:
            state = self.fold.streams[attempt.stream]
            self.final_ends[attempt.stream, state.fencing_token] = state.end
        live, headers = subject.replace(".log.", ".live.", 1), headers | {"Nats-Last-Sequence": str(previous)}
        for connection in self.connections:
            for _ in range(0 if connection.is_deaf else self._count_copies()):
                connection.deliver(live, data, headers)

    def _count_copies(self) -> int:
        draw = self._chance.random()
        return 0 if draw < self.loss else 2 if draw > 1 - self.loss else 1

    # --- requests

    def receive(self, sender: MemoryConnection, subject: str, data: bytes, reply: str) -> None:
        """Handle a message from a client."""
        if _matches(_SUBJECTS.log(PARTITION), subject):
            for _ in range(self._count_copies()):
                self.store(subject, data)
        elif subject.startswith(INFO_API):
            sender.deliver(reply, self._describe(json.loads(data or b"{}")))
        elif subject.startswith(DIRECT_GET_API):
            self._answer_get(sender, json.loads(data), reply)
        elif not [each for each in self.connections if each.deliver(subject, data, reply=reply)] and reply:
            sender.deliver(reply, b"", {"Status": "503"})

    def _describe(self, request: dict[str, str]) -> bytes:
        state: dict[str, object] = {"last_seq": self.fold.sequence, "messages": len(self._messages)}
        state["first_seq"] = next(iter(self._messages), 0)
        if pattern := request.get("subjects_filter"):
            state["subjects"] = Counter(it.subject for it in self._messages.values() if _matches(pattern, it.subject))
        return json.dumps({"config": {"metadata": log_metadata(ADDRESS, PARTITION)}, "state": state}).encode()

    def _answer_get(self, sender: MemoryConnection, request: dict[str, Any], reply: str) -> None:
        known_at = self._loop.time() - self._chance.choice((0, _FOLLOWER_LAG_S))
        pattern = request.get("last_by_subj") or request.get("next_by_subj", ">")
        found = [
            message
            for sequence in range(request.get("seq", 1), self.fold.sequence + 1)
            if (message := self._messages.get(sequence))
            and message.stored_at <= known_at
            and _matches(pattern, message.subject)
        ]
        previous = "0"
        for message in found[-1:] if "last_by_subj" in request else found[: request.get("batch", 1)]:
            sender.deliver(reply, message.data, message.headers | {"Nats-Last-Sequence": previous})
            previous = message.headers["Nats-Sequence"]
        if "batch" in request or not found:
            sender.deliver(reply, b"", {"Status": "204" if found else "404", "Nats-Last-Sequence": previous})


class MemoryConnection(Connection):
    """A connection to a `MemoryServer`. Only the messages of one subscription arrive in order, as with nats-py."""

    def __init__(self, server: MemoryServer, address: JetStreamAddress, process: str, chance: Random) -> None:
        super().__init__(address, process)
        self.is_deaf = False
        """While set, every republished message is lost."""
        self.received: Counter[str] = Counter()
        """The number of the log's messages that have arrived in any way, by their subject without its prefix."""
        self._server = server
        self._chance = chance
        self._loop = asyncio.get_running_loop()
        self._due_at: dict[str, float] = {}

    def start(self) -> None:
        self.reconnect(after_s=0)
        self.spawn(self._beat_forever())

    def reconnect(self, after_s: float) -> None:
        """Lose the messages in flight, and connect again."""
        if self.is_stopped:
            return
        self.reason = "connection lost"
        for request in self._requests.values():
            if not request.complete.done():
                request.complete.set_result(False)
        self._loop.call_later(after_s, self._on_connected)

    def _on_connected(self) -> None:
        if not self.is_stopped:
            self.reason, self.generation = "", self.generation + 1

    def publish(self, subject: str, payload: bytes, reply: str = "", headers: Headers = None) -> None:
        self._transmit("", lambda: self._server.receive(self, subject, payload, reply))

    async def request_traced(
        self, subject: str, payload: bytes, timeout_s: float, is_last: Callable[[Msg], bool]
    ) -> tuple[str, list[Msg]]:
        await asyncio.sleep(_FOLLOWER_LAG_S)  # the caller asks every server, and a leader never lags
        return "n0", await self.request_many(subject, payload, timeout_s, is_last)

    def deliver(self, subject: str, data: bytes, headers: Headers = None, reply: str = "") -> bool:
        """Pass a message to each subscription that matches, and return whether there is one."""
        message = Msg(cast(Any, None), subject, reply, data, headers)
        patterns = [pattern for pattern in self._handlers if _matches(pattern, subject)]
        for pattern in patterns:
            self._transmit(pattern, lambda pattern=pattern: self._handle(pattern, message))  # type: ignore[misc]
        return bool(patterns)

    def _handle(self, pattern: str, message: Msg) -> None:
        if (handler := self._handlers.get(pattern)) is not None:
            if stored_on := (message.headers or {}).get("Nats-Subject"):
                self.received[stored_on.removeprefix(_SUBJECTS.log(PARTITION, ""))] += 1
            self.spawn(cast(Any, handler(message)))

    def _transmit(self, channel: str, arrive: Callable[[], object]) -> None:
        """Call `arrive` after a delay and after the channel's earlier messages, unless the connection is lost."""
        if self.connected:
            generation, earliest = self.generation, self._loop.time() + self._chance.uniform(0, 0.005)
            due_at = self._due_at[channel] = max(earliest, self._due_at.get(channel, 0) + 1e-6)
            self._loop.call_at(due_at, lambda: self.connected and self.generation == generation and arrive())
