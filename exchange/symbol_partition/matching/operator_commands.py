"""Decodes a symbol partition's `operator` stream."""

from exchange.records.kinds import Kind
from exchange.records.trading.operator_commands import CancelOnBehalf, InstrumentHalted, InstrumentResumed, SessionReset
from exchange.symbol_partition.order_rules import decode_input

OperatorCommand = InstrumentHalted | InstrumentResumed | CancelOnBehalf | SessionReset

_COMMAND_TYPES = (int, str, str, str)
_CANCEL_ON_BEHALF_TYPES = (int, int, str, str)


def decode_operator_command(payload: bytes) -> OperatorCommand | None:
    """Decode an operator command. Return None if the payload is malformed."""
    fields = decode_input(payload)
    types = tuple(map(type, fields))
    if fields[0] == Kind.CANCEL_ON_BEHALF:
        return CancelOnBehalf(*fields) if types == _CANCEL_ON_BEHALF_TYPES else None
    if types != _COMMAND_TYPES:
        return None
    if fields[0] == Kind.INSTRUMENT_HALTED:
        return InstrumentHalted(*fields)
    if fields[0] == Kind.INSTRUMENT_RESUMED:
        return InstrumentResumed(*fields)
    return SessionReset(*fields) if fields[0] == Kind.SESSION_RESET else None
