"""Converts the ledger's records to JSON responses, without the parts that the caller's token may not see."""

import hashlib
from collections.abc import Mapping
from enum import Enum

import msgspec

from exchange.ledger.holdings import Holding
from exchange.ledger.service.queries import Balance
from exchange.record_text import shortest_text, to_datetime
from exchange.records.amounts import EXACT_DECIMALS, Amount
from exchange.records.codec import decimal_text
from exchange.records.ledger.operations import CallFunction, Chain, Forced, RegisterFunction, Reversal
from exchange.records.ledger.trades import Contract, MaxPriceSet, Remainder, SettleContract, TradeExecuted
from exchange.records.ledger.transactions import Entry, Hold, Status, Transaction, TransactionReversed, ValueSet
from exchange.records.trading.credit import CreditRecord, ParticipantChanged
from exchange.records.trading.entities import Token
from exchange.records.trading.reference_data import InstrumentSet, ParticipantSet
from ordinal.api.ledger import responses
from ordinal.api.ledger.operations import format_type

_PUBLIC_FIELDS = ("type", "force", "trade_id", "symbol", "price", "quantity")
"""A token that is limited to some accounts sees only these fields. Others could identify a counterparty."""


def present_outcome(transaction: Transaction, provisional: bool) -> responses.Outcome:
    """Return the submitter's result. A duplicate has the id and status of the reference's first use."""
    if not transaction.status:
        return responses.Outcome(transaction.id, "ok", provisional)
    details = transaction.details
    if transaction.status is Status.DUPLICATE:
        assert details.first_id is not None and details.first_status is not None
        return responses.Outcome(details.first_id, details.first_status.name.lower(), provisional, duplicate=True)
    status = transaction.status.name.lower()
    return responses.Outcome(
        transaction.id,
        status,
        provisional,
        duplicate=False,
        message=_explain(transaction),
        failed_index=details.failed_index,
    )


def explain_conflict(first_id: int | None) -> str:
    """Return the message of `reference_conflict`. A new reference without a second look could pay twice."""
    advice = "look at it first, and use another reference only if both should be executed"
    return f"transaction {first_id} used this reference for a different operation; {advice}"


def _explain(transaction: Transaction) -> str | None:
    details = transaction.details
    return explain_conflict(details.first_id) if transaction.status is Status.REFERENCE_CONFLICT else details.text


def sees_reference(token: Token, transaction: Transaction) -> bool:
    """Return whether a token may know a transaction's reference."""
    is_shared = token.shared_references and transaction.has_shared_reference
    return token.role == "administrator" or token.name == transaction.submitter or is_shared


def present_value(account: str, asset: str, key: int, value: Amount) -> responses.FunctionValue:
    """Convert an item of a function's state. Integers become text, because many JSON parsers round large numbers."""
    return responses.FunctionValue(account or None, asset or None, str(key), str(value))


class Presenter:
    """Converts records for one token. `scales` and `reversed_by` are those of LedgerQueries."""

    def __init__(self, scales: Mapping[str, int], reversed_by: Mapping[int, int], token: Token) -> None:
        self._scales = scales
        self._reversed_by = reversed_by
        self._token = token

    def format_amount(self, amount: Amount, asset: str) -> str:
        """Format minor units as decimal text. A rejected operation may name an unknown asset, which has no decimals."""
        return decimal_text(int(amount), self._scales.get(asset, 0)).decode()

    def present_balances(self, balances: Mapping[str, Balance]) -> dict[str, responses.Balance]:
        """Convert an account's balances by asset."""
        return {
            asset: responses.Balance(
                total=self.format_amount(it.total, asset),
                held=self.format_amount(it.held, asset),
                reserved=self.format_amount(it.reserved, asset),
                available=self.format_amount(it.available, asset),
                credit_line=self.format_amount(it.credit_line, asset),
                net_deposits=self.format_amount(it.net_deposits, asset),
                collateral=self.format_amount(it.collateral, asset),
            )
            for asset, it in balances.items()
        }

    def present_amounts(self, amounts: Mapping[str, Amount]) -> dict[str, str]:
        """Convert minor units by asset."""
        return {asset: self.format_amount(amount, asset) for asset, amount in amounts.items()}

    def present_holding(self, asset: str, holding: Holding) -> responses.Holding:
        """Convert an account's trades in a base asset."""
        cost, flows = holding.earlier.add(holding.recent), holding.flows
        return responses.Holding(
            quantity=self.format_amount(cost.quantity, asset),
            average_price=None if cost.price is None else shortest_text(int(cost.price), EXACT_DECIMALS),
            quote=cost.quote or None,
            flows=None if flows is None else self.present_amounts(flows),
        )

    def present_hold(self, hold: Hold) -> responses.Hold:
        """Convert an open hold."""
        amount = self.format_amount(hold.amount, hold.asset)
        expires_at = to_datetime(hold.expires_at) if hold.expires_at else None
        return responses.Hold(hold.name, hold.source, hold.target, amount, hold.asset, expires_at)

    def present_transaction(self, transaction: Transaction) -> responses.Transaction:
        """Convert a transaction. A token that is limited to some accounts gets only their entries."""
        token, details = self._token, transaction.details
        time, status = to_datetime(transaction.time), transaction.status.name.lower()
        operation = self.describe(transaction.operation)
        if trade_id := transaction.trade_id:
            operation["trade_id"] = trade_id
        entries = [self._present_entry(entry, transaction.is_fee(n)) for n, entry in enumerate(transaction.entries)]
        memo, reversed_by = details.memo or None, self._reversed_by.get(transaction.id)
        reverses = tuple(each.transaction for each in details.effects if isinstance(each, TransactionReversed))
        if token.readable_accounts is not None:
            public = {key: operation[key] for key in _PUBLIC_FIELDS if key in operation}
            own = [each for each in entries if each.account in token.readable_accounts]
            return responses.Transaction(
                transaction.id, time, status, public, own, memo=memo, reverses=reverses, reversed_by=reversed_by
            )
        return responses.Transaction(
            transaction.id,
            time,
            status,
            operation,
            entries,
            alerts=[
                responses.Alert(alert.reason.name.lower(), alert.account or None, alert.asset or None, alert.text)
                for alert in details.alerts
            ],
            effects=[self.describe(effect) for effect in details.effects],
            functions=[
                responses.FunctionRun(it.name, it.version, it.digest.hex(), it.code) for it in details.functions
            ],
            submitter=transaction.submitter or None,
            reference=(transaction.reference or None) if sees_reference(token, transaction) else None,
            shared_reference=transaction.has_shared_reference,
            message=_explain(transaction),
            failed_index=details.failed_index,
            first_transaction=details.first_id,
            memo=memo,
            reverses=reverses,
            reversed_by=reversed_by,
        )

    def _present_entry(self, entry: Entry, fee: bool) -> responses.Entry:
        amount, total, held = (self.format_amount(it, entry.asset) for it in (entry.amount, entry.total, entry.held))
        return responses.Entry(entry.account, entry.asset, amount, total, held, fee)

    def describe(self, record: msgspec.Struct | None) -> dict[str, object]:  # noqa: PLR0912
        """Convert an operation or an effect to its type and fields."""
        if record is None:
            return {"type": "unknown"}
        if isinstance(record, Forced):
            return self.describe(record.operation) | {"force": True}
        fields = msgspec.structs.asdict(record)
        match record:
            case Chain():
                fields["operations"] = [self.describe(operation) for operation in record.operations]
            case Reversal():
                del fields["legs"]
            case RegisterFunction():
                fields["digest"] = hashlib.sha256(fields.pop("binary")).digest()
            case CallFunction():
                fields["arguments"] = [str(argument) for argument in record.arguments]
            case ValueSet():
                fields |= msgspec.to_builtins(present_value(record.account, record.asset, record.key, record.value))
            case Hold():
                fields = msgspec.to_builtins(self.present_hold(record))
            case TradeExecuted():
                del fields["cause"], fields["number"]  # parts of the trade id
                fields["transact_time"] = msgspec.to_builtins(to_datetime(record.transact_time))
                for key in ("price", "quantity"):
                    fields[key] = decimal_text(int(fields[key]), fields.pop(f"{key}_decimals")).decode()
                decimals = fields.pop("fee_decimals")
                for key in ("buyer_fee", "seller_fee"):
                    if fee := int(fields.pop(key)):
                        fields[key] = decimal_text(fee, decimals).decode()
            case SettleContract():
                fields["price"] = decimal_text(int(record.price), fields.pop("price_decimals")).decode()
            case Contract(settlement=SettleContract() as settlement):
                fields["settlement"] = self.describe(settlement)
            case MaxPriceSet():
                decimals = EXACT_DECIMALS - self._scales.get(record.asset, 0)
                fields = {"asset": record.asset, "max_price": shortest_text(int(record.payout), decimals)}
            case ParticipantSet() | InstrumentSet():
                entity = record.participant.name if isinstance(record, ParticipantSet) else record.instrument.symbol
                fields = {"name": entity, "who": record.who, "why": record.why}
            case ParticipantChanged():
                fields["credit_lines"] = {it: self.format_amount(line, it) for it, line in record.credit_lines.items()}
            case Remainder() | CreditRecord():
                fields |= {
                    key: shortest_text(int(fields[key]), EXACT_DECIMALS)
                    for key in ("amount", "reserved", "position")
                    if fields.get(key) is not None
                }
            case _ if fields.get("amount") is not None:
                fields["amount"] = self.format_amount(fields["amount"], fields["asset"])
        return {"type": format_type(type(record).__name__), **{key: _to_json(value) for key, value in fields.items()}}


def _to_json(value: object) -> object:
    if isinstance(value, Enum):
        return value.name.lower()
    return value.hex() if isinstance(value, bytes) else value
