"""docs/reference/rejects.md, made of the rejection table: `python -m operations.fix_tools.rejects_page > docs/reference/rejects.md`."""

from collections.abc import Iterable

from exchange.records.trading.reject_reasons import RejectReason
from gateway.fix.dictionary.tags import BUSINESS_MESSAGE_REJECT, LOGOUT, REJECT
from gateway.fix.reject_reasons import SILENCE, SessionRejectReason
from gateway.messages.order_rejects import REJECT_MAPPINGS

_INTRODUCTION = """\
# Rejections

What the venue says when it does not do what a member asks, and what to do about it. Text(58) begins with a code, as in
`PRICE_OFF_TICK: Price(44) is not a multiple of the tick (9.901; tick size 0.01)`; brackets hold the rejected value and
what is allowed.
Programs may rely on codes and numbers; sentences may change, but for that of `MSG_SEQ_NUM_TOO_LOW`, which stock engines
read. `ordinal_rejects_total{gateway,code}` counts them.

This page is made of [`rejection_table.py`](../../gateway/fix/reject_reasons.py) by
`python -m operations.fix_tools.rejects_page > docs/reference/rejects.md`.
"""

_REQUESTS = """\
## Orders and requests on them

A rejected order is answered with ExecutionReport(8), 150=8, 39=8 and OrdRejReason(103); a rejected cancel or replacement
with OrderCancelReject(9), CxlRejReason(102), 434=1 or 2, and the order's true OrdStatus(39). A status request that
finds no order is answered with 150=I, 39=8 and 103=5, whatever the code. A rejected mass cancel is answered with
OrderMassCancelReport(r), 531=0 and MassCancelRejectReason(532): 0 for `UNSUPPORTED_*`, 1 for `UNKNOWN_SYMBOL`, else
99; a rejected mass status request with 150=I, 39=8, 103=99 and 912=Y. Orders and replacements with `THROTTLED`,
`NOT_ENTITLED` or `GATE_CLOSED` are answered with BusinessMessageReject(j), 380=0 and the ClOrdID in 379.

In order of precedence: when several hold, the first is given. A symbol partition knows its own orders and ids only,
which matters for `DUPLICATE_CL_ORD_ID` and `UNKNOWN_ORDER`: see [rules.md](../members/rules.md#ids).
"""

_SESSION = {
    SILENCE: """\
## Connections closed without a word

An answer would use a number of a session that may be somebody else's. The reason stands in the gateway's log and in
`ordinal status`. In the order in which they are judged.
""",
    LOGOUT: """\
## Logouts

The venue says Logout(5) and closes. Those up to `MSG_SEQ_NUM_TOO_LOW` reject a Logon, in this order of precedence; a
rejected Logon moves no number of the client, and the Logout takes one of the venue's. To a client that may lack reports
only `RESET_NEEDS_34_1` and `MSG_SEQ_NUM_TOO_LOW` are said; otherwise the connection is closed without a word, because
engines would take the Logout for the first report that they lack. For the same reason no Logout goes out while one end
waits for messages that the other sends again.
""",
    REJECT: """\
## Rejects

The message breaks the version of FIX that the connection speaks. It is answered with Reject(3), SessionRejectReason
(373) and, where a tag is at fault, RefTagID(371); FIX 4.2 has no 373 above 11. Its number is used, and nothing else
comes of it. The first fault in the message is named.
""",
    BUSINESS_MESSAGE_REJECT: """\
## Business rejects

BusinessMessageReject(j) with BusinessRejectReason(380).
""",
}


def rejections_page() -> str:
    """The whole page."""
    parts = [_INTRODUCTION, _REQUESTS, _table(("code", "says", "103", "102", "what to do"), _request_rows())]
    for msg_type, text in _SESSION.items():
        reason = {REJECT: ("373",), BUSINESS_MESSAGE_REJECT: ("380",)}.get(msg_type, ())
        parts += [text, _table(("code", "says", *reason, "what to do"), _session_rows(msg_type, bool(reason)))]
    return "\n".join(parts)


def _request_rows() -> Iterable[tuple[str, ...]]:
    for number, (ord_rej_reason, cxl_rej_reason, sentence, remedy) in REJECT_MAPPINGS.items():
        reasons = ("" if reason is None else str(reason) for reason in (ord_rej_reason, cxl_rej_reason))
        yield f"`{RejectReason(number).name}`", sentence, *reasons, remedy


def _session_rows(msg_type: bytes, with_reason: bool) -> Iterable[tuple[str, ...]]:
    for reject_reason in SessionRejectReason:
        if reject_reason.msg_type == msg_type:
            reason = (str(reject_reason.reason),) if with_reason else ()
            yield f"`{reject_reason.name}`", reject_reason.sentence.format("N", "M"), *reason, reject_reason.remedy


def _table(heads: tuple[str, ...], rows: Iterable[tuple[str, ...]]) -> str:
    lines = [heads, ("---",) * len(heads), *rows]
    return "".join(f"| {' | '.join(cells)} |\n" for cells in lines)


if __name__ == "__main__":
    print(rejections_page(), end="")
