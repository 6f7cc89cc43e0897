"""Splits the cases of a long test between `make test-long` and `make soak`."""

from collections.abc import Iterable

import pytest


def soak_after(count: int, values: Iterable[object]) -> list[object]:
    """Return test parameters of which the first `count` run in CI, and the rest only in `make soak`."""
    return [pytest.param(value, marks=pytest.mark.soak if index >= count else ()) for index, value in enumerate(values)]
