"""Tests that value validation takes linear time, even for hostile input."""

import re
import time

import pytest

from gateway.messages.dictionary.field_table import FIELDS

LONGEST = 65_536
"""The maximum message size."""


@pytest.mark.parametrize("unit", [b"1", b"1 ", b"0", b"A ", b"A"])
def test_long_invalid_value_is_rejected_in_linear_time(unit: bytes) -> None:
    text = unit * (LONGEST // len(unit)) + b"!"
    for tag, field in FIELDS.items():
        pattern = field.pattern
        began = time.process_time()
        assert pattern is None or not re.fullmatch(pattern, text), tag
        # A pattern that backtracks at each digit takes half a minute.
        assert time.process_time() - began < 5, tag


def test_digit_patterns_do_not_backtrack() -> None:
    """With backtracking, one long number retried against each learned layout would block all sessions for 80 ms."""
    patterns = [field.pattern.pattern for field in FIELDS.values() if field.pattern]
    assert [pattern for pattern in patterns if re.search(rb"\\d[+*](?!\+)", pattern or b"")] == []
