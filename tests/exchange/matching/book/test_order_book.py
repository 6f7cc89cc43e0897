"""Order book: price-time priority and release of removed orders."""

import gc
from bisect import insort

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from exchange.matching.order_book import MAX_RUN_LENGTH, Book, BookSide, Order, PriceLadder
from tests.kit.symbol_partition import make_order


def rest(side: BookSide, name: str, price: int, quantity: int) -> Order:
    order = make_order(name, price, quantity)
    side.add(order)
    return order


def resting(side: BookSide) -> list[tuple[str, int, int]]:
    return [(order.cl_ord_id, order.price, order.leaves) for order in side.orders()]


def match_orders(side: BookSide, limit: int | None, quantity: int) -> list[tuple[str, int]]:
    return [(order.cl_ord_id, lots) for order, _, lots, _, _ in side.match(limit, quantity)]


def test_better_price_first_then_earlier_arrival() -> None:
    book = Book()
    for name, price in (("a", 10), ("b", 12), ("c", 11), ("d", 12)):
        rest(book.bids, name, price, 1)
        rest(book.asks, name, price, 1)
    assert match_orders(book.bids, None, 9) == [("b", 1), ("d", 1), ("c", 1), ("a", 1)]
    assert match_orders(book.asks, None, 9) == [("a", 1), ("c", 1), ("b", 1), ("d", 1)]


def test_no_trade_beyond_the_limit() -> None:
    book = Book()
    for price in (10, 11, 12):
        rest(book.bids, f"b{price}", price, 5)
        rest(book.asks, f"s{price + 10}", price + 10, 5)
    assert match_orders(book.bids, 13, 99) == []
    assert match_orders(book.bids, 11, 99) == [("b12", 5), ("b11", 5)]
    assert match_orders(book.asks, 19, 99) == []
    assert match_orders(book.asks, 21, 99) == [("s20", 5), ("s21", 5)]
    assert (book.bids.best(), book.asks.best()) == (10, 22)


def test_exact_fill_leaves_other_orders_untouched() -> None:
    """Matching stops when the taker is filled."""
    book = Book()
    rest(book.asks, "first", 10, 5)
    second = rest(book.asks, "second", 10, 5)
    assert match_orders(book.asks, 12, 5) == [("first", 5)]
    assert (second.leaves, second.notional) == (5, 0)
    assert match_orders(book.asks, 12, 5) == [("second", 5)]
    assert resting(book.asks) == []
    assert book.asks.best() is None


def test_partial_fill_keeps_time_priority() -> None:
    book = Book()
    rest(book.bids, "first", 5, 10)
    rest(book.bids, "second", 5, 10)
    assert match_orders(book.bids, 5, 4) == [("first", 4)]
    assert resting(book.bids) == [("first", 5, 6), ("second", 5, 10)]
    assert match_orders(book.bids, 5, 8) == [("first", 6), ("second", 2)]
    assert resting(book.bids) == [("second", 5, 8)]


def test_notional_is_the_sum_over_fills() -> None:
    book = Book()
    order = rest(book.asks, "order", 7, 10)
    assert book.asks.match(7, 3) == [(order, 7, 3, 7, 21)]
    assert (order.leaves, order.notional) == (7, 21)
    assert book.asks.match(9, 99) == [(order, 7, 7, 0, 70)]
    assert (order.leaves, order.notional) == (0, 70)


def test_removal_preserves_queue_order() -> None:
    for removed in range(3):
        book = Book()
        orders = [rest(book.bids, f"o{number}", 5, 1) for number in range(3)]
        orders[removed].level.side.remove(orders[removed])
        names = [f"o{number}" for number in range(3) if number != removed]
        assert [name for name, _, _ in resting(book.bids)] == names
        rest(book.bids, "last", 5, 1)
        assert [name for name, _ in match_orders(book.bids, 5, 9)] == [*names, "last"]


def test_empty_level_is_removed_and_can_be_recreated() -> None:
    book = Book()
    order = rest(book.asks, "a", 5, 1)
    rest(book.asks, "b", 6, 1)
    book.asks.remove(order)
    assert book.asks.best() == 6
    rest(book.asks, "c", 5, 1)
    assert resting(book.asks) == [("c", 5, 1), ("b", 6, 1)]


@pytest.mark.long
@given(
    st.lists(
        st.one_of(
            st.tuples(st.just("rest"), st.integers(1, 6), st.integers(1, 5)),
            st.tuples(st.just("remove"), st.integers(0, 30), st.just(0)),
            st.tuples(st.just("reduce"), st.integers(0, 30), st.integers(1, 4)),
            st.tuples(st.just("match"), st.one_of(st.none(), st.integers(1, 6)), st.integers(1, 9)),
        ),
        max_size=60,
    ),
    st.sampled_from([1, -1]),
)
@settings(max_examples=200)
def test_book_side_matches_a_sorted_list_model(program: list[tuple[str, int, int]], sign: int) -> None:
    side = BookSide(sign)
    model: list[list[int]] = []  # [-rank, arrival, leaves]
    orders: dict[int, Order] = {}
    for arrival, (verb, number, quantity) in enumerate(program):
        if verb == "rest":
            orders[arrival] = make_order("", number, quantity, arrival)
            side.add(orders[arrival])
            insort(model, [-sign * number, arrival, quantity])
        elif verb == "remove" and model:
            removed_entry = model.pop(number % len(model))
            side.remove(orders[removed_entry[1]])
        elif verb == "reduce" and model:
            row = model[number % len(model)]
            if quantity < row[2]:
                row[2] -= quantity
                side.reduce(orders[row[1]], quantity)
        elif verb == "match":
            expected = []
            left = quantity
            while left and model and (number is None or -model[0][0] >= sign * number):
                lots = min(left, model[0][2])
                expected.append((model[0][1], lots))
                left -= lots
                model[0][2] -= lots
                if not model[0][2]:
                    del model[0]
            assert side.search(number, quantity, 1_000)[0] is (left == 0)
            assert [(order.position, lots) for order, _, lots, _, _ in side.match(number, quantity)] == expected
        assert [(order.position, order.leaves) for order in side.orders()] == [(row[1], row[2]) for row in model]
        assert side.best() == (-sign * model[0][0] if model else None)
        assert sum(level.lots for level in side.levels()) == sum(row[2] for row in model)


def test_removed_orders_leave_no_reference_cycle() -> None:
    gc.collect()
    gc.disable()
    gc.set_debug(gc.DEBUG_SAVEALL)
    try:
        book = Book()
        for number in range(1_000):
            order = rest(book.bids, "removed", number % 90 + 1, 5)
            rest(book.bids, "matched", number % 70 + 1, 5)
            rest(book.asks, "matched", number % 70 + 100, 5)
            if number % 2:
                book.bids.remove(order)
            book.asks.match(None, 3)
        book.bids.match(None, 10**9)
        book.asks.match(None, 10**9)
        assert (book.bids.best(), book.asks.best()) == (None, None)
        gc.collect()
        # Threads and finalizers of earlier tests also produce garbage, so count only the book's classes.
        assert [found for found in gc.garbage if type(found).__module__ == Book.__module__] == []
    finally:
        gc.set_debug(0)
        gc.garbage.clear()
        gc.enable()


def test_removed_order_references_no_other_order() -> None:
    book = Book()
    orders = [rest(book.bids, "x", 5, 1) for _ in range(5)]
    book.bids.remove(orders[2])
    book.bids.match(None, 1)
    for removed_entry in (orders[2], orders[0]):
        assert not any(order is kept for order in orders for kept in gc.get_referents(removed_entry))
    book.bids.match(None, 2)
    alone = orders[4]
    assert resting(book.bids) == [("x", 5, 1)]
    book.bids.remove(alone)
    assert all(kept not in gc.get_referents(alone) for kept in orders)


def test_a_ladder_is_a_sorted_set_whose_runs_are_bounded() -> None:
    ladder = PriceLadder()
    model: list[int] = []
    for number in range(9_000):
        value = (number * 7_919) % 10_007
        ladder.insert(value)
        insort(model, value)
        if number % 3 == 2:
            removed_entry = model.pop((number * 31) % len(model))
            ladder.delete(removed_entry)
        assert ladder.last_run[-1] == model[-1]
        if number % 500 == 0:
            assert list(ladder.descending()) == model[::-1]
            assert max(map(len, ladder.runs)) <= MAX_RUN_LENGTH
    assert len(ladder.runs) > 10
    while model:
        ladder.delete(model.pop(len(model) // 3))
        assert not model or ladder.last_run[-1] == model[-1]
    assert list(ladder.descending()) == []
    ladder.insert(5)
    assert ladder.last_run == [5]


@pytest.mark.parametrize("sign", [1, -1])
def test_thousands_of_prices_stay_in_order_and_in_bounded_runs(sign: int) -> None:
    side = BookSide(sign)
    prices = [number * 7_919 % 10_007 + 1 for number in range(6_000)]
    for price in prices:
        rest(side, "x", price, 1)
    prices.sort(reverse=sign == 1)
    for price in range(20_000, 20_000 + 2 * MAX_RUN_LENGTH):  # each at the very end of the ladder, or at its start
        rest(side, "y", price, 1)
        prices.insert(0 if sign == 1 else len(prices), price)
    assert [order.price for order in side.orders()] == prices
    assert max(map(len, side._ladder.runs)) <= MAX_RUN_LENGTH
    assert [order.price for order, *_ in side.match(None, 5_000)] == prices[:5_000]
    assert side.best() == prices[5_000]
    assert [order.price for order in side.orders()] == prices[5_000:]


def test_best_prices_can_be_popped_through_many_runs() -> None:
    side = BookSide(1)
    for price in range(1, 3 * MAX_RUN_LENGTH):
        rest(side, "x", price, 1)
    assert [order.price for order, *_ in side.match(None, 10**6)] == list(range(3 * MAX_RUN_LENGTH - 1, 0, -1))
    rest(side, "again", 7, 1)
    assert resting(side) == [("again", 7, 1)]


def test_ladder_finds_the_highest_value_up_to_a_bound_across_runs() -> None:
    ladder = PriceLadder()
    assert ladder.find_at_most(5) is None
    for value in range(0, 6_000, 2):
        ladder.insert(value)
    for value in range(1_000, 5_000, 2):
        ladder.delete(value)
    assert len(ladder.runs) > 1
    assert [ladder.find_at_most(bound) for bound in (-1, 0, 4_999, 5_001, 9_999)] == [None, 0, 998, 5_000, 5_998]
