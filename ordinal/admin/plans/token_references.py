"""Chooses `shared_references` for a token whose request or credentials file omits that key.

A new token that moves funds should share its ledger references. But the key's default in the record is false. That
default cannot change, because stored records omit default values. So true is filled in here, before the token is
planned.
"""

from exchange.records.trading.entities import Token
from exchange.reference.venue_state import SUBMITTER_ROLES, VenueState
from ordinal.config.entity_checks import list_names


def shares_by_default(state: VenueState, name: str, role: object) -> bool:
    """Return the default of `shared_references` for a token with this name and role.

    It is true for a token that gets the right to move funds. A token that has this right already keeps its setting. It
    is false for all other tokens, which could otherwise read the references of those that move funds.
    """
    if role not in SUBMITTER_ROLES:
        return False
    old = state.tokens.get(name)
    return old is None or old.token.role not in SUBMITTER_ROLES or old.token.shared_references


def warn_of_own_references(state: VenueState, token: Token) -> str | None:
    """Return a warning if this token cannot safely retry another token's operation: the ledger would run it twice."""
    if token.role not in SUBMITTER_ROLES:
        return None
    if not token.shared_references:
        return (
            "this token's ledger references are its own, so an operation that it repeats for another token or the"
            " command line is executed twice; to prevent that, give it `shared_references` (--shared-references)"
        )
    if others := sorted(state.unshared_submitters - {token.name}):
        return (
            f"these tokens have used ledger references of their own: {list_names(others)}; an operation of theirs that"
            " this token repeats is executed twice, so replace such a token under its own name"
        )
    return None
