"""Typed routes.

    async def get_order(context: Context, parameters: OrderId) -> Order:
        '''Return an order.'''

    Route("GET", "/api/v1/orders/{order_id}", get_order, "viewer")

A handler takes its API's context, `parameters` from the path and the query and, optionally, a JSON `body`. Its
annotations define how the input is validated and, with its docstring, its entry in the OpenAPI document.
"""

import os
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import IO, Any, Final, Literal, NamedTuple, cast

import msgspec

from exchange.records.trading.entities import TokenRole
from ordinal.api.errors import ApiError
from ordinal.api.schemas import Request
from ordinal.http.schemas import Remedies, decode_body, decode_parameters

ANYONE: Final = "anyone"
"""The role of a route that needs no token."""


class CsvFile(NamedTuple):
    """A response in a temporary file, which the receiver must close."""

    file: IO[bytes]

    @property
    def size(self) -> int:
        """The size of the file in bytes."""
        return os.fstat(self.file.fileno()).st_size


def encode_slice[Item](items: list[Item]) -> list[Item]:
    """Encode some items of a response's list in advance. Return a list with one raw JSON element that replaces them.

    A handler can thus encode a long list in slices, and let other tasks run in between.
    """
    return [cast(Item, msgspec.Raw(msgspec.json.encode(items)[1:-1]))] if items else []


@dataclass(frozen=True, slots=True)
class Route:
    """A method, a path and their handler.

    - `role` is the token role that a TokenGuard requires, or ANYONE. It has no default, so that no route is public by
      omission.
    - `scoped` opens the route to tokens that are limited to some accounts. The handler must then enforce that limit.
    - `for_onboarding` opens the route to the role onboarding. The handler must then restrict what that role can do.
    - `table` is the schema that the OpenAPI document shows for a body that the handler validates itself.
    - `in_safe_mode` says whether a TCP port serves the route in safe mode. By default it serves only GET routes. Set it
      to true only if a stolen token could not use the route to trade, move money, lift a restriction or gain access.
    """

    method: str
    path: str
    handler: Callable[..., Any]
    role: TokenRole | Literal["anyone"]
    scoped: bool = False
    remedies: Remedies = field(default_factory=dict)
    table: type | None = None
    in_safe_mode: bool | None = None
    for_onboarding: bool = False

    @property
    def is_served_in_safe_mode(self) -> bool:
        """Whether a TCP port serves the route in safe mode."""
        return self.method == "GET" if self.in_safe_mode is None else self.in_safe_mode

    @property
    def needs_token(self) -> bool:
        """Whether a TokenGuard must serve the route."""
        return self.role != ANYONE

    @property
    def parameters(self) -> type[Request]:
        """The schema of the path and query parameters."""
        schema: type[Request] = self.handler.__annotations__["parameters"]
        return schema

    @property
    def body(self) -> type[object] | None:
        """The schema of the body, `bytes` for text that the handler parses, or None if the route takes none."""
        return self.handler.__annotations__.get("body")

    @property
    def response(self) -> object:
        """The schema of the response, or CsvFile."""
        return self.handler.__annotations__["return"]

    async def call(self, context: object, parameters: Iterable[tuple[str, str]], body: bytes = b"") -> bytes | CsvFile:
        """Validate the input, await the handler, and return JSON or a file. Raises ApiError."""
        arguments: list[object] = [decode_parameters(parameters, self.parameters, self.remedies)]
        if self.body is bytes:
            arguments.append(body)
        elif self.body is not None:
            arguments.append(decode_body(body, self.body, self.remedies))
        elif body:
            raise ApiError("invalid_request", f"{self.method} {self.path} takes no body; use query parameters")
        result = await self.handler(context, *arguments)
        return result if isinstance(result, CsvFile) else msgspec.json.encode(result)
