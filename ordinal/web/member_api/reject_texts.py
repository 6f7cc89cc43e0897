"""Rewords the venue's rejects for the member API, with JSON field names and no FIX terms. Sans-I/O.

A reject's text has two parts, and both were written for FIX. The sentence comes from the gateway's table of reject
reasons, and the detail from the reject's record.
"""

import re

from exchange.records.trading.reject_reasons import RejectReason
from gateway.messages.rejects import REJECT_MAPPINGS

_JSON_NAMES = {
    "Account": "account",
    "ClOrdID": "client_order_id",
    "DisplayQty": "display_quantity",
    "ExpireDate": "expire_date",
    "ExpireTime": "expire_time",
    "MaxFloor": "display_quantity",
    "MinQty": "min_quantity",
    "OrderID": "order_id",
    "OrderQty": "quantity",
    "OrdType": "type",
    "Price": "price",
    "Side": "side",
    "StopPx": "stop_price",
    "Symbol": "symbol",
    "TimeInForce": "time_in_force",
}
_FIELD = re.compile(rf"\b({'|'.join(_JSON_NAMES)})\(\d+\)|\b(ClOrdID|MaxFloor)\b")
_OTHER_FIX_TERM = re.compile(r"\w\(\w+\)|\btags? \d|\b\d+=|\b(Logon|Logouts?|TestRequest|MsgSeqNum|SendingTime)\b")
_DETAILS_WITH_FIX_VALUES = (
    RejectReason.UNSUPPORTED_SCOPE,
    RejectReason.UNSUPPORTED_SIDE,
    RejectReason.UNSUPPORTED_ORDER_TYPE,
    RejectReason.UNSUPPORTED_TIME_IN_FORCE,
    RejectReason.INVALID_EXPIRY,
    RejectReason.ORDER_MISMATCH,
)
"""The reject reasons whose details are left out, because they quote FIX values such as "side 1" or a FIX timestamp."""
_SCRIPTED_TEXT = re.compile(r"(?:^|\x01)58=([^\x01]+)")


def translate(text: str) -> str:
    """Return a text with JSON names in place of FIX fields, or "" if it is about something that only FIX has."""
    text = _FIELD.sub(lambda field: _JSON_NAMES[field[1] or field[2]], text)
    return "" if _OTHER_FIX_TERM.search(text) else text


def describe_reject(reason: RejectReason, detail: str = "") -> str:
    """Return the `message` of a reject. `detail` comes from the reject's record, and may use FIX terms."""
    mapping = REJECT_MAPPINGS[reason]
    sentence = mapping.api_sentence or translate(mapping.sentence)
    detail = "" if reason in _DETAILS_WITH_FIX_VALUES else translate(detail)
    return f"{sentence} ({detail})" if detail else sentence


def explain_scripted_reject(fix_fields: str) -> tuple[str, str]:
    """Return the code and the message of a reject that a sandbox rule has scripted.

    They come from Text(58), which has the form `CODE: message`, or is only a message.
    """
    if (text := _SCRIPTED_TEXT.search(fix_fields)) is None:
        return RejectReason.SCRIPTED.name, describe_reject(RejectReason.SCRIPTED)
    written = text[1].encode("latin-1", "replace").decode(errors="replace")  # a record has one character for each byte
    code, _, message = written.partition(": ")
    if code not in RejectReason.__members__:
        return RejectReason.SCRIPTED.name, written
    return code, translate(message) or describe_reject(RejectReason[code])
