"""Drop-copy ingestion on both databases: a long resend through `ordinal dropcopy run`, and query cost by history.

The venue resends every fill after an outage. After a second outage, it repeats them all under new sequence numbers.
Each pass is timed from the ResendRequest until the trade consumer commits the last message. Commits are synced to disk.
BASELINE repeats the resend at another commit, in alternating rounds.
"""

import re
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

from rich.table import Table
from sqlalchemy import func, select

from bench.ingestion_queries import measure_queries
from bench.latency.options import Options
from bench.latency.targets import check_out
from bench.tables import table
from bench.venues import ordinal_command
from ordinal.dropcopy.config import load_config
from ordinal.dropcopy.consumers.loop import PAGE_ROWS
from ordinal.dropcopy.database.bulk import insert_rows
from ordinal.dropcopy.database.log import LogRow
from ordinal.dropcopy.database.schema import consumer_watermarks, dropcopy_log, fill_journal, net_positions
from ordinal.dropcopy.database.store import Database
from ordinal.gateway.fix.codec.fields import timestamp_text
from tests.kit.load.fix_text import VENUE, frame, utc_timestamp
from tests.kit.postgres import PostgresServer

MESSAGES = 570_000
HISTORY_ROWS = (10_000, 5_000_000)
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
_RATES = ("new messages/s", "duplicate messages/s")


class _Run(NamedTuple):
    file: Path
    messages: int
    history_rows: tuple[int, ...]
    baseline: Path | None
    rounds: int


def measure(
    options: Options, scratch: Path, messages: int = MESSAGES, history_rows: tuple[int, ...] = HISTORY_ROWS
) -> dict[str, Any]:
    """Return the results by database. A full run needs about 6 GB of disk space."""
    scratch.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=scratch) as directory, tempfile.TemporaryDirectory(dir=scratch) as checkout:
        file = Path(directory) / "dropcopy.toml"
        file.write_text(_CONFIG)
        baseline = check_out(options.baseline, Path(checkout)) if options.baseline else None
        run = _Run(file, messages, history_rows, baseline, options.rounds if baseline else 1)
        with tempfile.TemporaryDirectory(dir=scratch) as data:
            sqlite = _measure_database(run, lambda name: f"sqlite:///{data}/{name}.db")
        with PostgresServer(fsync=True) as server:
            postgresql = _measure_database(run, lambda name: server.create_schema())
    return {"SQLite": sqlite, "PostgreSQL": postgresql}


def _measure_database(run: _Run, create_url: Callable[[str], str]) -> dict[str, Any]:
    """Measure the median rates, and the worst of each other figure."""
    current, earlier = [], []
    for number in range(run.rounds):
        current.append(_measure_resend(run, create_url(f"resend-{number}"), None))
        if run.baseline:
            earlier.append(_measure_resend(run, create_url(f"baseline-{number}"), run.baseline))
    resend: dict[str, float] = {name: max(each[name] for each in current) for name in current[0]}
    for name in _RATES:
        resend[name] = round(median(each[name] for each in current))
        if earlier:
            ratios = [new[name] / old[name] for new, old in zip(current, earlier, strict=True)]
            resend[f"{name}, current / baseline"] = round(median(ratios), 2)
    resend["bare log inserts/s"] = _measure_inserts(create_url("inserts"), run.messages)
    config = load_config(run.file, {"database": create_url("queries")})
    return {"resend": resend, "queries": measure_queries(config, _encode_fill(0, 1, utc_timestamp()), run.history_rows)}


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


def _measure_resend(run: _Run, url: str, tree: Path | None) -> dict[str, int]:
    """Read only columns that the baseline's tables have too."""
    file, messages, rates, positions = run.file, run.messages, [], []
    with socket.create_server(("127.0.0.1", 0)) as listener, closing(Database(url)) as database:
        listener.settimeout(60)
        command = [*ordinal_command(tree), "dropcopy", "run", file, "--db", url]
        command += ["--connect", f"127.0.0.1:{listener.getsockname()[1]}"]
        log = file.with_suffix(".log")
        with log.open("w") as stream, subprocess.Popen(command, stderr=stream) as process:
            try:
                for first in (1, messages + 2):
                    with listener.accept()[0] as peer:
                        rates.append(round(messages / _time_resend(peer, database, first, messages)))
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
    return {
        "messages per pass": messages,
        "fills missing": messages - distinct,
        "fills booked twice": booked - distinct,
        "net positions changed by duplicates": sum(one != other for one, other in zip(*positions, strict=True)),
        "peak RSS, MB": round(peak_kib * 1024 / 1e6),
        "new messages/s": rates[0],
        "duplicate messages/s": rates[1],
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


def _measure_inserts(url: str, messages: int) -> int:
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
    return round(messages / seconds)


def tables(results: dict[str, Any]) -> list[Table]:
    """Tabulate the results of `measure`."""
    titles = {"resend": "Drop-copy resend, recorded and booked", "queries": "Drop-copy queries, median ms"}
    return [
        table(
            title,
            ["", *results],
            [[name, *(each[part][name] for each in results.values())] for name in results["SQLite"][part]],
        )
        for part, title in titles.items()
    ]
