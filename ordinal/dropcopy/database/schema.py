"""The tables of the ingestion database. Times are nanoseconds since 1970 UTC.

A table's `info["forbid"]` lists statements, such as DELETE, that a trigger rejects on that table.
"""

from datetime import date
from decimal import Decimal
from typing import Any

from sqlalchemy import (
    BigInteger,
    Boolean,
    CheckConstraint,
    Column,
    Connection,
    Date,
    Dialect,
    Index,
    Integer,
    LargeBinary,
    MetaData,
    Numeric,
    Table,
    Text,
    TypeDecorator,
    insert,
    text,
)
from sqlalchemy.types import TypeEngine

from ordinal.dropcopy.database.views import create_views

Fees = tuple[tuple[str, Decimal], ...]
"""Fees as (currency, amount) pairs, sorted by currency and without zero amounts. An unreported currency is empty."""

VERSION = "0003"
"""The schema version. Releases 1.0 to 2.0 have 0002. No release had 0001, so nothing reads that.

A database of any release must open, whole, in every later one. So a change of a table, or of what a column holds, needs
a new version and a step in migration.py. Only an unknown version
may be refused. tests/golden/releases/test_dropcopy_samples.py tests the migrations on the databases of each release.
"""
metadata = MetaData()

# The type of an integer primary key. SQLite uses the key as its row ID only if the type is INTEGER, which has 64 bits.
_ROW_ID = BigInteger().with_variant(Integer(), "sqlite")
_APPEND_ONLY = {"forbid": ("UPDATE", "DELETE")}

schema_version = Table("dropcopy_version", metadata, Column("version_num", Text, primary_key=True))

# One row per role that has ever run. Taking a role's lock increments its token, which fences the previous holder.
roles = Table(
    "roles",
    metadata,
    Column("name", Text, primary_key=True),
    Column("fence", BigInteger, key="token", nullable=False),
)

# A single row: the source's identity, session state and liveness. Only the recorder updates it.
source = Table(
    "source",
    metadata,
    Column("identity", Text, primary_key=True),
    Column("last_position", BigInteger, nullable=False, server_default="0"),
    Column("epoch", BigInteger, nullable=False, server_default="0"),
    Column("next_in", BigInteger, nullable=False, server_default="1"),
    Column("next_out", BigInteger, nullable=False, server_default="1"),
    Column("updated_at", BigInteger),  # refreshed every second while a recorder runs
    Column("connected", Boolean, nullable=False, server_default=text("false")),
    Column("recovering", Boolean, nullable=False, server_default=text("false")),  # awaits a resend or replay
    # When a message last arrived with no resend outstanding. The resend window starts at this time.
    Column("in_sync_at", BigInteger),
    Column("current_at", BigInteger),  # when the feed was last proved current; a FIX Heartbeat is no proof
    Column("reason", Text),  # why the source is not connected or not current
    Column("feed_state", Text),  # JSON: the totals that Ordinal's feed heartbeats are checked against
    # The time of the scheduled reset for which the venue has logged out cleanly. The next Logon clears it.
    Column("logged_out_for", BigInteger),
)

# An operator's statements that a quiet feed was current. The recorder adopts the latest one as `source.current_at`.
confirmations = Table(
    "confirmations",
    metadata,
    Column("id", _ROW_ID, primary_key=True),
    Column("who", Text, nullable=False),
    Column("why", Text, nullable=False),
    Column("confirmed_at", BigInteger, nullable=False),
    info=_APPEND_ONLY,
)

# Every inbound message. Positions are dense and start at 1.
dropcopy_log = Table(
    "dropcopy_log",
    metadata,
    Column("position", _ROW_ID, primary_key=True, autoincrement=False),
    Column("epoch", BigInteger, nullable=False),
    Column("msg_seq_num", BigInteger),
    Column("msg_type", Text),
    Column("received_at", BigInteger, nullable=False),
    Column("raw", LargeBinary, nullable=False),
    Column("unreadable", Text),  # the reason, or NULL if the message is readable
    info={"forbid": ("UPDATE",)},
)

# One row for the first connection, and one for each reset of the venue's sequence numbers.
epochs = Table(
    "epochs",
    metadata,
    Column("epoch", _ROW_ID, primary_key=True, autoincrement=False),
    Column("first_position", BigInteger, nullable=False),
    Column("started_at", BigInteger, nullable=False),
    Column("reason", Text, nullable=False),
    info=_APPEND_ONLY,
)

# Sequence numbers that are known to belong to session messages, although those were not received in sequence. A gap
# fill over these numbers loses nothing, and so is not a hole.
witness_ledger = Table(
    "witness_ledger",
    metadata,
    Column("epoch", BigInteger, primary_key=True),
    Column("first_seq_num", BigInteger, primary_key=True),
    Column("last_seq_num", BigInteger, nullable=False),
    Column("kind", Text, nullable=False),  # "administrative" if received, "declared" under gap_fills_only_admin
    Column("witnessed_at", BigInteger, nullable=False),
    info=_APPEND_ONLY,
)

# Each hole says that messages may be missing before the log row at `position`. Consumers read that row only once the
# hole is resolved.
holes = Table(
    "holes",
    metadata,
    Column("id", _ROW_ID, primary_key=True),
    Column("position", BigInteger, nullable=False, index=True),
    Column("kind", Text, nullable=False),
    Column("epoch", BigInteger, nullable=False),
    Column("first_seq_num", BigInteger),
    Column("last_seq_num", BigInteger),
    Column("detected_at", BigInteger, nullable=False),
    Column("detail", Text, nullable=False),
    info=_APPEND_ONLY,
)

# A row either resolves a hole, or lets a consumer skip a range of log positions (every consumer, if `consumer` is
# NULL). Other operator decisions are stored here for the audit trail, with the range 0 to 0.
resolutions = Table(
    "resolutions",
    metadata,
    Column("id", _ROW_ID, primary_key=True),
    Column("hole_id", BigInteger, index=True),
    Column("consumer", Text),
    Column("first_position", BigInteger),
    Column("last_position", BigInteger, index=True),
    Column("kind", Text, nullable=False),
    Column("who", Text, nullable=False),
    Column("why", Text, nullable=False),
    Column("resolved_at", BigInteger, nullable=False),
    CheckConstraint("(hole_id IS NULL) <> (last_position IS NULL)", name="hole_or_range"),
    info=_APPEND_ONLY,
)

consumer_watermarks = Table(
    "consumer_watermarks",
    metadata,
    Column("name", Text, primary_key=True),
    Column("watermark", BigInteger, nullable=False),  # the last position processed
    Column("updated_at", BigInteger, nullable=False),  # refreshed every second while the consumer runs
    Column("current_at", BigInteger),  # the latest `source.current_at` that the consumer has caught up with
    Column("stop_code", Text),  # a stop covers the positions from watermark + 1 to stop_last_position
    Column("stop_last_position", BigInteger),
    Column("stop_detail", Text),
)


def format_amount(value: Decimal) -> str:
    """Return decimal text without an exponent or trailing zeros. Raise ValueError for NaN or infinity."""
    if not value.is_finite():
        raise ValueError(f"amount {value!r} is not a finite Decimal")
    text = f"{value:f}" if value else "0"
    return text.rstrip("0").rstrip(".") if "." in text else text


def format_fees(fees: Fees) -> str:
    """Return text such as `0.001 BTC + 90 USDT`, `2.5` or `0`."""
    if not fees:
        return "0"
    return " + ".join(f"{format_amount(amount)} {currency}".rstrip() for currency, amount in fees)


class Amount(TypeDecorator[Decimal]):
    """A Decimal of any precision: NUMERIC on PostgreSQL, and text on SQLite, whose NUMERIC is a float.

    Do arithmetic and ordering in Python, never in SQL.
    """

    impl = Text
    cache_ok = True

    def load_dialect_impl(self, dialect: Dialect) -> TypeEngine[Any]:
        """Select the storage type."""
        return dialect.type_descriptor(Text() if dialect.name == "sqlite" else Numeric())

    def process_bind_param(self, value: Decimal | None, dialect: Dialect) -> str | None:
        """Encode a value."""
        return None if value is None else format_amount(value)

    def process_result_value(self, value: Any, dialect: Dialect) -> Decimal | None:
        """Decode a value."""
        return None if value is None else Decimal(value)


class FeesText(TypeDecorator[Fees]):
    """Fees, stored as the text of `format_fees`."""

    impl = Text
    cache_ok = True

    def process_bind_param(self, value: Fees | None, dialect: Dialect) -> str | None:
        """Encode a value."""
        return None if value is None else format_fees(value)

    def process_result_value(self, value: Any, dialect: Dialect) -> Fees | None:
        """Decode a value."""
        if value is None:
            return None
        parts = [] if value == "0" else [part.partition(" ") for part in value.split(" + ")]
        return tuple((currency, Decimal(amount)) for amount, _, currency in parts)


class IsoDate(TypeDecorator[str]):
    """A date such as `2026-01-05`: DATE on PostgreSQL, and text on SQLite."""

    impl = Text
    cache_ok = True

    def load_dialect_impl(self, dialect: Dialect) -> TypeEngine[Any]:
        """Select the storage type."""
        return dialect.type_descriptor(Text() if dialect.name == "sqlite" else Date())

    def process_bind_param(self, value: str | None, dialect: Dialect) -> date | str | None:
        """Encode a value."""
        return value if value is None or dialect.name == "sqlite" else date.fromisoformat(value)

    def process_result_value(self, value: Any, dialect: Dialect) -> str | None:
        """Decode a value."""
        return None if value is None else str(value)


def _partial_index(name: str, condition: str, *columns: str) -> Index:
    return Index(name, *columns, sqlite_where=text(condition), postgresql_where=text(condition))


# Every fill, bust, correction, settlement and placeholder; see booking.entry. It is never pruned, so that a report is
# recognized as a duplicate however late it is replayed.
fill_journal = Table(
    "fill_journal",
    metadata,
    Column("action", Text, nullable=False),
    Column("exec_id", Text, nullable=False),
    Column("side", Text, nullable=False),
    Column("liquidity", Text, nullable=False),
    Column("account", Text, nullable=False),
    Column("symbol", Text, nullable=False),
    Column("quantity", Amount, nullable=False),
    Column("price", Amount, nullable=False),
    Column("transact_time", BigInteger, nullable=False),
    Column("reported_fee", FeesText),
    Column("order_id", Text),
    Column("trade_id", Text),
    Column("ref_exec_id", Text),
    Column("ref_time", BigInteger),
    Column("cum_qty", Amount),
    Column("multileg", Text),
    Column("is_time_estimated", Boolean, nullable=False, server_default=text("false")),
    Column("log_position", BigInteger),
    Column("id", _ROW_ID, primary_key=True, autoincrement=False),
    Column("generation", BigInteger, nullable=False),
    Column("status", Text, nullable=False),
    Column("fill_id", BigInteger),
    Column("sort_key", LargeBinary, nullable=False),
    Column("multiplier", Amount, nullable=False),
    Column("fee", FeesText, nullable=False),
    Column("pairing", Text),
    Column("waiting_since", BigInteger),
    Column("trade_date", IsoDate),
    Column("client_order_id", Text),
    Column("client", Text),
    Column("trader", Text),
    Index("fill_dates", "trade_date"),
    Index("fill_key", "exec_id", "generation", "side", "liquidity", "symbol", "action", unique=True),
    Index("execution_order", "account", "symbol", "sort_key"),
    _partial_index("trade_halves", "trade_id IS NOT NULL", "trade_id", "generation"),
    _partial_index("lone_halves", "waiting_since IS NOT NULL", "waiting_since"),
    _partial_index("fill_dependents", "fill_id IS NOT NULL", "fill_id"),
    _partial_index("pending_amendments", "status = 'pending'", "transact_time"),
    _partial_index("amendment_references", "ref_exec_id IS NOT NULL", "ref_exec_id", "generation"),
    _partial_index("fills_without_order", "order_id IS NULL AND log_position IS NULL", "symbol", "transact_time"),
    info={"forbid": ("DELETE",)},
)

# Every order that was reported. `totals` holds a booking.orders.OrderTotals as MessagePack.
orders = Table(
    "orders",
    metadata,
    Column("key", Text, primary_key=True),
    Column("totals", LargeBinary, nullable=False),
    Column("mismatch", Text),  # how its CumQty contradicts the books
    Column("is_accepted", Boolean, nullable=False),
    Column("idle_since", BigInteger),  # NULL if it has traded or is open
    Column("cl_ord_id", Text),  # NULL once it has ended
    _partial_index("open_orders", "cl_ord_id IS NOT NULL", "cl_ord_id"),
    _partial_index("idle_orders", "idle_since IS NOT NULL", "idle_since"),
    _partial_index("mismatched_orders", "mismatch IS NOT NULL", "key"),
    sqlite_with_rowid=False,
)

# What the fills of each symbol have reported about its contract, as a JSON object by tag.
contracts = Table(
    "contracts", metadata, Column("symbol", Text, primary_key=True), Column("fields", Text, nullable=False)
)

# The member that owns each account of the books; see booking.accounts. Only an Ordinal feed names members.
member_accounts = Table(
    "member_accounts", metadata, Column("account", Text, primary_key=True), Column("member", Text, nullable=False)
)


def _position_table(name: str, keeps_history: bool) -> Table:
    return Table(
        name,
        metadata,
        Column("account", Text, primary_key=True),
        Column("symbol", Text, primary_key=True),
        Column("sort_key", LargeBinary, primary_key=keeps_history, nullable=False),
        Column("fills", BigInteger, nullable=False),
        Column("quantity", Amount, nullable=False),
        Column("cost", Amount, nullable=False),
        Column("realized_pnl", Amount, nullable=False),
        Column("fees", FeesText, nullable=False),
        Column("multiplier", Amount, nullable=False),
    )


# See booking.positions.NetPosition. A late fill is booked by recomputing from the checkpoint before it.
net_positions = _position_table("net_positions", keeps_history=False)
position_checkpoints = _position_table("position_checkpoints", keeps_history=True)

# The records that `reconcile` has booked, so that a rebuild can book them again.
clearing_records = Table(
    "clearing_records",
    metadata,
    Column("id", _ROW_ID, primary_key=True, autoincrement=False),
    Column("watermark", BigInteger, nullable=False),  # the trade consumer's watermark when the record was booked
    Column("booked_at", BigInteger, nullable=False),
    Column("record", Text, nullable=False),  # JSON: the columns of the CSV file
)

# What each booking has changed, in order; see booking.changes. Only a rebuild deletes rows, so that a new consumer can
# always read the whole books.
change_feed = Table(
    "change_feed",
    metadata,
    Column("position", _ROW_ID, primary_key=True, autoincrement=False),
    Column("booked_at", BigInteger, nullable=False),
    Column("change", Text, nullable=False),
    Column("entry_id", BigInteger),  # the version of the fill that stands afterwards, or that a bust has removed
    Column("bust_id", BigInteger),
)

# How far members' consumers have read the change feed. They write these rows themselves, so health never reads them.
feed_consumers = Table(
    "dropcopy_consumers",
    metadata,
    Column("name", Text, primary_key=True),
    Column("watermark", BigInteger, nullable=False),
    # SQLite would store a value of any type.
    CheckConstraint("name = CAST(name AS TEXT) AND name <> ''", name="name_is_text"),
    CheckConstraint("watermark = CAST(watermark AS BIGINT) AND watermark >= 0", name="watermark_is_a_position"),
)

# At most one row; see booking.settings.BookingSettings.
booking_settings = Table(
    "booking_settings",
    metadata,
    Column("settings", Text, nullable=False),  # JSON
    Column("digest", Text, nullable=False),  # a hash of the whole [profile], [booking] and [[instrument]] tables
    Column("revision", BigInteger, nullable=False),  # how often an operator has replaced the settings
)

BOOK_TABLES = (clearing_records, fill_journal, orders, contracts, member_accounts, net_positions, position_checkpoints)
"""The tables that booking writes."""


def create_tables(connection: Connection) -> None:
    """Create the tables, indexes, triggers and views in an empty database."""
    metadata.create_all(connection, checkfirst=False)  # a table that exists is a member's (foreign_objects.py)
    create_views(connection)
    connection.execute(insert(schema_version).values(version_num=VERSION))
    is_sqlite = connection.dialect.name == "sqlite"
    if not is_sqlite:
        connection.exec_driver_sql(
            "CREATE FUNCTION forbid() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE integrity_constraint_violation"
            " USING MESSAGE = TG_OP || ' is forbidden on ' || TG_TABLE_NAME; END $$"
        )
    for table in metadata.tables.values():
        _create_triggers(connection, table)


def create_table(connection: Connection, table: Table) -> None:
    """Add one table, with its indexes and triggers."""
    table.create(connection)
    _create_triggers(connection, table)


def _create_triggers(connection: Connection, table: Table) -> None:
    for verb in table.info.get("forbid", ()):
        _create_trigger(connection, table.name, verb)


def empty_table(connection: Connection, table: Table) -> None:
    """Delete all rows, even where a trigger forbids it. Readers see them until the transaction commits."""
    name, trigger = table.name, f"{table.name}_no_delete"
    if "DELETE" not in table.info.get("forbid", ()):
        connection.execute(table.delete())
    elif connection.dialect.name == "sqlite":
        connection.exec_driver_sql(f"DROP TRIGGER {trigger}")
        connection.execute(table.delete())
        _create_trigger(connection, name, "DELETE")
    else:  # dropping the trigger would block readers
        connection.exec_driver_sql(f"ALTER TABLE {name} DISABLE TRIGGER {trigger}")
        connection.execute(table.delete())
        connection.exec_driver_sql(f"ALTER TABLE {name} ENABLE TRIGGER {trigger}")


def _create_trigger(connection: Connection, name: str, verb: str) -> None:
    if connection.dialect.name == "sqlite":
        action = f"ON {name} BEGIN SELECT RAISE(ABORT, '{verb} is forbidden on {name}'); END"
    else:
        action = f"OR TRUNCATE ON {name} EXECUTE FUNCTION forbid()"
    connection.exec_driver_sql(f"CREATE TRIGGER {name}_no_{verb.lower()} BEFORE {verb} {action}")
