"""Questions of drop copies that do not have a whole participant: what is asked, and about which of its orders."""

from typing import Any, NamedTuple

from exchange.records.kinds import Kind
from exchange.symbol_partition.book.order_attributes import ACCOUNT, SESSION, OrderAttributes
from exchange.symbol_partition.order_rules import decode_input, has_head, is_mass_request, is_status_request

_TYPES = (int, int, int, tuple, tuple, bytes)


class OrdersInScope(NamedTuple):
    """The orders that name one of these accounts, or that one of these sessions entered."""

    accounts: frozenset[str]
    sessions: frozenset[str]

    def have(self, terms: OrderAttributes) -> bool:
        """Whether the order with these terms is among them."""
        return terms[SESSION] in self.sessions or terms[ACCOUNT] in self.accounts


def question_in_scope(fields: tuple[Any, ...]) -> tuple[tuple[Any, ...], OrdersInScope] | None:
    """The fields of what a ScopedStatusRequest asks, and about which orders; None if these are none that a gateway writes.

    A StatusRequest or a MassStatusRequest: nobody cancels anything through a drop copy.
    """
    if fields[0] != Kind.SCOPED_STATUS_REQUEST or tuple(map(type, fields)) != _TYPES or not has_head(fields):
        return None
    accounts, sessions, question = fields[3:]
    if any(type(name) is not str for name in (*accounts, *sessions)):
        return None
    asked = decode_input(question)
    if (asked[0] == Kind.STATUS_REQUEST and is_status_request(asked)) or (
        asked[0] == Kind.MASS_STATUS_REQUEST and is_mass_request(asked)
    ):
        return asked, OrdersInScope(frozenset(accounts), frozenset(sessions))
    return None
