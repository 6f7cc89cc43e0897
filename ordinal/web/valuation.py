"""Values the members' ledger balances at the current marks, outside the ledger (decision 187)."""

import asyncio
import time
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from decimal import ROUND_HALF_UP, Context, Decimal, localcontext
from typing import NamedTuple

from msgspec.structs import replace

from exchange.hosting.process_config import ProcessConfig
from exchange.market_data.state import InstrumentState, MarketState
from exchange.records.amounts import EXACT
from exchange.records.trading.entities import DEFAULT_QUOTE_ASSET, DEFAULT_QUOTE_SCALE
from exchange.records.trading.phases import TradingPhase
from exchange.reference.venue_state import VenueState
from exchange.runtime.tasks import start_awaited
from exchange.runtime.times import MonotonicSeconds
from gateway.messages.value_texts import AVG_PX_DECIMALS
from ordinal.api.admin_messages import Position, Standing, Valuation
from ordinal.api.errors import ApiError
from ordinal.api.ledger.responses import Balance, Balances, Booked, Holding
from ordinal.api.public_messages import Settled
from ordinal.client.ledger import LedgerClient
from ordinal.client.ledger_operator import LedgerConnections, find_balances
from ordinal.http.settled import select_omitted
from ordinal.monitor.monitor import Monitor
from ordinal.web.public_api.source import MarketDataSource

RANKING_CACHE_S = 1.0
"""The shortest time for which a ranking is reused."""
_CACHE_FACTOR = 4
"""A ranking is cached for this many times the time that it took to compute, if that exceeds RANKING_CACHE_S.

Anonymous clients therefore cannot keep the ledger busy.
"""
_PRICES_CACHE_FACTOR = 20
"""Prices are cached for this many times the CPU time that they took to compute. A contract's new result ends that."""
_LEDGER_TIMEOUT_S = 2
MEMBER_LEDGER_WAIT_S = 4
"""The seconds that a read waits for one ledger service to book a member's trades, before it tries the next service."""
_SHORTEST_PAUSE_S = 0.01

_CROSS_RATE = Context(prec=28)


class Mark(NamedTuple):
    """An instrument's mark: its price in the asset `quote`, and the traded volume of the asset `base` behind it."""

    base: str
    quote: str
    price: Decimal
    volume: Decimal
    is_listed: bool


class Prices(NamedTuple):
    """The known asset prices, all in `currency`. `scale` is the number of decimal places of that currency."""

    currency: str
    scale: int
    by_asset: Mapping[str, Decimal]

    def format_value(self, value: Decimal) -> str:
        """Round an amount of the currency to its scale, half to even."""
        rounded = EXACT.quantize(value, Decimal(1).scaleb(-self.scale))
        return f"{rounded or abs(rounded):f}"  # never -0.00

    def format_sum(self, amounts: Mapping[str, Decimal]) -> str | None:
        """Return the rounded value of amounts by asset, or None if that needs a price which is unknown."""
        needed = {asset: amount for asset, amount in amounts.items() if amount}
        if not needed.keys() <= self.by_asset.keys():
            return None
        with localcontext(EXACT):
            return self.format_value(sum((it * self.by_asset[asset] for asset, it in needed.items()), Decimal(0)))


class Standings(NamedTuple):
    """Every member in order of rank. Amounts are in `currency`."""

    currency: str
    members: list[Standing]


class _Leaderboard(NamedTuple):
    """A cached leaderboard. `result` ranks only the `public` members, and was computed from the full `ranking`."""

    ranking: Standings
    public: Collection[str]
    result: Standings


def select_currency(instruments: Iterable[InstrumentState]) -> str:
    """Return the most common quote asset of the instruments. A tie goes to the first in alphabetical order."""
    counts = Counter(each.definition.quote_asset for each in instruments)
    return max(sorted(counts), key=counts.__getitem__, default=DEFAULT_QUOTE_ASSET)


def list_results(venue: VenueState, markets: Mapping[str, MarketState]) -> dict[str, str]:
    """Return the settlement price or announced result of each contract that has stopped trading, by symbol.

    A result is in the plan log before the matcher stops the trading. It is left out until the market data shows the
    stop. Otherwise a member could see the result in its valuation, and still trade on it.
    """
    settled = {symbol: it.settlement_price for symbol, it in venue.delisted.items() if it.settlement_price is not None}
    results = settled | {symbol: it.price for symbol, it in venue.announced.items()}
    return {symbol: price for symbol, price in results.items() if _has_ended(venue, markets, symbol)}


def _has_ended(venue: VenueState, markets: Mapping[str, MarketState], symbol: str) -> bool:
    # Check only the contract's latest partition. Moving a contract also delists it, in the partition that it leaves.
    market = markets.get(venue.last_settings[symbol].partition)
    if market is None or (instrument := market.instruments.get(symbol)) is None:
        return False
    return instrument.phase is TradingPhase.DELISTED or instrument.terms.announced_price is not None


def list_marks(markets: Iterable[MarketState], results: Mapping[str, str]) -> list[Mark]:
    """Return the mark of each instrument that has one. If a contract has a result, that result is its mark."""
    by_symbol: defaultdict[str, list[InstrumentState]] = defaultdict(list)
    for market in markets:
        for symbol, instrument in market.instruments.items():
            by_symbol[symbol].append(instrument)
    marks = []
    for symbol, states in by_symbol.items():
        states.sort(key=lambda it: (it.phase is not TradingPhase.DELISTED, it.time))
        definition, is_listed = states[-1].definition, states[-1].phase is not TradingPhase.DELISTED
        found = (results[symbol], "0") if symbol in results else _select_mark(states)
        if found is not None:
            price, volume = map(Decimal, found)
            marks.append(Mark(definition.base_asset, definition.quote_asset, price, volume, is_listed))
    return marks


def _select_mark(states: Sequence[InstrumentState]) -> tuple[str, str] | None:
    """Return the price and volume of an instrument's mark. `states` has its state in each partition, oldest first.

    After the instrument has moved to another partition, the old mark applies until the new partition has traded as much
    volume as the old mark is based on. A trade of one lot therefore cannot replace it.
    """
    selected = None
    for mark in (state.mark for state in states):
        if mark and mark.price is not None and (selected is None or Decimal(mark.traded) >= Decimal(selected[1])):
            selected = mark.price, mark.volume
    return selected


def find_prices(marks: Sequence[Mark], currency: str) -> dict[str, Decimal]:
    """Return the price in `currency` of each asset that a chain of marks connects to it.

    For example, the marks of ETH/BTC and BTC/USD give a price of ETH in USD. If there are several chains, the shortest
    is used. Among equally short ones, a listed instrument is preferred, and then the one with the most volume of the
    asset.
    """
    prices = {currency: Decimal(1)}
    while True:
        found = []
        for base, quote, price, volume, is_listed in marks:
            if quote in prices and base not in prices:
                found.append((is_listed, volume, base, _CROSS_RATE.multiply(price, prices[quote])))
            elif base in prices and quote not in prices and price:
                rate = _CROSS_RATE.divide(prices[base], price)
                found.append((is_listed, _CROSS_RATE.multiply(volume, price), quote, rate))
        if not found:
            return prices
        prices |= {asset: price for _, _, asset, price in sorted(found)}


def sum_balances(participant: str, balances: Mapping[str, Balance], prices: Prices) -> Standing:
    """Return a member's totals, without a rank. An asset without a price counts as 0."""
    equity = deposits = Decimal(0)
    unpriced = 0
    with localcontext(EXACT):
        for asset, balance in balances.items():
            total, deposited = Decimal(balance.total), Decimal(balance.net_deposits)
            if (price := prices.by_asset.get(asset)) is not None:
                equity += total * price
                deposits += deposited * price
            elif total or deposited:
                unpriced += 1
        pnl = equity - deposits
    format_value = prices.format_value
    return Standing(
        rank=0,
        participant=participant,
        equity=format_value(equity),
        net_deposits=format_value(deposits),
        pnl=format_value(pnl),
        unpriced=unpriced,
    )


def value_balances(
    participant: str, balances: Mapping[str, Balance], holdings: Mapping[str, Holding], prices: Prices
) -> Valuation:
    """Return a member's totals and positions."""
    positions, closed = [], []
    for asset, balance in balances.items():
        quantity, price = Decimal(balance.total), prices.by_asset.get(asset)
        value = None if price is None else prices.format_sum({asset: quantity})
        price_or_none = None if price is None else f"{price:f}"
        position = Position(
            asset=asset,
            quantity=balance.total,
            net_deposits=balance.net_deposits,
            price=price_or_none,
            value=value,
            collateral=balance.collateral,
            available=balance.available,
        )
        if asset in holdings:
            position = _add_pnl(position, holdings[asset], prices)
        if quantity or Decimal(balance.net_deposits):
            positions.append(position)
        elif position.pnl is not None:
            closed.append(position)
    totals = sum_balances(participant, balances, prices)
    return Valuation(
        participant, prices.currency, totals.equity, totals.net_deposits, totals.pnl, positions, closed_positions=closed
    )


def _add_pnl(position: Position, holding: Holding, prices: Prices) -> Position:
    """Return a position with as much of its average price and PnL as is known."""
    flows = None if holding.flows is None else {asset: Decimal(it) for asset, it in holding.flows.items()}
    position = replace(position, pnl=None if flows is None else prices.format_sum(flows))
    traded = EXACT.subtract(Decimal(position.quantity), Decimal(position.net_deposits))
    # The asset was also used to pay for other trades or for fees. The average price does not cover that part.
    if traded != Decimal(holding.quantity):
        return position
    gain: dict[str, Decimal] = {}
    if traded:
        if holding.average_price is None or holding.quote is None:
            return position
        average = Decimal(holding.average_price)
        gain = {position.asset: traded, holding.quote: EXACT.multiply(traded, average).copy_negate()}
        position = replace(position, average_price=_format_average(average), quote=holding.quote)
    realized = None
    if flows is not None:
        rest = {asset: EXACT.subtract(flows.get(asset, 0), gain.get(asset, 0)) for asset in flows.keys() | gain.keys()}
        realized = prices.format_sum(rest)
    return replace(position, unrealized_pnl=prices.format_sum(gain), realized_pnl=realized)


def _format_average(price: Decimal) -> str:
    """Format an average price, rounded half up to AVG_PX_DECIMALS decimal places.

    A very small price gets more places, so that it keeps AVG_PX_DECIMALS significant digits.
    """
    places = max(AVG_PX_DECIMALS, AVG_PX_DECIMALS - 1 - price.adjusted())
    return f"{price.quantize(Decimal(1).scaleb(-places), ROUND_HALF_UP, EXACT).normalize(EXACT):f}"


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

    async def read[Result](self, request: Callable[[LedgerClient], Awaitable[Result]]) -> Result:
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

    async def has_account(self, name: str) -> bool:
        """Return whether the ledger has opened an account. Raises ApiError."""
        return await self.read(lambda ledger: find_balances(ledger, name)) is not None

    async def wait_for_balances(self, account: str, is_current: Callable[[Booked], bool]) -> Booked:
        """Poll an account's balances until `is_current` accepts them. Raises ApiError if every service stays behind."""
        is_behind = False

        async def poll(service: LedgerClient) -> Booked:
            nonlocal is_behind
            started = time.monotonic()
            while not is_current(booked := await service.get_booked(account)):
                if (waited_s := time.monotonic() - started) > MEMBER_LEDGER_WAIT_S:
                    is_behind = True
                    # this error code makes `read` try the next service
                    raise ApiError("unreachable", "this service is behind")
                await asyncio.sleep(max(_SHORTEST_PAUSE_S, waited_s / 4))
            return booked

        try:
            return await self.read(poll)
        except ApiError as error:
            if not is_behind:
                raise
            problem = f"the ledger has not booked your latest trades within {MEMBER_LEDGER_WAIT_S} s"
            raise ApiError("not_ready", f"{problem}; retry, or see /health/ready") from error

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
        self._results: dict[str, str] = {}
        """The contract results with which `_prices` was computed, by symbol."""
        self._ranking: asyncio.Future[Standings | ApiError] | None = None
        self._ranking_expires: MonotonicSeconds = 0.0
        self._leaderboard: _Leaderboard | None = None
        source.on_interrupted.append(self._forget_prices)

    def list_public_members(self) -> Collection[str]:
        """Return the participants that are on the leaderboard."""
        return {name for name, it in self._monitor.entities.participants.items() if it.participant.leaderboard}

    def find_display_name(self, participant: str) -> str | None:
        """Return a participant's current display name. Rankings are cached without it, so a new one shows at once."""
        return self._monitor.entities.display_names.get(participant)

    async def value_member(self, participant: str) -> Valuation:
        """Return a participant's current valuation."""
        if participant not in self._monitor.entities.participants:
            raise ApiError("not_found", f"no participant {participant!a}; `admin participant list` shows them")
        return self.value(await self.read_balances(participant))

    def select_omitted(self, settled: Settled) -> Collection[str]:
        """Return the contracts that a list with this value of the parameter `settled` leaves out."""
        return select_omitted(self._monitor.entities, settled)

    def value(self, booked: Booked, settled: Settled = "all") -> Valuation:
        """Return the valuation of a participant's balances. `settled` selects the settled contracts that it lists."""
        found = booked.balances
        valuation = value_balances(found.account, found.balances, booked.holdings, self._get_prices())
        omitted, closed = self.select_omitted(settled), valuation.closed_positions
        shown = [position for position in closed if position.asset not in omitted]
        return replace(valuation, overdrawn=found.overdrawn, closed_positions=shown, omitted=len(closed) - len(shown))

    async def read_balances(self, participant: str, is_current: Callable[[Booked], bool] | None = None) -> Booked:
        """Return a participant's balances, once `is_current` (if given) accepts them. This needs no market data."""
        return await self.ledger.wait_for_balances(participant, is_current or (lambda booked: True))

    async def rank_members(self) -> Standings:
        """Return the ranking of all participants. The result, or the error, is cached for a short time."""
        if self._ranking is None or (self._ranking.done() and time.monotonic() >= self._ranking_expires):
            self._ranking = start_awaited(self._compute_ranking())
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
            members = [sum_balances(it, (await read_member_balances(ledger, it)).balances, prices) for it in names]
            return Standings(prices.currency, rank_by_pnl(members))

        started = time.monotonic()
        try:
            results, ranking = self._list_results(), await self.ledger.read(read)
            # Read again if a contract got its result during the read. Otherwise some members would be valued at the old
            # mark, and others at their payout.
            return ranking if results == self._list_results() else await self.ledger.read(read)
        except ApiError as error:
            return error
        finally:
            now = time.monotonic()
            self._ranking_expires = now + max(RANKING_CACHE_S, _CACHE_FACTOR * (now - started))

    def _list_results(self) -> dict[str, str]:
        return list_results(self._monitor.entities, self._source.get_market().partitions)

    def _get_prices(self) -> Prices:
        results = self._list_results()
        if self._prices is None or results != self._results or time.monotonic() >= self._prices_expire:
            started, market = time.thread_time(), self._source.get_market()
            marks = list_marks(market.partitions.values(), results)
            currency = select_currency(market.instruments.values())
            record = self._monitor.entities.assets.get(currency)
            scale = DEFAULT_QUOTE_SCALE if record is None else record.asset.scale
            self._prices, self._results = Prices(currency, scale, find_prices(marks, currency)), results
            self._prices_expire = time.monotonic() + _PRICES_CACHE_FACTOR * (time.thread_time() - started)
        return self._prices

    def _forget_prices(self) -> None:
        self._prices = None


async def read_member_balances(ledger: LedgerClient, participant: str) -> Balances:
    """Return a participant's balances, which are empty if it has no account yet."""
    return await find_balances(ledger, participant) or Balances(participant, {})
