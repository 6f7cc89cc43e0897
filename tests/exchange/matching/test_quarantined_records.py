"""The matcher's response to a record that the operator has quarantined."""

from typing import Any

import pytest

from exchange.records.codec import encode
from exchange.records.registry import decode_record
from exchange.records.trading.order_entry import SessionDisconnected
from tests.kit.records import cancel_order, mass_cancel
from tests.kit.symbol_partition import BUY, SymbolPartition, outcomes

ORDERS = "orders/ACME/ACME-1"


def quarantine(stream: str, payload: bytes) -> list[Any]:
    partition = SymbolPartition()
    partition.order("ACME-1", "A", BUY, 10, 990)
    return [decode_record(output) for _, output in partition.matcher.reject_quarantined(40, stream, 3, 1, 2, payload)]


def test_cancels_are_rejected_with_the_state_of_their_orders() -> None:
    (single,) = quarantine(ORDERS, encode(cancel_order("\xff", orig_cl_ord_id="A")))
    assert (single.reject_reason.name, single.order_position, single.ord_status.name) == ("QUARANTINED", 5, "NEW")
    (mass,) = quarantine(ORDERS, encode(mass_cancel("M")))
    assert (mass.reject_reason.name, mass.orders) == ("QUARANTINED", 0)


@pytest.mark.parametrize(
    ("stream", "payload", "expected"),
    [
        ("clock", b"", ["InputRejected", "MatcherHeartbeat"]),
        ("clock", b"?", ["InputRejected"]),
        (ORDERS, b"", ["InputRejected"]),
        (ORDERS, encode(SessionDisconnected(1, 1, 1, True)), ["InputRejected"]),
        (ORDERS, encode(cancel_order("\u0100", orig_cl_ord_id="A")), ["InputRejected"]),
        ("orders/ACME/", encode(cancel_order("X", orig_cl_ord_id="A")), ["InputRejected"]),
    ],
)
def test_record_that_no_session_can_receive_is_rejected_as_input(
    stream: str, payload: bytes, expected: list[str]
) -> None:
    assert outcomes(quarantine(stream, payload)) == expected
