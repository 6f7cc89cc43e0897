"""Tests the out-of-sequence queue and the tracking of our ResendRequest."""

from gateway.fix.codec.fields import FieldViolation
from gateway.fix.session.inbound_gap import InboundGap, InboundMessage


def message(number: int) -> InboundMessage:
    return InboundMessage({b"34": b"%d" % number}, handled=False)


def test_no_request_without_gap() -> None:
    gap = InboundGap(3, 1_000)
    assert not gap.start_request(2, 10)
    assert (gap.requested_until, gap.highest) == (0, 0)


def test_gap_is_requested_once() -> None:
    gap = InboundGap(3, 1_000)
    gap.enqueue(5, message(5))
    assert gap.start_request(2, 10)
    assert (gap.requested_until, gap.highest, gap.progress_at) == (4, 5, 10)
    gap.enqueue(6, message(6))
    assert not gap.start_request(2, 11)
    gap.advance(3, 12)
    assert not gap.start_request(3, 12)
    assert gap.progress_at == 12
    gap.advance(3, 13)
    assert gap.progress_at == 12
    assert (gap.pop(4), gap.pop(5), gap.pop(5), gap.pop(6)) == (None, message(5), None, message(6))
    gap.advance(7, 14)
    assert (gap.requested_until, gap.highest) == (0, 0)
    assert not gap.start_request(7, 14)


def test_messages_beyond_limit_are_dropped_and_requested() -> None:
    gap = InboundGap(2, 1_000)
    for number in (4, 5, 6, 5):
        gap.enqueue(number, message(number))
    assert gap.start_request(2, 10)
    assert gap.requested_until == 3
    assert [gap.pop(number) for number in (4, 5, 6)] == [message(4), message(5), None]
    gap.advance(6, 11)
    assert (gap.requested_until, gap.highest) == (0, 6)
    assert gap.start_request(6, 11)
    assert gap.requested_until == 6


def test_first_message_with_a_seq_num_is_kept() -> None:
    gap = InboundGap(2, 1_000)
    gap.enqueue(4, message(4))
    gap.enqueue(4, message(99))
    assert gap.pop(4) == message(4)


def test_skipped_messages_are_discarded() -> None:
    gap = InboundGap(5, 1_000)
    for number in (4, 6, 9):
        gap.enqueue(number, message(number))
    assert gap.start_request(2, 10)
    gap.discard_before(7)
    gap.advance(7, 11)
    assert [gap.pop(number) for number in (4, 6, 9)] == [None, None, message(9)]
    assert gap.start_request(7, 11)
    gap.discard_before(20)
    gap.advance(20, 12)
    assert (gap.highest, gap.requested_until) == (0, 0)


def test_byte_limit_drops_messages_until_queue_drains() -> None:
    gap = InboundGap(10, 2 * len("34=4|"))
    for number in (4, 5, 6):
        gap.enqueue(number, message(number))
    assert (gap.pop(4), gap.pop(6)) == (message(4), None)
    gap.enqueue(7, message(7))
    gap.discard_before(6)
    gap.enqueue(8, InboundMessage({b"34": b"8"}, FieldViolation(None, b"", "", {b"34": b"8"}), handled=False))
    gap.enqueue(9, message(9))
    assert [gap.pop(number) is None for number in (5, 7, 8, 9)] == [True, False, False, True]
