"""A request to the ledger API, in a form that needs no HTTP: for NATS, and for the log of a stopped venue."""

from msgspec import Struct

from ordinal.api.ledger.responses import Error


class LedgerCall(Struct, frozen=True):
    """A route's path, such as `/v1/transactions/{id}`, its path and query parameters, and the JSON body of a POST.

    Raises UnicodeEncodeError if a parameter is not valid UTF-8.
    """

    path: str
    parameters: dict[str, str] = {}
    body: bytes = b""
    who: str = ""
    """Over NATS: `user:NAME`, as stated by a client that has the operator's password."""

    def __post_init__(self) -> None:
        for value in self.parameters.values():
            value.encode()

    @property
    def method(self) -> str:
        """The HTTP method."""
        return "POST" if self.body else "GET"


class RelayedReply(Struct, frozen=True):
    """The reply to a LedgerCall over NATS, where both are MessagePack: the JSON response, or the error."""

    content: bytes = b""
    error: Error | None = None
