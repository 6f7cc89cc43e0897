"""Tests that the latest outbound references are found by MsgSeqNum and use bounded memory."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gateway.fix.session.outbound_references import ADMINISTRATIVE, OutboundReference, OutboundReferences


def test_reference_is_found_by_seq_num() -> None:
    references = OutboundReferences(10)
    assert (references.oldest, references.last) == (1, 0)
    references.add(ADMINISTRATIVE, 0, 100)
    references.add(3, 41, 101)
    references.add(0, 2**62, 102)
    references.add(ADMINISTRATIVE, 0, 103)
    assert (references.oldest, references.last) == (1, 4)
    assert [references.at(number) for number in (1, 2, 3, 4)] == [
        None,
        OutboundReference(2, 3, 41, 101),
        OutboundReference(3, 0, 2**62, 102),
        None,
    ]
    assert [references.last_application(begin, end) for begin, end in ((1, 4), (1, 2), (1, 1), (4, 4))] == [3, 2, 0, 0]
    references.clear()
    assert (references.oldest, references.last) == (1, 0)
    references.add(1, 7, 200)
    assert references.at(1) == OutboundReference(1, 1, 7, 200)


@given(st.integers(1, 8), st.lists(st.booleans(), max_size=60))
def test_latest_references_are_kept_in_bounded_memory(capacity: int, kinds: list[bool]) -> None:
    references = OutboundReferences(capacity)
    for number, application in enumerate(kinds, 1):
        references.add(7 if application else ADMINISTRATIVE, number * 10, number)
        assert references.last == number
        assert references.oldest == max(1, number - capacity + 1)
        assert len(references._streams) <= 2 * capacity
    for number in range(references.oldest, references.last + 1):
        expected = OutboundReference(number, 7, number * 10, number) if kinds[number - 1] else None
        assert references.at(number) == expected
    applications = [n for n in range(references.oldest, references.last + 1) if kinds[n - 1]]
    assert references.last_application(references.oldest, references.last) == (applications[-1] if applications else 0)


def test_last_application_is_correct_for_every_range() -> None:
    references = OutboundReferences(100)
    applications = {3, 4, 9}
    for number in range(1, 13):
        references.add(7 if number in applications else ADMINISTRATIVE, number, number)
    for begin in range(1, 13):
        for end in range(begin, 13):
            expected = max((number for number in applications if begin <= number <= end), default=0)
            assert references.last_application(begin, end) == expected


@pytest.mark.parametrize("capacity", [1, 3, 100])
def test_batch_add_equals_single_adds(capacity: int) -> None:
    one_by_one, batched = OutboundReferences(capacity), OutboundReferences(capacity)
    for round_, positions in enumerate(([4], [5, 6, 7, 9], [10, 11])):
        one_by_one.add(ADMINISTRATIVE, 0, round_)
        batched.add(ADMINISTRATIVE, 0, round_)
        for position in positions:
            one_by_one.add(round_, position, 100 + round_)
        batched.add_applications(round_, positions, 100 + round_)
    assert (batched.oldest, batched.last) == (one_by_one.oldest, one_by_one.last) == (max(1, 11 - capacity), 10)
    numbers = range(batched.oldest, 11)
    assert [batched.at(number) for number in numbers] == [one_by_one.at(number) for number in numbers]
    for end in numbers:
        assert batched.last_application(end, end) == one_by_one.last_application(end, end)
