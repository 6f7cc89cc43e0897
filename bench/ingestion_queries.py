"""The cost of drop-copy ingestion's recurring queries, as SQL statements lengthen its tables."""

import timeit
from collections.abc import Callable
from contextlib import closing
from decimal import Decimal
from statistics import median

import msgspec
from sqlalchemy import Connection, insert, text, update

from ordinal.dropcopy.booking.entry import JournalEntry
from ordinal.dropcopy.booking.journal import Journal
from ordinal.dropcopy.booking.orders import Orders, OrderTotals
from ordinal.dropcopy.booking.rules import BookingRules
from ordinal.dropcopy.config import DropCopyConfig
from ordinal.dropcopy.consumers.loop import PAGE_ROWS
from ordinal.dropcopy.database.log import read_log
from ordinal.dropcopy.database.schema import consumer_watermarks, source
from ordinal.dropcopy.database.store import Database
from ordinal.dropcopy.health import read_facts

LONE_HALVES = 10
_TOTALS = msgspec.msgpack.encode(OrderTotals("O", "S", "buy", booked=Decimal(1)))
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
_GROW_ORDERS = text(
    f"{_NUMBERS} INSERT INTO orders (key, totals, is_accepted)"
    " SELECT 'O' || (100000000 + n) || ' 0 buy S', :totals, false FROM s"
)


def measure_queries(config: DropCopyConfig, raw: bytes, sizes: tuple[int, ...]) -> dict[str, float]:
    """Return median milliseconds by query and size, on an empty database. `sizes` must increase."""
    rules, rows, results = BookingRules(config), 0, []
    queries = {
        "lone halves": (lambda connection: Journal(connection, rules).load_lone_halves(2**62, PAGE_ROWS), LONE_HALVES),
        "page": (lambda connection: read_log(connection, rows - PAGE_ROWS + 1, rows), PAGE_ROWS),
        "CumQty of a page of orders": (lambda connection: _find_orders(connection, config, rows), PAGE_ROWS),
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
                    connection.execute(_GROW_ORDERS, {"first": first, "last": rows, "totals": _TOTALS})
                    connection.execute(update(source).values(last_position=rows))
                    connection.execute(update(consumer_watermarks).values(watermark=rows - PAGE_ROWS))
            results += [(name, size, _time_query(database, *query)) for name, query in queries.items()]
    return {f"{name}, {size:,} rows": milliseconds for name, size, milliseconds in sorted(results)}


def _find_orders(connection: Connection, config: DropCopyConfig, count: int) -> list[OrderTotals]:
    """Load orders that are spread evenly over the history, and return those that it has."""
    profile = config.profile.model_copy(update={"exec_ids": "unique"})
    orders = Orders(connection, BookingRules(config.model_copy(update={"profile": profile})))
    numbers = range(1, count + 1, count // PAGE_ROWS)
    reports = [JournalEntry("fill", "E", "buy", "", "A", "S", order_id=f"O{100_000_000 + n}") for n in numbers]
    orders.load(reports)
    return [order for report in reports if (order := orders.find(report, report.order_id)) and order.booked]


def _time_query(database: Database, query: Callable[[Connection], list], expected_rows: int) -> float:
    def run() -> None:
        with database.read() as connection:
            assert len(query(connection)) == expected_rows

    return round(median(timeit.repeat(run, number=1, repeat=201)) * 1000, 2)
