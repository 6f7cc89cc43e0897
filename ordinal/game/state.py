"""What a game remembers across a restart. Its players, orders, trades and news are in the venue's log. Sans-I/O."""

from datetime import datetime, timedelta
from typing import Literal

import msgspec

from ordinal.game.case import Contract

Stage = Literal["listing", "waiting", "running", "paused", "closing", "settled"]
"""What a round is at. `listing` and `closing` last until the venue has carried them out."""


class Round(msgspec.Struct, kw_only=True):
    """One round. `serial` counts the rounds of all games, and makes the symbols unique.

    `starts` has the time of each start of the clock, with `elapsed_ms` at that time. `sent` has the news items that
    were sent, by their index in the case, each with the recipients if it is private.
    """

    number: int
    serial: int
    listed_at: datetime
    stage: Stage = "listing"
    elapsed_ms: int = 0
    starts: list[tuple[datetime, int]] = []
    sent: dict[int, list[str]] = {}
    neutral_positions: dict[str, dict[int, int]] = {}
    """Those of the house's makers since the latest public signal, by symbol and by the bot's index in the case."""

    def name_symbol(self, contract: Contract) -> str:
        """Return the symbol that a contract of the case has in this round."""
        return f"{contract.symbol}-{self.serial}"

    def read_clock(self, time: datetime) -> int:
        """Return what the round's clock showed at a time. A later time never has an earlier reading.

        After a crash or a laptop's sleep, the venue can trade before the clock restarts. The clock stood still then, at
        the reading from which it restarted.
        """
        index = max((index for index, (started, _) in enumerate(self.starts) if started <= time), default=0)
        started, elapsed_ms = self.starts[index]
        stopped_ms = self.starts[index + 1][1] if index + 1 < len(self.starts) else self.elapsed_ms
        return min(elapsed_ms + max((time - started) // timedelta(milliseconds=1), 0), stopped_ms)

    @property
    def was_played(self) -> bool:
        """Whether the round has run, and is settled."""
        return self.stage == "settled" and bool(self.starts)


class GameRecord(msgspec.Struct, kw_only=True):
    """The current game. `case` is the text of its case, and the last of `rounds` is the current one.

    `secret` is the seed, unless the case has one. The game's trades are listed from the cursor `first_trade`.
    `former_players` has the names of the removed players, by participant.
    """

    number: int
    case: str
    secret: str
    rounds: list[Round]
    first_trade: int = 0
    earlier_games: int = 0
    """Those that were started. The draws depend on this, so that editing a case before its start changes no result."""
    is_stopped: bool = False
    """Whether the teacher has ended the game before its last round."""
    former_players: dict[str, str] = {}
    addresses: dict[str, list[str]] = {}
    """The addresses that each player has used, in order of joining. Removed players stay if they have played."""
    barred_addresses: list[str] = []
    """Nobody can join from these, until the teacher opens joining again."""

    @property
    def has_started(self) -> bool:
        """Whether the clock of any round has run."""
        return bool(self.rounds[0].starts)
