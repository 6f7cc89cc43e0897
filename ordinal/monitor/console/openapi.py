"""Generates the OpenAPI 3.1 document of the monitor's HTTP port from its routes and message types."""

import inspect
from collections.abc import Callable, Mapping
from importlib.metadata import version
from typing import Any, get_args

import msgspec

from ordinal.gateway.public_api.messages import ClientMessage, Error, ServerMessage, Update
from ordinal.gateway.public_api.routes import ROUTES, STREAM_PATH
from ordinal.monitor.console.access import OPERATOR_PREFIX
from ordinal.monitor.console.errors import HTTP_STATUSES
from ordinal.monitor.console.operator_routes import CONSOLE_ROUTES

_ROUTES: Mapping[str, Callable[..., object]] = {**ROUTES, **CONSOLE_ROUTES}
_REFERENCE = "#/components/schemas/{name}"
_STATUSES = sorted(set(HTTP_STATUSES.values()))
_ERRORS = {str(status): {"$ref": f"#/components/responses/Error{status}"} for status in _STATUSES}


def build_openapi() -> dict[str, object]:
    """Return the document. OpenAPI cannot describe a WebSocket, so its messages appear only as schemas."""
    stream: dict[str, object] = {
        "operationId": "open_stream",
        "summary": "Open a WebSocket for snapshots and updates.",
        "description": "Each message is JSON text. The client sends a ClientMessage, and the server a ServerMessage.",
        "responses": {"101": {"description": "Switching protocols"}, **_ERRORS},
    }
    operations = {path: _describe_route(handler) for path, handler in _ROUTES.items()} | {STREAM_PATH: stream}
    for path, operation in operations.items():
        if path.startswith(OPERATOR_PREFIX):
            operation |= {"security": [{"token": []}], "description": "Needs an admin token, except on loopback."}
    return {
        "openapi": "3.1.0",
        "info": {"title": "Ordinal market data", "version": version("ordinal-exchange")},
        "security": [],
        "paths": {path: {"get": operation} for path, operation in operations.items()},
        "components": {
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
            "schemas": _describe_schemas(),
            "responses": {
                f"Error{status}": {
                    "description": "Codes: " + ", ".join(code for code, it in HTTP_STATUSES.items() if it == status),
                    "content": {"application/json": {"schema": _describe_type(Error)}},
                }
                for status in _STATUSES
            },
        },
    }


def _describe_route(handler: Callable[..., object]) -> dict[str, object]:
    content = {"application/json": {"schema": _describe_type(handler.__annotations__["return"])}}
    return {
        "operationId": handler.__name__,
        "summary": inspect.getdoc(handler),
        "parameters": [
            {
                "name": field.name,
                "in": "query",
                "required": field.required,
                "schema": _describe_type(field.type) | ({} if field.required else {"default": field.default}),
            }
            for field in msgspec.structs.fields(handler.__annotations__["query"])
        ],
        "responses": {"200": {"description": "Success", "content": content}, **_ERRORS},
    }


def _describe_schemas() -> dict[str, Any]:
    types = (ClientMessage, ServerMessage, Error, *(handler.__annotations__["return"] for handler in _ROUTES.values()))
    (client, server, *_), schemas = msgspec.json.schema_components(types, ref_template=_REFERENCE)

    def add_number(message: type, name: str, description: str) -> None:
        schemas[message.__name__]["properties"][name] = {"type": "integer", "description": description}
        schemas[message.__name__]["required"].append(name)

    for message in get_args(ServerMessage):
        add_number(message, "sequence", "Counts the messages of the connection from 1.")
    add_number(Update, "previous_book_sequence", "The `book_sequence` of the subscription's previous message.")
    return schemas | {"ClientMessage": client, "ServerMessage": server}


def _describe_type(schema: object) -> dict[str, object]:
    return msgspec.json.schema_components([schema], ref_template=_REFERENCE)[0][0]
