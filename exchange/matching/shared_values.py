"""Saves memory in large books: orders with equal values, such as prices and quantities, share one object."""

from collections.abc import Callable
from functools import lru_cache

LARGE_ORDERS = 50_000
"""The number of live orders in a partition at which sharing starts. Below it, the saving is not worth the time."""
_RECENT_VALUES = 16_384


def create_sharer[Value](prepare: Callable[[Value], Value] = lambda value: value) -> Callable[[Value], Value]:
    """Return a function that interns immutable values, with a cache of the most recent ones.

    For a value that is not in the cache, the function caches and returns `prepare(value)`, which must equal the value.
    """
    return lru_cache(_RECENT_VALUES)(prepare)
