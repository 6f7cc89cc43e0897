"""A consumer processes each row once, and passes a stop only after a repair or a resolution."""

import pytest
from sqlalchemy import select, text, update

from ordinal.dropcopy.consumers.accept_loss import accept_hole, accept_stop
from ordinal.dropcopy.consumers.loop import ConsumerLoop, ConsumerStopError
from ordinal.dropcopy.database.bulk import insert_rows
from ordinal.dropcopy.database.log import LogRow
from ordinal.dropcopy.database.schema import consumer_watermarks, dropcopy_log, source
from ordinal.dropcopy.errors import IngestionError
from tests.ordinal.dropcopy.rig import NOW, add_hole, append, drain


def sql(database, statement):
    with database.write() as connection:
        result = connection.execute(text(statement) if isinstance(statement, str) else statement)
        return result.scalars().all() if result.returns_rows else None


class Copier:
    """Copies positions into a table, and stops at `poison`."""

    def __init__(self, database, poison=b"bad"):
        self.database, self.poison, self.sweeps = database, poison, 0
        sql(database, "CREATE TABLE IF NOT EXISTS copied (n INTEGER)")

    def process(self, connection, rows, now):
        for row in rows:
            connection.execute(text(f"INSERT INTO copied VALUES ({row.position})"))
            if row.raw == self.poison:
                raise ConsumerStopError(row.position, "CONFLICT", "differs \0")
            if row.raw == b"crash":
                raise RuntimeError

    def find_conflict(self, connection):
        return None

    def apply_config(self, connection):
        pass

    def sweep(self, connection, now):
        self.sweeps += 1

    @property
    def copied(self):
        return sql(self.database, "SELECT n FROM copied ORDER BY n")


def test_work_and_watermark_roll_back_together(database):
    copier = Copier(database)
    append(database, b"a", b"crash")
    with pytest.raises(RuntimeError):
        drain(database, copier)
    assert (copier.copied, sql(database, select(consumer_watermarks.c.watermark))) == ([], [0])


def test_missing_rows_stop_the_consumer_until_restored_or_accepted(database):
    copier = Copier(database)
    append(database, *[b"a"] * 6)
    sql(database, "DELETE FROM dropcopy_log WHERE position IN (2, 3, 4, 6)")
    assert drain(database, copier) == drain(database, copier) == (1, "MISSING_LOG_ROW")
    with database.write() as connection:
        insert_rows(
            connection,
            dropcopy_log,
            [LogRow(position=2, epoch=1, msg_seq_num=2, msg_type="8", received_at=NOW, raw=b"a")],
        )
    with pytest.raises(IngestionError, match="have been restored"):
        accept_stop(database, 2, "ann", "lost", NOW)
    assert drain(database, copier) == (2, "MISSING_LOG_ROW")
    accept_stop(database, 3, "ann", "lost", NOW)
    assert drain(database, copier) == (5, "MISSING_LOG_ROW")
    assert copier.copied == [1, 2, 5]


def test_each_hole_needs_its_own_resolution(database):
    copier = Copier(database)
    append(database, b"a", b"b")
    for hole, watermark in [(add_hole(database, position), position - 1) for position in (2, 2, 3)]:
        assert drain(database, copier) == drain(database, copier) == (watermark, "HOLE")
        with pytest.raises(IngestionError, match="no consumer has stopped at a message"):
            accept_stop(database, watermark + 1, "ann", "lost", NOW)
        accept_hole(database, hole, "ann", "lost", NOW)
    assert copier.sweeps == 0
    assert drain(database, copier) == (2, None)
    assert (copier.copied, copier.sweeps) == ([1, 2], 1)
    with pytest.raises(IngestionError, match="1 is not an open hole"):
        accept_hole(database, 1, "ann", "again", NOW)


def test_only_an_unreadable_row_is_skipped_by_every_consumer(database):
    copier = Copier(database)
    append(database, b"a", b"bad", b"c")
    append(database, b"?", unreadable="no MsgType")
    for position, code in (2, "CONFLICT"), (4, "UNREADABLE_MESSAGE"):
        with pytest.raises(IngestionError):
            accept_stop(database, position, "ann", "too early", NOW)
        assert drain(database, copier) == drain(database, copier) == (position - 1, code)
        accept_stop(database, position, "ann", "checked", NOW)
    assert (drain(database, copier), copier.copied) == ((4, None), [1, 3])
    assert drain(database, Copier(database, poison=None), "reporting") == (4, None)
    assert copier.copied == [1, 1, 2, 3, 3]


def test_a_watermark_beyond_the_log_stays_stopped_when_the_log_grows(database):
    copier = Copier(database)
    drain(database, copier)
    sql(database, update(consumer_watermarks).values(watermark=1))
    assert drain(database, copier) == (1, "WATERMARK_AHEAD")
    append(database, b"a", b"b")
    assert drain(database, copier) == (1, "WATERMARK_AHEAD")


def test_a_consumer_is_only_as_current_as_the_rows_it_has_processed(database, monkeypatch):
    monkeypatch.setattr("ordinal.dropcopy.consumers.loop.PAGE_ROWS", 1)
    times = []
    append(database, b"backlog")
    with database.lock("trades") as lock:
        loop = ConsumerLoop(lock, Copier(database))
        for time in 1, 2, 3, 4:
            append(database, b"a")
            sql(database, update(source).values(current_at=time))
            loop.step(NOW)
            times += sql(database, select(consumer_watermarks.c.current_at))
    assert times == [None, 1, 1, 3]
