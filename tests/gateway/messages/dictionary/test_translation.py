"""Tests translation to other versions and dialects against stock dictionaries and literal bytes."""

from typing import Any

import pytest

from exchange.records.trading.trade_tape import CancelReason
from gateway.fix.dictionary.tags import Version
from gateway.messages.dictionary.translation import translation_to
from gateway.messages.dictionary.wire_format import CANONICAL, Dialect, WireFormat
from gateway.messages.execution_report import render
from tests.gateway.messages.mass_answers import ANSWERS
from tests.kit.dictionaries import translate, validate_in
from tests.kit.records import amend
from tests.kit.reports import (
    ACCEPTED,
    CANCELED,
    FILL,
    LAST_FILL,
    REJECTED,
    REPLACED,
    REPORTS,
    RESTATED,
    STATUS,
    UNSOLICITED,
)
from tests.kit.wire import soh, text

OTHERS = (Version.FIX_4_2, Version.FIX_5_0_SP2)
AT = "60=20260105-09:00:00.123|"
TERMS = "1=acc|55=ABC|54=1|40=2|59=1|38=10|44=9.90|"


def test_canonical_format_needs_no_translation() -> None:
    assert translation_to(CANONICAL) is None
    assert translation_to(WireFormat("FIX.4.4", "strict", 3)) is not None


@pytest.mark.parametrize("version", OTHERS)
def test_reports_pass_quickfix_validation_in_each_version(version: Version) -> None:
    for record in REPORTS:
        validate_in(version, *translate(version, *render(record, "sym-1", "CL1")))


@pytest.mark.parametrize("version", OTHERS)
def test_mass_replies_pass_quickfix_validation_in_each_version(version: Version) -> None:
    for msg_type, body in ANSWERS:
        validate_in(version, *translate(version, msg_type.encode(), soh(body)))


NO_FILL = "32=0|31=0|"
OF_4_2 = [
    (ACCEPTED, f"17=sym-1-41-0|150=0|39=0|11=A1|{TERMS}151=10|14=0|6=0|{AT}20=0|{NO_FILL}"),
    (FILL, f"17=sym-1-57-1|150=1|39=1|11=A1|{TERMS}32=3|31=9.89|151=6|14=4|6=9.8925|75=20260105|{AT}20=0|"),
    (LAST_FILL, f"17=sym-1-57-1|150=2|39=2|11=A1|{TERMS}32=6|31=9.90|151=0|14=10|6=9.9|75=20260105|{AT}20=0|"),
    (CANCELED, f"17=sym-1-60-0|150=4|39=4|11=C1|41=A1|{TERMS}151=0|14=4|6=9.8925|{AT}20=0|{NO_FILL}"),
    (REPLACED, f"17=sym-1-60-0|150=5|39=1|11=C1|41=A1|{TERMS}151=6|14=4|6=9.8925|{AT}20=0|{NO_FILL}"),
    (REJECTED, f"17=sym-1-41-0|150=8|39=8|103=0|11=A1|55=ABC|54=1|151=0|14=0|6=0|{AT}"
     f"58=PRICE_OFF_TICK: Price(44) is not a multiple of the tick (9.901)|20=0|38=0|{NO_FILL}"),
    (amend(UNSOLICITED, reason=CancelReason.OPERATOR), f"17=sym-1-60-0|150=4|39=4|11=A1|{TERMS}151=0|14=0|6=0|{AT}"
     f"58=OPERATOR: canceled by the operator of the venue|20=0|{NO_FILL}"),
    (RESTATED, f"17=sym-1-60-4|150=D|39=1|11=A1|{TERMS}151=6|14=4|6=9.8925|{AT}378=1|20=0|{NO_FILL}"),
    (STATUS, f"17=0|150=1|39=1|11=A1|{TERMS}151=6|14=4|6=9.8925|{AT}20=3|{NO_FILL}"),
]  # fmt: skip


@pytest.mark.parametrize(("record", "expected"), OF_4_2)
def test_fix_4_2_has_exec_trans_type_its_own_exec_types_and_milliseconds(
    record: tuple[Any, ...], expected: str
) -> None:
    msg_type, body = translate(Version.FIX_4_2, *render(record, "sym-1", "CL1"))
    assert f"35={text(msg_type)}|{text(body)}" == f"35=8|37=sym-1-41|{expected}"


def test_extended_dialect_adds_aggressor_and_trade_ids() -> None:
    msg_type, body = translate(Version.FIX_4_4, *render(FILL, "sym-1", "CL1"), Dialect.EXTENDED)
    assert text(body).endswith(f"|{AT[:-1]}456|880=sym-1-57-T2|1003=sym-1-57-T2|1057=N|")
    validate_in(Version.FIX_5_0_SP2, msg_type, body.replace(b"1003=sym-1-57-T2\x01", b""))  # 35=8 has no TradeID


@pytest.mark.parametrize(("version", "reason"), [(Version.FIX_4_4, 0), (Version.FIX_5_0_SP2, 99)])
def test_quickfixj_dialect_has_a_one_digit_mass_cancel_reject_reason_in_fix_4_4(version: Version, reason: int) -> None:
    _, body = translate(version, b"r", soh("37=NONE|11=MC1|530=7|531=0|532=99|533=0|"), Dialect.QUICKFIXJ)
    assert f"|531=0|532={reason}|533=0|" in text(body)


def test_business_reject_is_unchanged_in_fix_5() -> None:
    """The public FIX 5.0 SP2 acceptance cases require this."""
    rejected = soh("45=2|372=8|380=3|58=x|")
    assert translate(Version.FIX_5_0_SP2, b"j", rejected) == (b"j", rejected)
    throttled = soh("45=2|372=D|379=A1|380=0|58=x|")
    assert translate(Version.FIX_5_0_SP2, b"j", throttled) == (b"j", throttled)


def test_message_undefined_in_version_becomes_news() -> None:
    actual = translate(Version.FIX_4_2, b"r", soh("37=sym-1-9|11=MC1|530=7|531=7|533=2|"))
    news = "148=MsgType r, which this version of FIX has not|33=1|58=37=sym-1-9 11=MC1 530=7 531=7 533=2|"
    assert actual == (b"B", soh(news))
    validate_in(Version.FIX_4_2, *actual)
    header = soh("97=Y|57=DESK|")
    assert translate(Version.FIX_4_2, b"r", header + soh("37=sym-1-9|11=MC1|530=7|531=7|533=2|")) == (
        b"B",
        header + soh(news),
    )
