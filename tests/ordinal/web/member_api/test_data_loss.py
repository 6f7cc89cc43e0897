"""Which cursors a data loss invalidates. tests/ordinal/backup/ has a real restore."""

import pytest

from exchange.records.codec import Payload, encode
from exchange.records.platform.epochs import list_loss_records
from ordinal.api.errors import ApiError
from ordinal.web.member_api.reports import MemberReports, UserPartitionReader, format_cursor
from tests.kit.in_process_venue import venue
from tests.kit.records import records_lost

FIRST, SECOND = (records_lost(intact_until=day * 86_400 * 10**9, next_id=day * 1_000) for day in (1, 2))


async def load_after(*records: Payload) -> MemberReports:
    async with venue() as running:
        for record in records:
            running.sequencer.append_record(
                running.sequencer.appenders["user-1"], running.sequencer.now(), encode(record), "operator"
            )
        reports = MemberReports("ACME", ["sym-1"], UserPartitionReader("user-1", running.start_client("projector")))
        await reports.load()
        return reports


async def test_refusal_names_the_first_loss_after_the_cursor() -> None:
    reports = await load_after(*list_loss_records("user-1", FIRST), *list_loss_records("user-1", SECOND))
    for cursor in ("start", "sym-1:0,loss:2000"):
        assert format_cursor(reports.parse_cursor(cursor)) == "sym-1:0,loss:2000"
    for cursor, error in (
        ("sym-1:0", "position_lost: .* after 1970-01-02"),
        ("sym-1:0,loss:1000", "position_lost: .* after 1970-01-03"),
        ("sym-1:0,loss:3000", "invalid_request"),
    ):
        with pytest.raises(ApiError, match=error):
            reports.parse_cursor(cursor)


async def test_cursor_of_a_venue_that_release_1_2_restored_survives_the_upgrade() -> None:
    assert format_cursor((await load_after(FIRST)).parse_cursor("sym-1:7")) == "sym-1:7"
