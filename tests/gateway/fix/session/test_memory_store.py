"""Tests the in-memory store of outbound messages."""

from tests.kit.wire import Venue, at, from_client


def test_store_keeps_the_latest_messages_until_a_reset() -> None:
    venue = Venue(capacity=2)
    venue.log_on()
    for second in range(3):
        venue.session.send_stored(b"8", b"17=%d\x01" % second, at(second))
        venue.session.send_transient(b"B", b"148=x\x01", at(second))
    assert venue.store.find(1, 7) == [(4, at(1).wall, b"8", b"17=1\x01"), (6, at(2).wall, b"8", b"17=2\x01")]
    assert venue.store.find(5, 5) == []
    venue.feed(from_client("A", 1, "98=0|108=30|141=Y|"))
    assert venue.store.find(1, 7) == []
