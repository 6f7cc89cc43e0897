"""Checks the NATS servers' stores for lost messages and for a full disk.

A server verifies a message's checksum only when it reads the message, and then skips a damaged one without an error. To
find such damage, the *scrubber* reads the logs continuously. Each read goes to a random server.

A server that cannot write to its disk disables JetStream until it restarts or reloads its config. The `StoreWatcher`
makes it reload once the disk has room again.
"""

import asyncio
import random
import shutil
import time
from bisect import bisect_right
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import msgspec

from exchange.runtime.times import MonotonicSeconds
from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.fold import PartitionFold
from exchange.streams.jetstream.log_admin import hand_over_leadership
from exchange.streams.jetstream.log_reader import STORED_OVERHEAD_BYTES
from exchange.streams.jetstream.tailer import LogTailer
from exchange.telemetry.log import logger
from exchange.telemetry.status import LogDamage, StoreStatus

_BATCH_MESSAGES, _BATCH_BYTES = 256, 64 * 1024
_LEAST_BYTES = 8 * 1024
"""The minimum number of bytes that one read counts towards the rate limit of `NatsScrubber`."""
_REST_S = 5.0
"""The minimum time from the start of one full scan of a log to the start of the next."""
_CYCLE_S, _PAUSE_S = 30.0, 12.0
"""The schedule of the background reads: they stop for the first _PAUSE_S seconds of every _CYCLE_S seconds.

The reads are meant to test the disk, but a server keeps a file in its cache until the file has been unused for 10 s.
The pause lets the cache expire. It follows the wall clock, so that all indexers pause together.
"""
_REVIEW_S = 2.0
"""The interval at which missing messages are requested again. Damage is reported only if a second check confirms it."""
_IDLE_S, _TIMEOUT_S = 0.5, 1.0
RESUME_BYTES = 8 * 1024 * 1024
"""The free disk space that a server needs before it is told to re-enable JetStream, after its disk was full."""
_POLL_S = 1.0
_RELOAD_S = 5.0
"""The timeout of a request to reload a server's config, and the pause after that request."""
log = logger()


@dataclass(slots=True)
class _Finding:
    """A message that a server failed to return, which may mean that the server's copy of the log is damaged.

    It counts as damage only once a second check has confirmed it, because a slow server may just not have it yet.
    """

    sequence: int
    is_confirmed: bool = False


class _ScrubbedLog:
    """Scans one log repeatedly for messages that a server has lost, and remembers which ones are missing.

    The methods raise ConnectionError if the cluster does not answer.
    """

    def __init__(self, connection: Connection, tailer: LogTailer) -> None:
        self._connection = connection
        self._tailer = tailer
        self._checked = self._last = 0
        """The progress of the current scan: the last sequence number checked, and the one at which the scan ends."""
        self._next_pass_at: MonotonicSeconds = 0.0
        self._findings: dict[str | None, _Finding] = {}
        """One missing message for each server that has lost messages, by server name.

        The key None is for a message that is missing from all servers.
        """

    def list_damage(self) -> list[LogDamage]:
        partition = self._tailer.log.partition
        return [LogDamage(partition, server, it.sequence) for server, it in self._findings.items() if it.is_confirmed]

    async def read_batch(self, now: MonotonicSeconds) -> int:
        """Read the next batch of messages, if one is due, and check that none is missing.

        Return the cost of the read in bytes, for the caller's rate limit.
        """
        if self._tailer.is_paused or (self._checked >= self._last and now < self._next_pass_at):
            return 0
        reader = self._tailer.log
        # Use the cached retention floor to tell which messages should exist. If that floor is out of date, a purged
        # message looks lost. That causes no false alarm, because `_examine` fetches the current floor before it reports
        # a loss.
        floor = reader.floor.fold
        if self._checked >= self._last:
            last = self._tailer.fold.sequence
            # Start the first scan after a restart at a random message, and later scans at the log's beginning.
            # Otherwise, an indexer that restarts often would never reach the end of a long log.
            self._checked = 0 if self._last else random.randint(min(floor.sequence, last), last)
            self._last, self._next_pass_at = last, now + _REST_S
        first = _find_next_kept(floor, self._checked)
        if first > self._last:
            self._checked = self._last
            return 0
        _, entries = await reader.sample(first, None, _BATCH_MESSAGES, _BATCH_BYTES)
        for entry in entries:
            if entry.sequence == _find_next_kept(floor, self._checked) and not entry.is_malformed:
                self._checked = entry.sequence
        if self._checked < first:
            await self._examine(first, is_review=False)
            self._checked = first
        return max(_LEAST_BYTES, sum(entry.size + STORED_OVERHEAD_BYTES for entry in entries))

    async def review(self) -> None:
        """Check again whether each missing message is still missing. If the leader lacks one, move the leadership."""
        for sequence in {finding.sequence for finding in self._findings.values()}:
            await self._examine(sequence, is_review=True)
        info, damaged = self._tailer.info, {damage.server for damage in self.list_damage()}
        if info is None or info.leader not in damaged - {None}:
            return
        # The leader's copy is damaged, so move the leadership to an intact server. Otherwise a follower that catches up
        # would copy the leader's log, and would lack the same messages.
        if intact := sorted(info.list_current() - self._findings.keys()):
            await hand_over_leadership(self._connection, self._tailer.log.partition, intact[0])

    async def _examine(self, sequence: int, *, is_review: bool) -> None:
        """Ask every server for the message at `sequence`, and record which servers lack it."""
        reader = self._tailer.log
        copies = await reader.fetch_copies(sequence)
        holders = {server for server, entry in copies.items() if entry is not None}
        # Check whether retention has removed the message, in which case its absence is not damage. This check comes
        # after the servers' answers, because retention may have removed the message while they were being asked.
        if _find_next_kept((await reader.fetch_floor()).fold, sequence - 1) != sequence:
            self._drop(self._findings, sequence)
            return
        lacking: set[str | None] = set()
        if holders:
            self._drop((*holders, None), sequence)
            lacking |= (copies.keys() - holders) & (await reader.fetch_info()).list_current()
        elif len(copies) >= self._connection.address.replicas:
            lacking.add(None)
        for server in lacking:
            finding = self._findings.setdefault(server, _Finding(sequence))
            if is_review and finding.sequence == sequence and not finding.is_confirmed:
                finding.is_confirmed = True
                log.error("log damaged", partition=reader.partition, server=server or "all", sequence=sequence)

    def _drop(self, servers: Iterable[str | None], sequence: int) -> None:
        for server in self._findings.keys() & set(servers):
            if self._findings[server].sequence == sequence:
                del self._findings[server]


class NatsScrubber:
    """Reads the logs in the background, to find messages that a server has lost or damaged.

    Each indexer has one scrubber. It reads `bytes_per_s` on average, and skips the logs that its indexer currently
    leaves to other indexers.
    """

    def __init__(self, connection: Connection, tailers: Mapping[str, LogTailer], bytes_per_s: int) -> None:
        self._logs = [_ScrubbedLog(connection, tailer) for tailer in tailers.values()]
        self._bytes_per_s = bytes_per_s

    def list_damage(self) -> list[LogDamage]:
        """Return the messages that servers have lost. A loss is included only once a second check has confirmed it."""
        return [damage for scrubbed in self._logs for damage in scrubbed.list_damage()]

    async def read_forever(self) -> None:
        """Read the logs until cancelled."""
        while True:
            await asyncio.sleep(max(0.0, _PAUSE_S - time.time() % _CYCLE_S))
            size = 0
            for scrubbed in self._logs:
                with suppress(ConnectionError):
                    size += await scrubbed.read_batch(asyncio.get_running_loop().time())
            await asyncio.sleep(size / self._bytes_per_s * (1 - _PAUSE_S / _CYCLE_S) or _IDLE_S)

    async def review_forever(self) -> None:
        """Check the missing messages again every _REVIEW_S, until cancelled."""
        while True:
            await asyncio.sleep(_REVIEW_S)
            for scrubbed in self._logs:
                with suppress(ConnectionError):
                    await scrubbed.review()


def _find_next_kept(floor: PartitionFold, sequence: int) -> int:
    """Return the sequence number of the first message after `sequence` that retention keeps.

    Retention keeps every message from the floor on. Below the floor, only the messages of the permanent streams, such
    as reference data, are treated as kept. `floor.placements` lists those messages.
    """
    if sequence + 1 >= floor.sequence:
        return sequence + 1
    index = bisect_right(floor.placements, sequence, key=lambda placement: placement.sequence)
    return floor.placements[index].sequence if index < len(floor.placements) else floor.sequence


class _Group(msgspec.Struct):
    leader: str | None = None


class _StoredLog(msgspec.Struct):
    name: str
    cluster: _Group = msgspec.field(default_factory=_Group)


class _Account(msgspec.Struct):
    stream_detail: list[_StoredLog] = []


class _Identity(msgspec.Struct):
    id: str


class _Limits(msgspec.Struct):
    max_storage: int = 0


class _Usage(msgspec.Struct):
    disabled: bool = False
    storage: int = 0
    config: _Limits = msgspec.field(default_factory=_Limits)
    account_details: list[_Account] = []


class _Report(msgspec.Struct):
    """The fields that are needed from a NATS server's JetStream monitoring report (JSZ)."""

    server: _Identity
    data: _Usage = msgspec.field(default_factory=_Usage)


async def _fetch_report(connection: Connection, server: str, timeout_s: float, **options: bool) -> _Report | None:
    request = msgspec.json.encode({"server_name": server, "exact_match": True, **options})
    try:
        reply = await connection.request(connection.subjects.stores, request, timeout_s)
    except ConnectionError:
        return None  # log nothing, because the partitions' health checks already report a server that is down
    return msgspec.json.decode(reply, type=_Report)


async def is_server_storing(connection: Connection, server: str, timeout_s: float) -> bool:
    """Return whether one of the venue's own servers answers, and has JetStream enabled."""
    report = await _fetch_report(connection, server, timeout_s)
    return report is not None and not report.data.disabled


async def list_led_logs(connection: Connection, server: str, timeout_s: float) -> set[str]:
    """Return the names of the logs that a server leads, or an empty set if it does not answer.

    The names come from the server's monitoring report, which even a slow server returns quickly. Asking for each log's
    info would be slower: those requests would queue behind the info requests of all other processes.
    """
    report = await _fetch_report(connection, server, timeout_s, accounts=True, streams=True)
    accounts = [] if report is None else report.data.account_details
    return {stored.name for account in accounts for stored in account.stream_detail if stored.cluster.leader == server}


class StoreWatcher:
    """Monitors the free disk space of one NATS server, and re-enables JetStream there once a full disk has room again.

    `directory` is where the server stores its data. `status` is None until the free space has been measured.
    """

    def __init__(self, connection: Connection, server: str, directory: Path, least_bytes: int) -> None:
        self.status: StoreStatus | None = None
        self.is_storing = False
        """Whether the server answered the last poll, and has JetStream enabled."""
        self.server = server
        self.directory = directory
        self._connection = connection
        self._least_bytes = least_bytes

    async def run(self) -> None:
        """Poll the server and its disk until cancelled."""
        while True:
            report = await _fetch_report(self._connection, self.server, _TIMEOUT_S)
            self.is_storing = report is not None and not report.data.disabled
            self.status = status = await self._measure(_Usage() if report is None else report.data)
            if report is not None and status is not None and status.is_stopped and status.free_bytes >= RESUME_BYTES:
                log.warning("resuming the NATS server's store", server=self.server, free_bytes=status.free_bytes)
                with suppress(ConnectionError):
                    await self._connection.request(self._connection.subjects.reload(report.server.id), b"", _RELOAD_S)
                await asyncio.sleep(_RELOAD_S)
            await asyncio.sleep(_POLL_S)

    async def _measure(self, usage: _Usage) -> StoreStatus | None:
        try:
            free_bytes = (await asyncio.to_thread(shutil.disk_usage, self.directory)).free
        except OSError:
            return None  # the store has been moved away, or the server has not created it yet
        below_limit = max(0, usage.config.max_storage - usage.storage)
        is_limited = usage.config.max_storage > 0 and below_limit < free_bytes
        free_bytes = below_limit if is_limited else free_bytes
        return StoreStatus(self.server, free_bytes, free_bytes < self._least_bytes, is_limited, usage.disabled)
