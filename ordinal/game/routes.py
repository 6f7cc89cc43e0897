"""The HTTP routes of a game. Docstrings appear in the OpenAPI document."""

import tempfile
from collections.abc import Callable
from typing import Annotated, NamedTuple

from msgspec import Meta

from exchange.runtime.patterns import matching
from ordinal.api.errors import ApiError
from ordinal.api.schemas import Request
from ordinal.game.addresses import create_invitation
from ordinal.game.conductor import Conductor
from ordinal.game.directory import GameDirectory
from ordinal.game.floor import TradingFloor
from ordinal.game.messages import GameState, Invitation, PlayerState, PlayerToken, PlayerTrades, Results, TeacherState
from ordinal.game.observer import Observer
from ordinal.game.presenter import GamePresenter
from ordinal.game.results import format_csv
from ordinal.http.routes import ANYONE, CsvFile, Route

_PREFIX = "/api/v1/game"


class Context(NamedTuple):
    """The game, for one request. `participant` is that of the request's token, if it is a member's."""

    conductor: Conductor
    observer: Observer
    presenter: GamePresenter
    floor: TradingFloor
    directory: GameDirectory
    describe_problem: Callable[[], str]
    find_origin: Callable[[], str] = str
    """Returns where the players can reach the game."""
    participant: str | None = None


class _ByCode(Request, frozen=True):
    code: Annotated[str, matching("[A-Za-z0-9]{1,32}", "The join code.")]


class _ByPlayer(Request, frozen=True):
    participant: Annotated[str, Meta(max_length=64)]


class _ByGame(Request, frozen=True):
    game: Annotated[int, Meta(ge=1, le=10**6, description="The game's number. Default: the current one.")] | None = None


class RoundCommand(Request, frozen=True):
    """Names the round that the teacher sees. If another has begun meanwhile, the command fails with `conflict`."""

    round: int


class JoiningSwitch(Request, frozen=True):
    """Whether players may join."""

    open: bool


class PlayerName(Request, frozen=True):
    """A player's new name."""

    name: Annotated[str, Meta(max_length=1_000)]


class Duplicates(Request, frozen=True):
    """One of the teacher's `shared_addresses`."""

    address: Annotated[str, Meta(max_length=64)]


async def get_game(context: Context, parameters: Request) -> GameState:
    """Return the phase, the clock, the round's contracts and the leaderboard."""
    return context.presenter.present_game()


async def get_invitation(context: Context, parameters: _ByCode) -> Invitation:
    """Return the players' address, and a QR code that also has `code`. This does not check the code."""
    return create_invitation(context.find_origin(), f"code={parameters.code}")


async def get_player(context: Context, parameters: Request) -> PlayerState:
    """Return the game as the token's player sees it."""
    if context.participant is not None and context.participant not in context.observer.players:
        await context.observer.update_players()  # it may have joined just now
    if context.participant is None or context.participant not in context.observer.players:
        raise ApiError("forbidden", "the token is not a player's; POST /api/v1/join returns one")
    return context.presenter.present_player(context.participant)


async def get_teacher(context: Context, parameters: Request) -> TeacherState:
    """Return the game with all players, and the latest trades with the names of both sides."""
    return context.presenter.present_teacher(context.describe_problem())


async def _present_change(context: Context) -> TeacherState:
    await context.observer.update_players()
    return context.presenter.present_teacher(context.describe_problem())


async def start_round(context: Context, parameters: Request, body: RoundCommand) -> TeacherState:
    """Start the round, which closes joining, or continue it after a pause."""
    await context.conductor.start(body.round)
    return await _present_change(context)


async def pause_round(context: Context, parameters: Request, body: RoundCommand) -> TeacherState:
    """Stop the clock, and halt trading. Orders stay in the book, and can be canceled."""
    await context.conductor.pause(body.round)
    return await _present_change(context)


async def end_round(context: Context, parameters: Request, body: RoundCommand) -> TeacherState:
    """Settle the round before its time is up."""
    await context.conductor.end_round(body.round)
    return await _present_change(context)


async def list_next_round(context: Context, parameters: Request, body: RoundCommand) -> TeacherState:
    """Settle the round if that is still due, and prepare the next. After the last round, the game ends."""
    await context.conductor.next_round(body.round)
    return await _present_change(context)


async def end_game(context: Context, parameters: Request, body: RoundCommand) -> TeacherState:
    """End the game. A round that has started is settled, and counts."""
    await context.conductor.end(body.round)
    return await _present_change(context)


async def play_again(context: Context, parameters: Request, body: RoundCommand) -> TeacherState:
    """Begin a new game with the same players. The results of the last one are kept."""
    await context.conductor.play_again(body.round)
    return await _present_change(context)


async def switch_joining(context: Context, parameters: Request, body: JoiningSwitch) -> TeacherState:
    """Open or close joining. The code stays the same."""
    await context.conductor.set_joining(body.open)
    return await _present_change(context)


async def _find_player(context: Context, parameters: _ByPlayer) -> str:
    await context.observer.update_players()
    if parameters.participant not in context.observer.players:
        problem = f"participant: {parameters.participant!a} is no player"
        raise ApiError("not_found", f"{problem}; GET {_PREFIX}/teacher lists the players")
    return parameters.participant


async def list_player_trades(context: Context, parameters: _ByPlayer) -> PlayerTrades:
    """Return a player's trades in all rounds of the current game, with the names of both sides."""
    await context.observer.update_trades()  # the teacher may have just busted a trade
    return context.presenter.present_trades(await _find_player(context, parameters))


async def rename_player(context: Context, parameters: _ByPlayer, body: PlayerName) -> TeacherState:
    """Change a player's name."""
    await context.floor.rename_player(await _find_player(context, parameters), body.name)
    return await _present_change(context)


async def remove_player(context: Context, parameters: _ByPlayer) -> TeacherState:
    """Cancel a player's orders, end its access, and take it out of the results. Its trades stand."""
    await context.conductor.remove_players([await _find_player(context, parameters)])
    return await _present_change(context)


async def remove_duplicates(context: Context, parameters: Request, body: Duplicates) -> TeacherState:
    """Remove all players but the first that have used an address. It cannot join until joining is opened again."""
    await context.conductor.remove_duplicates(body.address)
    return await _present_change(context)


async def replace_player_token(context: Context, parameters: _ByPlayer) -> PlayerToken:
    """Revoke a player's token, and return a new one, as for a player whose phone has failed."""
    token = await context.floor.replace_token(await _find_player(context, parameters))
    return PlayerToken(token, create_invitation(context.find_origin(), f"token={token}"))


async def get_results(context: Context, parameters: _ByGame) -> Results:
    """Return each player's PnL, volume and rank in the settled rounds, its flags, and the data of the charts."""
    current = context.conductor.record.number
    if parameters.game in (None, current):
        await context.observer.update_trades()  # the teacher may have just busted a trade
        return context.presenter.present_results()
    if (results := context.directory.read_results(parameters.game or current)) is None:
        raise ApiError("not_found", f"game: {parameters.game} has no results; allowed: a played game, up to {current}")
    return results


async def download_results(context: Context, parameters: _ByGame) -> CsvFile:
    """Return the results with one row for each player."""
    text = format_csv(await get_results(context, parameters))
    file = tempfile.TemporaryFile()  # noqa: SIM115 - the receiver closes it
    file.write(text.encode())
    file.seek(0)
    return CsvFile(file)


OPEN_ROUTES = (Route("GET", _PREFIX, get_game, ANYONE), Route("GET", f"{_PREFIX}/invitation", get_invitation, ANYONE))
GUARDED_ROUTES = (
    Route("GET", f"{_PREFIX}/player", get_player, "viewer", scoped=True),
    Route("GET", f"{_PREFIX}/teacher", get_teacher, "administrator", in_safe_mode=False),  # it has the join code
    Route("POST", f"{_PREFIX}/start", start_round, "administrator"),
    Route("POST", f"{_PREFIX}/pause", pause_round, "administrator"),
    Route("POST", f"{_PREFIX}/end-round", end_round, "administrator"),
    Route("POST", f"{_PREFIX}/next-round", list_next_round, "administrator"),
    Route("POST", f"{_PREFIX}/end", end_game, "administrator"),
    Route("POST", f"{_PREFIX}/again", play_again, "administrator"),
    Route("POST", f"{_PREFIX}/joining", switch_joining, "administrator"),
    Route("GET", f"{_PREFIX}/players/{{participant}}/trades", list_player_trades, "administrator"),
    Route("POST", f"{_PREFIX}/players/{{participant}}/rename", rename_player, "administrator"),
    Route("POST", f"{_PREFIX}/players/{{participant}}/remove", remove_player, "administrator"),
    Route("POST", f"{_PREFIX}/players/{{participant}}/token", replace_player_token, "administrator"),
    Route("POST", f"{_PREFIX}/remove-duplicates", remove_duplicates, "administrator"),
    Route("GET", f"{_PREFIX}/results", get_results, "administrator"),
    Route("GET", f"{_PREFIX}/results.csv", download_results, "administrator"),
)
