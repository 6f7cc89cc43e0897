"""Turns session events into log rows, sequence epochs, witnesses, holes and liveness. Sans-I/O.

A *witness* records that a MsgSeqNum belonged to a session message, such as a Logon that arrived out of sequence. A
later gap fill over that number hides no fill, and so opens no hole.

The recorder's state has three lifetimes:

- `SourceState`, the epoch's start time and the witnesses are committed with the rows, and survive a restart.
- The other attributes of `Recording`, such as the refused Logons, survive a reconnect but not a restart.
- `_Connection` lasts for one connection. A disconnect replaces the whole object, so that facts about one connection
  cannot leak into the next.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from itertools import pairwise

from exchange.runtime.times import SECOND_NS, UtcNs
from gateway.fix.codec.fields import Fields, parse_seq_num, parse_timestamp
from gateway.fix.codec.messages import ApplicationMessage
from gateway.fix.dictionary.tags import (
    ADMIN_MSG_TYPES,
    BUSINESS_MESSAGE_REJECT,
    EXECUTION_REPORT,
    LOGON,
    LOGOUT,
    REJECT,
    SEQUENCE_RESET,
    TRADE_CAPTURE_REPORT,
    TRADE_CAPTURE_REPORT_REQUEST,
    TRADE_CAPTURE_REPORT_REQUEST_ACK,
    Tag,
)
from gateway.fix.session.events import (
    Event,
    GarbledResend,
    LoggedOn,
    LoggedOut,
    MessageQueued,
    MessageReceived,
    MessageRejected,
    ResendRequested,
    SeqNumsSkipped,
    SeqNumTooLow,
)
from gateway.fix.session.state import SequenceState
from ordinal.dropcopy.config import DropCopyConfig, to_nanoseconds
from ordinal.dropcopy.database.log import DATA_LOST, LogRow
from ordinal.dropcopy.recorder.batch import Batch, Epoch, Hole, HoleKind, Resolution, SourceState, Witness, decode_text
from ordinal.dropcopy.recorder.feed_verifier import FeedVerifier
from ordinal.dropcopy.recorder.logon import LogonBuilder
from ordinal.dropcopy.recorder.requests import Requests, Send, is_rejection

_HARMLESS_TYPES = ADMIN_MSG_TYPES - {SEQUENCE_RESET}
"""The MsgTypes that cannot affect the books. SequenceReset is not one, because it may replace a lost report."""
_LOSS_HEADLINES = (b"HISTORY_REMOVED", b"NOT_DELIVERED", DATA_LOST.encode())
_MAX_WITNESSED = 100_000
"""The most witnesses kept ahead of the expected MsgSeqNum. A gap fill over any further numbers opens a hole."""
_RESET_TOLERANCE_NS = 300 * SECOND_NS
"""How long after its scheduled time a venue may log the session out for a reset."""
_EARLY_LOGOUT_NS = 10 * SECOND_NS
"""How long before a scheduled reset a Logout still counts as that reset's Logout. This allows for clock skew."""
_MAX_REJECTION_BYTES = 500
_EXPECTED_SEQ_NUM = re.compile(rb"too low\W+expect\w+\W+(\d{1,18})", re.IGNORECASE)
"""Finds the expected MsgSeqNum in the Text(58) of a Logout, where QuickFIX and most other engines give it."""
_WRAPPED_FIELD = re.compile(rb"(?:^|\x01)(\d+)=([^\x01]*)")


@dataclass(slots=True)
class _Connection:
    """What the recorder knows about one connection, or one attempt to connect."""

    requests: Requests
    has_logged_on: bool = False
    """Whether the venue has accepted the Logon. It stays true after a Logout."""
    is_logout_requested: bool = False
    """Whether the recorder, and not the venue, has started the logout."""
    must_reconnect: bool = False
    """Whether the sequence numbers have turned out to be wrong. Further messages are stored, but not interpreted."""
    is_next_out_adopted: bool = False
    """Whether the venue has refused the Logon, and named the MsgSeqNum with which the next one is sent."""

    is_reset_due: bool = False
    """Whether the session was down during a scheduled reset. The next read then starts a new epoch."""
    is_epoch_unused: bool = False
    """Whether this connection started an epoch that has no message yet. A reset then needs no further epoch."""
    is_resuming: bool = False
    """Whether the Logon continued stored sequence numbers, and no new application message has arrived since."""
    sequence_index: int = 0
    """The FIX session's count of sequence resets, up to the last reset that the recorder has handled."""
    highest_queued: int = 0
    """The highest MsgSeqNum of this epoch that has had to wait behind a gap."""
    skipped_msg_types: dict[int, bytes] = field(default_factory=dict)
    """The MsgType, by MsgSeqNum, of each queued message that the last SequenceReset skipped.

    These messages are delivered as out of sequence, but they are new and must be processed.
    """

    rejection: str = ""
    """The venue's last rejection of one of our messages, for the operator."""
    end_reason: str = ""
    """Why the connection ends, if the messages show it. The operator gets this instead of the initiator's reason."""


class Recording:
    """The recorder's logic, without I/O.

    For each connection, call `prepare_logon`, then `on_events` for each read, and finally `on_disconnected`. Call
    `send_requests` after each read and every second. Commit the result of `take_batch` before sending anything. The
    constructor's last three arguments come from `load_state`.
    """

    def __init__(
        self,
        config: DropCopyConfig,
        logon: LogonBuilder,
        state: SourceState,
        epoch_started_at: UtcNs,
        witnessed: set[int],
    ) -> None:
        source = config.source
        self._config, self._profile, self._logon = config, config.profile, logon
        self._comp_ids = source.target_comp_id.encode(), source.sender_comp_id.encode()
        self._state = replace(state, connected=False, reason=f"connecting to {source.connect}")
        self._epoch_started_at, self._witnessed = epoch_started_at, witnessed
        self._batch = Batch()
        self._verifier: FeedVerifier | None = None
        if config.profile.feed_heartbeats:
            self._verifier = FeedVerifier(state.feed_state, is_fix_4_2=source.fix_version == "FIX.4.2")
        self.is_logon_rejected = False
        """Whether the venue's last answer to a Logon was a rejection that needs an operator."""
        self._last_hole_at: UtcNs = 0
        self._refusals: set[int] = set()
        """The MsgSeqNums of the venue's refusals of our Logons, since its scheduled Logout."""
        self._connection = _Connection(Requests(config))

    @property
    def must_reconnect(self) -> bool:
        """Whether the connection's sequence numbers are obsolete."""
        return self._connection.must_reconnect

    def prepare_logon(self, now: UtcNs) -> SequenceState:
        """Return the sequence numbers for the next connection: 1 and 1 after a reset that the profile lists."""
        state, connection, calendar = self._state, self._connection, self._profile.reset
        if state.last_position:
            last_contact = max(self._epoch_started_at, (state.in_sync_at or 0) - _RESET_TOLERANCE_NS)
            if any(last_contact < to_nanoseconds(reset) <= now for reset in self._profile.unscheduled_resets):
                connection.is_reset_due, state.logged_out_for = True, None
            elif calendar:
                connection.is_reset_due = last_contact < calendar.previous_reset(now)
        if self._profile.resets_at_logon:  # the epoch starts only if the venue accepts the Logon
            connection.is_reset_due = False
            return SequenceState()
        connection.is_resuming = state.next_in > 1
        return SequenceState() if connection.is_reset_due else SequenceState(0, state.next_in, state.next_out)

    def time_to_reset_ns(self, now: UtcNs) -> int:
        """Return how long to delay the next Logon, if the venue logged out just before its scheduled reset time."""
        return min(max(0, (self._state.logged_out_for or 0) - now), _EARLY_LOGOUT_NS)

    def on_events(self, events: Sequence[Event], numbers: SequenceState, now: UtcNs) -> None:
        """Process the events of one read."""
        state, connection = self._state, self._connection
        if connection.is_reset_due:
            self._on_announced_reset("the session was down at the venue's reset", now)
        elif events and not state.epoch:
            self._start_epoch("first connection", None, now)
        if not connection.is_next_out_adopted:
            state.next_out = max(state.next_out, numbers.next_out) if connection.must_reconnect else numbers.next_out
        rejects = {id(event.fields): event.text for event in events if type(event) is MessageRejected}
        for event in events:
            if type(event) is MessageReceived:
                self._on_message(event, rejects.get(id(event.fields)), now)
            elif not isinstance(event, ApplicationMessage) and not connection.must_reconnect:
                self._on_session_event(event, now)
        if events and state.connected:
            self._update_liveness(now)

    def send_requests(self, send: Send, now: UtcNs) -> None:
        """Send the application messages that are due: a trade replay request, the subscription or a probe."""
        state, connection = self._state, self._connection
        if not state.connected:
            return
        if self._verifier and (request := self._verifier.take_request(now)):
            send(TRADE_CAPTURE_REPORT_REQUEST, request)
        if connection.highest_queued < state.next_in:  # during a gap, the answer would only be queued
            connection.requests.send_due(send, state.current_at, now)

    def on_confirmation(self, confirmed_at: UtcNs, now: UtcNs) -> None:
        """Adopt an operator's confirmation, unless a hole was detected since. That hole may not be committed yet."""
        if not confirmed_at <= self._last_hole_at <= now:
            self._add_evidence(confirmed_at, now)

    def _add_evidence(self, current_at: UtcNs, now: UtcNs) -> None:
        """Record that the feed was current at `current_at`, unless there is newer evidence.

        This does nothing for a feed with feed heartbeats, where only those count as evidence.
        """
        known = self._state.current_at or 0
        # Stored evidence from the future does not count as newer. It is left over from before the clock stepped back.
        has_newer_evidence = current_at <= known <= now
        if 0 < current_at <= now and not has_newer_evidence and not self._verifier:
            self._state.current_at = current_at

    def on_logout_requested(self) -> None:
        """Note that the recorder is logging out, so that the venue's reply is not taken for its scheduled Logout."""
        self._connection.is_logout_requested = True

    def on_disconnected(self, reason: str) -> str:
        """Handle the end of a connection or a failed attempt, and return the reason to show to the operator."""
        state, connection = self._state, self._connection
        if connection.end_reason or reason:
            state.reason = connection.end_reason or reason
        elif connection.has_logged_on:
            state.reason = "the venue closed the connection"
        else:
            state.reason = (
                "the venue did not answer the Logon; check that this is its drop-copy port,"
                " the password, CompIDs and fix_version in [source], and that no other client uses the session"
            )
        state.reason += f"; {connection.rejection}" if connection.rejection else ""
        state.connected = False
        self._connection = _Connection(Requests(self._config))
        return state.reason

    def take_batch(self, now: UtcNs) -> tuple[SourceState, Batch]:
        """Return a copy of the state, and the rows since the last call."""
        batch, self._batch = self._batch, Batch()
        feed_state = self._verifier.encode_state() if self._verifier else None
        return replace(self._state, updated_at=now, feed_state=feed_state), batch

    def _update_liveness(self, now: UtcNs) -> None:
        state, connection, verifier = self._state, self._connection, self._verifier
        if connection.highest_queued >= state.next_in:
            state.recovering, state.reason = True, f"waiting for the venue to resend from MsgSeqNum {state.next_in}"
        else:
            state.in_sync_at = now
            self._witnessed = {number for number in self._witnessed if number >= state.next_in}
            if verifier:
                state.recovering, state.reason = verifier.is_recovering, verifier.reason
                state.current_at = verifier.current_at
            else:
                state.reason = connection.requests.subscription_problem
                state.recovering = state.reason is not None
        state.reason = "; ".join(filter(None, (state.reason, connection.rejection))) or None

    # Messages.

    def _on_message(self, message: MessageReceived, problem: str | None, now: UtcNs) -> None:
        sequence_index, number, in_sequence, frame, fields = message
        state, connection = self._state, self._connection
        # Our own reset takes effect only with the venue's Logon.
        if sequence_index != connection.sequence_index and (in_sequence or not self._profile.resets_at_logon):
            self._on_reset(sequence_index, now)
        msg_type = fields.get(Tag.MSG_TYPE) or frame.partition(b"\x0135=")[2].partition(b"\x01")[0]
        if problem:
            problem = f"the session rejected the message: {problem}"
        elif not in_sequence and (
            number < 0 or (fields.get(Tag.SENDER_COMP_ID), fields.get(Tag.TARGET_COMP_ID)) != self._comp_ids
        ):
            problem = "the message has no MsgSeqNum, or the BeginString or CompIDs of another session"
        is_harmless, is_rejected = msg_type in _HARMLESS_TYPES, is_rejection(msg_type, fields)
        if is_harmless or is_rejected:
            self._append(number, msg_type, self._logon.mask_frame(frame), None, now)
        else:
            self._append(number, msg_type, frame, problem, now)
        if connection.must_reconnect:
            return
        if in_sequence:
            state.next_in, connection.is_epoch_unused = number + 1, False
        if not connection.has_logged_on and msg_type != LOGON:
            # Do not witness a message that refuses a Logon, because the venue may reuse its MsgSeqNum for a report.
            if is_rejected or msg_type == LOGOUT:
                self._on_logon_refused(number, fields, now)
            return
        if not is_harmless and not in_sequence:
            state.logged_out_for = None  # the Logout before this message was not the end of the feed
        if problem:
            return
        # The verifier itself reports a rejected trade replay.
        if is_rejected and not (self._verifier and msg_type == TRADE_CAPTURE_REPORT_REQUEST_ACK):
            connection.requests.on_rejection(fields)
            self._describe_rejection(msg_type, fields.get(Tag.TEXT, b""))
        if msg_type == LOGOUT and in_sequence:
            self._note_scheduled_logout(now)
        if is_harmless:
            self._witness(number, now)
        elif in_sequence or connection.skipped_msg_types.pop(number, b"") == msg_type:
            self._on_new_message(fields, self._batch.rows[-1])

    def _on_new_message(self, fields: Fields, row: LogRow) -> None:
        self._connection.is_resuming = False
        if self._verifier:
            finding = self._verifier.on_message(fields, row)
            if isinstance(finding, Resolution):
                self._batch.resolutions.append(finding)
            elif finding:
                self._add_hole(finding)
        elif fields.get(Tag.HEADLINE) in _LOSS_HEADLINES:  # Ordinal without feed heartbeats
            detail = decode_text(b"%b: %b" % (fields[Tag.HEADLINE], fields.get(Tag.TEXT, b"")))
            self._add_hole(Hole(row.position, HoleKind.UNRECOVERABLE, row.epoch, row.received_at, detail))
        else:
            self._find_evidence(fields, row.received_at)

    def _find_evidence(self, fields: Fields, now: UtcNs) -> None:
        # A resent message shows only that the feed was current when it was first sent.
        sent_at = fields.get(Tag.ORIG_SENDING_TIME) or fields.get(Tag.SENDING_TIME, b"")
        if fields.get(Tag.MSG_TYPE) == b"n" and self._profile.wrapped_reports:
            fields = dict(reversed(_WRAPPED_FIELD.findall(fields.get(Tag.XML_DATA, b""))))
        msg_type = fields.get(Tag.MSG_TYPE, b"")
        if is_rejection(msg_type, fields):
            return
        requests = self._connection.requests
        if requested_at := requests.on_message(msg_type, fields):
            self._connection.rejection = ""
            self._add_evidence(requested_at, now)
        if msg_type in (EXECUTION_REPORT, TRADE_CAPTURE_REPORT) and not requests.is_probe_answer(fields):
            self._add_evidence(min(now, parse_timestamp(sent_at)), now)

    def _describe_rejection(self, msg_type: bytes, text: bytes) -> None:
        self._connection.rejection = f"the venue sent a reject (35={msg_type.decode()}): {self._show(text)}"

    def _append(self, number: int, msg_type: bytes, frame: bytes, problem: str | None, now: UtcNs) -> None:
        state = self._state
        state.last_position += 1
        msg_seq_num, type_text = number if number >= 0 else None, decode_text(msg_type) or None
        self._batch.rows.append(LogRow(state.last_position, state.epoch, msg_seq_num, type_text, now, frame, problem))

    def _show(self, text: bytes) -> str:
        return decode_text(self._logon.mask(text)[:_MAX_REJECTION_BYTES]) or "no reason given"

    def _on_session_event(self, event: Event, now: UtcNs) -> None:
        state, connection = self._state, self._connection
        match event:
            case LoggedOn():
                state.connected = connection.has_logged_on = True
                self.is_logon_rejected = False
                self._end_no_trading_period(now)
                if self._verifier:
                    state.current_at = None
                    self._verifier.on_logon()
            case LoggedOut(text) if connection.has_logged_on:
                state.connected, connection.end_reason = False, f"the session was logged out: {self._show(text)}"
            case MessageQueued(sequence_index, number, msg_type, text):
                if connection.has_logged_on:
                    state.logged_out_for = None
                if msg_type in (REJECT, BUSINESS_MESSAGE_REJECT):
                    self._describe_rejection(msg_type, text)
                if sequence_index != connection.sequence_index:
                    self._on_reset(sequence_index, now)
                connection.highest_queued, connection.is_epoch_unused = max(connection.highest_queued, number), False
                if msg_type in _HARMLESS_TYPES:
                    self._witness(number, now)
            case SeqNumsSkipped():
                self._on_skipped(event, now)
            case GarbledResend(number, frame):
                problem = "the resend has a wrong BodyLength or CheckSum"
                self._append(number, b"", self._logon.mask_frame(frame), problem, now)
                state.next_in = number + 1
            case SeqNumTooLow(expected, received):
                row = self._batch.rows.pop()  # append this row again below, in the new epoch and after the hole
                state.last_position -= 1
                self._on_unannounced_reset(f"it sent MsgSeqNum {received} instead of {expected}", now)
                msg_type = (row.msg_type or "").encode()
                self._append(received, msg_type, row.raw, row.unreadable, now)
                if msg_type in _HARMLESS_TYPES:
                    self._witness(received, now)
            case ResendRequested(begin=1) if connection.is_resuming:
                # If the venue has reset, and its new numbers have already passed the one we expect, its MsgSeqNum is
                # not too low. This request is then the only sign of the reset.
                self._on_unannounced_reset("it requested our messages from MsgSeqNum 1", now)

    def _on_logon_refused(self, number: int, fields: Fields, now: UtcNs) -> None:
        state, connection, text = self._state, self._connection, fields.get(Tag.TEXT, b"")
        if self._is_trading_paused(now) and len(self._refusals) < _MAX_WITNESSED:
            self._refusals.add(number)
        # CME has NextExpectedMsgSeqNum(789) in every Logout. If it is the number after that of our Logon, the venue may
        # just have counted a Logon that it refuses for another cause.
        expected = parse_seq_num(fields, Tag.NEXT_EXPECTED_MSG_SEQ_NUM)
        is_behind = expected > state.next_out
        if not is_behind and (found := _EXPECTED_SEQ_NUM.search(text)):
            expected = int(found[1])
            is_behind = expected >= state.next_out
        if is_behind and not self._profile.resets_at_logon:
            # Continue with the number that the venue expects. A reset with ResetSeqNumFlag would also get us logged on,
            # but would discard the messages that the venue must resend.
            connection.end_reason = f"the venue expects MsgSeqNum {expected}, which is ahead of this database"
            state.next_out, connection.is_next_out_adopted, connection.must_reconnect = expected, True, True
            if state.next_in > 1:
                detail = f"{connection.end_reason}: it was restored, or another client has used the session"
                self._add_hole(Hole(state.last_position, HoleKind.DATABASE_BEHIND, state.epoch, now, detail))
        else:
            connection.end_reason = (
                f"the venue rejected the Logon: {self._show(text)}; check the password and other keys in [source]"
            )
            self.is_logon_rejected = True
            # Refused Logons have used up numbers that the venue did not count, and CME accepts only 1 after a reset.
            # Once the epoch has messages, a lower number could hide a reset, so that is left to the operator.
            if 0 < expected < state.next_out and state.next_in == 1 and not self._witnessed:
                state.next_out, connection.is_next_out_adopted = expected, True

    # Gaps.

    def _witness(self, number: int, now: UtcNs) -> None:
        """Record a session message that arrived ahead of sequence, so that the later gap fill over it opens no hole."""
        if number >= self._state.next_in and number not in self._witnessed and len(self._witnessed) < _MAX_WITNESSED:
            self._witnessed.add(number)
            self._batch.witnesses.append(Witness(self._state.epoch, number, number, "administrative", now))

    def _on_skipped(self, skipped: SeqNumsSkipped, now: UtcNs) -> None:
        state, window_s = self._state, self._profile.resend_window_s
        first, last, is_gap_fill, queued = skipped
        state.next_in, self._connection.skipped_msg_types = last + 1, dict(queued)
        witnessed = {number for number in self._witnessed if first <= number <= last}
        self._witnessed -= witnessed
        known = witnessed.union(it for it, msg_type in queued.items() if it >= first and msg_type != SEQUENCE_RESET)
        bounds = [first - 1, *sorted(known), last + 1]
        unknown = [(low + 1, high - 1) for low, high in pairwise(bounds) if high - low > 1]
        has_expired = window_s and state.in_sync_at and now - state.in_sync_at > window_s * SECOND_NS
        if is_gap_fill and self._profile.gap_fills_only_admin and not has_expired:
            self._batch.witnesses += (Witness(state.epoch, *numbers, "declared", now) for numbers in unknown)
        elif unknown:
            first, last = unknown[0][0], unknown[-1][1]
            kind, name = (HoleKind.GAP_FILL, "gap fill") if is_gap_fill else (HoleKind.SEQUENCE_RESET, "SequenceReset")
            detail = f"the venue's {name} skipped MsgSeqNum {first} to {last}"
            self._add_hole(Hole(state.last_position, kind, state.epoch, now, detail, first, last))

    def _add_hole(self, hole: Hole) -> None:
        self._batch.holes.append(hole)
        self._last_hole_at = hole.detected_at
        self._state.current_at = self._state.logged_out_for = None
        if self._verifier:
            self._verifier.on_hole(hole)

    # Resets.

    def _on_reset(self, sequence_index: int, now: UtcNs) -> None:
        """Handle a reset by either side's Logon with ResetSeqNumFlag(141)=Y."""
        state, connection = self._state, self._connection
        connection.sequence_index = sequence_index
        is_ours = self._profile.resets_at_logon and not connection.has_logged_on
        is_first_session = is_ours and state.next_in == 1 and not self._witnessed and not state.in_sync_at
        if connection.is_epoch_unused or is_first_session:
            return  # there was no session to lose messages from
        # Even a reset in a live session opens a hole. No later MsgSeqNum can show whether the last messages before the
        # reset have arrived.
        cause = (
            "our Logon reset the sequence numbers, so the venue"
            if is_ours
            else "the venue reset the sequence numbers, and"
        )
        self._on_announced_reset(f"{cause} cannot resend from MsgSeqNum {state.next_in}", now)

    def _on_announced_reset(self, reason: str, now: UtcNs) -> None:
        if self._is_trading_paused(now) and not self._connection.has_logged_on:
            self._start_epoch("the venue's scheduled reset, during its no-trading period", None, now)
        else:
            self._start_epoch(reason, HoleKind.SESSION_RESET, now)

    def _on_unannounced_reset(self, evidence: str, now: UtcNs) -> None:
        self._connection.end_reason = f"the venue reset or lost its sequence numbers: {evidence}"
        self._start_epoch(self._connection.end_reason, HoleKind.UNANNOUNCED_RESET, now)
        self._state.connected, self._connection.must_reconnect = False, True

    def _start_epoch(self, reason: str, hole_kind: HoleKind | None, now: UtcNs) -> None:
        state, connection = self._state, self._connection
        if hole_kind:
            self._add_hole(
                Hole(
                    position=state.last_position + 1,
                    kind=hole_kind,
                    epoch=state.epoch,
                    detected_at=now,
                    detail=reason,
                    first_seq_num=state.next_in,
                )
            )
        state.epoch += 1
        state.next_in, connection.highest_queued, self._epoch_started_at = 1, 0, now
        connection.is_epoch_unused, connection.is_reset_due, connection.is_resuming = True, False, False
        self._witnessed.clear()
        self._batch.epochs.append(Epoch(state.epoch, state.last_position + 1, now, reason))

    # The no-trading period.

    def _note_scheduled_logout(self, now: UtcNs) -> None:
        """Start the no-trading period if an in-sequence Logout is the venue's scheduled one and nothing is missing."""
        state, connection, calendar = self._state, self._connection, self._profile.reset
        if not calendar or not self._profile.no_trading_until or connection.is_logout_requested:
            return
        reset = calendar.previous_reset(now + _EARLY_LOGOUT_NS)
        is_complete = connection.highest_queued < state.next_in and not connection.requests.subscription_problem
        if is_complete and self._epoch_started_at < reset and now - reset <= _RESET_TOLERANCE_NS:
            state.logged_out_for = reset

    def _is_trading_paused(self, now: UtcNs) -> bool:
        reset, until = self._state.logged_out_for, self._profile.no_trading_until
        return reset is not None and until is not None and now < until.next_reset(reset)

    def _end_no_trading_period(self, now: UtcNs) -> None:
        """End the no-trading period at a successful Logon.

        A failed attempt during the period may have started the new epoch without a hole, because nothing could have
        traded yet. If the Logon succeeds only after the period, that hole is added here.
        """
        state = self._state
        if self._is_trading_paused(now):
            for number in sorted(self._refusals):
                if number < self._connection.highest_queued:  # the venue has not reused it
                    self._witness(number, now)
        elif state.logged_out_for and self._epoch_started_at >= state.logged_out_for - _EARLY_LOGOUT_NS:
            detail = "the first Logon after the venue's reset came after no_trading_until"
            self._add_hole(Hole(state.last_position + 1, HoleKind.SESSION_RESET, state.epoch, now, detail))
        state.logged_out_for = None
        self._refusals.clear()
