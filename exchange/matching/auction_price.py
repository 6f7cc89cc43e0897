"""The auction price: by volume, surplus, market pressure and reference price (docs/members/rules.md, auctions)."""

from collections.abc import Mapping
from typing import NamedTuple


class Interest(NamedTuple):
    """One side of an auction: the lots of its market orders, and the lots at each limit price in ticks."""

    market: int
    levels: Mapping[int, int]


class AuctionPrice(NamedTuple):
    """A price in ticks, with the lots that trade there and the lots left over: positive to buy, negative to sell."""

    price: int
    volume: int
    surplus: int


def find_auction_price(buys: Interest, sells: Interest, reference: int | None) -> AuctionPrice | None:
    """Return the outcome of an uncross, or None if nothing would trade. The cost depends only on the price levels."""
    candidates = _find_best_candidates(buys, sells)
    price = _choose_price(candidates, reference) if candidates else reference
    if price is None:
        return None
    demand = buys.market + sum(lots for limit, lots in buys.levels.items() if limit >= price)
    supply = sells.market + sum(lots for limit, lots in sells.levels.items() if limit <= price)
    return AuctionPrice(price, min(demand, supply), demand - supply) if demand and supply else None


def _find_best_candidates(buys: Interest, sells: Interest) -> list[tuple[int, int]]:
    """Return the price and surplus of the limits with the most volume and then the least surplus, lowest first."""
    demand, supply = buys.market + sum(buys.levels.values()), sells.market
    best = -1, 0
    candidates: list[tuple[int, int]] = []
    for price in sorted(buys.levels.keys() | sells.levels.keys()):
        supply += sells.levels.get(price, 0)
        rank = min(demand, supply), -abs(demand - supply)
        if rank > best:
            best, candidates = rank, []
        if rank == best:
            candidates.append((price, demand - supply))
        demand -= buys.levels.get(price, 0)
    return candidates


def _choose_price(candidates: list[tuple[int, int]], reference: int | None) -> int:
    # If only one side has a surplus, the range shrinks to the candidate that is worst for that side.
    low = max((price for price, surplus in candidates if surplus > 0), default=candidates[0][0])
    high = min((price for price, surplus in candidates if surplus < 0), default=candidates[-1][0])
    return (low + high) // 2 if reference is None else min(max(reference, low), high)
