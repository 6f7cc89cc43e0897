"""The messages that carry the operator's API requests over NATS. The subject states the HTTP method."""

from msgspec import Struct

from ordinal.gateway.ledger_schemas.responses import Error


class RelayedRequest(Struct, frozen=True):
    """A path with its query, and the JSON body, which is empty for a GET."""

    target: str
    body: str


class RelayedReply(Struct, frozen=True):
    """The JSON response, or the error."""

    content: str = ""
    error: Error | None = None
