"""The ledger's bookkeeping in SQLite and PostgreSQL.

A batch is one durable database transaction with five bulk statements: read the used references, read the balances,
insert the transactions, insert the entries, and update the balances. Funds are checked in Python, because each payment
can depend on the one before. Caches hold the whole database, checkpoints are rare, and there are no foreign keys.
"""

import json
import sqlite3
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

import psycopg

from bench.ledger.workload import ASSET, OPENING_CENTS, Payment

POSTGRES_SETTINGS = ("--shared_buffers=1GB", "--max_wal_size=8GB", "--random_page_cost=1.1", "--jit=off")
_SQLITE_SETTINGS = ("journal_mode=WAL", "synchronous=FULL", "cache_size=-1048576", "wal_autocheckpoint=50000")
_OK, _INSUFFICIENT_FUNDS = 0, 1
# The primary key of `entries` is the index for an account's history.
_SCHEMA = """
CREATE TABLE balances (id INTEGER PRIMARY KEY, account TEXT, asset TEXT, total BIGINT, UNIQUE (account, asset)) {};
CREATE TABLE transactions (
    id INTEGER PRIMARY KEY, time BIGINT, reference TEXT UNIQUE, source INTEGER, target INTEGER, amount BIGINT,
    status SMALLINT
);
CREATE TABLE entries (
    balance_id INTEGER, transaction_id INTEGER, amount BIGINT, total BIGINT, PRIMARY KEY (balance_id, transaction_id)
) {};
"""


class _Changes(NamedTuple):
    transactions: list[tuple]
    entries: list[tuple]
    totals: dict[int, int]


def _book(batch: Sequence[Payment], last_id: int, used: Iterable[tuple], balances: Sequence[tuple]) -> _Changes:
    """Return the rows to write. `used` has rows of (reference,), and `balances` of (id, account, total)."""
    references = {reference for (reference,) in used}
    ids = {account: key for key, account, _ in balances}
    totals = {key: total for key, _, total in balances}
    now, transactions, entries = time.time_ns(), [], []
    for reference, source_name, target_name, cents in batch:
        if reference in references:
            continue
        references.add(reference)
        last_id += 1
        source, target = ids[source_name], ids[target_name]
        status = _OK if totals[source] >= cents else _INSUFFICIENT_FUNDS
        transactions.append((last_id, now, reference, source, target, cents, status))
        if status == _OK:
            totals[source] -= cents
            totals[target] += cents
            entries += (source, last_id, -cents, totals[source]), (target, last_id, cents, totals[target])
    return _Changes(transactions, sorted(entries), totals)


def _list_keys(batch: Sequence[Payment]) -> tuple[list[str], list[str]]:
    references, sources, targets, _ = zip(*batch, strict=True)
    return list(references), sorted({*sources, *targets})


def _opening_rows(accounts: Sequence[str]) -> list[tuple]:
    return [(key, account, ASSET, OPENING_CENTS) for key, account in enumerate(accounts)]


class SqliteLedger:
    """Runs in the benchmark's own process."""

    def __init__(self, path: Path, accounts: Sequence[str]) -> None:
        self.connection = sqlite3.connect(path)
        self._last_id = 0
        for setting in _SQLITE_SETTINGS:
            self.connection.execute(f"PRAGMA {setting}")
        self.connection.executescript(_SCHEMA.format("", "WITHOUT ROWID"))
        with self.connection as database:
            database.executemany("INSERT INTO balances VALUES (?, ?, ?, ?)", _opening_rows(accounts))

    def commit(self, batch: Sequence[Payment]) -> int:
        """Book a batch durably, and return the number of successful transfers."""
        references, accounts = map(json.dumps, _list_keys(batch))
        with self.connection as database:
            database.execute("BEGIN IMMEDIATE")
            used = database.execute(
                "SELECT reference FROM json_each(?) CROSS JOIN transactions ON reference = value", (references,)
            ).fetchall()
            balances = database.execute(
                "SELECT b.id, account, total FROM json_each(?) CROSS JOIN balances b ON account = value AND asset = ?",
                (accounts, ASSET),
            ).fetchall()
            changes = _book(batch, self._last_id, used, balances)
            database.executemany("INSERT INTO transactions VALUES (?, ?, ?, ?, ?, ?, ?)", changes.transactions)
            database.executemany("INSERT INTO entries VALUES (?, ?, ?, ?)", changes.entries)
            database.executemany("UPDATE balances SET total = ?2 WHERE id = ?1", changes.totals.items())
        self._last_id += len(changes.transactions)
        return len(changes.entries) // 2


class PostgresLedger:
    """Uses one connection and takes no row locks. Concurrent batches would nearly always wait for a shared account."""

    def __init__(self, url: str, accounts: Sequence[str]) -> None:
        # A prepared statement would keep the plan that suited the empty tables.
        self.connection = psycopg.connect(url, autocommit=True, prepare_threshold=None)
        self._last_id = 0
        self.connection.execute(_SCHEMA.format("WITH (fillfactor = 70)", ""))
        self._copy("balances", "int4 text text int8", _opening_rows(accounts))
        self.connection.execute("VACUUM ANALYZE balances")

    def commit(self, batch: Sequence[Payment]) -> int:
        """Book a batch durably, and return the number of successful transfers."""
        references, accounts = map(_format_array, _list_keys(batch))
        database = self.connection
        with database.transaction():
            used = database.execute(
                "SELECT reference FROM transactions WHERE reference = ANY(%s)", (references,)
            ).fetchall()
            balances = database.execute(
                "SELECT id, account, total FROM balances WHERE account = ANY(%s) AND asset = %s", (accounts, ASSET)
            ).fetchall()
            changes = _book(batch, self._last_id, used, balances)
            self._copy("transactions", "int4 int8 text int4 int4 int8 int2", changes.transactions)
            self._copy("entries", "int4 int4 int8 int8", changes.entries)
            database.execute(
                "UPDATE balances b SET total = n.total FROM unnest(%s::int4[], %s::int8[]) n (id, total)"
                " WHERE b.id = n.id",
                (_format_array(changes.totals), _format_array(changes.totals.values())),
            )
        self._last_id += len(changes.transactions)
        return len(changes.entries) // 2

    def _copy(self, table: str, types: str, rows: Iterable[tuple]) -> None:
        with self.connection.cursor().copy(f"COPY {table} FROM STDIN (FORMAT BINARY)") as copy:
            copy.set_types(types.split())
            for row in rows:
                copy.write_row(row)


def _format_array(values: Iterable[object]) -> str:
    """Return an array literal of values that need no quoting. This is faster than psycopg's list adapter."""
    return "{" + ",".join(map(str, values)) + "}"
