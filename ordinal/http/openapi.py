"""Generates an OpenAPI 3.1 document from routes and their schemas."""

import inspect
from collections.abc import Iterable, Mapping, Sequence
from importlib.metadata import version
from typing import Any, NamedTuple

import msgspec

from ordinal.api.errors import HTTP_STATUSES
from ordinal.http.routes import CsvFile, Route

Json = dict[str, Any]

TOKEN_SECURITY: list[Json] = [{"token": []}]
_REFERENCE = "#/components/schemas/{name}"
_PREFERRED_NAMES = {"exchange.records.trading.entities.Instrument": "InstrumentSettings"}


def describe_codes(codes: Sequence[str]) -> dict[int, str]:
    """Return the description of each HTTP status that these error codes have."""
    statuses = {HTTP_STATUSES[code] for code in codes}
    return {
        status: "Codes: " + ", ".join(code for code in codes if HTTP_STATUSES[code] == status) for status in statuses
    }


class Audience(NamedTuple):
    """A group of API users, such as members. The paths that begin with one of `prefixes` get the OpenAPI tag `name`."""

    name: str
    description: str
    prefixes: tuple[str, ...]


def build_openapi(
    title: str,
    routes: Sequence[Route],
    audiences: Sequence[Audience],
    error: type,
    statuses: dict[int, str],
    other_types: Mapping[str, object] = {},
) -> Json:
    """Return the OpenAPI document. Each route is tagged with the audience that has the longest prefix of its path.

    `error` is the schema of an error response, and `statuses` has the description of each error status. `other_types`
    are further schemas to include by name, although no route uses them.
    """
    types = [each for route in routes for each in (route.table or route.body, route.response) if each is not None]
    references, schemas = _describe_types([*types, error, *other_types.values()])
    always_needs_token = all(route.needs_token for route in routes)
    paths: dict[str, Json] = {}
    operations: dict[str, str] = {}
    for route in routes:
        tag = max(
            (len(prefix), it.name) for it in audiences for prefix in it.prefixes if route.path.startswith(prefix)
        )[1]
        name = route.handler.__name__
        name = f"{tag}_{name}" if name in operations else name
        operations[name] = tag
        operation = {"operationId": name, "tags": [tag], **_describe_route(route, references)}
        operation["responses"] |= refer_to_errors(statuses)
        if route.needs_token and not always_needs_token:
            operation["security"] = TOKEN_SECURITY
        paths.setdefault(route.path, {})[route.method.lower()] = operation
    return {
        "openapi": "3.1.0",
        "info": {"title": title, "version": version("ordinal-exchange")},
        "security": TOKEN_SECURITY if always_needs_token else [],
        "tags": [
            {"name": it.name, "description": it.description} for it in audiences if it.name in operations.values()
        ],
        "paths": paths,
        "components": {
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
            "schemas": schemas | {name: references[schema] for name, schema in other_types.items()},
            "responses": {
                f"Error{status}": {"description": text, "content": _describe_content(error, references)}
                for status, text in sorted(statuses.items())
            },
        },
    }


def refer_to_errors(statuses: Iterable[int]) -> Json:
    """Return the error responses of one operation."""
    return {str(status): {"$ref": f"#/components/responses/Error{status}"} for status in sorted(statuses)}


def _describe_types(types: Iterable[object]) -> tuple[dict[object, Json], Json]:
    """Return the JSON Schema of each type, and the components to which these schemas refer.

    Code generators need a short, unique name for each component. If several classes have the same name, the first keeps
    it, and the others get the name of their package as a prefix.
    """
    listed = [each for each in types if each is not CsvFile]
    described, schemas = msgspec.json.schema_components(listed, ref_template=_REFERENCE)
    text, taken = msgspec.json.encode((described, schemas)).decode(), set()
    for qualified in (name for name in schemas if "." in name):
        *_, package, _, name = qualified.split(".")
        if name in taken:
            name = _PREFERRED_NAMES.get(qualified, package.title().replace("_", "") + name)
        taken.add(name)
        text = text.replace(f'{qualified}"', f'{name}"')
    described, schemas = msgspec.json.decode(text)
    return dict(zip(listed, described, strict=True)), {name: it | {"title": name} for name, it in schemas.items()}


def _describe_route(route: Route, references: Mapping[object, Json]) -> Json:
    summary, _, description = (inspect.getdoc(route.handler) or "").partition("\n\n")
    if route.needs_token:
        other = " The role onboarding has limited use of it." if route.for_onboarding else ""
        description = f"{description}\n\nNeeds the role {route.role}.{other}".strip()
    operation: Json = {"summary": summary}
    if description:
        operation["description"] = description
    operation["parameters"] = [
        {
            "name": field.encode_name,
            "in": "path" if f"{{{field.name}}}" in route.path else "query",
            "required": field.required,
            "schema": msgspec.json.schema(field.type) | ({} if field.required else {"default": field.default}),
        }
        for field in msgspec.structs.fields(route.parameters)
    ]
    operation["responses"] = {
        "200": {"description": "Success", "content": _describe_content(route.response, references)}
    }
    if route.body is not None:
        operation["requestBody"] = {
            "required": True,
            "content": _describe_content(route.table or route.body, references),
        }
    return operation


def _describe_content(schema: object, references: Mapping[object, Json]) -> Json:
    if schema is CsvFile:
        return {"text/csv": {"schema": {"type": "string"}}}
    # The body is really text, but code generators do not support text/plain. The server accepts any content type.
    if schema is bytes:
        return {"application/octet-stream": {"schema": {"type": "string", "format": "binary"}}}
    return {"application/json": {"schema": references[schema]}}
