"""The routes for valuations, the ranking and the public leaderboard. Docstrings appear in the OpenAPI document."""

from collections.abc import Iterable
from typing import Annotated

from msgspec import Meta
from msgspec.structs import replace

from ordinal.api.admin_messages import (
    RANKING_PATH,
    VALUATION_PATH,
    Leaderboard,
    PublicStanding,
    Ranking,
    Standing,
    Valuation,
)
from ordinal.api.schemas import Request
from ordinal.http.routes import ANYONE, Route
from ordinal.http.search import Search
from ordinal.web.valuation import Valuer


class _Member(Request, frozen=True):
    participant: Annotated[str, Meta(max_length=64)]


def _select(valuer: Valuer, parameters: Search, members: Iterable[Standing]) -> tuple[list[Standing], int]:
    page, total = parameters.select(
        members, lambda it: (it.participant, valuer.find_display_name(it.participant) or "")
    )
    return [replace(it, display_name=valuer.find_display_name(it.participant)) for it in page], total


async def get_valuation(valuer: Valuer, parameters: _Member) -> Valuation:
    """Return a member's positions at the current marks, with its equity and PnL."""
    return await valuer.value_member(parameters.participant)


async def get_ranking(valuer: Valuer, parameters: Search) -> Ranking:
    """List the members by PnL, highest first. The result is cached for a second, or longer in a large venue."""
    currency, members = await valuer.rank_members()
    return Ranking(*_select(valuer, parameters, members), currency)


async def get_leaderboard(valuer: Valuer, parameters: Search) -> Leaderboard:
    """List the members that the operator has made public, ranked among themselves by PnL."""
    if not valuer.list_public_members():
        return Leaderboard([], 0, None)
    currency, members = await valuer.rank_public_members()
    page, total = _select(valuer, parameters, members)
    return Leaderboard(
        [PublicStanding(each.rank, each.participant, each.pnl, each.display_name) for each in page], total, currency
    )


LEADERBOARD_ROUTE = Route("GET", "/api/v1/leaderboard", get_leaderboard, ANYONE)
VALUATION_ROUTES = (
    Route("GET", VALUATION_PATH, get_valuation, "viewer"),
    Route("GET", RANKING_PATH, get_ranking, "viewer"),
)
