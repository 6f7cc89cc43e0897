"""Records of a symbol partition's `operator` stream: operator commands for a running market.

Each records the operator (`who`) and the reason (`why`); its sequencing time is the timestamp. The matcher writes the
outcome to the tape.
"""

from collections.abc import Callable

import msgspec

from exchange.records.codec import Payload, try_decode
from exchange.records.kinds import Kind
from exchange.records.platform.epochs import RecordsLost

STREAM = "operator"


class InstrumentHalted(Payload, frozen=True, tag=Kind.INSTRUMENT_HALTED.value):
    """Halts an instrument. No order may enter its book until it is resumed; resting orders may be canceled."""

    symbol: str
    who: str
    why: str


class InstrumentResumed(Payload, frozen=True, tag=Kind.INSTRUMENT_RESUMED.value):
    """Resumes trading in a halted instrument."""

    symbol: str
    who: str
    why: str


class CancelOnBehalf(Payload, frozen=True, tag=Kind.CANCEL_ON_BEHALF.value):
    """Cancels the order at `order_position` on behalf of its member."""

    order_position: int
    who: str
    why: str


class SessionReset(Payload, frozen=True, tag=Kind.SESSION_RESET.value):
    """Instructs the gateway to reset both sequence numbers to 1. Written to the session's home partition."""

    session: str
    who: str
    why: str


OperatorCommand = RecordsLost | InstrumentHalted | InstrumentResumed | CancelOnBehalf | SessionReset
_decode: Callable[[bytes], OperatorCommand] = msgspec.msgpack.Decoder(OperatorCommand).decode


def decode_operator_command(payload: bytes) -> OperatorCommand | None:
    """Decode an operator command. Return None if the payload is malformed."""
    return try_decode(_decode, payload)
