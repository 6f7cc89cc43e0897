"""Checks of an operation's fields. Each raises RejectedError, in the order of precedence that Status documents."""

from ordinal.exchange.ledger.transactor.builder import RejectedError, TransactionBuilder
from ordinal.exchange.records.ledger.amounts import MAX_AMOUNT, Amount
from ordinal.exchange.records.ledger.names import EXTERNAL, NAME_PATTERN, RESERVED_ACCOUNTS, is_valid_name
from ordinal.exchange.records.ledger.statuses import Status


def check_name(field: str, name: str) -> None:
    """Check the name of a new account, asset, hold or function."""
    if not is_valid_name(name):
        raise RejectedError(Status.INVALID_NAME, f"{field} {name!a} is not a valid name; allowed: {NAME_PATTERN}")


def read_amount(stored: Amount) -> int:
    """Return an operation's amount, which must be positive and in range."""
    amount = int(stored)
    if not 0 < amount <= MAX_AMOUNT:
        raise RejectedError(Status.INVALID_AMOUNT, f"amount is {amount} minor units; allowed: 1 to 2**127 - 1")
    return amount


def check_not_reserved(*accounts: str) -> None:
    """Check accounts that the submitter named. A reserved account has unlimited funds."""
    for account in RESERVED_ACCOUNTS:
        if account in accounts:
            remedy = "use a deposit or a withdrawal" if account == EXTERNAL else "only trades change it"
            raise RejectedError(Status.RESERVED, f"account {account} is reserved; {remedy}")


def check_movement(builder: TransactionBuilder, source: str, target: str, asset: str) -> None:
    """Check that the accounts differ, and that they and the asset exist."""
    if source == target:
        raise RejectedError(Status.SAME_ACCOUNT, f"source and target are both {source!a}; they must differ")
    state = builder.state
    if source not in state.accounts or target not in state.accounts or asset not in state.assets:
        builder.require_account(source)
        builder.require_account(target)
        builder.require_asset(asset)


def check_capacity(count: int, limit: int, key: str) -> None:
    """Check that a table with `count` rows has room for another under the limit `key`."""
    if count >= limit:
        raise RejectedError(Status.LIMIT_EXCEEDED, f"the limit of {limit} is reached; raise limits.{key}")
