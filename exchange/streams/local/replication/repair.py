"""Repair at a start: whether this disk holds all that was settled, and where to copy it from when not.

The sequencer's own committer is always among those that settle a record, so its log, when it is there, holds all that
ever was settled. When it is gone, enough of the others do: of n committers any n - k + 1 hold each record that k had.
"""

import asyncio
from collections.abc import Mapping, Sequence
from pathlib import Path

from exchange.streams.limits import StreamLimits
from exchange.streams.local.protocol.block import split_blocks
from exchange.streams.local.replication.committer_link import CommitterLink
from exchange.streams.local.storage.committer import write_file
from exchange.streams.local.storage.disk import DISK, Disk
from exchange.streams.local.storage.lineage import Held, latest, of_one_venue, shared_end
from exchange.streams.local.storage.log import FILLING, Log, cut_dead_tail
from exchange.streams.local.storage.log_reader import load_log, log_directory
from exchange.streams.log_error import LogError
from exchange.telemetry.log import logger
from exchange.telemetry.reasons import reason_of

log = logger()

_HAS_RUN = "has-run"
"""A file of this name lies beside the log of a venue that has served somebody."""


def mark_as_run(data_dir: Path, disk: Disk = DISK) -> None:
    """From now on a log that is not there is a loss, and no new venue: it may be that its disk is not mounted."""
    if not disk.files(data_dir, _HAS_RUN):
        write_file(disk, data_dir / _HAS_RUN, b"")
        disk.sync_directory(data_dir)


def own_copy(data_dir: Path, disk: Disk = DISK) -> Held:
    """What this disk holds. Raises LogError when it is damaged."""
    directory = log_directory(data_dir)
    loaded = load_log(directory, disk)
    return Held(tuple(loaded.table.starts), loaded.end, not disk.files(directory, FILLING))


class LogLostError(LogError):
    """The log is gone, and nobody who could be asked holds all that was settled."""


def choose_copy(own: Held, others: Mapping[str, Held | None], settle_level: int, accepted: bool) -> str | None:
    """The committer to copy the log from; "": this disk has what there is. None: too few have answered to tell.

    `others` has None for who has not answered. Raises LogLostError when all have, and they are not enough.
    """
    foreign = [name for name, held in others.items() if held is not None and not of_one_venue(own, held)]
    if len(others) - len(foreign) < settle_level - 1:
        return foreign[0]  # nothing can be settled until somebody mends that, and whoever copies it says so
    answered = {name: held for name, held in others.items() if held is not None and name not in foreign}
    copies = {name: held for name, held in answered.items() if held.starts and held.whole}
    if len(answered) < settle_level - 1:
        return None  # nothing could be settled without them
    if own.whole and own.starts and all(held.starts[-1] <= own.starts[-1] for held in copies.values()):
        return ""
    if copies:
        newest = latest(copies)
        promised = min(settle_level, copies[newest].starts[-1].settle_level)  # what was settled, was settled by then
        if len(copies) > len(others) + 1 - promised:
            return newest
    if len(answered) < len(others):
        return None
    if accepted:
        return _longest_left(answered)
    if own.whole and own.end == 0 and not any(held.starts for held in answered.values()):
        return ""  # a venue that has never run
    raise LogLostError("the log is gone, and no other committer is sure to have all that was settled")


def _longest_left(answered: Mapping[str, Held]) -> str:
    left = {name: held for name, held in answered.items() if held.starts}
    return latest(left) if left else ""


async def repair(
    data_dir: Path,
    limits: StreamLimits,
    committers: Sequence[CommitterLink],
    settle_level: int,
    accepted: bool,
    disk: Disk = DISK,
) -> Log:
    """The log on this disk, open, with all that was settled. Raises LogError, in one line, when that cannot be had."""
    found = open_own_log(data_dir, limits, disk)
    try:
        own = found.held
        if not own.starts and disk.files(data_dir, _HAS_RUN):
            own = own._replace(whole=False)
        if settle_level == 1 and own.whole and own.starts:
            return found
        source = await _chosen(own, committers, settle_level, accepted, limits.committer_wait_s)
    except BaseException:
        found.close()
        raise
    if source is None:
        _filled(found, disk)  # if it was never finished there is no more of it, and that was accepted
        return found
    found.close()
    return await _copied(data_dir, limits, own, source, disk)


def open_own_log(data_dir: Path, limits: StreamLimits, disk: Disk = DISK) -> Log:
    """The log on this disk as it is: all there is to repair when it was the only one. Raises LogError."""
    return Log(data_dir, limits, asyncio.get_running_loop().call_soon_threadsafe, lambda _: None, disk)


async def _chosen(
    own: Held, committers: Sequence[CommitterLink], settle_level: int, accepted: bool, wait_s: int
) -> CommitterLink | None:
    by_name = {committer.name: committer for committer in committers}
    moved = asyncio.Event()
    for committer in committers:
        committer.moved = moved.set
    told: list[str] = []
    try:
        async with asyncio.timeout(wait_s):
            while True:
                moved.clear()
                name = choose_copy(own, {name: link.held for name, link in by_name.items()}, settle_level, accepted)
                if name is not None:
                    return by_name.get(name)
                missing = [committer.name for committer in committers if committer.held is None]
                if missing != told:
                    log.info("waiting for committers", missing=missing, limit="committer_wait_s")
                    told = missing
                await moved.wait()
    except TimeoutError:
        return _after_waiting(own, by_name, settle_level, accepted)


def _after_waiting(
    own: Held, by_name: dict[str, CommitterLink], settle_level: int, accepted: bool
) -> CommitterLink | None:
    """An accepted loss makes do with who is there; otherwise nobody may guess what the others hold."""
    held = {name: committer.held for name, committer in by_name.items() if committer.held is not None}
    if not accepted or len(held) < settle_level - 1:
        missing = ", ".join(name for name in by_name if name not in held)
        kind = LogError if own.whole and own.starts else LogLostError
        raise kind(f"no answer from {missing} within committer_wait_s", may_pass=True)
    return by_name.get(_longest_left(held))


async def _copied(data_dir: Path, limits: StreamLimits, own: Held, source: CommitterLink, disk: Disk) -> Log:
    assert source.held is not None
    directory = log_directory(data_dir)
    if not of_one_venue(own, source.held):
        mend = f"bring back the log that it is a copy of, or give {source.name} an empty directory"
        raise LogError(f"{directory}: {source.name} holds the log of another venue: {mend}")
    shared, end = shared_end(own, source.held), source.held.end
    log.warning("log copied", committer=source.name, log_offset=shared, size=end - shared)
    write_file(disk, directory / FILLING, b"")
    disk.sync_directory(directory)
    if shared < own.end:
        cut_dead_tail(disk, directory, shared)
    copy = open_own_log(data_dir, limits, disk)
    try:
        while copy.end < end:
            for header, block, runs in split_blocks(await source.read(copy.end)):
                copy.append(block, header, runs)
            copy.commit_now()
    except ConnectionError as error:
        copy.close()
        raise LogError(f"{directory}: the log was not copied to its end: {reason_of(error)}", may_pass=True) from error
    _filled(copy, disk)
    return copy


def _filled(copy: Log, disk: Disk) -> None:
    disk.remove(copy.directory / FILLING)
    disk.sync_directory(copy.directory)
