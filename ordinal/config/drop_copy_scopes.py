"""Builds the records that define the scope of each drop-copy session.

A new scope applies from the time of its record.
"""

from collections.abc import Iterable, Mapping

from ordinal.config.venue import Venue
from ordinal.exchange.records.trading.reference_data import (
    CONFIG,
    DropCopyScopeSet,
    OwnedName,
    RefdataRecord,
    SessionOptions,
)


def missing_scopes(
    venue: Venue, partition: str, records: Iterable[RefdataRecord], who: str = CONFIG, why: str = ""
) -> list[DropCopyScopeSet]:
    """Return the configured scopes with this home partition that differ from the last ones in its `refdata` stream."""
    published = {record.session: _scope(record) for record in records if isinstance(record, DropCopyScopeSet)}
    accounts = {account.name: account.participant for account in venue.accounts}
    sessions = {session.comp_id: session.participant for session in venue.sessions}
    scopes = [
        build_scope_record(session.comp_id, session.options, accounts, sessions, who, why)
        for session in venue.sessions
        if session.purpose == "drop_copy" and session.home_partition == partition
    ]
    return [scope for scope in scopes if published.get(scope.session) != _scope(scope)]


def build_scope_record(
    name: str,
    options: SessionOptions,
    accounts: Mapping[str, str],
    sessions: Mapping[str, str],
    who: str,
    why: str,
) -> DropCopyScopeSet:
    """Build a drop copy's scope record. `accounts` and `sessions` map names to participants."""
    accounts_of = tuple(OwnedName(account, accounts[account]) for account in options.scope_accounts)
    sessions_of = tuple(OwnedName(session, sessions[session]) for session in options.scope_sessions)
    return DropCopyScopeSet(name, tuple(options.scope_participants), accounts_of, sessions_of, who, why)


def _scope(entry: DropCopyScopeSet) -> tuple[object, ...]:
    return entry.participants, entry.accounts, entry.sessions
