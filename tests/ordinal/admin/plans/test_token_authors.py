"""A token that has opened joining answers for the tokens of those who join."""

from exchange.records.trading.entities import Participant, Token
from exchange.records.trading.reference_data import JoiningOpened, TokenSet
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
