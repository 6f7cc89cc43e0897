"""The database of one source, on SQLite or PostgreSQL: its connections, transactions and role locks."""

import fcntl
import sqlite3
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from sqlalchemy import (
    Connection,
    Engine,
    StaticPool,
    create_engine,
    event,
    exc,
    func,
    insert,
    inspect,
    make_url,
    select,
    text,
)
from sqlalchemy.exc import ArgumentError

from exchange.runtime.files import make_directory, path_exists
from exchange.runtime.remedies import format_command
from ordinal.dropcopy.database.foreign_objects import claim_tables_of_0002, refuse_conflicts, remove_stray_triggers
from ordinal.dropcopy.database.migration import MIGRATIONS, migrate
from ordinal.dropcopy.database.postgresql import build_postgresql_engine, check_encoding, find_new_schema_origin
from ordinal.dropcopy.database.schema import VERSION, create_tables, roles, schema_version, source
from ordinal.dropcopy.errors import DatabaseUnavailableError, InvalidInputError, RoleLockError, reason_of

LOCK_TIMEOUT_S = 30
_ALLOWED = "allowed: sqlite:///PATH or postgresql://USER@HOST/NAME"
_OLDEST_SQLITE = (3, 35)  # for RETURNING
_UNUSABLE_STATES = ("42501", "3F000", "22P05")  # no privilege, no such schema, or a character that the encoding lacks

_INCREMENT_TOKEN = text(
    "INSERT INTO roles (name, fence) VALUES (:name, :step)"
    " ON CONFLICT (name) DO UPDATE SET fence = roles.fence + :step RETURNING fence"
)


def build_engine(text: str) -> Engine:
    """Return an engine for a URL, without connecting. Raise InvalidInputError if the URL is not supported."""
    try:
        url = make_url(text)
    except ArgumentError, ValueError:
        raise InvalidInputError(f"not a URL; {_ALLOWED}", key="database") from None
    if url.drivername == "sqlite" and url.database and url.database != ":memory:" and not url.host:
        _check_sqlite_version()
        # Lock files are named after the real path, so that a symbolic link cannot bypass them.
        url = url.set(database=str(Path(url.database).resolve()))
        engine = create_engine(url, connect_args={"timeout": LOCK_TIMEOUT_S, "isolation_level": None})
        event.listen(engine, "connect", _configure_sqlite)
        return engine
    if url.drivername in ("postgres", "postgresql", "postgresql+psycopg"):
        return build_postgresql_engine(url, LOCK_TIMEOUT_S)
    raise InvalidInputError(f"{url.set(query={})} is not allowed; {_ALLOWED}", key="database")


def _configure_sqlite(connection: sqlite3.Connection, _: object) -> None:
    connection.execute("PRAGMA synchronous = FULL")
    connection.execute("PRAGMA fullfsync = ON")  # on macOS, a commit would otherwise stay in the drive's cache


def _check_sqlite_version() -> None:
    if sqlite3.sqlite_version_info < _OLDEST_SQLITE:
        raise InvalidInputError(
            f"this Python has SQLite {sqlite3.sqlite_version}; allowed: {'.'.join(map(str, _OLDEST_SQLITE))} or later;"
            " use PostgreSQL, or a Python with a newer SQLite, such as that of uv or conda-forge",
            key="database",
        )


class Database:
    """A connection pool that threads may share. Its methods block, and raise DatabaseUnavailableError in an outage."""

    def __init__(self, url: str) -> None:
        self.engine = build_engine(url)
        self.file = Path(str(self.engine.url.database)) if self.engine.name == "sqlite" else None
        self.name = str(self.file or self.engine.url.set(drivername="postgresql", query={}))
        """The file or URL, without its password."""
        self._sqlite_writer = threading.Lock()

    def close(self) -> None:
        """Close the pooled connections, and each one that a thread still uses as soon as it comes back."""
        event.listen(self.engine, "checkin", lambda _, entry: entry.close())
        self.engine.dispose()

    def create(self, identity: str) -> None:
        """Create or migrate the tables, then `verify` them. Several processes may do this at once.

        Raises RoleLockError if a migration is due while an ingester of an earlier release runs.
        """
        with self._translate_errors(), ExitStack() as stack:
            if self.file:
                fcntl.flock(self._open_lock_file(stack, "creation"), fcntl.LOCK_EX)
                with suppress(OSError):  # it exists already, or SQLite reports the problem
                    self.file.touch(0o600, exist_ok=False)  # SQLite gives its other files the same mode
            with self._change_schema() as connection:  # this is committed even if the next step is refused
                if _read_version(connection) in (None, "0002"):
                    remove_stray_triggers(connection)
            with self._change_schema() as connection:
                self._create_or_migrate(stack, connection, identity)
            if self.file:  # only now, because the mode is permanent, and a refused file may be a member's
                with self.engine.connect() as connection:
                    connection.exec_driver_sql("PRAGMA journal_mode = WAL")
        self.verify(identity)

    @contextmanager
    def _change_schema(self) -> Iterator[Connection]:
        with self.write() as connection:
            if not self.file:
                connection.execute(select(func.pg_advisory_xact_lock(*_advisory_key("creation"))))
            yield connection

    def _create_or_migrate(self, stack: ExitStack, connection: Connection, identity: str) -> None:
        version = _read_version(connection)
        if version == VERSION:
            return
        if version in MIGRATIONS:
            self._check_source(connection, identity)
        with refuse_conflicts(connection, self.name, is_new=not version):
            if version == "0002":
                claim_tables_of_0002(connection, self.name)
            if version in MIGRATIONS:
                self._exclude_roles(stack, connection)
                migrate(connection, version)
            elif not version:
                if not self.file:
                    check_encoding(connection)
                    self._check_not_left_behind(connection, identity)
                create_tables(connection)
                connection.execute(insert(source).values(identity=identity))

    def _check_not_left_behind(self, connection: Connection, identity: str) -> None:
        """Refuse to start empty books if a setting that release 2.0 did not follow leads away from the present ones."""
        if not (origin := find_new_schema_origin(connection)):
            return
        with connection.begin_nested() as savepoint:
            connection.exec_driver_sql("SET LOCAL search_path TO DEFAULT")
            with suppress(exc.ProgrammingError):  # tables that this user may not read are not its books
                if _read_version(connection) and connection.scalar(select(source.c.identity)) == identity:
                    raise InvalidInputError(
                        f"{self.name} has the books of {identity} on its default search_path, but {origin} would"
                        " start new ones in another schema; remove search_path there, or to start new books, name"
                        " the schema in the URL and connect once without a pooler",
                        key="database",
                    )
            savepoint.rollback()

    def verify(self, identity: str) -> None:
        """Raise InvalidInputError unless the database has the current schema and belongs to this source."""
        absent = f"{self.name} has no drop-copy tables; create them with `{format_command('dropcopy run')}`"
        if self.file and not path_exists(self.file):
            raise InvalidInputError(absent, key="database")
        with self.read() as connection:
            if not (version := _read_version(connection)):
                raise InvalidInputError(absent, key="database")
            if version != VERSION and version not in MIGRATIONS:
                raise InvalidInputError(
                    f"{self.name} has schema {version}, not {VERSION};"
                    " use a new database, or the version of Ordinal that created this one",
                    key="database",
                )
            self._check_source(connection, identity)
            if version != VERSION:
                raise InvalidInputError(
                    f"{self.name} has schema {version} of an earlier release; stop that release's ingester,"
                    f" and migrate the database by starting `{format_command('dropcopy run')}`",
                    key="database",
                )

    def _check_source(self, connection: Connection, identity: str) -> None:
        if (owner := connection.scalar(select(source.c.identity))) != identity:
            raise InvalidInputError(
                f"{self.name} holds source {owner}, not {identity}; use one database per source", key="database"
            )

    def _exclude_roles(self, stack: ExitStack, connection: Connection) -> None:
        """Hold every role until the migration has ended. This release takes none before that."""
        for role in connection.scalars(select(roles.c.name)).all():
            if self.file:
                is_free = self._try_lock(stack, connection, role)
            else:
                is_free = bool(connection.scalar(select(func.pg_try_advisory_xact_lock(*_advisory_key(role)))))
            if not is_free:
                raise RoleLockError(
                    f"{self.name} must be migrated, but an ingester of an earlier release runs on it as `{role}`;"
                    " stop all its processes, and start again",
                    key="database",
                )

    @contextmanager
    def read(self) -> Iterator[Connection]:
        """Read from one consistent snapshot, without blocking writers."""
        with self._translate_errors(), self.engine.connect() as connection:
            connection.exec_driver_sql(
                "BEGIN" if self.file else "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ READ ONLY"
            )
            yield connection

    @contextmanager
    def write(self, exclude: str | None = None) -> Iterator[Connection]:
        """Run a write transaction without a role lock. Transactions of the role `exclude` wait until it ends."""
        with self._translate_errors(), self.engine.connect() as connection, self._begin(connection):
            # Lock the role's row, which blocks RoleLock.write. A step of 0 keeps the token, so the holder is not
            # fenced.
            if exclude:
                connection.execute(_INCREMENT_TOKEN, {"name": exclude, "step": 0}).one()
            yield connection

    @contextmanager
    def lock(self, role: str) -> Iterator[RoleLock]:
        """Hold a role's lock, or raise RoleLockError. The lock is also released when the process dies."""
        with ExitStack() as stack:
            with self._translate_errors():
                connection = stack.enter_context(self.engine.connect())
                stack.callback(connection.invalidate)  # a pooled connection would keep its advisory lock
                if not self._try_lock(stack, connection, role):
                    raise RoleLockError(f"{role}: another process holds this role in {self.name}; stop it first")
                with self._begin(connection):
                    token = connection.execute(_INCREMENT_TOKEN, {"name": role, "step": 1}).scalar_one()
            yield RoleLock(self, role, token, connection)
            if not self.file:
                # Unlock explicitly. Closing the connection unlocks only asynchronously, so a process that takes the
                # role right away could be refused.
                with suppress(exc.DBAPIError):
                    connection.execute(select(func.pg_advisory_unlock_all()))

    def _try_lock(self, stack: ExitStack, connection: Connection, role: str) -> bool:
        if not self.file:
            with connection.begin():
                return bool(connection.scalar(select(func.pg_try_advisory_lock(*_advisory_key(role)))))
        try:
            fcntl.flock(self._open_lock_file(stack, role), fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        return True

    def _open_lock_file(self, stack: ExitStack, role: str) -> int:
        path = Path(f"{self.file}.{role}.lock")
        try:
            make_directory(path.parent, 0o777)  # SQLite would not fsync a new directory's entry in its parent
            return stack.enter_context(path.open("a")).fileno()
        except OSError as error:
            raise self._unavailable(reason_of(error)) from error

    @contextmanager
    def _begin(self, connection: Connection) -> Iterator[None]:
        with self._translate_errors(), ExitStack() as stack:
            if self.file:
                # Queue this process's writers on a thread lock. SQLite only polls for its own write lock, which wastes
                # time and lets a busy thread starve the others.
                if not self._sqlite_writer.acquire(timeout=LOCK_TIMEOUT_S):
                    raise self._unavailable("database is locked")
                stack.callback(self._sqlite_writer.release)
            with connection.begin():
                if self.file:
                    connection.exec_driver_sql("BEGIN IMMEDIATE")
                yield

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        driver = self.engine.dialect.loaded_dbapi
        try:
            yield
        except (exc.DBAPIError, driver.Error) as error:  # COPY raises the driver's own errors
            cause = getattr(error, "orig", error)
            if (
                isinstance(cause, driver.OperationalError | driver.InterfaceError | driver.InternalError)
                or type(cause) is sqlite3.DatabaseError  # a damaged file
                or getattr(cause, "sqlstate", None) in _UNUSABLE_STATES
            ):
                raise self._unavailable(reason_of(cause)) from error
            raise

    def _unavailable(self, reason: str) -> DatabaseUnavailableError:
        return DatabaseUnavailableError(f"{self.name} is unavailable: {reason}", key="database")


@dataclass(frozen=True)
class RoleLock:
    """The exclusive right to write as one role. Use it from one thread at a time.

    After DatabaseUnavailableError or RoleLockError, take the lock again and reload all state from the database.
    """

    database: Database
    role: str
    _token: int
    _connection: Connection

    @contextmanager
    def write(self) -> Iterator[Connection]:
        """Run a transaction. Raise RoleLockError if another process has taken the role."""
        if self._connection.invalidated:  # SQLAlchemy would reconnect, without the lock
            raise self.database._unavailable("the connection was lost")
        with self.database._begin(self._connection):
            # Lock the role's row, so that a process that takes over the role waits for this transaction.
            token = self._connection.scalar(select(roles.c.token).where(roles.c.name == self.role).with_for_update())
            if token != self._token:
                raise RoleLockError(f"{self.role}: another process has taken this role in {self.database.name}")
            yield self._connection


def _advisory_key(role: str) -> tuple[object, object]:
    return func.hashtext(func.current_schema()), func.hashtext(f"dropcopy {role}")


def _read_version(connection: Connection) -> str | None:
    if not inspect(connection).has_table(schema_version.name):
        return None
    # A member's table of that name has other columns.
    row = connection.exec_driver_sql(f"SELECT * FROM {schema_version.name} LIMIT 1").mappings().first()
    return row.get("version_num") if row else None


class ScratchDatabase(Database):
    """Empty tables in a SQLite file without a name, which the system removes even if the process is killed.

    SQLite puts the file in $TMPDIR or /var/tmp. There is one connection, so transactions must not overlap.
    """

    def __init__(self) -> None:
        self.engine = create_engine("sqlite://", creator=_connect, poolclass=StaticPool)
        self.file, self.name = Path(), "the scratch database in $TMPDIR"
        self._sqlite_writer = threading.Lock()
        with self.write() as connection:
            create_tables(connection)
            connection.execute(insert(source).values(identity="scratch"))

    @contextmanager
    def lock(self, role: str) -> Iterator[RoleLock]:
        """Take a role, once. No other process can compete for it."""
        with self.write() as connection:
            connection.execute(insert(roles).values(name=role, token=1))
        with self.engine.connect() as connection:
            yield RoleLock(self, role, 1, connection)


def _connect() -> sqlite3.Connection:
    connection = sqlite3.connect("", isolation_level=None)
    connection.execute("PRAGMA cache_size = -32000")  # KiB
    return connection
