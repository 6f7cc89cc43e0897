"""Suspends and resets the credit budgets of participants.

The ledger and each matcher keep their own copy of a budget, and send each other only its changes. If a quarantine
makes a decoder skip such a change, the two copies differ for good. The participant is therefore suspended before the
record is skipped, and stays so until the operator resets its budgets.
"""

from collections.abc import Iterator

from exchange.records.codec import try_decode
from exchange.records.ledger.names import TRADES_PREFIX, TRANSACTIONS
from exchange.records.ledger.trades import TradeExecuted
from exchange.records.ledger.transactions import Transaction
from exchange.records.positions import Record
from exchange.records.registry import decode_record
from exchange.records.trading import operator_commands, trade_tape
from exchange.records.trading.credit import CREDIT, BudgetInstruction, BudgetReport
from exchange.records.trading.operator_commands import ResetBudgets, SuspendBudgets
from exchange.records.trading.reference_data import ParticipantSet
from exchange.reference.venue_state import VenueState
from ordinal.admin.attribution import Attribution, encode_checked
from ordinal.admin.operator_peer import OperatorPeer
from ordinal.errors import RejectedError

_CREDIT_DECODERS = ("matcher", "clearer", "transactor", "risk")
"""The decoders through which the changes of a budget pass."""

_CREDIT_STREAMS = (CREDIT, trade_tape.STREAM, TRADES_PREFIX, TRANSACTIONS)


def list_affected(state: VenueState, decoder: str, record: Record) -> list[str]:
    """Return the credit-checked participants whose budgets would be wrong if `decoder` skipped this record."""
    if decoder not in _CREDIT_DECODERS:
        return []
    checked = [name for name, each in state.participants.items() if each.participant.credit_check]
    decoded = try_decode(decode_record, record.payload)
    if decoded is None:
        return checked if record.stream.startswith(_CREDIT_STREAMS) else []
    if decoder == "clearer" and isinstance(decoded, ParticipantSet):
        return []  # the clearer does not act on this record
    named = set(_name_participants(decoded))
    return [name for name in checked if name in named]


def _name_participants(record: object) -> Iterator[str]:
    if isinstance(record, BudgetInstruction | BudgetReport):
        yield record.account
    elif isinstance(record, trade_tape.BudgetReported):
        yield record.report.account
    elif isinstance(record, Transaction):
        yield from (effect.account for effect in record.details.effects if isinstance(effect, BudgetInstruction))
    elif isinstance(record, trade_tape.Trade | trade_tape.TradeAmended):
        yield from (record.maker.participant, record.taker.participant)
    elif isinstance(record, TradeExecuted):
        yield from (record.buyer, record.seller)
    elif isinstance(record, ParticipantSet):
        yield record.participant.name


async def suspend_budgets(peer: OperatorPeer, participants: list[str], author: Attribution) -> None:
    """Publish a suspension to every symbol partition. It does not wait for the matchers, which may be paused."""
    payloads = [encode_checked(SuspendBudgets(name, author.who, author.why)) for name in participants]
    for partition in peer.venue.symbol_partitions:
        await peer.open(partition, operator_commands.STREAM)
        await peer.publish(partition, operator_commands.STREAM, payloads, repeatable=True)


async def reset_budgets(peer: OperatorPeer, participant: str, author: Attribution) -> list[str]:
    """Start a participant's budgets afresh in every symbol partition, and return each position as text.

    Raises RejectedError, and what `OperatorPeer.publish` raises. The command can be repeated.
    """
    payload, locations = encode_checked(ResetBudgets(participant, author.who, author.why)), []
    for partition in peer.venue.symbol_partitions:
        await peer.open(partition, operator_commands.STREAM)
        confirmation = await peer.publish(
            partition, operator_commands.STREAM, [payload], await_matcher=True, repeatable=True
        )
        if confirmation.rejection:
            raise RejectedError(confirmation.rejection)
        locations.append(confirmation.location)
    return locations
