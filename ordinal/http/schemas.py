"""Decodes and validates the parameters and the body of a request."""

import re
import reprlib
from collections.abc import Callable, Iterable, Mapping
from functools import cache
from typing import Any, cast

import msgspec

from exchange.runtime.reasons import reason_of
from ordinal.api.errors import ApiError

Remedies = Mapping[str, str]
"""Advice for common mistakes in requests. Each key is a regular expression that is searched for in msgspec's error.

That error only says what is wrong and where, so the advice is appended to it.
"""

_MAX_REASON_LENGTH = 300
_PATTERN_MISMATCH = re.compile(r"Expected `str` matching regex .*(?= - at `)")
_find_decoder: Callable[[Any], msgspec.json.Decoder[Any]] = cache(msgspec.json.Decoder)
"""Returns the cached decoder of a schema. Without the cache, msgspec would analyse a union again for each request."""


def collect_parameters(parameters: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Return (name, value) pairs by name. Raise ApiError if one is repeated."""
    values: dict[str, str] = {}
    for name, value in parameters:
        if name in values:
            raise ApiError("invalid_request", f"parameter {reprlib.repr(name)} is repeated; give it once")
        values[name] = value
    return values


def decode_parameters[Schema](
    parameters: Iterable[tuple[str, str]], schema: type[Schema], remedies: Remedies
) -> Schema:
    """Convert (name, value) pairs to a struct. Raise ApiError if one is repeated or does not match the schema."""
    try:
        return msgspec.convert(collect_parameters(parameters), schema, strict=False)
    except (msgspec.ValidationError, UnicodeError) as error:
        raise ApiError("invalid_request", f"parameters: {explain_error(error, remedies)}") from error


def decode_body[Schema](body: bytes, schema: type[Schema], remedies: Remedies) -> Schema:
    """Decode and validate JSON. Raise ApiError, with the place of the problem, if it does not match the schema."""
    try:
        return cast(Schema, _find_decoder(schema).decode(body))
    except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
        code = "invalid_request" if isinstance(error, msgspec.ValidationError) else "malformed_json"
        raise ApiError(code, explain_error(error, remedies)) from error


def explain_error(error: Exception, remedies: Remedies) -> str:
    """Return the reason why input could not be decoded, followed by the first remedy that applies.

    If there is a remedy, any regular expression that msgspec quotes is removed from the reason.
    """
    reason = reason_of(error)[:_MAX_REASON_LENGTH]
    for pattern, remedy in remedies.items():
        if re.search(pattern, reason):
            return f"{_PATTERN_MISMATCH.sub('Invalid value', reason)}; {remedy}"
    return reason
