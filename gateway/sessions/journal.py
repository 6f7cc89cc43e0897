"""What a gateway knows of a FIX session that it owns, and the records that let another one go on with it. Pure.

The records are those of exchange.records.platform.session_journal. `feeds` are the names of user-partition streams by the
numbers that the FIX session was given for them.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import groupby
from typing import Any

from exchange.records.codec import decode, encode
from exchange.records.kinds import Kind
from exchange.records.platform.session_journal import (
    STATE_EVERY,
    NumbersUsed,
    SessionState,
    StateChangeReason,
    Use,
    numbers_of,
    numbers_used,
    session_state,
)
from gateway.fix.dictionary.wire_format import CANONICAL, WireFormat
from gateway.fix.session.sent_messages import MessageMade, NumberingBegan, ReportsSent, UsedNumbers
from gateway.fix.session.session import Numbers

_RUNS_BYTES = 65_536
"""Most bytes of runs in one record, but for a longer run, which has one of its own."""
_POSITION_BYTES = 9
"""Most that one takes in a record."""
_UNPROVEN_KEPT = 4_096
"""Places between proofs that are told apart. With more, a reset sends a little more again than it must."""


Resets = Mapping[str, int]
"""The last of each cause that has a session begin its numbers again.

Of the operator's commands it is the position, by symbol partition; of the schedule the instant, as `SCHEDULE`.
"""
SCHEDULE = "schedule"


@dataclass(slots=True)
class JournalState:
    """Where a session stands; the fields are those of SessionState."""

    session_epoch: int = 0
    next_out: int = 1
    last_application: int = 0
    mark: int = 0
    proven: int = 0
    read: dict[str, int] = field(default_factory=dict)
    proven_read: dict[str, int] = field(default_factory=dict)
    proven_place: int = 0
    repeated: dict[str, int] = field(default_factory=dict)
    doubtful: dict[str, int] = field(default_factory=dict)
    made: tuple[int, int] | None = None
    obeyed: dict[str, int] = field(default_factory=dict)
    cancels: bool = False
    mass_requests: Sequence[Any] = ()
    wire_format: WireFormat = CANONICAL
    copies: tuple[Any, ...] = ()
    asked: int = 0
    due: dict[str, int] = field(default_factory=dict)

    @classmethod
    def of(cls, state: SessionState) -> "JournalState":
        """Where a session stood when this was written."""
        return cls(
            state.session_epoch, state.next_out, state.last_application, state.mark, state.proven, dict(state.read),
            dict(state.proven_read), state.proven_place, dict(state.repeated), dict(state.doubtful), state.made,
            dict(state.obeyed), state.cancels, state.mass_requests, WireFormat(*state.wire_format), state.copies,
            state.asked, dict(state.due),
        )  # fmt: skip

    def state(self, occasion: StateChangeReason, partition_epoch: int) -> SessionState:
        """The record that says all this."""
        return session_state(
            int(occasion), partition_epoch, self.session_epoch, self.next_out, self.last_application, self.mark,
            self.proven, _places(self.read), _places(self.proven_read), self.proven_place, _places(self.repeated),
            _places(self.doubtful), self.made, _places(self.obeyed), self.cancels, self.mass_requests,
            self.wire_format, self.copies, self.asked, _places(self.due),
        )  # fmt: skip

    def use(self, record: NumbersUsed) -> None:
        """Take in what numbers were used for."""
        self.mark = record.mark
        for run in record.runs:
            self.next_out += numbers_of(run)
            if run[0] == Use.REPORTS:
                self.read[run[1]] = max(run[2][-1] + 1, self.read.get(run[1], 0))
            if run[0] != Use.ADMINISTRATIVE:
                self.last_application = self.next_out - 1

    def obey(self, resets: Resets) -> None:
        """These are carried out, or were before there was anything to reset."""
        for cause, number in resets.items():
            self.obeyed[cause] = max(number + 1, self.obeyed.get(cause, 0))

    @property
    def is_fresh(self) -> bool:
        """Whether nothing was received and nothing could be resent. The Logout for a failed Logon does not count."""
        return not self.last_application and not self.mark

    @property
    def numbers(self) -> Numbers:
        """What the FIX session goes on with."""
        return Numbers(self.session_epoch, self.mark + 1, self.next_out, self.proven, self.last_application)


def recover(payloads: Iterable[bytes]) -> tuple[JournalState, SessionState, bool]:
    """Where a session stands after these records, the first of which is a SessionState.

    Also the last SessionState, and whether it is the very last record.
    """
    standing, state, last = JournalState(), None, False
    for payload in payloads:
        fields = decode(payload)
        last = fields[0] == Kind.SESSION_STATE
        if last:
            state = SessionState(*fields)
            standing = JournalState.of(state)
        else:
            standing.use(NumbersUsed(*fields))
    assert state is not None, "a journal begins with a state"
    return standing, state, last


class SessionJournal:
    """Keeps `standing` as the records say it, which are given out to be written at `place` and on."""

    def __init__(self, standing: JournalState, place: int, partition_epoch: int) -> None:
        self.standing = standing
        self.place = place
        self.partition_epoch = partition_epoch
        self.copies: Callable[[], tuple[Any, ...]] | None = None
        """Tells what a drop copy has been sent by now."""
        self._unproven: deque[tuple[int, int, dict[str, int]]] = deque()
        """(last number, place behind its record, what had been read of each stream in it), oldest first."""
        if standing.next_out - 1 > standing.proven:
            self._remember(dict(standing.read))

    def has_obeyed(self, resets: Resets) -> bool:
        """Whether the numbers have begun again since all of these, and since those that the member was told of."""
        asked = (*resets.items(), *self.standing.due.items())
        return all(number < self.standing.obeyed.get(cause, 0) for cause, number in asked)

    def announce(self, resets: Resets) -> bytes:
        """The record to write before the member is told of these."""
        self.standing.due = dict(resets)
        return self.say(StateChangeReason.KEPT)

    def obey(self, resets: Resets) -> list[bytes]:
        """The record of a reset, if one is due."""
        if self.has_obeyed(resets):
            return []
        self.standing.obey(resets)
        self.standing.obey(self.standing.due)
        return [self.reset(self.standing.session_epoch + 1)]

    def say(self, occasion: StateChangeReason) -> bytes:
        """The record of where the session stands."""
        self.place += 1
        if self.copies is not None:
            self.standing.copies = self.copies()
        return encode(self.standing.state(occasion, self.partition_epoch))

    def use(self, used: Sequence[UsedNumbers], feeds: Sequence[str]) -> list[bytes]:
        """The records of what outbound numbers were used for: at least one for each moment of sending."""
        payloads: list[bytes] = []
        for sending_time, of_a_moment in groupby(used, _sending_time):
            if sending_time is None:
                payloads += map(self._reset, of_a_moment)
                continue
            all_runs = _runs_of(of_a_moment, feeds)
            for runs in (all_runs,) if len(all_runs) == 1 else _by_record(all_runs):
                if self.place % STATE_EVERY == 0:
                    payloads.append(self.say(StateChangeReason.KEPT))
                record = numbers_used(self.standing.next_out, sending_time, self.standing.mark, runs)
                payloads.append(encode(record))
                self.standing.use(record)
                self.place += 1
                self._remember({run[1]: run[2][-1] + 1 for run in runs if run[0] == Use.REPORTS})
        return payloads

    def _reset(self, began: Any) -> bytes:
        self.prove(began.proven)
        return self.reset(began.epoch, self.standing.mark)

    def _remember(self, read: dict[str, int]) -> None:
        if len(self._unproven) >= _UNPROVEN_KEPT:
            _, _, first = self._unproven.popleft()
            number, place, second = self._unproven[0]
            self._unproven[0] = (number, place, first | second)
        self._unproven.append((self.standing.next_out - 1, self.place, read))

    def prove(self, number: int) -> None:
        """The member has everything up to this number."""
        standing = self.standing
        while self._unproven and self._unproven[0][0] <= number:
            standing.proven, standing.proven_place, read = self._unproven.popleft()
            standing.proven_read.update(read)
        if not self._unproven:
            standing.proven_read = dict(standing.read)

    def reset(self, session_epoch: int, mark: int = 0) -> bytes:
        """Both numberings begin again: what was not proven is owed once more, under new numbers.

        `mark` is that of the new numbering: 1 after a Logon that has begun it, 0 as long as the member has not.
        """
        self._owe_what_is_not_proven()
        standing = self.standing
        standing.session_epoch = session_epoch
        standing.next_out, standing.last_application, standing.mark, standing.proven = 1, 0, mark, 0
        standing.asked = 0
        standing.proven_read, standing.proven_place = dict(standing.read), self.place
        self._unproven.clear()
        return self.say(StateChangeReason.RESET)

    def owe_again(self) -> bytes:
        """What was not proven is owed once more, under further numbers: the member may have miscounted ours."""
        self._owe_what_is_not_proven()
        self._unproven.clear()
        self.standing.proven_place = self.place  # or what comes once more would be owed beside its copies the next time
        self._remember(dict(self.standing.read))
        return self.say(StateChangeReason.KEPT)

    def _owe_what_is_not_proven(self) -> None:
        standing = self.standing
        for stream, read in standing.read.items():
            standing.repeated[stream] = max(read, standing.repeated.get(stream, 0))
        if standing.last_application > standing.proven:
            first = standing.proven_place if standing.made is None else min(standing.proven_place, standing.made[0])
            standing.made = (first, self.place)
            standing.read = {stream: standing.proven_read.get(stream, 0) for stream in standing.read}


def _sending_time(used: UsedNumbers) -> int | None:
    """When the numbers were used; None for a reset, which uses none."""
    return None if isinstance(used, NumberingBegan) else used.sending_time


def _runs_of(used: Iterable[UsedNumbers], feeds: Sequence[str]) -> list[tuple[Any, ...]]:
    runs: list[tuple[Any, ...]] = []
    for numbers in used:
        if isinstance(numbers, ReportsSent):
            use = Use.REPLAYED if numbers.replayed else Use.REPORTS
            runs.append((int(use), feeds[numbers.stream], tuple(numbers.positions), numbers.repeated))
        elif isinstance(numbers, MessageMade):
            runs.append((int(Use.MADE), numbers.msg_type, numbers.body))
        elif runs and runs[-1][0] == Use.ADMINISTRATIVE:
            runs[-1] = (int(Use.ADMINISTRATIVE), runs[-1][1] + 1)
        else:
            runs.append((int(Use.ADMINISTRATIVE), 1))
    return runs


def _by_record(runs: Iterable[tuple[Any, ...]]) -> Iterator[list[tuple[Any, ...]]]:
    """As many runs at a time as a record has room for: at one moment thousands of orders may be rejected, or end."""
    of_record: list[tuple[Any, ...]] = []
    size = 0
    for run in runs:
        of_run = 0 if run[0] == Use.ADMINISTRATIVE else len(run[2]) * (1 if run[0] == Use.MADE else _POSITION_BYTES)
        if size + of_run > _RUNS_BYTES and of_record:
            yield of_record
            of_record, size = [], 0
        of_record.append(run)
        size += of_run
    yield of_record


def _places(places: Mapping[str, int]) -> tuple[tuple[str, int], ...]:
    return tuple(places.items())
