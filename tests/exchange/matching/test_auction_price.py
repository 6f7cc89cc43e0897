"""The auction price at the edges of its rules."""

import pytest

from exchange.matching.auctions import Interest, find_auction_price


@pytest.mark.parametrize(
    ("buys", "sells", "reference", "expected"),
    [
        (Interest(0, {}), Interest(0, {}), 10, None),
        (Interest(5, {}), Interest(0, {}), 10, None),
        (Interest(5, {}), Interest(3, {}), None, None),
        (Interest(5, {}), Interest(3, {}), 10, (10, 3, 2)),
        (Interest(0, {9: 5}), Interest(0, {11: 5}), 10, None),
        (Interest(0, {13: 5}), Interest(0, {10: 5}), None, (11, 5, 0)),
        (Interest(0, {13: 5}), Interest(0, {10: 5}), 1, (10, 5, 0)),
        (Interest(0, {13: 6}), Interest(0, {10: 5}), 1, (13, 5, 1)),
        (Interest(0, {13: 5}), Interest(0, {10: 6}), 99, (10, 5, -1)),
        (Interest(5, {10: 5}), Interest(5, {13: 5}), 12, (12, 5, 0)),
        (Interest(5, {10: 5}), Interest(5, {13: 5}), 99, (13, 5, -5)),
    ],
)
def test_auction_price(
    buys: Interest, sells: Interest, reference: int | None, expected: tuple[int, int, int] | None
) -> None:
    assert find_auction_price(buys, sells, reference) == expected
