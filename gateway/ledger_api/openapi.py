"""Generates the OpenAPI 3.1 document from the routes and their schemas."""

import inspect
from importlib.metadata import version

import msgspec

from ordinal.gateway.http.errors import HTTP_STATUSES, REJECTED
from ordinal.gateway.ledger_api.routes import ROUTES, Route
from ordinal.gateway.ledger_api.statement_job import CsvFile
from ordinal.gateway.ledger_schemas.responses import Error

_REFERENCE = "#/components/schemas/{name}"


def build_openapi(page_size: int) -> dict[str, object]:
    """Return the document. `page_size` is the largest `limit` that this venue allows."""
    paths: dict[str, dict[str, object]] = {}
    for route in ROUTES:
        paths.setdefault(route.path, {})[route.method.lower()] = _describe_route(route, page_size)
    types = [each for route in ROUTES for each in (route.body, route.response) if each not in (None, CsvFile)]
    errors = {REJECTED: "The ledger recorded a reject. The code is the transaction's status."} | {
        status: "Codes: " + ", ".join(code for code in HTTP_STATUSES if HTTP_STATUSES[code] == status)
        for status in HTTP_STATUSES.values()
    }
    return {
        "openapi": "3.1.0",
        "info": {"title": "Ordinal ledger", "version": version("ordinal-exchange")},
        "security": [{"token": []}],
        "paths": paths,
        "components": {
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
            "schemas": msgspec.json.schema_components([*types, Error], ref_template=_REFERENCE)[1],
            "responses": {
                f"Error{status}": {"description": text, "content": _describe_content(Error)}
                for status, text in sorted(errors.items())
            },
        },
    }


def _describe_route(route: Route, page_size: int) -> dict[str, object]:
    summary, _, description = (inspect.getdoc(route.handler) or "").partition("\n\n")
    statuses = sorted({*HTTP_STATUSES.values(), REJECTED})
    described: dict[str, object] = {
        "operationId": route.handler.__name__,
        "summary": summary,
        "description": f"{description}\n\nNeeds {route.permission} permission.".strip(),
        "parameters": [
            {
                "name": field.name,
                "in": "path" if f"{{{field.name}}}" in route.path else "query",
                "required": field.required,
                "schema": _describe_type(field.type)
                | ({} if field.required else {"default": field.default})
                | ({"maximum": page_size} if field.name == "limit" else {}),
            }
            for field in msgspec.structs.fields(route.parameters)
        ],
        "responses": {
            "200": {"description": "Success", "content": _describe_content(route.response)},
            **{str(status): {"$ref": f"#/components/responses/Error{status}"} for status in statuses},
        },
    }
    if route.body is not None:
        described["requestBody"] = {"required": True, "content": _describe_content(route.body)}
    return described


def _describe_content(schema: object) -> dict[str, object]:
    if schema is CsvFile:
        return {"text/csv": {"schema": {"type": "string"}}}
    return {"application/json": {"schema": _describe_type(schema)}}


def _describe_type(schema: object) -> dict[str, object]:
    return msgspec.json.schema_components([schema], ref_template=_REFERENCE)[0][0]
