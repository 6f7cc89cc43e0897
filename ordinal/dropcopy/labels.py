"""Reads the member's own labels from a report. Booking does not depend on them, so no value is an error."""

from collections.abc import Iterable

from gateway.fix.dictionary.tags import Tag

_CLIENT_ROLE = "3"
_TRADER_ROLES = ("12", "11", "36")  # PartyRole(452): executing, order origination and entering trader


def read_label(value: str | None) -> str | None:
    """Return a value, or None if it is empty, comes from a repeated tag, or cannot be stored."""
    return value if value and "\x01" not in value and "\0" not in value else None


def read_parties(fields: Iterable[tuple[bytes, str]]) -> tuple[str | None, str | None]:
    """Return the client and the trader that the fields of one side name."""
    by_role: dict[str, str] = {}
    party = client_id = ""
    for tag, value in fields:
        if tag == Tag.PARTY_ID:
            party = value
        elif tag == Tag.PARTY_ROLE:
            by_role.setdefault(value, party)
        elif tag == Tag.CLIENT_ID:  # FIX 4.2 has no Parties(453)
            client_id = value
    trader = next((by_role[role] for role in _TRADER_ROLES if role in by_role), None)
    return read_label(by_role.get(_CLIENT_ROLE, client_id)), read_label(trader)
