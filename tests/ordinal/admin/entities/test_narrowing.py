"""What a change takes away from a drop copy. test_entity_updates.py has the routes."""

from typing import Any

import pytest

from exchange.records.trading.reference_data import SessionRemoved, SessionSet
from exchange.reference.venue_state import VenueState
from ordinal.admin.entities.narrowing import find_narrowed
from tests.kit.records import session_set


def copy(**scope: Any) -> SessionSet:
    return session_set("ACME-DC", "hash", purpose="drop_copy", **{f"scope_{key}": it for key, it in scope.items()})


def list_dropped(before: list[SessionSet | SessionRemoved], after: SessionSet) -> list[str]:
    state = VenueState()
    for record in before:
        state.apply(record)
    return [it.message.removeprefix("this change ends its drop copies of ") for it in find_narrowed(state, [after])]


@pytest.mark.parametrize(
    ("before", "after", "dropped"),
    [
        (copy(), copy(participants=["CRUX"]), ["participant ACME"]),
        (copy(), copy(accounts=["ACME-A"]), ["participant ACME"]),
        (copy(), copy(sessions=["ACME-1"]), ["participant ACME"]),
        (copy(participants=["ACME", "BOLT", "CRUX"]), copy(), ["participant BOLT, participant CRUX"]),
        (copy(accounts=["BOLT-A"], sessions=["ACME-1", "BOLT-1"]), copy(), ["account BOLT-A, session BOLT-1"]),
        (copy(), copy(participants=["CRUX", "ACME"]), []),
        (copy(accounts=["BOLT-A"], sessions=["BOLT-1"]), copy(participants=["BOLT"]), []),
    ],
)
def test_new_scope_drops_what_it_does_not_cover(before: SessionSet, after: SessionSet, dropped: list[str]) -> None:
    assert list_dropped([before], after) == dropped


@pytest.mark.parametrize(
    ("drop_copy", "account", "is_narrowed"),
    [
        (copy(accounts=["ACME-A"]), "ACME-B", True),
        (copy(accounts=["ACME-A"]), None, True),
        (copy(accounts=["ACME-A", "ACME-B"]), "ACME-B", False),
        (copy(accounts=["ACME-A"], sessions=["ACME-1"]), None, False),
        (copy(accounts=["ACME-B"]), None, False),
    ],
)
def test_new_default_account_can_leave_a_scope(drop_copy: SessionSet, account: str | None, is_narrowed: bool) -> None:
    before, after = (session_set("ACME-1", "hash", default_account=it) for it in ("ACME-A", account))
    dropped = ["the orders of ACME-1 without Account(1), whose default_account was ACME-A"]
    assert list_dropped([drop_copy, before], after) == (dropped if is_narrowed else [])
    assert list_dropped([drop_copy, before, SessionRemoved("ACME-1", "ada", "")], after) == (
        dropped if is_narrowed else []
    )
