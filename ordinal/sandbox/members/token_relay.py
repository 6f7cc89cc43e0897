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
    """Its client is the monitor in the process `monitor`, which uses the venue's own names and reads no report."""

    def __init__(self, proxy: Proxy, client: socket.socket, monitor: str) -> None:
        super().__init__(proxy, client, "order_entry")
        self.phase = Phase.WAITING  # a reset must not pass the connection on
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
    """Create the new ones of the symbols that a venue can have. Return False if none of them will exist.

    A FIX client's other symbols get an alias. The member API reports the venue's symbols, so it must not get one.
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
