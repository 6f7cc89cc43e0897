"""Validates a function before its registration is written to the log."""

from ordinal.exchange.ledger.functions.errors import InvalidFunctionError
from ordinal.exchange.ledger.functions.limits import MAX_SOURCE_BYTES

_MAGIC = b"\0asm"
_DIAGNOSTIC_CHARACTERS = 300


def validate_function(source: bytes) -> bytes:
    """Check and compile a module in WAT or binary format, and return its binary.

    Raises InvalidFunctionError with a message for the author. Compilation blocks, so a server should use a thread.
    """
    from ordinal.exchange.ledger.functions.sandbox import Sandbox, assemble

    if len(source) > MAX_SOURCE_BYTES:
        raise InvalidFunctionError(f"the source has {len(source)} bytes; use at most {MAX_SOURCE_BYTES}")
    try:
        binary = source if source.startswith(_MAGIC) else assemble(source)
        Sandbox(binary)
    except InvalidFunctionError as error:
        if error.__cause__ is None:
            raise
        # wasmtime's diagnostic depends on the environment, so only this copy of the message includes it.
        diagnostic = " ".join(str(error.__cause__).partition("Stack backtrace:")[0].split())
        raise InvalidFunctionError(f"{error}: {diagnostic[:_DIAGNOSTIC_CHARACTERS]}") from None
    return binary
