"""Follows what the venue knows about a game: its players, its trades and the results that were paid."""

import asyncio
from collections import defaultdict
from decimal import Decimal

from ordinal.client.admin import AdminClient
from ordinal.game.blotter import Blotter


class Observer:
    """The venue's side of a game, as of the last update. `blotters` and `results` are by symbol.

    `players` has the name of each player, by participant. `version` changes whenever any of these does.
    """

    def __init__(self, admin: AdminClient, cursor: int) -> None:
        self.players: dict[str, str] = {}
        self.is_joining_open = False
        self.blotters: defaultdict[str, Blotter] = defaultdict(Blotter)
        self.results: dict[str, Decimal] = {}
        self.version = 0
        self.cursor = cursor
        self._admin = admin
        self._reading_players = asyncio.Lock()
        self._reading_trades = asyncio.Lock()

    async def update_players(self) -> None:
        """Read the players, and whether more may join. Raises ApiError."""
        async with self._reading_players:
            self.is_joining_open = (await self._admin.get_joining()).is_open
            participants = (await self._admin.list_participants()).participants
            players = {it.name: it.display_name for it in participants if it.display_name and it.leaderboard}
            if players != self.players:
                self.players = players
                self.version += 1

    async def update_trades(self) -> None:
        """Read the new trades and settlements. Raises ApiError."""
        async with self._reading_trades:
            is_last = False
            while not is_last:
                page = await self._admin.list_trades(self.cursor)
                for trade in page.trades:
                    self.blotters[trade.symbol].apply(trade)
                self.results |= page.settled
                if page.trades or page.settled:
                    self.version += 1
                self.cursor, is_last = page.next, page.is_last

    def forget_trades(self) -> None:
        """Free the memory of a game that is over."""
        self.blotters.clear()
        self.results.clear()
        self.version += 1
