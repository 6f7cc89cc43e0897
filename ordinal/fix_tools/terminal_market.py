"""The FIX terminal's market data commands: `book`, `watch` and `unwatch`."""

import re
import ssl
from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from decimal import Decimal
from http.client import HTTPException
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import HTTPSHandler, ProxyHandler, build_opener

import msgspec
from rich.console import RenderableType
from rich.table import Table
from rich.text import Text

from exchange.hosting.book_socket import PriceLevel
from exchange.record_text import printable
from exchange.runtime.reasons import reason_of
from gateway.fix.codec.fields import Fields, group_entries
from gateway.fix.dictionary.data_dictionary import GroupDefinition
from gateway.fix.dictionary.tags import Tag
from ordinal.api.errors import Error
from ordinal.api.public_messages import Book
from ordinal.fix_tools.terminal_language import SYMBOL, Command, InvalidCommandError, describe_reject, encode_body
from ordinal.history.book import build_book_table

_ENTRY_TAGS = frozenset(
    (
        Tag.SYMBOL,
        Tag.TEXT,
        Tag.MD_ENTRY_TYPE,
        Tag.MD_ENTRY_PX,
        Tag.MD_ENTRY_SIZE,
        Tag.MD_ENTRY_DATE,
        Tag.MD_ENTRY_TIME,
        Tag.MD_ENTRY_ID,
        Tag.MD_UPDATE_ACTION,
        Tag.NUMBER_OF_ORDERS,
        Tag.AGGRESSOR_SIDE,
    )
)
GROUPS = {Tag.NO_MD_ENTRIES: GroupDefinition(Tag.MD_UPDATE_ACTION, _ENTRY_TAGS, {}, requires_delimiter=False)}
"""NoMDEntries(268). An entry of a snapshot has no MDUpdateAction(279), and starts where a tag repeats."""

_COMMAND = re.compile(rf"(?P<verb>book|watch|unwatch)\s+{SYMBOL}(?:\s+(?P<depth>[0-9]{{1,9}}))?", re.IGNORECASE)
_DEFAULT_DEPTH = 10
_BID, _OFFER, _TRADE = "0", "1", "2"
_DELETE = "2"
_TRADE_TEXTS = {
    None: "last trade {terms}",
    "0": "trade {terms}, ID {id}",
    "1": "trade {id} corrected to {terms}",
    _DELETE: "trade {id} busted",
}
"""By MDUpdateAction(279), which a snapshot lacks."""
_CONTINUOUS = "continuous"
_STATUS_NAMES = {"2": "halted", "17": _CONTINUOUS, "18": "delisted"}
"""By SecurityTradingStatus(326), for the phases that Text(58) does not name."""
_HTTP_TIMEOUT_S = 10


@dataclass(slots=True)
class BookCommand:
    """A `book` or `watch` command, and the levels received for it by MDEntryType(269) and price."""

    symbol: str
    depth: int
    is_watch: bool
    is_answered: bool = False
    status: str = _CONTINUOUS
    levels: dict[str, dict[Decimal, PriceLevel]] = field(default_factory=lambda: {_BID: {}, _OFFER: {}})

    def list_levels(self, side: str) -> list[PriceLevel]:
        """Return one side, best first."""
        return [self.levels[side][price] for price in sorted(self.levels[side], reverse=side == _BID)]

    def describe_top(self) -> str:
        """Return the best bid and ask as one line."""
        bid, ask = (
            next((f"{name} {level.quantity} @ {level.price}" for level in self.list_levels(side)), f"no {name}")
            for name, side in (("bid", _BID), ("ask", _OFFER))
        )
        return printable(f"{self.symbol}: {bid}, {ask}")


class MarketView:
    """Converts commands to MarketDataRequests, and the venue's replies to output. Sans-I/O."""

    def __init__(self, send: Callable[[bytes, bytes], object]) -> None:
        """`send` takes the type and body of the SecurityStatusRequests that accompany an accepted watch."""
        self._send = send
        self._count = 0
        self._requests: dict[str, BookCommand] = {}
        """The watches and unanswered `book` commands, by MDReqID, oldest first."""

    @property
    def has_pending(self) -> bool:
        """Whether any request is unanswered."""
        return not all(request.is_answered for request in self._requests.values())

    def command(self, line: str) -> Command | None:
        """Return the message for a market data command, or None for any other line. Raises InvalidCommandError."""
        match = _COMMAND.fullmatch(line)
        if match is None or not (match["symbol"].isascii() and match["symbol"].isprintable()):
            return None
        if match["depth"] and match["verb"].lower() != "book":
            return None
        verb, symbol = match["verb"].lower(), match["symbol"]
        watch_id = next((key for key, it in self._requests.items() if it.is_watch and it.symbol == symbol), None)
        if verb == "unwatch":
            if watch_id is None:
                raise InvalidCommandError(f"not watching {symbol}")
            if self._requests.pop(watch_id).is_answered:
                self._request_status(watch_id, symbol, "2")
            return b"V", encode_body((Tag.MD_REQ_ID, watch_id), (Tag.SUBSCRIPTION_REQUEST_TYPE, "2"))
        if verb == "watch" and watch_id is not None:
            raise InvalidCommandError(f"already watching {symbol}")
        is_watch = verb == "watch"
        request = BookCommand(symbol, 1 if is_watch else int(match["depth"] or _DEFAULT_DEPTH), is_watch)
        self._count += 1
        self._requests[str(self._count)] = request
        entry_types = (_BID, _OFFER, _TRADE) if is_watch else (_BID, _OFFER)
        return b"V", encode_body(
            (Tag.MD_REQ_ID, str(self._count)),
            (Tag.SUBSCRIPTION_REQUEST_TYPE, "1" if is_watch else "0"),
            (Tag.MARKET_DEPTH, str(request.depth)),
            (Tag.MD_UPDATE_TYPE, "1" if is_watch else ""),
            (Tag.NO_MD_ENTRY_TYPES, str(len(entry_types))),
            *((Tag.MD_ENTRY_TYPE, entry_type) for entry_type in entry_types),
            (Tag.NO_RELATED_SYM, "1"),
            (Tag.SYMBOL, symbol),
        )

    def _request_status(self, request_id: str, symbol: str, request_type: str) -> None:
        body = encode_body(
            (Tag.SECURITY_STATUS_REQ_ID, request_id),
            (Tag.SYMBOL, symbol),
            (Tag.SUBSCRIPTION_REQUEST_TYPE, request_type),
        )
        self._send(b"e", body)

    def reject_oldest(self) -> BookCommand | None:
        """Remove and return the oldest unanswered request, after a reject that carries no MDReqID."""
        key = next((key for key, request in self._requests.items() if not request.is_answered), None)
        return None if key is None else self._requests.pop(key)

    def report(self, fields: Fields) -> Iterator[RenderableType]:
        """Process a snapshot (W), an incremental refresh (X) or a reject (Y), and yield the output to display."""
        key = fields.get(Tag.MD_REQ_ID, b"").decode("latin-1")
        request = self._requests.get(key)
        if request is None:  # it was in transit during an unwatch
            return
        if fields[Tag.MSG_TYPE] == b"Y":
            del self._requests[key]
            yield describe_reject(fields)
            return
        shown = request.describe_top() if request.is_watch and request.is_answered else None
        if fields[Tag.MSG_TYPE] == b"W":
            request.levels = {_BID: {}, _OFFER: {}}
        is_continued = False
        for raw in group_entries(fields, Tag.NO_MD_ENTRIES):
            entry = {tag: value.decode("latin-1") for tag, value in raw.items()}
            side, is_continued = entry[Tag.MD_ENTRY_TYPE], entry.get(Tag.TEXT) == "CONTINUED"
            if side == _TRADE:
                trade = _TRADE_TEXTS[entry.get(Tag.MD_UPDATE_ACTION)].format(
                    id=entry.get(Tag.MD_ENTRY_ID), terms=f"{entry[Tag.MD_ENTRY_SIZE]} @ {entry[Tag.MD_ENTRY_PX]}"
                )
                yield Text(printable(f"{request.symbol}: {trade}"), "bold")
            elif entry.get(Tag.MD_UPDATE_ACTION) == _DELETE:
                del request.levels[side][Decimal(entry[Tag.MD_ENTRY_PX])]
            else:
                level = PriceLevel(entry[Tag.MD_ENTRY_PX], entry[Tag.MD_ENTRY_SIZE], int(entry[Tag.NUMBER_OF_ORDERS]))
                request.levels[side][Decimal(level.price)] = level
        if is_continued:
            return
        if request.is_watch and not request.is_answered:
            self._request_status(key, request.symbol, "1")
        request.is_answered = True
        if not request.is_watch:
            del self._requests[key]
            yield build_book_table(request.symbol, request.list_levels(_BID), request.list_levels(_OFFER))
        elif (top := request.describe_top()) != shown:
            yield Text(top, "cyan")

    def report_status(self, fields: Fields) -> Iterator[RenderableType]:
        """Process a SecurityStatus(f), and yield the phase and the indication if they have changed."""
        text = defaultdict(str, {tag: value.decode("latin-1") for tag, value in fields.items()})
        request = self._requests.get(text[Tag.SECURITY_STATUS_REQ_ID])
        if request is None:  # it was in transit during an unwatch
            return
        status = text[Tag.TEXT].lower().replace("_", " ") or _STATUS_NAMES[text[Tag.SECURITY_TRADING_STATUS]]
        if text[Tag.LAST_PX]:
            buy, sell = Decimal(text[Tag.BUY_VOLUME]), Decimal(text[Tag.SELL_VOLUME])
            status += f", indicative {min(buy, sell):f} @ {text[Tag.LAST_PX]}"
            if buy != sell:
                status += f", imbalance {abs(buy - sell):f} to {'buy' if buy > sell else 'sell'}"
        if status != request.status:
            request.status = status
            yield Text(printable(f"{request.symbol}: {status}"), "yellow")


class BookUnavailableError(Exception):
    """The REST API did not return a book. The message is shown to the user."""


def fetch_book(api_url: str, tls: ssl.SSLContext | None, request: BookCommand) -> Table:
    """Request a book from the REST API, and return it as a table. Blocks. Raises BookUnavailableError."""
    url = f"{api_url}/api/v1/book?{urlencode({'symbol': request.symbol, 'depth': request.depth})}"
    opener = build_opener(ProxyHandler({}), HTTPSHandler(context=tls))  # connect directly, as the FIX session does
    try:
        try:
            with opener.open(url, timeout=_HTTP_TIMEOUT_S) as response:
                book = msgspec.json.decode(response.read(), type=Book)
        except HTTPError as error:
            with error:
                raise BookUnavailableError(msgspec.json.decode(error.read(), type=Error).message) from error
    except (OSError, HTTPException, msgspec.DecodeError) as error:
        remedy = "give the venue's HTTP port with --http-port"
        raise BookUnavailableError(f"no book from {api_url}: {reason_of(error)}; {remedy}") from error
    notes = [] if book.status == _CONTINUOUS else [book.status.replace("_", " ")]
    if (indication := book.indication) is not None:
        notes.append(f"indicative {indication.volume} @ {indication.price}")
        if indication.imbalance_side is not None:
            notes.append(f"imbalance {indication.imbalance} to {indication.imbalance_side}")
    if book.stale:
        notes.append("stale")
    return build_book_table(", ".join((request.symbol, *notes)), book.bids, book.asks)
