"""The bases of the JSON messages of every HTTP API."""

import msgspec


class Request(msgspec.Struct, frozen=True, gc=False, forbid_unknown_fields=True, omit_defaults=True):
    """The base of everything that a client sends."""


class Response(msgspec.Struct, frozen=True, gc=False):
    """The base of everything that the server sends. Clients ignore unknown fields, so that fields can be added."""


def matching(pattern: str, description: str | None = None) -> msgspec.Meta:
    """Return the constraint that a whole text matches `pattern`. In Python, `$` alone would allow a final newline."""
    return msgspec.Meta(pattern=f"^(?:{pattern})$(?!\\n)", description=description)
