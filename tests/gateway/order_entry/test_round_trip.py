"""Whatever the venue reports about an order in a FIX version, it accepts in that version with the same meaning."""

from itertools import product

import pytest

from exchange.records.codec import encode
from exchange.records.trading.phases import TradingPhase
from gateway.fix.dictionary.tags import Version
from gateway.messages.dictionary.message_table import fields, inbound_messages
from gateway.messages.dictionary.wire_format import Dialect
from tests.kit.records import phase_set
from tests.kit.sans_io_venue import SansIoVenue
from tests.kit.wire import stamp

Values = dict[int, str]
TYPES = ("40=1|", "40=2|44=9.90|", "40=3|99=10.50|", "40=4|99=10.50|44=10.60|")
TIMES_IN_FORCE = ("", "59=1|", "59=2|", "59=7|", "59=6|432=20260107|", "59=6|126=20260107-09:00:00|")


def parse(message: str) -> Values:
    return {int(tag): value for tag, _, value in (field.partition("=") for field in message.split("|")[:-1])}


class Member:
    def __init__(self, version: Version) -> None:
        self.venue = SansIoVenue(begin_string=version.begin_string)
        self._tags = {it.msg_type: [part.tag for part in it.parts] for it in inbound_messages(version, Dialect.STRICT)}
        self._requests = 0

    def send(self, msg_type: str, terms: str) -> Values:
        """Send a request with a new ClOrdID, and return its first response."""
        self._requests += 1
        return parse(self.venue.send("CL1", msg_type, f"11=R{self._requests}|55=ABC|60={stamp(0)}|{terms}")[0])

    def repeat(self, msg_type: str, report: Values) -> Values:
        """Send a request with every field of a report that the request can have."""
        terms = "".join(
            f"{tag}={report[tag]}|" for tag in self._tags[msg_type] if tag in report.keys() - {11, 41, 55, 60}
        )
        if msg_type == "H":
            return parse(self.venue.send("CL1", "H", f"11={report[11]}|55=ABC|{terms}")[0])
        return self.send(msg_type, terms if msg_type == "D" else f"41={report[11]}|{terms}")

    def check(self, terms: str) -> Values:
        """Enter an order, enter it again from its report, then replace, query and cancel it. Return the report."""
        first = report = self.send("D", terms)
        assert first[150] == "0", first
        described = [tag for tag in self._tags["D"] if tag not in (11, 60)]
        for msg_type, status in (("D", "0"), ("G", "0"), ("H", "0"), ("F", "4")):
            report = self.repeat(msg_type, report)
            assert (report[35], report.get(39)) == ("8", status), (msg_type, terms, report)
            assert [report.get(tag) for tag in described] == [first.get(tag) for tag in described]
        self.repeat("F", first)
        return first


@pytest.mark.parametrize("version", Version)
def test_reported_terms_are_accepted_in_every_request(version: Version) -> None:
    member = Member(version)
    member.send("D", "54=2|38=1|40=2|44=10.00|")
    reports = [member.check("54=1|38=9|40=2|44=9.90|111=3|18=6|")]
    immediate = [member.send("D", f"54=1|38=9|{terms}") for terms in ("40=2|44=9.90|59=3|110=2|", "40=1|59=4|")]
    assert [member.repeat("D", report)[150] for report in immediate] == ["0", "0"]
    to_limit = member.send("D", "54=1|38=9|40=K|")
    assert member.repeat("F", member.repeat("G", to_limit))[150] == "4"
    member.venue.sequence("sym-1", "operator", encode(phase_set(TradingPhase.OPENING_AUCTION, symbol="ABC", who="ops")))
    for order_type, time_in_force in product(TYPES, TIMES_IN_FORCE):
        if "99=" not in order_type or time_in_force not in ("59=2|", "59=7|"):
            reports.append(member.check(f"54=1|38=9|{order_type}{time_in_force}"))
    reports += [member.check(f"54={side}|38=9|40=2|44=10.10|") for side in "256"]
    # The orders above have every value of the message table, except the sides that only rejects repeat.
    for field in fields(version, Dialect.STRICT):
        if field.number in (40, 54, 59):
            reported = {report.get(field.number) for report in (*reports, *immediate, to_limit)} - {None}
            assert reported == field.values.keys() - (field.outbound_only if field.number == 54 else set())


@pytest.mark.parametrize(
    ("version", "terms", "expected"),
    [
        (Version.FIX_4_2, "40=5|", ("0", "5", None)),
        (Version.FIX_4_2, "40=5|59=0|", ("0", "5", None)),
        (Version.FIX_4_2, "40=B|44=9.90|59=7|", ("0", "B", None)),
        (Version.FIX_4_4, "40=5|", ("0", "1", "7")),
        (Version.FIX_5_0_SP2, "40=B|44=9.90|", ("0", "2", "7")),
    ],
)
def test_on_close_types_are_at_the_close(version: Version, terms: str, expected: tuple[str | None, ...]) -> None:
    report = Member(version).send("D", f"54=1|38=9|{terms}")
    assert (report[150], report[40], report.get(59)) == expected


@pytest.mark.parametrize(
    ("terms", "code"),
    [("40=5|59=1|", "UNSUPPORTED_TIME_IN_FORCE"), ("40=5|44=9.90|", "UNSUPPORTED_TERM"), ("40=B|", "PRICE_MISSING")],
)
def test_on_close_type_with_a_contradicting_term_is_rejected(terms: str, code: str) -> None:
    assert Member(Version.FIX_4_2).send("D", f"54=1|38=9|{terms}")[58].startswith(f"{code}: ")


def test_replace_cannot_turn_a_day_order_into_limit_on_close() -> None:
    member = Member(Version.FIX_4_2)
    member.send("D", "54=1|38=9|40=2|44=9.90|")
    assert member.send("G", "41=R1|54=1|40=B|44=9.90|59=0|")[58].startswith("UNSUPPORTED_TIME_IN_FORCE: ")


@pytest.mark.parametrize("version", Version)
def test_report_of_a_triggered_stop_is_accepted_in_a_replace(version: Version) -> None:
    member = Member(version)
    member.send("D", "54=1|38=9|40=4|99=10.00|44=9.90|111=3|59=6|432=20260107|")
    for side in "12":
        member.venue.send("CL3", "D", f"11=B{side}|55=ABC|60={stamp(0)}|54={side}|38=1|40=2|44=10.00|")
    (triggered,) = map(parse, member.venue.receive("CL1"))
    assert (triggered[40], triggered[99]) == ("2", "10.00")
    assert member.repeat("G", triggered)[150] == "5"
