"""ClOrdID history: lookup, eviction and snapshot pages."""

import msgspec
import pytest

from exchange.matching import cl_ord_ids
from exchange.matching.cl_ord_ids import (
    MOVED_ORDER,
    PAGE,
    AmendedTotals,
    ClOrdIdPage,
    ClOrdIds,
    Generation,
    GenerationSnapshot,
)
from exchange.matching.order_book import Order
from exchange.records.codec import encode
from exchange.records.trading.order_entry import NO_ORDER, OrdStatus
from tests.kit.symbol_partition import make_order


def terminal_record(position: int) -> bytes:
    return b"the record that ended %d" % position


def supersede(ids: ClOrdIds, order: Order, cl_ord_id: str, limit: int) -> None:
    ids.retire(order, None, limit)
    order.cl_ord_id = cl_ord_id
    ids.add_live(order)


def test_latest_n_to_2n_ids_are_remembered() -> None:
    ids = ClOrdIds()
    limit = 5
    for number in range(50):
        ids.remember(f"A{number}", number, terminal_record(number), limit)
        known = [older for older in range(50) if ids.is_used(f"A{older}")]
        assert known == list(range(number + 1))[-len(known) :]
        assert min(limit, number + 1) <= len(known) < 2 * limit
        assert [older for older in range(50) if ids.find_terminal_record(older)] == known
        assert [older for older in range(50) if ids.position_of(f"A{older}") == older] == known


def test_lower_limit_applies_from_the_next_id() -> None:
    ids = ClOrdIds()
    for number in range(10):
        ids.remember(f"A{number}", number, terminal_record(number), 100)
    ids.remember("B", 10, terminal_record(10), 2)
    ids.remember("C", 11, terminal_record(11), 2)
    ids.remember("D", 12, terminal_record(12), 2)
    assert [name for name in ("A9", "B", "C", "D") if ids.is_used(name)] == ["C", "D"]


def test_live_and_terminal_orders_are_found_by_id_and_position() -> None:
    ids = ClOrdIds()
    order = make_order("A1", 990, 10, 7)
    ids.add_live(order)
    assert ids.live == {"A1": order}
    assert ids.live_positions == {7: order}
    assert (ids.position_of("A1"), ids.find_terminal_record(7)) == (NO_ORDER, None)
    ids.retire(order, terminal_record(7), 10)
    assert ids.live == ids.live_positions == {}
    assert ids.position_of("A1") == 7
    assert ids.find_terminal_record(7) == terminal_record(7)
    assert ids.find_terminal_record(8) is None


def test_id_without_an_order_is_used_but_has_no_position() -> None:
    ids = ClOrdIds()
    ids.remember("F1", NO_ORDER, None, 10)
    assert ids.is_used("F1")
    assert ids.position_of("F1") == NO_ORDER
    assert ids.find_terminal_record(NO_ORDER) is None


def test_superseded_id_resolves_to_live_or_terminal_order() -> None:
    ids = ClOrdIds()
    order = make_order("A1", 990, 10, 7)
    ids.add_live(order)
    supersede(ids, order, "A2", 10)
    assert ids.live == {"A2": order}
    assert ids.live_positions == {7: order}
    assert (ids.is_used("A1"), ids.position_of("A1")) == (True, 7)
    ids.retire(order, terminal_record(7), 10)
    assert (ids.position_of("A1"), ids.position_of("A2"), ids.find_terminal_record(7)) == (7, 7, terminal_record(7))


def test_superseded_ids_do_not_outgrow_the_limit() -> None:
    """An order can be replaced indefinitely, so its superseded ClOrdIDs count toward the same limit."""
    ids = ClOrdIds()
    order = make_order("A0", 990, 10, 7)
    ids.add_live(order)
    for number in range(50):
        supersede(ids, order, f"A{number + 1}", 5)
    assert [number for number in range(51) if ids.is_used(f"A{number}")] == [45, 46, 47, 48, 49, 50]


def test_history_survives_a_snapshot() -> None:
    ids = ClOrdIds()
    for number in range(4 * PAGE):
        ids.remember(f"A{number}", number, terminal_record(number) if number % 3 else None, 3 * PAGE - 10)
    for generation, number in ((ids.older, 1), (ids.younger, 2)):
        parts = {part.name: part.encode() for part in generation.parts("ACME")}
        restored = Generation(0)
        restored.restore("ACME", msgspec.msgpack.decode(encode(generation.state()), type=GenerationSnapshot), parts)
        assert restored.number == number
        assert list(restored.positions.items()) == list(generation.positions.items())
        assert list(restored.terminal_records.items()) == list(generation.terminal_records.items())
        assert restored.state() == generation.state()
        assert {part.name: part.encode() for part in restored.parts("ACME")} == parts


def test_page_holds_the_ids_added_since_the_previous_page(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cl_ord_ids, "PAGE", 2)
    ids = ClOrdIds()
    for number, end in enumerate((b"a", None, b"c", b"d", b"e", b"f", b"g", None)):
        ids.remember(f"A{number}", NO_ORDER if end is None else number, end, 5)
    first = encode((["A0", "A1"], [0, NO_ORDER], [b"a", None]))
    second = encode((["A2", "A3"], [2, 3], [b"c", b"d"]))
    last = encode((["A4"], [4], [b"e"]))
    assert [(part.name, part.immutable, part.encode()) for part in ids.older.parts("ACME")] == [
        ("ACME/1/0", True, first),
        ("ACME/1/1", True, second),
        ("ACME/1/2", True, last),
    ]
    assert ids.older.state() == GenerationSnapshot(1, 3, ClOrdIdPage([], [], []), {})
    third = encode((["A5", "A6"], [5, 6], [b"f", b"g"]))
    assert [(part.name, part.encode()) for part in ids.younger.parts("ACME")] == [("ACME/2/0", third)]
    assert ids.younger.state() == GenerationSnapshot(2, 1, ClOrdIdPage(["A7"], [NO_ORDER], [None]), {})


def test_snapshot_with_a_missing_page_is_rejected() -> None:
    ids = ClOrdIds()
    for number in range(PAGE):
        ids.remember(f"A{number}", number, terminal_record(number), 2 * PAGE)
    parts = {part.name: part.encode() for part in ids.younger.parts("ACME")}
    del parts["ACME/1/0"]
    with pytest.raises(KeyError, match="ACME/1/0"):
        ClOrdIds().younger.restore("ACME", ids.younger.state(), parts)


def test_adopted_ids_do_not_count_towards_the_limit_or_replace_an_order(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cl_ord_ids, "PAGE", 2)
    ids = ClOrdIds()
    ids.remember("A", 7, terminal_record(7), 1)
    ids.adopt("ABC", MOVED_ORDER)
    for name in "DE":
        ids.remember(name, NO_ORDER, None, 3)
    assert [ids.position_of(name) for name in "ABC"] == [7, MOVED_ORDER, MOVED_ORDER]
    assert [part.name for part in ids.younger.parts("ACME")] == ["ACME/2/0", "ACME/2/1"]
    assert ids.younger.state().unpaged.cl_ord_ids == ["E"]


def test_amended_totals_are_remembered_as_long_as_their_order() -> None:
    ids, totals = ClOrdIds(), AmendedTotals(3, 300, OrdStatus.CANCELED)
    ids.remember("A", 7, terminal_record(7), 2)
    ids.amend_terminal_order(7, totals)
    remembered = []
    for name in "BCD":
        ids.remember(name, NO_ORDER, None, 2)
        remembered.append(ids.find_amended_totals(7))
    assert remembered == [totals, totals, None]
