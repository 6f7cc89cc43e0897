"""A request that fails admission keeps its possible-duplicate flags, and a replace its terms."""

from exchange.records.trading.order_entry import RefusedReplace
from exchange.records.trading.reject_reasons import RejectReason
from gateway.fix.codec.messages import ApplicationMessage, SlowPathRequest
from gateway.limits import GatewayLimits
from gateway.order_entry.admission import Throttle, admit
from gateway.order_entry.converter import RequestConverter, SessionReject
from tests.gateway.order_entry.requests import ENTERED, FIELDS, SECOND, Reference
from tests.kit.records import invalid_order, poss_dup_request, session_set
from tests.kit.wire import NINE_O_CLOCK


def test_throttled_order_keeps_its_poss_resend_flag() -> None:
    throttle = Throttle(GatewayLimits(throttle_orders=1, throttle_burst=1))
    session = session_set("CL1", home_partition="sym-9").session
    entry = RequestConverter({"sym-1": Reference(ALFA=(1, 2, 1, 0))})
    fields = FIELDS["D"] | {"97": "Y", "52": "20260105-09:00:00"}
    order = SlowPathRequest(5, b"D", {tag.encode(): value.encode() for tag, value in fields.items()}, 7)
    results = []
    for _ in range(2):
        record, must_log_out = admit(entry, session, throttle, order, 0, 0)
        assert not isinstance(record, SessionReject)
        results.append((*record, must_log_out))
    rejected = invalid_order("A1", RejectReason.THROTTLED, sequence_index=7, msg_seq_num=5)
    assert results == [
        (
            ("sym-1",),
            poss_dup_request(ENTERED, sending_time=NINE_O_CLOCK, stale_after=30 * SECOND, poss_resend=True),
            False,
        ),
        (
            ("sym-1",),
            poss_dup_request(rejected, sending_time=NINE_O_CLOCK, stale_after=30 * SECOND, poss_resend=True),
            False,
        ),
    ]


def test_last_breach_logs_out_even_if_the_order_also_gets_a_session_reject() -> None:
    throttle = Throttle(GatewayLimits(throttle_orders=1, throttle_burst=1, throttle_breaches=1))
    converter, session = RequestConverter({"sym-1": Reference(ALFA=(1, 2, 1, 0))}), session_set("CL1").session
    fields = FIELDS["D"] | {"11": "A" * 1_000}
    order = ApplicationMessage(5, b"D", {tag.encode(): value.encode() for tag, value in fields.items()}, 7)
    results = [admit(converter, session, throttle, order, 0, 0) for _ in range(3)]
    assert [type(outcome) for outcome, _ in results] == [SessionReject] * 3
    assert [must_log_out for _, must_log_out in results] == [False, False, True]


def test_refused_replace_keeps_its_terms() -> None:
    reference = Reference(ALFA=(1, 2, 1, 0))
    replace = ApplicationMessage(5, b"G", {tag.encode(): value.encode() for tag, value in FIELDS["G"].items()}, 7)
    session = session_set("CL1").session
    (_, record), _ = admit(RequestConverter({"sym-1": reference}), session, None, replace, 0, 0, stalled=["sym-1"])
    assert (type(record), record.reject_reason) == (RefusedReplace, RejectReason.GATE_CLOSED)
