"""What a drop copy is told beside its copies: how much there has been, and what cannot be sent again. Pure.

Totals are a fold over the records of a user stream, so that every gateway has the same: the state of the fold is kept
with the session, and a gateway that takes the session over goes on from there.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, NamedTuple
from zlib import crc32

from exchange.records.kinds import Kind
from gateway.fix.codec.fields import timestamp_text
from gateway.fix.codec.messages import Message
from gateway.fix.dictionary.dialect import Dialect
from gateway.fix.dictionary.tags import NEWS
from gateway.fix.instant import NANOSECONDS_PER_SECOND
from gateway.messages.application_sequencing import still_alive

_DAY = 86_400 * NANOSECONDS_PER_SECOND
_MILLISECOND = 1_000_000
_FILL = int(Kind.FILL)
_WITHOUT_EXEC_ID = (int(Kind.CANCEL_REJECTED), int(Kind.REPLACE_REJECTED))


class TotalsState(NamedTuple):
    """RunningTotals as msgpack takes them; see there."""

    end: int = 0
    day: int = 0
    first: int = 0
    reports: int = 0
    fills: int = 0
    digest: int = 0


class RunningTotals:
    """What a drop copy has been sent of one user stream on the day of its latest copy.

    A day is that of TransactTime(60) in UTC. `reports` counts copies of ExecutionReports(8) and OrderCancelRejects(9),
    `fills` those of trades; `digest` is the sum of the CRC-32 of each ExecID(17), modulo 2**32. `first` is the place,
    from 1, of the first copy that is counted: the day's first, unless counting began in the middle of it. `end` says
    how far the stream has been read.

    To begin somewhere else than at the stream's first record, give a state that has nothing but its `end`.
    """

    __slots__ = ("_day_end", "_symbol_partition", "day", "digest", "end", "fills", "first", "reports")

    def __init__(self, stream: str, state: TotalsState = TotalsState()) -> None:  # noqa: B008 (frozen)
        self._symbol_partition = stream.partition("/")[0].encode("latin-1")
        self.end, self.day, self.first, self.reports, self.fills, self.digest = state
        self._day_end = self.day + _DAY if self.day else 0

    def take(self, fields: tuple[Any, ...], is_copied: bool) -> None:
        """The record at `end`, kind first; `is_copied` says that the session has been sent a copy of it."""
        self.end += 1
        if not is_copied:
            return
        kind, cause, ordinal, transact_time = fields[:4]
        if transact_time >= self._day_end:
            self.day = transact_time - transact_time % _DAY
            self._day_end = self.day + _DAY
            self.first = self.end
            self.reports = self.fills = self.digest = 0
        self.reports += 1
        if kind == _FILL:
            self.fills += 1
        if kind not in _WITHOUT_EXEC_ID:
            self.digest = (self.digest + crc32(b"%b-%d-%d" % (self._symbol_partition, cause, ordinal))) & 0xFFFF_FFFF

    def state(self) -> TotalsState:
        """What the constructor takes to go on from here."""
        return TotalsState(self.end, self.day, self.first, self.reports, self.fills, self.digest)


def beacon_news(totals: Mapping[str, RunningTotals], last_ticks: Mapping[str, int], now: int) -> Message:
    """The beacon: a part for each user stream, behind `; `, or `none`. It is true of what was sent before it.

    `last_ticks` says for each stream when its symbol partition last gave a sign of life; that and `now` in nanoseconds
    UTC.
    """
    parts = [_beacon_part(stream, of, last_ticks.get(stream), now) for stream, of in totals.items()]
    return news("BEACON", parts or ("none",))


def beacon_report(totals: Mapping[str, RunningTotals], last_ticks: Mapping[str, int], now: int) -> Message:
    """The beacon of the extended dialect: as beacon_news, in one ApplicationMessageReport(BY)."""
    parts = (_beacon_part(stream, of, last_ticks.get(stream), now) for stream, of in totals.items())
    return still_alive(timestamp_text(now), ((stream, of.end) for stream, of in totals.items()), "; ".join(parts))


BEACONS: Mapping[str, Callable[[Mapping[str, RunningTotals], Mapping[str, int], int], Message]] = {
    Dialect.STRICT: beacon_news,
    Dialect.EXTENDED: beacon_report,
}
"""By dialect."""


def _beacon_part(stream: str, totals: RunningTotals, last_tick: int | None, now: int) -> str:
    """The words behind the stream's name come in pairs of name and value."""
    day = timestamp_text(totals.day)[:8].decode() if totals.day else "none"
    age = "none" if last_tick is None else str(max(0, now - last_tick) // _MILLISECOND)
    return (
        f"{stream} position {totals.end} day {day} from {totals.first} reports {totals.reports} "
        f"fills {totals.fills} digest {totals.digest:08x} tick_age_ms {age}"
    )


class Lost(NamedTuple):
    """Stream positions `first` to `last`, both included, that are not kept any more."""

    stream: str
    first: int
    last: int


def history_removed_news(begin: int, end: int, lost: Iterable[Lost]) -> Message:
    """What takes the place of the messages `begin` to `end`, which retention has removed, when they are asked for.

    It is sent under the number `begin`, as what was first sent there; a gap fill covers the rest.
    """
    return news("HISTORY_REMOVED", (f"MsgSeqNum {begin} to {end}", *map(lost_part, lost)))


def not_delivered_news() -> Message:
    """What is said of a record that the operator had the venue's decoders pass over unread."""
    return news("NOT_DELIVERED", ("what stands here could not be read: an event may be missing",))


def reset_news(reset: int, left_s: int) -> Message:
    """The session's numbers begin again at `reset`, in seconds UTC, which is `left_s` seconds from now."""
    at = timestamp_text(reset * NANOSECONDS_PER_SECOND)[:17].decode()
    return news("SESSION_RESET", (f"numbers begin again at {at} UTC, in {left_s} s",))


def never_sent_news(lost: Lost) -> Message:
    """What is said of history that retention removed before the session was sent anything of it."""
    return news("HISTORY_REMOVED", (lost_part(lost),))


def journal_lost_news() -> Message:
    """Return the News that replaces unacknowledged messages which were stored only in missing journal records."""
    return news("HISTORY_REMOVED", ("messages from before the sequence reset may be missing",))


def lost_part(lost: Lost) -> str:
    """An ApplID and its lost ApplSeqNums, in words."""
    return f"{lost.stream} {lost.first + 1} to {lost.last + 1}"


def news(headline: str, parts: Iterable[str]) -> Message:
    """Build a News(B) with all parts in one Text(58): QuickFIX without a dictionary rejects a repeated tag."""
    return NEWS, b"148=%b\x0133=1\x0158=%b\x01" % (headline.encode(), "; ".join(parts).encode("latin-1"))
