"""Connection settings for SQLite and PostgreSQL."""

import sqlite3
from pathlib import Path

from sqlalchemy import URL, Engine, create_engine, event, make_url
from sqlalchemy.exc import ArgumentError

from ordinal.dropcopy.errors import InvalidInputError

LOCK_TIMEOUT_S = 30
_ALLOWED = "allowed: sqlite:///PATH or postgresql://USER@HOST/NAME"
# Both ends detect a vanished peer within about 20 seconds. The server then releases that peer's role locks.
_CLIENT_DEFAULTS = {
    "connect_timeout": "5",
    "keepalives_idle": "5",
    "keepalives_interval": "5",
    "tcp_user_timeout": "20000",
}
_SERVER_OPTIONS = (
    "-c tcp_keepalives_idle=5 -c tcp_keepalives_interval=5 -c tcp_user_timeout=20000"
    f" -c synchronous_commit=on -c lock_timeout={LOCK_TIMEOUT_S}s"
    # Statistics and cached plans lag behind a fast-growing table, so the planner would scan or sort it for each page.
    " -c enable_seqscan=off -c enable_bitmapscan=off -c enable_sort=off -c jit=off -c max_parallel_workers_per_gather=0"
)


def build_engine(text: str) -> Engine:
    """Return an engine for a URL, without connecting. Raise InvalidInputError if the URL is not supported."""
    try:
        url = make_url(text)
    except (ArgumentError, ValueError):
        raise InvalidInputError(f"database: not a URL; {_ALLOWED}") from None
    if url.drivername == "sqlite" and url.database and url.database != ":memory:" and not url.host:
        # Lock files are named after the real path, so that a symbolic link cannot bypass them.
        url = url.set(database=str(Path(url.database).resolve()))
        engine = create_engine(url, connect_args={"timeout": LOCK_TIMEOUT_S, "isolation_level": None})
        event.listen(engine, "connect", _configure_sqlite)
        return engine
    if url.drivername in ("postgres", "postgresql", "postgresql+psycopg"):
        return _build_postgresql_engine(url)
    raise InvalidInputError(f"database: {url.set(query={})} is not allowed; {_ALLOWED}")


def _configure_sqlite(connection: sqlite3.Connection, _: object) -> None:
    connection.execute("PRAGMA synchronous = FULL")


def _build_postgresql_engine(url: URL) -> Engine:
    query = {**_CLIENT_DEFAULTS, **url.query, "options": f"{_SERVER_OPTIONS} {url.query.get('options', '')}"}
    try:
        return create_engine(
            url.set(drivername="postgresql+psycopg", query=query), pool_pre_ping=True, isolation_level="READ COMMITTED"
        )
    except ImportError:
        raise InvalidInputError("database: PostgreSQL needs psycopg; run: pip install 'psycopg[binary]'") from None
