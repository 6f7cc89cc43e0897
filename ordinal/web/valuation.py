"""Values the members' ledger balances at the last prices, outside the ledger (decision 137)."""

import asyncio
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from decimal import Context, Decimal, localcontext
from typing import NamedTuple, TypeVar

from msgspec.structs import replace

from ordinal.client.admin_messages import Position, Standing, Valuation
from ordinal.client.ledger import LedgerClient
from ordinal.client.ledger_operator import LedgerConnections
from ordinal.exchange.hosting.process_config import ProcessConfig
from ordinal.exchange.market_data.state import InstrumentState
from ordinal.exchange.record_text import price_text
from ordinal.exchange.records.trading.entities import DEFAULT_QUOTE_ASSET, DEFAULT_QUOTE_SCALE
from ordinal.gateway.http.errors import ApiError
from ordinal.gateway.ledger_api.responses import Balance, Balances
from ordinal.gateway.public_api.source import MarketDataSource
from ordinal.monitor.monitor import Monitor
from ordinal.times import MonotonicSeconds

RANKING_CACHE_S = 1.0
"""The shortest time for which a ranking is reused."""
_CACHE_FACTOR = 4
"""A slow ranking is reused for this many times its duration, so that anonymous clients cannot keep the ledger busy."""
_PRICES_CACHE_FACTOR = 20
"""In a moving market, prices are reused for this many times the processor time that it took to find them."""
_LEDGER_TIMEOUT_S = 2

_EXACT = Context(prec=200)
"""Enough digits for the product of any amount and any price."""
_CROSS_RATE = Context(prec=28)

_Result = TypeVar("_Result")


class Prices(NamedTuple):
    """The price of each asset that has one, in `currency`, which has `scale` decimal places."""

    currency: str
    scale: int
    by_asset: Mapping[str, Decimal]

    def format_value(self, value: Decimal) -> str:
        """Round an amount of the currency to its scale, half to even."""
        rounded = _EXACT.quantize(value, Decimal(1).scaleb(-self.scale))
        return f"{rounded or abs(rounded):f}"  # never -0.00


class Standings(NamedTuple):
    """Every member in order of rank. Amounts are in `currency`."""

    currency: str
    members: list[Standing]


class _Leaderboard(NamedTuple):
    """The result of ranking the `public` members of `ranking` among themselves."""

    ranking: Standings
    public: Collection[str]
    result: Standings


def select_currency(instruments: Iterable[InstrumentState]) -> str:
    """Return the quote asset of most instruments, or the first in alphabetical order among equals."""
    counts = Counter(each.definition.quote_asset for each in instruments)
    return max(sorted(counts), key=counts.__getitem__, default=DEFAULT_QUOTE_ASSET)


def find_prices(instruments: Iterable[InstrumentState], currency: str) -> dict[str, Decimal]:
    """Return the price of each asset that a chain of last trades connects to `currency`.

    The shortest chain counts, and among those the one that ends with the latest trade.
    """
    traded = [(each.summary.trades[-1], each.definition) for each in instruments if each.summary.trades]
    traded.sort(key=lambda each: each[0].time)
    pairs = [(it.base_asset, it.quote_asset, Decimal(price_text(trade.price, trade.units))) for trade, it in traded]
    prices = {currency: Decimal(1)}
    while True:
        found = {}
        for base, quote, price in pairs:
            if quote in prices and base not in prices:
                found[base] = _CROSS_RATE.multiply(price, prices[quote])
            elif base in prices and quote not in prices and price:
                found[quote] = _CROSS_RATE.divide(prices[base], price)
        if not found:
            return prices
        prices |= found


def sum_balances(participant: str, balances: Mapping[str, Balance], prices: Prices) -> Standing:
    """Return a member's totals, without a rank. An asset without a price counts as 0."""
    equity = deposits = Decimal(0)
    unpriced = 0
    with localcontext(_EXACT):
        for asset, balance in balances.items():
            total, deposited = Decimal(balance.total), Decimal(balance.net_deposits)
            if (price := prices.by_asset.get(asset)) is not None:
                equity += total * price
                deposits += deposited * price
            elif total or deposited:
                unpriced += 1
        pnl = equity - deposits
    format_value = prices.format_value
    return Standing(0, participant, format_value(equity), format_value(deposits), format_value(pnl), unpriced)


def value_balances(participant: str, balances: Mapping[str, Balance], prices: Prices) -> Valuation:
    """Return a member's totals and positions."""
    positions = []
    for asset, balance in balances.items():
        quantity, price = Decimal(balance.total), prices.by_asset.get(asset)
        if quantity or Decimal(balance.net_deposits):
            value = None if price is None else prices.format_value(_EXACT.multiply(quantity, price))
            price_or_none = None if price is None else f"{price:f}"
            positions.append(Position(asset, balance.total, balance.net_deposits, price_or_none, value))
    totals = sum_balances(participant, balances, prices)
    return Valuation(participant, prices.currency, totals.equity, totals.net_deposits, totals.pnl, positions)


def rank_by_pnl(members: Iterable[Standing]) -> list[Standing]:
    """Sort members by descending PnL and then by name, and number them. Equal PnL shares a rank: 1, 1, 3."""
    ranked: list[Standing] = []
    by_name = sorted(members, key=lambda each: each.participant)
    for place, member in enumerate(sorted(by_name, key=lambda each: Decimal(each.pnl), reverse=True), 1):
        is_tied = bool(ranked) and ranked[-1].pnl == member.pnl
        ranked.append(replace(member, rank=ranked[-1].rank if is_tied else place))
    return ranked


class MonitorLedger:
    """The monitor's access to the ledger services. All requests share its connections."""

    def __init__(self, config: ProcessConfig) -> None:
        assert config.monitor is not None
        self._services = config.monitor.list_running("ledger")
        self._connections = LedgerConnections(config, self._services, _LEDGER_TIMEOUT_S)

    async def read(self, request: Callable[[LedgerClient], Awaitable[_Result]]) -> _Result:
        """Run a query against a ledger service. Raises ApiError."""
        if not self._services:
            problem = "the config has no ledger service"
            raise ApiError("not_found", f"{problem}; without process tables, an [[asset]] adds it")
        try:
            return await self._connections.call(request)
        except ApiError as error:
            if error.code == "unknown_account":
                raise ApiError("not_found", error.message) from error
            if error.code == "unreachable":
                raise ApiError("not_ready", "no ledger service responds; see /health/ready") from error
            raise

    async def close(self) -> None:
        """Close the connections."""
        await self._connections.close()


class Valuer:
    """Values members with the monitor's market data. The methods raise ApiError without a ledger or market data."""

    def __init__(self, monitor: Monitor, source: MarketDataSource) -> None:
        self._monitor = monitor
        self._source = source
        self.ledger = MonitorLedger(monitor.config)
        self._prices: Prices | None = None
        self._prices_expire: MonotonicSeconds = 0.0
        self._has_market_moved = False
        self._ranking: asyncio.Task[Standings | ApiError] | None = None
        self._ranking_expires: MonotonicSeconds = 0.0
        self._leaderboard: _Leaderboard | None = None
        source.listeners.append(lambda _updates: self._note_update())
        source.on_interrupted.append(self._forget_prices)

    def list_public_members(self) -> Collection[str]:
        """Return the participants that are on the leaderboard."""
        return {name for name, it in self._monitor.entities.participants.items() if it.participant.leaderboard}

    async def value_member(self, participant: str) -> Valuation:
        """Return a participant's current valuation."""
        if participant not in self._monitor.entities.participants:
            raise ApiError("not_found", f"no participant {participant!a}; `admin participant list` shows them")
        found = await self.read_balances(participant)
        return replace(value_balances(participant, found.balances, self._get_prices()), overdrawn=found.overdrawn)

    async def read_balances(self, participant: str) -> Balances:
        """Return a participant's balances. This needs no market data."""
        return await self.ledger.read(lambda ledger: _read_balances(ledger, participant))

    async def rank_members(self) -> Standings:
        """Return the ranking of all participants. Requests share one result, or one failure, for a short time."""
        if self._ranking is None or (self._ranking.done() and time.monotonic() >= self._ranking_expires):
            self._ranking = asyncio.create_task(self._compute_ranking())
        result = await asyncio.shield(self._ranking)
        if isinstance(result, ApiError):
            raise ApiError(result.code, result.message)
        return result

    async def rank_public_members(self) -> Standings:
        """Return the leaderboard. It is sorted again only after the ranking or its members have changed."""
        ranking = await self.rank_members()
        public, cached = self.list_public_members(), self._leaderboard
        if cached is None or cached.ranking is not ranking or cached.public != public:
            members = rank_by_pnl(each for each in ranking.members if each.participant in public)
            cached = self._leaderboard = _Leaderboard(ranking, public, Standings(ranking.currency, members))
        return cached.result

    async def _compute_ranking(self) -> Standings | ApiError:
        async def read(ledger: LedgerClient) -> Standings:
            prices, names = self._get_prices(), list(self._monitor.entities.participants)
            members = [sum_balances(name, (await _read_balances(ledger, name)).balances, prices) for name in names]
            return Standings(prices.currency, rank_by_pnl(members))

        started = time.monotonic()
        try:
            return await self.ledger.read(read)
        except ApiError as error:
            return error
        finally:
            now = time.monotonic()
            self._ranking_expires = now + max(RANKING_CACHE_S, _CACHE_FACTOR * (now - started))

    def _get_prices(self) -> Prices:
        if self._prices is None or (self._has_market_moved and time.monotonic() >= self._prices_expire):
            started = time.thread_time()
            instruments = self._source.get_market().instruments.values()
            currency = select_currency(instruments)
            record = self._monitor.entities.assets.get(currency)
            scale = DEFAULT_QUOTE_SCALE if record is None else record.asset.scale
            self._prices = Prices(currency, scale, find_prices(instruments, currency))
            self._prices_expire = time.monotonic() + _PRICES_CACHE_FACTOR * (time.thread_time() - started)
            self._has_market_moved = False
        return self._prices

    def _note_update(self) -> None:
        self._has_market_moved = True

    def _forget_prices(self) -> None:
        self._prices = None


async def _read_balances(ledger: LedgerClient, participant: str) -> Balances:
    try:
        return await ledger.get_balances(participant)
    except ApiError as error:
        if error.code != "unknown_account":
            raise
        return Balances(participant, {})  # the ledger has not yet opened a new participant's account
