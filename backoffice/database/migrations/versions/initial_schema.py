"""Creates the schema."""

import sqlalchemy as sa
from alembic import op

from backoffice.database.amount import Amount

revision = "0001"
down_revision = None


def upgrade() -> None:
    """Create the tables, indexes and triggers."""
    if op.get_bind().dialect.name == "postgresql":
        op.execute(
            "CREATE FUNCTION forbid() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE integrity_constraint_violation"
            " USING MESSAGE = TG_OP || ' is forbidden on ' || TG_TABLE_NAME; END $$"
        )
    _create_roles()
    _create_source()
    _create_dropcopy_log()
    _create_epochs()
    _create_witness_ledger()
    _create_holes()
    _create_resolutions()
    _create_consumer_watermarks()
    _create_fill_journal()
    _create_net_positions()
    _create_position_checkpoints()


def _forbid(table: str, statement: str) -> None:
    trigger = f"CREATE TRIGGER {table}_no_{statement.lower()} BEFORE {statement}"
    if op.get_bind().dialect.name == "postgresql":
        op.execute(f"{trigger} OR TRUNCATE ON {table} EXECUTE FUNCTION forbid()")
    else:
        op.execute(f"{trigger} ON {table} BEGIN SELECT RAISE(ABORT, '{statement} is forbidden on {table}'); END")


def _create_roles() -> None:
    op.create_table(
        "roles",
        sa.Column("name", sa.Text(), nullable=False),
        sa.Column("token", sa.BigInteger(), nullable=False),
        sa.PrimaryKeyConstraint("name"),
    )


def _create_source() -> None:
    op.create_table(
        "source",
        sa.Column("identity", sa.Text(), nullable=False),
        sa.Column("last_position", sa.BigInteger(), server_default="0", nullable=False),
        sa.Column("epoch", sa.BigInteger(), server_default="0", nullable=False),
        sa.Column("next_in", sa.BigInteger(), server_default="1", nullable=False),
        sa.Column("next_out", sa.BigInteger(), server_default="1", nullable=False),
        sa.Column("updated_at", sa.BigInteger(), nullable=True),
        sa.Column("connected", sa.Boolean(), server_default=sa.text("false"), nullable=False),
        sa.Column("recovering", sa.Boolean(), server_default=sa.text("false"), nullable=False),
        sa.Column("in_sync_at", sa.BigInteger(), nullable=True),
        sa.Column("current_at", sa.BigInteger(), nullable=True),
        sa.Column("reason", sa.Text(), nullable=True),
        sa.Column("feed_state", sa.Text(), nullable=True),
        sa.PrimaryKeyConstraint("identity"),
    )


def _create_dropcopy_log() -> None:
    op.create_table(
        "dropcopy_log",
        sa.Column(
            "position", sa.BigInteger().with_variant(sa.Integer(), "sqlite"), autoincrement=False, nullable=False
        ),
        sa.Column("epoch", sa.BigInteger(), nullable=False),
        sa.Column("msg_seq_num", sa.BigInteger(), nullable=True),
        sa.Column("msg_type", sa.Text(), nullable=True),
        sa.Column("received_at", sa.BigInteger(), nullable=False),
        sa.Column("raw", sa.LargeBinary(), nullable=False),
        sa.Column("unreadable", sa.Text(), nullable=True),
        sa.PrimaryKeyConstraint("position"),
    )
    _forbid("dropcopy_log", "UPDATE")


def _create_epochs() -> None:
    op.create_table(
        "epochs",
        sa.Column("epoch", sa.BigInteger().with_variant(sa.Integer(), "sqlite"), autoincrement=False, nullable=False),
        sa.Column("first_position", sa.BigInteger(), nullable=False),
        sa.Column("started_at", sa.BigInteger(), nullable=False),
        sa.Column("reason", sa.Text(), nullable=False),
        sa.PrimaryKeyConstraint("epoch"),
    )
    _forbid("epochs", "UPDATE")
    _forbid("epochs", "DELETE")


def _create_witness_ledger() -> None:
    op.create_table(
        "witness_ledger",
        sa.Column("epoch", sa.BigInteger(), nullable=False),
        sa.Column("first_seq_num", sa.BigInteger(), nullable=False),
        sa.Column("last_seq_num", sa.BigInteger(), nullable=False),
        sa.Column("kind", sa.Text(), nullable=False),
        sa.Column("witnessed_at", sa.BigInteger(), nullable=False),
        sa.PrimaryKeyConstraint("epoch", "first_seq_num"),
    )
    _forbid("witness_ledger", "UPDATE")
    _forbid("witness_ledger", "DELETE")


def _create_holes() -> None:
    op.create_table(
        "holes",
        sa.Column("id", sa.BigInteger().with_variant(sa.Integer(), "sqlite"), nullable=False),
        sa.Column("position", sa.BigInteger(), nullable=False),
        sa.Column("kind", sa.Text(), nullable=False),
        sa.Column("epoch", sa.BigInteger(), nullable=False),
        sa.Column("first_seq_num", sa.BigInteger(), nullable=True),
        sa.Column("last_seq_num", sa.BigInteger(), nullable=True),
        sa.Column("detected_at", sa.BigInteger(), nullable=False),
        sa.Column("detail", sa.Text(), nullable=False),
        sa.PrimaryKeyConstraint("id"),
    )
    op.create_index(op.f("ix_holes_position"), "holes", ["position"], unique=False)
    _forbid("holes", "UPDATE")
    _forbid("holes", "DELETE")


def _create_resolutions() -> None:
    op.create_table(
        "resolutions",
        sa.Column("id", sa.BigInteger().with_variant(sa.Integer(), "sqlite"), nullable=False),
        sa.Column("hole_id", sa.BigInteger(), nullable=True),
        sa.Column("consumer", sa.Text(), nullable=True),
        sa.Column("first_position", sa.BigInteger(), nullable=True),
        sa.Column("last_position", sa.BigInteger(), nullable=True),
        sa.Column("kind", sa.Text(), nullable=False),
        sa.Column("who", sa.Text(), nullable=False),
        sa.Column("why", sa.Text(), nullable=False),
        sa.Column("resolved_at", sa.BigInteger(), nullable=False),
        sa.CheckConstraint("(hole_id IS NULL) <> (last_position IS NULL)", name="hole_or_range"),
        sa.PrimaryKeyConstraint("id"),
    )
    op.create_index(op.f("ix_resolutions_hole_id"), "resolutions", ["hole_id"], unique=False)
    op.create_index(op.f("ix_resolutions_last_position"), "resolutions", ["last_position"], unique=False)
    _forbid("resolutions", "UPDATE")
    _forbid("resolutions", "DELETE")


def _create_consumer_watermarks() -> None:
    op.create_table(
        "consumer_watermarks",
        sa.Column("name", sa.Text(), nullable=False),
        sa.Column("watermark", sa.BigInteger(), nullable=False),
        sa.Column("updated_at", sa.BigInteger(), nullable=False),
        sa.Column("current_at", sa.BigInteger(), nullable=True),
        sa.Column("stop_code", sa.Text(), nullable=True),
        sa.Column("stop_last_position", sa.BigInteger(), nullable=True),
        sa.Column("stop_detail", sa.Text(), nullable=True),
        sa.PrimaryKeyConstraint("name"),
    )


def _create_fill_journal() -> None:
    op.create_table(
        "fill_journal",
        sa.Column("action", sa.Text(), nullable=False),
        sa.Column("exec_id", sa.Text(), nullable=False),
        sa.Column("side", sa.Text(), nullable=False),
        sa.Column("liquidity", sa.Text(), nullable=False),
        sa.Column("account", sa.Text(), nullable=False),
        sa.Column("symbol", sa.Text(), nullable=False),
        sa.Column("quantity", Amount(), nullable=False),
        sa.Column("price", Amount(), nullable=False),
        sa.Column("transact_time", sa.BigInteger(), nullable=False),
        sa.Column("reported_fee", Amount(), nullable=True),
        sa.Column("order_id", sa.Text(), nullable=True),
        sa.Column("trade_id", sa.Text(), nullable=True),
        sa.Column("ref_exec_id", sa.Text(), nullable=True),
        sa.Column("ref_time", sa.BigInteger(), nullable=True),
        sa.Column("log_position", sa.BigInteger(), nullable=True),
        sa.Column("id", sa.BigInteger().with_variant(sa.Integer(), "sqlite"), autoincrement=False, nullable=False),
        sa.Column("generation", sa.BigInteger(), nullable=False),
        sa.Column("status", sa.Text(), nullable=False),
        sa.Column("fill_id", sa.BigInteger(), nullable=True),
        sa.Column("sort_key", sa.LargeBinary(), nullable=False),
        sa.Column("multiplier", Amount(), nullable=False),
        sa.Column("fee", Amount(), nullable=False),
        sa.Column("pairing", sa.Text(), nullable=True),
        sa.Column("waiting_since", sa.BigInteger(), nullable=True),
        sa.PrimaryKeyConstraint("id"),
    )
    op.create_index(
        "amendment_references",
        "fill_journal",
        ["ref_exec_id", "generation"],
        sqlite_where=sa.text("ref_exec_id IS NOT NULL"),
        postgresql_where=sa.text("ref_exec_id IS NOT NULL"),
    )
    op.create_index("execution_order", "fill_journal", ["account", "symbol", "sort_key"], unique=False)
    op.create_index(
        "fill_dependents",
        "fill_journal",
        ["fill_id"],
        sqlite_where=sa.text("fill_id IS NOT NULL"),
        postgresql_where=sa.text("fill_id IS NOT NULL"),
    )
    op.create_index(
        "fill_key", "fill_journal", ["exec_id", "generation", "side", "liquidity", "symbol", "action"], unique=True
    )
    op.create_index(
        "lone_halves",
        "fill_journal",
        ["waiting_since"],
        sqlite_where=sa.text("waiting_since IS NOT NULL"),
        postgresql_where=sa.text("waiting_since IS NOT NULL"),
    )
    op.create_index(
        "pending_amendments",
        "fill_journal",
        ["transact_time"],
        sqlite_where=sa.text("status = 'pending'"),
        postgresql_where=sa.text("status = 'pending'"),
    )
    op.create_index(
        "trade_halves",
        "fill_journal",
        ["trade_id", "generation"],
        sqlite_where=sa.text("trade_id IS NOT NULL"),
        postgresql_where=sa.text("trade_id IS NOT NULL"),
    )
    _forbid("fill_journal", "DELETE")


def _create_net_positions() -> None:
    op.create_table(
        "net_positions",
        sa.Column("account", sa.Text(), nullable=False),
        sa.Column("symbol", sa.Text(), nullable=False),
        sa.Column("sort_key", sa.LargeBinary(), nullable=False),
        sa.Column("fills", sa.BigInteger(), nullable=False),
        sa.Column("quantity", Amount(), nullable=False),
        sa.Column("cost", Amount(), nullable=False),
        sa.Column("realized_pnl", Amount(), nullable=False),
        sa.Column("fees", Amount(), nullable=False),
        sa.Column("multiplier", Amount(), nullable=False),
        sa.PrimaryKeyConstraint("account", "symbol"),
    )


def _create_position_checkpoints() -> None:
    op.create_table(
        "position_checkpoints",
        sa.Column("account", sa.Text(), nullable=False),
        sa.Column("symbol", sa.Text(), nullable=False),
        sa.Column("sort_key", sa.LargeBinary(), nullable=False),
        sa.Column("fills", sa.BigInteger(), nullable=False),
        sa.Column("quantity", Amount(), nullable=False),
        sa.Column("cost", Amount(), nullable=False),
        sa.Column("realized_pnl", Amount(), nullable=False),
        sa.Column("fees", Amount(), nullable=False),
        sa.Column("multiplier", Amount(), nullable=False),
        sa.PrimaryKeyConstraint("account", "symbol", "sort_key"),
    )
