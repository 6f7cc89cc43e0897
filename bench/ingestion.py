"""Part `ingestion`: a long resend through `ordinal dropcopy run`, on both databases.

The venue resends every fill after an outage. After a second outage, it repeats them all under new sequence numbers.
Each pass is timed from the ResendRequest until the trade consumer commits the last message. Commits are synced to disk.
BASELINE repeats the resend at another commit, in alternating rounds.
"""

import re
import socket
import subprocess
import time
from contextlib import closing
from datetime import UTC, datetime, timedelta
from itertools import count, product
from pathlib import Path
from statistics import median

from sqlalchemy import func, select

from bench.machine import ROOT
from bench.options import Options
from bench.venues import check_out, ordinal_command
from docs.generators.figures import Table
from ordinal.dropcopy.consumers.loop import PAGE_ROWS
from ordinal.dropcopy.database.bulk import insert_rows
from ordinal.dropcopy.database.log import LogRow
from ordinal.dropcopy.database.schema import consumer_watermarks, dropcopy_log, fill_journal, net_positions
from ordinal.dropcopy.database.store import Database
from ordinal.gateway.fix.codec.fields import timestamp_text
from tests.kit.load.fix_text import VENUE, frame, utc_timestamp
from tests.kit.postgres import PostgresServer

MESSAGES = 60_000
DEADLINE_S = 600
_STARTED = time.time_ns()
_RESET = datetime.now(UTC) + timedelta(hours=12)
_CONFIG = f"""
source = {{ connect = "unused:1", sender_comp_id = "{VENUE}", target_comp_id = "XCHG", heartbeat_s = 300 }}
profile = {{ name = "shared-exec-ids", reset = {{ time = "{_RESET:%H:%M}", time_zone = "UTC" }} }}
booking.default_account = "HOUSE"
monitoring.http = "127.0.0.1:0"
"""
_POSITIONS = select(net_positions.c["account", "symbol", "quantity", "cost", "realized_pnl"])


def measure(options: Options, scratch: Path) -> list[Table]:
    """Return the medians by database. Raise RuntimeError unless each fill is booked exactly once."""
    file, messages = scratch / "dropcopy.toml", options.resize(MESSAGES)
    file.write_text(_CONFIG)
    trees = {"": ROOT}
    if options.baseline:
        trees[f" at {options.baseline}"] = check_out(options.baseline, scratch / "baseline")
    columns: dict[str, list[dict[str, float]]] = {}
    with PostgresServer(fsync=True) as server:
        numbers = count()
        databases = {"SQLite": lambda: f"sqlite:///{scratch}/{next(numbers)}.db", "PostgreSQL": server.create_schema}
        for _, (name, create_url), (suffix, tree) in product(range(options.rounds), databases.items(), trees.items()):
            figures = _measure_resend(file, messages, create_url(), tree)
            figures["For comparison: bulk inserts without booking, rows/s"] = _measure_inserts(create_url(), messages)
            columns.setdefault(name + suffix, []).append(figures)
    rows = [[key, *(median(it[key] for it in rounds) for rounds in columns.values())] for key in columns["SQLite"][0]]
    return [Table(f"A resend of {messages:,} fills, {options.rounds} rounds", ["Measure", *columns], rows)]


def _encode_fill(number: int, seq_num: int, now: str) -> bytes:
    """Encode one half of a trade. Seven accounts buy and sell ten symbols."""
    trade, half = divmod(number, 2)
    quantity, price = 1 + trade % 23, f"100.{trade % 97:02}"
    body = (
        f"43=Y|122={now}|37=O{number}|11=C{number}|17=E{trade}|150=F|39=2|1=A{number % 7}|55=S{trade % 10}|"
        f"54={1 + half}|851={1 + half}|38={quantity}|32={quantity}|31={price}|151=0|14={quantity}|6={price}|"
        f"60={timestamp_text(_STARTED + trade * 1000).decode()}|"
    )
    return frame("8", "XCHG", seq_num, now, body.replace("|", "\x01"))


def _measure_resend(file: Path, messages: int, url: str, tree: Path) -> dict[str, float]:
    """Read only columns that the baseline's tables have too."""
    rates, positions = [], []
    with socket.create_server(("127.0.0.1", 0)) as listener, closing(Database(url)) as database:
        listener.settimeout(60)
        command = [*ordinal_command(tree), "dropcopy", "run", file, "--db", url]
        command += ["--connect", f"127.0.0.1:{listener.getsockname()[1]}"]
        log = file.with_suffix(".log")
        with log.open("w") as stream, subprocess.Popen(command, stderr=stream) as process:
            try:
                for first in (1, messages + 2):
                    with listener.accept()[0] as peer:
                        rates.append(messages / _time_resend(peer, database, first, messages))
                    with database.read() as connection:
                        positions.append(sorted(connection.execute(_POSITIONS)))
                peak_kib = int(re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{process.pid}/status").read_text())[0])
            except Exception as error:
                error.add_note(log.read_text()[-2000:])
                raise
            finally:
                process.kill()
        with database.read() as connection:
            booked = connection.scalar(select(func.count()).select_from(fill_journal))
            halves = select(fill_journal.c.exec_id, fill_journal.c.side).distinct().subquery()
            distinct = connection.scalar(select(func.count()).select_from(halves))
    if not booked == distinct == messages or positions[0] != positions[1]:
        raise RuntimeError(f"{messages:,} fills gave {booked:,} bookings of {distinct:,}, or a position changed")
    return {
        "Recorded and booked, messages/s": rates[0],
        "Recognized as duplicates, messages/s": rates[1],
        "Peak memory, MiB": peak_kib / 1024,
    }


def _time_resend(peer: socket.socket, database: Database, first: int, messages: int) -> float:
    peer.settimeout(DEADLINE_S)
    _receive_until(peer, b"\x0135=A\x01")
    peer.sendall(frame("A", "XCHG", first + messages, utc_timestamp(), "98=0\x01108=300\x01"))
    _receive_until(peer, b"\x0135=2\x01")
    began = time.monotonic()
    for start in range(0, messages, PAGE_ROWS):
        now, numbers = utc_timestamp(), range(start, min(messages, start + PAGE_ROWS))
        peer.sendall(b"".join(_encode_fill(number, first + number, now) for number in numbers))
    while True:
        with database.read() as connection:
            consumers = connection.execute(select(consumer_watermarks.c["watermark", "stop_detail"])).all()
        if any(consumer.watermark >= first + messages for consumer in consumers):  # the Logon is a row too
            return time.monotonic() - began
        if time.monotonic() - began > DEADLINE_S or any(consumer.stop_detail for consumer in consumers):
            raise RuntimeError(f"the resend was not booked: {consumers}")
        time.sleep(0.05)


def _receive_until(peer: socket.socket, marker: bytes) -> None:
    received = b""
    while marker not in received:
        if not (data := peer.recv(4096)):
            raise ConnectionError(f"the recorder disconnected after sending {received!r}")
        received += data


def _measure_inserts(url: str, messages: int) -> float:
    """Return the rows per second of bulk inserts into the log, with one commit per page and no FIX or booking."""
    raw, seconds = _encode_fill(messages, messages, utc_timestamp()), 0.0
    with closing(Database(url)) as database:
        database.create("bare")
        for start in range(0, messages, PAGE_ROWS):
            rows = [LogRow(n, 1, n, "8", _STARTED, raw) for n in range(start, min(messages, start + PAGE_ROWS))]
            began = time.monotonic()
            with database.write() as connection:
                insert_rows(connection, dropcopy_log, rows)
            seconds += time.monotonic() - began
    return messages / seconds
