"""Draws a round's results, signals and recipients from a secret seed. Sans-I/O.

Each draw is a keyed hash of what it is for. It is therefore the same after a restart, and no number of draws reveals
another. A generator such as that of the module `random` could be reconstructed from its output.
"""

import hmac
from collections.abc import Iterable
from decimal import Decimal
from fractions import Fraction
from typing import NamedTuple

from ordinal.game.case import SIGNAL, Case, Contract, NewsItem


class Draws:
    """The secrets of one round of a game. A news item is identified by its `index` in the case.

    `secret` is the seed, unless the case has one.
    """

    def __init__(self, case: Case, secret: str, game: int, round_number: int) -> None:
        self._case = case
        self._seed = (case.settings.seed or secret).encode()
        self._round_number = round_number
        self._prefix = f"{game}/{round_number}"

    def _draw_below(self, limit: int, *purpose: object) -> int:
        message = "/".join(map(str, (self._prefix, *purpose)))
        return int.from_bytes(hmac.digest(self._seed, message.encode(), "sha256")) % limit

    def draw_result(self, contract: Contract) -> Decimal:
        """Return what the contract pays in this round."""
        if contract.results:
            return contract.results[self._round_number - 1]
        if contract.outcomes:
            prices = list(contract.outcomes.values())
            return prices[self._draw_below(len(prices), "result", contract.symbol)]
        lowest, highest = contract.result_range
        steps = int((highest - lowest) / contract.result_step)
        return lowest + contract.result_step * self._draw_below(steps + 1, "result", contract.symbol)

    def draw_signal(self, index: int, participant: str = "") -> str:
        """Return an item's signal for a participant, or its public one: a number, or the name of an outcome."""
        item = self._case.news[index]
        contract = self._case.find_subject(item)
        result = self.draw_result(contract)
        if item.error is not None:
            steps = int(item.error / contract.result_step)
            offset = self._draw_below(2 * steps + 1, "error", index, participant) - steps
            # Normalized, because the decimal places of a sum would tell about its terms.
            return f"{(result + offset * contract.result_step).normalize():f}"
        assert item.accuracy is not None
        is_right = self._draw_below(100, "accuracy", index, participant) < item.accuracy
        names = [name for name, price in contract.outcomes.items() if (price == result) == is_right]
        return names[self._draw_below(len(names), "outcome", index, participant)]

    def write_news(self, index: int, participant: str = "") -> tuple[str, str]:
        """Return an item's headline and text for a participant, or for all."""
        item = self._case.news[index]
        signal = self.draw_signal(index, participant) if item.has_signal else ""
        return item.headline.replace(SIGNAL, signal), item.text.replace(SIGNAL, signal)

    def draw_recipients(self, index: int, players: Iterable[str]) -> list[str]:
        """Return the players that get a private item, in a random order, so that nobody is always the first."""
        shuffled = sorted(players, key=lambda player: self._draw_below(2**64, "recipient", index, player))
        return shuffled[: self._case.news[index].count_recipients(len(shuffled))]

    def list_public_signals(self, contract: Contract, sent: Iterable[int]) -> list[tuple[NewsItem, str]]:
        """Return those of the sent items that were for all and have a signal about a contract, with that signal."""
        signals = []
        for index in sent:
            item = self._case.news[index]
            if item.has_signal and not item.is_private and self._case.find_subject(item) == contract:
                signals.append((item, self.draw_signal(index)))
        return signals


class Estimate(NamedTuple):
    """The lowest and the highest result that are still possible, and the mean of all that are."""

    lowest: Fraction
    mean: Fraction
    highest: Fraction


def estimate_result(contract: Contract, signals: Iterable[tuple[NewsItem, str]]) -> Estimate:
    """Return the estimate of someone who knows only the contract's possible results and these signals."""
    if contract.outcomes:
        return _estimate_outcome(contract, signals)
    lowest, highest = contract.result_range
    for item, signal in signals:
        assert item.error is not None
        lowest = max(lowest, Decimal(signal) - item.error)
        highest = min(highest, Decimal(signal) + item.error)
    return Estimate(Fraction(lowest), Fraction(lowest + highest) / 2, Fraction(highest))


def _estimate_outcome(contract: Contract, signals: Iterable[tuple[NewsItem, str]]) -> Estimate:
    """Apply Bayes' rule: an outcome's weight is the chance of the signals if it were the result."""
    weights = dict.fromkeys(contract.outcomes, Fraction(1))
    for item, signal in signals:
        assert item.accuracy is not None
        chance_if_right = Fraction(item.accuracy)
        chance_if_wrong = Fraction(100 - item.accuracy, len(weights) - 1)
        for name in weights:
            weights[name] *= chance_if_right if name == signal else chance_if_wrong
    weighted = sum(weights[name] * Fraction(price) for name, price in contract.outcomes.items())
    possible = [Fraction(price) for name, price in contract.outcomes.items() if weights[name]]
    return Estimate(min(possible), Fraction(weighted) / sum(weights.values()), max(possible))
