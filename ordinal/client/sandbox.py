"""A blocking client of a sandbox's HTTP API, for tests and commands (docs/testing/sandbox.md)."""

import json
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from typing import Any
from urllib.parse import urlencode, urlsplit

from ordinal.api.errors import ApiError
from ordinal.api.sandbox_paths import PREFIX
from ordinal.client.runtime import reason_of

_TIMEOUT_S = 120
_SLOW_PATHS = tuple(f"{PREFIX}/{name}?" for name in ("reset", "restart", "book"))
"""These get a response however long they take. A sandbox that has died closes the connection."""
_RETRIES = 10


def call_sandbox(url: str, method: str, path: str, body: object = None, **query: object) -> Any:
    """Send a request for a path below PREFIX, and return its JSON. A `body` of bytes is sent as it is.

    Raises ApiError, with the code `unreachable` if no sandbox answers at `url`.
    """
    data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
    parameters = urlencode({name: value for name, value in query.items() if value is not None})
    target = f"{PREFIX}{path}?{parameters}"
    status, answer = _send(url, method, target, data)
    for _ in range(_RETRIES):
        if status != HTTPStatus.SERVICE_UNAVAILABLE:
            break
        status, answer = _send(url, method, target, data)  # the sandbox was not ready, and the request had no effect
    if status == HTTPStatus.OK:
        return answer
    if "code" not in answer or (status == HTTPStatus.NOT_FOUND and not _is_sandbox(url)):
        raise ApiError("unreachable", f"{url} is not a sandbox, and so has none of its controls")
    raise ApiError(answer["code"], answer.get("message", ""))


def _is_sandbox(url: str) -> bool:
    status, _ = _send(url, "GET", PREFIX, None)
    return status != HTTPStatus.NOT_FOUND


def _send(url: str, method: str, target: str, data: bytes | None) -> tuple[int, Any]:
    """Return the status and the JSON of a response."""
    try:
        # Without urllib, which would send the request to a CI machine's HTTP proxy.
        connection = HTTPConnection(urlsplit(url).netloc, timeout=_TIMEOUT_S)
        try:
            connection.request(method, target, data)
            if target.startswith(_SLOW_PATHS):
                connection.sock.settimeout(None)
            response = connection.getresponse()
            return response.status, json.load(response)
        finally:
            connection.close()
    except (OSError, HTTPException, ValueError) as error:
        raise ApiError("unreachable", f"no sandbox answers at {url}: {reason_of(error)}") from error
