"""Acquires and releases ownership of FIX sessions, including failover from a dead gateway.

All state is recovered from the streams, never from a gateway's memory (architecture, sessions: owners).
"""

import asyncio
from collections.abc import Mapping, Sequence
from functools import partial

from exchange.hosting.process_config import SessionEntry
from exchange.records.codec import encode
from exchange.records.partitions import SESSION
from exchange.records.platform.session_journal import SessionState, StateChangeReason
from exchange.records.positions import Epoch
from exchange.records.trading.order_entry import MassCancel, MassStatusRequest, SessionRecord, order_stream
from exchange.records.trading.order_stream import decode_order_stream, is_request, unwrap
from exchange.streams.api import (
    ClaimRejectedError,
    ClaimRejectReason,
    ExclusivePublication,
    HistoryRemovedError,
    StreamClient,
    retry_until_connected,
)
from exchange.telemetry.log import logger
from gateway.clock import instant
from gateway.fix.dictionary.wire_format import CANONICAL, WireFormat, select_wire_format
from gateway.fix.limits import Limits
from gateway.fix.session.session import SequenceState, Session
from gateway.messages.venue_session import create_session
from gateway.sessions.context import OwnedSession
from gateway.sessions.journal import JournalState, Resets, SessionJournal, recover
from gateway.sessions.journal_reader import read_records, tail
from gateway.sessions.mass_requests import MassRequests

_CLAIM_RETRY_S = 0.02
_RELEASE_WAIT_S = 0.5
"""How long to wait for another gateway to finish releasing a session."""
_FIRST_READ_COUNT = 1
log = logger()


class SessionAcquirer:
    """Acquires sessions for one gateway. `clients` is keyed by partition."""

    def __init__(
        self,
        comp_id: str,
        clients: Mapping[str, StreamClient],
        symbol_partitions: tuple[str, ...],
        limits: Limits,
        application_types: frozenset[bytes],
    ) -> None:
        self._comp_id = comp_id
        self._clients = clients
        self.symbol_partitions = symbol_partitions
        self._limits = limits
        self._application_types = application_types

    async def acquire(
        self,
        entry: SessionEntry,
        start_positions: Mapping[str, int],
        resets: Resets,
        begin_string: str = CANONICAL.begin_string,
        is_wanted: bool = True,
    ) -> OwnedSession:
        """Acquire a session for a client that uses the FIX version `begin_string`.

        If `is_wanted` is set, the current owner checks whether its client is still alive. A new session starts at
        `start_positions`, the ends of its user streams, and treats `resets` as already applied. Raises
        ClaimRejectedError if another gateway owns the session.
        """
        writer = await self._claim(entry.comp_id, is_wanted)
        try:
            return await self._recover(entry, writer, start_positions, resets, begin_string)
        except BaseException:
            writer.release()
            raise

    async def _recover(
        self,
        entry: SessionEntry,
        writer: ExclusivePublication,
        start_positions: Mapping[str, int],
        resets: Resets,
        begin_string: str,
    ) -> OwnedSession:
        """Rebuild the session from its journal and order streams."""
        state, reason = await self._recover_state(entry, writer, start_positions)
        if not writer.next:
            state.mark_resets_applied(resets)
        wire_format = select_wire_format(begin_string, entry.options.dialect, entry.options.time_decimals)
        if state.wire_format.begin_string == begin_string or state.is_fresh:
            state.wire_format = wire_format  # the previous owner's config may have differed
        orders = await self._claim_order_writers(entry, writer.fencing_token, self.symbol_partitions)
        recent = {name: await self._read_sequenced_requests(name, orders[name], state) for name in orders}
        journal = SessionJournal(state, writer.next, self._epoch)
        writer.stage([journal.record_state(reason)])
        writer.on_resumed = partial(self._resume, journal)
        sequenced = {request.msg_seq_num for records in recent.values() for request in records}
        requests = MassRequests(entry.comp_id, self._limits.mass_timeout_s)
        requests.restore(state.mass_requests, instant().monotonic)
        await self._complete_mass_requests(requests, state.mass_requests_seq_num, recent, orders)
        owned = OwnedSession(
            self._fix_session(entry, state.numbers, wire_format), journal, writer, orders, sequenced, requests
        )
        await self.claim_order_streams(entry, owned)  # a reload may have added partitions
        if writer.lost:  # lost during a sequencer outage, before on_lost was set
            raise ClaimRejectedError(ClaimRejectReason.FENCED, f"{entry.comp_id} was acquired by another gateway")
        return owned

    def _fix_session(self, entry: SessionEntry, numbers: SequenceState, wire_format: WireFormat) -> Session:
        return create_session(
            self._comp_id.encode(),
            entry.comp_id.encode(),
            self._accepted_types(entry),
            numbers,
            self._limits,
            wire_format,
            ignored_tags=entry.options.ignored_tags,
            allow_sequence_reset=entry.options.sequence_reset,
            announce_reset=not self._resets_on_logon(entry),
        )

    def _resets_on_logon(self, entry: SessionEntry) -> bool:
        """Return whether the client expects a sequence reset at every Logon, so that it is not announced."""
        return False

    def _accepted_types(self, entry: SessionEntry) -> frozenset[bytes]:
        """Return the application message types that the session accepts."""
        return self._application_types

    def _resume(self, journal: SessionJournal, writer: ExclusivePublication) -> None:
        """Record that the journal was republished in a new epoch, so its sequence numbers are still valid."""
        if journal.partition_epoch < self._epoch:
            journal.partition_epoch = self._epoch
            writer.stage([journal.record_state(StateChangeReason.RESUMED)])

    @property
    def _epoch(self) -> Epoch:
        return self._clients[SESSION].epoch(SESSION) or Epoch(0)

    async def _claim(self, name: str, is_wanted: bool) -> ExclusivePublication:
        """Claim a session's journal, retrying while another gateway may be releasing it.

        After a sequencer restart, the previous owner has `owner_grace_ms` to reclaim it.
        """
        deadline = asyncio.get_running_loop().time() + _RELEASE_WAIT_S
        while True:
            try:
                return await self._clients[SESSION].claim(SESSION, name, acknowledged=True, is_wanted=is_wanted)
            except ClaimRejectedError as error:
                is_releasing = (
                    error.reject_reason == ClaimRejectReason.HELD and asyncio.get_running_loop().time() <= deadline
                )
                if not is_releasing and error.reject_reason != ClaimRejectReason.RETURNING:
                    raise
            await asyncio.sleep(_CLAIM_RETRY_S)

    async def _recover_state(
        self, entry: SessionEntry, writer: ExclusivePublication, start_positions: Mapping[str, int]
    ) -> tuple[JournalState, StateChangeReason]:
        payloads, lost = await tail(self._clients[SESSION], entry.comp_id, writer.next)
        if lost:
            return await self._reset_after_loss(entry, payloads, lost, writer.next), StateChangeReason.RESET
        if not payloads:
            return JournalState(
                1, read=dict(start_positions), acked_read=dict(start_positions)
            ), StateChangeReason.OPENED
        state, last_state, is_last = recover(payloads)
        if self._has_changed_participant(entry, state):
            log.warning(
                "session reset because its participant changed", session=entry.comp_id, participant=entry.participant
            )
            new_state = JournalState(
                state.sequence_index + 1, read=dict(start_positions), acked_read=dict(start_positions)
            )
            new_state.acked_position, new_state.applied_resets = writer.next, state.applied_resets
            return new_state, StateChangeReason.RESET
        if self._is_journal_complete(last_state, is_last):
            return state, StateChangeReason.OPENED
        state.next_out += self._limits.unsettled_seq_nums + 1
        await self._mark_poss_resend(state)
        log.warning(
            "outbound MsgSeqNum advanced after unclean failover", session=entry.comp_id, next_out=state.next_out
        )
        return state, StateChangeReason.JUMPED

    async def _reset_after_loss(self, entry: SessionEntry, payloads: list[bytes], lost: int, end: int) -> JournalState:
        """Reset a session whose last `lost` journal records are unusable, because its sequence numbers are unknown."""
        state = recover(payloads)[0] if payloads else JournalState()
        if self._has_changed_participant(entry, state):
            state = JournalState(state.sequence_index, acked_position=end)
        # Each lost record may have been an application message, or a reset that used up a sequence index.
        state.last_application = state.next_out
        SessionJournal(state, end, self._epoch).reset(state.sequence_index + lost + 1)
        await self._mark_poss_resend(state)
        log.warning("session reset after journal loss", session=entry.comp_id, records=lost)
        return state

    async def _mark_poss_resend(self, state: JournalState) -> None:
        """Send reports of all events so far with PossResend(97)=Y: the journal may not list all that were sent."""
        for partition in self.symbol_partitions:
            fetch_state = partial(self._clients[partition].state, partition, ())
            state.poss_resend_below_cause[partition] = (await retry_until_connected(fetch_state)).settled

    def _has_changed_participant(self, entry: SessionEntry, state: JournalState) -> bool:
        """Return whether the session last belonged to another participant, whose reports must never be resent."""
        return any(stream.partition("/")[2] != entry.participant for stream in state.read)

    def _is_journal_complete(self, state: SessionState, is_last: bool) -> bool:
        """Return whether the journal has every sequence number that was used (architecture, epochs: numbers).

        It may not if the sequencer died after the previous owner: unsettled records of sent messages may be lost.
        """
        # The epoch is 0 while the sequencer is down, and it is then unknown whether records were lost.
        return 0 < self._epoch <= state.partition_epoch or (is_last and state.reason == StateChangeReason.YIELDED)

    async def claim_order_streams(self, entry: SessionEntry, owned: OwnedSession) -> dict[str, ExclusivePublication]:
        """Claim a session's order streams in the symbol partitions where it has none yet, and return them."""
        missing = [name for name in self.symbol_partitions if name not in owned.orders]
        added = await self._claim_order_writers(entry, owned.journal_writer.fencing_token, missing)
        owned.orders |= added
        return added

    async def _claim_order_writers(
        self, entry: SessionEntry, fencing_token: int, partitions: Sequence[str]
    ) -> dict[str, ExclusivePublication]:
        stream = order_stream(entry.participant, entry.comp_id)
        claims = (self._clients[name].claim(name, stream, fencing_token) for name in partitions)
        return dict(zip(partitions, await asyncio.gather(*claims), strict=True))

    async def _complete_mass_requests(
        self,
        requests: MassRequests,
        journalled_seq_num: int,
        recent: Mapping[str, Sequence[SessionRecord]],
        orders: Mapping[str, ExclusivePublication],
    ) -> None:
        """Publish partly delivered mass requests to their remaining partitions, ahead of any newer request.

        They must settle before the Logon is answered, because recovery does not look back past a reset. Requests up to
        `journalled_seq_num` that are not in `requests` have already been answered.
        """
        missing: set[str] = set()
        reached: dict[MassCancel | MassStatusRequest, set[str]] = {}
        for partition, records in recent.items():
            for record in records:
                if isinstance(record, MassCancel | MassStatusRequest):
                    reached.setdefault(record, set()).add(partition)
        for request, partitions in sorted(reached.items(), key=lambda entry: entry[0].msg_seq_num):
            payload = encode(request)
            if request.msg_seq_num > journalled_seq_num:
                requests.track(request, instant().monotonic)
            for partition in request.targets:
                if partition not in partitions:
                    orders[partition].stage([payload])
                    missing.add(partition)
        for partition in missing:
            await orders[partition].drain()

    async def _read_sequenced_requests(
        self, partition: str, writer: ExclusivePublication, state: JournalState
    ) -> list[SessionRecord]:
        """Return the requests in an order stream that follow `settled_inbound_seq_num`, searching from the end."""
        messages: list[SessionRecord] = []
        end, count = int(writer.next), _FIRST_READ_COUNT
        while end > 0:
            start = max(0, end - count)
            try:
                records = [
                    unwrap(decode_order_stream(payload))
                    async for payload in read_records(self._clients[partition], partition, writer.name, start, end)
                ]
            except HistoryRemovedError:
                if count == 1:
                    break  # records removed by retention were settled long ago
                count //= 2
                continue
            settled = state.sequence_index, state.settled_inbound_seq_num
            recent = [record for record in records if (record.sequence_index, record.msg_seq_num) > settled]
            messages = [*filter(is_request, recent), *messages]
            if not recent:
                break
            end, count = start, count * 8
        return messages

    async def release(self, owned: OwnedSession, resets: Resets) -> None:
        """Wait for the session's orders to settle, apply `resets`, journal the final state and release the session.

        The session is released even if one of these steps fails.
        """
        journal, writer = owned.journal, owned.journal_writer
        try:
            for orders in tuple(owned.orders.values()):  # a reload may add partitions during the loop
                await orders.drain()
            owned.update_settled_inbound()
            reset = journal.apply_resets(resets)
            if reset:
                log.info("session reset", session=writer.name, sequence_index=journal.state.sequence_index)
            writer.stage([*reset, journal.record_state(StateChangeReason.YIELDED)])
        finally:
            writer.release()
