"""Checks that a matcher's credit budget never exceeds the ledger's account of it, wherever a crash cuts the log.

The ledger's rises, durably, before the matcher receives the grant. It falls only after the matcher's trade or return is
durable. At the end, both are equal, cover the open orders, and nothing waits for funds. The credit lines checker keeps
orders within budgets, and the balances checker keeps budgets within funds.
"""

from collections.abc import Iterator
from typing import Any

from exchange.ledger.transactor.transactor import Transactor
from exchange.matching.matcher import Matcher
from exchange.records.ledger.names import TRANSACTIONS, trades_stream
from exchange.records.ledger.trades import TradeExecuted
from exchange.records.partitions import CLEARING
from exchange.records.registry import decode_record
from exchange.records.trading.credit import CREDIT, BudgetReport, RelayedEffect
from exchange.records.trading.trade_tape import STREAM as TAPE
from exchange.records.trading.trade_tape import BudgetReported, Trade, TradeAmended
from tests.simulation.checkers.evidence import Evidence

_Event = tuple[Any, tuple[int, int]]
"""What identifies a record, and its extent in the log."""


def check(evidence: Evidence) -> None:
    """Raise AssertionError for the first budget that is not covered."""
    for partition in evidence.symbol_partitions():
        instructions = list(_find_instructions(evidence, partition))
        _check_order(f"{partition} instruction", instructions, list(_select(evidence, partition, CREDIT)))
        booked = list(_select(evidence, CLEARING, trades_stream(partition)))
        _check_order(f"{partition} trade or report", list(_select(evidence, partition, TAPE)), booked)
    for partition, _, decoder in evidence.decoders:
        if isinstance(decoder, Matcher):
            _check_idle_matcher(evidence, partition, decoder)
        elif isinstance(decoder, Transactor):
            waiting = decoder.ledger.demands, decoder.ledger.queued, decoder.ledger.wait_list.submissions
            assert not any(waiting), f"still waiting for a recall: {waiting}"


def _check_idle_matcher(evidence: Evidence, partition: str, matcher: Matcher) -> None:
    booked = {
        (name, asset): budget
        for name, partitions in evidence.view.budgets.items()
        for asset, budget in partitions.get(partition, {}).items()
    }
    for name, credit in matcher._market.credit.items():
        assert not credit.parked, f"{partition}: still parked: {credit.parked}"
        assert not credit.parked_stops, f"{partition}: stops are still parked: {credit.parked_stops}"
        for asset, budget in credit.budgets.items():
            assert not budget.requested_at, f"{partition}: {name} still waits for {asset}: {budget}"
            assert 0 <= budget.reserved <= max(0, budget.amount), f"{partition}: uncovered orders of {name}: {budget}"
            found = booked.pop((name, asset), None)
            amount, reserved = (0, 0) if found is None else (int(found.amount), int(found.reserved))
            is_reported = (name, asset) not in matcher._market.funds.changed
            agrees = amount == budget.amount and (reserved == budget.reserved or not is_reported)
            assert agrees, f"{partition}: the matcher has {budget} for {name}, but the ledger has {found}"
    assert not booked, f"{partition}: only the ledger has {booked}"


def _select(evidence: Evidence, partition: str, stream: str) -> Iterator[_Event]:
    for record in evidence.stream(partition, stream):
        payload, extent = decode_record(record.payload), evidence.extents[partition][record.position]
        if isinstance(payload, Trade | TradeAmended | TradeExecuted):
            yield payload.symbol, extent  # the balances checker compares the other fields
        elif isinstance(payload, BudgetReported):
            yield payload.report, extent
        elif isinstance(payload, RelayedEffect | BudgetReport):
            yield payload, extent


def _find_instructions(evidence: Evidence, partition: str) -> Iterator[_Event]:
    for record, transaction in zip(evidence.stream(CLEARING, TRANSACTIONS), evidence.transactions, strict=True):
        for effect in transaction.details.effects:
            if isinstance(effect, RelayedEffect) and effect.partition == partition:
                yield effect, evidence.extents[CLEARING][record.position]


def _check_order(what: str, causes: list[_Event], effects: list[_Event]) -> None:
    for (cause, (block_end, _)), (effect, (_, synced)) in zip(causes, effects, strict=False):
        assert cause == effect, f"{what}: received {effect}, expected {cause}"
        assert block_end <= synced, f"{what}: received {effect} before its cause was durable"
    assert len(causes) == len(effects), f"{what}: received {len(effects)}, expected {len(causes)}"
