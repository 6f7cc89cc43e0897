"""The journalled state of an owned FIX session, and the records from which another gateway recovers it. Sans-I/O.

The records are defined in exchange.records.platform.session_journal. The FIX session refers to user streams by number,
and the records refer to them by name. A `streams` argument lists the names by number.
"""

from array import array
from bisect import bisect_right
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from exchange.records.codec import encode
from exchange.records.platform.session_journal import (
    STATE_EVERY,
    AdministrativeRun,
    JournalRange,
    MessagesSent,
    ReportRun,
    Run,
    SessionState,
    StateChangeReason,
    StoredRun,
    decode_journal_record,
)
from exchange.runtime.times import UtcNs
from gateway.fix.session.sent_messages import ReportsSent, SentEntry, SeqNumsReset, StoredMessageSent
from gateway.fix.session.state import FIRST_OLD_LOGON, SequenceState
from gateway.messages.dictionary.wire_format import CANONICAL, WireFormat

_MAX_RUNS_BYTES = 65_536
"""The most bytes of runs in one MessagesSent record. A single run that is longer gets a record of its own."""
_POSITION_BYTES = 9
"""Maximum encoded size of one stream position."""
_MIN_UNACKED_RECORDS = 16
"""The number of unacknowledged journal records above which new ones are merged, if they have nothing to resend.

Merging saves memory.
"""


Resets = Mapping[str, int]
"""The latest sequence reset of a session from each source, as a number that increases with each reset.

- For an operator command, the key is its symbol partition, and the value is the command's stream position.
- For the reset schedule, the key is `SCHEDULE`, and the value is the number from `ScheduledResets`.
- For a data loss, the key is `LOSS`, and the value is the `next_id` of the latest RecordsLost.
"""
SCHEDULE = "schedule"
LOSS = "loss"
LOSS_NOTICE = "loss notice"
"""The key under which `applied_resets` stores the last data loss that was announced to the client in a News(B).

The announcement is not a reset. It only shares the dictionary.
"""
_IN_DOUBT = "delivery in doubt"
"""The key in `applied_resets` that stores the flag `is_delivery_in_doubt`.

The flag has no field of its own, because the schema of SessionState is frozen (decision 45).
"""
NO_EPOCH = 0
"""A `partition_epoch` below every real epoch. It tells the next owner that the journal may lack some sent messages."""
MAX_UNACKED_RECORDS = 8_192
"""The most unacknowledged journal records that are tracked individually.

At this limit, the older half is merged into one entry. A reset may then resend more messages than necessary.
"""


class ReadCursor:
    """A session's first unsent position in each user stream. Only the journal and ReportDelivery move it.

    While the session is live, the cursor moves only when a report is journalled. It can therefore lag behind records
    that produced no report for this session.
    """

    __slots__ = ("_ends",)

    def __init__(self, ends: Mapping[str, int] | None = None) -> None:
        self._ends = dict(ends or {})

    def end(self, stream: str) -> int:
        """Return the end up to which a stream has been sent, which is 0 for an unknown stream."""
        return self._ends.get(stream, 0)

    def to_dict(self) -> dict[str, int]:
        """Return a copy of all positions."""
        return dict(self._ends)

    def start_at(self, stream: str, first: int) -> None:
        """Set the position in a stream, unless it has one."""
        self._ends.setdefault(stream, first)

    def advance(self, stream: str, end: int) -> None:
        """Move forward to `end`, unless the position is already beyond it."""
        if end >= self._ends.get(stream, 0):
            self._ends[stream] = end

    def rewind(self, ends: Mapping[str, int]) -> None:
        """Move back to the positions in `ends`. A stream that is not in `ends` goes back to 0."""
        self._ends = {stream: ends.get(stream, 0) for stream in self._ends}


class Receipts(NamedTuple):
    """What a session's client is known to have received, according to the journal."""

    is_used: bool
    """Whether the session has ever sent a report, or has exchanged messages since its last reset by the venue."""
    acked_ends: dict[str, int]
    """By user stream: the end of the acknowledged reports."""
    application_state: bytes


@dataclass(slots=True)
class JournalState:
    """A session's journalled state in mutable form: its sequence numbers, read positions and resets.

    See the record SessionState for the meaning of the fields.
    """

    sequence_index: int = 0
    next_out: int = 1
    last_application: int = 0
    settled_inbound_seq_num: int = 0
    acked_seq_num: int = 0
    read: ReadCursor = field(default_factory=ReadCursor)
    acked_read: dict[str, int] = field(default_factory=dict)
    acked_position: int = 0
    poss_resend_below_position: dict[str, int] = field(default_factory=dict)
    poss_resend_below_cause: dict[str, int] = field(default_factory=dict)
    requeued_range: JournalRange | None = None
    applied_resets: dict[str, int] = field(default_factory=dict)
    wire_format: WireFormat = CANONICAL
    participant: str = ""
    application: str = ""
    application_state: bytes = b""
    announced_resets: dict[str, int] = field(default_factory=dict)
    old_logons_from: int = 0
    is_delivery_in_doubt: bool = False
    """Whether the client may have missed a report without noticing (decision 28).

    Some engines count a Logout or a Reject as the message that they expect next, whatever its MsgSeqNum. They then
    never request the report that had that number. So if this flag is still set when the connection ends, the
    unacknowledged messages are requeued.
    """

    @classmethod
    def of(cls, state: SessionState) -> JournalState:
        """Create the state from a record, sharing its dictionaries."""
        return cls(
            sequence_index=state.sequence_index,
            next_out=state.next_out,
            last_application=state.last_application,
            settled_inbound_seq_num=state.settled_inbound_seq_num,
            acked_seq_num=state.acked_seq_num,
            read=ReadCursor(state.read),
            acked_read=state.acked_read,
            acked_position=state.acked_position,
            poss_resend_below_position=state.poss_resend_below_position,
            poss_resend_below_cause=state.poss_resend_below_cause,
            requeued_range=state.requeued_range,
            applied_resets={cause: end for cause, end in state.applied_resets.items() if cause != _IN_DOUBT},
            is_delivery_in_doubt=_IN_DOUBT in state.applied_resets,
            announced_resets=state.announced_resets,
            old_logons_from=state.old_logons_from,
            wire_format=WireFormat(state.begin_string, state.dialect, state.time_decimals),
            participant=state.participant,
            application=state.application,
            application_state=state.application_state,
        )

    def to_record(self, reason: StateChangeReason, partition_epoch: int) -> SessionState:
        """Return the state as a record.

        The record shares this state's dictionaries, so encode the record before the state changes.
        """
        return SessionState(
            reason=reason,
            partition_epoch=partition_epoch,
            sequence_index=self.sequence_index,
            next_out=self.next_out,
            last_application=self.last_application,
            settled_inbound_seq_num=self.settled_inbound_seq_num,
            acked_seq_num=self.acked_seq_num,
            read=self.read.to_dict(),
            acked_read=self.acked_read,
            acked_position=self.acked_position,
            poss_resend_below_position=self.poss_resend_below_position,
            poss_resend_below_cause=self.poss_resend_below_cause,
            requeued_range=self.requeued_range,
            applied_resets=self.applied_resets | ({_IN_DOUBT: 1} if self.is_delivery_in_doubt else {}),
            announced_resets=self.announced_resets,
            old_logons_from=self.old_logons_from,
            begin_string=self.wire_format.begin_string,
            dialect=self.wire_format.dialect,
            time_decimals=self.wire_format.decimals,
            participant=self.participant,
            application=self.application,
            application_state=self.application_state,
        )

    def apply(self, record: MessagesSent) -> dict[str, int]:
        """Update the state from a record. Return the position after its last report in each user stream."""
        self.settled_inbound_seq_num = record.settled_inbound_seq_num
        ends: dict[str, int] = {}
        for run in record.runs:
            if type(run) is ReportRun:
                self.next_out += len(run.positions)
                if not run.replayed:
                    end = ends[run.stream] = run.positions[-1] + 1
                    self.read.advance(run.stream, end)
            else:
                self.next_out += run.count
            if type(run) is not AdministrativeRun:
                self.last_application = self.next_out - 1
        return ends

    def requeue_unacked(self, position: int) -> None:
        """Requeue the unacknowledged messages before a journal position, to be sent again with PossResend(97)=Y."""
        for stream, read in self.read.to_dict().items():
            self.poss_resend_below_position[stream] = max(read, self.poss_resend_below_position.get(stream, 0))
        if self.last_application > self.acked_seq_num:
            earlier = self.requeued_range
            first = self.acked_position if earlier is None else min(self.acked_position, earlier.first)
            self.requeued_range = JournalRange(first, position)
            self.read.rewind(self.acked_read)
        # Count the requeued journal records as dealt with. Otherwise a second requeue would include both them and their
        # new copies, and send each message twice.
        self.acked_position = position
        self.is_delivery_in_doubt = False

    def mark_resets_applied(self, resets: Resets) -> None:
        """Mark `resets`, and all earlier resets from the same sources, as applied."""
        for cause, number in resets.items():
            self.applied_resets[cause] = max(number + 1, self.applied_resets.get(cause, 0))

    @property
    def is_fresh(self) -> bool:
        """Whether the current sequence has no inbound message, and no outbound message that could be resent.

        A sequence reset by the venue therefore makes a session fresh again. A session is also still fresh after it has
        sent the Logout that rejects a Logon.
        """
        return not self.last_application and not self.settled_inbound_seq_num

    @property
    def receipts(self) -> Receipts:
        """A copy of what the client is known to have received."""
        sent = self.read.to_dict()
        acked = sent if self.last_application <= self.acked_seq_num else dict(self.acked_read)
        return Receipts(bool(sent) or not self.is_fresh, acked, self.application_state)

    @property
    def numbers(self) -> SequenceState:
        """The sequence numbers with which the FIX session resumes."""
        return SequenceState(
            self.sequence_index,
            self.settled_inbound_seq_num + 1,
            self.next_out,
            self.acked_seq_num,
            self.last_application,
            self.old_logons_from,
        )


def recover(payloads: Iterable[bytes]) -> tuple[JournalState, SessionState, bool]:
    """Replay journal records, the first of which is a SessionState.

    Return the resulting state, the last SessionState record, and whether that record is the last of `payloads`.
    """
    state, last_state, last = JournalState(), None, False
    for record in map(decode_journal_record, payloads):
        if isinstance(record, SessionState):
            state, last_state, last = JournalState.of(record), record, True
        else:
            state.apply(record)
            last = False
    assert last_state is not None, "a journal begins with a state"
    return state, last_state, last


def mark_as_possibly_incomplete(tail: Iterable[bytes]) -> list[bytes]:
    """Return the record that marks a journal as possibly incomplete, or an empty list if the session was released.

    On the local engine, a power failure can lose a journal's last records. Normally the next owner detects that risk
    because the epoch has increased. A move to another log does not preserve epochs, however. So the move appends this
    record, which has NO_EPOCH, to each journal that it copies from the local engine.
    """
    state, last_state, is_last = recover(tail)
    if is_last and last_state.reason == StateChangeReason.YIELDED:
        return []
    return [encode(state.to_record(StateChangeReason.UPDATED, NO_EPOCH))]


class UnackedRecords:
    """The journal records whose messages the member has not acknowledged, oldest first.

    For each record, this stores its last MsgSeqNum, the journal position after the record, and the user stream
    positions after its reports. An acknowledged MsgSeqNum can thus be converted to positions.

    A busy session adds many records between two acknowledgements. They are kept in arrays, because an object per record
    would take ten times the memory.
    """

    def __init__(self) -> None:
        self.seq_nums = array("Q")
        self._positions = array("Q")
        self._ends: dict[str, tuple[array[int], array[int]]] = {}
        """By user stream: two parallel arrays, with an entry for each journal record that has reports from that stream.

        The first array has each record's last MsgSeqNum. The second has the stream position after the record's reports.
        """

    def append(self, seq_num: int, position: int, ends: Mapping[str, int]) -> None:
        """Add a record whose last MsgSeqNum is `seq_num`.

        `position` is the journal position after the record. `ends` has the position after its reports in each user
        stream.
        """
        if len(self.seq_nums) >= MAX_UNACKED_RECORDS:
            self._merge_oldest(MAX_UNACKED_RECORDS // 2)
        self.seq_nums.append(seq_num)
        self._positions.append(position)
        for stream in ends:
            if stream not in self._ends:
                self._ends[stream] = array("Q"), array("Q")
            seq_nums, stream_ends = self._ends[stream]
            seq_nums.append(seq_num)
            stream_ends.append(ends[stream])

    def _merge_oldest(self, count: int) -> None:
        del self.seq_nums[:count], self._positions[:count]
        for seq_nums, ends in self._ends.values():
            superseded = max(0, bisect_right(seq_nums, self.seq_nums[0]) - 1)
            del seq_nums[:superseded], ends[:superseded]

    def has_stream(self, stream: str) -> bool:
        """Return whether any of the records may have reports from this user stream."""
        return stream in self._ends and len(self._ends[stream][0]) > 0

    def merge_newest(self) -> None:
        """Drop the entry of the newest record. Its messages then count as part of the next record that is added."""
        del self.seq_nums[-1], self._positions[-1]

    def pop_acked(self, acked_seq_num: int) -> tuple[int, int, dict[str, int]]:
        """Remove the records that `acked_seq_num` fully acknowledges. There must be at least one.

        Return their last MsgSeqNum, the journal position after them, and their end in each user stream.
        """
        count = bisect_right(self.seq_nums, acked_seq_num)
        seq_num, position = self.seq_nums[count - 1], self._positions[count - 1]
        del self.seq_nums[:count], self._positions[:count]
        acked_ends: dict[str, int] = {}
        for stream, (seq_nums, ends) in self._ends.items():
            if count := bisect_right(seq_nums, seq_num):
                acked_ends[stream] = ends[count - 1]
                del seq_nums[:count], ends[:count]
        return seq_num, position, acked_ends


class SessionJournal:
    """Produces journal records and keeps `state` consistent with them. The next record belongs at `position`."""

    def __init__(self, state: JournalState, position: int, partition_epoch: int) -> None:
        self.state = state
        self.position = position
        self.partition_epoch = partition_epoch
        self.encode_application_state: Callable[[], bytes] | None = None
        """A callback that encodes the application's state whenever a state record is written.

        An application sets it if its state changes too often to be encoded after every change.
        """
        self._unacked = UnackedRecords()
        if state.next_out - 1 > state.acked_seq_num:
            self._unacked.append(state.next_out - 1, position, state.read.to_dict())

    def has_applied_resets(self, resets: Resets) -> bool:
        """Return whether `resets` and all resets announced to the member have been applied."""
        required = (*resets.items(), *self.state.announced_resets.items())
        return all(number < self.state.applied_resets.get(cause, 0) for cause, number in required)

    def announce_resets(self, resets: Resets) -> bytes:
        """Mark `resets` as announced, and return the state record. Journal it before sending the announcement."""
        self.state.announced_resets = dict(resets)
        return self.record_state(StateChangeReason.UPDATED)

    def apply_resets(self, resets: Resets) -> list[bytes]:
        """Apply outstanding resets. Return the reset record, or an empty list if none was due."""
        if self.has_applied_resets(resets):
            return []
        self.state.mark_resets_applied(resets)
        self.state.mark_resets_applied(self.state.announced_resets)
        return [self.reset(self.state.sequence_index + 1)]

    def record_state(self, reason: StateChangeReason) -> bytes:
        """Return a record of the current state, and advance `position`."""
        state = self.state
        if self.encode_application_state is not None:
            state.application_state = self.encode_application_state()
        self.position += 1
        return encode(state.to_record(reason, self.partition_epoch))

    def record_used(self, used: Sequence[SentEntry], streams: Sequence[str]) -> list[bytes]:
        """Return the journal records for the outbound sequence numbers in `used`.

        A record has one sending time. A resendable message with a different time starts a new record, so that a resend
        can state its OrigSendingTime(122).
        """
        payloads: list[bytes] = []
        runs: list[Run] = []
        sending_time = size = 0
        for sent in used:
            run: Run
            if type(sent) is ReportsSent:
                run = ReportRun(streams[sent.stream], tuple(sent.positions), sent.poss_resend, sent.replayed)
                run_bytes = len(sent.positions) * _POSITION_BYTES
            elif isinstance(sent, StoredMessageSent):
                run, run_bytes = StoredRun(sent.msg_type, sent.body), len(sent.body)
            elif isinstance(sent, SeqNumsReset):
                self._record_runs(payloads, sending_time, runs)
                runs, size = [], 0
                self.acknowledge(sent.acked_seq_num)
                payloads.append(self.reset(sent.sequence_index, self.state.settled_inbound_seq_num))
                continue
            elif runs and isinstance(runs[-1], AdministrativeRun):
                runs[-1] = AdministrativeRun(runs[-1].count + 1)
                continue
            else:
                run, run_bytes = AdministrativeRun(1), 0
            # Start a new record if the sending time differs or the record would be too large. The size check is needed
            # because thousands of orders may be rejected or canceled with the same sending time.
            if runs and (sent.sending_time != sending_time or size + run_bytes > _MAX_RUNS_BYTES):
                self._record_runs(payloads, sending_time, runs)
                runs, size = [], 0
            runs.append(run)
            sending_time = sent.sending_time
            size += run_bytes
        self._record_runs(payloads, sending_time, runs)
        return payloads

    def _record_runs(self, payloads: list[bytes], sending_time: UtcNs, runs: list[Run]) -> None:
        """Append a MessagesSent record for `runs` to `payloads`. Do nothing if `runs` is empty.

        If a periodic state record is due, it is appended first.
        """
        if not runs:
            return
        state, unacked_seq_nums = self.state, self._unacked.seq_nums
        if self.position % STATE_EVERY == 0:
            payloads.append(self.record_state(StateChangeReason.UPDATED))
        record = MessagesSent(state.next_out, sending_time, state.settled_inbound_seq_num, runs)
        payloads.append(encode(record))
        self.position += 1
        ends = state.apply(record)
        # To save memory, track this record and the previous one as a single entry if neither has anything to resend. A
        # market data session writes such records all day. The oldest entries, and one in every STATE_EVERY, stay
        # separate. An acknowledgement of only the older messages can then still advance `acked_seq_num`.
        if (
            len(unacked_seq_nums) > _MIN_UNACKED_RECORDS
            and state.last_application <= unacked_seq_nums[-2]
            and self.position % STATE_EVERY != 0
        ):
            self._unacked.merge_newest()
        self._unacked.append(state.next_out - 1, self.position, ends)

    def has_unacked_reports(self, stream: str) -> bool:
        """Return whether any report that was sent from this user stream may still be unacknowledged."""
        return self._unacked.has_stream(stream)

    def acknowledge(self, number: int) -> None:
        """Record that the member has received every message up to MsgSeqNum `number`."""
        state, unacked_seq_nums = self.state, self._unacked.seq_nums
        if unacked_seq_nums and unacked_seq_nums[0] <= number:
            state.acked_seq_num, state.acked_position, read = self._unacked.pop_acked(number)
            state.acked_read.update(read)
        if not unacked_seq_nums:
            state.acked_read = state.read.to_dict()

    def reset(self, sequence_index: int, settled_inbound_seq_num: int = 0) -> bytes:
        """Reset both sequence numbers and requeue unacknowledged messages. Return the record.

        `settled_inbound_seq_num` is 1 if the member's Logon requested the reset, otherwise 0.
        """
        state = self.state
        state.requeue_unacked(self.position)
        state.sequence_index = sequence_index
        state.next_out = 1
        state.last_application = state.acked_seq_num = 0
        state.settled_inbound_seq_num = settled_inbound_seq_num
        state.old_logons_from = 0 if settled_inbound_seq_num else FIRST_OLD_LOGON
        state.acked_read = state.read.to_dict()
        self._unacked = UnackedRecords()
        return self.record_state(StateChangeReason.RESET)

    def requeue_unacked(self) -> bytes:
        """Requeue the unacknowledged messages without a reset, and return the state record.

        Use this if the member may have skipped a message. The messages are sent again under new sequence numbers.
        """
        self.state.requeue_unacked(self.position)
        self._unacked = UnackedRecords()
        self._unacked.append(self.state.next_out - 1, self.position, self.state.read.to_dict())
        return self.record_state(StateChangeReason.UPDATED)
