"""Decides which tokens a revocation takes. Sans-I/O.

A thief can use a stolen token to create others, but a retiring administrator has created its successor in the same
way. Only the operator can tell the two cases apart, so a token with staff tokens among its descendants needs a choice.
"""

from collections.abc import Collection, Iterable
from typing import NamedTuple

from exchange.reference.venue_state import VenueState
from ordinal.admin.plans.token_authors import TokenAuthors
from ordinal.api.admin_messages import AlsoRevoke


class Revocation(NamedTuple):
    """The valid tokens that go, and the descendants that stay, staff tokens first.

    `needs_choice` says that staff tokens stay only because the operator has not chosen. The command must then fail, but
    only after it has revoked the tokens in `revoked`.
    """

    revoked: tuple[str, ...]
    kept: tuple[str, ...] = ()
    needs_choice: bool = False


def choose_revoked(
    state: VenueState, authors: TokenAuthors, names: Collection[str], also: AlsoRevoke | None = None
) -> Revocation:
    """Return what revoking `names` takes. They may be revoked already, so that the choice can follow later."""
    reached = dict.fromkeys(it for name in names for it in authors.list_descendants(name) if it not in names)
    staff = [it for it in reached if state.tokens[it].token.participant is None]
    members = [it for it in reached if state.tokens[it].token.participant is not None]
    revoked = [it for it in names if it in state.tokens]
    if also == "all":
        return Revocation((*revoked, *staff, *members))
    if also == "staff":
        return Revocation((*revoked, *staff), (*members,))
    return Revocation((*revoked,), (*staff, *members), needs_choice=also is None and bool(staff))


def describe_tokens(state: VenueState, authors: TokenAuthors, names: Iterable[str]) -> list[str]:
    """Return a line with the role and the authors of each of these valid tokens."""
    lines = []
    for name in names:
        history = authors.valid[name]
        line = f"{name}: {state.tokens[name].token.role}, created by {history.creation.who}"
        lines.append(line if history.change is None else f"{line}, last changed by {history.change.who}")
    return lines
