"""Pages backwards through a participant's fills, in all symbol partitions."""

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager

from exchange.records.trading import user_stream
from exchange.records.trading.trade_tape import PositionSettled
from exchange.streams.api import HistoryRemovedError
from ordinal.api.member_messages import Fill, Fills, Settlement
from ordinal.web.member_api.presenter import present_fill, present_settlement
from ordinal.web.member_api.reports import BATCH_RECORDS, MemberReports, Positions, ReportStream, format_cursor

MEMBER_FILL_SEARCH = 10_000
"""The most reports that one request for fills examines. The page then ends, even if it is not full."""
REPORTS_PER_REQUEST = 25
"""The number of examined reports that cost as much as one request, for the rate limit."""

_TakeTurn = Callable[[], AbstractAsyncContextManager[None]]


async def read_fills(
    reports: MemberReports,
    ends: Positions,
    symbol: str | None,
    limit: int,
    charge: Callable[[int], None],
    take_turn: _TakeTurn,
) -> Fills:
    """Return the latest `limit` fills before `ends`, newest first. `charge` gets the cost of each read, in requests."""
    positions = {name: min(ends[name], stream.end) for name, stream in reports.streams.items()}
    batches: dict[str, list[user_stream.UserStreamPayload]] = {name: [] for name in positions}
    fills: list[Fill] = []
    settlements: list[Settlement] = []
    is_removed = False
    for _ in range(MEMBER_FILL_SEARCH):
        for name, position in positions.items():
            if position and not batches[name]:
                batches[name] = await _read_before(reports, reports.streams[name], position, take_turn)
                is_removed = is_removed or not batches[name]
                positions[name] = position if batches[name] else 0
                charge(len(batches[name]) // REPORTS_PER_REQUEST)
        unread = [name for name, batch in batches.items() if batch]
        if not unread or len(fills) == limit:
            break
        latest = max(unread, key=lambda name: getattr(batches[name][-1], "transact_time", 2**63))
        record = batches[latest].pop()
        positions[latest] -= 1
        if isinstance(record, user_stream.Fill | user_stream.FillAmended) and symbol in (
            None,
            record.attributes.symbol,
        ):
            fills.append(present_fill(latest, record))
        elif type(record) is PositionSettled and symbol in (None, record.symbol):
            settlements.append(present_settlement(record))
    cursor = format_cursor(positions | reports.loss_entry) if any(positions.values()) else None
    return Fills(fills, cursor, is_removed, settlements)


async def _read_before(
    reports: MemberReports, stream: ReportStream, end: int, take_turn: _TakeTurn
) -> list[user_stream.UserStreamPayload]:
    """Return a batch of records that ends at `end`. It is empty if retention has removed them."""
    first = max(0, end - BATCH_RECORDS)
    while first < end:
        try:
            payloads = await reports.read(stream, first, end)
            async with take_turn():
                return list(map(user_stream.decode_user_stream, payloads))
        except HistoryRemovedError:
            first = await reports.skip_removed(stream, first, end)
    return []
