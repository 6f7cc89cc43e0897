"""A game's results: each player's PnL, volume and rank by round, the flags, and the data of the charts. Sans-I/O.

They depend only on the trades that stand and on the prices that the venue has paid, never on a mark.
"""

import csv
import io
from collections.abc import Iterable, Mapping
from decimal import Decimal
from itertools import product

from exchange.record_text import escape_formulas
from ordinal.game.blotter import Blotter
from ordinal.game.case import CENT, CURRENCY, SIGNAL, Case, Contract
from ordinal.game.draws import Draws
from ordinal.game.gifts import PriceAdvantages, find_gifts
from ordinal.game.messages import (
    ContractHistory,
    Flag,
    NewsMark,
    PlayerResult,
    PricePoint,
    PrivateNews,
    Results,
    RoundHistory,
    RoundScore,
)
from ordinal.game.observer import Observer
from ordinal.game.sharing import list_shared_addresses
from ordinal.game.state import GameRecord, Round


def assign_ranks(pnls: Mapping[str, Decimal]) -> dict[str, int]:
    """Return the rank of each participant. Equal PnL shares a rank: 1, 1, 3."""
    first_places: dict[Decimal, int] = {}
    for place, pnl in enumerate(sorted(pnls.values(), reverse=True), 1):
        first_places.setdefault(pnl, place)
    return {participant: first_places[pnl] for participant, pnl in pnls.items()}


def sum_amounts(amounts: Iterable[Decimal]) -> Decimal:
    """Return a sum of money with two decimals. Every price is a multiple of a cent, so nothing is rounded."""
    return sum(amounts, Decimal(0)).quantize(CENT)


def compute_pnl(observer: Observer, symbol: str, participant: str) -> Decimal:
    """Return a participant's PnL in one contract: at its result or, until there is one, at its mark."""
    blotter = observer.blotters[symbol]
    if not (totals := blotter.get_totals(participant)).position:
        return sum_amounts([totals.cash])
    price = observer.results.get(symbol, blotter.mark)
    assert price is not None  # a position comes from a trade
    return sum_amounts([totals.compute_pnl(price)])


def compute_round_pnls(observer: Observer, case: Case, played: Round) -> dict[str, Decimal]:
    """Return each player's PnL in one round."""
    symbols = [played.name_symbol(contract) for contract in case.contracts]
    return {it: sum_amounts(compute_pnl(observer, symbol, it) for symbol in symbols) for it in observer.players}


def compute_results(observer: Observer, case: Case, record: GameRecord) -> Results:
    """Return the results of the rounds that were played and settled."""
    rounds = [it for it in record.rounds if it.was_played]
    scores = [_score_round(observer, case, record, it) for it in rounds]
    pnls = {player: sum_amounts(it[player].pnl for it in scores) for player in observer.players}
    ranks, flags = assign_ranks(pnls), _list_flags(observer, case, record, rounds, pnls)
    names, players = record.former_players | observer.players, []
    addresses = {it: used for it, used in record.addresses.items() if it in names}
    groups = [it.participants for it in list_shared_addresses(addresses) if it.is_unusual]
    for player, name in observer.players.items():
        own = [it[player] for it in scores]
        volume = sum(it.volume for it in own)
        others = sorted({names[it] for group in groups if player in group for it in group if it != player})
        players.append(
            PlayerResult(
                rank=ranks[player],
                participant=player,
                name=name,
                pnl=pnls[player],
                volume=volume,
                rounds=own,
                flags=flags[player],
                same_address=others,
            )
        )
    players.sort(key=lambda it: (it.rank, it.name))
    histories = [_describe_round(observer, case, record, it) for it in rounds]
    return Results(case.settings.title, CURRENCY, record.number, players, histories)


def _score_round(observer: Observer, case: Case, record: GameRecord, played: Round) -> dict[str, RoundScore]:
    pnls = compute_round_pnls(observer, case, played)
    ranks = assign_ranks(pnls)
    blotters = [observer.blotters[played.name_symbol(contract)] for contract in case.contracts]
    news, scores = _list_private_news(case, record, played), {}
    for player, pnl in pnls.items():
        volume = sum(it.get_totals(player).volume for it in blotters)
        scores[player] = RoundScore(played.number, ranks[player], pnl, volume, news.get(player, []))
    return scores


def _list_private_news(case: Case, record: GameRecord, played: Round) -> dict[str, list[PrivateNews]]:
    draws = Draws(case, record.secret, record.earlier_games + 1, played.number)
    news: dict[str, list[PrivateNews]] = {}
    for place, (index, recipients) in enumerate(played.sent.items()):
        item = case.news[index]
        wording = " ".join([item.headline, *item.text.split()]) if SIGNAL in item.text else item.headline
        for player in recipients:
            signal = draws.draw_signal(index, player) if item.has_signal else None
            news.setdefault(player, []).append(PrivateNews(place, wording.replace(SIGNAL, signal or ""), signal))
    return news


def _list_flags(
    observer: Observer, case: Case, record: GameRecord, rounds: list[Round], pnls: Mapping[str, Decimal]
) -> dict[str, list[Flag]]:
    """Return each player's flag, if it has one. It names a round if all of the advantage comes from that."""
    by_round = {played.number: PriceAdvantages() for played in rounds}
    for played, contract in product(rounds, case.contracts):
        symbol = played.name_symbol(contract)
        trades = observer.blotters[symbol].trades.values()
        by_round[played.number].add_contract(trades, contract, observer.results[symbol])
    largest_payout = max(contract.max_price * contract.max_position for contract in case.contracts)
    names = record.former_players | observer.players
    flags: dict[str, list[Flag]] = {player: [] for player in pnls}
    for player, givers in find_gifts([*by_round.values()], pnls, largest_payout).items():
        total = sum_amounts(givers.values())
        parts = {
            number: sum_amounts(advantages.get_amounts(player).get(giver, Decimal(0)) for giver in givers)
            for number, advantages in by_round.items()
        }
        gaining = [number for number, part in parts.items() if part > 0]
        only_round = gaining[0] if len(gaining) == 1 else None
        flags[player].append(Flag(only_round, sorted(names.get(giver, giver) for giver in givers), total))
    return flags


def _describe_round(observer: Observer, case: Case, record: GameRecord, played: Round) -> RoundHistory:
    def describe_contract(contract: Contract) -> ContractHistory:
        symbol = played.name_symbol(contract)
        prices, result = _list_prices(observer.blotters[symbol], played), observer.results[symbol]
        return ContractHistory(symbol, contract.name, contract.max_price, result, prices, contract.name_outcome(result))

    draws, marks = Draws(case, record.secret, record.earlier_games + 1, played.number), []
    for index in played.sent:
        item = case.news[index]
        headline = item.headline.replace(SIGNAL, "…") if item.is_private else draws.write_news(index)[0]
        marks.append(NewsMark(1000 * item.at_s, headline, item.is_private))
    return RoundHistory(played.number, played.elapsed_ms, [*map(describe_contract, case.contracts)], marks)


def _list_prices(blotter: Blotter, played: Round) -> list[PricePoint]:
    trades = sorted(blotter.trades.values(), key=lambda trade: trade.time)
    points = (PricePoint(played.read_clock(trade.time), trade.price) for trade in trades)
    last_by_second = {point.elapsed_ms // 1000: point for point in points}
    return list(last_by_second.values())


def format_csv(results: Results) -> str:
    """Return one row for each player, with its totals, four columns for each round, and its flags.

    The text starts with a byte order mark, without which Excel misreads every name that is not in ASCII.
    """
    text = io.StringIO()
    writer = csv.writer(text)
    columns = "pnl", "volume", "rank", "private_news"
    by_round = [f"round_{it.round}_{column}" for it in results.rounds for column in columns]
    writer.writerow(["rank", "name", "participant", "pnl", "volume", *by_round, "flag"])
    for player in results.players:
        totals = [player.rank, escape_formulas(player.name), player.participant, player.pnl, player.volume]
        rounds = [value for it in player.rounds for value in (it.pnl, it.volume, it.rank, _join_news(it))]
        flags = [*map(_describe_flag, player.flags)]
        if player.same_address:
            flags.append(f"may be the same person as {' and '.join(player.same_address)} (same address)")
        writer.writerow([*totals, *rounds, escape_formulas("; ".join(flags))])
    return "\N{BYTE ORDER MARK}" + text.getvalue()


def _join_news(score: RoundScore) -> str:
    return escape_formulas("; ".join(item.text for item in score.private_news))


def _describe_flag(flag: Flag) -> str:
    period = "over the game" if flag.round is None else f"in round {flag.round}"
    return f"may be a gift: {flag.amount} from {' and '.join(flag.counterparties)} {period}"
