"""From a user partition to the FIX sessions that are served live.

A user partition's records are functions of settled input, so they are sent from its live edge; a new epoch brings them
back at the same stream positions, and what was sent already is skipped by those (architecture, rule 3). References to
what was sent are (stream, stream position), never partition positions. Whoever is behind catches up by itself
(gateway.reports.replayer).
"""

import asyncio
import time
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import groupby
from typing import Any, NamedTuple, Protocol

from exchange.records.codec import decode
from exchange.records.kinds import Kind
from exchange.records.positions import End, Position, StreamEnd, StreamPosition
from exchange.records.trading.user_feed import ALL_PARTICIPANTS, FeedHeartbeat, tick_stream, user_stream
from exchange.streams.levels import SEQUENCED
from exchange.streams.local.client import StreamClient
from exchange.streams.local.protocol.block_reader import BlockReader, ReadGapError, ReadRun
from gateway.clock import instant
from gateway.fix.codec.messages import Message
from gateway.fix.dictionary.tags import POSS_RESEND
from gateway.fix.instant import Instant
from gateway.messages.execution_report import RENDERERS, render
from gateway.reports.recipients import REJECTED_AT, TAKEN_IN, recipients, rejection_code
from gateway.reports.stall_detector import StallDetector
from gateway.sessions.context import SessionContext

Records = Sequence[tuple[Any, ...]]
"""Decoded, kind first."""

_SESSION = 5
_MANY = 1_000
"""So many records at once are written out before the next: a block may have more than a session has numbers to use."""


class Feed:
    """One stream of a participant, from one symbol partition, and how far it has been received."""

    __slots__ = (
        "copies", "end", "is_of_all", "live", "name", "number", "symbol_partition", "symbol_partition_name", "watched",
    )  # fmt: skip

    def __init__(
        self,
        name: str,
        number: int,
        end: StreamPosition,
        live: dict[str, SessionContext],
        watched: dict[str, SessionContext],
        copies: "dict[SessionContext, DropCopyReader]",
    ) -> None:
        self.name = name
        self.number = number
        self.end = end
        self.live = live
        """The participant's sessions that are served live, by name."""
        self.watched = watched
        """Those that are on their way in, and must know what became of their last presence."""
        self.copies = copies
        """The drop copies of the participant that are served live."""
        self.symbol_partition_name = name.partition("/")[0]
        self.is_of_all = name == tick_stream(name)
        self.symbol_partition = self.symbol_partition_name.encode("latin-1")


class DropCopyReader(Protocol):
    """A drop copy that is sent what arrives."""

    def arrived(self, feed: Feed, first: int, records: Records, reports: list[Message | None], now: Instant) -> None:
        """Records of a feed from position `first` on, with what the own session of each was told, where it was."""


class TakenIn(NamedTuple):
    """A record for the session that is no report."""

    session: SessionContext
    position: int
    fields: tuple[Any, ...]


class Batch(NamedTuple):
    """Reports of one stream to one session, (MsgType, body) each, with their stream positions and causes."""

    session: SessionContext
    positions: list[int]
    messages: list[tuple[bytes, bytes]]
    causes: list[int]


class ReportDispatcher:
    """Reads one user partition for the sessions of its participants.

    `feed_names` are the names of all streams that this gateway reads, by the numbers that sessions are given for them.
    """

    def __init__(self, partition: str, client: StreamClient, feed_names: list[str], stalls: StallDetector) -> None:
        self.stalls = stalls
        self.level = SEQUENCED
        self.streams: tuple[str, ...] | None = None
        self.partition = partition
        self.block_reader = BlockReader(partition, None)
        self.ready = asyncio.Event()
        self.client = client
        self.last_ticks: dict[str, int] = {}
        """By stream of ticks: when its symbol partition last gave a sign of life that came so far; nanoseconds UTC."""
        self._now: Instant | None = None
        """When the present block has come: all of it is sent at one moment."""
        self._next_move: asyncio.Future[None] | None = None
        self._live: dict[str, dict[str, SessionContext]] = {}
        self._watched: dict[str, dict[str, SessionContext]] = {}
        self._copies: dict[str, dict[SessionContext, DropCopyReader]] = {}
        self._feeds: dict[str, Feed] = {}
        self._feeds_of: dict[str, list[Feed]] = {}
        self._feed_names = feed_names
        self._touched: dict[SessionContext, None] = {}
        client.subscribe(self)

    # --- the reader of the user partition

    def subscribed(self, ends: dict[str, StreamEnd]) -> None:
        """The first time, reading begins at the present end; later, known streams go on where they stood."""
        if not self.ready.is_set():
            for stream, end in ends.items():
                self._add_feed(stream, StreamPosition(end))
            self.ready.set()
        self._tell_moved()

    def cut(self, cut: Position) -> None:
        """A new epoch: go on from the cut; what comes back is skipped by stream position."""
        self.block_reader = BlockReader(self.partition, cut)

    def received(self, run: ReadRun) -> None:
        """Records of one participant's stream: to each session that is served live."""
        feed = self._feeds.get(run.stream)
        if feed is None:
            feed = self._add_feed(run.stream, StreamPosition(0))
        expected, payloads = feed.end, run.payloads
        if run.first != expected:
            if run.first > expected:
                raise ReadGapError(f"{self.partition} {run.stream}: {run.first} follows {expected}")
            payloads = payloads[expected - run.first :]
        feed.end = StreamPosition(expected + len(payloads))
        if feed.watched:
            _tell_presences(feed, payloads)
        live, copies = feed.live, feed.copies
        if not live and not copies:
            if payloads and feed.is_of_all:
                self.last_ticks[feed.name] = decode(payloads[-1])[3]
                self._on_heartbeat(feed, payloads[-1], run.sequencing_time)
            return
        now = self._now = self._now or instant()
        records = [decode(payload) for payload in payloads]
        batches = reports_of(feed, records, expected, live) if live else ()
        for batch in batches:
            deliver(feed, batch, now)
            self._touched[batch.session] = None
        if copies:
            reports = _told_own_sessions(batches, expected, records)
            for session, copy in copies.items():
                copy.arrived(feed, expected, records, reports, now)
                self._touched[session] = None
        if len(records) >= _MANY:
            self._write_out()

    def _on_heartbeat(self, feed: Feed, payload: bytes, sequencing_time: int) -> None:
        partition = feed.symbol_partition_name
        if feed.name == user_stream(partition, ALL_PARTICIPANTS):  # projections repeat heartbeats, possibly much later
            tick_time = FeedHeartbeat(*decode(payload)).sequencing_time
            self.stalls.on_heartbeat(partition, tick_time, sequencing_time, time.monotonic_ns())

    def level_passed(self, end: End) -> None:
        """A block is through: one write per session that got something."""
        self._now = None
        if self._next_move is not None:
            self._tell_moved()
        if self._touched:
            self._write_out()

    def _write_out(self) -> None:
        touched, self._touched = self._touched, {}
        for session in touched:
            connection = session.connection
            if connection is not None:
                connection.write_out()  # which may end it
                connection.check_in_flight()

    def next_move(self) -> asyncio.Future[None]:
        """Done when the partition has been subscribed to again or has brought another block. Shared: not to cancel."""
        if self._next_move is None:
            self._next_move = asyncio.get_running_loop().create_future()
        return self._next_move

    def _tell_moved(self) -> None:
        if self._next_move is not None:
            self._next_move.set_result(None)
            self._next_move = None

    def _add_feed(self, stream: str, end: StreamPosition) -> Feed:
        participant = stream.partition("/")[2]
        live, watched = (sessions.setdefault(participant, {}) for sessions in (self._live, self._watched))
        feed = Feed(stream, len(self._feed_names), end, live, watched, self.copies_of(participant))
        self._feed_names.append(stream)
        self._feeds[stream] = feed
        self._feeds_of.setdefault(participant, []).append(feed)
        return feed

    # --- a session that comes or falls behind

    def feeds(self, participant: str) -> Sequence[Feed]:
        """The streams of a participant, from each symbol partition that ever told it something."""
        return self._feeds_of.get(participant, ())

    def copies_of(self, participant: str) -> dict[SessionContext, DropCopyReader]:
        """The drop copies of a participant that are served live: whoever adds one is sent what arrives."""
        return self._copies.setdefault(participant, {})

    def begin(self, session: SessionContext) -> None:
        """From here on the session is sent what arrives."""
        session.live = True
        self._live.setdefault(session.entry.participant, {})[session.name] = session

    def suspend(self, session: SessionContext) -> None:
        """From here on the session is not served live; what comes is owed as read positions."""
        if session.live:
            session.live = False
            del self._live[session.entry.participant][session.name]
            assert session.owned is not None
            read = session.owned.journal.standing.read
            for feed in self.feeds(session.entry.participant):
                read[feed.name] = feed.end

    @contextmanager
    def watched(self, session: SessionContext) -> Iterator[None]:
        """So long a session that is not served yet is told what matchers say of its presences."""
        watched = self._watched.setdefault(session.entry.participant, {})
        watched[session.name] = session
        try:
            yield
        finally:
            del watched[session.name]

    def status(self) -> dict[str, int]:
        """How far the user partition has been read; an end."""
        return {"position": self.block_reader.end}


def _tell_presences(feed: Feed, payloads: Sequence[bytes]) -> None:
    symbol_partition = feed.symbol_partition_name
    for fields in map(decode, payloads):
        session = feed.watched.get(fields[5]) if fields[0] == Kind.CONNECTION_STATE_REPORTED else None
        if session is not None and session.owned is not None and session.owned.presence is not None:
            session.owned.presence.told(symbol_partition, fields)


def reports_of(
    feed: Feed, records: Records, first: int, sessions: Mapping[str, SessionContext]
) -> Collection[Batch | TakenIn]:
    """The reports of a feed's records from position `first` on to `sessions`, whose requests they answer.

    Each answer is counted once, however often it is sent.
    """
    batches: dict[str, Batch] = {}
    before: list[Batch | TakenIn] = []
    partition = feed.symbol_partition
    for position, fields in enumerate(records, first):
        kind = fields[0]
        for name, answered_epoch in recipients(fields):
            session = sessions.get(name)
            if session is None:
                continue
            if kind in TAKEN_IN:
                before += [*filter(None, (batches.pop(name, None),)), TakenIn(session, position, fields)]
                if answered_epoch is not None and position >= session.repeated_below(feed.name):
                    session.answered()
                continue
            batch = batches.get(name)
            if batch is None:
                batch = batches[name] = Batch(session, [], [], [])
            batch.positions.append(position)
            report = RENDERERS[kind] if type(fields[-1]) is not bytes else render  # as few have a route
            batch.messages.append(report(fields, partition, name))
            batch.causes.append(fields[1])
            if answered_epoch is not None and position >= session.repeated_below(feed.name):
                session.answered()
                if kind in REJECTED_AT:
                    session.rejections[rejection_code(fields)] += 1
    return [*before, *batches.values()] if before else batches.values()


def _told_own_sessions(batches: Iterable[Batch | TakenIn], first: int, records: Records) -> list[Message | None]:
    """By record, what the session that entered the order or asked was told; None also where that has a way back."""
    told: list[Message | None] = [None] * len(records)
    for batch in batches:
        if isinstance(batch, Batch):
            name = batch.session.name
            for position, message in zip(batch.positions, batch.messages, strict=True):
                fields = records[position - first]
                if fields[_SESSION] == name and type(fields[-1]) is not bytes:
                    told[position - first] = message
    return told


def deliver(feed: Feed, batch: Batch | TakenIn, now: Instant) -> None:
    """Number and render reports; take in what is none."""
    if isinstance(batch, Batch):
        send_reports(feed, batch, now)
        return
    session, position, fields = batch
    assert session.owned is not None
    session.owned.take_in(feed.name, position, feed.symbol_partition_name, fields, now)


def send_reports(feed: Feed, batch: Batch, now: Instant) -> None:
    """Number and render them; those that the member may have had carry PossResend(97)=Y."""
    assert batch.session.owned is not None
    fix, standing = batch.session.owned.fix, batch.session.owned.journal.standing
    _, positions, messages, causes = batch
    repeated, doubtful = standing.repeated.get(feed.name, 0), standing.doubtful.get(feed.symbol_partition_name, 0)
    if positions[0] >= repeated and causes[0] >= doubtful:
        fix.send_applications(feed.number, positions, messages, now)
        return
    again = [position < repeated or cause < doubtful for position, cause in zip(positions, causes, strict=True)]
    for is_again, places in groupby(range(len(again)), again.__getitem__):
        stretch = list(places)
        prefix = POSS_RESEND if is_again else b""
        fix.send_applications(
            feed.number,
            [positions[place] for place in stretch],
            [(messages[place][0], prefix + messages[place][1]) for place in stretch],
            now,
            is_again,
        )
    if positions[-1] >= repeated:
        standing.repeated.pop(feed.name, None)
