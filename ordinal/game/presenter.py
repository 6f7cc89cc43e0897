"""Builds what each screen may show. Sans-I/O.

A result comes only from the venue's settlement, so no response can have one before trading has ended.
"""

from ordinal.api.admin_messages import ClearedTrade
from ordinal.game.case import CURRENCY, Contract
from ordinal.game.conductor import Conductor
from ordinal.game.house import is_house
from ordinal.game.messages import (
    ContractState,
    GameState,
    Holding,
    NamedTrade,
    PlayerState,
    PlayerTrades,
    Results,
    Score,
    TeacherState,
)
from ordinal.game.observer import Observer
from ordinal.game.results import assign_ranks, compute_pnl, compute_results, compute_round_pnls, sum_amounts
from ordinal.game.sharing import list_shared_addresses
from ordinal.game.state import Round

_LEADERS = 10
_LATEST_TRADES = 50
_PLAYER_TRADES = 1_000


class GamePresenter:
    """Every screen polls, so the scores and the results are computed again only after a change."""

    def __init__(self, conductor: Conductor, observer: Observer) -> None:
        self._conductor = conductor
        self._observer = observer
        self._scores: tuple[object, dict[str, Score]] = None, {}
        self._results: tuple[object, Results] | None = None

    def present_game(self) -> GameState:
        """Return what everyone may know."""
        conductor, settings = self._conductor, self._conductor.case.settings
        return GameState(
            title=settings.title,
            currency=CURRENCY,
            game=conductor.record.number,
            round=conductor.round.number,
            rounds=settings.rounds,
            phase=conductor.phase,
            has_started=conductor.record.has_started,
            round_ms=1000 * settings.round_s,
            remaining_ms=conductor.remaining_ms,
            round_listed_at=conductor.round.listed_at,
            contracts=[self._present_contract(contract) for contract in conductor.case.contracts],
            is_joining_open=self._observer.is_joining_open,
            players=len(self._observer.players),
            leaderboard=list(self._get_scores().values())[:_LEADERS],
        )

    def present_player(self, participant: str) -> PlayerState:
        """Return what one player may know."""
        holdings = []
        for symbol in self._list_symbols():
            position = self._observer.blotters[symbol].get_totals(participant).position
            holdings.append(Holding(symbol, position, compute_pnl(self._observer, symbol, participant)))
        return PlayerState(self.present_game(), self._get_scores()[participant], holdings)

    def present_teacher(self, problem: str) -> TeacherState:
        """Return what the teacher's screen shows."""
        blotters = [self._observer.blotters[symbol] for symbol in self._list_symbols()]
        latest = [trade for blotter in blotters for trade in blotter.list_latest(_LATEST_TRADES)]
        latest.sort(key=lambda trade: trade.time, reverse=True)
        trades = [self._name_trade(trade, self._conductor.round) for trade in latest[:_LATEST_TRADES]]
        addresses = {it: used for it, used in self._conductor.record.addresses.items() if it in self._observer.players}
        return TeacherState(
            game=self.present_game(),
            lesson=self._conductor.case.settings.lesson,
            join_code=self._conductor.join_code,
            players=list(self._get_scores().values()),
            shared_addresses=list_shared_addresses(addresses),
            trades=trades,
            problem=problem or None,
        )

    def present_trades(self, participant: str) -> PlayerTrades:
        """Return a player's trades in the current game."""
        found = [
            (trade, played)
            for played in self._conductor.record.rounds
            for contract in self._conductor.case.contracts
            for trade in self._observer.blotters[played.name_symbol(contract)].trades.values()
            if participant in (trade.buyer, trade.seller)
        ]
        found.sort(key=lambda it: it[0].time, reverse=True)
        return PlayerTrades([self._name_trade(*it) for it in found[:_PLAYER_TRADES]], len(found))

    def present_results(self) -> Results:
        """Return the results of the current game so far."""
        case, record = self._conductor.case, self._conductor.record
        played = [it.name_symbol(contract) for it in record.rounds if it.was_played for contract in case.contracts]
        changes = [self._observer.blotters[symbol].changes for symbol in played]  # a bust can come after the settlement
        inputs = record.number, changes, self._observer.players, sum(map(len, record.addresses.values()))
        if self._results is None or self._results[0] != inputs:
            self._results = inputs, compute_results(self._observer, case, record)
        return self._results[1]

    def _list_symbols(self) -> list[str]:
        return [self._conductor.round.name_symbol(contract) for contract in self._conductor.case.contracts]

    def _name(self, participant: str) -> str:
        if is_house(participant):
            return participant
        former_players = self._conductor.record.former_players
        return self._observer.players.get(participant) or former_players.get(participant, participant)

    def _name_trade(self, trade: ClearedTrade, played: Round) -> NamedTrade:
        buyer, seller = self._name(trade.buyer), self._name(trade.seller)
        quantity = int(trade.quantity)
        return NamedTrade(trade.trade_id, trade.time, played.number, trade.symbol, trade.price, quantity, buyer, seller)

    def _present_contract(self, contract: Contract) -> ContractState:
        current = self._conductor.round
        symbol = current.name_symbol(contract)
        result = self._observer.results[symbol] if current.was_played else None
        return ContractState(
            symbol=symbol,
            name=contract.name,
            description=contract.description,
            tick=contract.tick,
            max_price=contract.max_price,
            max_position=contract.max_position,
            last_price=self._observer.blotters[symbol].last_price,
            mark=self._observer.blotters[symbol].mark,
            result=result,
            outcome=contract.name_outcome(result),
        )

    def _get_scores(self) -> dict[str, Score]:
        """Return the score of each player, in order of rank."""
        inputs = self._observer.version, self._conductor.round.serial
        if self._scores[0] != inputs:
            self._scores = inputs, self._compute_scores()
        return self._scores[1]

    def _compute_scores(self) -> dict[str, Score]:
        observer, conductor = self._observer, self._conductor
        by_round = [compute_round_pnls(observer, conductor.case, it) for it in conductor.record.rounds]
        pnls = {player: sum_amounts(it[player] for it in by_round) for player in observer.players}
        ranks = assign_ranks(pnls)
        scores = [Score(ranks[it], it, name, pnls[it], by_round[-1][it]) for it, name in observer.players.items()]
        return {score.participant: score for score in sorted(scores, key=lambda it: (it.rank, it.name))}
