"""Saves memory in large books, whose orders mostly repeat the prices and quantities of others."""

from collections.abc import Callable
from functools import lru_cache
from typing import TypeVar

LARGE_ORDERS = 50_000
"""The live orders of a partition from which sharing saves enough memory to be worth its time."""
_RECENT_VALUES = 16_384

_Value = TypeVar("_Value")


def create_sharer(prepare: Callable[[_Value], _Value] = lambda value: value) -> Callable[[_Value], _Value]:
    """Return a function that replaces an immutable value with an equal one that it has returned recently.

    If there is none, it returns `prepare(value)`, which must equal the value.
    """
    return lru_cache(_RECENT_VALUES)(prepare)
