"""Generate the site's reference of the HTTP APIs from their OpenAPI documents, with one page for each audience."""

import json
import re
from collections import Counter
from collections.abc import Iterable, Iterator

from docs.generators import member_examples
from docs.generators.github_anchors import make_anchor
from docs.generators.site_pages import SitePage, escape, format_table, join_blocks
from ordinal.admin.service import ADMIN_ROUTES
from ordinal.game.routes import GUARDED_ROUTES, OPEN_ROUTES
from ordinal.http.openapi import Json
from ordinal.sandbox.routes import ROUTES as SANDBOX_ROUTES
from ordinal.web.ledger_api.routes import build_document as build_ledger_document
from ordinal.web.openapi import build_document
from ordinal.web.sign_in import SIGN_IN_ROUTE

_SCHEMAS = "#/components/schemas/"
_BOUNDS = {
    "minimum": "at least {:,}",
    "maximum": "at most {:,}",
    "maxLength": "up to {:,} characters",
    "maxItems": "up to {:,} items",
    "maxProperties": "up to {:,} keys",
}


def http_pages() -> list[SitePage]:
    """Return a page for each tag of each document."""
    venue = build_document((*ADMIN_ROUTES, SIGN_IN_ROUTE, *SANDBOX_ROUTES, *OPEN_ROUTES, *GUARDED_ROUTES))
    return [_Api(document, tag).render() for document in (venue, build_ledger_document()) for tag in document["tags"]]


class _Api:
    """Formats the operations that have one tag, and the schemas that they refer to."""

    def __init__(self, document: Json, tag: Json) -> None:
        self._components: Json = document["components"]
        self._tag = tag
        self._has_examples = tag["name"] == "member"
        self._operations: dict[str, Json] = {
            f"{method.upper()} {path}": operation
            for path, methods in sorted(document["paths"].items())
            for method, operation in methods.items()
            if tag["name"] in operation["tags"]
        }
        self._uses: Counter[str] = Counter()
        self._count_uses(self._operations)
        self._linked: list[str] = []

    def _count_uses(self, part: object) -> None:
        for name in re.findall(rf'"\$ref": "{_SCHEMAS}(\w+)"', json.dumps(part)):
            self._uses[name] += 1
            if self._uses[name] == 1:
                self._count_uses(self._components["schemas"][name])

    def render(self) -> SitePage:
        title = f"{self._tag['name'].capitalize()} API"
        overview = [
            (f"[`{route}`](#{make_anchor(route)})", escape(it["summary"])) for route, it in self._operations.items()
        ]
        blocks = [
            f"# {title}",
            self._tag["description"] + " See [HTTP APIs](../http.md) for addresses, tokens and guides.",
        ]
        blocks += [format_table(("Route", "Purpose"), overview), "## Routes"]
        blocks += [member_examples.INTRODUCTION] if self._has_examples else []
        for route, operation in self._operations.items():
            blocks += [f"### {route}", *self._describe_operation(route, operation)]
        blocks += ["## Errors", *self._describe_errors(), "## Schemas"]
        schemas = {}
        for name in self._linked:  # the list grows meanwhile
            schemas[name] = list(self._describe_schema(self._components["schemas"][name]))
        for name in sorted(schemas):
            blocks += [f"### {name}", *schemas[name]]
        return SitePage(self._tag["name"], title, join_blocks(blocks))

    def _describe_operation(self, route: str, operation: Json) -> Iterator[str]:
        yield escape(operation["summary"])
        description = escape(operation.get("description", ""))
        if "101" in operation["responses"]:  # only the description of a WebSocket names its messages
            description = re.sub(r"\b([A-Z]\w+Message)(s?)\b", lambda it: self._link(it[1]) + it[2], description)
        yield description
        if self._has_examples:
            yield from member_examples.format_examples(route)
        if parameters := operation.get("parameters"):
            rows = [
                (f"`{it['name']}`", it["in"], *self._describe_value(it["schema"], it["required"])) for it in parameters
            ]
            yield format_table(("Parameter", "In", "Type", "Notes"), rows)
        if "requestBody" in operation:
            yield from self._describe_content("Request body", operation["requestBody"]["content"])
        if "200" in operation["responses"]:
            yield from self._describe_content("Response", operation["responses"]["200"]["content"])

    def _describe_content(self, label: str, content: Json) -> Iterator[str]:
        """Describe a body. A schema that nothing else uses appears here, and any other is linked."""
        for media_type, body in content.items():
            name = body["schema"].get("$ref", "").removeprefix(_SCHEMAS)
            if media_type != "application/json":
                yield f"**{label}:** `{media_type}`"
            elif self._uses[name] == 1:
                description, *rest = self._describe_schema(self._components["schemas"][name])
                yield from (f"**{label}:** {description}", *rest)
            else:
                yield f"**{label}:** {self._format_type(body['schema'])}"

    def _describe_errors(self) -> Iterator[str]:
        errors = {name.removeprefix("Error"): it for name, it in self._components["responses"].items()}
        body = next(iter(errors.values()))["content"]["application/json"]["schema"]
        yield f"A request that fails is answered with an {self._format_type(body)} and one of these statuses."
        rows = [(status, escape(it["description"].removeprefix("Codes: "))) for status, it in errors.items()]
        yield format_table(("Status", "Codes"), rows)

    def _describe_schema(self, schema: Json) -> Iterator[str]:
        yield escape(schema.get("description", ""))
        if "properties" not in schema:
            chosen_by = schema.get("discriminator", {}).get("propertyName")
            yield self._format_type(schema) + (f". The field `{chosen_by}` says which." if chosen_by else ".")
        elif schema["properties"]:
            rows = [
                (f"`{name}`", *self._describe_value(field, name in schema["required"]))
                for name, field in schema["properties"].items()
            ]
            yield format_table(("Field", "Type", "Notes"), rows)

    def _describe_value(self, schema: Json, is_required: bool) -> tuple[str, str]:
        """Return the type of a field or a parameter, and the notes on it."""
        notes = []
        for part in (schema, *schema.get("anyOf", ())):
            if "description" in part:
                notes.append(escape(part["description"]))
            bounds = [text.format(part[key]) for key, text in _BOUNDS.items() if key in part]
            if bounds and not re.search(r"\d", part.get("description", "")):  # many descriptions state the bounds
                notes.append(", ".join(bounds))
        if schema.get("default") is not None:
            notes.append(f"Default: `{json.dumps(schema['default'])}`")
        elif not is_required:
            notes.append("Optional")
        return self._format_type(schema), " ".join(f"{note[0].upper()}{note[1:].removesuffix('.')}." for note in notes)

    def _format_type(self, schema: Json) -> str:
        if "$ref" in schema:
            return self._link(schema["$ref"].removeprefix(_SCHEMAS))
        if "anyOf" in schema:
            return _join_choices(map(self._format_type, schema["anyOf"]))
        if "enum" in schema:
            return _join_choices(f"`{json.dumps(value)}`" for value in schema["enum"])
        if "prefixItems" in schema:
            return f"array ({', '.join(map(self._format_type, schema['prefixItems']))})"
        if schema.get("items"):
            return f"array of {self._format_type(schema['items'])}"
        if schema.get("additionalProperties"):
            return f"object with values of {self._format_type(schema['additionalProperties'])}"
        form = schema.get("format") or schema.get("contentEncoding")
        return f"{form} string" if form else str(schema.get("type", "any"))

    def _link(self, name: str) -> str:
        if name not in self._linked:
            self._linked.append(name)
        return f"[{name}](#{make_anchor(name)})"


def _join_choices(choices: Iterable[str]) -> str:
    *others, last = dict.fromkeys(choices)
    return f"{', '.join(others)} or {last}" if others else last
