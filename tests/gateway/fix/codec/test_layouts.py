"""Tests that a learned layout affects only parsing speed.

One session learns layouts and a reference session does not. Both receive the same valid and corrupted bytes.
"""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gateway.fix.codec import layouts
from gateway.fix.codec.fields import Fields
from gateway.fix.codec.layouts import Layouts
from gateway.fix.session.settings import DEFAULT_LIMITS
from tests.kit.wire import FIX44, ORDER, Venue, framed, from_client, soh, stamp
from tests.soak import scale_for_ci

CANCEL = "41=A1|11=C1|55=ABC|54=1|60=20260105-09:00:00|"
STATUS = "11=A1|55=ABC|54=1|"
LATER = "11=A1|55=ABC|54=1|60=20260105-09:00:01.250|38=10|40=2|44=9.90|"
BODIES = (
    ("D", ORDER),
    ("D", LATER),
    ("D", ORDER + "59=0|"),
    ("F", CANCEL),
    ("G", "41=A1|" + ORDER),
    ("H", STATUS),
    ("D", "97=N|" + ORDER + "18=1|"),
    ("G", "37=sym-1-7|" + ORDER),
    ("G", ORDER.replace("60=20260105-09:00:00", "60=now")),
    ("G", "41=A1|" + ORDER.replace("55=ABC|", "")),
    ("G", "41=A1|" + ORDER + "38=7|"),
    ("H", "790=Q1|" + STATUS),
    ("H", STATUS.replace("55=ABC|", "")),
    ("H", STATUS + "60=now|"),
    ("D", ORDER.replace("11=A1", "11=A=1")),
    ("D", ORDER.replace("11=A1", "11=\xe9\xff")),
    ("D", ORDER.replace("|38=10", "|38=")),
    ("D", ORDER.replace("60=20260105-09:00:00", "60=20260105-25:00:00")),
    ("D", ORDER.replace("60=20260105-09:00:00", "60=now")),
    ("D", ORDER + "44=9.90|"),
    ("D", ORDER.replace("55=ABC|", "")),
    ("D", "43=Y|" + ORDER),
    ("D", "97=N|" + ORDER + "18=G|"),
    ("D", "97=Y|" + ORDER + "18=1|"),
    ("D", ORDER + "111=5|"),
    ("D", ORDER + "1138=5|"),
    ("D", "43=Y|122=20260105-09:00:00|" + ORDER),
    ("D", "453=1|448=X|447=D|452=1|" + ORDER),
    ("D", "453=1|" + ORDER),
    ("D", "453=0|" + ORDER),
    ("D", "453=5|" + ORDER),
    ("D", "95=1|96=a|" + ORDER),
    ("D", "95=9|96=a|" + ORDER),
    ("D", "95=8|96=a|44=9.9|" + ORDER),
    ("D", "8013=x|" + ORDER),
    ("1", "112=ping|"),
    ("0", ""),
    ("j", "45=2|372=8|380=0|"),
    ("8", "37=1|"),
    ("4", "123=Y|36=9|"),
    ("2", "7=1|16=0|"),
)


def header(msg_type: str, number: str, sender: str = "CL1", target: str = "XCHG", seconds: float = 0) -> str:
    return f"35={msg_type}|49={sender}|56={target}|34={number}|52={stamp(seconds)}|"


LEARNED = 7
"""The number of BODIES used to prime a session. Two of them share a layout."""

UNUSUAL_BUT_VALID = (
    ("D", "453=1|448=X|447=D|452=1|" + ORDER),
    ("D", "453=0|" + ORDER),
    ("D", "95=1|96=a|" + ORDER),
    ("D", "8013=x|" + ORDER),
)
"""Messages with groups and data fields, whose checks a layout must not bypass."""


class NeverLearns(Layouts):
    def observe(self, fields: Fields) -> None:
        pass


def primed(learning: bool) -> Venue:
    """Return a session that has received enough messages to learn several layouts, if `learning` is set."""
    venue = Venue()
    if not learning:
        venue.session._receiver._layouts = NeverLearns(FIX44, {})
    venue.log_on()
    number = 2
    for msg_type, body in (*BODIES[:LEARNED], *UNUSUAL_BUT_VALID) * 5:
        assert len(venue.feed(from_client(msg_type, number, body))) == 1
        number += 1
    assert len(venue.session._receiver._layouts.learned) == (6 if learning else 0)
    return venue


def fix_checksum(frame: bytes) -> bytes:
    """Return the frame with its CheckSum recomputed."""
    return frame[:-7] + b"10=%03d\x01" % (sum(frame[:-7]) % 256)


FIRST = 2 + 5 * (LEARNED + 4)
corruptions = st.sampled_from(
    (
        lambda frame: frame,
        lambda frame: frame,
        lambda frame: frame,
        lambda frame: frame[:-8] + b"\x0110=000\x01",
        lambda frame: fix_checksum(frame.replace(b"\x019=1", b"\x019=01", 1)),
        lambda frame: fix_checksum(frame.replace(b"\x019=1", b"\x019=2", 1)),
        lambda frame: fix_checksum(frame.replace(b"\x019=1", b"\x019=", 1)),
        lambda frame: b"noise" + frame,
        lambda frame: frame[: len(frame) // 2],
        lambda frame: frame + frame,
        lambda frame: frame.replace(b"8=FIX.4.4", b"8=FIX.4.2", 1),
        lambda frame: frame.replace(b"\x0149=", b"\x01\x0149=", 1),
    )
)
numbers = st.sampled_from((0, 0, 0, 0, 0, 0, 1, 3, -1, -2))
odd_headers = st.sampled_from(("", "", "", "", "", "sender", "target", "old", "early", "zeros"))
messages = st.lists(st.tuples(st.sampled_from(BODIES), numbers, odd_headers, corruptions), min_size=1, max_size=8)


def odd_frame(msg_type: str, body: str, number: int, odd: str) -> bytes:
    match odd:
        case "sender":
            return framed(header(msg_type, str(number), sender="CL2") + body)
        case "target":
            return framed(header(msg_type, str(number), target="XCHGE") + body)
        case "old":
            return framed(header(msg_type, str(number), seconds=0).replace("09:00", "08:00") + body)
        case "early":
            return framed(header(msg_type, str(number), seconds=119.5) + body)
        case "zeros":
            return framed(header(msg_type, f"00{number}") + body)
    return from_client(msg_type, number, body)


@pytest.mark.long
@settings(max_examples=scale_for_ci(600))
@given(messages, st.integers(0, 300))
def test_learned_layout_does_not_change_outcome(
    program: list[tuple[tuple[str, str], int, str, object]], piece: int
) -> None:
    data, number = b"", FIRST
    for (msg_type, body), ahead, odd, corrupt in program:
        data += corrupt(odd_frame(msg_type, body, max(1, number + ahead), odd))  # type: ignore[operator]
        number += 1
    assert_same_outcome(data, piece)


@pytest.mark.long
@pytest.mark.parametrize("body", [body for msg_type, body in BODIES if msg_type == "D"])
def test_unusual_message_after_fast_path_message_has_same_outcome(body: str) -> None:
    assert_same_outcome(from_client("D", FIRST, ORDER) + from_client("D", FIRST + 1, body), 0)


@pytest.mark.parametrize("length", [b"113", b"0112", b"12", b"1120"])
def test_learned_layout_checks_body_length(length: bytes) -> None:
    frame = from_client("D", FIRST, ORDER)
    assert b"\x019=112\x01" in frame
    assert_same_outcome(fix_checksum(frame.replace(b"\x019=112\x01", b"\x019=%b\x01" % length)) + frame, 0)


def assert_same_outcome(data: bytes, piece: int) -> None:
    outcomes = []
    for learning in (True, False):
        venue = primed(learning)
        venue.piece = piece
        events = venue.feed(data)
        session = venue.session
        kinds = [type(event) for event in events]
        outcomes.append((events, kinds, venue.wrote, venue.numbers(), session._receiver.garbled, session.close_reason))
    assert outcomes[0] == outcomes[1]


def test_learned_layout_enforces_message_size_limit() -> None:
    venue = primed(True)
    order = from_client("D", FIRST, ORDER.replace("11=A1", "11=" + "A" * DEFAULT_LIMITS.message_bytes))
    assert venue.feed(order) == []
    assert (
        venue.session.close_reason == f"MESSAGE_TOO_LONG: a message is longer than {DEFAULT_LIMITS.message_bytes} bytes"
    )


def test_layouts_are_learned_after_threshold_up_to_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(layouts, "_MAX_CANDIDATES", 2)
    learning = Layouts(FIX44, {b"56": b"XCHG"})

    def see(*tags: str) -> int:
        fields: Fields = {b"35": b"D", b"49": b"CL1", b"34": b"2", b"52": b"now"} | {tag.encode(): b"1" for tag in tags}
        learning.observe(fields)
        return len(learning.learned)

    assert [see("60") for _ in range(5)] == [0, 0, 0, 1, 1]
    assert [see("60", "1") for _ in range(3)] == [1, 1, 1]
    see("60", "2")  # exceeds the candidate limit, which clears all counts
    assert [see("60", "1") for _ in range(4)] == [1, 1, 1, 2]
    for tag in range(100, 200):
        for _ in range(4):
            see("60", str(tag))
    assert len(learning.learned) == 8
    assert [layout.tags for layout in learning.learned[:2]] == [
        (b"35", b"49", b"34", b"52", b"60"),
        (b"35", b"49", b"34", b"52", b"60", b"1"),
    ]
    found = learning.learned[0].match(soh("junk8=FIX.4.4|9=40|35=D|49=CL1|34=17|52=then|60=x|10=000|"), 4)
    assert found is not None
    assert found.groups() == (b"D", b"CL1", b"17", b"then", b"x")


def test_sessions_share_a_layout_but_not_a_sender() -> None:
    first, second = Layouts(FIX44, {}), Layouts(FIX44, {})
    for _ in range(4):
        first.observe({b"35": b"D", b"49": b"CL1", b"34": b"2", b"52": b"now"})
        second.observe({b"35": b"D", b"49": b"CL2", b"34": b"2", b"52": b"now"})
    assert first.learned[0] is second.learned[0]
    venue = primed(learning=True)
    venue.feed(framed(header("D", str(FIRST), sender="CL2") + ORDER))
    assert venue.session.close_reason.startswith("COMP_ID_PROBLEM")


def test_message_with_too_many_tags_is_not_learned() -> None:
    learning = Layouts(FIX44, {})
    fields: Fields = {b"35": b"D", b"34": b"2", b"52": b"now"} | {b"%d" % tag: b"1" for tag in range(100, 162)}
    for _ in range(10):
        learning.observe(fields)
    assert learning.learned == []
