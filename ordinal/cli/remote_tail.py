"""`ordinal tail --url`: prints what `ordinal tail` prints on the venue's host, from the operator API."""

import json
from collections import deque
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import aclosing

from exchange.records.positions import skip_lost
from exchange.streams.search import LogSearch
from ordinal.api.admin_messages import PartitionEntry
from ordinal.api.errors import ApiError
from ordinal.client.admin import AdminClient
from ordinal.errors import UsageError
from ordinal.history.tail import LOOKBACK_FACTOR, TailQuery, describe_loss, describe_shortfall
from ordinal.history.venue_log import Notify


class RemoteTail:
    """Runs one query, whose `level` does not apply: the API serves only durable records."""

    def __init__(self, admin: AdminClient, query: TailQuery, as_json: bool, notify: Notify) -> None:
        self._admin = admin
        self._query = query
        self._as_json = as_json
        self._notify = notify

    async def run(self, show: Callable[[str], None]) -> None:
        """Show a line for each selected record. Raises ApiError or UsageError."""
        query, partition = self._query, await self._find_partition()
        first, end = query.first, partition.end if query.end is None else min(partition.end, query.end)
        if query.last is not None:
            for line in await self._read_last(partition, query.last, end):
                show(line)
            first = max(first, end)
            if not query.follow:
                return
        for lost in partition.lost:  # before the records, because following never ends
            if lost.first < end and lost.end > first:
                self._notify(describe_loss(partition.name, lost.first))
        async for line in self._read_lines(first, query.end if query.follow else end):
            show(line)

    async def _find_partition(self) -> PartitionEntry:
        partitions = {partition.name: partition for partition in (await self._admin.list_streams()).partitions}
        if self._query.partition not in partitions:
            raise UsageError(f"--url: {self._query.partition} cannot be read; allowed: {', '.join(partitions)}")
        return partitions[self._query.partition]

    async def _read_lines(self, first: int, end: int | None) -> AsyncIterator[str]:
        query = self._query
        pages = self._admin.follow_pages(query.partition, query.stream, first, end=end, as_text=not self._as_json)
        async with aclosing(pages):
            async for page in pages:
                for line in (*map(json.dumps, page.records), *page.lines):  # a page has only one of them
                    yield line

    async def _read_last(self, partition: PartitionEntry, last: int, end: int) -> Sequence[str]:
        """Return the last selected lines below `end`, or as many as retention has left. Searches in growing steps."""
        lost_ranges = [(lost.first, lost.end) for lost in partition.lost]

        async def read_from(position: int) -> deque[str] | None:
            lines: deque[str] = deque(maxlen=last)
            try:
                async for line in self._read_lines(skip_lost(lost_ranges, position), end):
                    lines.append(line)
            except ApiError as error:
                if error.code != "history_removed":
                    raise
                return None
            return lines

        lookback = last
        while True:
            first = max(self._query.first, end - lookback)
            found = await read_from(first)
            if found is None:
                break
            if len(found) == last or first == self._query.first:
                return found
            lookback *= LOOKBACK_FACTOR
        search, remaining = LogSearch(first, end), deque[str]()
        for position in search:
            found = await read_from(position)
            search.answer(found is not None)
            remaining = remaining if found is None else found
        if len(remaining) < last:
            self._notify(describe_shortfall(len(remaining)))
        return remaining
