"""Reads pages without a monitor."""

import json
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest

from exchange.hosting.engine import open_local_history
from exchange.records.positions import End, Epoch
from ordinal.api.errors import ApiError
from ordinal.history.pages import DurableEnd, PageQuery, PageReader


class Consumer:
    """Asks one reader for pages of sym-1, as the monitor does."""

    def __init__(self, reader: PageReader, epoch: int, durable: int) -> None:
        self._reader = reader
        self._durable = DurableEnd("sym-1", Epoch(epoch), End(durable))

    @classmethod
    def of(cls, data: Path, reader: PageReader | None = None) -> Consumer:
        """Return a consumer of a log that is all durable."""
        stored = open_local_history(data).partitions["sym-1"]
        return cls(reader or PageReader(partial(open_local_history, data)), stored.epoch, stored.end)

    def read(self, first: int, stream: str | None = None, limit: int = 1000, last_time: int | None = None) -> Any:
        page = self._reader.answer(
            PageQuery(durable=self._durable, stream=stream, first=first, end=2**53, limit=limit, last_time=last_time)
        )
        return json.loads(msgspec.json.encode(page))

    def read_all(self, first: int, stream: str | None = None, limit: int = 1000) -> list[list[int]]:
        """Return the positions in each page."""
        found, last_time = [], None
        while first < self._durable.end:
            page = self.read(first, stream, limit, last_time)
            found.append([record["position"] for record in page["records"]])
            first, last_time = page["next"], page["last_time"]
        return found

    def fail(self, first: int, stream: str | None = None, last_time: int | None = None) -> str:
        with pytest.raises(ApiError) as raised:
            self.read(first, stream, last_time=last_time)
        return raised.value.code
