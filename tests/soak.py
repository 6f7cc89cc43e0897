"""Splits the cases of a test between CI and `make soak`."""

import os
from collections.abc import Collection, Iterable

import pytest


def soak_except(in_ci: Collection[tuple[object, ...]], cases: Iterable[tuple[object, ...]]) -> list[object]:
    """Return all `cases` as test parameters. Those in `in_ci` run in CI, and the rest only in `make soak`."""
    listed = list(cases)
    assert all(case in listed for case in in_ci)
    return [pytest.param(*case, marks=() if case in in_ci else pytest.mark.soak) for case in listed]


def soak_after(count: int, values: Iterable[object]) -> list[object]:
    """Return test parameters of which the first `count` run in CI, and the rest only in `make soak`."""
    return [pytest.param(value, marks=pytest.mark.soak if index >= count else ()) for index, value in enumerate(values)]


def scale_for_ci(in_soak: int) -> int:
    """Return the size of a load or a search: `in_soak` if FULL_SIZE is set, as in `make soak`, and else a quarter."""
    return in_soak if os.environ.get("FULL_SIZE") else in_soak // 4
