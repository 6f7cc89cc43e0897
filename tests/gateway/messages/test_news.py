"""The beacon says what a consumer has counted, whichever gateway counts; lost history is named."""

from pathlib import Path
from typing import Any
from zlib import crc32

import quickfix
from hypothesis import given
from hypothesis import strategies as st

from exchange.records.codec import decode, encode
from exchange.records.trading.user_feed import not_delivered
from exchange.symbol_partition.drop_copy_scope import Scope
from gateway.messages.news import Lost, RunningTotals, TotalsState, beacon_news, beacon_report, history_removed_news
from tests.gateway.drop_copy.test_encoder import COPIED, SESSION_2, STREAM, WHOLE, Later, taken, taken_later
from tests.gateway.fix.wire import text
from tests.gateway.messages.test_execution_report import ACCEPTED, CANCEL_REJECTED, FILL, STATUS, TIME

HOUR = 3_600_000_000_000
EMPTY = RunningTotals("sym-2/ACME")


class Consumer:
    """A back office that counts what a FIX engine hands it, from the bytes alone."""

    def __init__(self) -> None:
        self.of: dict[str, tuple[int, int, int]] = {}
        """By day: reports, fills and digest."""
        self.first_of: dict[str, str] = {}
        """By day: the HopRefID of its first copy."""

    def receive(self, msg_type: bytes, body: bytes) -> None:
        fields = dict(field.split("=", 1) for field in text(body).split("|")[:-1])
        day = fields["60"][:8]
        self.first_of.setdefault(day, fields["630"])
        reports, fills, digest = self.of.get(day, (0, 0, 0))
        if "17" in fields:
            digest = (digest + crc32(fields["17"].encode())) % 2**32
        self.of[day] = reports + 1, fills + (fields.get("150") == "F"), digest


def told(totals: RunningTotals, now: int = TIME) -> str:
    """A beacon of one stream."""
    _, body = beacon_news({STREAM.name: totals}, {STREAM.name: TIME}, now)
    return text(body).removeprefix("148=BEACON|33=1|58=").removesuffix("|")


@given(
    st.lists(st.tuples(st.sampled_from([*COPIED, STATUS, not_delivered(2)]), st.integers(0, 9)), max_size=30),
    st.sampled_from([WHOLE, SESSION_2]),
    st.integers(0, 30),
)
def test_a_beacon_says_what_a_consumer_has_counted_also_after_a_takeover(
    steps: list[tuple[Any, int]], scope: Scope, takeover: int
) -> None:
    consumer, totals, now = Consumer(), RunningTotals(STREAM.name), TIME
    for position, (template, hours) in enumerate(steps):
        now += hours * HOUR
        record = template._replace(cause=position, transact_time=now) if hasattr(template, "cause") else template
        copy = STREAM.copy(position, record, scope, {})
        if copy is not None:
            consumer.receive(*copy)
        totals.take(record, copy is not None)
        if position == takeover:
            totals = RunningTotals(STREAM.name, TotalsState(*decode(encode(totals.state()))))
        words = told(totals).split()
        said = dict(zip(words[1::2], words[2::2], strict=True))
        assert int(said["position"]) == position + 1
        reports, fills, digest = consumer.of.get(said["day"], (0, 0, 0))
        assert (said["reports"], said["fills"], said["digest"]) == (str(reports), str(fills), f"{digest:08x}")
        assert said["from"] == consumer.first_of.get(said["day"], "0")
        assert said["day"] == max(consumer.of, default="none")


def test_a_beacon_has_a_part_for_each_stream_in_one_text() -> None:
    totals = RunningTotals("sym-1/ACME")
    for record in (ACCEPTED, FILL, CANCEL_REJECTED, not_delivered(70)):
        totals.take(record, record in (ACCEPTED, FILL))
    last_ticks = {"sym-1/ACME": TIME}
    msg_type, body = beacon_news({"sym-1/ACME": totals, "sym-2/ACME": EMPTY}, last_ticks, TIME + 412_999_999)
    digest = (crc32(b"sym-1-41-0") + crc32(b"sym-1-57-1")) % 2**32
    assert (msg_type, text(body)) == (
        b"B",
        "148=BEACON|33=1|"
        f"58=sym-1/ACME position 4 day 20260105 from 1 reports 2 fills 1 digest {digest:08x} tick_age_ms 412; "
        "sym-2/ACME position 0 day none from 0 reports 0 fills 0 digest 00000000 tick_age_ms none|",
    )


def test_a_beacon_before_the_first_record_has_a_text_too() -> None:
    msg_type, body = beacon_news({}, {}, TIME)
    assert (msg_type, text(body)) == (b"B", "148=BEACON|33=1|58=none|")


def test_the_beacon_of_the_extended_dialect_is_a_report_that_the_application_lives(later_dictionaries: Later) -> None:
    totals = RunningTotals("sym-1/ACME")
    for record in (ACCEPTED, not_delivered(70)):
        totals.take(record, record is ACCEPTED)
    msg_type, body = beacon_report({"sym-1/ACME": totals, "sym-2/ACME": EMPTY}, {"sym-1/ACME": TIME}, TIME)
    taken_later(later_dictionaries, msg_type, body)
    assert (msg_type, text(body)) == (
        b"BY",
        "1356=20260105-09:00:00.123456|1426=2|1351=2|1355=sym-1/ACME|1357=2|1355=sym-2/ACME|1357=0|"
        f"58=sym-1/ACME position 2 day 20260105 from 1 reports 1 fills 0 digest {crc32(b'sym-1-41-0'):08x} "
        "tick_age_ms 0; sym-2/ACME position 0 day none from 0 reports 0 fills 0 digest 00000000 tick_age_ms none|",
    )
    assert text(beacon_report({}, {}, TIME)[1]) == "1356=20260105-09:00:00.123456|1426=2|"


def test_the_beacon_on_the_page_about_drop_copies_is_one() -> None:
    page = (Path(__file__).parents[3] / "docs" / "members" / "drop-copy.md").read_text()
    midnight = TIME - TIME % (24 * HOUR)
    totals = RunningTotals(STREAM.name, TotalsState(48_213, midnight, 46_002, 1_207, 311, 0x5E0C2A91))
    assert f"\n{told(totals, TIME + 412_000_000)}\n" in page


def test_counting_may_begin_in_the_middle_of_a_stream() -> None:
    totals = RunningTotals(STREAM.name, TotalsState(end=70))
    totals.take(not_delivered(70), False)
    totals.take(FILL, True)
    assert told(totals) == (
        f"sym-1/ACME position 72 day 20260105 from 72 reports 1 fills 1 digest {crc32(b'sym-1-57-1'):08x} tick_age_ms 0"
    )


def test_history_that_was_removed_is_named_by_number_and_by_position() -> None:
    msg_type, body = history_removed_news(5, 120, [Lost("sym-1/ACME", 0, 99), Lost("sym-2/ACME", 7, 22)])
    assert (msg_type, text(body)) == (
        b"B",
        "148=HISTORY_REMOVED|33=1|58=MsgSeqNum 5 to 120; sym-1/ACME 1 to 100; sym-2/ACME 8 to 23|",
    )


def test_a_stock_quickfix_dictionary_takes_the_news(dictionary: quickfix.DataDictionary) -> None:
    taken(dictionary, *beacon_news({"sym-1/ACME": EMPTY, "sym-2/ACME": EMPTY}, {}, TIME))
    taken(dictionary, *history_removed_news(5, 120, [Lost("sym-1/ACME", 0, 99)]))
