"""The bases of the JSON messages of every HTTP API."""

import dataclasses
from functools import cache

import msgspec


def matching(pattern: str, description: str | None = None) -> msgspec.Meta:
    """Return the constraint that a whole text matches `pattern`. It repeats `exchange.runtime.patterns.matching`."""
    return msgspec.Meta(pattern=f"^(?:{pattern})$(?!\\n)", description=description)


class Request(msgspec.Struct, frozen=True, gc=False, forbid_unknown_fields=True, omit_defaults=True):
    """The base of everything that a client sends."""


@cache
def _mirror_as_dataclass(struct: type[msgspec.Struct]) -> type:
    return dataclasses.make_dataclass(struct.__name__, struct.__struct_fields__, frozen=True)


class _DataclassAttribute:
    """Gives a struct an attribute of the dataclass that has the same fields."""

    def __set_name__(self, owner: type, name: str) -> None:
        self._name = name

    def __get__(self, instance: object, owner: type[msgspec.Struct]) -> object:
        return getattr(_mirror_as_dataclass(owner), self._name)


class Response(msgspec.Struct, frozen=True, gc=False):
    """The base of everything that the server sends. Clients ignore unknown fields, so that fields can be added."""

    # pandas makes a column of each field of a dataclass, but does not know structs.
    __dataclass_fields__ = _DataclassAttribute()
    __dataclass_params__ = _DataclassAttribute()
