"""The recorder against the demo venue's processes. It must recover without an operator."""

import asyncio
import re
import sqlite3
import time
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path

import pytest

from ordinal.dropcopy.database.store import Database
from tests.kit.configs import write_demo
from tests.kit.fix_client import until_open
from tests.kit.operations import administer
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.wire import framed, text
from tests.ordinal.dropcopy.recorder.running import query, read_fill_ids, read_holes, read_source, recording, until
from tests.ordinal.dropcopy.rig import IDENTITY

pytestmark = pytest.mark.long


@pytest.fixture
def database_url(tmp_path: Path) -> str:
    return f"sqlite:///{tmp_path}/dropcopy.db"


async def trade(venue: RunningVenue, symbol: str = "ALFA", session: str = "ACME-1") -> None:
    """Give ACME a status, which is not copied, two fills, a cancel reject and a mass cancel report."""
    acme, _ = await until_open(venue.order_entry_port, session, 1, "98=0|108=30|141=Y|554=demo|")
    name = time.time_ns()
    await acme.send(acme.frame("H", f"11=UNKNOWN|55={symbol}|54=1|"))
    await acme.order(f"B{name}", f"buy 1 {symbol} 9.90")
    await acme.order(f"S{name}", f"sell 1 {symbol} 9.90")
    await acme.cancel(f"C{name}", "UNKNOWN", symbol=symbol)
    await acme.send(acme.frame("q", f"11=M{name}|530=7|60=20260105-12:00:00|"))
    await acme.until(f"|11=M{name}|")
    acme.close()


async def reset(venue: RunningVenue) -> None:
    await asyncio.to_thread(administer, venue, "session", "reset", "ACME-DC")


async def expect_healed(database: Database, fills: int) -> None:
    now = time.time_ns()
    await until(lambda: (read_source(database).current_at or 0) > now)
    assert [hole for hole in read_holes(database) if hole[1] is None] == []
    assert len(set(read_fill_ids(database))) == fills
    assert query(database, "SELECT raw FROM dropcopy_log WHERE unreadable IS NOT NULL OR msg_type IN ('3', 'j')") == []


def copy_database(source: Path, target: Path) -> None:
    with closing(sqlite3.connect(source)) as original, closing(sqlite3.connect(target)) as copy:
        original.backup(copy)


@pytest.mark.parametrize(
    ("version", "dialect"),
    [
        ("FIX.4.2", "strict"),
        pytest.param("FIX.5.0SP2", "strict", marks=pytest.mark.soak),
        pytest.param("FIX.4.4", "extended", marks=pytest.mark.soak),
    ],
)
async def test_recorder_heals_without_an_operator(
    scratch: Path, database: Database, version: str, dialect: str
) -> None:
    config = write_demo(scratch, ('comp_id = "ACME-DC"', f'comp_id = "ACME-DC"\ndialect = "{dialect}"'))
    with running_venue(scratch / "data", config) as venue:
        address = f"127.0.0.1:{venue.drop_copy_port}"
        await trade(venue)
        async with recording(database, address, "ordinal", fix_version=version) as task:
            await expect_healed(database, 2)
            assert read_holes(database) == []
            first_replay = query(database, "SELECT raw FROM dropcopy_log WHERE msg_type = 'AQ'")  # of earlier days
            await trade(venue, "GAMA")
            await expect_healed(database, 4)
            task.cancel()
        copy_database(database.file, scratch / "restored.db")
        await trade(venue)
        async with recording(database, address, "ordinal", fix_version=version, heartbeat_s=1):
            await expect_healed(database, 6)
            venue.kill("gateway-1")
            await trade(venue)
            await expect_healed(database, 8)
            await reset(venue)
            await trade(venue)
            await until(lambda: read_source(database).epoch == 2)
            await expect_healed(database, 10)
        assert ("session_reset", "proved_empty") in read_holes(database)
        assert query(database, "SELECT raw FROM dropcopy_log WHERE msg_type = 'AQ'") == first_replay
        if version == "FIX.4.2":  # only the session's first client is sent the beginning
            assert (
                sum(b" position 0 day none " in raw for (raw,) in query(database, "SELECT raw FROM dropcopy_log")) == 1
            )
        else:
            for name in ("restored.db", "fresh.db"):
                with closing(Database(f"sqlite:///{scratch / name}")) as other:
                    other.create(IDENTITY)
                    async with recording(other, address, "ordinal", fix_version=version):
                        await expect_healed(other, 10)


async def start_proxy(port: int, is_hidden: Callable[[str], bool]) -> asyncio.Server:
    """Forward FIX 4.4 connections. A Heartbeat replaces each hidden message, so that MsgSeqNums show no gap."""

    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(asyncio.IncompleteReadError, ConnectionError):
            while frame := await reader.readuntil(b"\x0110=") + await reader.readexactly(4):
                header = re.findall(r"\|(49=.*?\|52=[^|]+\|)", text(frame))[0]
                writer.write(framed(f"35=0|{header}") if is_hidden(text(frame)) else frame)

    async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        from_venue, to_venue = await asyncio.open_connection("127.0.0.1", port)
        await asyncio.gather(forward(reader, to_venue), forward(from_venue, writer))

    return await asyncio.start_server(connect, "127.0.0.1", 0)


async def test_lost_fill_is_told_apart_from_events_outside_the_scope(scratch: Path, database: Database) -> None:
    config = write_demo(
        scratch, ('comp_id = "ACME-DC"', 'comp_id = "ACME-DC"\nscope_sessions = ["ACME-1"]'), layout="single"
    )
    with running_venue(scratch / "data", config) as venue:
        proxy = await start_proxy(venue.drop_copy_port, re.compile(r"\|35=8\|.*\|150=F\|.*\|55=GAMA\|").search)
        async with proxy, recording(database, f"127.0.0.1:{proxy.sockets[0].getsockname()[1]}", "ordinal"):
            for session in ("ACME-1", "ACME-2", "ACME-1"):
                await trade(venue, session=session)
            await expect_healed(database, 4)
            assert read_holes(database) == []
            for session in ("ACME-2", "ACME-1"):
                await trade(venue, "GAMA", session)
            await expect_healed(database, 6)
    assert set(read_holes(database)) == {("totals_mismatch", "recovered")}


@pytest.mark.soak
async def test_wiped_venue_needs_an_operator(scratch: Path, database: Database) -> None:
    for is_wiped in (False, True):
        with running_venue(scratch / ("wiped" if is_wiped else "data"), write_demo(scratch, layout="single")) as venue:
            await trade(venue)
            now = time.time_ns()
            async with recording(database, f"127.0.0.1:{venue.drop_copy_port}", "ordinal"):
                await until(lambda now=now: (read_source(database).current_at or 0) > now)
            assert read_holes(database)[:1] == ([("unannounced_reset", None)] if is_wiped else [])
    [(detail,)] = query(database, "SELECT detail FROM holes WHERE kind = 'unrecoverable'")
    assert re.fullmatch(r"the venue lost its data \(sym-./ACME .*\) and will reuse ExecIDs; use a new database", detail)
