"""The JSON of the game's routes. Docstrings appear in the OpenAPI document.

Prices, quantities and amounts are decimal text. `elapsed_ms` is the time on a round's clock, which stands still during
a pause.
"""

from datetime import datetime
from decimal import Decimal
from typing import Literal

from ordinal.api.schemas import Response

Phase = Literal["waiting", "running", "paused", "settled", "ended"]


class ContractState(Response, frozen=True):
    """A contract of the current round. `result` is null until the round is settled.

    `mark` values the positions until then. It and `last_price` are null until the contract has traded.
    `outcome` is the name of the result, such as `NO`, if the contract has named outcomes.
    """

    symbol: str
    name: str
    description: str
    tick: Decimal
    max_price: Decimal
    max_position: int
    last_price: Decimal | None
    mark: Decimal | None
    result: Decimal | None
    outcome: str | None


class Score(Response, frozen=True):
    """A player's `pnl` in the game so far, of which `round_pnl` is from the current round. Equal PnL shares a rank."""

    rank: int
    participant: str
    name: str
    pnl: Decimal
    round_pnl: Decimal


class GameState(Response, frozen=True):
    """What everyone may know. `leaderboard` has the first ten of the `players`.

    The news of the current round is that after `round_listed_at`. `has_started` is false until the first round of
    this game starts.
    """

    title: str
    currency: str
    game: int
    round: int
    rounds: int
    phase: Phase
    has_started: bool
    round_ms: int
    remaining_ms: int
    round_listed_at: datetime
    contracts: list[ContractState]
    is_joining_open: bool
    players: int
    leaderboard: list[Score]


class Holding(Response, frozen=True):
    """A player's position in a contract of the current round, and its PnL at the mark or the result."""

    symbol: str
    position: int
    pnl: Decimal


class PlayerState(Response, frozen=True):
    """What one player may know. `holdings` has each contract of the round."""

    game: GameState
    score: Score
    holdings: list[Holding]


class NamedTrade(Response, frozen=True):
    """A trade with the names of both sides. A corrected trade has its new terms."""

    trade_id: str
    time: datetime
    round: int
    symbol: str
    price: Decimal
    quantity: int
    buyer: str
    seller: str


class PlayerTrades(Response, frozen=True):
    """A player's latest trades in all rounds of the game, newest first. `total` counts those that are left out too."""

    trades: list[NamedTrade]
    total: int


class SharedAddress(Response, frozen=True):
    """A network address from which several players have joined or used their tokens, in order of joining.

    It `is_unusual` if a player normally has an address to itself in this game.
    """

    address: str
    participants: list[str]
    is_unusual: bool


class TeacherState(Response, frozen=True):
    """What the teacher's screen shows. It has no result and no private news, since the class may see that screen.

    `trades` are the latest of the round, newest first. `problem` says why the game cannot continue, while it cannot.
    """

    game: GameState
    lesson: str
    join_code: str
    players: list[Score]
    shared_addresses: list[SharedAddress]
    trades: list[NamedTrade]
    problem: str | None


class Invitation(Response, frozen=True):
    """The address of the players' page on the local network, and a link with the code or a player's token.

    `qr` is that link as a QR code without its quiet zone: one text for each row, in which "1" is a dark module.
    """

    address: str
    link: str
    qr: list[str]


class PlayerToken(Response, frozen=True):
    """A player's new token, and an invitation whose link signs a device in with it."""

    token: str
    invitation: Invitation


class PrivateNews(Response, frozen=True):
    """What one player was told. `index` is the item's place in the round's `news`, from 0.

    `text` is the headline, followed by the item's text if that has the `signal`.
    """

    index: int
    text: str
    signal: str | None


class RoundScore(Response, frozen=True):
    """A player's result in one round. `volume` is the number of contracts that it has bought and sold."""

    round: int
    rank: int
    pnl: Decimal
    volume: int
    private_news: list[PrivateNews] = []


class Flag(Response, frozen=True):
    """A player's gain of `amount` may be a gift from the `counterparties` with these names.

    `round` is null if that holds for the game as a whole.
    """

    round: int | None
    counterparties: list[str]
    amount: Decimal


class PlayerResult(Response, frozen=True):
    """A player's totals over the settled rounds.

    `same_address` has the names of the others, also removed ones, that have used its address, if that is unusual.
    """

    rank: int
    participant: str
    name: str
    pnl: Decimal
    volume: int
    rounds: list[RoundScore]
    flags: list[Flag]
    same_address: list[str]


class PricePoint(Response, frozen=True):
    """The last traded price in one second of a round."""

    elapsed_ms: int
    price: Decimal


class ContractHistory(Response, frozen=True):
    """A contract's prices, and its true value, `result`. `outcome` is the name of that value, if it has one."""

    symbol: str
    name: str
    max_price: Decimal
    result: Decimal
    prices: list[PricePoint]
    outcome: str | None = None


class NewsMark(Response, frozen=True):
    """A news item of the case. The `headline` of a private one has "…" in place of each player's signal."""

    elapsed_ms: int
    headline: str
    private: bool


class RoundHistory(Response, frozen=True):
    """A settled round, which lasted `elapsed_ms`."""

    round: int
    elapsed_ms: int
    contracts: list[ContractHistory]
    news: list[NewsMark]


class Results(Response, frozen=True):
    """The settled rounds of a game, and the players in order of rank."""

    title: str
    currency: str
    game: int
    players: list[PlayerResult]
    rounds: list[RoundHistory]
