"""Records of a symbol partition's `operator` stream: operator commands for a running market.

Each records the operator (`who`) and the reason (`why`); its sequencing time is the timestamp. The matcher writes the
outcome to the tape.
"""

from typing import NamedTuple

from exchange.records.kinds import Kind

STREAM = "operator"


class InstrumentHalted(NamedTuple):
    """Halts an instrument. No order may enter its book until it is resumed; resting orders may be canceled."""

    kind: int
    symbol: str
    who: str
    why: str


class InstrumentResumed(NamedTuple):
    """Resumes trading in a halted instrument."""

    kind: int
    symbol: str
    who: str
    why: str


class CancelOnBehalf(NamedTuple):
    """Cancels the order at `order_position` on behalf of its member."""

    kind: int
    order_position: int
    who: str
    why: str


class SessionReset(NamedTuple):
    """Instructs the gateway to reset both sequence numbers to 1. Written to the session's home partition."""

    kind: int
    session: str
    who: str
    why: str


def instrument_halted(symbol: str, who: str, why: str) -> InstrumentHalted:
    """Build an InstrumentHalted record."""
    return InstrumentHalted(Kind.INSTRUMENT_HALTED, symbol, who, why)


def instrument_resumed(symbol: str, who: str, why: str) -> InstrumentResumed:
    """Build an InstrumentResumed record."""
    return InstrumentResumed(Kind.INSTRUMENT_RESUMED, symbol, who, why)


def cancel_on_behalf(order_position: int, who: str, why: str) -> CancelOnBehalf:
    """Build a CancelOnBehalf record."""
    return CancelOnBehalf(Kind.CANCEL_ON_BEHALF, order_position, who, why)


def session_reset(session: str, who: str, why: str) -> SessionReset:
    """Build a SessionReset record."""
    return SessionReset(Kind.SESSION_RESET, session, who, why)
