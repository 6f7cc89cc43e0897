"""What a participant's ids remember, and for how long."""

import pytest

from exchange.records.codec import decode, encode
from exchange.records.trading.order_entry import NO_ORDER
from exchange.symbol_partition.book.order_book import Order
from exchange.symbol_partition.matching import cl_ord_ids
from exchange.symbol_partition.matching.cl_ord_ids import PAGE, ClOrdIds, Generation


def ended(position: int) -> bytes:
    return b"the record that ended %d" % position


def test_n_to_2n_ids_are_remembered_the_latest_ones() -> None:
    ids = ClOrdIds()
    limit = 5
    for number in range(50):
        ids.remember(f"A{number}", number, ended(number), limit)
        known = [older for older in range(50) if ids.knows(f"A{older}")]
        assert known == list(range(number + 1))[-len(known) :]
        assert min(limit, number + 1) <= len(known) < 2 * limit
        assert [older for older in range(50) if ids.ended_order(older)] == known
        assert [older for older in range(50) if ids.position_of(f"A{older}") == older] == known


def test_a_smaller_limit_holds_from_the_next_id_on() -> None:
    ids = ClOrdIds()
    for number in range(10):
        ids.remember(f"A{number}", number, ended(number), 100)
    ids.remember("B", 10, ended(10), 2)
    ids.remember("C", 11, ended(11), 2)
    ids.remember("D", 12, ended(12), 2)
    assert [name for name in ("A9", "B", "C", "D") if ids.knows(name)] == ["C", "D"]


def test_an_order_is_found_by_either_name_while_it_lives_and_after() -> None:
    ids = ClOrdIds()
    order = Order(990, 10)
    ids.rest("A1", 7, order)
    assert ids.live == {"A1": order}
    assert ids.live_positions == {7: order}
    assert (ids.position_of("A1"), ids.ended_order(7)) == (NO_ORDER, None)
    ids.end("A1", 7, ended(7), 10)
    assert ids.live == ids.live_positions == {}
    assert ids.position_of("A1") == 7
    assert ids.ended_order(7) == ended(7)
    assert ids.ended_order(8) is None


def test_an_id_that_named_no_order_is_known_but_names_none() -> None:
    ids = ClOrdIds()
    ids.remember("F1", NO_ORDER, None, 10)
    assert ids.knows("F1")
    assert ids.position_of("F1") == NO_ORDER
    assert ids.ended_order(NO_ORDER) is None


def test_a_superseded_id_is_known_and_leads_to_the_order_before_and_after_its_end() -> None:
    ids = ClOrdIds()
    order = Order(990, 10)
    ids.rest("A1", 7, order)
    ids.supersede("A1", "A2", 7, order, 10)
    assert ids.live == {"A2": order}
    assert ids.live_positions == {7: order}
    assert (ids.knows("A1"), ids.position_of("A1")) == (True, 7)
    ids.end("A2", 7, ended(7), 10)
    assert (ids.position_of("A1"), ids.position_of("A2"), ids.ended_order(7)) == (7, 7, ended(7))


def test_superseded_ids_do_not_outgrow_the_limit() -> None:
    """A live order may be replaced without end: what it was called is remembered like anything else, N to 2N."""
    ids = ClOrdIds()
    order = Order(990, 10)
    ids.rest("A0", 7, order)
    for number in range(50):
        ids.supersede(f"A{number}", f"A{number + 1}", 7, order, 5)
    assert [number for number in range(51) if ids.knows(f"A{number}")] == [45, 46, 47, 48, 49, 50]


def test_remembered_ids_are_the_same_in_another_process() -> None:
    ids = ClOrdIds()
    for number in range(4 * PAGE):
        ids.remember(f"A{number}", number, ended(number) if number % 3 else None, 3 * PAGE - 10)
    for generation, number in ((ids.older, 1), (ids.younger, 2)):
        parts = {part.name: part.encode() for part in generation.parts("ACME")}
        copy = Generation(0)
        copy.restore("ACME", decode(encode(generation.state())), parts)
        assert copy.number == number
        assert list(copy.positions.items()) == list(generation.positions.items())
        assert list(copy.ended.items()) == list(generation.ended.items())
        assert copy.state() == generation.state()
        assert {part.name: part.encode() for part in copy.parts("ACME")} == parts


def test_a_page_holds_what_was_remembered_since_the_one_before(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cl_ord_ids, "PAGE", 2)
    ids = ClOrdIds()
    for number, end in enumerate((b"a", None, b"c", b"d", b"e", b"f", b"g", None)):
        ids.remember(f"A{number}", NO_ORDER if end is None else number, end, 5)
    first = encode((["A0", "A1"], [0, NO_ORDER], [b"a", None]))
    second = encode((["A2", "A3"], [2, 3], [b"c", b"d"]))
    last = encode((["A4"], [4], [b"e"]))
    assert [(part.name, part.lasting, part.encode()) for part in ids.older.parts("ACME")] == [
        ("ACME/1/0", True, first),
        ("ACME/1/1", True, second),
        ("ACME/1/2", True, last),
    ]
    assert ids.older.state() == (1, 3, ([], [], []))
    third = encode((["A5", "A6"], [5, 6], [b"f", b"g"]))
    assert [(part.name, part.encode()) for part in ids.younger.parts("ACME")] == [("ACME/2/0", third)]
    assert ids.younger.state() == (2, 1, (["A7"], [NO_ORDER], [None]))


def test_a_snapshot_without_one_of_its_pages_is_rejected() -> None:
    ids = ClOrdIds()
    for number in range(PAGE):
        ids.remember(f"A{number}", number, ended(number), 2 * PAGE)
    parts = {part.name: part.encode() for part in ids.younger.parts("ACME")}
    del parts["ACME/1/0"]
    with pytest.raises(KeyError, match="ACME/1/0"):
        ClOrdIds().younger.restore("ACME", ids.younger.state(), parts)
