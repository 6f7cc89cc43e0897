"""What members may say, whatever it costs them: a long value is judged in one pass."""

import re
import time

import pytest

from gateway.fix.codec.message_rules import value_pattern
from gateway.fix.dictionary.standard_tags import data_types, values

LONGEST = 65_536
"""As long as a message may be."""


@pytest.mark.parametrize("unit", [b"1", b"1 ", b"0", b"A ", b"A"])
def test_a_value_that_is_wrong_at_its_end_is_rejected_in_one_pass(unit: bytes) -> None:
    text = unit * (LONGEST // len(unit)) + b"!"
    for tag in sorted(data_types().keys() | values().keys()):
        pattern = value_pattern(b"%d" % tag)
        began = time.process_time()
        assert pattern is None or not re.fullmatch(pattern, text), tag
        # One that tries anew at each digit takes half a minute.
        assert time.process_time() - began < 5, tag


def test_digits_that_were_read_are_never_read_again() -> None:
    """Else one message of digits is tried anew for each layout that the member has, and costs all others 80 ms."""
    patterns = [value_pattern(b"%d" % tag) for tag in data_types()]
    assert [pattern for pattern in patterns if re.search(rb"\\d[+*](?!\+)", pattern or b"")] == []
