"""Reports HTTP requests to the application's token trail (`trail.py`).

The shared request handling calls `note_secret` and, after an error, `note_failure`. So a new route needs no code for
the trail.
"""

from aiohttp import web

from ordinal.api.errors import ApiError
from ordinal.http.connections import get_connection
from ordinal.http.tokens import hash_token
from ordinal.http.trail import Action, Caller, Event, Trail

TRAIL = web.AppKey("trail", Trail)
"""The key of an application's token trail. Every application that accepts tokens or Unix users needs one."""
_CALLER = web.RequestKey("caller", Caller)
_BODY = web.RequestKey("body", bytes)


def note_secret(request: web.Request, secret: str) -> None:
    """Attribute a request to the token with this secret. Log it if the address is new or the token is revoked."""
    if not secret or (trail := request.app.get(TRAIL)) is None:
        return
    token_hash = hash_token(secret)
    if (earlier := request.get(_CALLER)) is not None and earlier.token_hash == token_hash:
        return
    token = trail.find_token(token_hash)
    if (name := trail.find_name(token_hash) if token is None else token.name) is None:
        return
    connection = get_connection(request)
    # `request.remote` is None if the client has already reset the connection.
    peer = request.remote or connection.peer_address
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
    """Attribute a request on a Unix socket to the user `who`."""
    request[_CALLER] = Caller(who)


def note_body(request: web.Request, body: bytes) -> None:
    """Keep a request's body, so that the trail can summarize it when the request succeeds or fails."""
    request[_BODY] = body


def note_success(request: web.Request, response: bytes) -> None:
    """Tell the trail that a request has succeeded."""
    body = request.pop(_BODY, b"")  # free the memory, because aiohttp keeps the last request of an idle connection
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
