"""The client of the ledger API, with its operations and responses (docs/operators/ledger.md)."""

from ordinal.client.ledger import LedgerClient, connect
from ordinal.gateway.http.errors import ApiError
from ordinal.gateway.ledger_schemas.operations import (
    CallFunction,
    Chain,
    DefineAsset,
    Deposit,
    OpenAccount,
    Operation,
    PlaceHold,
    PostHold,
    RegisterFunction,
    ReleaseHold,
    RemoveFunction,
    Reversal,
    SetAside,
    Submission,
    Transfer,
    Withdrawal,
)
from ordinal.gateway.ledger_schemas.responses import Outcome, Transaction

__all__ = [
    "ApiError",
    "CallFunction",
    "Chain",
    "DefineAsset",
    "Deposit",
    "LedgerClient",
    "OpenAccount",
    "Operation",
    "Outcome",
    "PlaceHold",
    "PostHold",
    "RegisterFunction",
    "ReleaseHold",
    "RemoveFunction",
    "Reversal",
    "SetAside",
    "Submission",
    "Transaction",
    "Transfer",
    "Withdrawal",
    "connect",
]
