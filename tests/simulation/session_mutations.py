"""Rules of sessions broken on purpose: who owns a stream, which numbers may be used, and what is owed."""

from collections.abc import AsyncGenerator, Callable, Iterator
from typing import Any

from exchange.hosting.process_config import SessionEntry
from exchange.records.partitions import SESSION
from exchange.records.platform.session_journal import StateChangeReason
from exchange.records.positions import Nanoseconds, StreamEnd, StreamPosition
from exchange.streams.local import client
from exchange.streams.local.appender import Appender
from exchange.streams.local.stream_writer import OwnedWriter
from gateway.reports.dispatcher import ReportDispatcher
from gateway.reports.history_reader import ReadBack
from gateway.reports.replayer import Replayer
from gateway.sessions.acquirer import SessionAcquirer
from gateway.sessions.connection_state import SessionConnectionState
from gateway.sessions.context import OwnedSession
from gateway.sessions.journal import JournalState, SessionJournal
from gateway.transport import fix_connection
from tests.simulation.hosting import Replacement
from tests.simulation.world import World


def forgotten_fence(_: World) -> Iterator[Replacement]:
    """A sequencer that starts knows no owners: an earlier one comes back, and goes on from whatever end it finds."""
    begin, opened = Appender.__init__, OwnedWriter.opened

    def begin_without(self: Appender, *arguments: Any) -> None:
        begin(self, *arguments)
        for stream in self.streams:
            stream.fencing_token = 0

    def go_on(self: OwnedWriter, number: int, end: StreamEnd, settled: StreamEnd) -> None:
        if not self.numbers_on_from_end and end > self.next:
            payloads = [payload for run in self._retained for payload in run.payloads()]
            self.restart(StreamPosition(end))
            self.stage(payloads, Nanoseconds(0))
        opened(self, number, end, settled)

    yield Appender, "__init__", begin_without
    yield OwnedWriter, "opened", go_on


def stubborn_owner(_: World) -> Iterator[Replacement]:
    """Whoever has lost a stream to another owner takes it back."""
    original = client.StreamClient._claimed

    def claimed(self: Any, writer: OwnedWriter, answer: Any, kind: Any, fields: Any) -> None:
        if answer is None and kind == client.FrameType.FAILED:
            self._claim(writer, writer.fencing_token + 1, None)
            writer.fencing_token += 1
        else:
            original(self, writer, answer, kind, fields)

    yield client.StreamClient, "_claimed", claimed


def remembered_session(_: World) -> Iterator[Replacement]:
    """A gateway goes on with what it remembers of a session that it has let go."""
    leave, original = SessionAcquirer.leave, SessionAcquirer._standing
    remembered: dict[tuple[SessionAcquirer, str], JournalState] = {}

    async def leave_remembering(self: SessionAcquirer, owned: OwnedSession, *arguments: Any) -> None:
        await leave(self, owned, *arguments)
        remembered[self, owned.journal_writer.name] = owned.journal.standing

    async def standing(
        self: SessionAcquirer, entry: SessionEntry, *arguments: Any
    ) -> tuple[JournalState, StateChangeReason]:
        found = await original(self, entry, *arguments)
        known = remembered.get((self, entry.comp_id))
        return found if known is None else (known, StateChangeReason.OPENED)

    yield SessionAcquirer, "leave", leave_remembering
    yield SessionAcquirer, "_standing", standing


def reports_by_partition(_: World) -> Iterator[Replacement]:
    """What a new epoch brings back is taken for new, since it stands behind the cut."""
    original = ReportDispatcher.received

    def received(self: ReportDispatcher, run: Any) -> None:
        feed = self._feeds.get(run.stream)
        if feed is not None:
            feed.end = min(feed.end, run.first)
        original(self, run)

    yield ReportDispatcher, "received", received


def half_a_mass_cancel(_: World) -> Iterator[Replacement]:
    """Only the gateway that took a mass cancel knows where it must go: the next owner does not complete it."""

    async def nothing(*_: Any) -> None:
        """Nobody looks."""

    yield SessionAcquirer, "_complete_mass_requests", nothing


def half_a_disconnect(_: World) -> Iterator[Replacement]:
    """Nobody has partitions cancel for a disconnect that others have canceled for."""
    yield SessionConnectionState, "_behind", lambda _: []


def no_jump(_: World) -> Iterator[Replacement]:
    """Numbers go on where the journal ends, though its last records may be lost."""
    yield SessionAcquirer, "_knows_all", lambda *_: True


def silent_jump(_: World) -> Iterator[Replacement]:
    """What the last owner may have sent under lost numbers is sent as if it were new."""
    original = SessionAcquirer._standing

    async def standing(self: SessionAcquirer, *arguments: Any) -> tuple[JournalState, StateChangeReason]:
        found, occasion = await original(self, *arguments)
        found.doubtful.clear()
        return found, occasion

    yield SessionAcquirer, "_standing", standing


def hasty_logon(_: World) -> Iterator[Replacement]:
    """A Logon is answered before the journal is settled up to it."""
    original = fix_connection.FixConnection._take_over

    async def at_once(*_: Any) -> None:
        """Nothing is waited for."""

    async def take_over(self: Any, session: Any, logon: Any) -> None:
        journal = self._acceptor.journal_client
        journal.settled = at_once.__get__(journal)
        await original(self, session, logon)

    yield fix_connection.FixConnection, "_take_over", take_over


def generous_reset(_: World) -> Iterator[Replacement]:
    """What was sent counts as received when the numbers begin again."""
    original = SessionJournal.reset

    def reset(self: SessionJournal, session_epoch: int, mark: int = 0) -> bytes:
        self.prove(self.standing.next_out - 1)
        return original(self, session_epoch, mark)

    yield SessionJournal, "reset", reset


def sequenced_twice(_: World) -> Iterator[Replacement]:
    """Nobody looks which of the orders that a member sends again are sequenced already."""

    async def nothing(*_: Any) -> list[Any]:
        return []

    yield SessionAcquirer, "_behind", nothing


def forgetful_journal(_: World) -> Iterator[Replacement]:
    """A journal's writer does not publish again, on a new epoch, what was lost: it goes on from the surviving end."""
    original = OwnedWriter.opened

    def opened(self: OwnedWriter, number: int, end: StreamEnd, settled: StreamEnd) -> None:
        if self.partition == SESSION and end < self.next and not self.numbers_on_from_end:
            self.restart(StreamPosition(end))
        original(self, number, end, settled)

    yield OwnedWriter, "opened", opened


def covered_report(_: World) -> Iterator[Replacement]:
    """A resend covers with a GapFill whatever report a new epoch has not brought back yet."""
    original = Replayer._messages_of

    async def messages_of(self: Replayer, runs: Any, asked: Any) -> AsyncGenerator[Any, None]:
        try:
            async for message in original(self, runs, asked):
                yield message
        except _NotBackError:
            return

    async def stretch_from(self: ReadBack, stream: str, first: StreamPosition) -> list[bytes]:
        try:
            runs, _ = await self._client.read_stream(self._read.partition, stream, first)
        except ConnectionError:
            runs = []
        if not runs:
            raise _NotBackError
        return [payload for _, payloads in runs for payload in payloads]

    yield Replayer, "_messages_of", messages_of
    yield ReadBack, "_stretch_from", stretch_from


class _NotBackError(Exception):
    """A record that was there is not there now."""


SESSION_MUTATIONS: dict[str, Callable[[World], Iterator[Replacement]]] = {
    mutation.__name__: mutation
    for mutation in (
        forgotten_fence, stubborn_owner, remembered_session, reports_by_partition, no_jump,
        silent_jump, forgetful_journal, hasty_logon, generous_reset, sequenced_twice, covered_report,
        half_a_mass_cancel, half_a_disconnect,
    )
}  # fmt: skip
"""By name."""
