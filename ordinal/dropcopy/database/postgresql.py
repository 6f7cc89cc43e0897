"""Opens connections to PostgreSQL, directly or through a pooler, and refuses a set-up that would be unsafe.

Settings are applied by statements, and not sent as the start-up parameter `options`. PgBouncer rejects that parameter,
or is configured to drop it, and the tables would then be created in the wrong schema.
"""

import os
import re
import shlex
from collections.abc import Mapping
from contextlib import ExitStack, closing
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from sqlalchemy import URL, Connection, Dialect, Engine, create_engine, event

from exchange.runtime.remedies import format_install_remedy
from ordinal.dropcopy.errors import InvalidInputError, reason_of

if TYPE_CHECKING:
    import psycopg

_OLDEST_SERVER = 15
# TCP keepalives let the client and the server detect a dead peer within about 20 seconds. The server then releases a
# dead client's role locks.
_CLIENT_DEFAULTS = {
    "connect_timeout": "5",
    "keepalives_idle": "5",
    "keepalives_interval": "5",
    "tcp_user_timeout": "20000",
}
_SETTINGS = {
    "tcp_keepalives_idle": "5",
    "tcp_keepalives_interval": "5",
    "tcp_user_timeout": "20000",
    "synchronous_commit": "on",
    # Force the use of indexes. The planner's statistics lag behind a fast-growing table, so it would otherwise scan or
    # sort the table for each page.
    "enable_seqscan": "off",
    "enable_bitmapscan": "off",
    "enable_sort": "off",
    "jit": "off",
    "max_parallel_workers_per_gather": "0",
}
_SET_ALL = "SELECT set_config(name, value, false) FROM unnest(%s::text[], %s::text[]) AS settings (name, value)"
_SETTING = re.compile(r"(?:-c|--)([^=]+)=(.*)", re.DOTALL)
_VARIABLE, _URL = "PGOPTIONS", "the URL's options"
_ENCODINGS = ("UTF8", "SQL_ASCII", "LATIN1")
"""The database encodings that can hold any text of a FIX message, which is read as Latin-1."""


class _Setting(NamedTuple):
    origin: str
    value: str


def build_postgresql_engine(url: URL, lock_timeout_s: int) -> Engine:
    """Return an engine, without connecting. Its connections raise InvalidInputError if the set-up is unusable."""
    settings, arguments = _parse_options(url)
    # With SQL_ASCII as the client's encoding, the driver would return bytes in place of text.
    query = {**_CLIENT_DEFAULTS, **url.query, "client_encoding": "UTF8"}
    try:
        engine = create_engine(
            url.set(drivername="postgresql+psycopg", query=query),
            # Even if it is empty, this keeps libpq from sending PGOPTIONS.
            connect_args={"options": arguments} if settings or arguments else {},
            pool_pre_ping=True,
            isolation_level="READ COMMITTED",
        )
    except ImportError:
        remedy = format_install_remedy("psycopg[binary]")
        raise InvalidInputError(f"PostgreSQL needs psycopg; {remedy}", key="database") from None
    event.listen(engine, "do_connect", _Connector(_SETTINGS | {"lock_timeout": f"{lock_timeout_s}s"}, settings).connect)
    return engine


def _parse_options(url: URL) -> tuple[dict[str, _Setting], str]:
    """Return the settings of PGOPTIONS and of the URL, which takes precedence, and their other arguments.

    A hosted service may need such an argument to route the connection.
    """
    settings, arguments = {}, []
    in_url = " ".join(url.normalized_query.get("options", ()))
    for origin, options in (_VARIABLE, os.environ.get(_VARIABLE, "")), (_URL, in_url):
        words = shlex.shlex(f"{options}  ", posix=True)  # as in the server, only a backslash escapes a space
        words.quotes, words.commenters, words.whitespace_split = "", "", True
        for word in words:
            argument = word + next(words, "") if word == "-c" else word
            if found := _SETTING.fullmatch(argument):
                settings[found[1].replace("-", "_").lower()] = _Setting(origin, found[2])
            else:
                arguments.append(re.sub(r"([\\\s])", r"\\\1", argument))
    return settings, " ".join(arguments)


class _Connector:
    def __init__(self, defaults: Mapping[str, str], settings: Mapping[str, _Setting]) -> None:
        self._defaults, self._settings = defaults, settings
        self._is_server_checked = False

    def connect(self, dialect: Dialect, _: object, arguments: list[Any], parameters: dict[str, Any]) -> Any:
        connect: Any = partial(dialect.connect, *arguments, **parameters | {"autocommit": True})
        with ExitStack() as on_failure:
            connection = on_failure.enter_context(closing(connect()))
            # Check first. Behind a transaction pooler, our settings would reach the member's other programs.
            if not self._is_server_checked:
                _check_version(connection)
                if _is_pooled(connection):
                    with closing(connect()) as other:
                        _check_session_pooling(connection, other)
                self._is_server_checked = True
            connection.execute(_SET_ALL, (list(self._defaults), list(self._defaults.values())))
            for name, setting in self._settings.items():
                _apply(connection, name, setting)
            connection.autocommit = False
            on_failure.pop_all()
        return connection


def _check_version(connection: psycopg.Connection) -> None:
    if (major := connection.info.server_version // 10_000) < _OLDEST_SERVER:
        raise InvalidInputError(f"the server is PostgreSQL {major}; allowed: {_OLDEST_SERVER} or later", key="database")


def _read_backend(connection: psycopg.Connection) -> int:
    [(pid,)] = connection.execute("SELECT pg_backend_pid()", prepare=False)
    return int(pid)


def _is_pooled(connection: psycopg.Connection) -> bool:
    return _read_backend(connection) != connection.info.backend_pid  # a pooler makes up its own


def _check_session_pooling(first: psycopg.Connection, second: psycopg.Connection) -> None:
    """Raise unless each connection keeps a backend to itself. Other poolers reuse the last backend, or take turns."""
    ours, theirs = set(), set()
    for _ in range(2):
        ours |= {_read_backend(first), _read_backend(first)}
        theirs |= {_read_backend(second), _read_backend(second)}
    if len(ours) > 1 or len(theirs) > 1 or ours == theirs:
        raise InvalidInputError(
            "the pooler shares server connections between transactions, so they cannot hold the ingester's locks;"
            " set pool_mode = session for this user or database, or connect to PostgreSQL directly",
            key="database",
        )


def _apply(connection: psycopg.Connection, name: str, setting: _Setting) -> None:
    from psycopg import DatabaseError

    if name == "client_encoding":  # it only describes a program's own text
        return
    try:
        [(value,)] = connection.execute("SELECT set_config(%s, %s, false)", (name, setting.value))
    except DatabaseError as error:
        if connection.broken:
            raise
        problem = reason_of(error)
    else:
        if (name, value) != ("synchronous_commit", "off"):
            return
        problem = "a crash could lose fills that the recorder has acknowledged"
    raise InvalidInputError(
        f"{name}={setting.value} in {setting.origin} is not allowed: {problem}; remove it", key="database"
    )


def check_encoding(connection: Connection) -> None:
    """Raise InvalidInputError if some fill could not be stored in this database."""
    if (encoding := connection.exec_driver_sql("SHOW server_encoding").scalar()) not in _ENCODINGS:
        raise InvalidInputError(
            f"the encoding {encoding} cannot hold every text of a FIX message; allowed: {', '.join(_ENCODINGS)}",
            key="database",
        )


def find_new_schema_origin(connection: Connection) -> str | None:
    """Return what selects the schema, if release 2.0 may not have followed it.

    That release ignored PGOPTIONS, and sent the URL's options at start-up, where a pooler may have dropped them.
    """
    if (setting := _parse_options(connection.engine.url)[0].get("search_path")) is None:
        return None
    driver: Any = connection.connection.driver_connection
    return setting.origin if setting.origin == _VARIABLE or _is_pooled(driver) else None
