"""Tests that feed heartbeats match a consumer's totals across failover, and that lost history is reported."""

from pathlib import Path
from typing import Any
from zlib import crc32

import msgspec
import quickfix
from hypothesis import given
from hypothesis import strategies as st

from exchange.records.codec import encode
from exchange.records.trading.user_stream import NotDelivered
from exchange.reference.drop_copy_scope import Scope
from gateway.messages.news import (
    LostRange,
    RunningTotals,
    TotalsState,
    build_feed_heartbeat_news,
    build_feed_heartbeat_report,
    history_removed_news,
)
from tests.gateway.drop_copy.feeds import COPIED, SESSION_2, STREAM, WHOLE, copy_at
from tests.kit.dictionaries import ExtendedDictionaries, validate_extended, validate_stock
from tests.kit.records import amend
from tests.kit.reports import ACCEPTED, CANCEL_REJECTED, FILL, STATUS, TIME
from tests.kit.wire import split_tags, text

HOUR = 3_600_000_000_000
EMPTY = RunningTotals("sym-2/ACME")


class Consumer:
    """A back office that computes totals from the FIX messages alone."""

    def __init__(self) -> None:
        self.totals_by_day: dict[str, tuple[int, int, int]] = {}
        """By day: reports, fills and digest."""
        self.first_by_day: dict[str, str] = {}
        """The HopRefID of each day's first drop copy."""

    def receive(self, msg_type: bytes, body: bytes) -> None:
        fields = split_tags(text(body))
        day = fields["60"][:8]
        self.first_by_day.setdefault(day, fields["630"])
        reports, fills, digest = self.totals_by_day.get(day, (0, 0, 0))
        if "17" in fields:
            digest = (digest + crc32(fields["17"].encode())) % 2**32
        self.totals_by_day[day] = reports + 1, fills + (fields.get("150") == "F"), digest


def heartbeat_text(totals: RunningTotals, now: int = TIME) -> str:
    """Return the feed heartbeat text for one stream."""
    _, body = build_feed_heartbeat_news({STREAM.name: totals}, {STREAM.name: TIME}, now)
    return text(body).removeprefix("148=BEACON|33=1|58=").removesuffix("|")


@given(
    st.lists(st.tuples(st.sampled_from([*COPIED, STATUS, NotDelivered(2)]), st.integers(0, 9)), max_size=30),
    st.sampled_from([WHOLE, SESSION_2]),
    st.integers(0, 30),
)
def test_feed_heartbeat_matches_consumer_totals_across_failover(
    steps: list[tuple[Any, int]], scope: Scope, takeover: int
) -> None:
    consumer, totals, now = Consumer(), RunningTotals(STREAM.name), TIME
    for position, (template, hours) in enumerate(steps):
        now += hours * HOUR
        record = amend(template, cause=position, transact_time=now) if hasattr(template, "cause") else template
        copy = copy_at(position, record, scope)
        if copy is not None:
            consumer.receive(*copy)
        totals.add(record if copy is not None else None)
        if position == takeover:
            totals = RunningTotals(STREAM.name, msgspec.msgpack.decode(encode(totals.state()), type=TotalsState))
        words = heartbeat_text(totals).split()
        reported = dict(zip(words[1::2], words[2::2], strict=True))
        assert int(reported["position"]) == position + 1
        reports, fills, digest = consumer.totals_by_day.get(reported["day"], (0, 0, 0))
        assert (reported["reports"], reported["fills"], reported["digest"]) == (
            str(reports),
            str(fills),
            f"{digest:08x}",
        )
        assert reported["from"] == consumer.first_by_day.get(reported["day"], "0")
        assert reported["day"] == max(consumer.totals_by_day, default="none")


def test_feed_heartbeat_lists_all_streams_in_one_text() -> None:
    totals = RunningTotals("sym-1/ACME")
    for record in (ACCEPTED, FILL, CANCEL_REJECTED, NotDelivered(70)):
        totals.add(record if record in (ACCEPTED, FILL) else None)
    last_ticks = {"sym-1/ACME": TIME}
    msg_type, body = build_feed_heartbeat_news(
        {"sym-1/ACME": totals, "sym-2/ACME": EMPTY}, last_ticks, TIME + 412_999_999
    )
    digest = (crc32(b"sym-1-41-0") + crc32(b"sym-1-57-1")) % 2**32
    assert (msg_type, text(body)) == (
        b"B",
        "148=BEACON|33=1|"
        f"58=sym-1/ACME position 4 day 20260105 from 1 reports 2 fills 1 digest {digest:08x} tick_age_ms 412; "
        "sym-2/ACME position 0 day none from 0 reports 0 fills 0 digest 00000000 tick_age_ms none|",
    )


def test_feed_heartbeat_without_streams_has_text() -> None:
    msg_type, body = build_feed_heartbeat_news({}, {}, TIME)
    assert (msg_type, text(body)) == (b"B", "148=BEACON|33=1|58=none|")


def test_extended_feed_heartbeat_is_application_message_report(later_dictionaries: ExtendedDictionaries) -> None:
    totals = RunningTotals("sym-1/ACME")
    for record in (ACCEPTED, NotDelivered(70)):
        totals.add(record if record is ACCEPTED else None)
    msg_type, body = build_feed_heartbeat_report(
        {"sym-1/ACME": totals, "sym-2/ACME": EMPTY}, {"sym-1/ACME": TIME}, TIME
    )
    validate_extended(later_dictionaries, msg_type, body)
    assert (msg_type, text(body)) == (
        b"BY",
        "1356=20260105-09:00:00.123456|1426=2|1351=2|1355=sym-1/ACME|1357=2|1355=sym-2/ACME|1357=0|"
        f"58=sym-1/ACME position 2 day 20260105 from 1 reports 1 fills 0 digest {crc32(b'sym-1-41-0'):08x} "
        "tick_age_ms 0; sym-2/ACME position 0 day none from 0 reports 0 fills 0 digest 00000000 tick_age_ms none|",
    )
    assert text(build_feed_heartbeat_report({}, {}, TIME)[1]) == "1356=20260105-09:00:00.123456|1426=2|"


def test_documented_feed_heartbeat_matches_output() -> None:
    page = (Path(__file__).parents[3] / "docs" / "drop-copy" / "drop-copy.md").read_text()
    midnight = TIME - TIME % (24 * HOUR)
    totals = RunningTotals(
        STREAM.name, TotalsState(end=48_213, day=midnight, first=46_002, reports=1_207, fills=311, digest=0x5E0C2A91)
    )
    assert f"\n{heartbeat_text(totals, TIME + 412_000_000)}\n" in page


def test_counting_may_begin_in_the_middle_of_a_stream() -> None:
    totals = RunningTotals(STREAM.name, TotalsState(end=70))
    totals.add(None)
    totals.add(FILL)
    assert heartbeat_text(totals) == (
        f"sym-1/ACME position 72 day 20260105 from 72 reports 1 fills 1 digest {crc32(b'sym-1-57-1'):08x} tick_age_ms 0"
    )


def test_history_removed_news_lists_seq_nums_and_positions() -> None:
    msg_type, body = history_removed_news(5, 120, [LostRange("sym-1/ACME", 0, 99), LostRange("sym-2/ACME", 7, 22)])
    assert (msg_type, text(body)) == (
        b"B",
        "148=HISTORY_REMOVED|33=1|58=MsgSeqNum 5 to 120; sym-1/ACME 1 to 100; sym-2/ACME 8 to 23|",
    )


def test_news_passes_quickfix_validation(dictionary: quickfix.DataDictionary) -> None:
    validate_stock(dictionary, *build_feed_heartbeat_news({"sym-1/ACME": EMPTY, "sym-2/ACME": EMPTY}, {}, TIME))
    validate_stock(dictionary, *history_removed_news(5, 120, [LostRange("sym-1/ACME", 0, 99)]))
