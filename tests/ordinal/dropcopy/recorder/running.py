"""Runs the recorder in the test's event loop, and reads what it has stored."""

import asyncio
import re
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from sqlalchemy import Row, text

from ordinal.dropcopy.database.store import Database
from ordinal.dropcopy.recorder.recorder import run_recorder
from tests.ordinal.dropcopy.rig import make_config


@asynccontextmanager
async def recording(
    database: Database, address: str, profile: str | dict = "generic", limit_s: float = 10, **source: object
) -> AsyncIterator[asyncio.Task]:
    """Record until the block ends. Cancelling the task drops the connection like a kill."""
    keys = {"name": profile} if isinstance(profile, str) else {"name": "generic", **profile}
    config = make_config(source={"connect": address, **source}, profile=keys, monitoring={"staleness_limit_s": limit_s})
    stop = asyncio.Event()
    with database.lock("recorder") as lock:
        task = asyncio.create_task(run_recorder(config, lock, stop))
        try:
            yield task
        finally:
            stop.set()
            await asyncio.wait([task])
            if not task.cancelled():
                task.result()


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(30):
        while not condition():  # noqa: ASYNC110 - the conditions query a database
            await asyncio.sleep(0.01)


def query(database: Database, sql: str) -> list[Row]:
    with database.read() as connection:
        return list(connection.execute(text(sql)))


def read_source(database: Database) -> Row:
    return query(database, "SELECT * FROM source")[0]


def read_holes(database: Database) -> list[Row]:
    """Return each hole's kind, and that of its resolution."""
    return query(database, "SELECT h.kind, r.kind FROM holes h LEFT JOIN resolutions r ON hole_id = h.id ORDER BY h.id")


def read_fill_ids(database: Database) -> list[str]:
    frames = (row.raw.decode() for row in query(database, "SELECT raw FROM dropcopy_log ORDER BY position"))
    return [re.search("\x0117=(.*?)\x01", frame)[1] for frame in frames if re.search("\x01150=[F12]\x01", frame)]
