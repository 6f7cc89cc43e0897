"""Checks that a timed payment pays the last announced price, after its whole delay, and never through a hold.

A hold is safe mode or the venue's kill switch. A result that is due when the operator gives the command that ends a
hold must be announced again. The simulated operator states the time of that command as its reason. A payment may be
under way when the kill switch is sequenced, but none may follow its confirmation.

A result that is due must be paid in the end, and the tape must show what the plan log has decided.
"""

from collections.abc import Iterator
from decimal import Decimal

from exchange.records.partitions import COMMAND
from exchange.records.positions import Record
from exchange.records.registry import decode_record
from exchange.records.trading import plans
from exchange.records.trading.operator_commands import KillSwitchSet, is_command_stream
from exchange.records.trading.reference_data import (
    CONFIG,
    InstrumentDelisted,
    PaymentHeld,
    ResultAnnounced,
    ResultWithdrawn,
    SafeModeSet,
)
from exchange.records.trading.terms import NO_TERMS
from exchange.records.trading.trade_tape import TermsSet
from tests.simulation.checkers.evidence import Evidence
from tests.simulation.hosting import CONTRACT


def list_planned(evidence: Evidence) -> Iterator[tuple[Record, object]]:
    """Yield the changes of the committed plans, each with the record that has committed it."""
    changes: list[object] = []
    for record in evidence.stream(COMMAND, plans.STREAM):
        change = decode_record(record.payload)
        if isinstance(change, plans.PlanCommitted):
            yield from ((record, each) for each in changes[len(changes) - change.records :])
            changes = []
        else:
            changes.append(change)


def check(evidence: Evidence) -> None:
    """Raise AssertionError for a payment that is wrong or missing."""
    result: ResultAnnounced | None = None
    safe_mode: tuple[Record, SafeModeSet] | None = None
    paid: str | None = None
    for record, change in list_planned(evidence):
        match change:
            case ResultAnnounced():
                assert paid is None, f"after the payment: {change}"
                result = change
            case ResultWithdrawn():
                result = None
            case SafeModeSet() if change.active or (safe_mode and safe_mode[1].active):
                safe_mode = record, change
            case InstrumentDelisted(settlement_price=str()):
                if change.who != CONFIG:  # or else the operator has paid at once
                    assert result is not None, f"paid without an announced result: {change}"
                    _check_payment(record, change, result, safe_mode)
                    _check_kill_switch(evidence, record, result)
                result, paid = None, change.settlement_price
    if result is not None:
        now = max(records[-1].sequencing_time for records in evidence.records.values() if records)
        assert result.settles_at > now and not isinstance(result, PaymentHeld), f"never paid: {result}"
    _check_tape(evidence, result, paid)


def _check_payment(
    record: Record, payment: InstrumentDelisted, result: ResultAnnounced, safe_mode: tuple[Record, SafeModeSet] | None
) -> None:
    assert payment.settlement_price == result.price, f"{payment} has another price than {result}"
    assert record.sequencing_time >= result.settles_at, f"paid early, at {record.sequencing_time}: {result}"
    assert not isinstance(result, PaymentHeld), f"paid without a new delay: {result}"
    if safe_mode is not None:
        commit, ending = safe_mode
        assert not ending.active, f"paid in safe mode: {result}"
        given_at = _find_command_time(commit, ending)
        assert result.settles_at > given_at, f"paid without a new delay after safe mode: {result}"


def _check_kill_switch(evidence: Evidence, payment: Record, result: ResultAnnounced) -> None:
    if evidence.held_from is None or payment.stream_position < evidence.held_from:
        return
    for partition in evidence.symbol_partitions():
        commands = (
            (it, decode_record(it.payload)) for it in evidence.records[partition] if is_command_stream(it.stream)
        )
        record, lifting = next((at, it) for at, it in commands if isinstance(it, KillSwitchSet) and not it.active)
        assert payment.sequencing_time >= record.sequencing_time, f"paid under the kill switch of {partition}: {result}"
        given_at = _find_command_time(record, lifting)
        assert result.settles_at > given_at, f"paid without a new delay after the kill switch: {result}"


def _find_command_time(record: Record, command: KillSwitchSet | SafeModeSet) -> int:
    """Return the venue time at which the operator gave a command.

    The time that the operator states can be later than the command's record. A sequencer that restarts after its
    system clock was set back continues from its last record, although it had reported a later time.
    """
    return min(int(command.why), record.sequencing_time)


def _check_tape(evidence: Evidence, result: ResultAnnounced | None, paid: str | None) -> None:
    tape = (record for partition in evidence.symbol_partitions() for _, record in evidence.tape(partition))
    *_, terms = NO_TERMS, *(it.terms for it in tape if isinstance(it, TermsSet) and it.symbol == CONTRACT)
    announced = (None, None) if result is None else (result.price, result.settles_at)
    assert (terms.announced_price, terms.settles_at) == announced, f"the tape has {terms}, not {result}"
    assert (terms.settlement_price is None) == (paid is None), f"the tape has {terms}, but the payment is {paid}"
    assert Decimal(terms.settlement_price or 0) == Decimal(paid or 0), f"the tape has {terms}, not the price {paid}"
