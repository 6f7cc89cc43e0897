"""A session's FIX version, dialect and timestamp precision. They are journalled, so that resends match the original."""

from enum import StrEnum
from typing import NamedTuple

from gateway.fix.codec.fields import MICROSECOND_DECIMALS, MILLISECOND_DECIMALS
from gateway.fix.dictionary.tags import Version


class Dialect(StrEnum):
    """A FIX dialect. The session journal stores its value as part of the wire format."""

    STRICT = "strict"
    """Standard tags and messages only. Every message passes validation against a stock dictionary."""

    QUICKFIXJ = "quickfixj"
    """Like STRICT, but omits what QuickFIX/J rejects: LastUpdateTime(779) in snapshots, and 532=99 in FIX 4.4."""

    QUICKFIXN = "quickfixn"
    """Like STRICT, but omits groups in the header, and the tags and values that QuickFIX/n's dictionaries lack."""

    EXTENDED = "extended"
    """Adds FIX 5.0 SP2 tags and messages for which FIX 4.4 has no equivalent."""


class WireFormat(NamedTuple):
    """The format of a session's outbound messages.

    `decimals` is the number of decimals of a second in SendingTime(52), OrigSendingTime(122) and TransactTime(60).
    Messages are rendered as FIX 4.4 with microseconds (`CANONICAL`), and then converted by the `translation` module.
    """

    begin_string: str = Version.FIX_4_4.value
    dialect: str = Dialect.STRICT.value
    decimals: int = MICROSECOND_DECIMALS


CANONICAL = WireFormat()


def select_wire_format(begin_string: str, dialect: str, decimals: int | None) -> WireFormat:
    """Return the wire format for a Logon's version.

    If `decimals` is None, timestamps have microseconds. In FIX 4.2 they then have milliseconds, the most that this
    version defines (vol. 1, UTCTimestamp).
    """
    if decimals is None:
        decimals = MILLISECOND_DECIMALS if begin_string == Version.FIX_4_2 else MICROSECOND_DECIMALS
    return WireFormat(begin_string, dialect, decimals)


def select_resend_format(original: WireFormat, current: WireFormat) -> WireFormat:
    """Return the wire format for a resend. It is the original message's format, with one exception.

    If the session has since changed to the quickfixn dialect, resends use that dialect too. Otherwise the session could
    never recover: QuickFIX/n disconnects when it receives a drop copy in the strict dialect, and requests the same
    message again after each Logon.
    """
    return original._replace(dialect=current.dialect) if current.dialect == Dialect.QUICKFIXN else original
