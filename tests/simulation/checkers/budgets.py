"""Checks that a matcher's credit budget never exceeds the ledger's hold for it, wherever a crash cuts the log.

A hold grows, durably, before the matcher receives the grant. It shrinks only after the matcher's trade or return is
durable. At the end, both are equal. The books checker keeps orders within budgets, and the balances checker keeps
holds within funds.
"""

from collections.abc import Iterator
from typing import Any

from ordinal.exchange.matching.matcher import Matcher
from ordinal.exchange.records.ledger.names import TRANSACTIONS, trades_stream
from ordinal.exchange.records.ledger.trades import TradeExecuted
from ordinal.exchange.records.partitions import CLEARING
from ordinal.exchange.records.registry import decode_record
from ordinal.exchange.records.trading.credit import BUDGETS, CREDIT, BudgetChanged, BudgetReturned, GrantBudget
from ordinal.exchange.records.trading.trade_tape import STREAM as TAPE
from ordinal.exchange.records.trading.trade_tape import Trade, TradeAmended
from tests.simulation.checkers.evidence import Evidence
from tests.simulation.hosting import CREDIT_CHECKED

_Event = tuple[tuple[Any, ...], tuple[int, int]]
"""The identifying fields of a record, and its extent in the log."""
_AMOUNT = ("account", "asset", "amount")
_TRADE = ("symbol",)
"""The balances checker compares the other fields of trades and amendments."""


def check(evidence: Evidence) -> None:
    """Raise AssertionError for the first budget that is not covered."""
    for partition in evidence.symbol_partitions():
        grants = [event for event in _select(evidence, partition, CREDIT, GrantBudget, _AMOUNT) if event[0][-1]]
        _check_order(f"{partition} grant", list(_find_allocations(evidence, partition)), grants)
        _check_order(
            f"{partition} return",
            _select(evidence, partition, BUDGETS, BudgetReturned, _AMOUNT),
            _select(evidence, CLEARING, trades_stream(partition), BudgetReturned, _AMOUNT),
        )
        _check_order(
            f"{partition} trade",
            _select(evidence, partition, TAPE, Trade | TradeAmended, _TRADE),
            _select(evidence, CLEARING, trades_stream(partition), TradeExecuted, _TRADE),
        )
    for partition, _, decoder in evidence.decoders:
        if isinstance(decoder, Matcher):
            for asset, budget in decoder._market.budgets[CREDIT_CHECKED].by_asset.items():
                held = evidence.view.credit[CREDIT_CHECKED][asset].budgets[partition]
                assert 0 <= budget.reserved <= budget.amount == held, f"{partition}: {budget}, but {held} is held"


def _select(evidence: Evidence, partition: str, stream: str, schema: Any, fields: tuple[str, ...]) -> list[_Event]:
    return [
        (tuple(getattr(payload, name) for name in fields), evidence.extents[partition][record.position])
        for record in evidence.stream(partition, stream)
        if isinstance(payload := decode_record(record.payload), schema)
    ]


def _find_allocations(evidence: Evidence, partition: str) -> Iterator[_Event]:
    for record, transaction in zip(evidence.stream(CLEARING, TRANSACTIONS), evidence.transactions, strict=True):
        for effect in transaction.details.effects:
            if isinstance(effect, BudgetChanged) and effect.partition == partition and effect.change > 0:
                yield (effect.account, effect.asset, effect.change), evidence.extents[CLEARING][record.position]


def _check_order(what: str, causes: list[_Event], effects: list[_Event]) -> None:
    for (cause, (block_end, _)), (effect, (_, synced)) in zip(causes, effects, strict=False):
        assert cause == effect, f"{what}: received {effect}, expected {cause}"
        assert block_end <= synced, f"{what}: received {effect} before its cause was settled"
    assert len(causes) == len(effects), f"{what}: received {len(effects)}, expected {len(causes)}"
