"""Status requests from drop-copy sessions whose scope covers only some of a participant's orders."""

from typing import Any

import pytest

from exchange.records.codec import encode
from exchange.records.trading.order_entry import (
    ScopedStatusRequest,
)
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import StatusUnknown, decode_tape
from tests.kit.records import mass_cancel, mass_status_request, new_order, status_request
from tests.kit.symbol_partition import BUY, SELL, SEQ_INDEX, SymbolPartition, outcomes

TARGETS = ("sym-1", "sym-2")
UNKNOWN_ORDER = RejectReason.UNKNOWN_ORDER
HOUSE, ACME_2 = (("HOUSE",), ()), ((), ("ACME-2",))


def test_out_of_scope_orders_are_hidden() -> None:
    """An out-of-scope order is reported as unknown, and is neither listed nor counted."""
    partition = SymbolPartition()
    partition.order("ACME-1", "A1", BUY, 10, 980, account="HOUSE")
    partition.order("ACME-1", "A2", BUY, 10, 970)
    partition.order("ACME-2", "A3", BUY, 10, 960)
    partition.order("ACME-2", "A4", BUY, 10, 950)
    partition.cancel("ACME-2", "C4", "A4", BUY)

    def send(scope: tuple[tuple[str, ...], tuple[str, ...]], request: Any) -> list[Any]:
        scoped = ScopedStatusRequest(*scope, request)
        return partition.put("orders/ACME/DESK-DC", scoped)

    def status_of(scope: tuple[tuple[str, ...], tuple[str, ...]], cl_ord_id: str, side: int = BUY) -> Any:
        (response,) = send(
            scope, status_request(cl_ord_id, request_id="Q", side=side, sequence_index=SEQ_INDEX, msg_seq_num=9)
        )
        return (
            response.reject_reason if isinstance(response, StatusUnknown) else (response.session, response.ord_status)
        )

    assert [status_of(HOUSE, name) for name in ("A1", "A2", "A3", "A4", "A9")] == [("DESK-DC", 0), *[UNKNOWN_ORDER] * 4]
    assert [status_of(ACME_2, name) for name in ("A1", "A2", "A3", "A4", "A9")] == [
        UNKNOWN_ORDER, UNKNOWN_ORDER, ("DESK-DC", 0), ("DESK-DC", 4), UNKNOWN_ORDER,
    ]  # fmt: skip
    assert (status_of(HOUSE, "A1", SELL), status_of(HOUSE, "A2", SELL)) == (RejectReason.ORDER_MISMATCH, UNKNOWN_ORDER)
    mass_request = mass_status_request(
        "Q", whole_participant=True, targets=TARGETS, sequence_index=SEQ_INDEX, msg_seq_num=9
    )
    for scope, listed in ((HOUSE, ["A1"]), (ACME_2, ["A3"]), ((("HOUSE",), ("ACME-2",)), ["A1", "A3"]), (((), ()), [])):
        *orders, last = send(scope, mass_request)
        assert ([order.cl_ord_id for order in orders], last.orders) == (listed, len(listed))


@pytest.mark.parametrize(
    "fields",
    [
        ScopedStatusRequest(("HOUSE",), (), mass_cancel("M1", whole_participant=True, targets=TARGETS, msg_seq_num=2)),
        ScopedStatusRequest(
            ("HOUSE",), (), new_order("A9", BUY, quantity=10, price=990, account="HOUSE", msg_seq_num=2)
        ),
        ScopedStatusRequest(("HOUSE", 7), (), status_request("A1", request_id="Q", msg_seq_num=2)),
        ScopedStatusRequest((), (), status_request("A1", request_id="Q", sequence_index=-1, msg_seq_num=2)),
        ScopedStatusRequest((), (), b"\xc1"),
    ],
)
def test_only_well_formed_status_requests_are_accepted(fields: Any) -> None:
    partition = SymbolPartition()
    partition.order("ACME-1", "A1", BUY, 10, 980, account="HOUSE")
    assert outcomes(partition.put("orders/ACME/DESK-DC", fields)) == ["InputRejected"]


def test_quarantined_scoped_request_gets_a_reject() -> None:
    partition = SymbolPartition()
    request = status_request("A1", request_id="Q", sequence_index=SEQ_INDEX, msg_seq_num=9)
    payload = encode(ScopedStatusRequest(*HOUSE, request))
    ((_, reject),) = partition.matcher.reject_quarantined(40, "orders/ACME/DESK-DC", 0, 1, 2, payload)
    assert decode_tape(reject) == StatusUnknown(
        cause=40,
        ordinal=0,
        transact_time=2,
        participant="ACME",
        session="DESK-DC",
        route=b"",
        sequence_index=SEQ_INDEX,
        msg_seq_num=9,
        request_id="Q",
        cl_ord_id="A1",
        symbol="ALFA",
        side=BUY,
        reject_reason=RejectReason.QUARANTINED,
    )
