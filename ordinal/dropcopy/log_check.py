"""Tests a config by booking a plain FIX log file into a scratch database.

The messages may be surrounded by any text, and their BodyLength and CheckSum need not be right.
"""

import re
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import dataclass, field, replace
from functools import cache
from pathlib import Path
from typing import BinaryIO, NamedTuple

from sqlalchemy import insert, update

from exchange.runtime.times import DAY_NS, UtcNs
from gateway.fix.codec.fields import parse_timestamp
from gateway.fix.dictionary.tags import DATA_TAGS, Tag
from ordinal.dropcopy.booking.queries import PositionRow, read_positions
from ordinal.dropcopy.config import DropCopyConfig
from ordinal.dropcopy.consumers.loop import PAGE_ROWS, UNREADABLE_MESSAGE, ConsumerStopError
from ordinal.dropcopy.consumers.rebuild import sweep_all
from ordinal.dropcopy.consumers.trades import TradeConsumer
from ordinal.dropcopy.database.log import LogRow
from ordinal.dropcopy.database.schema import consumer_watermarks, source
from ordinal.dropcopy.database.store import ScratchDatabase
from ordinal.dropcopy.errors import InvalidInputError, reason_of
from ordinal.dropcopy.health import assess_health, read_facts

MAX_MESSAGE_BYTES = 1 << 20
_BEGIN_STRING = rb"8=FIXT?\.\d\.\d(?:SP\d)?"
_NEXT_MESSAGE = re.compile(_BEGIN_STRING + rb"(\x01|\||\^A)")
_LONGEST_START = 20

MAX_GROUPS = 100
MAX_LINES = 20
MAX_GAPS = 100
_LONGEST_TIMEOUT_NS = 7 * DAY_NS
_HEADER_FIELD = re.compile(rb"\x01(35|34|49|56|52|43|36|123|141)=([^\x01]*)")
_VARYING = re.compile(r"(?<=ExecID )\S+|(?<![\w('])(?<!= )-?\d[\d.]*")
"""Matches the ExecIDs and numbers in a stop's detail. Without them, stops with the same cause compare equal.

Tags in parentheses, quoted values and the values of settings do not match, because they identify the cause.
"""


class LoggedMessage(NamedTuple):
    """A message with SOH as its delimiter, and the line on which it starts."""

    line: int
    raw: bytes
    is_complete: bool
    """Whether it ends with CheckSum(10)."""


def read_messages(file: BinaryIO) -> Iterator[LoggedMessage]:
    """Yield the messages of a file in bounded memory. Their delimiter may be SOH, `|` or `^A`."""
    text, at, counted, line, is_final = b"", 0, 0, 1, False
    while True:
        start = _NEXT_MESSAGE.search(text, at)
        at = start.start() if start else max(at, len(text) - _LONGEST_START)
        line += text.count(b"\n", counted, at)
        counted = at
        if not is_final and len(text) - at < MAX_MESSAGE_BYTES:
            more = file.read(2 * MAX_MESSAGE_BYTES)
            text, at, counted, is_final = text[at:] + more, 0, 0, not more
        elif start is None:
            return
        else:
            end, is_complete = _find_end(text, start.end() - len(start[1]), start[1])
            raw = text[at:end].replace(start[1], b"\x01")
            yield LoggedMessage(line, raw + b"\x01" if is_complete else raw, is_complete)
            at = end


def _find_end(text: bytes, at: int, delimiter: bytes) -> tuple[int, bool]:
    """Return the end of the message that continues at `at`, and whether it has a CheckSum."""
    limit = min(len(text), at + MAX_MESSAGE_BYTES)
    while found := _compile_landmarks(delimiter).search(text, at, limit):
        if found["checksum"]:
            return found.end(), True
        if not found["length"]:
            return found.start(), False
        at = end = found.end()
        # Skip a data field by its length, because it may hold a whole message. Each `^A` in it counts as one byte.
        if delimiter == b"^A":
            for _ in range(min(int(found["length"]), limit - at)):
                end += 2 if text.startswith(delimiter, end) else 1
        else:
            end += int(found["length"])
        if text.startswith(delimiter, end):  # ignore a wrong length, which could skip over later messages
            at = end
    return limit, False


@cache
def _compile_landmarks(delimiter: bytes) -> re.Pattern[bytes]:
    """Match a CheckSum, the beginning of a data field, or the beginning of another message."""
    separator = re.escape(delimiter)
    data = rb"(?:%b)=(?P<length>\d{1,7})%b\d+=" % (b"|".join(DATA_TAGS), separator)
    next_message = rb"%b%b(?:9|35)=" % (_BEGIN_STRING, separator)
    return re.compile(rb"%b(?:(?P<checksum>10=\d{1,3})|%b)|%b" % (separator, data, next_message))


@dataclass
class StopGroup:
    """Messages at which the consumer would stop for the same cause. `detail` describes the first."""

    code: str
    detail: str
    count: int = 0
    lines: list[int] = field(default_factory=list)
    """The first MAX_LINES line numbers."""


@dataclass
class SeqNumGap:
    """A range of MsgSeqNums that is missing from the file. `line` is where the gap was first noticed."""

    line: int
    first_seq_num: int
    last_seq_num: int


@dataclass
class LogCheck:
    """The document of `check --json`."""

    messages: int = 0
    """The number of messages from the venue on the configured session."""
    other_messages: int = 0
    positions: list[PositionRow] = field(default_factory=list)
    stopped_messages: int = 0
    stops: list[StopGroup] = field(default_factory=list)
    """The first MAX_GROUPS causes."""
    gaps: list[SeqNumGap] = field(default_factory=list)
    """The first MAX_GAPS gaps."""
    gate_reasons: list[str] = field(default_factory=list)
    """What would keep the order gate closed after the last message, besides the stops and gaps."""


def check_log(
    config: DropCopyConfig, path: Path, now: UtcNs, progress: Callable[[int, int], object] = lambda done, total: None
) -> LogCheck:
    """Book the venue's messages in a file, leaving out each one at which the consumer stops.

    Raises InvalidInputError if the file is unreadable or has no message from the venue.
    """
    with closing(ScratchDatabase()) as scratch:
        trial = _Trial(scratch, config, now)
        try:
            with path.open("rb") as file:
                size = path.stat().st_size  # 0 for a pipe
                for number, message in enumerate(read_messages(file)):
                    trial.add(message)
                    if size and number % PAGE_ROWS == 0:
                        progress(file.tell(), size)
        except OSError as error:
            raise InvalidInputError(f"{path}: {reason_of(error)}; expected a readable FIX log") from error
        if not trial.result.messages:
            expected = f"49={config.source.target_comp_id} and 56={config.source.sender_comp_id}"
            if not trial.other_session:
                raise InvalidInputError(f"{path}: no FIX message; expected 8=FIX..., delimited by SOH, | or ^A")
            raise InvalidInputError(
                f"{path}: no message is from the venue, with {expected}; the first has {trial.other_session};"
                " check source.sender_comp_id and source.target_comp_id"
            )
        return trial.finish()


class _Trial:
    def __init__(self, scratch: ScratchDatabase, config: DropCopyConfig, now: UtcNs) -> None:
        self._scratch, self._config, self._now = scratch, config, now
        self._consumer = TradeConsumer(config)
        self._comp_ids = config.source.target_comp_id.encode(), config.source.sender_comp_id.encode()
        self._rows: list[LogRow] = []
        self._lines: dict[int, int] = {}
        """The line number of each row in `_rows`, by its position."""
        self._page_rows = PAGE_ROWS
        self._groups: dict[tuple[str, str], StopGroup] = {}
        self._next_seq_num: int | None = None
        self._epoch_start = 0
        """The index in `result.gaps` of the first gap since the last sequence reset. Older gaps cannot be filled."""
        self.result = LogCheck()
        self.other_session = ""

    def add(self, message: LoggedMessage) -> None:
        # the first value wins: a data field may hold a message
        header = dict(reversed(_HEADER_FIELD.findall(message.raw)))
        sender, target = header.get(Tag.SENDER_COMP_ID), header.get(Tag.TARGET_COMP_ID)
        if (sender, target) != self._comp_ids and (message.is_complete or (sender and target)):
            self.result.other_messages += 1
            self.other_session = self.other_session or f"49={_show(sender)} and 56={_show(target)}"
            return
        self.result.messages += 1
        if not message.is_complete:
            self._book_rows()  # keeps the stops in the order of the file
            detail = f"the message has no CheckSum(10) within {MAX_MESSAGE_BYTES} bytes; it may be truncated"
            self._add_stop(message.line, UNREADABLE_MESSAGE, detail)
            return
        number = _parse_seq_num(header.get(Tag.MSG_SEQ_NUM))
        if number:
            self._follow_sequence(message.line, number, header)
        sent_at = parse_timestamp(header.get(Tag.SENDING_TIME, b""))
        received_at = sent_at if 0 < sent_at < self._now else self._now
        msg_type = header.get(Tag.MSG_TYPE, b"").decode("latin-1") or None
        self._rows.append(
            LogRow(
                position=self.result.messages,
                epoch=1,
                msg_seq_num=number,
                msg_type=msg_type,
                received_at=received_at,
                raw=message.raw,
            )
        )
        self._lines[self.result.messages] = message.line
        if len(self._rows) >= self._page_rows:
            self._book_rows()

    def finish(self) -> LogCheck:
        self._book_rows()
        # Assess health as if the ingester were running and idle, and every timeout had expired.
        now, end = self._now + _LONGEST_TIMEOUT_NS, self.result.messages
        times = {"updated_at": now, "current_at": now}
        with self._scratch.write() as connection:
            connection.execute(update(source).values(last_position=end, connected=True, in_sync_at=now, **times))
            connection.execute(insert(consumer_watermarks).values(name="trades", watermark=end, **times))
            sweep_all(self._consumer, connection, now)
            self.result.positions = read_positions(connection, self._config)
            facts = read_facts(connection)
        # Health gives only one reason per component, and an unmatched amendment hides the others. So assess it a second
        # time without the amendment.
        variants = (facts, replace(facts, pending_amendment=None)) if facts.pending_amendment else (facts,)
        for variant in variants:
            checks = assess_health(variant, self._config, now).checks
            self.result.gate_reasons += (f"{it.code}: {it.reason}" for it in checks if it.code and it.name == "trades")
        self.result.stops = list(self._groups.values())
        return self.result

    def _book_rows(self) -> None:
        """Book the buffered rows.

        A stop rolls back its whole page. Pages therefore shrink after a stop, so that many stops repeat little work.
        """
        rows, size = self._rows, self._page_rows
        while page := rows[:size]:
            try:
                with self._scratch.write() as connection:
                    self._consumer.process(connection, page, self._now)
                size = min(2 * size, PAGE_ROWS)
            except ConsumerStopError as stop:
                size = max(1, stop.position - page[0].position)
                if len(page) > 1:
                    continue
                self._add_stop(self._lines[stop.position], stop.code, stop.detail)
            del rows[: len(page)]
        self._page_rows = size
        self._lines.clear()

    def _add_stop(self, line: int, code: str, detail: str) -> None:
        self.result.stopped_messages += 1
        cause = code, _VARYING.sub("", detail)
        if cause in self._groups or len(self._groups) < MAX_GROUPS:
            group = self._groups.setdefault(cause, StopGroup(code, detail))
            group.count += 1
            if len(group.lines) < MAX_LINES:
                group.lines.append(line)

    def _follow_sequence(self, line: int, number: int, header: dict[bytes, bytes]) -> None:
        expected, msg_type = self._next_seq_num or number, header.get(Tag.MSG_TYPE)
        if msg_type == b"4":
            new_seq_num = _parse_seq_num(header.get(Tag.NEW_SEQ_NO)) or number + 1
            if header.get(Tag.GAP_FILL_FLAG) == b"Y" and self._config.profile.gap_fills_only_admin:
                self._account_for(line, expected, number, new_seq_num - 1)
            elif new_seq_num > expected:
                self._account_for(line, expected, new_seq_num, new_seq_num - 1)
        elif number < expected and msg_type == b"A" and (number == 1 or header.get(Tag.RESET_SEQ_NUM_FLAG) == b"Y"):
            self._next_seq_num, self._epoch_start = number + 1, len(self.result.gaps)
        else:
            self._account_for(line, expected, number, number)

    def _account_for(self, line: int, expected: int, first: int, last: int) -> None:
        """Note that the MsgSeqNums from `first` to `last` are not missing."""
        gaps = self.result.gaps
        if first > expected:
            gaps.append(SeqNumGap(line, expected, first - 1))
        elif first < expected:
            gaps[self._epoch_start :] = [
                SeqNumGap(gap.line, low, high)
                for gap in gaps[self._epoch_start :]
                for low, high in (
                    (gap.first_seq_num, min(gap.last_seq_num, first - 1)),
                    (max(gap.first_seq_num, last + 1), gap.last_seq_num),
                )
                if low <= high
            ]
        del gaps[MAX_GAPS:]
        self._next_seq_num = max(expected, last + 1)


def _parse_seq_num(value: bytes | None) -> int | None:
    return int(value) if value and value.isdigit() and len(value) < 19 else None


def _show(value: bytes | None) -> str:
    return repr(value[:64])[2:-1] if value else "(none)"
