"""Finds the reports that a change takes away from a drop copy.

Such a change is easy to make by mistake. By default, a drop copy covers its whole participant, and naming one account
or session in its scope replaces that default. The member cannot notice the loss: the feed stays alive, and its
heartbeats count only the reports that are in scope.

The check compares what each drop copy covers before and after a plan, so it works for any kind of request.
"""

from collections.abc import Iterator, Sequence

from exchange.records.tables import Problem
from exchange.records.trading.entities import Session
from exchange.records.trading.reference_data import RefdataRecord, SessionRemoved, SessionSet
from exchange.reference.drop_copy_scope import Scope
from exchange.reference.venue_state import VenueState

_NOTHING = Scope(frozenset())


def find_narrowed(state: VenueState, records: Sequence[RefdataRecord]) -> Iterator[Problem]:
    """Yield a problem for each drop copy that gets fewer reports after a plan's records. It names what is dropped."""
    changed = {it.session.comp_id: it for it in records if isinstance(it, SessionSet)}
    removed = {it.session for it in records if isinstance(it, SessionRemoved)}
    # Compare a re-added session with its settings before the removal. Otherwise, removing a session and adding it again
    # would bypass the check.
    updates = [(old, it.session) for name, it in changed.items() if (old := state.last_sessions.get(name))]
    if not updates and not removed:
        return
    new_defaults = [(old, new) for old, new in updates if old.default_account != new.default_account]
    for name, record in state.sessions.items():
        if record.session.purpose != "drop_copy":
            continue
        before = Scope.of(record)
        after = _NOTHING if name in removed else Scope.of(changed.get(name, record))
        dropped = _list_dropped(before, after)
        dropped += (
            f"the orders of {old.comp_id} without Account(1), whose default_account was {old.default_account}"
            for old, new in new_defaults
            if _has_default_account(before, old)
            and not _has_default_account(after, new)
            and not after.has_session(new.comp_id, new.participant)
        )
        if dropped:
            yield Problem(
                f"session[{name}]", f"this change ends its drop copies of {', '.join(dropped)}", is_conflict=True
            )


def _list_dropped(before: Scope, after: Scope) -> list[str]:
    """Name what only `before` covers. A participant covers all of its accounts and sessions."""
    dropped = [f"participant {name}" for name in sorted(before.participants - after.participants)]
    for kind, names in (("account", before.accounts - after.accounts), ("session", before.sessions - after.sessions)):
        dropped += (f"{kind} {name}" for name, owner in sorted(names) if owner not in after.participants)
    return dropped


def _has_default_account(scope: Scope, session: Session) -> bool:
    return (session.default_account, session.participant) in scope.accounts
