"""Records of a symbol partition's `operator` stream: what the venue's operator asks of a running market.

Each says who asked and why; when is its sequencing time. What a matcher does about it stands on the tape.
"""

from typing import NamedTuple

from exchange.records.kinds import Kind

STREAM = "operator"


class InstrumentHalted(NamedTuple):
    """Nothing may enter the instrument's book, until it is resumed; orders in it may be canceled."""

    kind: int
    symbol: str
    who: str
    why: str


class InstrumentResumed(NamedTuple):
    """The instrument trades again."""

    kind: int
    symbol: str
    who: str
    why: str


class CancelOnBehalf(NamedTuple):
    """The order of this position ends, as its member could have asked."""

    kind: int
    order_position: int
    who: str
    why: str


class SessionReset(NamedTuple):
    """The FIX session begins again at 1 in both directions: to its gateway, in the session's home partition."""

    kind: int
    session: str
    who: str
    why: str


def instrument_halted(symbol: str, who: str, why: str) -> InstrumentHalted:
    """An InstrumentHalted with its kind filled in."""
    return InstrumentHalted(Kind.INSTRUMENT_HALTED, symbol, who, why)


def instrument_resumed(symbol: str, who: str, why: str) -> InstrumentResumed:
    """An InstrumentResumed with its kind filled in."""
    return InstrumentResumed(Kind.INSTRUMENT_RESUMED, symbol, who, why)


def cancel_on_behalf(order_position: int, who: str, why: str) -> CancelOnBehalf:
    """A CancelOnBehalf with its kind filled in."""
    return CancelOnBehalf(Kind.CANCEL_ON_BEHALF, order_position, who, why)


def session_reset(session: str, who: str, why: str) -> SessionReset:
    """A SessionReset with its kind filled in."""
    return SessionReset(Kind.SESSION_RESET, session, who, why)
