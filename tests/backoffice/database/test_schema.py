"""The migrations produce the declared schema."""

import pytest
from alembic.autogenerate import compare_metadata
from alembic.migration import MigrationContext
from sqlalchemy import exc, inspect, text

from backoffice.database.log import resolve_hole
from backoffice.database.schema import metadata
from tests.backoffice.rig import NOW, add_hole, append


def test_migrations_match_the_schema(database):
    with database.read() as connection:
        context = MigrationContext.configure(connection, opts={"version_table": "dropcopy_version"})
        assert compare_metadata(context, metadata) == []
        for name, table in metadata.tables.items():
            assert (
                inspect(connection).get_pk_constraint(name)["constrained_columns"] == table.primary_key.columns.keys()
            )
        triggers = connection.scalars(
            text(
                "SELECT name FROM sqlite_master WHERE type = 'trigger'"
                if database.file
                else "SELECT trigger_name FROM information_schema.triggers WHERE trigger_schema = current_schema()"
            )
        )
        assert set(triggers) == {
            f"{name}_no_{verb.lower()}"
            for name, table in metadata.tables.items()
            for verb in table.info.get("forbid", ())
        }


def test_history_cannot_be_rewritten(database):
    append(database, b"a")
    hole = add_hole(database, 1)
    with database.write() as connection:
        resolve_hole(connection, hole, "accepted", "ann", "test", NOW)
    statements = [
        "UPDATE resolutions SET who = 'bob'",
        "DELETE FROM resolutions",
        "DELETE FROM holes",
        "UPDATE dropcopy_log SET epoch = 2",
    ]
    for statement in statements + ([] if database.file else ["TRUNCATE fill_journal"]):
        with pytest.raises(exc.IntegrityError, match="is forbidden on"), database.write() as connection:
            connection.execute(text(statement))
