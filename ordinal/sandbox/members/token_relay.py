"""The proxy's relay for the FIX session in which the member API sends the requests of one token."""

import asyncio
import re
import socket
from collections.abc import AsyncIterator, Iterable

from exchange.records.trading.entities import SYMBOL_PATTERN
from exchange.telemetry.log import logger
from gateway.fix.dictionary.tags import ADMIN_MSG_TYPES, Tag
from ordinal.api.errors import ApiError
from ordinal.errors import CommandError
from ordinal.sandbox.orders.instruments import ALIAS_PREFIX, Description, Use
from ordinal.sandbox.proxy.client_session import ClientSession
from ordinal.sandbox.proxy.naming import Symbols
from ordinal.sandbox.proxy.proxy import Proxy, Relay
from ordinal.sandbox.proxy.relay_state import Phase
from ordinal.sandbox.wire import Frame, adapt_inbound, parse_frame

log = logger()


class TokenRelay(Relay):
    """A relay whose client is the member API, which runs in the process named `monitor`.

    That client already uses the venue's CompIDs and symbols, so nothing is renamed. It reads no reports from this
    session.
    """

    def __init__(self, proxy: Proxy, client: socket.socket, monitor: str) -> None:
        super().__init__(proxy, client, "order_entry")
        self.phase = Phase.WAITING  # so that a reset closes the connection instead of keeping it
        self._monitor = monitor

    async def _identify(self, first: list[bytes], inbound: AsyncIterator[list[bytes]]) -> bool:
        logon = parse_frame(first[0])
        assert logon is not None
        self.client, self.session = ClientSession(logon), logon.find(Tag.SENDER_COMP_ID).decode()
        return True

    async def _open_socket(self) -> tuple[socket.socket, str]:
        venue, other = socket.socketpair()
        self._venue_resources.enter_context(venue)
        venue.setblocking(False)  # noqa: FBT003
        hop = self._proxy.gateway.ports[self._purpose].hop
        await self._loop.connect_accepted_socket(lambda: hop.accept(self._monitor), other)
        return venue, self._monitor

    async def _open_instruments(self, frames: list[Frame]) -> list[Symbols]:
        await open_symbols(self._proxy, (frame.find(Tag.SYMBOL).decode("latin-1") for frame in frames))
        return [{} for _ in frames]

    def _adapt_inbound(self, frame: Frame, symbols: Symbols) -> Frame:
        return frame if frame.msg_type in ADMIN_MSG_TYPES else adapt_inbound(frame, {}, is_for_rules=False)

    async def stop_output(self) -> bool:
        """Let the session end with the venue. The next venue's member API logs on by itself."""
        return False


async def open_symbols(proxy: Proxy, symbols: Iterable[str]) -> bool:
    """Create the instruments for any new symbols. Return False if none of the symbols will exist.

    A symbol that the venue does not allow is skipped. A FIX client would get an alias for it, but the member API shows
    the venue's symbols untranslated, and so cannot use an alias.
    """
    allowed = [it for it in symbols if re.fullmatch(SYMBOL_PATTERN, it) and not it.startswith(ALIAS_PREFIX)]
    try:
        named = [(Description(symbol.encode()), Use.REFER) for symbol in allowed]
        return bool(named and await asyncio.shield(proxy.first_use.open_instruments(named)))
    except (ApiError, CommandError) as error:
        if isinstance(error, ApiError) and error.code == "not_ready":
            return True  # the venue is stopping, and the client will ask the next one
        log.warning("instrument not created", symbol=allowed[0], reason=str(error))
        return False
