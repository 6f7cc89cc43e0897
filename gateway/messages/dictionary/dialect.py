"""The FIX dialects that a session can be configured to receive."""

from enum import StrEnum


class Dialect(StrEnum):
    """A FIX dialect. The session journal stores its value as part of the wire format."""

    STRICT = "strict"
    """Standard tags and messages only. Every message passes validation against a stock dictionary."""

    QUICKFIXJ = "quickfixj"
    """Strict, without what the dictionaries of QuickFIX/J reject: tag 779 in snapshots, and 532=99 in FIX 4.4."""

    EXTENDED = "extended"
    """Adds FIX 5.0 SP2 tags and messages for which FIX 4.4 has no equivalent."""
