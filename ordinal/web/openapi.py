"""The OpenAPI document of the monitor's HTTP port."""

from typing import get_args

from ordinal.api import member_messages
from ordinal.api.admin_messages import CREATE_HEADER, KEY_HEADER
from ordinal.api.errors import REJECTED, Error
from ordinal.api.member_messages import MemberMessage, VenueMessage
from ordinal.api.public_messages import ClientMessage, ServerMessage, Update
from ordinal.http.openapi import (
    Audience,
    Json,
    build_openapi,
    describe_codes,
    refer_to_errors,
)
from ordinal.http.routes import Route
from ordinal.web.console.operator_routes import CONSOLE_ROUTES, PIPELINE_ROUTE
from ordinal.web.join_api import JOIN_ROUTE
from ordinal.web.member_api.news import NEWS_ROUTE
from ordinal.web.member_api.routes import DEMO_TOKENS_ROUTE, MEMBER_ROUTES
from ordinal.web.public_api.server import ROUTES, STREAM_PATH
from ordinal.web.valuation_routes import LEADERBOARD_ROUTE, VALUATION_ROUTES

_ERROR_CODES = (
    "invalid_request",
    "unauthorized",
    "forbidden",
    "forbidden_host",
    "forbidden_origin",
    "market_data_disabled",
    "not_found",
    "unknown_symbol",
    "unknown_order",
    "history_removed",
    "position_lost",
    "projection_ended",
    "history_damaged",
    "overloaded",
    "internal_error",
    "not_ready",
    "query_timeout",
    "malformed_json",
    "request_timeout",
    "conflict",
    "confirmation_required",
    "overdraft_not_allowed",
    "safe_mode",
    "already_exists",
    "too_large",
    "rejected",
    "outcome_unknown",
)
_OPERATOR_PATHS = ("/api/v1/admin/", "/api/v1/operator/", "/api/v1/pipeline", "/api/v1/sign-in")
_PUBLIC_PATHS = tuple(route.path for route in (*ROUTES, LEADERBOARD_ROUTE, NEWS_ROUTE, JOIN_ROUTE, DEMO_TOKENS_ROUTE))
_AUDIENCES = (
    Audience("public", "Market data, news and joining. These need no token.", _PUBLIC_PATHS),
    Audience("member", "A participant's own orders, fills and balances, with a member token.", ("/api/v1/",)),
    Audience("operator", "Running the venue, with an operator's token.", _OPERATOR_PATHS),
    Audience("sandbox", "The controls of a sandbox, for a member's tests.", ("/api/v1/sandbox",)),
    Audience("game", "A trading game, for its teacher and its players.", ("/api/v1/game",)),
)
_MESSAGES = {
    "ClientMessage": ClientMessage,
    "ServerMessage": ServerMessage,
    "MemberMessage": MemberMessage,
    "VenueMessage": VenueMessage,
}
_KEY_PARAMETER = {"name": KEY_HEADER, "in": "header", "required": False, "schema": {"type": "string", "maxLength": 128}}
_CREATE_PARAMETER = {"name": CREATE_HEADER, "in": "header", "required": False, "schema": {"enum": ["*"]}}


def build_document(admin_routes: tuple[Route, ...] = ()) -> Json:
    """Return the document of the monitor's own port."""
    document = _describe_routes((PIPELINE_ROUTE, *CONSOLE_ROUTES, *VALUATION_ROUTES, *admin_routes))
    for route in (route for route in admin_routes if route.path.startswith("/api/v1/admin/")):
        if route.method != "GET":
            document["paths"][route.path][route.method.lower()]["parameters"].append(_KEY_PARAMETER)
        if route.method == "PUT":
            document["paths"][route.path]["put"]["parameters"].append(_CREATE_PARAMETER)
    return document


def build_public_document() -> Json:
    """Return the document of the public port."""
    return _describe_routes(())


def _describe_routes(private_routes: tuple[Route, ...]) -> Json:
    """Return a document. OpenAPI cannot describe a WebSocket, so its messages appear only as schemas.

    The routes of the public port come first, so that they have the same names in every document.
    """
    statuses = describe_codes(_ERROR_CODES)
    statuses[REJECTED] += ", or the reason why the venue rejected a member's request, such as INSTRUMENT_HALTED"
    document = build_openapi(
        "Ordinal",
        (*ROUTES, *MEMBER_ROUTES, NEWS_ROUTE, JOIN_ROUTE, DEMO_TOKENS_ROUTE, LEADERBOARD_ROUTE, *private_routes),
        _AUDIENCES,
        Error,
        statuses,
        _MESSAGES,
    )
    stream = {
        "operationId": "open_stream",
        "tags": ["public"],
        "summary": "Open a WebSocket for snapshots and updates.",
        "description": "Each message is JSON text. The client sends a ClientMessage, and the server a ServerMessage.",
        "responses": {"101": {"description": "Switching protocols"}, **refer_to_errors(statuses)},
    }
    document["paths"][STREAM_PATH] = {"get": stream}
    document["paths"][member_messages.STREAM_PATH] = {
        "get": stream
        | {
            "operationId": "open_member_stream",
            "tags": ["member"],
            "summary": "Open a WebSocket for a member's events and orders.",
            "description": "The client sends MemberMessages, beginning with its token, and the server VenueMessages.",
        }
    }
    _describe_messages(document["components"]["schemas"])
    return document


def _describe_messages(schemas: Json) -> None:
    def add_number(message: type, name: str, description: str) -> None:
        schemas[message.__name__]["properties"][name] = {"type": "integer", "description": description}
        schemas[message.__name__]["required"].append(name)

    for message in get_args(ServerMessage):
        add_number(message, "sequence", "Counts the messages of the connection from 1.")
    add_number(Update, "previous_book_sequence", "The `book_sequence` of the subscription's previous message.")
