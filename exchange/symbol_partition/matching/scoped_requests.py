"""Decodes status requests from drop-copy sessions whose scope covers only some of a participant's orders."""

from typing import Any, NamedTuple

from exchange.records.kinds import Kind
from exchange.symbol_partition.book.order_attributes import ACCOUNT, SESSION, OrderAttributes
from exchange.symbol_partition.order_rules import decode_input, has_valid_header, is_mass_request, is_status_request

_TYPES = (int, int, int, tuple, tuple, bytes)


class OrdersInScope(NamedTuple):
    """The orders that have one of these accounts or were entered by one of these sessions."""

    accounts: frozenset[str]
    sessions: frozenset[str]

    def includes(self, attributes: OrderAttributes) -> bool:
        """Return whether the order with these attributes is in scope."""
        return attributes[SESSION] in self.sessions or attributes[ACCOUNT] in self.accounts


def decode_scoped_request(fields: tuple[Any, ...]) -> tuple[tuple[Any, ...], OrdersInScope] | None:
    """Return the wrapped request's fields and the scope, or None if this is not a well-formed ScopedStatusRequest.

    Only a StatusRequest or MassStatusRequest may be wrapped: a drop-copy session cannot cancel orders.
    """
    if fields[0] != Kind.SCOPED_STATUS_REQUEST or tuple(map(type, fields)) != _TYPES or not has_valid_header(fields):
        return None
    accounts, sessions, request_payload = fields[3:]
    if any(type(name) is not str for name in (*accounts, *sessions)):
        return None
    request = decode_input(request_payload)
    if (request[0] == Kind.STATUS_REQUEST and is_status_request(request)) or (
        request[0] == Kind.MASS_STATUS_REQUEST and is_mass_request(request)
    ):
        return request, OrdersInScope(frozenset(accounts), frozenset(sessions))
    return None
