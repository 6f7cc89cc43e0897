"""Which tokens descend from another, and which of them its revocation takes."""

from exchange.records.trading.entities import Participant, Token
from exchange.records.trading.reference_data import JoiningOpened, TokenSet
from exchange.reference.venue_state import VenueState
from ordinal.admin.plans.revocation import choose_revoked
from ordinal.admin.plans.token_authors import TokenAuthors


def test_joined_members_descend_from_the_token_that_opened_joining() -> None:
    authors, terms = TokenAuthors(), Participant(name="NEW")
    records = (
        TokenSet(Token(name="ops", role="administrator"), "1", "user:ana"),
        JoiningOpened(terms, "SECRET", 10, "token:ops"),
        TokenSet(Token(name="EVE", role="trader", participant="EVE"), "2", "joining"),
        JoiningOpened(terms, "PUBLIC", 10, "user:ana"),
        TokenSet(Token(name="BOB", role="trader", participant="BOB"), "3", "joining"),
    )
    for position, record in enumerate(records):
        authors.apply(record, position)
    assert authors.list_descendants("ops") == ["EVE"]


def test_only_staff_tokens_that_would_stay_need_a_choice() -> None:
    authors = TokenAuthors()
    records = (
        TokenSet(Token(name="ops", role="administrator"), "1", "user:ana"),
        TokenSet(Token(name="page", role="onboarding"), "2", "token:ops"),
        TokenSet(Token(name="EVE", role="trader", participant="EVE"), "3", "token:page"),
    )
    for position, record in enumerate(records):
        authors.apply(record, position)
    state = VenueState(records)
    assert choose_revoked(state, authors, ["ops"]) == (("ops",), ("page", "EVE"), True)
    assert choose_revoked(state, authors, ["ops"], "none") == (("ops",), ("page", "EVE"), False)
    assert choose_revoked(state, authors, ["ops"], "staff") == (("ops", "page"), ("EVE",), False)
    assert choose_revoked(state, authors, ["ops"], "all") == (("ops", "page", "EVE"), (), False)
    assert choose_revoked(state, authors, ["page"]) == (("page",), ("EVE",), False)
    assert choose_revoked(state, authors, ["ops", "page"]) == (("ops", "page"), ("EVE",), False)
