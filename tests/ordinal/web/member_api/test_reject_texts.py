"""No reject of the member API refers to FIX."""

import re

import pytest

from exchange.records.trading.reject_reasons import RejectReason
from gateway.messages.dictionary.field_table import FIELDS
from ordinal.web.member_api.reject_texts import describe_reject, explain_scripted_reject

FIX_TERM = re.compile("|".join([r"\d|\bFIX\b|\btag\b", *(rf"\b{field.name}\b" for field in FIELDS.values())]))


def test_every_reason_has_a_sentence_without_fix_terms() -> None:
    messages = {reason.name: describe_reject(reason) for reason in RejectReason}
    assert {code: text for code, text in messages.items() if not text or FIX_TERM.search(text)} == {}


@pytest.mark.parametrize(
    ("code", "detail", "message"),
    [
        ("PRICE_OFF_TICK", "9.5; tick size 1", "price is not a multiple of the tick (9.5; tick size 1)"),
        (
            "NOTIONAL_TOO_SMALL",
            "MaxFloor value 1 USD, limit 5 USD",
            "the order's value is below the instrument's minimum (display_quantity value 1 USD, limit 5 USD)",
        ),
        ("UNKNOWN_SYMBOL", "no instrument has SecurityID(48)=X", "symbol is not listed on this venue"),
        ("UNSUPPORTED_TIME_IN_FORCE", "3; allowed: 0, 1, 2", "time_in_force is not supported for this request"),
        ("ORDER_MISMATCH", "the order has symbol A, side 1", "symbol, side or account differs from the order's"),
        ("KILL_SWITCH", "tag 5001=A; omit it", "the operator has blocked order entry"),
    ],
)
def test_a_detail_is_translated_or_left_out(code: str, detail: str, message: str) -> None:
    assert describe_reject(RejectReason[code], detail) == message


def test_a_sandbox_rule_can_repeat_a_reject_of_the_venue() -> None:
    fields = "103=99\x0158=PRICE_OFF_TICK: Price(44) is not a multiple of the tick\x01"
    assert explain_scripted_reject(fields) == ("PRICE_OFF_TICK", "price is not a multiple of the tick")
