"""Decides whether a token shares its ledger references, if its request or its credentials file does not say.

The default of the record's key is false and cannot change, because records omit defaults. So the default for a new
token is applied here, before the token is planned.
"""

from exchange.records.trading.entities import Token
from exchange.reference.venue_state import SUBMITTER_ROLES, VenueState
from ordinal.config.entity_checks import list_names


def shares_by_default(state: VenueState, name: str, role: object) -> bool:
    """Return true for a token that is new to moving funds. One that moves them already keeps what it has.

    No other token shares by default, because it could then read the references of those that move funds.
    """
    if role not in SUBMITTER_ROLES or (not state.rules.has_submission_options and not state.is_new):
        return False
    old = state.tokens.get(name)
    return old is None or old.token.role not in SUBMITTER_ROLES or old.token.shared_references


def warn_of_own_references(state: VenueState, token: Token) -> str | None:
    """Return a warning if the ledger would execute an operation again that this token repeats for another."""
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
