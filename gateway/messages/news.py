"""Builds feed heartbeats and News(B) messages: the operator's news, halts, settlements, resets and missing history.

A drop copy's feed heartbeat carries running totals, with which the client can check that it has every report. The
totals are computed from the records of a user stream, so every gateway gets the same result. They are stored in the
session's journal, and the next gateway resumes from them after a failover.
"""

import re
from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple
from zlib import crc32

from exchange.records.codec import decimal_text
from exchange.records.platform.epochs import RecordsLost
from exchange.records.trading.bands import AuctionEnd, Band
from exchange.records.trading.ids import format_exec_id
from exchange.records.trading.news import NewsDelivered
from exchange.records.trading.trade_tape import CancelRejected, ContractSettled, ReplaceRejected, TapeRecord
from exchange.records.trading.user_stream import Fill
from exchange.runtime.times import DAY_NS, MILLISECOND_NS, SECOND_NS, UtcNs, UtcSeconds
from gateway.fix.codec.fields import timestamp_text
from gateway.fix.codec.messages import Message
from gateway.fix.dictionary.tags import NEWS
from gateway.messages.application_sequencing import build_heartbeat_report
from gateway.messages.dictionary.wire_format import Dialect
from gateway.messages.value_texts import UNIT_TEXTS, join_symbols

_WITHOUT_EXEC_ID = (CancelRejected, ReplaceRejected)


class TotalsState(NamedTuple):
    """The serializable state of RunningTotals."""

    end: int = 0
    day: UtcNs = 0
    first: int = 0
    reports: int = 0
    fills: int = 0
    digest: int = 0


class RunningTotals:
    """Running totals of the drop copies that a session was sent from one user stream. They restart each day.

    - `day` is the UTC date of the latest report's TransactTime(60), as the time of that day's midnight.
    - `reports` counts ExecutionReports(8), OrderCancelRejects(9) and settlements.
    - `fills` counts executions.
    - `digest` is the sum of the CRC-32 of each ExecID(17), modulo 2**32.
    - `first` is the 1-based stream position of the first report counted. That is the day's first report, unless
      counting began later.
    - `end` is the next stream position to read, counted from 0.
    - `since` is when the scope began to cover the stream as it does now, if it may lack earlier events, or else 0.
      It is not part of the state.

    To start in the middle of a stream, pass a state with only `end` set.
    """

    __slots__ = ("_day_end", "_symbol_partition", "day", "digest", "end", "fills", "first", "reports", "since")

    def __init__(self, stream: str, state: TotalsState = TotalsState()) -> None:  # noqa: B008 (frozen)
        self._symbol_partition = stream.partition("/")[0]
        self.end, self.day, self.first, self.reports, self.fills, self.digest = state
        self.since: UtcNs = 0
        self._day_end = self.day + DAY_NS if self.day else 0

    def add(self, copied: TapeRecord | None) -> None:
        """Advance past the next record of the stream.

        `copied` is that record if the session was sent a drop copy of it. Otherwise it is None, and only `end` changes.
        """
        self.end += 1
        if copied is None:
            return
        transact_time = copied.transact_time
        if transact_time >= self._day_end:
            self.day = transact_time - transact_time % DAY_NS
            self._day_end = self.day + DAY_NS
            self.first = self.end
            self.reports = self.fills = self.digest = 0
        self.reports += 1
        if type(copied) is Fill:
            self.fills += 1
        if type(copied) not in _WITHOUT_EXEC_ID:
            exec_id = format_exec_id(self._symbol_partition, copied.cause, copied.ordinal).encode("latin-1")
            self.digest = (self.digest + crc32(exec_id)) & 0xFFFF_FFFF

    def state(self) -> TotalsState:
        """Return the state from which a new instance can resume."""
        return TotalsState(self.end, self.day, self.first, self.reports, self.fills, self.digest)


def build_feed_heartbeat_news(
    totals: Mapping[str, RunningTotals], last_ticks: Mapping[str, UtcNs], now: UtcNs
) -> Message:
    """Build a feed heartbeat as a News(B). Its totals cover the drop copies that were sent before it.

    The text has one part per user stream, joined by `; `, or is `none` if there are no streams. `last_ticks` gives the
    time of the last clock tick from each stream's symbol partition.
    """
    parts = [_format_totals(stream, total, last_ticks.get(stream), now) for stream, total in totals.items()]
    return news("BEACON", parts or ("none",))


def build_feed_heartbeat_report(
    totals: Mapping[str, RunningTotals], last_ticks: Mapping[str, UtcNs], now: UtcNs
) -> Message:
    """Build the extended dialect's feed heartbeat, an ApplicationMessageReport(BY); see build_feed_heartbeat_news."""
    parts = (_format_totals(stream, total, last_ticks.get(stream), now) for stream, total in totals.items())
    return build_heartbeat_report(
        timestamp_text(now), ((stream, total.end) for stream, total in totals.items()), "; ".join(parts)
    )


FEED_HEARTBEAT_BUILDERS: Mapping[str, Callable[[Mapping[str, RunningTotals], Mapping[str, UtcNs], UtcNs], Message]] = {
    Dialect.STRICT: build_feed_heartbeat_news,
    Dialect.QUICKFIXJ: build_feed_heartbeat_news,
    Dialect.QUICKFIXN: build_feed_heartbeat_news,
    Dialect.EXTENDED: build_feed_heartbeat_report,
}
"""The feed heartbeat builder for each dialect."""


def _format_totals(stream: str, totals: RunningTotals, last_tick: UtcNs | None, now: UtcNs) -> str:
    """Format one stream's totals as the stream name followed by name-value pairs."""
    day = timestamp_text(totals.day)[:8].decode() if totals.day else "none"
    age = "none" if last_tick is None else str(max(0, now - last_tick) // MILLISECOND_NS)
    since = f" since {timestamp_text(totals.since).decode()}" if totals.since else ""
    return (
        f"{stream} position {totals.end} day {day} from {totals.first} reports {totals.reports} "
        f"fills {totals.fills} digest {totals.digest:08x} tick_age_ms {age}{since}"
    )


class LostRange(NamedTuple):
    """An inclusive range of stream positions that are no longer retained."""

    stream: str
    first: int
    last: int


def history_removed_news(begin: int, end: int, lost: Iterable[LostRange]) -> Message:
    """Build the News that replaces messages `begin` to `end` in a resend, after retention has removed them.

    It is sent as a resend of MsgSeqNum `begin`. A gap fill covers the rest.
    """
    return news("HISTORY_REMOVED", (f"MsgSeqNum {begin} to {end}", *map(format_lost_range, lost)))


def not_delivered_news() -> Message:
    """Build the News which warns that an event may be missing, because the operator quarantined a record."""
    return news("NOT_DELIVERED", ("a quarantined record was skipped: an event may be missing",))


def settlement_news(symbol_partition: str, record: ContractSettled) -> Message:
    """Build the News which announces that a contract has settled, closing all positions in it.

    The values are in Text(58), because a standard News has no tags for them.
    """
    exec_id = format_exec_id(symbol_partition, record.cause, record.ordinal)
    price, time = decimal_text(*record.price).decode(), timestamp_text(record.transact_time).decode()
    return news("CONTRACT_SETTLED", (f"{record.symbol} price {price} exec_id {exec_id} time {time}",))


def operator_news(record: NewsDelivered, participant: str) -> Message:
    """Build the News that carries an operator's announcement to a participant.

    This is the only News with OrigTime(42). A private announcement names the participant as the target firm, in
    RoutingID(217). Text(58) is required, so it repeats the headline if the announcement has no text.
    """
    target = b"215=1\x01216=1\x01217=%b\x01" % participant.encode() if record.is_private else b""
    text = record.text if record.text.strip() else record.headline
    return _free_text_news(record.headline, text, b"42=%b\x01%b" % (timestamp_text(record.time), target))


def halt_news(symbol: str, reason: str) -> Message:
    """Build the News with the reason for a halt.

    The reason needs a message of its own, because SecurityStatus(f) has no Text(58) in FIX 4.2.
    """
    return _free_text_news("HALT_REASON", f"{symbol} {reason}")


def band_news(symbol: str, band: Band | None) -> Message:
    """Build the News with an instrument's price band.

    SecurityStatus(f) cannot carry the band, because no stock dictionary has tags for it there (decision 277).
    """
    values = "none"
    if band is not None:
        prices = UNIT_TEXTS[band.units].prices
        values = f"low {prices[band.lowest]} high {prices[band.highest]} rejects {band.rejects.name.lower()}"
        values += "" if band.follows_bps is None else f" follows_bps {band.follows_bps}"
    return news("PRICE_BAND", (f"{join_symbols([symbol])} {values}",))


def auction_end_news(symbol: str, end: AuctionEnd) -> Message:
    """Build the News with the end time of an auction. It follows the auction's SecurityStatus(f)."""
    values = f"time {timestamp_text(end.time).decode()} extended {'Y' if end.is_extended else 'N'}"
    return news("AUCTION_END", (f"{join_symbols([symbol])} {values}",))


def _free_text_news(headline: str, text: str, fields: bytes = b"") -> Message:
    """Build a News whose headline and text may contain any Unicode, including line breaks.

    `fields` are encoded fields to put before the headline.
    """
    header = b"" if _to_ascii(headline + text) == headline + text else b"347=UTF-8\x01"
    return NEWS, b"%b%b%b33=1\x01%b" % (header, fields, _encode_text(148, 358, headline), _encode_text(58, 354, text))


def _to_ascii(text: str) -> str:
    """Reduce text to printable ASCII.

    Each whitespace character, such as a line break, becomes a space. Any other character that is not printable ASCII
    becomes `?`.
    """
    return re.sub(r"[^ -~]", "?", re.sub(r"\s", " ", text))


def _encode_text(tag: int, length_tag: int, text: str) -> bytes:
    """Encode text as an ASCII field with the given `tag`.

    If the reduction to ASCII changes the text, two more fields carry the original in UTF-8: its length in `length_tag`,
    and its bytes in the next tag. For Text(58), these are EncodedTextLen(354) and EncodedText(355).
    """
    plain, exact = _to_ascii(text).encode(), text.encode()
    encoded = b"" if plain == exact else b"%d=%d\x01%d=%b\x01" % (length_tag, len(exact), length_tag + 1, exact)
    return b"%d=%b\x01%b" % (tag, plain, encoded)


def reset_news(reset: UtcSeconds, left_s: int) -> Message:
    """Build the News that announces a sequence reset at `reset`, `left_s` seconds from now."""
    at = timestamp_text(reset * SECOND_NS)[:17].decode()
    return news("SESSION_RESET", (f"sequence numbers reset at {at} UTC, in {left_s} s",))


def never_sent_news(lost: LostRange) -> Message:
    """Build the News for records that retention removed before they were sent to the session."""
    return news("HISTORY_REMOVED", (format_lost_range(lost),))


def journal_lost_news() -> Message:
    """Build the News which warns that messages from before a sequence reset may be missing.

    Unacknowledged messages are normally repeated after a reset. This News is for a journal that has lost them.
    """
    return news("HISTORY_REMOVED", ("messages from before the sequence reset may be missing",))


def data_lost_news(losses: Iterable[tuple[str, RecordsLost]]) -> Message:
    """Build the News that reports data losses which the operator has accepted.

    Each item of `losses` is a pair of a symbol partition and its loss.
    """
    parts = (
        f"{partition} lost positions {loss.first} to {loss.next_id - 1} "
        f"after {timestamp_text(loss.intact_until).decode()}"
        for partition, loss in losses
    )
    return news("DATA_LOST", parts)


def format_lost_range(lost: LostRange) -> str:
    """Format an ApplID and its range of lost ApplSeqNums."""
    return f"{lost.stream} {lost.first + 1} to {lost.last + 1}"


def news(headline: str, parts: Iterable[str]) -> Message:
    """Build a News(B) with all parts joined in one Text(58).

    FIX allows a Text(58) for each line, but QuickFIX without a dictionary would reject the repeated tag.
    """
    return NEWS, b"148=%b\x0133=1\x0158=%b\x01" % (headline.encode(), "; ".join(parts).encode("latin-1"))
