"""What a decoder takes from a partition's `operator` stream."""

from exchange.records.kinds import Kind
from exchange.records.trading.operator_commands import CancelOnBehalf, InstrumentHalted, InstrumentResumed, SessionReset
from exchange.symbol_partition.order_rules import decode_input

OperatorCommand = InstrumentHalted | InstrumentResumed | CancelOnBehalf | SessionReset

_TEXTS = (int, str, str, str)
_ORDER_AND_TEXTS = (int, int, str, str)


def decode_operator_command(payload: bytes) -> OperatorCommand | None:
    """The record in a payload of the `operator` stream, None if it is none that an operator's command writes."""
    fields = decode_input(payload)
    types = tuple(map(type, fields))
    if fields[0] == Kind.CANCEL_ON_BEHALF:
        return CancelOnBehalf(*fields) if types == _ORDER_AND_TEXTS else None
    if types != _TEXTS:
        return None
    if fields[0] == Kind.INSTRUMENT_HALTED:
        return InstrumentHalted(*fields)
    if fields[0] == Kind.INSTRUMENT_RESUMED:
        return InstrumentResumed(*fields)
    return SessionReset(*fields) if fields[0] == Kind.SESSION_RESET else None
