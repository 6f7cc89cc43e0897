"""Questions of drop copies that have a part of a participant's orders, and what they may learn."""

from typing import Any

import pytest

from exchange.records.codec import encode
from exchange.records.kinds import Kind
from exchange.records.trading.order_entry import (
    mass_cancel,
    mass_status_request,
    new_order,
    scoped_status_request,
    status_request,
)
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import StatusUnknown
from tests.exchange.symbol_partition.tape import BUY, EPOCH, SELL, SymbolPartition, outcomes, tape_record

TARGETS = ("sym-1", "sym-2")
UNKNOWN_ORDER = RejectReason.UNKNOWN_ORDER
HOUSE, ACME_2 = (("HOUSE",), ()), ((), ("ACME-2",))


def test_a_drop_copy_learns_of_no_order_that_it_does_not_have() -> None:
    """One that exists is answered like one that never did, and is neither listed nor counted."""
    partition = SymbolPartition()
    partition.order("ACME-1", "A1", BUY, 10, 980, account="HOUSE")
    partition.order("ACME-1", "A2", BUY, 10, 970)
    partition.order("ACME-2", "A3", BUY, 10, 960)
    partition.order("ACME-2", "A4", BUY, 10, 950)
    partition.cancel("ACME-2", "C4", "A4", BUY)

    def answers(scope: tuple[tuple[str, ...], tuple[str, ...]], question: Any) -> list[Any]:
        asked = scoped_status_request(EPOCH, 9, *scope, encode(question))
        return partition.put("orders/ACME/DESK-DC", asked)

    def told(scope: tuple[tuple[str, ...], tuple[str, ...]], cl_ord_id: str, side: int = BUY) -> Any:
        (answer,) = answers(scope, status_request(EPOCH, 9, "Q", cl_ord_id, None, "ALFA", side))
        return answer.reject_reason if isinstance(answer, StatusUnknown) else (answer.session, answer.ord_status)

    assert [told(HOUSE, name) for name in ("A1", "A2", "A3", "A4", "A9")] == [("DESK-DC", 0), *[UNKNOWN_ORDER] * 4]
    assert [told(ACME_2, name) for name in ("A1", "A2", "A3", "A4", "A9")] == [
        UNKNOWN_ORDER, UNKNOWN_ORDER, ("DESK-DC", 0), ("DESK-DC", 4), UNKNOWN_ORDER,
    ]  # fmt: skip
    assert (told(HOUSE, "A1", SELL), told(HOUSE, "A2", SELL)) == (RejectReason.ORDER_MISMATCH, UNKNOWN_ORDER)
    every = mass_status_request(EPOCH, 9, "Q", 7, None, None, True, TARGETS)
    for scope, listed in ((HOUSE, ["A1"]), (ACME_2, ["A3"]), ((("HOUSE",), ("ACME-2",)), ["A1", "A3"]), (((), ()), [])):
        *orders, last = answers(scope, every)
        assert ([order.cl_ord_id for order in orders], last.orders) == (listed, len(listed))


@pytest.mark.parametrize(
    "fields",
    [
        scoped_status_request(1, 2, ("HOUSE",), (), encode(mass_cancel(1, 2, "M1", 7, None, None, True, TARGETS))),
        scoped_status_request(1, 2, ("HOUSE",), (), encode(new_order(1, 2, "A9", "HOUSE", "ALFA", 1, 2, 0, 10, 990))),
        scoped_status_request(1, 2, ("HOUSE", 7), (), encode(status_request(1, 2, "Q", "A1", None, "ALFA", 1))),  # type: ignore
        scoped_status_request(-1, 2, (), (), encode(status_request(1, 2, "Q", "A1", None, "ALFA", 1))),
        scoped_status_request(1, 2, (), (), b"\xc1"),
    ],
)
def test_nothing_but_questions_is_taken_from_a_drop_copy(fields: Any) -> None:
    partition = SymbolPartition()
    partition.order("ACME-1", "A1", BUY, 10, 980, account="HOUSE")
    assert outcomes(partition.put("orders/ACME/DESK-DC", fields)) == ["InputRejected"]


def test_a_quarantined_question_of_a_drop_copy_is_answered() -> None:
    partition = SymbolPartition()
    question = encode(status_request(EPOCH, 9, "Q", "A1", None, "ALFA", BUY))
    payload = encode(scoped_status_request(EPOCH, 9, *HOUSE, question))
    ((_, told),) = partition.matcher.reject_quarantined(40, "orders/ACME/DESK-DC", 0, 1, 2, payload)
    assert tape_record(told) == StatusUnknown(
        Kind.STATUS_UNKNOWN, 40, 0, 2, "ACME", "DESK-DC", EPOCH, 9, "Q", "A1", "ALFA", BUY, RejectReason.QUARANTINED
    )
