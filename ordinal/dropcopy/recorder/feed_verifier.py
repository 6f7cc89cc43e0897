"""Checks an Ordinal feed against its feed heartbeats, and recovers missing fills (docs/drop-copy/drop-copy.md).

For each stream, a feed heartbeat has the day's *totals*: the number of fills sent, and a digest of the ExecIDs. The
verifier keeps the same totals for the reports that it has received. If the totals match, nothing is missing, and the
open holes are proved empty. Otherwise the verifier continues from the venue's totals, and requests a replay of the
trades since the last match.

The totals cover only one day, so they tell a new database nothing about earlier days. Another client of the session may
have received fills then. Unless the verifier has seen every earlier position, it therefore requests a replay of all
trades. It opens no hole for this, because skipped positions are normal: many records of a stream, such as the responses
to status requests, are never copied.

A member may also have traded before the drop copy covered it. The heartbeat then says since when it does, and the
acknowledgement of a replay of all trades counts the ones that the venue leaves out. Those open a hole. When the scope
of a running feed grows, the verifier asks only for that count.

FIX 4.2 has no trade replay. Instead, the venue sends a feed heartbeat with position 0 before a session's first report.
A database that receives this heartbeat knows that there are no earlier days to check.

In this module, a stream's *position* is the venue's ApplSeqNum, or HopRefID in FIX 4.4. Only rows, holes and
resolutions have log positions.
"""

import re
from dataclasses import dataclass
from typing import NamedTuple
from zlib import crc32

import msgspec

from exchange.runtime.times import MILLISECOND_NS, SECOND_NS, UtcNs
from gateway.fix.codec.fields import Fields, parse_seq_num, parse_timestamp, parse_unsigned, timestamp_text
from gateway.fix.dictionary.tags import Tag
from ordinal.dropcopy.database.log import (
    CONTRACT_SETTLED,
    DATA_LOST,
    SETTLEMENT_TEXT,
    LogRow,
    LossKind,
    ResolutionKind,
    parse_losses,
)
from ordinal.dropcopy.recorder.batch import Hole, HoleKind, Resolution, decode_text

_REPLAY_MARGIN_NS = 5 * SECOND_NS
"""How long before the last verified clock tick a replay starts.

The margin is needed because the venue's ticks and reports travel in different streams, and may overtake each other.
"""
_RETRY_AFTER_NS = 5 * SECOND_NS
_TIME_LENGTH = len("20260105-12:00:00.123")
_TOTALS = re.compile(
    r"(\S+) position (\d{1,19}) day (\w+) from (\d{1,19}) reports \d+ fills (\d{1,19}) digest ([0-9a-f]{8})"
    r" tick_age_ms (?:(\d{1,12})|none)(?: since ([0-9:.-]+))?"
)
_BEFORE_SCOPE = re.compile(r"BEFORE_SCOPE: (.+)")
_EXEC_ID = re.compile(rb"(.+)-(\d{1,18})-(\d{1,9})")
_MEMBER = re.compile(r"/(\S+) position ")
_LOST_RANGE = re.compile(r"(\S+/\S+) \d+ to (\d{1,19})")
_RETAINED_FROM = re.compile(r"(\S+) is retained from (\d{1,19}) on")
_POSITION_TAGS = (
    (Tag.HOP_COMP_ID, Tag.HOP_REF_ID),
    (Tag.APPL_ID, Tag.APPL_SEQ_NUM),
    (Tag.ON_BEHALF_OF_SUB_ID, Tag.ON_BEHALF_OF_LOCATION_ID),
)
"""The tags of an event's ApplID and ApplSeqNum in the strict, the extended and the quickfixn dialect."""


class _Totals(NamedTuple):
    """One stream's entry in a feed heartbeat."""

    position: int
    day: str
    day_first_position: int
    fills: int
    digest: int
    tick_age_ns: int | None
    since: UtcNs = 0
    """When the scope began to cover the stream as it does now, if it may lack earlier events."""


_BEGINNING = _Totals(0, "none", 0, 0, 0, None)
"""The totals in the feed heartbeat that the venue sends before the first report of a FIX 4.2 session."""


class _Stream(msgspec.Struct):
    """The recorder's own totals and progress for one stream (ApplID)."""

    last_number: int = 0
    """The highest number from `_identify`. An event at or below it is a duplicate."""
    last_time: str = ""
    """The latest TransactTime of the events up to `last_number`, cut to milliseconds, as FIX 4.2 sends it."""
    day: str = "none"
    fills: int = 0
    digest: int = 0
    heartbeat_position: int = 0
    heartbeat_day: str = "none"
    events_since_heartbeat: int = 0
    verified_position: int = 0
    """The position up to which every fill is known to be in the log."""
    verified_time: UtcNs = 0
    """The TransactTime before which every fill is known to be in the log. A replay starts here."""
    needs_replay: bool = False

    def matches(self, totals: _Totals) -> bool:
        """Return whether the fill count and digest of the received reports equal the venue's, for the venue's day."""
        received = (self.fills, self.digest) if totals.day == self.day else (0, 0)
        return received == (totals.fills, totals.digest)

    def is_covered_by(self, totals: _Totals) -> bool:
        """Return whether matching `totals` would prove that nothing is missing since the last feed heartbeat.

        The totals cover one day, so an event from the end of the previous day could be lost unnoticed. That is ruled
        out if the day has not changed, if the new day began right after the last heartbeat, or if every position was
        received.
        """
        return (
            totals.day == self.heartbeat_day
            or totals.day_first_position == self.heartbeat_position + 1
            or totals.position == self.heartbeat_position + self.events_since_heartbeat
        )


class _FeedState(msgspec.Struct):
    """The value of `source.feed_state`."""

    streams: dict[str, _Stream] = {}
    has_baseline: bool = False
    last_not_delivered: tuple[str, int] = ("", 0)
    last_loss: str = ""
    scope_since: UtcNs = 0
    """The latest change of the scope that a feed heartbeat has shown."""
    needs_count: bool = False
    """Whether the venue has yet to count the trades from before that change."""
    has_uncounted_member: bool = False
    """Whether that count concerns a new member with earlier events. The feed is then not current without it."""
    earlier_trades: str = ""
    """What the venue last said of the trades from before the scope."""
    has_earlier_trades_to_report: bool = False
    first_hole: int = 0
    """The log position of the first hole that awaits a matching feed heartbeat or a replay; 0 if there is none."""
    hole_kinds: set[HoleKind] = set()


@dataclass
class _Replay:
    """A trade replay in progress. `expected` is -1 until the venue acknowledges the request."""

    request_id: bytes
    since: UtcNs
    progress_at: UtcNs = 0
    expected: int = -1
    received: int = 0
    removed: str = ""
    """The acknowledgement's Text(58), if the venue has removed unverified trades."""


class FeedVerifier:
    """Verifies one session, resuming from the result of `encode_state`.

    FIX 4.2 has neither ApplSeqNums nor trade capture. There, ExecIDs identify and order the events of each symbol
    partition, and missing fills need an operator.
    """

    def __init__(self, state: str | None, is_fix_4_2: bool) -> None:
        self._state = msgspec.json.decode(state or "{}", type=_FeedState)
        self._is_fix_4_2 = is_fix_4_2
        self.on_logon()

    def on_logon(self) -> None:
        """Start a new connection: drop any replay in progress, and wait for the next feed heartbeat."""
        self._replay: _Replay | None = None
        self._count: _Replay | None = None
        self.current_at: UtcNs | None = None
        """The time up to which the feed is known to be complete."""
        self.reason: str | None = (
            "waiting for a feed heartbeat, which follows any backlog if the session has feed_heartbeat_s at the venue"
        )

    @property
    def is_recovering(self) -> bool:
        """Whether a hole awaits a matching feed heartbeat, or a stream awaits a replay."""
        return self._state.first_hole > 0 or any(stream.needs_replay for stream in self._state.streams.values())

    def encode_state(self) -> str:
        """Return the durable state as JSON."""
        return msgspec.json.encode(self._state).decode()

    def on_hole(self, hole: Hole) -> None:
        """Track a new hole, including one that `on_message` returned."""
        self.current_at = None
        if hole.kind != HoleKind.UNRECOVERABLE:
            self._state.first_hole = self._state.first_hole or hole.position
            self._state.hole_kinds.add(hole.kind)
            if hole.kind != HoleKind.TOTALS_MISMATCH:
                self._replay = None  # a replay that was requested earlier may not cover this hole

    def take_request(self, now: UtcNs) -> bytes | None:
        """Return the body of a TradeCaptureReportRequest(AD) if a replay or a count must be requested or retried."""
        replay = self._replay or self._count  # the venue serves one at a time
        if replay is None or abs(now - replay.progress_at) < _RETRY_AFTER_NS:
            return None
        replay.progress_at = now
        dates = b"580=1\x0160=%b\x01" % timestamp_text(replay.since) if replay.since else b""
        return b"568=%b\x01569=%d\x01%b" % (replay.request_id, 3 if replay is self._count else 1, dates)

    def on_message(self, fields: Fields, row: LogRow) -> Hole | Resolution | None:
        """Process an application message with a new MsgSeqNum. Return any hole or resolution that follows from it."""
        if row.msg_type in ("8", "9", "r"):  # ExecutionReport, OrderCancelReject, OrderMassCancelReport
            return self._on_report(fields, row)
        if row.msg_type in ("AE", "AQ"):  # TradeCaptureReport, TradeCaptureReportRequestAck
            return self._on_replayed(fields, row)
        headline, text = fields.get(Tag.HEADLINE), decode_text(fields.get(Tag.TEXT, b"none"))
        if headline == b"BEACON" or fields.get(Tag.APPL_REPORT_TYPE) == b"2":
            return self._on_feed_heartbeat(text, parse_timestamp(fields.get(Tag.SENDING_TIME, b"")), row)
        if headline == CONTRACT_SETTLED and (terms := SETTLEMENT_TEXT.fullmatch(text)):
            as_tags = {Tag.EXEC_ID: terms["exec_id"].encode(), Tag.TRANSACT_TIME: terms["time"].encode()}
            return self._on_report(fields | as_tags, row)
        if headline == b"HISTORY_REMOVED":
            # Matching totals cannot clear the removed ranges, because the venue does not count reports that it never
            # sent. So a range is lost unless it was verified earlier.
            is_lost = any(not self._is_verified(name, int(last)) for name, last in _LOST_RANGE.findall(text))
            return _build_hole(
                row, HoleKind.UNRECOVERABLE if is_lost else HoleKind.HISTORY_REMOVED, f"HISTORY_REMOVED: {text}"
            )
        if headline == DATA_LOST.encode():
            return self._on_loss_announced(text, row)
        if headline == b"NOT_DELIVERED":
            name, number = self._identify(fields)
            detail = f"NOT_DELIVERED: the venue quarantined an event in {name or 'the feed'}; ask its operator"
            if not name or (name, number) != self._state.last_not_delivered:
                self._state.last_not_delivered = name, number
                return _build_hole(row, HoleKind.UNRECOVERABLE, detail)
        return None

    def _identify(self, fields: Fields) -> tuple[str, int]:
        """Return an event's stream, and a number that increases within it. The stream is empty if unknown."""
        for name_tag, number_tag in _POSITION_TAGS:
            if name := fields.get(name_tag):
                return decode_text(name), parse_unsigned(fields.get(number_tag, b""), 19)
        if self._is_fix_4_2 and (parts := _EXEC_ID.fullmatch(fields.get(Tag.EXEC_ID, b""))):
            partition, cause, ordinal = parts.groups()
            return decode_text(partition), int(cause) << 32 | int(ordinal)
        return "", 0

    def _stream_name(self, appl_id: str) -> str:
        return appl_id.partition("/")[0] if self._is_fix_4_2 else appl_id

    def _is_verified(self, appl_id: str, position: int) -> bool:
        return position <= self._state.streams.get(self._stream_name(appl_id), _Stream()).verified_position

    def _on_report(self, fields: Fields, row: LogRow) -> Hole | None:
        name, number = self._identify(fields)
        if not name:
            return None
        stream = self._state.streams.get(name) or self._state.streams.setdefault(name, _Stream())
        # A mass cancel report combines several partitions, and is not in the totals.
        time = "" if row.msg_type == "r" else fields.get(Tag.TRANSACT_TIME, b"")[:_TIME_LENGTH].decode("latin-1")
        if number <= stream.last_number:
            if time > stream.last_time:
                return self._on_data_lost(f"{name} numbers new events like old ones", row)
            return None
        stream.last_number = number
        stream.events_since_heartbeat += 1
        if time > stream.last_time:
            stream.last_time = time
        if time and (stream.day == "none" or time[:8] > stream.day):
            stream.day, stream.fills, stream.digest = time[:8], 0, 0
        if row.msg_type in ("8", "B"):
            # In FIX 4.2, only ExecTransType(20) tells a bust or correction from a fill.
            is_amendment = fields.get(Tag.EXEC_TRANS_TYPE) in (b"1", b"2")
            if fields.get(Tag.EXEC_TYPE) in (b"F", b"1", b"2") and not is_amendment:
                stream.fills += 1
            stream.digest = (stream.digest + crc32(fields.get(Tag.EXEC_ID, b""))) % 2**32
        return None

    def _on_feed_heartbeat(self, text: str, sent_at: UtcNs, row: LogRow) -> Hole | Resolution | None:
        state = self._state
        self.current_at = None
        reported = {
            self._stream_name(name): _Totals(
                position=int(position),
                day=day,
                day_first_position=int(first),
                fills=int(fills),
                digest=int(digest, 16),
                tick_age_ns=int(age) * MILLISECOND_NS if age else None,
                since=parse_timestamp(since.encode()) if since else 0,
            )
            for name, position, day, first, fills, digest, age, since in _TOTALS.findall(text)
        }
        has_unnamed_members = self._is_fix_4_2 and len(set(_MEMBER.findall(text))) > 1
        if has_unnamed_members or (text != "none" and len(reported) != text.count("; ") + 1):
            self.reason = "a feed heartbeat is malformed, or covers several participants, which needs FIX 4.4 or later"
            return None
        if state.has_baseline and list(reported.values()) == [_BEGINNING]:
            # Position 0 again: the venue may have lost only the session's journal, and not its trades. The next feed
            # heartbeat will show which.
            return None
        for name, stream in state.streams.items():
            if name in reported and reported[name].position < stream.heartbeat_position:
                return self._on_data_lost(f"{name} went back to position {reported[name].position}", row)
            if name not in reported and HoleKind.UNANNOUNCED_RESET in state.hole_kinds:
                return self._on_data_lost(f"{name} no longer exists", row)
        return self._check_scope(reported, row) or self._check_totals(reported, sent_at, row)

    def _check_scope(self, reported: dict[str, _Totals], row: LogRow) -> Hole | None:
        """Look for earlier trades, once after each change of the scope. Return the hole for any that were found."""
        state, latest = self._state, max((totals.since for totals in reported.values()), default=0)
        for name, totals in reported.items():
            if totals.since <= max(state.scope_since, state.streams.get(name, _Stream()).verified_time):
                continue
            if self._is_fix_4_2:
                self._note_earlier_trades(f"events of the member until {timestamp_text(totals.since).decode()}")
            elif not state.has_baseline:
                stream = state.streams.setdefault(name, _Stream())
                stream.needs_replay, stream.verified_time, self._replay = True, 0, None
            else:
                known = (
                    it for it, stream in state.streams.items() if stream.heartbeat_position or stream.verified_time
                )
                state.has_uncounted_member |= name.partition("/")[2] not in {it.partition("/")[2] for it in known}
                state.needs_count, self._count = True, None
        state.scope_since = max(state.scope_since, latest)
        if not (state.needs_count and latest):  # a gateway of release 2.0 sends no `since`, and cannot count
            self._count = None
        elif self._count is None:
            self._count = _Replay(b"count-%d-%d" % (row.position, row.received_at // SECOND_NS), 0)
        if not state.has_earlier_trades_to_report:
            return None
        state.has_earlier_trades_to_report = False
        return _build_hole(row, HoleKind.UNRECOVERABLE, LossKind.BEFORE_SCOPE.encode_detail(state.earlier_trades))

    def _note_earlier_trades(self, text: str) -> None:
        """Have the next feed heartbeat open a hole. Until then, the replay can still resolve the other holes."""
        if text != self._state.earlier_trades:
            self._state.earlier_trades, self._state.has_earlier_trades_to_report = text, True
            self.current_at, self.reason = None, "the venue has trades from before the scope"

    def _check_totals(self, reported: dict[str, _Totals], sent_at: UtcNs, row: LogRow) -> Hole | Resolution | None:
        state = self._state
        is_match = all(state.streams.get(name, _Stream()).matches(totals) for name, totals in reported.items())
        is_new_database = not (state.has_baseline or state.first_hole or state.last_loss)
        if differing := self._compare_and_adopt(reported, sent_at):
            self._replay = None
        if incomplete := [stream for stream in state.streams.values() if stream.needs_replay]:
            doubted = "the reports of earlier days" if is_match else "the reports received"
            detail = f"the feed heartbeat does not confirm {doubted} from {', '.join(differing)}"
            if self._is_fix_4_2:
                detail += ", and FIX 4.2 has no trade replay"
                if is_match and is_new_database:
                    detail += "; if no other client or database has ever used this session, this hole is empty"
                return self._give_up(detail, row)
            if self._replay is None:
                request_id = b"%d-%d" % (row.position, row.received_at // SECOND_NS)
                self._replay = _Replay(request_id, min(stream.verified_time for stream in incomplete))
                self.reason = "replaying trades that may be missing"
            return None if is_match or state.first_hole else _build_hole(row, HoleKind.TOTALS_MISMATCH, detail)
        state.streams = {name: state.streams[name] for name in reported}
        ages = [totals.tick_age_ns for totals in reported.values() if totals.tick_age_ns is not None]
        if self._count and state.has_uncounted_member:
            self.reason = "the venue is counting the earlier trades of a new member"
        elif len(ages) == len(reported):
            self.current_at, self.reason = min(sent_at, row.received_at) - max(ages, default=0), None
        else:
            self.reason = "a symbol partition of the venue has sent no clock tick"
        return self._resolve("proved_empty", "the feed heartbeat's totals match", row) if self.is_recovering else None

    def _compare_and_adopt(self, reported: dict[str, _Totals], sent_at: UtcNs) -> list[str]:
        """Flag for replay, and return, the streams that a feed heartbeat does not confirm. Adopt the venue's totals."""
        state = self._state
        # FIX 4.2 cannot replay an earlier day, so it does not demand proof about earlier days after a gap fill. This is
        # safe because Ordinal never gap-fills a report that it still has.
        unproved_kinds = state.hole_kinds - {HoleKind.GAP_FILL} if self._is_fix_4_2 else state.hole_kinds
        needs_proof = bool(unproved_kinds) or not state.has_baseline
        state.has_baseline = True
        differing = [
            name
            for name, it in state.streams.items()
            if unproved_kinds and name not in reported and not it.needs_replay
        ]
        for name, totals in reported.items():
            stream = state.streams.setdefault(name, _Stream())
            lacks_reports = not stream.matches(totals)
            if lacks_reports or (needs_proof and not stream.is_covered_by(totals)):
                differing.append(name)
                # The adopted totals include the missing reports. Treat those as received, so that they are not counted
                # twice if they still arrive. Their latest time can only be estimated. If no report is missing, keep the
                # exact `last_time`, which `_on_report` uses to detect a venue that has lost its data.
                if lacks_reports and not self._is_fix_4_2 and totals.position > stream.last_number:
                    stream.last_number = totals.position
                    stream.last_time = timestamp_text(sent_at + _REPLAY_MARGIN_NS)[:_TIME_LENGTH].decode()
            elif not stream.needs_replay:
                stream.verified_position = totals.position
                if totals.tick_age_ns is not None and totals.tick_age_ns < _REPLAY_MARGIN_NS:
                    stream.verified_time = sent_at - totals.tick_age_ns - _REPLAY_MARGIN_NS
            stream.day, stream.fills, stream.digest = totals.day, totals.fills, totals.digest
            stream.heartbeat_position, stream.heartbeat_day = totals.position, totals.day
            stream.events_since_heartbeat = 0
        for name in differing:
            state.streams[name].needs_replay = True
        return differing

    def _on_replayed(self, fields: Fields, row: LogRow) -> Hole | Resolution | None:
        replay, text = self._replay, decode_text(fields.get(Tag.TEXT, b""))
        request_id, is_rejected = fields.get(Tag.TRADE_REQUEST_ID), fields.get(Tag.TRADE_REQUEST_STATUS) == b"2"
        if self._count and request_id == self._count.request_id and not is_rejected:
            self._count, self._state.needs_count, self._state.has_uncounted_member = None, False, False
            if earlier := _BEFORE_SCOPE.search(text):
                self._note_earlier_trades(earlier[1])
        if replay is None or request_id != replay.request_id:
            return None
        replay.progress_at = row.received_at
        if row.msg_type == "AE":
            replay.received += 1
        elif is_rejected:
            self.reason = f"the venue rejected the trade replay: {text}"
        else:
            replay.expected, replay.received = parse_seq_num(fields, Tag.TOT_NUM_TRADE_REPORTS), 0
            if any(not self._is_verified(name, int(first) - 1) for name, first in _RETAINED_FROM.findall(text)):
                replay.removed = text
            if not replay.since and (earlier := _BEFORE_SCOPE.search(text)):
                self._note_earlier_trades(earlier[1])
        if replay.received != replay.expected:
            return None
        if replay.removed:
            return self._give_up(f"the trade replay is incomplete: {replay.removed}", row)
        return self._resolve("recovered", f"the venue replayed {replay.received} trade reports", row)

    def _resolve(self, kind: ResolutionKind, why: str, row: LogRow) -> Resolution | None:
        first = self._state.first_hole
        self._end_recovery()
        if not first:
            return None
        return Resolution(first, row.position, kind, f"{why} at log position {row.position}", row.received_at)

    def _on_loss_announced(self, text: str, row: LogRow) -> Hole | None:
        """Handle a DATA_LOST News.

        The streams' positions are forgotten, because the venue will reuse them. It will not reuse ExecIDs.
        """
        state = self._state
        is_repeated, state.last_loss = text == state.last_loss, text
        if is_repeated or not (state.streams or state.has_baseline):  # a new database has nothing that was lost
            return None
        intact_until = max(0, min((loss.after for loss in parse_losses(text)), default=0) - _REPLAY_MARGIN_NS)
        state.streams = {
            name: _Stream(verified_time=min(stream.verified_time, intact_until))
            for name, stream in state.streams.items()
        }
        state.has_baseline, state.last_not_delivered, self._replay = False, ("", 0), None
        # The announced loss explains the reset, which therefore does not suggest that the venue has started afresh.
        if HoleKind.UNANNOUNCED_RESET in state.hole_kinds:
            state.hole_kinds = state.hole_kinds - {HoleKind.UNANNOUNCED_RESET} | {HoleKind.SESSION_RESET}
        return _build_hole(row, HoleKind.UNRECOVERABLE, LossKind.LATEST_RECORDS.encode_detail(text))

    def _on_data_lost(self, evidence: str, row: LogRow) -> Hole:
        self._state = _FeedState()
        text = f"the venue lost its data ({evidence}) and will reuse ExecIDs"
        return self._give_up(LossKind.ALL_DATA.encode_detail(text), row)

    def _give_up(self, detail: str, row: LogRow) -> Hole:
        """Stop recovering, which leaves the open holes to the operator. Return an unrecoverable hole that says why."""
        self._end_recovery()
        return _build_hole(row, HoleKind.UNRECOVERABLE, detail)

    def _end_recovery(self) -> None:
        self._state.first_hole, self._state.hole_kinds = 0, set()
        if self._replay:
            self._replay = self.reason = None
        for stream in self._state.streams.values():
            stream.needs_replay = False


def _build_hole(row: LogRow, kind: HoleKind, detail: str) -> Hole:
    return Hole(row.position, kind, row.epoch, row.received_at, detail)
