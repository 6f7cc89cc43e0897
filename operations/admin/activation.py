"""Which version of a decoder makes which stretch of a partition: recorded in the command partition before it does.

A version takes over where the one before it has stopped: at the last checkpoint, when nothing was published behind it.
Where that is not so, because its copies were killed, the new version has to derive the rest as it was published.
"""

import asyncio
import time
from functools import partial
from pathlib import Path
from typing import NamedTuple

from exchange.decoding.checkpoints.logged_checkpoints import restore_nearest
from exchange.decoding.decisions import decisions_about, decode_decision
from exchange.decoding.source_digest import SOURCE_DIGEST
from exchange.records.codec import encode
from exchange.records.partitions import COMMAND
from exchange.records.platform.decoder_commands import STREAM, DecoderActivated, decoder_activated, decoder_suspended
from exchange.records.positions import End
from exchange.records.trading.reference_data import CONFIG
from exchange.streams.levels import SEQUENCED, level_name
from exchange.symbol_partition.matching.matcher import Matcher
from exchange.symbol_partition.projection import kind_of_projection
from exchange.telemetry.log import logger
from exchange.telemetry.status import ProcessStatus
from operations.admin.operator_peer import PATIENCE_S, OperatorPeer, operator_peer
from operations.admin.replicas import answering_copies, copies_of
from operations.audit.replay import DifferenceError, PartitionAudit, log_ends
from operations.config.venue import Venue
from operations.errors import CheckFailedError, UsageError
from operations.history.published_output import consequences_end
from operations.history.venue_log import level_end, read_log, sequencer_status

log = logger()

_POLL_S = 0.05


class Pair(NamedTuple):
    """The copies of one kind of decoder on one partition."""

    kind: str
    partition: str

    def installed(self, venue: Venue) -> str:
        """The version that is installed here."""
        return venue.decoders[self.kind](self.partition).version

    def __str__(self) -> str:
        return f"{self.kind} of {self.partition}"


async def activate_installed(venue: Venue, data_dir: Path, only_new: bool = False) -> None:
    """Record the installed versions where others were active, or none, and wait until that is settled.

    `only_new`: of decoders that never had one.
    To be called before decoders start. CheckFailedError when one runs, or when a version may not take over.
    """
    async with operator_peer(venue, data_dir) as peer:
        await peer.open(COMMAND, STREAM)
        decided = [*map(decode_decision, await peer.read(COMMAND, STREAM))]
        activated = []
        for pair in _pairs(venue):
            active = decisions_about(*pair, decided).version
            if active != pair.installed(venue) and (active is None or not only_new):
                copies = await copies_of(venue, data_dir, *pair)
                running = [role for role, fact in copies.items() if fact is not None and not fact["stopped"]]
                if running and active is not None:  # else they have yet to read that none is, and wait
                    terms = f"{pair.kind} {pair.partition} --version {pair.installed(venue)} --why TEXT"
                    what = f"runs another version than the installed one: ordinal admin {venue.file} activate {terms}"
                    raise CheckFailedError(f"{running[0]} {what}")
                activated.append(await _activated(venue, data_dir, pair, CONFIG, "installed"))
        await peer.publish(COMMAND, STREAM, [*map(encode, activated)])
    for _, decoder, partition, position, version, *_ in activated:
        log.info("version activated", decoder=decoder, partition=partition, position=position, version=version)


def _pairs(venue: Venue) -> list[Pair]:
    roles = [role for process in venue.of_family("decoders") for role in process.roles]
    return list(dict.fromkeys(Pair(role.kind, str(role.partition)) for role in roles if role.kind in venue.decoders))


async def _activated(venue: Venue, data_dir: Path, pair: Pair, who: str, why: str) -> DecoderActivated:
    """The installed version takes over at the first position whose consequences it may publish.

    CheckFailedError when it derives otherwise what was published behind the last checkpoint.
    """
    await _until_all_is_written(venue, data_dir)
    position = await asyncio.to_thread(_takeover_position, venue, data_dir, pair)
    return decoder_activated(*pair, position, pair.installed(venue), SOURCE_DIGEST, who, why)


async def _until_all_is_written(venue: Venue, data_dir: Path) -> None:
    """Wait until the log has all that is sequenced by now: the last words of copies that have ended among it."""
    deadline = time.monotonic() + PATIENCE_S
    sequenced: dict[str, End] = {}
    while time.monotonic() < deadline:
        status = await sequencer_status(venue, data_dir)
        if status is not None:
            sequenced = sequenced or _ends(venue, status, SEQUENCED)
            settled = _ends(venue, status, venue.settle_level)
            if all(settled[name] >= end for name, end in sequenced.items()):
                return
        await asyncio.sleep(_POLL_S)
    raise CheckFailedError(f"{data_dir}: not all is settled after {PATIENCE_S:g} s; nothing was activated")


def _ends(venue: Venue, status: ProcessStatus, level: int) -> dict[str, End]:
    return {name: level_end(venue, status, name, level_name(level)) for name in venue.partitions}


def _takeover_position(venue: Venue, data_dir: Path, pair: Pair) -> End:
    written = read_log(data_dir)
    end = log_ends(written).get(pair.partition, End(0))
    _, checkpoint = restore_nearest(written, partial(venue.decoders[pair.kind], pair.partition), pair.partition, end)
    position = consequences_end(written, *pair)
    if position > checkpoint.end:
        into = {kind_of_projection(name): (entry.into,) for name, entry in venue.projections.items()}
        targets = into.get(pair.kind) or ((pair.partition,) if pair.kind == Matcher.kind else venue.user_partitions)
        try:
            for target in targets:
                audit = PartitionAudit(
                    written, target, venue.symbol_partitions, from_checkpoint=True, projections=venue.projections
                )
                audit.go_on(written, log_ends(written), lambda *_: None)
        except DifferenceError as difference:
            version = pair.installed(venue)
            first = (
                f"{pair}: installed version {version} may not take over: since the last checkpoint, at "
                f"{checkpoint.end}, the previous version has published what this one does not derive. Run that one "
                "again and stop it in order, which leaves a checkpoint"
            )
            raise CheckFailedError((first, *difference.lines)) from difference
    return max(position, checkpoint.end)


async def activate(
    venue: Venue, data_dir: Path, peer: OperatorPeer, pair: Pair, version: str, who: str, why: str
) -> str:
    """Have the copies of a running pair replaced by those of the installed version, at one position; what was done.

    They end first, each with a checkpoint, and only when none is left is the new version activated. When it cannot be,
    the one before it goes on. So do all pairs that share processes with it, for a process has one installation.

    Raises UsageError before anything is published, CheckFailedError later.
    """
    pairs = _checked(venue, pair, version)
    await peer.open(COMMAND, STREAM)  # from here on nobody else decides
    decided = [*map(decode_decision, await peer.read(COMMAND, STREAM))]
    before = {found: decisions_about(*found, decided) for found in pairs}
    replaced = [found for found, decisions in before.items() if decisions.version != found.installed(venue)]
    if pair not in replaced:
        raise UsageError(f"--version: {version} is active already; allowed: another one, once it is installed")
    running = await _started(venue, data_dir, replaced)
    await peer.publish(COMMAND, STREAM, [encode(decoder_suspended(*found, who, why)) for found in replaced])
    try:
        await _until_ended(venue, data_dir, replaced, running)
        activated = [await _activated(venue, data_dir, found, who, why) for found in replaced]
    except CheckFailedError:
        again = [
            encode(decoder_activated(*found, last.first, last.version, last.source_digest, who, "goes on"))
            for found, decisions in before.items()
            if found in replaced
            for last in decisions.stretches[-1:]
        ]
        await peer.publish(COMMAND, STREAM, again)
        raise
    publication = await peer.publish(COMMAND, STREAM, [*map(encode, activated)])
    done = [
        f"{found}: version {entry.version} from position {entry.position} on: {COMMAND} position {place}"
        for found, entry, place in zip(replaced, activated, publication.positions, strict=True)
    ]
    await _until_running(venue, data_dir, replaced, done)
    return "\n".join(done)


def _checked(venue: Venue, pair: Pair, version: str) -> list[Pair]:
    """The pair and those that share processes with it. UsageError for a version that is not installed."""
    pairs = _pairs(venue)
    if pair not in pairs:
        raise UsageError(f"no {pair}; allowed: {', '.join(map(str, pairs))}")
    if version != pair.installed(venue):
        raise UsageError(f"--version: {version} is not installed here; allowed: {pair.installed(venue)}")
    processes = [{(role.kind, role.partition) for role in process.roles} for process in venue.of_family("decoders")]
    together: set[tuple[str, str | None]] = {pair}
    while any(roles & together and not roles <= together for roles in processes):
        together.update(*(roles for roles in processes if roles & together))
    return [found for found in pairs if found in together]


async def _started(venue: Venue, data_dir: Path, pairs: list[Pair]) -> dict[str, int]:
    """When the process of each copy has started that has to end: all but those that wait for the installed version."""
    return {
        role: fact["started"]
        for pair in pairs
        for role, fact in (await copies_of(venue, data_dir, *pair)).items()
        if fact is not None and (fact["version"] != pair.installed(venue) or not fact["stopped"])
    }


async def _until_ended(venue: Venue, data_dir: Path, pairs: list[Pair], running: dict[str, int]) -> None:
    """Wait until every copy that ran has ended, and its successor stands still. It must be of the installed version."""
    deadline = time.monotonic() + PATIENCE_S + venue.limits["stop_grace_ms"] / 1000
    waited_for = dict(running)
    while waited_for:
        if time.monotonic() > deadline:
            raise CheckFailedError(f"{', '.join(waited_for)}: has not started again; nothing was activated")
        await asyncio.sleep(_POLL_S)
        for pair in pairs:
            for role, fact in (await answering_copies(venue, data_dir, *pair)).items():
                if fact is None or fact["started"] == running.get(role) or not fact["stopped"]:
                    continue
                if fact["version"] != pair.installed(venue):
                    raise CheckFailedError(f"{role}: has version {fact['version']} installed; nothing was activated")
                waited_for.pop(role, None)


async def _until_running(venue: Venue, data_dir: Path, pairs: list[Pair], done: list[str]) -> None:
    """Wait until a copy of each pair goes on; the others come when they come."""
    deadline = time.monotonic() + PATIENCE_S
    behind = pairs
    while behind:
        if time.monotonic() > deadline:
            raise CheckFailedError((*done, f"no copy goes on after {PATIENCE_S:g} s: see ordinal status"))
        await asyncio.sleep(_POLL_S)
        copies = {pair: (await answering_copies(venue, data_dir, *pair)).values() for pair in behind}
        behind = [pair for pair, found in copies.items() if not any(map(_goes_on, found))]


def _goes_on(fact: ProcessStatus | None) -> bool:
    return fact is not None and fact["position"] > 0 and not fact["stopped"]
