"""Part `ingestion`: a long resend through `ordinal dropcopy run`, on both databases.

The venue resends every fill after an outage. After a second outage, it repeats them all under new sequence numbers.
Each pass is timed from the ResendRequest until the trade consumer commits the last message. Commits are synced to disk.
BASELINE repeats the resend at another commit, in alternating rounds.

Throughout, the ingester's health is polled. It must be `failed` while a message is missing from the log or a fill from
the books, although every report has a recent OrigSendingTime, and live reports follow the resend.
"""

import json
import re
import socket
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import UTC, datetime, timedelta
from http import HTTPStatus
from itertools import count, product
from pathlib import Path
from statistics import median
from threading import Event

import psutil
from sqlalchemy import func, select

from bench.machine import ROOT
from bench.options import Options
from bench.venues import check_out, ordinal_command
from docs.generators.figures import Table
from gateway.fix.codec.fields import timestamp_text
from ordinal.dropcopy.consumers.loop import PAGE_ROWS
from ordinal.dropcopy.database.bulk import insert_rows
from ordinal.dropcopy.database.log import LogRow
from ordinal.dropcopy.database.schema import dropcopy_log, fill_journal, net_positions
from ordinal.dropcopy.database.store import Database
from tests.kit.load.fix_text import VENUE, frame, utc_timestamp
from tests.kit.postgres import PostgresServer
from tests.kit.running_venue import http

MESSAGES = 60_000
STALL_S = 60
"""The run fails after this long without progress."""
_STARTED = time.time_ns()
_RESET = datetime.now(UTC) + timedelta(hours=12)
_CONFIG = f"""
source = {{ connect = "unused:1", sender_comp_id = "{VENUE}", target_comp_id = "XCHG" }}
profile = {{ name = "shared-exec-ids", reset = {{ time = "{_RESET:%H:%M}", time_zone = "UTC" }} }}
booking.default_account = "HOUSE"
monitoring.http = "127.0.0.1:0"
"""
_POSITIONS = select(net_positions.c["account", "symbol", "quantity", "cost", "realized_pnl"])


def measure(options: Options, scratch: Path) -> list[Table]:
    """Return the medians by database. Raise RuntimeError if a fill is not booked exactly once, or health is wrong."""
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


def _encode_acknowledgement(seq_num: int) -> bytes:
    body = f"37=N{seq_num}|11=N{seq_num}|17=N{seq_num}|150=0|39=0|1=A0|55=S0|54=1|38=1|151=1|14=0|6=0|"
    return frame("8", "XCHG", seq_num, utc_timestamp(), body.replace("|", "\x01"))


class _ResendingVenue:
    """A venue that has sent all its fills during each outage."""

    def __init__(self, messages: int) -> None:
        self.messages = messages
        self._next_seq_num = 1

    def log_on(self, peer: socket.socket) -> int:
        """Answer the Logon, and await the ResendRequest. Return the log position at which the resend will end."""
        peer.settimeout(STALL_S)
        _receive_until(peer, b"\x0135=A\x01")
        seq_num = self._next_seq_num + self.messages
        peer.sendall(frame("A", "XCHG", seq_num, utc_timestamp(), "98=0\x01108=10\x01"))
        _receive_until(peer, b"\x0135=2\x01")
        return seq_num  # each message is one row of the log, and so is the Logon

    def send_reports(self, peer: socket.socket, stop: Event) -> None:
        """Resend the fills, and then acknowledge a new order each second until `stop` is set."""
        first = self._next_seq_num
        for start in range(0, self.messages, PAGE_ROWS):
            if stop.is_set():
                return
            now, numbers = utc_timestamp(), range(start, min(self.messages, start + PAGE_ROWS))
            peer.sendall(b"".join(_encode_fill(number, first + number, now) for number in numbers))
        self._next_seq_num += self.messages + 1
        while not stop.wait(1):
            peer.sendall(_encode_acknowledgement(self._next_seq_num))
            self._next_seq_num += 1


def _measure_resend(file: Path, messages: int, url: str, tree: Path) -> dict[str, float]:
    """Read only columns that the baseline's tables have too."""
    seconds, positions = [], []
    with socket.create_server(("127.0.0.1", 0)) as listener, closing(Database(url)) as database:
        listener.settimeout(STALL_S)
        command = [*ordinal_command(tree), "dropcopy", "run", file, "--db", url]
        command += ["--connect", f"127.0.0.1:{listener.getsockname()[1]}"]
        log = file.with_suffix(".log")
        with log.open("w") as stream, subprocess.Popen(command, stderr=stream) as process:
            try:
                venue = _ResendingVenue(messages)
                for _ in range(2):
                    with listener.accept()[0] as peer:
                        http_port = int(re.findall(r"serving http://127.0.0.1:(\d+)", log.read_text())[0])
                        seconds.append(_time_resend(venue, peer, http_port))
                    with database.read() as connection:
                        positions.append(sorted(connection.execute(_POSITIONS)))
                peak_kib = int(re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{process.pid}/status").read_text())[0])
                cpu = psutil.Process(process.pid).cpu_times()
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
        "Recorded and booked, messages/s": messages / seconds[0],
        "Recognized as duplicates, messages/s": messages / seconds[1],
        "CPU time of the ingester for both passes, s": cpu.user + cpu.system,
        "Peak memory, MiB": peak_kib / 1024,
    }


def _time_resend(venue: _ResendingVenue, peer: socket.socket, http_port: int) -> float:
    """Return the seconds until the resend is booked. Return only when the ingester is ready again."""
    end = venue.log_on(peer)
    began, stop = time.monotonic(), Event()
    with ThreadPoolExecutor(1) as thread:
        sending = thread.submit(venue.send_reports, peer, stop)
        try:
            booked_at = _watch_health(http_port, end, fills_end=venue.messages + 1)
        finally:
            stop.set()
        sending.result()
    peer.shutdown(socket.SHUT_WR)  # closing at once could discard the last report
    while peer.recv(4096):
        pass
    return booked_at - began


def _watch_health(http_port: int, end: int, fills_end: int) -> float:
    """Return when the trade consumer reached log position `end`. The books have every fill from `fills_end` on."""
    watermark, progressed_at = 0, time.monotonic()
    while True:
        status, body = http(http_port, "/health/ready")
        health = json.loads(body)
        reached = min((min(end, consumer["watermark"]) for consumer in health["consumers"]), default=0)
        if reached > watermark:
            watermark, progressed_at = reached, time.monotonic()
        if status == HTTPStatus.OK:
            if health["last_position"] < end or watermark < fills_end:
                raise RuntimeError(f"the ingester is ready before the end of the resend, at position {end}: {body}")
            if watermark == end:
                return progressed_at
        if time.monotonic() - progressed_at > STALL_S:
            raise RuntimeError(f"the ingester is not ready, and has made no progress for {STALL_S} s: {body}")
        time.sleep(0.1)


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
