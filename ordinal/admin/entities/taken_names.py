"""Finds the new entities that would inherit something, or be mistaken for another, because of their names."""

from collections.abc import Iterable, Iterator

from exchange.records.tables import Problem
from exchange.records.trading.entities import Participant
from exchange.reference.venue_state import VenueState
from ordinal.admin.plans.plan import Plan, Wanted
from ordinal.admin.queries.ledger_accounts import read_balances
from ordinal.admin.queries.log_queries import LogQueries
from ordinal.config.entity_checks import Entities

_CONFIRM = "choose a new name, or repeat the command with `confirm` (--confirm)"


async def find_takeovers(
    state: VenueState, queries: LogQueries, participants: Iterable[Participant], can_confirm: bool
) -> list[Problem]:
    """Return a problem for each new participant that would own an existing ledger account."""
    new = [each.name for each in participants if each.name not in state.participants]
    message = "the ledger has an account of this name, which the new member would own; choose a new name"
    message += ", or hand the account over with `confirm` (--confirm)" if can_confirm else ""
    return [Problem(f"participant[{name}]", message, is_conflict=True) for name in await read_balances(queries, new)]


def find_doubtful_names(state: VenueState, given: Entities, can_confirm: bool) -> Iterator[Problem]:
    """Yield a problem for each new name that may be a mistake.

    That is a participant that differs from another only in case, or a CompID that another participant has had.
    """
    remedy = _CONFIRM if can_confirm else "choose a new name"
    spellings = {name.casefold(): name for name in state.participants}
    for name in (each.name for each in given.participants if each.name not in state.participants):
        if (other := spellings.setdefault(name.casefold(), name)) != name:
            yield Problem(f"participant[{name}]", f"differs from {other} only in case; {remedy}", is_conflict=True)
    for session in (each for each in given.sessions if each.comp_id not in state.sessions):
        if (owner := state.session_owners.get(session.comp_id, session.participant)) != session.participant:
            effect = f"was a session of {owner}, so it would take over that session's open orders and kill switch"
            yield Problem(f"session[{session.comp_id}]", f"{effect}; {remedy}", is_conflict=True)


def find_revived(state: VenueState, given: Entities) -> Iterator[Problem]:
    """Yield a problem for each removed session that a file would give back to its participant."""
    message = "was removed, and could log on again; leave it out, or repeat the command with `confirm` (--confirm)"
    for session in given.sessions:
        if session.comp_id not in state.sessions and state.session_owners.get(session.comp_id) == session.participant:
            yield Problem(f"session[{session.comp_id}]", message, is_conflict=True)


def find_existing(state: VenueState, given: Entities) -> Iterator[Problem]:
    """Yield a problem for each given instrument, participant, account and session that the venue has."""
    tables = (
        ("instrument", state.last_settings, [each.symbol for each in given.instruments]),
        ("participant", state.participants, [each.name for each in given.participants]),
        ("account", state.accounts, [each.name for each in given.accounts]),
        ("session", state.sessions, [each.comp_id for each in given.sessions]),
    )
    for table, held, names in tables:
        for name in filter(held.__contains__, names):
            yield Problem(f"{table}[{name}]", "already exists; choose a new name", is_conflict=True)


def find_alterations(plan: Plan) -> Iterator[Problem]:
    """Yield a problem for each change of a plan that does not add an entity, such as a password or the calendar."""
    message = "would change, but `only_new` (--only-new) only adds; leave it out"
    return (Problem(change.key, message, is_conflict=True) for change in plan.changes if change.action != "added")


def find_replaced_passwords(state: VenueState, wanted: Wanted) -> Iterator[Problem]:
    """Yield a problem for each existing session that gets a new password in a request that also adds members.

    The row was probably meant for a new member, whose CompID happens to be taken.
    """
    given = wanted.entities
    adds_participants = any(each.name not in state.participants for each in given.participants)
    if adds_participants or any(each.comp_id not in state.sessions for each in given.sessions):
        message = f"would replace that of an existing session, although other rows add members; {_CONFIRM}"
        for comp_id, password_hash in wanted.password_hashes.items():
            if comp_id in state.sessions and password_hash not in state.password_hashes[comp_id]:
                yield Problem(f"session[{comp_id}].password", message, is_conflict=True)
