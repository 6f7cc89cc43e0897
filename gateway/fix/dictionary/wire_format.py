"""How a session's messages are written: a session journal names it, so that a resend is what was sent."""

from typing import NamedTuple

from gateway.fix.dictionary.dialect import Dialect
from gateway.fix.dictionary.version import Version

MICROSECONDS = 6
_MILLISECONDS = 3


class WireFormat(NamedTuple):
    """BeginString(8), dialect, and decimals of a second in SendingTime(52), OrigSendingTime(122) and TransactTime(60).

    The venue makes every message as FIX 4.4 has it, with microseconds (`CANONICAL`); gateway.fix.codec.translation does the rest.
    """

    begin_string: str = Version.FIX_4_4.value
    dialect: str = Dialect.STRICT.value
    decimals: int = MICROSECONDS


CANONICAL = WireFormat()


def rendering_of(begin_string: str, dialect: str, decimals: int | None) -> WireFormat:
    """How a session is sent its messages after a Logon of a version; None: as many decimals as the version has.

    FIX 4.2 has milliseconds at most (vol. 1, UTCTimestamp).
    """
    if decimals is None:
        decimals = _MILLISECONDS if begin_string == Version.FIX_4_2 else MICROSECONDS
    return WireFormat(begin_string, dialect, decimals)
