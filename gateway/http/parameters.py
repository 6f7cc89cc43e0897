"""Validates the path and query parameters of a request."""

import reprlib
from collections.abc import Iterable
from typing import TypeVar

import msgspec

from ordinal.gateway.http.errors import ApiError
from ordinal.gateway.ledger_schemas.operations import explain_decode_error

_Schema = TypeVar("_Schema")


def decode_parameters(parameters: Iterable[tuple[str, str]], schema: type[_Schema]) -> _Schema:
    """Convert (name, value) pairs to a struct. Raise ApiError if one is repeated or does not match the schema."""
    values: dict[str, str] = {}
    for name, value in parameters:
        if name in values:
            raise ApiError("invalid_request", f"parameter {reprlib.repr(name)} is repeated; give it once")
        values[name] = value
    try:
        return msgspec.convert(values, schema, strict=False)
    except (msgspec.ValidationError, UnicodeError) as error:
        raise ApiError("invalid_request", f"parameters: {explain_decode_error(error)}") from error
