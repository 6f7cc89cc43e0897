"""Acquires and releases ownership of FIX sessions, including failover from a dead gateway.

All state is recovered from the streams, never from a gateway's memory (architecture, sessions: owners).
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from exchange.records.partitions import SESSION
from exchange.records.platform.session_journal import SessionState, StateChangeReason
from exchange.records.positions import Epoch
from exchange.records.trading import entities
from exchange.runtime.pacer import Pacer
from exchange.streams.api import (
    ClaimRejectedError,
    ClaimRejectReason,
    ExclusivePublication,
    StreamClient,
    retry_until_connected,
)
from exchange.telemetry.log import logger
from gateway.clock import instant
from gateway.fix.session.session import Session
from gateway.fix.session.state import FIRST_OLD_LOGON, SequenceState
from gateway.limits import GatewayLimits
from gateway.messages.dictionary.wire_format import WireFormat, select_wire_format
from gateway.messages.venue_session import create_session
from gateway.sessions.handler import SessionHandler
from gateway.sessions.journal import LOSS, NO_EPOCH, JournalState, ReadCursor, Resets, SessionJournal, recover
from gateway.sessions.journal_lag import find_max_ahead
from gateway.sessions.journal_reader import tail
from gateway.sessions.message_store import MessageStore
from gateway.sessions.owned_session import OwnedSession
from gateway.transport.fix_connection import FixConnection

_CLAIM_RETRY_S = 0.02
_RELEASE_WAIT_S = 0.5
"""How long to wait for another gateway to finish releasing a session."""
REPLAY_LOOP_PERCENT = 80
"""The percentage of the event loop's time that backlogs, resends and replays may use together.

They pause as needed to stay within it.
"""
log = logger()


class SessionProfile(NamedTuple):
    """An application's rules for one session."""

    accepted_types: frozenset[bytes]
    """The application MsgTypes that reach the handler. The session rejects others as unsupported."""
    start_positions: Mapping[str, int] = {}
    """By user stream: where the backlog of a new session starts."""
    ack_interval_s: int = 0
    """The longest time from sending a report to asking the client to acknowledge it.

    0 stands for the session's HeartBtInt(108). See SessionSettings.
    """
    sends_ahead: bool = False
    """Whether messages may be sent before they are journalled.

    This is safe only if the application's messages are never resent. See MessageStore.
    """


class SessionAcquirer:
    """Acquires sessions for one gateway.

    `clients` is keyed by partition. `stream_names` lists the user streams that the gateway reads. A session refers to a
    stream by its index in that list.
    """

    def __init__(
        self,
        comp_id: str,
        clients: Mapping[str, StreamClient],
        symbol_partitions: tuple[str, ...],
        stream_names: Sequence[str],
        limits: GatewayLimits,
    ) -> None:
        self._comp_id = comp_id
        self._clients = clients
        self._symbol_partitions = symbol_partitions
        self._stream_names = stream_names
        self._limits = limits
        self._pacer = Pacer(REPLAY_LOOP_PERCENT, lambda: instant().monotonic)

    async def acquire(
        self,
        entry: entities.Session,
        profile: SessionProfile,
        resets: Resets,
        connection: FixConnection,
        open_handler: Callable[[OwnedSession], Awaitable[SessionHandler]],
        begin_string: str,
        is_wanted: bool,
        preempts: bool,
    ) -> OwnedSession:
        """Claim a session and rebuild it from its journal, for a client that uses the FIX version `begin_string`.

        Raises ClaimRejectedError if another gateway owns the session. With `is_wanted`, that gateway is asked to check
        whether its client is still alive. With `preempts`, the session is taken from that gateway instead.

        `resets` are the session's latest sequence resets. A session without a journal counts them as already applied,
        except a reset for a data loss.
        """
        writer = await self._claim(entry, is_wanted, preempts)
        try:
            state, reason = await self._recover_state(entry, writer, profile)
            if not writer.next:
                # The journal is empty, so the session looks new, and earlier resets do not concern it. Mark them as
                # applied, except a reset for a data loss. The journal may be empty only because it was lost, and the
                # member's sequence numbers are then ahead of the venue's.
                state.mark_resets_applied({cause: number for cause, number in resets.items() if cause != LOSS})
            if LOSS in resets and resets[LOSS] >= state.applied_resets.get(LOSS, 0):
                # A reset for a data loss is outstanding. Even a journal that looks complete may then lack its last
                # records, for example if it was restored from a backup. Any report from before the loss may have been
                # sent already, so give all of them PossResend(97)=Y.
                await self._mark_poss_resend(state, cause_end=resets[LOSS])
            state.participant, state.application = entry.participant, entry.purpose
            wire_format = select_wire_format(begin_string, entry.dialect, entry.time_decimals)
            if state.wire_format.begin_string == begin_string or state.is_fresh:
                # Use this gateway's dialect and time format. The previous owner's config may have differed.
                state.wire_format = wire_format
            fix = self._create_fix_session(entry, profile, state.numbers, wire_format)
            journal = SessionJournal(state, writer.next, NO_EPOCH)
            max_ahead = find_max_ahead(self._limits) if profile.sends_ahead else 0
            store = MessageStore(fix, journal, self._clients[SESSION], writer, self._stream_names, max_ahead)
            owned = OwnedSession(fix, store, connection, self._limits, self._pacer)
            owned.handler = await open_handler(owned)
        except BaseException:
            writer.release()
            raise
        # Another gateway may have taken the session during a sequencer outage. The writer's `on_lost` callback would
        # report that, but it is not set yet. So check `writer.lost` here.
        if writer.lost:
            owned.stop()
            owned.close()
            raise ClaimRejectedError(ClaimRejectReason.FENCED, f"{entry.comp_id} was acquired by another gateway")
        # Record the current epoch. It tells the next owner that the journal lists every message sent. A session that
        # sends ahead of its journal cannot promise that, so it keeps NO_EPOCH.
        if not profile.sends_ahead:
            journal.partition_epoch = self._epoch
            writer.on_resumed = partial(self._resume, journal)
        store.write_state(reason)
        return owned

    def _create_fix_session(
        self, entry: entities.Session, profile: SessionProfile, numbers: SequenceState, wire_format: WireFormat
    ) -> Session:
        return create_session(
            self._comp_id.encode(),
            entry.comp_id.encode(),
            profile.accepted_types,
            numbers,
            self._limits,
            wire_format,
            ignored_tags=entry.ignored_tags,
            echo_tags=entry.echo_tags,
            allow_sequence_reset=entry.sequence_reset,
            ack_interval_s=profile.ack_interval_s,
        )

    def _resume(self, journal: SessionJournal, writer: ExclusivePublication) -> None:
        """Record that the journal was republished in a new epoch.

        The record tells the next owner that the journal is complete, so that its sequence numbers are still valid.
        """
        if journal.partition_epoch < self._epoch:
            journal.partition_epoch = self._epoch
            writer.stage([journal.record_state(StateChangeReason.RESUMED)])

    @property
    def _epoch(self) -> Epoch:
        return self._clients[SESSION].epoch(SESSION) or Epoch(0)

    async def _claim(self, entry: entities.Session, is_wanted: bool, preempts: bool) -> ExclusivePublication:
        """Claim a session's journal, retrying while another gateway may be releasing it.

        This also retries after a sequencer restart, while the previous owner has `owner_grace_ms` to reclaim the
        journal. On JetStream, a claim with `is_wanted` succeeds once the owner has been silent for `owner_grace_ms`.
        """
        deadline = asyncio.get_running_loop().time() + _RELEASE_WAIT_S
        while True:
            try:
                return await self._clients[SESSION].claim(
                    SESSION, entry.comp_id, acknowledged=True, is_wanted=is_wanted, preempts=preempts
                )
            except ClaimRejectedError as error:
                is_releasing = (
                    error.reject_reason == ClaimRejectReason.HELD and asyncio.get_running_loop().time() <= deadline
                )
                if not is_releasing and error.reject_reason != ClaimRejectReason.RETURNING:
                    raise
            await asyncio.sleep(_CLAIM_RETRY_S)

    async def _recover_state(
        self, entry: entities.Session, writer: ExclusivePublication, profile: SessionProfile
    ) -> tuple[JournalState, StateChangeReason]:
        payloads, lost = await tail(self._clients[SESSION], entry.comp_id, writer.next)
        start = profile.start_positions
        if lost:
            return await self._reset_after_loss(entry, payloads, lost, writer.next), StateChangeReason.RESET
        if not payloads:
            return JournalState(1, read=ReadCursor(start), acked_read=dict(start)), StateChangeReason.OPENED
        state, last_state, is_last = recover(payloads)
        if _has_changed_owner(entry, state):
            log.warning(
                "session reset because its participant or purpose changed",
                session=entry.comp_id,
                participant=entry.participant,
            )
            new_state = JournalState(state.sequence_index + 1, read=ReadCursor(start), acked_read=dict(start))
            new_state.acked_position, new_state.applied_resets = writer.next, state.applied_resets
            new_state.old_logons_from = FIRST_OLD_LOGON
            return new_state, StateChangeReason.RESET
        if state.is_delivery_in_doubt:  # the previous owner failed before it could requeue the messages
            state.requeue_unacked(writer.next)
        if self._is_journal_complete(last_state, is_last):
            return state, StateChangeReason.OPENED
        state.next_out += self._limits.unsettled_seq_nums + 1
        await self._mark_poss_resend(state)
        # For a member token's session, log the skipped MsgSeqNums at level info, not as a warning. That session's FIX
        # client is the monitor, so no member sees its numbers.
        report = log.warning if entities.find_token_name(entry.comp_id) is None else log.info
        report("outbound MsgSeqNum advanced after unclean failover", session=entry.comp_id, next_out=state.next_out)
        return state, StateChangeReason.JUMPED

    async def _reset_after_loss(
        self, entry: entities.Session, payloads: list[bytes], lost: int, end: int
    ) -> JournalState:
        """Reset a session whose sequence numbers are unknown, because its last `lost` journal records are unusable."""
        state = recover(payloads)[0] if payloads else JournalState()
        if payloads and _has_changed_owner(entry, state):
            state = JournalState(state.sequence_index, acked_position=end)
        # The content of the lost records is unknown, so assume the worst. They may have held application messages, so
        # make the reset requeue everything unacknowledged. Each may also have been a reset, so advance the sequence
        # index by one for each lost record.
        state.last_application = state.next_out
        SessionJournal(state, end, self._epoch).reset(state.sequence_index + lost + 1)
        await self._mark_poss_resend(state)
        log.warning("session reset after journal loss", session=entry.comp_id, records=lost)
        return state

    async def _mark_poss_resend(self, state: JournalState, cause_end: int | None = None) -> None:
        """Mark the reports of all events so far to be sent with PossResend(97)=Y.

        Use this if the journal may not list every report that was sent. With `cause_end`, only the events below that
        position of their symbol partition are marked.
        """
        marked = state.poss_resend_below_cause
        for partition in self._symbol_partitions:
            fetch_state = partial(self._clients[partition].state, partition, ())
            durable = (await retry_until_connected(fetch_state)).durable
            end = durable if cause_end is None else min(durable, cause_end)
            marked[partition] = max(end, marked.get(partition, 0))

    def _is_journal_complete(self, state: SessionState, is_last: bool) -> bool:
        """Return whether the journal has every sequence number that was used (architecture, sessions: owners).

        `state` is the journal's latest state record, and `is_last` means that no record follows it.

        The journal may be incomplete in two cases:

        - The previous owner died, and then the sequencer. The last journal records may be lost, with nobody to
          republish them.
        - The previous owner sent ahead of the journal, and did not release the session.
        """
        # While the sequencer is down, `_epoch` is 0 and it is unknown whether records were lost. The journal then
        # counts as complete only if its last record shows that the session was released.
        return 0 < self._epoch <= state.partition_epoch or (is_last and state.reason == StateChangeReason.YIELDED)

    async def release(self, owned: OwnedSession, resets: Resets) -> None:
        """Release a stopped session.

        This waits until its requests are durable, applies `resets`, and journals its final state. The session is
        released even if one of these steps fails.
        """
        journal, store = owned.journal, owned.store
        try:
            await owned.handler.wait_until_durable()
            store.update_durable_inbound()
            if journal.state.is_delivery_in_doubt:
                journal.state.requeue_unacked(journal.position)
            reset = journal.apply_resets(resets)
            if reset:
                log.info("session reset", session=owned.name, sequence_index=journal.state.sequence_index)
            store.writer.stage([*reset, journal.record_state(StateChangeReason.YIELDED)])
        finally:
            owned.close()


def _has_changed_owner(entry: entities.Session, state: JournalState) -> bool:
    """Return whether the CompID has been reassigned to another participant or purpose since it was journalled.

    The messages in the journal must then never be resent.
    """
    return (state.participant, state.application) != (entry.participant, entry.purpose)
