"""Generate docs/reference/rejects.md from the reject reason tables."""

from collections.abc import Iterable

from exchange.records.trading.reject_reasons import REJECT_CATEGORIES, RejectCategory, RejectReason
from gateway.fix.dictionary.tags import BUSINESS_MESSAGE_REJECT, LOGOUT, MARKET_DATA_REQUEST_REJECT, REJECT
from gateway.fix.reject_reasons import NO_REASON, NO_REPLY, SessionRejectReason
from gateway.messages.rejects import REJECT_MAPPINGS, GatewayRejectReason
from ordinal.web.member_api.reject_texts import describe_reject

_INTRODUCTION = """\
# Reject codes

This page lists every reason for which the venue rejects a message, and the remedy. Text(58) begins with a code, as in
`PRICE_OFF_TICK: Price(44) is not a multiple of the tick (9.901; tick size 0.01)`; brackets hold the rejected value and
what is allowed.
Codes and numeric reasons are stable. Sentences may change, except that of `MSG_SEQ_NUM_TOO_LOW`, which standard FIX
engines parse. The metric `ordinal_rejects_total{gateway,code}` counts rejects.

This page is generated from [`rejects.py`](../../gateway/messages/rejects.py) and
[`reject_reasons.py`](../../gateway/fix/reject_reasons.py) by `make docs`.
"""

_REQUESTS = """\
## Order and request rejects

A rejected order is answered with ExecutionReport(8), 150=8, 39=8 and OrdRejReason(103); a rejected cancel or replace
with OrderCancelReject(9), CxlRejReason(102), 434=1 or 2, and the order's current OrdStatus(39). A status request that
finds no order is answered with 150=I, 39=8 and 103=5, whatever the code. A rejected mass cancel is answered with
OrderMassCancelReport(r), 531=0 and MassCancelRejectReason(532): 0 for `UNSUPPORTED_*`, 1 for `UNKNOWN_SYMBOL`, else
99; a rejected mass status request with 150=I, 39=8, 103=99 and 912=Y. Orders and replacements with `THROTTLED`,
`NOT_ENTITLED` or `GATE_CLOSED` are answered with BusinessMessageReject(j), 380=0 and the ClOrdID in 379.

Codes are listed in order of precedence: if several apply, the first is reported. A symbol partition knows only its own
orders and IDs, which matters for `DUPLICATE_CL_ORD_ID` and `UNKNOWN_ORDER`: see
[rules.md](rules.md#ids).

The category says what becomes of the order when a replace is rejected. With *time or load* or *state or limit*, the
replace is [refused](rules.md#refused-replaces), and can still reduce or cancel its order. With *request*, the order is
unchanged. So it is with *state or limit*, if the replace is also wrong in itself, such as a GTD replace with no expiry.
"""

_CATEGORIES = {
    RejectCategory.LOAD: "time or load",
    RejectCategory.STATE: "state or limit",
    RejectCategory.REQUEST: "request",
}

_MEMBER_API = """\
## Rejects in the member API

The [member API](../bots/member-api.md#errors-and-retries) has the same codes, and its `message` is the text above.
For these codes it differs, because it names JSON fields in place of FIX tags.
"""

_SESSION = {
    NO_REPLY: """\
## Disconnects without a reply

The venue does not reply, because a reply would consume a sequence number of a session that may belong to another
client. The reason appears in the gateway's log and in `ordinal status`.
""",
    LOGOUT: """\
## Logouts

The venue sends Logout(5) and disconnects. For a Logon, it checks the credentials first, then the FIX version, the other
fields and the sequence numbers. A rejected Logon does not consume a client sequence number; the Logout consumes one of
the venue's.

If the client may have missed reports, only `RESET_NEEDS_34_1` and `MSG_SEQ_NUM_TOO_LOW` are sent. For the other codes
the venue disconnects without a Logout, because FIX engines would count the Logout as the first missed report. For the
same reason, no Logout is sent while either side is [waiting for a resend](fix.md#logging-out-during-a-resend).
""",
    REJECT: """\
## Session-level rejects

The message is invalid in the connection's FIX version. The venue replies with Reject(3), SessionRejectReason(373) and,
if a tag is at fault, RefTagID(371). FIX 4.2 has no 373 values above 11. The message consumes its sequence number and
has no other effect. Only the first error in the message is reported.
""",
    BUSINESS_MESSAGE_REJECT: """\
## Business rejects

BusinessMessageReject(j) with BusinessRejectReason(380).
""",
    MARKET_DATA_REQUEST_REJECT: """\
## Market data rejects

A MarketDataRequest(V) is rejected as a whole, with MarketDataRequestReject(Y) and, where FIX has a value,
MDReqRejReason(281). A SecurityStatusRequest(e) or SecurityListRequest(x) is rejected with BusinessMessageReject(j) and
the request ID in 379; 380 is 2 for `MD_UNKNOWN_SYMBOL`, 1 for `MD_UNKNOWN_REQUEST_ID`, else 0.
""",
}


def render_rejects_page() -> str:
    """Return the page as Markdown."""
    parts = [_INTRODUCTION, _REQUESTS, _table(("code", "text", "103", "102", "category", "remedy"), _request_rows())]
    parts += [_MEMBER_API, _table(("code", "message"), _member_api_rows())]
    for msg_type, text in _SESSION.items():
        reason = {REJECT: ("373",), BUSINESS_MESSAGE_REJECT: ("380",), MARKET_DATA_REQUEST_REJECT: ("281",)}.get(
            msg_type, ()
        )
        parts += [text, _table(("code", "text", *reason, "remedy"), _session_rows(msg_type, bool(reason)))]
    return "\n".join(parts)


def _request_rows() -> Iterable[tuple[str, ...]]:
    for number, (ord_rej_reason, cxl_rej_reason, sentence, remedy, _) in REJECT_MAPPINGS.items():
        reasons = ("" if reason is None else str(reason) for reason in (ord_rej_reason, cxl_rej_reason))
        code = RejectReason(number)
        yield f"`{code.name}`", sentence, *reasons, _CATEGORIES[REJECT_CATEGORIES[code]], remedy


def _member_api_rows() -> Iterable[tuple[str, ...]]:
    for number, (_, _, sentence, _, _) in REJECT_MAPPINGS.items():
        if (message := describe_reject(RejectReason(number))) != sentence:
            yield f"`{RejectReason(number).name}`", message


def _session_rows(msg_type: bytes, with_reason: bool) -> Iterable[tuple[str, ...]]:
    for reject_reason in (*GatewayRejectReason, *SessionRejectReason):
        if reject_reason.msg_type == msg_type:
            value = "" if reject_reason.reason == NO_REASON else str(reject_reason.reason)
            reason = (value,) if with_reason else ()
            yield f"`{reject_reason.name}`", reject_reason.sentence.format("N", "M"), *reason, reject_reason.remedy


def _table(headings: tuple[str, ...], rows: Iterable[tuple[str, ...]]) -> str:
    lines = [headings, ("---",) * len(headings), *rows]
    return "".join(f"| {' | '.join(cells)} |\n" for cells in lines)


if __name__ == "__main__":
    print(render_rejects_page(), end="")
