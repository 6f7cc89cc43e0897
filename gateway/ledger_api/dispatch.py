"""Finds the route of a request, decodes its input and calls its handler. It does not depend on an HTTP library."""

from collections.abc import Sequence
from typing import TypeVar
from urllib.parse import parse_qsl, unquote

import msgspec

from ordinal.gateway.http.errors import ApiError
from ordinal.gateway.http.parameters import decode_parameters
from ordinal.gateway.ledger_api.routes import ROUTES, Context, Route, get_statement
from ordinal.gateway.ledger_api.statement_job import CsvFile
from ordinal.gateway.ledger_schemas.operations import explain_decode_error

_Schema = TypeVar("_Schema")
_TEMPLATES = [(route, route.path.split("/")[1:]) for route in ROUTES]


def find_route(parts: Sequence[str]) -> tuple[Route, list[tuple[str, str]]]:
    """Return the route and its path parameters. `parts` is the root and the decoded segments. Raises ApiError."""
    for route, template in _TEMPLATES:
        if len(template) == len(parts) - 1:
            pairs = list(zip(template, parts[1:], strict=True))
            if all(name == value or name.startswith("{") for name, value in pairs):
                return route, [(name[1:-1], value) for name, value in pairs if name.startswith("{")]
    raise ApiError("not_found", "no such path; GET /openapi.json lists the paths")


async def call_route(
    route: Route, context: Context, parameters: Sequence[tuple[str, str]], body: bytes
) -> bytes | CsvFile:
    """Call the handler, and return JSON or a file. Raises ApiError or LedgerError."""
    arguments: list[object] = [decode_parameters(parameters, route.parameters)]
    if route.body is not None:
        arguments.append(_decode_json(body, route.body))
    elif body:
        raise ApiError("invalid_request", f"{route.method} {route.path} takes no body; use query parameters")
    result = await route.handler(context, *arguments)
    return result if isinstance(result, CsvFile) else msgspec.json.encode(result)


async def call_target(context: Context, method: str, target: str, body: bytes) -> bytes:
    """Serve a request that did not arrive over HTTP. `target` is its path and query. Raises like `call_route`."""
    path, _, query = target.partition("?")
    route, parameters = find_route([unquote(part) for part in path.split("/")])
    if route.method != method or route.handler is get_statement:
        raise ApiError("method_not_allowed", f"{method} {route.path} is not served here; use the HTTP API")
    response = await call_route(route, context, [*parameters, *parse_qsl(query)], body)
    assert isinstance(response, bytes)
    return response


def _decode_json(body: bytes, schema: type[_Schema]) -> _Schema:
    """Decode and validate JSON. Raise ApiError, with the place of the problem, if it does not match the schema."""
    try:
        return msgspec.json.decode(body, type=schema)
    except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
        code = "invalid_request" if isinstance(error, msgspec.ValidationError) else "malformed_json"
        raise ApiError(code, explain_decode_error(error)) from error
