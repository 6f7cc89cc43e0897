"""A case: the TOML file that describes a game (docs/teaching/trading-game.md)."""

import tomllib
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Literal

from msgspec import Meta

from exchange.records.tables import InvalidKeysError, Problem, Table, not_allowed, read_table
from exchange.runtime.files import find_paths
from exchange.runtime.patterns import matching
from exchange.runtime.reasons import reason_of
from ordinal.config.errors import ConfigErrors
from ordinal.errors import UsageError

CURRENCY = "USD"
CENT = Decimal("0.01")
MAX_BOTS = 10
SIGNAL = "{signal}"
"""Stands for a signal in the headline or the text of a news item."""

_SHIPPED = Path(__file__).with_name("cases")
_LARGEST_PRICE = 10**6
_MOST_SIGNALS = 5
"""In one item. With more, its headline or its text could become too long for the venue's news."""
_MOST_ENTRIES = {"contract": 4, "news": 50, "bot": MAX_BOTS}

_Price = Annotated[Decimal, Meta(description=f"a number from 0 to {_LARGEST_PRICE}, with up to two decimals")]
_Line = Annotated[
    str, matching(r"(?=.*\S)[^\x00-\x1f\x7f-\x9f]{1,100}", "1 to 100 characters on one line, in quotes, not all spaces")
]
_Text = Annotated[str, matching(r"[^\x00-\x09\x0b-\x1f\x7f-\x9f]{0,900}", "up to 900 characters, in quotes")]
_Symbol = Annotated[str, matching("[A-Z][A-Z0-9]{0,15}", 'up to 16 capitals and digits, such as "JAR"')]
_Seconds = Annotated[int, Meta(ge=1, le=86_400, description="seconds, 1 to 86400")]
_Quantity = Annotated[int, Meta(ge=1, le=10**6, description="a number of contracts, 1 to 1000000")]
_Round = Annotated[int, Meta(ge=1, le=50, description="1 to 50")]


def _check_price(key: str, price: Decimal, unit: Decimal, lowest: Decimal, highest: Decimal) -> Iterator[Problem]:
    if not (price.is_finite() and lowest <= price <= highest and price % unit == 0):
        yield Problem(key, f"{price} is not allowed; allowed: a multiple of {unit}, from {lowest} to {highest}")


class Contract(Table, frozen=True, kw_only=True):
    """`[[contract]]`: what the players trade, and the results that it can have.

    The result is one of `outcomes`, or else lies `between` two prices, in steps of `step`. It is drawn with equal
    chances, unless `results` has it for each round.
    """

    symbol: _Symbol
    name: _Line
    description: _Text
    tick: _Price = Decimal(1)
    max_price: _Price
    max_position: _Quantity
    between: Annotated[tuple[Decimal, Decimal], Meta(description="two prices, such as [20, 80]")] | None = None
    step: _Price | None = None
    outcomes: Annotated[
        dict[Annotated[str, matching(r"[^\x00-\x1f\x7f-\x9f]{1,20}")], Decimal],
        Meta(max_length=20, description="up to 20 prices by name, such as { YES = 100, NO = 0 }"),
    ] = {}
    results: Annotated[
        tuple[Decimal, ...], Meta(description="a price for each round, also with outcomes, such as [100, 0]")
    ] = ()

    def find_problems(self) -> Iterator[Problem]:
        """Yield the problems of the first group of keys that has any, because the later checks rely on the earlier."""
        largest = Decimal(_LARGEST_PRICE)
        yield from (
            list(_check_price("tick", self.tick, CENT, CENT, largest))
            or list(_check_price("max_price", self.max_price, self.tick, self.tick, largest))
            or list(_check_price("step", self.result_step, CENT, CENT, self.max_price))
            or list(self._check_possible_results())
            or list(self._check_fixed_results())
        )

    def _check_possible_results(self) -> Iterator[Problem]:
        if not self.outcomes:
            lowest, highest = self.result_range
            yield from (
                list(_check_price("between", lowest, self.result_step, Decimal(0), self.max_price))
                or _check_price("between", highest, self.result_step, lowest, self.max_price)
            )
            return
        for key in ("between", "step"):
            if getattr(self, key) is not None:
                yield Problem(key, "unused with outcomes; remove one of the two keys")
        for name, price in self.outcomes.items():
            yield from _check_price(f"outcomes.{name}", price, CENT, Decimal(0), self.max_price)
        if len({str(price.normalize()) for price in self.outcomes.values()}) < max(2, len(self.outcomes)):
            yield Problem("outcomes", "too few different prices; give two or more outcomes, each with its own price")

    def _check_fixed_results(self) -> Iterator[Problem]:
        for result in self.results:
            if not self.outcomes:
                for problem in _check_price("results", result, self.result_step, *self.result_range):
                    yield Problem(problem.key, f"{problem.message}; the keys step and between change that")
            elif not result.is_finite() or result not in self.outcomes.values():
                yield Problem("results", f"{result} is not allowed; allowed: the price of one of the outcomes")

    def name_outcome(self, result: Decimal | None) -> str | None:
        """Return the name of the outcome that pays `result`, if there is one."""
        return next((name for name, price in self.outcomes.items() if price == result), None)

    @property
    def result_range(self) -> tuple[Decimal, Decimal]:
        """The lowest and the highest result of a contract without `outcomes`."""
        return self.between or (Decimal(0), self.max_price)

    @property
    def result_step(self) -> Decimal:
        """The distance between two possible results, and between two possible signals."""
        return self.tick if self.step is None else self.step


class NewsItem(Table, frozen=True, kw_only=True):
    """`[[news]]`: an item that is sent `at_s` seconds into each round, or only in `round`.

    With `error` or `accuracy` it has a signal about a contract's result. A private item has its own for each recipient.
    """

    at_s: Annotated[int, Meta(ge=0, description="seconds after the start of the round")] = 0
    round: _Round | None = None
    to: Annotated[str, matching("all|each|[1-9][0-9]?%", '"all", "each", or a share such as "25%"')] = "all"
    headline: _Line
    text: _Text = ""
    contract: _Symbol | None = None
    error: _Price | None = None
    accuracy: Annotated[int, Meta(ge=1, le=100, description="percent, 1 to 100")] | None = None

    def find_problems(self) -> Iterator[Problem]:
        is_shown = SIGNAL in self.headline + self.text
        if (self.headline + self.text).count(SIGNAL) > _MOST_SIGNALS:
            yield Problem("headline", f"has {SIGNAL} too often; allowed: {_MOST_SIGNALS} times, together with text")
        if self.has_signal and not is_shown:
            yield Problem("headline", f"does not show the signal; write {SIGNAL} in it, or in text")
        if is_shown and not self.has_signal:
            yield Problem("error", f"missing; {SIGNAL} needs error, or accuracy if the contract has outcomes")
        if self.contract is not None and not self.has_signal:
            yield Problem("contract", "unused without a signal; add error or accuracy, or remove the key")

    @property
    def has_signal(self) -> bool:
        """Whether the item says something about a result."""
        return self.error is not None or self.accuracy is not None

    @property
    def is_private(self) -> bool:
        """Whether each recipient gets an item of its own."""
        return self.to != "all"

    def count_recipients(self, players: int) -> int:
        """Return how many of the players get a private item. A share is rounded up."""
        percent = 100 if self.to == "each" else int(self.to.removesuffix("%"))
        return (players * percent + 99) // 100


class Bot(Table, frozen=True, kw_only=True):
    """`[[bot]]`: a trader of the house, in one contract or in all. `house.py` describes the two kinds."""

    kind: Literal["maker", "taker"]
    contract: _Symbol | None = None
    spread: _Price
    size: _Quantity = 1
    every_s: _Seconds | None = None

    def find_problems(self) -> Iterator[Problem]:
        return _check_price("spread", self.spread, CENT, CENT, Decimal(_LARGEST_PRICE))

    @property
    def interval_s(self) -> int:
        """The time between two of its actions."""
        return self.every_s or {"maker": 1, "taker": 5}[self.kind]


class Settings(Table, frozen=True, kw_only=True):
    """The keys before the first table."""

    title: _Line
    lesson: Annotated[str, Meta(max_length=4_000, description="up to 4000 characters, in quotes")] = ""
    rounds: _Round = 1
    round_s: _Seconds
    cash: Annotated[int, Meta(ge=1, le=10**12, description=f"whole {CURRENCY}, from 1")]
    seed: (
        Annotated[
            str,
            Meta(min_length=16, description="16 or more characters in quotes, since players could try all short seeds"),
        ]
        | None
    ) = None


class Case(Table, frozen=True, kw_only=True):
    """A whole case. `source` is its TOML text."""

    settings: Settings
    contracts: tuple[Contract, ...]
    news: tuple[NewsItem, ...]
    bots: tuple[Bot, ...]
    source: str

    def find_problems(self) -> Iterator[Problem]:
        symbols = [contract.symbol for contract in self.contracts]
        if not symbols:
            yield Problem("contract", "missing; add a [[contract]] table")
            return
        for number, contract in enumerate(self.contracts, 1):
            if symbols.index(contract.symbol) + 1 != number:
                yield not_allowed(f"contract {number}.symbol", contract.symbol, "one that no other contract has")
            if len(contract.results) not in (0, self.settings.rounds):
                message = f"has {len(contract.results)} prices; give one for each of the {self.settings.rounds} rounds"
                yield Problem(f"contract {number}.results", message)
        for number, bot in enumerate(self.bots, 1):
            if bot.contract not in (None, *symbols):
                yield not_allowed(f"bot {number}.contract", bot.contract, ", ".join(symbols))
        for number, item in enumerate(self.news, 1):
            for problem in self._check_news(item, symbols):
                yield Problem(f"news {number}.{problem.key}", problem.message)

    def _check_news(self, item: NewsItem, symbols: list[str]) -> Iterator[Problem]:
        if item.at_s >= self.settings.round_s:
            yield not_allowed("at_s", item.at_s, f"less than round_s, which is {self.settings.round_s}")
        if item.round is not None and item.round > self.settings.rounds:
            yield not_allowed("round", item.round, f"1 to {self.settings.rounds}")
        if not item.has_signal:
            return
        if item.contract is None and len(symbols) > 1:
            yield Problem("contract", f"missing; allowed: {', '.join(symbols)}")
        elif item.contract not in (None, *symbols):
            yield not_allowed("contract", item.contract, ", ".join(symbols))
        elif (contract := self.find_subject(item)).outcomes:
            if item.error is not None:
                yield Problem("error", f"not allowed, because {contract.symbol} has outcomes; use accuracy")
        elif item.error is None or item.accuracy is not None:
            yield Problem("accuracy", f"not allowed, because {contract.symbol} has no outcomes; use error")
        else:
            yield from _check_price("error", item.error, contract.result_step, Decimal(0), contract.max_price)

    def find_subject(self, item: NewsItem) -> Contract:
        """Return the contract that an item's signal is about."""
        return next(contract for contract in self.contracts if item.contract in (None, contract.symbol))


def list_shipped_cases() -> list[str]:
    """Return the names of the cases that come with Ordinal."""
    return sorted(file.stem for file in find_paths(_SHIPPED, "*.toml"))


def load_case(name: str) -> Case:
    """Read the shipped case with this name, or else the file with this path. Raises UsageError."""
    path = _SHIPPED / f"{name}.toml" if name in list_shipped_cases() else Path(name)
    try:
        source = path.read_text(encoding="utf-8-sig")
    except (OSError, UnicodeError) as error:
        remedy = f"give a TOML file in UTF-8, or one of {', '.join(list_shipped_cases())}"
        raise UsageError(f"{name}: {reason_of(error)}; {remedy}") from error
    return parse_case(source, name)


def parse_case(source: str, name: str = "case") -> Case:
    """Convert a case's text. Raises UsageError with a line for each problem, which starts with `name`."""
    try:
        values = tomllib.loads(source, parse_float=str)  # as text, so that 0.1 stays exact
    except tomllib.TOMLDecodeError as error:
        raise UsageError(f"{name}: not valid TOML: {reason_of(error)}") from error
    errors = ConfigErrors(name)
    contracts = _read_entries(Contract, "contract", values, errors)
    news = _read_entries(NewsItem, "news", values, errors)
    bots = _read_entries(Bot, "bot", values, errors)
    try:
        settings = read_table(Settings, {key: value for key, value in values.items() if key not in _MOST_ENTRIES})
        errors.raise_if_any()
        return Case(settings=settings, contracts=contracts, news=news, bots=bots, source=source)
    except InvalidKeysError as error:
        errors.extend(error.problems)
        raise UsageError(errors.lines) from error


def _read_entries[TableT: Table](
    model: type[TableT], key: str, values: dict[str, Any], errors: ConfigErrors
) -> tuple[TableT, ...]:
    entries = values.get(key, [])
    if not isinstance(entries, list) or not all(isinstance(entry, dict) for entry in entries):
        errors.add(key, f"not a list of tables; start each with the line [[{key}]]")
        return ()
    if len(entries) > _MOST_ENTRIES[key]:
        errors.add(key, f"{len(entries)} tables; allowed: up to {_MOST_ENTRIES[key]}")
    tables = []
    for number, entry in enumerate(entries, 1):
        try:
            tables.append(read_table(model, entry))
        except InvalidKeysError as error:
            errors.extend(Problem(f"{key} {number}.{it.key}", it.message) for it in error.problems)
    return tuple(tables)
