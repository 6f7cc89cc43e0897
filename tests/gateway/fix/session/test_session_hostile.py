"""Tests that hostile input never raises or stalls a session, and that the fast and slow paths agree."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from exchange.runtime.times import Instant
from gateway.fix.codec.fields import Fields
from gateway.fix.session.events import Event, LoggedOn, ResendRequested
from tests.kit.wire import ORDER, Venue, at, framed, from_client, soh
from tests.soak import scale_for_ci

_TAGS = st.sampled_from(
    [
        "7",
        "8",
        "9",
        "10",
        "16",
        "34",
        "35",
        "36",
        "43",
        "49",
        "52",
        "56",
        "58",
        "60",
        "95",
        "96",
        "98",
        "108",
        "112",
        "122",
        "123",
        "141",
        "453",
        "448",
    ]
)
_VALUES = st.one_of(
    st.sampled_from(["0", "1", "2", "3", "9", "30", "Y", "N", "A", "D", "-1", "", "CL1", "XCHG", "\xe9", "9" * 30]),
    st.sampled_from(["20260105-09:00:00", "20260105-08:59:60.123456", "20270105-09:00:00", "x"]),
    st.text("=0Y|", max_size=5),
)
_TYPES = st.sampled_from(["0", "1", "2", "3", "4", "5", "A", "D", "F", "G", "H", "V", "j", "??", "", "Z9"])
_EXTRA = st.lists(st.tuples(_TAGS, _VALUES), max_size=4).map(
    lambda pairs: "".join(f"{tag}={value}|" for tag, value in pairs)
)
_FRAME = st.one_of(
    st.builds(from_client, _TYPES, st.integers(0, 12), _EXTRA),
    st.builds(
        lambda msg_type, number, body: from_client(msg_type, number, body + ORDER),
        st.sampled_from("DFGH"),
        st.integers(1, 12),
        _EXTRA,
    ),
    st.builds(lambda begin, end: from_client("2", 2, f"7={begin}|16={end}|"), st.integers(0, 9), st.integers(0, 9)),
    st.builds(
        lambda number, new: from_client("4", number, f"43=Y|123=Y|36={new}|"), st.integers(1, 9), st.integers(0, 20)
    ),
    st.builds(lambda body: framed(f"35=D|{body}"), _EXTRA),
    st.just(framed("35=0|34=2|", "FIX.4.2")),
    st.just(soh("8=FIX.4.4|9=x|")),
    st.binary(max_size=20),
)
_STREAM = st.lists(_FRAME, min_size=1, max_size=20)


def run(venue: Venue, stream: list[bytes], wait: int) -> tuple[list[Event], bytes, tuple[int, int], str]:
    """Feed the stream, advance the clock and serve resends. Return the outcome."""
    events: list[Event] = []
    venue.log_on()
    for _ in range(3):
        venue.session.send_stored(b"8", b"17=E\x01", at(0))
    for step, data in enumerate(stream):
        now = step * wait
        events += venue.feed(data, now)
        assert venue.session.next_deadline is None or venue.session.next_deadline >= 0
        venue.session.on_time(at(now))
        for _ in range(200):
            items = venue.pending()
            for item in items:
                venue.resend(item, at(now))
            if not items:
                break
        assert not venue.session.resending
        venue.wrote += venue.session.data_to_send()
    return events, venue.wrote, venue.numbers(), venue.session.close_reason


class _SlowPathVenue(Venue):
    """The reference session, in which every message uses the slow path."""

    def __init__(self) -> None:
        super().__init__()
        self.session._receiver._validator.is_fast_path = self._never  # type: ignore[method-assign]

    def _never(self, fields: Fields, expected: int, now: Instant) -> bool:
        return False


@pytest.mark.long
@settings(max_examples=scale_for_ci(300))
@given(_STREAM, st.sampled_from([0, 1, 20]))
def test_fast_and_slow_paths_agree_on_hostile_input(stream: list[bytes], wait: int) -> None:
    assert run(Venue(), stream, wait) == run(_SlowPathVenue(), stream, wait)


@settings(max_examples=scale_for_ci(150))
@given(_STREAM, st.integers(1, 60))
def test_chunking_does_not_change_outcome(stream: list[bytes], piece: int) -> None:
    whole, pieces = Venue(), Venue(piece=piece)
    events = run(whole, [b"".join(stream)], 0)
    assert run(pieces, [b"".join(stream)], 0) == events
    assert len([event for event in events[0] if isinstance(event, ResendRequested)]) <= 17


@settings(max_examples=scale_for_ci(150))
@given(_STREAM)
def test_session_accepts_logon_after_hostile_connection(stream: list[bytes]) -> None:
    venue = Venue()
    run(venue, stream, 0)
    sequence_index = venue.session.sequence_index
    venue.session.disconnected()
    venue.wrote = b""
    (logged_on,) = venue.connect(from_client("A", 1, "98=0|108=30|141=Y|"))
    assert isinstance(logged_on, LoggedOn)
    assert venue.session.sequence_index == logged_on.sequence_index == sequence_index + 1
    assert venue.numbers() == (2, 2)
