"""Requests that name their instrument by SecurityID(48), from FIX text to FIX text."""

import pytest

from exchange.records.codec import encode
from exchange.records.trading.reference_data import InstrumentDelisted
from tests.kit.records import instrument_set
from tests.kit.sans_io_venue import SansIoVenue
from tests.kit.wire import split_tags, stamp

ISIN = "48=GB00BH4HKS39|22=4|"
TERMS = f"54=1|60={stamp(0)}|38=10|40=2|44=1.00|"


def open_venue(begin_string: str = "FIX.4.4") -> SansIoVenue:
    venue = SansIoVenue(begin_string=begin_string)
    listing = instrument_set("VOD LN", identifiers={"isin": "GB00BH4HKS39", "figi": "BBG000C6K6G9"})
    venue.sequence("sym-2", "refdata", encode(listing))
    return venue


def send(venue: SansIoVenue, msg_type: str, body: str) -> str:
    """Return the MsgType, symbol, status and reject code of the last reply."""
    fields = split_tags(venue.send("CL1", msg_type, body)[-1])
    return " ".join(fields[tag].partition(":")[0] for tag in ("35", "55", "39", "58") if tag in fields)


@pytest.mark.parametrize("begin_string", ["FIX.4.2", "FIX.4.4", "FIXT.1.1"])
@pytest.mark.parametrize(
    "name", [ISIN, f"55=[N/A]|{ISIN}", f"55=VOD LN|{ISIN}", "48=BBG000C6K6G9|22=S|", "48=VOD LN|22=8|"]
)
def test_order_lives_by_its_security_id(begin_string: str, name: str) -> None:
    venue = open_venue(begin_string)
    for number in range(6):  # enough to learn the layout
        assert send(venue, "D", f"11=A{number}|{name}{TERMS}") == "8 VOD LN 0"
    assert send(venue, "G", f"11=B|41=A0|{name}{TERMS}").startswith("8 VOD LN ")
    assert send(venue, "H", f"11=B|{name}54=1|").startswith("8 VOD LN ")
    assert send(venue, "F", f"11=C|41=B|{name}54=1|60={stamp(0)}|") == "8 VOD LN 4"


@pytest.mark.parametrize(
    ("name", "reply"),
    [
        ("48=US0378331005|22=4|", "8 [N/A] 8 UNKNOWN_SYMBOL"),
        ("48=GB00BH4HKS39|", "8 [N/A] 8 UNKNOWN_SYMBOL"),
        (f"55=ABC|{ISIN}", "8 ABC 8 UNSUPPORTED_TERM"),
        ("55=ABC|48=XYZ|22=8|", "8 ABC 8 UNSUPPORTED_TERM"),
        ("55=VOD LN|48=US0378331005|22=4|", "8 VOD LN 8 UNSUPPORTED_TERM"),
        ("55=ABC|48=US0378331005|22=4|", "8 ABC 0"),
        ("", "3 REQUIRED_TAG_MISSING"),
    ],
)
def test_unknown_or_contradicting_security_id_is_rejected(name: str, reply: str) -> None:
    assert send(open_venue(), "D", f"11=A|{name}{TERMS}") == reply


def test_contradiction_changes_no_order_and_a_mass_cancel_can_use_the_id() -> None:
    venue, time = open_venue(), f"60={stamp(0)}|"
    send(venue, "D", f"11=A|55=ABC|{TERMS}")
    send(venue, "D", f"11=B|{ISIN}{TERMS}")
    assert send(venue, "F", f"11=C|41=A|55=ABC|{ISIN}54=1|{time}") == "9 0 UNSUPPORTED_TERM"
    assert send(venue, "H", f"11=A|55=ABC|{ISIN}54=1|") == "8 [N/A] 8 UNKNOWN_SYMBOL"
    assert send(venue, "q", f"11=D|530=1|55=ABC|{ISIN}{time}") == "r ABC UNSUPPORTED_TERM"
    canceled, report = map(split_tags, venue.send("CL1", "q", f"11=E|530=1|{ISIN}{time}"))
    assert (canceled["11"], report["55"], report["533"]) == ("B", "VOD LN", "1")


def test_delisted_instrument_keeps_its_id_until_another_takes_it() -> None:
    venue = open_venue()
    venue.sequence("sym-2", "refdata", encode(InstrumentDelisted("VOD LN")))
    assert send(venue, "D", f"11=A|{ISIN}{TERMS}") == "8 VOD LN 8 INSTRUMENT_DELISTED"
    venue.sequence("sym-1", "refdata", encode(instrument_set("^VOD", identifiers={"isin": "GB00BH4HKS39"})))
    assert send(venue, "D", f"11=B|{ISIN}{TERMS}") == "8 ^VOD 0"
