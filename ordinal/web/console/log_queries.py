"""The console's queries of the log, which `run_log_query.py` answers."""

from datetime import datetime
from typing import Annotated

from msgspec import Meta

from exchange.runtime.patterns import matching
from ordinal.api.schemas import Request


class TraceQuery(Request, frozen=True):
    """Asks for the records that one order caused. `search` is an OrderID, an ExecID, a trade ID or a ClOrdID.

    A ClOrdID is searched for backwards from `until`, which is a date in UTC or a time, and by default now.
    """

    order_id: str = ""
    search: Annotated[str, Meta(max_length=256)] = ""
    until: Annotated[str, Meta(max_length=64)] = ""

    def __post_init__(self) -> None:
        if bool(self.order_id) == bool(self.search):
            raise ValueError("give either order_id or search")


class BookQuery(Request, frozen=True):
    """Asks for the best `depth` levels as of a time or a log position, by default the durable end."""

    symbol: str
    position: Annotated[int, Meta(ge=0, le=2**53)] | None = None
    time: Annotated[datetime, Meta(tz=True)] | None = None
    depth: Annotated[int, Meta(ge=1, le=1_000)] = 20

    def __post_init__(self) -> None:
        if self.position is not None and self.time is not None:
            raise ValueError("give position or time, not both")


class MessagesQuery(Request, frozen=True):
    """Asks for a session's FIX messages, newest first. `search` is as `ordinal messages --grep`."""

    session: Annotated[str, matching("[A-Za-z0-9_][A-Za-z0-9_.@-]{0,64}")]  # it becomes part of a path
    search: Annotated[str, Meta(max_length=256)] = ""
    offset: Annotated[int, Meta(ge=0, le=100_000)] = 0
    limit: Annotated[int, Meta(ge=1, le=1_000)] = 100


class OrdersQuery(Request, frozen=True):
    """Asks for the latest accepted orders."""


class BalancesQuery(Request, frozen=True):
    """Asks for an account's balances just before `time`, or just after `transaction`, or else for the latest ones."""

    account: str
    time: datetime | None
    transaction: int | None = None


class CalendarQuery(Request, frozen=True):
    """Asks for the trading calendar, with all its changes."""


LogQuery = TraceQuery | BookQuery | OrdersQuery | MessagesQuery | BalancesQuery | CalendarQuery
