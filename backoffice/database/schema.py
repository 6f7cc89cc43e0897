"""The tables. Times are nanoseconds since 1970 UTC. Every change needs a migration in `migrations/versions/`.

Triggers reject the statements in a table's `info["forbid"]`.
"""

from sqlalchemy import (
    BigInteger,
    Boolean,
    CheckConstraint,
    Column,
    Index,
    Integer,
    LargeBinary,
    MetaData,
    Table,
    Text,
    text,
)

from backoffice.database.amount import Amount

metadata = MetaData()

# Only an INTEGER primary key is SQLite's row ID. It has 64 bits there.
_ROW_ID = BigInteger().with_variant(Integer(), "sqlite")
_APPEND_ONLY = {"forbid": ("UPDATE", "DELETE")}

# One row per role that has ever run. Taking a role's lock increments its token, which fences the previous holder.
roles = Table(
    "roles",
    metadata,
    Column("name", Text, primary_key=True),
    Column("token", BigInteger, nullable=False),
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
    Column("recovering", Boolean, nullable=False, server_default=text("false")),  # a resend or replay is due
    Column("in_sync_at", BigInteger),  # the last message received with no resend due; the resend window starts here
    Column("current_at", BigInteger),  # the last evidence that the feed delivers; never a FIX Heartbeat
    Column("reason", Text),  # why the source is not connected or not current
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

# One row per run of the venue's sequence numbers.
epochs = Table(
    "epochs",
    metadata,
    Column("epoch", _ROW_ID, primary_key=True, autoincrement=False),
    Column("first_position", BigInteger, nullable=False),
    Column("started_at", BigInteger, nullable=False),
    Column("reason", Text, nullable=False),
    info=_APPEND_ONLY,
)

# Sequence numbers that the session passed without a log row of their own.
witness_ledger = Table(
    "witness_ledger",
    metadata,
    Column("epoch", BigInteger, primary_key=True),
    Column("first_seq_num", BigInteger, primary_key=True),
    Column("last_seq_num", BigInteger, nullable=False),
    Column("kind", Text, nullable=False),
    Column("witnessed_at", BigInteger, nullable=False),
    info=_APPEND_ONLY,
)

# Messages may be missing before the log row at `position`. Consumers read that row only once the hole is resolved.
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

# Either closes a hole, or lets a consumer (all of them if NULL) skip a range of log positions.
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
    Column("stop_code", Text),  # a stop covers the positions from watermark + 1 to stop_last_position
    Column("stop_last_position", BigInteger),
    Column("stop_detail", Text),
)

# Every half of every trade that was booked. It is never pruned, because it makes replay safe.
fill_journal = Table(
    "fill_journal",
    metadata,
    Column("generation", BigInteger, primary_key=True),
    Column("exec_id", Text, primary_key=True),
    Column("side", Text, primary_key=True),
    Column("liquidity", Text, primary_key=True),
    Column("account", Text, nullable=False),
    Column("symbol", Text, nullable=False),
    Column("quantity", Amount, nullable=False),
    Column("price", Amount, nullable=False),
    Column("transact_time", BigInteger, nullable=False),
    Column("waiting_since", BigInteger),
    Index(
        "lone_halves",
        "waiting_since",
        sqlite_where=text("waiting_since IS NOT NULL"),
        postgresql_where=text("waiting_since IS NOT NULL"),
    ),
    info={"forbid": ("DELETE",)},
)

net_positions = Table(
    "net_positions",
    metadata,
    Column("account", Text, primary_key=True),
    Column("symbol", Text, primary_key=True),
    Column("quantity", Amount, nullable=False),
    Column("cost", Amount, nullable=False),
    Column("realized_pnl", Amount, nullable=False),
    Column("fees", Amount, nullable=False),
)
