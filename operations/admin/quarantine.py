"""`ordinal admin CONFIG quarantine`: a record that crashes decoders is rejected unread from then on.

What has been published follows from the record as it was, so the decision comes too late as soon as anything that it
caused, or that was caused behind it, is published: history would change.
"""

import asyncio
import time
from pathlib import Path
from typing import NamedTuple

from exchange.decoding.checkpoints.logged_checkpoints import checkpoints_from
from exchange.decoding.decisions import decisions_about, decode_decision
from exchange.records.codec import encode
from exchange.records.partitions import COMMAND
from exchange.records.platform.decoder_commands import STREAM, position_quarantined
from exchange.records.positions import End, Position
from exchange.records.record import Record
from operations.admin.operator_peer import PATIENCE_S, OperatorPeer
from operations.admin.replicas import answering_copies, copies_of
from operations.config.venue import Venue
from operations.errors import CheckFailedError, UsageError
from operations.history.published_output import consequences_end
from operations.history.record_text import payload_text
from operations.history.venue_log import read_log, settled_ends

_POLL_S = 0.05


class Place(NamedTuple):
    """A position of the input of one kind of decoder."""

    kind: str
    partition: str
    position: int

    def __str__(self) -> str:
        return f"{self.partition} position {self.position}"


async def quarantine(venue: Venue, data_dir: Path, peer: OperatorPeer, place: Place, who: str, why: str) -> str:
    """Publish the decision and wait until every copy that runs has passed the position; what was done.

    Raises UsageError when the position may not be quarantined, CheckFailedError when a copy does not go on.
    """
    record = await _record_at(venue, data_dir, place)
    await peer.open(COMMAND, STREAM)  # from here on nobody else decides
    decided = map(decode_decision, await peer.read(COMMAND, STREAM))
    if place.position in decisions_about(place.kind, place.partition, decided).quarantined:
        raise UsageError(f"{place}: is quarantined already; allowed: to quarantine a position once")
    running = await _copies_that_wait(venue, data_dir, place)
    written = read_log(data_dir)
    end = consequences_end(written, place.kind, place.partition)
    if end > place.position:
        raise _rejected(place, f"what follows from position {end - 1} is published, and would not follow any more")
    applied = next(checkpoints_from(written, place.kind, place.partition, End(place.position + 1)), None)
    if applied is not None:
        raise _rejected(place, f"a copy has applied it, and goes on from its checkpoint at {applied.end}")
    payload = encode(position_quarantined(place.kind, place.partition, place.position, who, why))
    publication = await peer.publish(COMMAND, STREAM, [payload])
    decision = f"{place} quarantined: {COMMAND} position {publication.positions[0]}"
    await _until_passed(venue, data_dir, place, running, decision)
    return f"{decision}\nrejected unread: {record.stream}[{record.stream_position}] {payload_text(record.payload)}"


async def _record_at(venue: Venue, data_dir: Path, place: Place) -> Record:
    """The record, which must be settled: or another could come to stand there."""
    read = dict.fromkeys([*venue.symbol_partitions, *(entry.partition for entry in venue.projections.values())])
    if place.partition not in read:
        raise UsageError(f"{place.partition} has no decoders; allowed: {', '.join(read)}")
    roles = [role for process in venue.of_family("decoders") for role in process.roles]
    kinds = dict.fromkeys(it.kind for it in roles if it.partition == place.partition and it.kind in venue.decoders)
    if place.kind not in kinds:
        raise UsageError(f"--decoder: {place.partition} has no {place.kind}; allowed: {', '.join(kinds)}")
    end = (await settled_ends(venue, data_dir))[place.partition]
    if place.position >= end:
        raise UsageError(f"{place}: is not settled; allowed: below {end}")
    record = next(read_log(data_dir).records(place.partition, Position(place.position)))
    if not venue.decoders[place.kind](place.partition).reads(record.stream):
        raise _rejected(place, f"is of {record.stream}, which no {place.kind} reads")
    return record


async def _copies_that_wait(venue: Venue, data_dir: Path, place: Place) -> list[str]:
    """The copies that run. None may be past the position, nor come to it without knowing the decision."""
    copies = await copies_of(venue, data_dir, place.kind, place.partition)
    running = {role: fact for role, fact in copies.items() if fact is not None}
    for role, fact in running.items():
        if fact["position"] != place.position or not fact["stopped"]:
            state = "stands still" if fact["stopped"] else "runs"
            raise _rejected(place, f"{role} {state} at position {fact['position']}")
    return list(running)


async def _until_passed(venue: Venue, data_dir: Path, place: Place, copies: list[str], decision: str) -> None:
    deadline = time.monotonic() + PATIENCE_S
    behind = copies
    while behind:
        if time.monotonic() > deadline:
            late = ", ".join(behind)
            raise CheckFailedError(f"{decision}; {late} has not passed it in {PATIENCE_S:g} s: see ordinal status")
        await asyncio.sleep(_POLL_S)
        found = await answering_copies(venue, data_dir, place.kind, place.partition)
        behind = [role for role in copies if (found.get(role) or {"position": 0})["position"] <= place.position]


def _rejected(place: Place, reason: str) -> UsageError:
    return UsageError(f"{place}: {reason}; allowed: the position that every {place.kind} stands still at")
