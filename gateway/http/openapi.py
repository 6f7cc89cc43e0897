"""Generates an OpenAPI 3.1 document from routes and their schemas."""

import inspect
from collections.abc import Iterable, Sequence
from importlib.metadata import version
from typing import Any

import msgspec

from ordinal.api.errors import HTTP_STATUSES
from ordinal.gateway.http.routes import CsvFile, Route

Json = dict[str, Any]

TOKEN_SECURITY: list[Json] = [{"token": []}]
_REFERENCE = "#/components/schemas/{name}"


def describe_codes(codes: Sequence[str]) -> dict[int, str]:
    """Return the description of each HTTP status that these error codes have."""
    statuses = {HTTP_STATUSES[code] for code in codes}
    return {
        status: "Codes: " + ", ".join(code for code in codes if HTTP_STATUSES[code] == status) for status in statuses
    }


def build_openapi(
    title: str, routes: Sequence[Route], error: type, statuses: dict[int, str], other_types: Iterable[object] = ()
) -> Json:
    """Return the document.

    `error` is the schema of an error response, and `statuses` has the description of each error status. `other_types`
    are schemas to include although no route has them.
    """
    always_needs_token = all(route.needs_token for route in routes)
    paths: dict[str, Json] = {}
    for route in routes:
        operation = _describe_route(route)
        operation["responses"] |= refer_to_errors(statuses)
        if route.needs_token and not always_needs_token:
            operation["security"] = TOKEN_SECURITY
        paths.setdefault(route.path, {})[route.method.lower()] = operation
    types = [
        each for route in routes for each in (route.table or route.body, route.response) if each not in (None, CsvFile)
    ]
    _, schemas = msgspec.json.schema_components([*types, error, *other_types], ref_template=_REFERENCE)
    return {
        "openapi": "3.1.0",
        "info": {"title": title, "version": version("ordinal-exchange")},
        "security": TOKEN_SECURITY if always_needs_token else [],
        "paths": paths,
        "components": {
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
            "schemas": schemas,
            "responses": {
                f"Error{status}": {"description": text, "content": _describe_content(error)}
                for status, text in sorted(statuses.items())
            },
        },
    }


def refer_to_errors(statuses: Iterable[int]) -> Json:
    """Return the error responses of one operation."""
    return {str(status): {"$ref": f"#/components/responses/Error{status}"} for status in sorted(statuses)}


def describe_type(schema: object) -> Json:
    """Return the JSON Schema of a type, with references to the document's components."""
    [described], _ = msgspec.json.schema_components([schema], ref_template=_REFERENCE)
    return described


def _describe_route(route: Route) -> Json:
    summary, _, description = (inspect.getdoc(route.handler) or "").partition("\n\n")
    if route.needs_token:
        description = f"{description}\n\nNeeds the role {route.role}.".strip()
    operation: Json = {"operationId": route.handler.__name__, "summary": summary}
    if description:
        operation["description"] = description
    operation["parameters"] = [
        {
            "name": field.name,
            "in": "path" if f"{{{field.name}}}" in route.path else "query",
            "required": field.required,
            "schema": describe_type(field.type) | ({} if field.required else {"default": field.default}),
        }
        for field in msgspec.structs.fields(route.parameters)
    ]
    operation["responses"] = {"200": {"description": "Success", "content": _describe_content(route.response)}}
    if route.body is not None:
        operation["requestBody"] = {"required": True, "content": _describe_content(route.table or route.body)}
    return operation


def _describe_content(schema: object) -> Json:
    if schema is CsvFile:
        return {"text/csv": {"schema": {"type": "string"}}}
    if schema is bytes:
        return {"text/plain": {"schema": {"type": "string"}}}
    return {"application/json": {"schema": describe_type(schema)}}
