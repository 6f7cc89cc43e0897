"""Configs and log rows for tests that run without a recorder."""

import re
from pathlib import Path

from sqlalchemy import insert, select, update

from ordinal.dropcopy.config import DropCopyConfig, load_config
from ordinal.dropcopy.consumers.loop import Consumer, ConsumerLoop
from ordinal.dropcopy.database.bulk import insert_rows
from ordinal.dropcopy.database.log import LogRow
from ordinal.dropcopy.database.schema import consumer_watermarks, dropcopy_log, holes, source
from ordinal.dropcopy.database.store import Database

CONFIG = Path(__file__).parents[3] / "config" / "dropcopy.toml"
IDENTITY = "ACME-DC->ORDINAL"
NOW = 1_767_614_400 * 10**9  # Monday 2026-01-05 12:00 UTC


def make_config(**overrides: object) -> DropCopyConfig:
    """Return the demo config with overrides, such as `profile={"name": "generic"}`."""
    return load_config(CONFIG, overrides)


def append(database: Database, *frames: bytes, now: int = NOW, epoch: int = 1, unreadable: str | None = None) -> None:
    with database.write() as connection:
        end = connection.scalar(select(source.c.last_position))
        rows = []
        for position, frame in enumerate(frames, end + 1):
            found = re.search(rb"(?:^|\x01)35=(\w+)", frame)
            rows.append(LogRow(position, epoch, position, found and found[1].decode(), now, frame, unreadable))
        insert_rows(connection, dropcopy_log, rows)
        connection.execute(update(source).values(last_position=end + len(rows)))


def add_hole(database: Database, position: int, detail: str = "gap fill over 7 to 8") -> int:
    values = {
        "position": position,
        "kind": "gap_fill",
        "epoch": 1,
        "detected_at": NOW,
        "detail": detail,
    }
    with database.write() as connection:
        return connection.scalar(insert(holes).values(values).returning(holes.c.id))


def drain(database: Database, consumer: Consumer, name: str = "trades", now: int = NOW) -> tuple[int, str | None]:
    """Start a consumer, run it until it cannot advance, and return its watermark and stop code."""
    with database.lock(name) as lock:
        loop = ConsumerLoop(lock, consumer)
        while loop.step(now):
            pass
    with database.read() as connection:
        state = connection.execute(select(consumer_watermarks).filter_by(name=name)).one()
    return state.watermark, state.stop_code


def ignore_progress(done, total):
    pass


def set_watermarks(database, **watermarks):
    with database.write() as connection:
        for name, watermark in watermarks.items():
            connection.execute(insert(consumer_watermarks).values(name=name, watermark=watermark, updated_at=0))
