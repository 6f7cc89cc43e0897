"""An order's attributes: a tuple of the leading fields of a TradeHalf, in the same order.

It is a plain tuple so that it can be spliced into every report on the order.
"""

from typing import Any

OrderAttributes = tuple[Any, ...]
"""(participant, session, order position, ClOrdID, account, side, order type, time in force, quantity, price)."""

PARTICIPANT, SESSION, ORDER_POSITION, CL_ORD_ID, ACCOUNT, SIDE, ORDER_TYPE, TIME_IN_FORCE, QUANTITY, PRICE = range(10)


def replaced(
    attributes: OrderAttributes, cl_ord_id: str, side: int, time_in_force: int, quantity: int, price: int
) -> OrderAttributes:
    """Return the attributes with new values for the fields that a replace may change."""
    return (
        *attributes[:CL_ORD_ID],
        cl_ord_id,
        attributes[ACCOUNT],
        side,
        attributes[ORDER_TYPE],
        time_in_force,
        quantity,
        price,
    )
