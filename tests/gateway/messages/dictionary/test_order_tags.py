"""Tests that resent orders and orders with unsupported fields use the slow path."""

from importlib.resources import as_file, files

import pytest
import quickfix

from gateway.fix.codec.messages import ApplicationMessage, SlowPathRequest
from gateway.messages.dictionary.field_table import FIELDS
from gateway.messages.dictionary.inbound import application_message, describe_unsupported_field
from tests.kit.wire import fields_of

HARMLESS = "1=H|11=A1|15=EUR|18=5 1|21=1|38=10|40=2|43=N|44=9.90|47=A|58=x|60=now|81=0|97=N|100=XX|207=XX|423=2|453=1|"


@pytest.mark.parametrize(
    ("body", "term"),
    [
        ("", None),
        ("99=9.50|111=5|1138=5|18=6|126=now|432=20260106|2362=K|2964=1|", None),
        ("63=2|210=5|", b"SettlType(63)=2; omit it or send 0"),
        ("210=5|63=2|", b"MaxShow(210)=5; omit it"),
        ("423=1|", b"PriceType(423)=1; omit it or send 2"),
        ("168=now|", b"EffectiveTime(168)=now; omit it"),
        ("1088=5|", b"RefreshQty(1088)=5; omit it"),
        ("957=1\x01958=A\x01|", b"NoStrategyParameters(957)=1; omit it"),
    ],
)
def test_order_with_unsupported_field_uses_slow_path(body: str, term: bytes | None) -> None:
    fields = fields_of(HARMLESS) | fields_of(body)
    assert describe_unsupported_field(b"D", fields) == term
    for msg_type in (b"D", b"G"):
        expected = ApplicationMessage if term is None else SlowPathRequest
        made = application_message(7, msg_type, fields, 2)
        assert made == expected(7, msg_type, fields, 2)
    assert type(application_message(7, b"F", fields, 2)) is ApplicationMessage, "cancels are not checked"


@pytest.mark.parametrize("flag", ["43=Y|", "97=Y|"])
def test_resent_order_uses_slow_path(flag: str) -> None:
    assert type(application_message(7, b"D", fields_of(HARMLESS) | fields_of(flag), 2)) is SlowPathRequest


def test_ignored_tags_exempt_neither_instructions_nor_tags_that_the_venue_reads() -> None:
    ignored = frozenset((b"44", b"200", b"1084", b"8000"))
    fields = fields_of(HARMLESS + "200=202612|8000=x|")
    assert type(application_message(7, b"D", fields, 2, ignored)) is ApplicationMessage
    order = application_message(7, b"D", fields | {b"1084": b"K"}, 2, ignored)
    assert (type(order), order.fields) == (SlowPathRequest, fields_of(HARMLESS + "1084=K|"))


def test_tag_names_match_the_standard() -> None:
    with as_file(files("fixcore") / "specs" / "FIX50SP2.xml") as path:
        standard = quickfix.DataDictionary(str(path))
    names = {tag: standard.getFieldName(int(tag), "")[0] for tag in FIELDS}
    not_in_fix_5 = [b"20", b"47", b"204", b"205", b"8013"]
    assert [tag for tag, field in FIELDS.items() if field.name != names[tag]] == not_in_fix_5
