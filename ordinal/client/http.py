"""The HTTP connection that the clients of the member API, the ledger API and the operator API share."""

import ssl
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import TYPE_CHECKING
from urllib.parse import quote, urlencode

from ordinal.runtime.reasons import reason_of

if TYPE_CHECKING:
    import aiohttp  # every command loads this package, and importing aiohttp would slow them all

USER_AGENT = "ordinal-client/1.3"
"""Names the release, so that a later venue can leave out what this client cannot read."""
_KEEPALIVE_S = 5
"""Below the servers' default timeouts, so that the client closes an idle connection first."""
_CERTIFICATE_ALERTS = (
    "TLSV13_ALERT_CERTIFICATE_REQUIRED",
    "TLSV1_ALERT_UNKNOWN_CA",
    "SSLV3_ALERT_BAD_CERTIFICATE",
    "SSLV3_ALERT_CERTIFICATE_EXPIRED",
    "SSLV3_ALERT_CERTIFICATE_REVOKED",
    "SSLV3_ALERT_CERTIFICATE_UNKNOWN",
    "SSLV3_ALERT_UNSUPPORTED_CERTIFICATE",
)
"""How a server refuses a client's certificate. In TLS 1.3, the client has by then written its request."""


class NotSentError(Exception):
    """No connection could be made, so the server has not seen the request."""


class MisconfiguredError(NotSentError):
    """The URL or a certificate is wrong, so a retry would fail too."""


@contextmanager
def convert_client_errors() -> Iterator[None]:
    """Raise NotSentError if a request was not sent, and ConnectionError for any other error of aiohttp."""
    import aiohttp

    try:
        yield
    except (aiohttp.InvalidURL, aiohttp.NonHttpUrlClientError) as error:
        raise MisconfiguredError("not a valid URL; give one such as http://127.0.0.1:9080") from error
    except aiohttp.ClientConnectorCertificateError as error:
        raise MisconfiguredError(reason_of(error)) from error
    except aiohttp.ClientConnectorError as error:
        raise NotSentError(reason_of(error)) from error
    except aiohttp.ClientError as error:
        if isinstance(cause := error.__cause__, ssl.SSLError) and cause.reason in _CERTIFICATE_ALERTS:
            problem = "this port needs a valid client certificate from a CA that it trusts"
            raise MisconfiguredError(f"{problem} ({cause.reason})") from error
        raise ConnectionError(reason_of(error)) from error


def create_session(token: str, tls: ssl.SSLContext | None, socket_path: str | None = None) -> "aiohttp.ClientSession":
    """Return a session that sends the token, if any, over TCP or over the Unix socket at `socket_path`."""
    import aiohttp

    connector: aiohttp.BaseConnector
    if socket_path is None:
        # If aiodns is installed, aiohttp would use that, which does not know local names such as `laptop.local`.
        resolver = aiohttp.ThreadedResolver()
        connector = aiohttp.TCPConnector(ssl=tls or True, keepalive_timeout=_KEEPALIVE_S, resolver=resolver)
    else:
        connector = aiohttp.UnixConnector(socket_path, keepalive_timeout=_KEEPALIVE_S)
    headers = {"Content-Type": "application/json", "User-Agent": USER_AGENT}
    headers |= {"Authorization": f"Bearer {token}"} if token else {}
    return aiohttp.ClientSession(connector=connector, headers=headers, timeout=aiohttp.ClientTimeout())


def format_target(path: str, parameters: Mapping[str, str]) -> str:
    """Return a route's path with its parameters filled in, and the other parameters as its query."""
    in_path = {name: quote(value, safe="") for name, value in parameters.items() if f"{{{name}}}" in path}
    in_query = {name: value for name, value in parameters.items() if name not in in_path}
    return f"{path.format_map(in_path)}?{urlencode(in_query)}"
