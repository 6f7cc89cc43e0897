"""Serves GET /api/v1/news from the ends of the news streams. Docstrings appear in OpenAPI."""

import asyncio
import heapq
from collections import deque
from collections.abc import Callable
from typing import Annotated, NamedTuple

from msgspec import UNSET, Meta

from exchange.records.partitions import ALL_PARTICIPANTS
from exchange.records.platform.epochs import LOSS_STREAM, RecordsLost
from exchange.records.trading.news import NewsDelivered, decode_delivered, news_stream, select_news_partition
from exchange.streams.api import StreamClient
from gateway.sessions.journal_reader import read_retained
from ordinal.api.errors import ApiError
from ordinal.api.member_messages import NewsList
from ordinal.api.schemas import Request
from ordinal.config.venue import Venue
from ordinal.http.routes import ANYONE, Route
from ordinal.web.member_api.order_desk import MEMBER_REQUEST_TIMEOUT_S
from ordinal.web.member_api.presenter import present_loss, present_news
from ordinal.web.member_api.reports import MemberReports, UserPartitionReader, format_cursor

NEWS_PER_LIST = 1_000
"""The most items of one response. The monitor keeps this many public items in memory."""


class PublicNews:
    """A cache of the latest public news. It connects at the first request, and subscribes to no order reports."""

    def __init__(self, venue: Venue, connect: Callable[[], dict[str, StreamClient]]) -> None:
        self._venue = venue
        self._connect = connect
        self._reader: UserPartitionReader | None = None
        self._items: deque[NewsDelivered] = deque(maxlen=NEWS_PER_LIST)
        self._end = 0
        self._reading = asyncio.Lock()

    @property
    def losses(self) -> list[RecordsLost]:
        """The venue's data losses as of the last `read`, oldest first."""
        return [] if self._reader is None else self._reader.losses

    @property
    def total(self) -> int:
        """The number of public items that were ever published, as of the last `read`."""
        return self._end

    async def read(self) -> deque[NewsDelivered]:
        """Return the items, oldest first. Raises ApiError."""
        if not self._venue.symbol_partitions:
            return self._items
        stream = news_stream(select_news_partition(self._venue.symbol_partitions), ALL_PARTICIPANTS)
        try:
            async with asyncio.timeout(MEMBER_REQUEST_TIMEOUT_S), self._reading:
                reader = await self._open(stream)
                end = reader.ends.get(stream, 0)
                first = max(self._end, end - NEWS_PER_LIST)
                async for position, payload in read_retained(reader.client, reader.partition, stream, first, end):
                    if payload is not None:
                        self._items.append(decode_delivered(payload))
                    self._end = position + 1
        except TimeoutError:
            reader = None
        if reader is None or not reader.client.connected:
            raise ApiError("not_ready", "the venue's log cannot be reached; retry, or see /health/ready")
        return self._items

    async def _open(self, stream: str) -> UserPartitionReader:
        if self._reader is not None and self._reader.client.failed.done():
            await self.close()
            self._items.clear()
            self._end = 0
        if self._reader is None:
            partition = select_news_partition(self._venue.user_partitions)
            self._reader = UserPartitionReader(partition, self._connect()[partition], (stream, LOSS_STREAM))
            self._reader.client.start()
        await self._reader.load()
        return self._reader

    async def close(self) -> None:
        """Disconnect."""
        reader, self._reader = self._reader, None
        if reader is not None:
            await reader.client.close()


class NewsContext(NamedTuple):
    """The context of one news request. `reports` is None unless the client has a member token."""

    public: PublicNews
    reports: MemberReports | None = None


class _NewsQuery(Request, frozen=True):
    limit: Annotated[int, Meta(ge=1, le=NEWS_PER_LIST, description="The largest number of items.")] = 100


async def list_news(context: NewsContext, parameters: _NewsQuery) -> NewsList:
    """List the latest news items for all and, with a member token, the participant's own. The newest is first."""
    items = {item.symbol_position: item for item in [*await context.public.read()][-parameters.limit :]}
    cursor, is_incomplete = None, len(items) < context.public.total
    if (reports := context.reports) is not None:
        # The member's news stream has the public items too, but only those published since it became a participant.
        cursor, end, reader = format_cursor(reports.ends), reports.news.end, reports.reader
        first = max(0, end - parameters.limit)
        records = read_retained(reader.client, reader.partition, reports.news.name, first, end)
        own = [decode_delivered(payload) async for _, payload in records if payload is not None]
        items |= {item.symbol_position: item for item in own}
        is_incomplete |= len(own) < end
    latest = sorted(items, reverse=True)[: parameters.limit]
    losses = [present_loss(it) for it in reversed(context.public.losses if reports is None else reports.reader.losses)]
    news = heapq.merge((present_news(items[it]) for it in latest), losses, key=lambda item: item.time, reverse=True)
    is_incomplete |= len(items) + len(losses) > parameters.limit
    return NewsList(list(news)[: parameters.limit], cursor, losses[0] if losses else UNSET, incomplete=is_incomplete)


NEWS_ROUTE = Route("GET", "/api/v1/news", list_news, ANYONE)
