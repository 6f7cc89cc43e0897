"""Compares encoded frames of many lengths with a simple reference encoder."""

from hypothesis import example, given
from hypothesis import strategies as st

from gateway.fix.codec.framing import FrameEncoder
from tests.kit.wire import NINE_O_CLOCK, from_venue, text

PARTS = FrameEncoder(b"FIX.4.4", b"XCHG", b"CL1")


@given(st.integers(0, 1_200), st.integers(1, 10**12), st.integers(0, 3_599))
@example(512 - 88, 2, 0)
@example(513 - 88, 2, 0)
def test_body_length_and_checksum_match_reference_encoder(length: int, number: int, seconds: int) -> None:
    body = f"58={'x' * length}|"
    frame = PARTS.frame(b"8", number, NINE_O_CLOCK + seconds * 1_000_000_000, body.replace("|", "\x01").encode())
    assert frame == from_venue("8", number, body, seconds)


def test_checksum_is_correct_for_high_bytes() -> None:
    for length in (168, 200, 424, 425, 500, 1_000):
        body = f"58={chr(255) * length}|"
        frame = PARTS.frame(b"8", 2, NINE_O_CLOCK, b"58=" + b"\xff" * length + b"\x01")
        assert frame == from_venue("8", 2, body)


def test_resend_has_poss_dup_and_orig_sending_time() -> None:
    frame = PARTS.encode_resend(b"8", 5, NINE_O_CLOCK + 7_000_000_000, b"17=E\x01", NINE_O_CLOCK)
    assert frame == from_venue("8", 5, "43=Y|122=20260105-09:00:00.000000|17=E|", 7)


def test_orig_sending_time_never_exceeds_sending_time() -> None:
    frame = PARTS.encode_resend(b"8", 5, NINE_O_CLOCK, b"17=E\x01", NINE_O_CLOCK + 7_000_000_000)
    assert frame == from_venue("8", 5, "43=Y|122=20260105-09:00:00.000000|17=E|")


def test_gap_fill_uses_first_skipped_seq_num() -> None:
    assert text(PARTS.gap_fill(5, 9, NINE_O_CLOCK)) == text(
        from_venue("4", 5, "43=Y|122=20260105-09:00:00.000000|123=Y|36=9|")
    )


def test_comp_ids_may_contain_percent_signs() -> None:
    frame = FrameEncoder(b"FIX.4.4", b"X%d", b"100%").frame(b"0", 2, NINE_O_CLOCK, b"")
    assert b"\x0135=0\x0149=X%d\x0156=100%\x0134=2\x01" in frame
