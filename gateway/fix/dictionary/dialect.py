"""The dialects of FIX that a session may be sent; its config says which."""

from enum import StrEnum


class Dialect(StrEnum):
    """A session journal names it by its value, as part of a rendering."""

    STRICT = "strict"
    """Tags and messages of FIX 4.4, and no others: a stock dictionary takes everything."""

    EXTENDED = "extended"
    """Tags and messages of FIX 5.0 SP2 too, where 4.4 has none for the purpose."""
