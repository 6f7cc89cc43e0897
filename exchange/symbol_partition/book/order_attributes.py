"""The terms of an order: a tuple whose fields are the first of a TradeHalf, in its order.

A plain tuple, because every report on an order begins with it.
"""

from typing import Any

OrderAttributes = tuple[Any, ...]
"""(participant, session, order position, ClOrdID, account, side, order type, time in force, quantity, price)."""

PARTICIPANT, SESSION, ORDER_POSITION, CL_ORD_ID, ACCOUNT, SIDE, ORDER_TYPE, TIME_IN_FORCE, QUANTITY, PRICE = range(10)


def replaced(
    terms: OrderAttributes, cl_ord_id: str, side: int, time_in_force: int, quantity: int, price: int
) -> OrderAttributes:
    """The terms with what a replacement may change."""
    return (*terms[:CL_ORD_ID], cl_ord_id, terms[ACCOUNT], side, terms[ORDER_TYPE], time_in_force, quantity, price)
