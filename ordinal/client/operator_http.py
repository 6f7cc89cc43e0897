"""The HTTP connection of the clients of the ledger API and the operator API, which may be a Unix socket."""

import ssl
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path

from exchange.runtime.operating_system import unix_address
from exchange.runtime.reasons import reason_of
from ordinal.api.errors import ApiError
from ordinal.api.operator_users import SUDO_HEADER, read_sudo_user
from ordinal.client.http import HttpClient, open_client


@asynccontextmanager
async def open_http(
    address: str | Path, token: str, tls: ssl.SSLContext | None
) -> AsyncIterator[tuple[HttpClient, str]]:
    """Yield a client and the base URL, for a URL or the path of a Unix socket. Raises ApiError."""
    with ExitStack() as stack:
        if isinstance(address, Path):
            try:
                url, socket_path = "http://localhost", stack.enter_context(unix_address(address))
            except OSError as error:
                raise ApiError("unreachable", reason_of(error)) from error
        else:
            url, socket_path = address.rstrip("/"), None
        headers = {SUDO_HEADER: read_sudo_user()} if read_sudo_user() else {}
        async with open_client(token, tls, socket_path, headers) as http:
            yield http, url
