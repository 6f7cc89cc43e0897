"""The HTTP connection of the clients of the ledger API and the operator API, which may be a Unix socket."""

import ssl
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from ordinal.api.errors import ApiError
from ordinal.client.http import create_session
from ordinal.exchange.operating_system import unix_address
from ordinal.runtime.reasons import reason_of

if TYPE_CHECKING:
    import aiohttp


@asynccontextmanager
async def open_http(
    address: str | Path, token: str, tls: ssl.SSLContext | None
) -> AsyncIterator[tuple["aiohttp.ClientSession", str]]:
    """Yield a session and the base URL, for a URL or the path of a Unix socket. Raises ApiError."""
    with ExitStack() as stack:
        if isinstance(address, Path):
            try:
                url, socket_path = "http://localhost", stack.enter_context(unix_address(address))
            except OSError as error:
                raise ApiError("unreachable", reason_of(error)) from error
        else:
            url, socket_path = address.rstrip("/"), None
        async with create_session(token, tls, socket_path) as http:
            yield http, url
