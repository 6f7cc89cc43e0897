"""Mutations of the session rules: stream ownership, sequence numbers and report delivery."""

from collections.abc import AsyncGenerator, Callable, Iterator
from typing import Any

from exchange.records.partitions import SESSION
from exchange.records.platform.session_journal import StateChangeReason
from exchange.records.positions import StreamEnd, StreamPosition
from exchange.runtime.times import LogTimeNs
from exchange.streams.local import client
from exchange.streams.local.appender import Appender
from exchange.streams.local.stream_writer import OwnedWriter
from gateway.fix.session.outbound_gap import OutboundGap, PeerPosition
from gateway.order_entry.connection_state import SessionConnectionState
from gateway.order_entry.order_streams import OrderStreams
from gateway.sessions.acquirer import SessionAcquirer
from gateway.sessions.delivery.backlog_reader import BacklogReader
from gateway.sessions.delivery.dispatcher import ReportDispatcher
from gateway.sessions.journal import JournalState, SessionJournal
from gateway.sessions.owned_session import OwnedSession
from gateway.sessions.replayer import Replayer
from tests.simulation.hosting import Replacement
from tests.simulation.world import World


def fencing_tokens_lost(_: World) -> Iterator[Replacement]:
    """Drop fencing tokens when the sequencer starts, so that a former owner resumes from the current stream end."""
    init, opened = Appender.__init__, OwnedWriter.opened

    def init_without_tokens(self: Appender, *arguments: Any) -> None:
        init(self, *arguments)
        for stream in self.streams:
            stream.fencing_token = 0

    def resume_from_end(self: OwnedWriter, number: int, end: StreamEnd, durable: StreamEnd) -> None:
        if not self.starts_at_end and end > self.next:
            payloads = [payload for _, _, run in self._retained for payload in run.payloads]
            self.restart(StreamPosition(end))
            self.stage(payloads, LogTimeNs(0))
        opened(self, number, end, durable)

    yield Appender, "__init__", init_without_tokens
    yield OwnedWriter, "opened", resume_from_end


def fenced_owner_reclaims(_: World) -> Iterator[Replacement]:
    """Make a fenced writer reclaim its stream from the new owner."""
    original = client.LocalClient._on_claim_reply

    def claimed(self: Any, writer: OwnedWriter, answer: Any, reply: Any) -> None:
        if answer is None and isinstance(reply, client.replies.Failed):
            self._claim(writer, writer.fencing_token + 1, None)
            writer.fencing_token += 1
        else:
            original(self, writer, answer, reply)

    yield client.LocalClient, "_on_claim_reply", claimed


def stale_session_state(_: World) -> Iterator[Replacement]:
    """Make a gateway reuse its cached state for a session that it has released."""
    release, original = SessionAcquirer.release, SessionAcquirer._recover_state
    cache: dict[tuple[SessionAcquirer, str], JournalState] = {}

    async def release_and_cache(self: SessionAcquirer, owned: OwnedSession, *arguments: Any) -> None:
        await release(self, owned, *arguments)
        cache[self, owned.name] = owned.journal.state

    async def recover_state(
        self: SessionAcquirer, entry: Any, *arguments: Any
    ) -> tuple[JournalState, StateChangeReason]:
        found = await original(self, entry, *arguments)
        known = cache.get((self, entry.comp_id))
        return found if known is None else (known, StateChangeReason.OPENED)

    yield SessionAcquirer, "release", release_and_cache
    yield SessionAcquirer, "_recover_state", recover_state


def reports_by_partition(_: World) -> Iterator[Replacement]:
    """Treat reports republished in a new epoch as new, because their partition position is after the cut."""
    original = ReportDispatcher.on_records

    def on_records(self: ReportDispatcher, run: Any) -> None:
        stream = self._streams.get(run.stream)
        if stream is not None:
            stream.end = min(stream.end, run.first)
        original(self, run)

    yield ReportDispatcher, "on_records", on_records


def partial_mass_cancel(_: World) -> Iterator[Replacement]:
    """Stop a session's next owner from completing a mass cancel that reached only some partitions."""

    async def skip(*_: Any) -> None:
        """Skip the completion."""

    yield OrderStreams, "_complete_mass_requests", skip


def partial_cancel_on_disconnect(_: World) -> Iterator[Replacement]:
    """Leave a cancel on disconnect incomplete when it reached only some partitions."""
    yield SessionConnectionState, "_lagging", lambda _: []


def no_seq_num_jump(_: World) -> Iterator[Replacement]:
    """Continue outbound sequence numbers from the journal's end, even if its last records may be lost."""
    yield SessionAcquirer, "_is_journal_complete", lambda *_: True


def jump_without_poss_resend(_: World) -> Iterator[Replacement]:
    """Omit PossResend from reports that the previous owner may have sent under lost sequence numbers."""
    original = SessionAcquirer._recover_state

    async def recover_state(self: SessionAcquirer, *arguments: Any) -> tuple[JournalState, StateChangeReason]:
        found, reason = await original(self, *arguments)
        found.poss_resend_below_cause.clear()
        return found, reason

    yield SessionAcquirer, "_recover_state", recover_state


def logon_before_durable(_: World) -> Iterator[Replacement]:
    """Answer a Logon before the journal is durable up to it."""

    async def without_waiting(*_: Any) -> None:
        """Return immediately."""

    yield OwnedWriter, "wait_until_durable", without_waiting


def reset_drops_unacked(_: World) -> Iterator[Replacement]:
    """Treat every sent message as acknowledged when sequence numbers are reset."""
    original = SessionJournal.reset

    def reset(self: SessionJournal, sequence_index: int, settled_inbound_seq_num: int = 0) -> bytes:
        self.acknowledge(self.state.next_out - 1)
        return original(self, sequence_index, settled_inbound_seq_num)

    yield SessionJournal, "reset", reset


def logout_during_resend(_: World) -> Iterator[Replacement]:
    """Send a Logout to a client that is still recovering reports."""
    yield OutboundGap, "position", PeerPosition.IN_SEQUENCE


def sequenced_twice(_: World) -> Iterator[Replacement]:
    """Skip the check for resent orders that are already sequenced."""

    async def skip(*_: Any) -> list[Any]:
        return []

    yield OrderStreams, "_read_sequenced_requests", skip


def no_journal_republish(_: World) -> Iterator[Replacement]:
    """Make the journal writer continue from the surviving end in a new epoch, without republishing lost records."""
    original = OwnedWriter.opened

    def opened(self: OwnedWriter, number: int, end: StreamEnd, durable: StreamEnd) -> None:
        if self.partition == SESSION and end < self.next and not self.starts_at_end:
            self.restart(StreamPosition(end))
        original(self, number, end, durable)

    yield OwnedWriter, "opened", opened


def gap_filled_report(_: World) -> Iterator[Replacement]:
    """Gap-fill, during a resend, any report that has not yet been republished in the new epoch."""
    original = Replayer._messages_of

    async def messages_of(self: Replayer, runs: Any, request: Any) -> AsyncGenerator[Any]:
        try:
            async for message in original(self, runs, request):
                yield message
        except _NotRepublishedError:
            return

    async def read_range(self: BacklogReader, stream: str, first: StreamPosition, count: int | None) -> list[bytes]:
        dispatcher = self.dispatcher_of(stream.partition("/")[2])
        try:
            payloads, _ = await dispatcher.client.read_stream(dispatcher.partition, stream, first, count)
        except ConnectionError:
            payloads = []
        if not payloads:
            raise _NotRepublishedError
        return payloads

    yield Replayer, "_messages_of", messages_of
    yield BacklogReader, "_read_range", read_range


class _NotRepublishedError(Exception):
    """A lost record has not been republished yet."""


SESSION_MUTATIONS: dict[str, Callable[[World], Iterator[Replacement]]] = {
    mutation.__name__: mutation
    for mutation in (
        fencing_tokens_lost, fenced_owner_reclaims, stale_session_state, reports_by_partition, no_seq_num_jump,
        jump_without_poss_resend, no_journal_republish, logon_before_durable, reset_drops_unacked, sequenced_twice,
        gap_filled_report, partial_mass_cancel, partial_cancel_on_disconnect, logout_during_resend,
    )
}  # fmt: skip
"""The session mutations, by name."""
