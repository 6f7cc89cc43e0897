"""Tells an application's trail of each request.

Every request passes `note_secret` and, if it fails, `note_failure`, so a new route needs no code for the trail.
"""

from aiohttp import web

from ordinal.api.errors import ApiError
from ordinal.http.connections import get_connection
from ordinal.http.tokens import hash_token
from ordinal.http.trail import Action, Caller, Event, Trail

TRAIL = web.AppKey("trail", Trail)
"""Every application that accepts tokens or Unix users needs one."""
_CALLER = web.RequestKey("caller", Caller)
_BODY = web.RequestKey("body", bytes)


def note_secret(request: web.Request, secret: str) -> None:
    """Attribute a request to the token that has this secret, and log a new address or a token that is revoked."""
    if not secret or (trail := request.app.get(TRAIL)) is None:
        return
    token_hash = hash_token(secret)
    if (earlier := request.get(_CALLER)) is not None and earlier.token_hash == token_hash:
        return
    token = trail.find_token(token_hash)
    if (name := trail.find_name(token_hash) if token is None else token.name) is None:
        return
    connection = get_connection(request)
    peer = request.remote or connection.peer_address  # aiohttp has none if the client has already reset the connection
    proxy = None if peer == connection.peer_address else connection.peer_address
    caller = request[_CALLER] = Caller(
        who=f"token:{name}",
        token_hash=token_hash,
        peer=peer,
        proxy=proxy,
        port=connection.table.port,
        is_member=token is not None and token.participant is not None,
        is_revoked=token is None,
    )
    if caller.is_revoked:
        trail.add(Event.REVOKED, caller, _describe(request))
    else:
        trail.add_use(caller, _describe(request))


def note_unix_user(request: web.Request, who: str) -> None:
    """Attribute a request on a Unix socket."""
    request[_CALLER] = Caller(who)


def note_body(request: web.Request, body: bytes) -> None:
    """Keep a request's body for the line of its outcome."""
    request[_BODY] = body


def note_success(request: web.Request, response: bytes) -> None:
    """Tell the trail that a request has succeeded."""
    body = request.pop(_BODY, b"")  # an idle connection keeps its last request
    if (caller := request.get(_CALLER)) is not None and TRAIL in request.app:
        request.app[TRAIL].add_success(caller, _describe(request, body), response)


def note_failure(request: web.Request, error: ApiError) -> None:
    """Tell the trail that a request has failed."""
    body = request.pop(_BODY, b"")
    if (caller := request.get(_CALLER)) is not None and not caller.is_revoked and TRAIL in request.app:
        request.app[TRAIL].add_failure(caller, _describe(request, body), error.code)


def _describe(request: web.Request, body: bytes = b"") -> Action:
    resource = request.match_info.route.resource
    route = "" if resource is None else f"{request.method} {resource.canonical}"
    return Action(route, request.method, request.path, body)
