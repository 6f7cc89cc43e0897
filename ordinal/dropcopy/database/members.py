"""The members that an Ordinal drop copy covers, and the owners of the accounts in books of release 2.0."""

import json
import re
from collections import defaultdict

from sqlalchemy import Connection, select, update

from ordinal.dropcopy.database.bulk import insert_rows
from ordinal.dropcopy.database.schema import booking_settings, dropcopy_log, fill_journal, member_accounts, source

MIXED_BOOKS = "mixed_books"
"""A key of the stored booking settings. It says which account has the fills of several members, until a rebuild."""
_MEMBER = re.compile(rb"\x01(?:628|1180|116)=[^/\x01]+/([^\x01]+)")


def read_members(connection: Connection) -> set[str]:
    """Return the members that have an account, or a stream in the feed. Only Ordinal names any, and not in FIX 4.2."""
    streams = json.loads(connection.scalar(select(source.c.feed_state)) or "{}").get("streams", ())
    members = {name.partition("/")[2] for name in streams if "/" in name}
    return members.union(connection.scalars(select(member_accounts.c.member).distinct()))


def add_member_accounts(connection: Connection) -> None:
    """Create `member_accounts` in a database of schema 0002, and fill it from the log.

    An account with the fills of several members is wrong, and only a rebuild can divide it. The stored settings then
    get MIXED_BOOKS, which stops the trade consumer.
    """
    member_accounts.create(connection)
    if not (members := read_members(connection)):
        return
    owners: defaultdict[str, set[str]] = defaultdict(set)
    entry = fill_journal.c
    query = select(entry.account, dropcopy_log.c.raw).where(entry.action == "fill")
    query = query.outerjoin_from(fill_journal, dropcopy_log, entry.log_position == dropcopy_log.c.position)
    for account, raw in connection.execute(query.execution_options(yield_per=5000)):
        named = _MEMBER.search(raw or b"")
        owners[account].update([named[1].decode("latin-1")] if named else [])
    rows = []
    for account, names in sorted(owners.items()):
        if len(names) > 1:
            stored = json.loads(connection.execute(select(booking_settings.c.settings)).scalar_one())
            stored[MIXED_BOOKS] = f"account {account} has the fills of the members {', '.join(sorted(names))}"
            connection.execute(update(booking_settings).values(settings=json.dumps(stored), digest=""))
        elif names or len(members) == 1:
            rows.append((account, min(names or members)))
    insert_rows(connection, member_accounts, rows)
