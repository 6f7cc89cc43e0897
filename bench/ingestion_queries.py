"""The cost of drop-copy ingestion's recurring queries, as SQL statements lengthen the log and the fill journal."""

import timeit
from collections.abc import Callable
from contextlib import closing
from statistics import median

from sqlalchemy import Connection, insert, text, update

from backoffice.booking.journal import Journal
from backoffice.booking.rules import BookingRules
from backoffice.config.model import DropCopyConfig
from backoffice.consumers.loop import PAGE_ROWS
from backoffice.database.log import read_log
from backoffice.database.schema import consumer_watermarks, source
from backoffice.database.store import Database
from backoffice.monitoring.facts import read_facts

LONE_HALVES = 10
_BATCH_ROWS = 250_000
_NUMBERS = "WITH RECURSIVE s(n) AS (SELECT CAST(:first AS BIGINT) UNION ALL SELECT n + 1 FROM s WHERE n < :last)"
_GROW_LOG = text(
    f"{_NUMBERS} INSERT INTO dropcopy_log (position, epoch, msg_seq_num, msg_type, received_at, raw)"
    " SELECT n, 1, n, '8', n, :raw FROM s"
)
_GROW_JOURNAL = text(
    f"{_NUMBERS} INSERT INTO fill_journal (id, action, exec_id, side, liquidity, account, symbol, quantity, price,"
    " transact_time, generation, status, sort_key, multiplier, fee, waiting_since)"
    " SELECT n, 'fill', 'E' || (100000000 + n), 'buy', 'add', 'A', 'S', '1', '100', n, 0, 'booked', :key, '1', '0',"
    f" CASE WHEN n <= {LONE_HALVES} THEN n END FROM s"
)


def measure_queries(config: DropCopyConfig, raw: bytes, sizes: tuple[int, ...]) -> dict[str, float]:
    """Return median milliseconds by query and size, on an empty database. `sizes` must increase."""
    rules, rows, results = BookingRules(config), 0, []
    queries = {
        "lone halves": (lambda connection: Journal(connection, rules).load_lone_halves(2**62, PAGE_ROWS), LONE_HALVES),
        "page": (lambda connection: read_log(connection, rows - PAGE_ROWS + 1, rows), PAGE_ROWS),
        "status": (lambda connection: read_facts(connection).consumers, 1),
    }
    with closing(Database(config.database)) as database:
        database.create(config.source.identity)
        with database.write() as connection:
            connection.execute(insert(consumer_watermarks).values(name="trades", watermark=0, updated_at=0))
        for size in sizes:
            while rows < size:
                first, rows = rows + 1, min(size, rows + _BATCH_ROWS)
                with database.write() as connection:
                    connection.execute(_GROW_LOG, {"first": first, "last": rows, "raw": raw})
                    connection.execute(_GROW_JOURNAL, {"first": first, "last": rows, "key": b"%012d" % rows})
                    connection.execute(update(source).values(last_position=rows))
                    connection.execute(update(consumer_watermarks).values(watermark=rows - PAGE_ROWS))
            results += [(name, size, _time_query(database, *query)) for name, query in queries.items()]
    return {f"{name}, {size:,} rows": milliseconds for name, size, milliseconds in sorted(results)}


def _time_query(database: Database, query: Callable[[Connection], list], expected_rows: int) -> float:
    def run() -> None:
        with database.read() as connection:
            assert len(query(connection)) == expected_rows

    return round(median(timeit.repeat(run, number=1, repeat=201)) * 1000, 2)
