"""Keeps the ingester from changing or hiding a member's own tables, views, indexes, functions and triggers.

The rule for creating and migrating: never use `IF NOT EXISTS`, `OR REPLACE` or `checkfirst` on a name that may not be
ours. The database then rejects a name that is taken, and the transaction leaves nothing behind.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from sqlalchemy import Connection, exc, inspect

from ordinal.dropcopy.database.schema import clearing_records, confirmations, create_table, witness_ledger
from ordinal.dropcopy.errors import InvalidInputError, reason_of

_COLUMNS_0002 = {
    "booking_settings": "settings digest revision",
    "clearing_records": "id watermark booked_at record",
    "confirmations": "id who why confirmed_at",
    "consumer_watermarks": "name watermark stop_code",
    "contracts": "symbol fields",
    "dropcopy_log": "position epoch raw unreadable",
    "epochs": "epoch first_position started_at",
    "fill_journal": "exec_id generation sort_key",
    "holes": "id position kind epoch",
    "net_positions": "account symbol sort_key",
    "orders": "key totals mismatch",
    "position_checkpoints": "account symbol sort_key",
    "resolutions": "id hole_id who why",
    "roles": "name token",
    "witness_ledger": "epoch first_seq_num witnessed_at",
}
"""Columns by which our tables of schema 0002 are recognized. Its releases took any table of such a name for theirs."""
_DISPENSABLE = {table.name: table for table in (clearing_records, confirmations, witness_ledger)}
"""The tables without which those releases could still book fills."""
_TRIGGERS = {
    "sqlite": "SELECT name, tbl_name, NULL, 'DROP TRIGGER ' || name FROM sqlite_master"
    " WHERE type = 'trigger' AND instr(sql, ' is forbidden on ')",
    "postgresql": "SELECT tgname, relname, nspname, concat('DROP TRIGGER ', tgname, ' ON ', tgrelid::regclass)"
    " FROM pg_trigger JOIN pg_class ON pg_class.oid = tgrelid JOIN pg_namespace ON pg_namespace.oid = relnamespace"
    " JOIN pg_proc ON pg_proc.oid = tgfoid"
    " WHERE tgfoid = to_regprocedure('forbid()') AND strpos(prosrc, ' is forbidden on ') > 0",
}
_OTHER_SCHEMAS = """
    WITH others AS (
        SELECT oid, nspname FROM pg_namespace WHERE nspname = ANY (current_schemas(false)) AND nspname <> current_schema
    )
    SELECT nspname || '.' || relname FROM pg_class JOIN others ON others.oid = relnamespace
    WHERE relkind IN ('r', 'p', 'v', 'm', 'f', 'S') AND NOT pg_table_is_visible(pg_class.oid)
    UNION
    SELECT nspname || '.' || proname || '()' FROM pg_proc JOIN others ON others.oid = pronamespace
    WHERE NOT pg_function_is_visible(pg_proc.oid)
"""
_DUPLICATE_STATES = ("42P07", "42701", "42710", "42723")  # a relation, a column, a type or trigger, and a function
_SQLITE_DUPLICATES = ("already exists", "there is already", "duplicate column")  # SQLite has no code for them


def remove_stray_triggers(connection: Connection) -> None:
    """Drop the triggers that a release with schema 0002 has put on a member's table, even one renamed since."""
    inspector = inspect(connection)
    for trigger, table, schema, drop in connection.exec_driver_sql(_TRIGGERS[connection.dialect.name]).all():
        meant_for, _, verb = trigger.rpartition("_no_")
        if meant_for in _COLUMNS_0002 and verb in ("update", "delete"):
            columns = {column["name"] for column in inspector.get_columns(table, schema)}
            if not columns.issuperset(_COLUMNS_0002[meant_for].split()):
                connection.exec_driver_sql(drop, execution_options={"no_parameters": True})


def claim_tables_of_0002(connection: Connection, database: str) -> None:
    """Raise InvalidInputError unless each table of schema 0002 is ours. Create one whose name has become free."""
    inspector = inspect(connection)
    for name, ours in _COLUMNS_0002.items():
        exists = inspector.has_table(name)
        if exists and {column["name"] for column in inspector.get_columns(name)}.issuperset(ours.split()):
            continue
        if name not in _DISPENSABLE:
            problem = f"the table {name} in {database} is " + ("not the ingester's" if exists else "missing")
            raise InvalidInputError(f"{problem}; {_suggest_own_place(connection)}", key="database")
        if exists:
            raise InvalidInputError(
                f"the table {name} in {database} is not the ingester's, which needs that name;"
                " rename it, or move it to another schema or file",
                key="database",
            )
        create_table(connection, _DISPENSABLE[name])


@contextmanager
def refuse_conflicts(connection: Connection, database: str, is_new: bool) -> Iterator[None]:
    """Raise InvalidInputError if an object that the block creates has the name of another. The caller rolls back."""
    remedy = _suggest_own_place(connection) if is_new else "rename yours, or move it to another schema or file"
    hidden = _list_hidden(connection)
    try:
        yield
    except exc.DBAPIError as error:
        reason = reason_of(error.orig or error)
        is_duplicate = connection.dialect.name == "sqlite" and any(words in reason for words in _SQLITE_DUPLICATES)
        if not is_duplicate and getattr(error.orig, "sqlstate", None) not in _DUPLICATE_STATES:
            raise
        problem = f"{database} has an object with a name that the ingester needs: {reason}"
        raise InvalidInputError(f"{problem}; {remedy}", key="database") from error
    if names := _list_hidden(connection) - hidden:
        problem = f"the ingester's objects in {database} would hide {', '.join(sorted(names))}, of the same name"
        raise InvalidInputError(f"{problem}; {_suggest_own_place(connection)}", key="database")


def _list_hidden(connection: Connection) -> set[str]:
    """Return the objects on the search path that an unqualified name does not reach."""
    return set() if connection.dialect.name == "sqlite" else set(connection.exec_driver_sql(_OTHER_SCHEMAS).scalars())


def _suggest_own_place(connection: Connection) -> str:
    if connection.dialect.name == "sqlite":
        return "give the ingester a file of its own"
    return (
        "give the ingester a schema of its own with CREATE SCHEMA NAME,"
        " and name only that in the URL: ?options=-csearch_path%3DNAME"
    )
