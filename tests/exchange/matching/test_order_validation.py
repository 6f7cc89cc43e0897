"""Stateless validation: one case per reject reason."""

from dataclasses import dataclass

import pytest

from exchange.matching.order_validation import validate_order_attributes, validate_replace_attributes
from exchange.records.trading.reject_reasons import RejectReason


@dataclass
class Limits:
    max_order_qty: int = 100


@pytest.mark.parametrize(
    ("order_type", "time_in_force", "price", "quantity", "reject_reason"),
    [
        (5, 2, None, 0, RejectReason.UNSUPPORTED_ORDER_TYPE),
        (0, 0, 990, 10, RejectReason.UNSUPPORTED_ORDER_TYPE),
        (3, 2, None, 0, RejectReason.UNSUPPORTED_TIME_IN_FORCE),
        (1, 5, None, 0, RejectReason.UNSUPPORTED_TIME_IN_FORCE),
        (2, 0, None, 0, RejectReason.PRICE_MISSING),
        (2, 0, 0, 0, RejectReason.PRICE_MALFORMED),
        (2, 0, -5, 0, RejectReason.PRICE_MALFORMED),
        (2, 0, 2**63, 101, RejectReason.PRICE_MALFORMED),
        (2, 0, 5000, 0, RejectReason.QUANTITY_MALFORMED),
        (1, 0, None, -1, RejectReason.QUANTITY_MALFORMED),
        (1, 0, None, 101, RejectReason.QUANTITY_TOO_LARGE),
        (2, 3, 1, 101, RejectReason.QUANTITY_TOO_LARGE),
        (2, 3, 5000, 100, None),
        (2, 1, 1, 1, None),
        (2, 0, 990, 10, None),
        (1, 0, None, 1, None),
        (1, 3, 9999, 1, None),
        (2, 4, 990, 10, None),
        (1, 4, None, 10, None),
    ],
)
def test_order_reject_reasons_follow_precedence(
    order_type: int, time_in_force: int, price: int | None, quantity: int, reject_reason: RejectReason | None
) -> None:
    assert validate_order_attributes(order_type, time_in_force, price, quantity, Limits()) is reject_reason


@pytest.mark.parametrize(
    ("order_type", "time_in_force", "price", "quantity", "reject_reason"),
    [
        (1, 9, None, 0, RejectReason.UNSUPPORTED_ORDER_TYPE),
        (2, 3, None, 0, RejectReason.UNSUPPORTED_TIME_IN_FORCE),
        (2, 4, None, 0, RejectReason.UNSUPPORTED_TIME_IN_FORCE),
        (2, None, None, 0, RejectReason.QUANTITY_MALFORMED),
        (2, 0, 0, 0, RejectReason.PRICE_MALFORMED),
        (2, 1, 5000, 0, RejectReason.QUANTITY_MALFORMED),
        (2, None, 5000, 101, RejectReason.QUANTITY_TOO_LARGE),
        (2, None, 5000, 100, None),
        (2, 0, 1, 1, None),
        (2, 1, 1, 1, None),
    ],
)
def test_replace_must_be_valid_for_a_resting_order(
    order_type: int, time_in_force: int | None, price: int | None, quantity: int, reject_reason: RejectReason | None
) -> None:
    assert validate_replace_attributes(order_type, time_in_force, price, quantity, Limits()) is reject_reason
