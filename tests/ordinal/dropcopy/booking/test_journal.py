"""The database work of booking does not grow with the journal."""

import pytest

from ordinal.dropcopy.booking.queries import describe_pending_amendment, read_fills, read_order_mismatches
from ordinal.dropcopy.consumers.trades import TradeConsumer
from ordinal.dropcopy.database.log import LogRow
from tests.ordinal.dropcopy.booking.books import Books, bust, correct, fill
from tests.ordinal.dropcopy.rig import NOW

ROWS_READ = """
    SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class WHERE relnamespace = current_schema()::regnamespace
"""


@pytest.mark.long
def test_work_is_independent_of_history(database):
    consumer = TradeConsumer(Books(database, "shared-exec-ids", pairing="trade_id").config)

    def process(connection, *frames):
        consumer.process(
            connection,
            [LogRow(position=1, epoch=1, msg_seq_num=1, msg_type="8", received_at=NOW, raw=frame) for frame in frames],
            NOW,
        )

    def measure(connection, numbers):
        """Return SQLite's instructions or PostgreSQL's rows read for one of each operation, after more history."""
        for start in numbers[:: len(numbers) // 10]:  # enough pages for PostgreSQL to cache its plans
            page = range(start, start + len(numbers) // 10)
            process(
                connection,
                *(fill(str(n), side, extra=f"527={n}|14=1") for n in page for side in (1, -1)),
            )
        steps, last = [], str(numbers[-5])
        if database.file:
            connection.connection.set_progress_handler(lambda: steps.append(1), 1)
        count = steps.__len__ if database.file else lambda: connection.exec_driver_sql(ROWS_READ).scalar()
        before = count()
        process(
            connection,
            fill(f"{last}x", extra=f"527={last}x|14=1"),
            correct(f"C{last}", last, 2, 2),
            bust("Y", "Z"),
        )
        process(connection, bust(f"B{last}", f"C{last}"), fill(last, 1))
        consumer.sweep(connection, NOW + 10**12)
        read_fills(connection, limit=10)
        describe_pending_amendment(connection)
        read_order_mismatches(connection)
        return count() - before

    with database.write() as connection:
        small = measure(connection, range(100))
        assert 0 < measure(connection, range(100, 1600)) < small * 3 // 2
