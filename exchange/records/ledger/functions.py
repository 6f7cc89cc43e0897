"""Operations on WebAssembly functions, and their effects."""

from typing import Annotated, NamedTuple

import msgspec

from ordinal.exchange.records.codec import Payload
from ordinal.exchange.records.kinds import Kind
from ordinal.exchange.records.ledger.amounts import Amount, InputAmount
from ordinal.exchange.records.ledger.names import Text

MAX_BINARY_BYTES = 60 * 1024
"""Leaves room for the rest of a Submission within MAX_PAYLOAD_BYTES."""

MAX_ARGUMENTS = 16


class RegisterFunction(Payload, frozen=True, tag=Kind.REGISTER_FUNCTION.value):
    """Registers a WebAssembly binary as the next version of a function."""

    name: Text
    binary: Annotated[bytes, msgspec.Meta(max_length=MAX_BINARY_BYTES)]


class RemoveFunction(Payload, frozen=True, tag=Kind.REMOVE_FUNCTION.value):
    """Removes a function. The removal takes the next version number."""

    name: Text


class CallFunction(Payload, frozen=True, tag=Kind.CALL_FUNCTION.value):
    """Calls the current version of a function, which refers to `accounts` and `assets` by index."""

    name: Text
    accounts: Annotated[tuple[Text, ...], msgspec.Meta(max_length=MAX_ARGUMENTS)] = ()
    assets: Annotated[tuple[Text, ...], msgspec.Meta(max_length=MAX_ARGUMENTS)] = ()
    arguments: Annotated[tuple[InputAmount, ...], msgspec.Meta(max_length=MAX_ARGUMENTS)] = ()


class FunctionChanged(Payload, frozen=True, tag=Kind.FUNCTION_CHANGED.value):
    """A function has a new version, counted from 1. `digest` is the binary's SHA-256, or None after a removal."""

    name: str
    version: int
    digest: bytes | None


class ValueSet(Payload, frozen=True, tag=Kind.VALUE_SET.value):
    """A function changed its key-value state. `account` and `asset` may be empty. The value 0 deletes the key."""

    function: str
    account: str
    asset: str
    key: int
    value: Amount


class FunctionRun(NamedTuple):
    """A binary that ran in a transaction. `code` is the status that it returned, or 0 if it did not return."""

    name: str
    version: int
    digest: bytes
    code: int
