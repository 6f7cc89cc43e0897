"""Keeps other web sites from using a visitor's browser to reach an HTTP port (decision 170).

Pages from the configured origins may use an API (CORS). Cookies are never allowed, so these pages get private data only
if they have a token of their own.
"""

import re
import reprlib
from collections.abc import Collection, Iterable, Mapping
from ipaddress import ip_address
from typing import NamedTuple

from aiohttp import web
from aiohttp.typedefs import Handler

from exchange.streams.tls import TlsEntry, list_certificate_names
from ordinal.api.errors import ApiError
from ordinal.http.connections import error_response
from ordinal.http.disconnects import LimitedLog
from ordinal.http.request_notes import note_failure

ANY_HOST = "*"
"""An entry of `Site.hosts` that allows every Host header. A config cannot have this value.

It is for a port that cannot know the names under which its clients reach it.
"""

_AUTHORITY = re.compile(r"(?:\[([0-9a-f:.]+)\]|([a-z0-9_.-]+))(?::[0-9]{1,5})?")
_HEADERS = {
    "Content-Security-Policy": "default-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
}
_PREFLIGHT_HEADERS = {
    "Access-Control-Allow-Methods": "GET, HEAD, POST, PUT, PATCH, DELETE",
    "Access-Control-Allow-Headers": "Authorization, Content-Type, Idempotency-Key, If-None-Match",
    "Access-Control-Max-Age": "600",
}


class Site(NamedTuple):
    """The host names and the web origins that a port allows, in lower case.

    The remedies are the advice in the error for any other host or origin. `is_local` says that the port serves only
    this machine, without a proxy.
    """

    hosts: Collection[str]
    origins: Collection[str] = ()
    host_remedy: str = "add the name to venue.http_hosts, or give a proxy's URL as venue.public_url"
    origin_remedy: str = "add it to venue.cors_origins"
    is_local: bool = False


SITE = web.AppKey("site", Site)


def list_hosts(configured: Iterable[str], tls: TlsEntry | None = None) -> frozenset[str]:
    """Return a port's allowed host names: the configured ones, and those in its TLS certificate. Raises OSError."""
    names = list(configured)
    if tls is not None:
        names += list_certificate_names(tls)
    return frozenset(map(str.lower, names))


def protect_site(application: web.Application, site: Site) -> None:
    """Check the Host and the Origin of every request, answer preflight requests, and add the security headers."""
    application[SITE] = site
    # Log refusals, because the browser shows only an empty page when its scripts are refused.
    refusals = LimitedLog("Host or Origin refused")

    @web.middleware
    async def check(request: web.Request, handler: Handler) -> web.StreamResponse:
        try:
            # Metrics and health are exempt, because the scrapers and probes of other machines use names that cannot be
            # listed in advance. Those of a local port need no name, and may omit Host, which no browser does.
            is_probe = request.path == "/metrics" or request.path.startswith("/health/")
            if not is_probe or (site.is_local and "Host" in request.headers):
                check_site(application[SITE], request.headers)
            if request.method == "OPTIONS" and "Access-Control-Request-Method" in request.headers:
                _check_origin(application[SITE], request.headers.get("Origin", ""))
                return web.Response(status=204, headers=_PREFLIGHT_HEADERS)
        except ApiError as error:
            refusals.warn(peer=request.remote, reason=error.message)
            note_failure(request, error)
            return error_response(error)
        return await handler(request)

    async def add_headers(request: web.Request, response: web.StreamResponse) -> None:
        response.headers.update(_HEADERS)
        # A browser revalidates the console's files, so that it never mixes those of two releases.
        response.headers["Cache-Control"] = "no-cache" if "ETag" in response.headers else "no-store"
        if site.origins:
            response.headers.add("Vary", "Origin")
            origin = request.headers.get("Origin")
            if origin is not None and _is_listed(site, origin):
                response.headers["Access-Control-Allow-Origin"] = "*" if "*" in site.origins else origin.lower()
                response.headers["Access-Control-Expose-Headers"] = "Retry-After"

    application.middlewares.append(check)
    application.on_response_prepare.append(add_headers)


def check_site(site: Site, headers: Mapping[str, str]) -> None:
    """Raise ApiError if a request names a host, or comes from a web page, that is not allowed."""
    host = parse_host(headers)
    wildcard = f"*.{host.partition('.')[2]}"  # a certificate may have a wildcard name
    is_named = any(name in site.hosts for name in (host, wildcard, ANY_HOST))
    # DNS rebinding needs a name, so every IP address is allowed.
    if not (is_named or host == "localhost" or _is_address(host)):
        problem = f"Host {reprlib.repr(headers.get('Host', '').lower())} is not allowed"
        raise ApiError("forbidden_host", f"{problem}; use an IP address, or {site.host_remedy}")
    if is_cross_origin(headers):
        _check_origin(site, headers["Origin"])


def check_fetch_site(headers: Mapping[str, str]) -> None:
    """Raise ApiError if another site embeds or links to a private route.

    A browser sends no Origin for an image, a script or a link, so `check_site` cannot catch these requests.
    """
    if headers.get("Sec-Fetch-Site") in ("cross-site", "same-site") and not is_cross_origin(headers):
        raise ApiError("forbidden_origin", "another site may not embed or link to private data; request it directly")


def is_cross_origin(headers: Mapping[str, str]) -> bool:
    """Return whether a request's Origin differs from its Host, which means that it comes from another site's page."""
    authority, origin = headers.get("Host", "").lower(), headers.get("Origin")
    return origin is not None and origin.lower() not in (f"http://{authority}", f"https://{authority}")


def parse_host(headers: Mapping[str, str]) -> str:
    """Return the name or address in the Host header, in lower case, or an empty string if it is malformed."""
    match = _AUTHORITY.fullmatch(headers.get("Host", "").lower())
    return match[1] or match[2] if match else ""


def _check_origin(site: Site, origin: str) -> None:
    if not _is_listed(site, origin):
        raise ApiError("forbidden_origin", f"Origin {reprlib.repr(origin)} is not allowed; {site.origin_remedy}")


def _is_listed(site: Site, origin: str) -> bool:
    return "*" in site.origins or origin.lower() in site.origins


def _is_address(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return False
    return True
