"""The triggers that protect history."""

import pytest
from sqlalchemy import exc, text

from ordinal.dropcopy.database.log import resolve_hole
from tests.ordinal.dropcopy.rig import NOW, add_hole, append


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
