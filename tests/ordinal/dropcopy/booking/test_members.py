"""The members of one drop copy are never netted."""

import pytest
from sqlalchemy import select

from ordinal.dropcopy.consumers.rebuild import rebuild
from ordinal.dropcopy.database.members import add_member_accounts
from ordinal.dropcopy.database.schema import member_accounts
from tests.ordinal.dropcopy.booking.books import Books, announce, bust, correct, fill

BOUGHT, SOLD = fill("A", 500, 10, "628=sym-1/ACME|12=1"), fill("B", -500, 10, "37=O2|628=sym-1/BOLT|12=2")
APART = ["ACME ALFA 500 10 0 1", "BOLT ALFA -500 10 0 2"]


def read_owners(database):
    with database.read() as connection:
        return dict(connection.execute(select(member_accounts)).all())


def rebuild_books(books):
    rebuild(books.database, books.config, "ann", lambda differences: True)
    return books.positions()


@pytest.mark.parametrize("tag", [b"628=", b"1180=", b"116="])
def test_members_without_an_account_are_booked_under_their_names(database, tag):
    frames = [frame.replace(b"628=", tag) for frame in (SOLD, BOUGHT, SOLD)]
    assert Books(database, "ordinal").book(*frames) == APART


def test_member_that_the_feed_has_announced_keeps_its_name_free(database):
    books = Books(database, "ordinal")
    announce(database, "ACME", "BOLT")
    books.book(SOLD)
    assert books.book(BOUGHT) == rebuild_books(books) == APART


def test_only_member_has_the_default_account_and_a_rebuild_frees_it_for_its_namesake(database):
    books = Books(database, "ordinal")
    assert books.book(SOLD) == ["ACME ALFA -500 10 0 2"]
    assert books.book(BOUGHT) == ["ACME ALFA -500 10 0 2", "ACME/ACME ALFA 500 10 0 1"]
    announce(database, "ACME", "BOLT")
    assert rebuild_books(books) == APART


def test_equal_labels_stay_apart_through_duplicates_and_amendments(database):
    books, acme, bolt = Books(database, "ordinal"), "1=DESK|628=sym-1/ACME", "1=DESK|37=O2|628=sym-1/BOLT"
    books.book(fill("A", 5, 10, acme), fill("B", -5, 10, bolt), fill("C", -1, 10, bolt))
    books.book(fill("B", -5, 10, bolt), correct("D", "B", -4, 10, bolt), bust("E", "C", f"{bolt}|54=2"))
    assert books.positions() == rebuild_books(books) == ["BOLT/DESK ALFA -4 10 0 0", "DESK ALFA 5 10 0 0"]
    assert read_owners(database) == {"DESK": "ACME", "BOLT/DESK": "BOLT"}


def migrate(database, *frames):
    """Book as release 2.0 did, which read no member, and migrate."""
    Books(database, exec_ids_per_side=False, account_party_role=0).book(*frames)
    announce(database, "ACME", "BOLT")
    with database.write() as connection:
        member_accounts.drop(connection)
        add_member_accounts(connection)
    return Books(database, "ordinal")


def test_upgrade_keeps_right_books(database):
    books = migrate(database, fill("A", 5, 10, "1=DESK|628=sym-1/BOLT"))
    assert books.book(fill("B", 1, 10, "1=DESK|37=O2|628=sym-1/ACME")) == [
        "ACME/DESK ALFA 1 10 0 0",
        "DESK ALFA 5 10 0 0",
    ]


def test_upgrade_stops_at_netted_members_until_a_rebuild(database):
    books = migrate(database, SOLD, BOUGHT)
    assert books.consume() == (2, "CONFIG_CHANGED")
    assert books.stop_detail().startswith("account ACME has the fills of the members ACME, BOLT, which")
    assert rebuild_books(books) == books.book() == APART
