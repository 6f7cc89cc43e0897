"""Follow the change feed of a drop-copy database, as docs/drop-copy/consumers.md describes. Kill it at any time.

It keeps the standing fills and net positions in a SQLite file of its own, and adds one notice for each change:

    python follow_books.py postgresql://USER@HOST/NAME back-office.db
"""

import sqlite3
import sys
import time
from datetime import datetime

from sqlalchemy import create_engine, text

NAME = "back-office"
READ = text("SELECT * FROM dropcopy_changes WHERE position >= :watermark ORDER BY position LIMIT 500")
REPORT = text(
    "INSERT INTO dropcopy_consumers (name, watermark) VALUES (:name, :watermark)"
    " ON CONFLICT (name) DO UPDATE SET watermark = :watermark"
)
TABLES = """
    CREATE TABLE IF NOT EXISTS fills (fill_id INTEGER PRIMARY KEY, exec_id, account, symbol, quantity, price);
    CREATE TABLE IF NOT EXISTS notices (position INTEGER, booked_at, change, exec_id);
    CREATE TABLE IF NOT EXISTS settlements (symbol PRIMARY KEY, time, price);
    -- A settlement covers all fills of its symbol, also those that are booked or amended after it.
    CREATE VIEW IF NOT EXISTS positions AS
        SELECT account, symbol, iif(s.price IS NULL, sum(quantity), 0) AS quantity, s.price AS settlement_price
        FROM fills LEFT JOIN settlements s USING (symbol) GROUP BY account, symbol;
"""
SETTLE = """
    INSERT INTO settlements VALUES (?, julianday(?), ?)
    ON CONFLICT (symbol) DO UPDATE SET time = excluded.time, price = excluded.price WHERE excluded.time >= time
"""


def apply(own, row):
    """Do the work for one change. The latest notice is also the watermark."""
    if row.change == "rebuild":
        own.execute("DELETE FROM fills")
        own.execute("DELETE FROM settlements")
    elif row.change == "settlement":
        own.execute(SETTLE, (row.symbol, str(row.transact_time), str(row.price)))
    elif row.change == "bust":
        own.execute("DELETE FROM fills WHERE fill_id = ?", [row.fill_id])
    elif row.change in ("fill", "correction", "update"):
        fill = row.fill_id, row.exec_id, row.account, row.symbol, str(row.signed_quantity), str(row.price)
        own.execute("REPLACE INTO fills VALUES (?, ?, ?, ?, ?, ?)", fill)
    own.execute("INSERT INTO notices VALUES (?, ?, ?, ?)", (row.position, str(row.booked_at), row.change, row.exec_id))


def read_changes(books, watermark, booked_at):
    """Return the next changes. Read the last processed one again, because a restore reassigns positions."""
    rows = books.execute(READ, {"watermark": watermark}).all()
    if not watermark or (rows and rows[0].position > watermark):  # then the first row is a rebuild
        return rows
    if not rows or datetime.fromisoformat(str(rows[0].booked_at)) != datetime.fromisoformat(booked_at):
        sys.exit(f"the books no longer have change {watermark}, so they were restored; start again with a new file")
    return rows[1:]


def main(url, file):
    # With autocommit, this program holds no lock in the books while it works.
    books = create_engine(url.replace("postgresql:", "postgresql+psycopg:"), isolation_level="AUTOCOMMIT").connect()
    own = sqlite3.connect(file)
    own.executescript(TABLES)
    reported = None
    while True:
        latest = own.execute("SELECT position, booked_at FROM notices ORDER BY rowid DESC LIMIT 1").fetchone()
        watermark, booked_at = latest or (0, None)
        rows = read_changes(books, watermark, booked_at)
        if watermark != reported:
            books.execute(REPORT, {"name": NAME, "watermark": watermark})
            reported = watermark
        with own:  # one transaction for the work and the watermark
            for row in rows:
                apply(own, row)
        if not rows:
            time.sleep(0.2)


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit("usage: python follow_books.py DATABASE_URL FILE")
    main(*sys.argv[1:])
