"""Executes submitted operations and reference data. Each function adds to a builder or raises RejectedError."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import fields
from typing import assert_never

from exchange.ledger.limits import LedgerLimits
from exchange.ledger.transactor.builder import (
    START,
    RejectedError,
    Savepoint,
    TransactionBuilder,
    check_capacity,
    check_movement,
    check_name,
    check_not_reserved,
    read_amount,
)
from exchange.ledger.transactor.functions import call_function, register_function, remove_function
from exchange.ledger.transactor.trades import add_balance_alerts, report_overdraft
from exchange.records.amounts import pack_amount, to_exact
from exchange.records.ledger.names import ASSET_PATTERN, EXTERNAL, SYSTEM_ACCOUNTS
from exchange.records.ledger.operations import (
    CallFunction,
    Chain,
    DefineAsset,
    Deposit,
    Forced,
    ForcibleOperation,
    FreezeAccount,
    LedgerRefdata,
    OpenAccount,
    Operation,
    PlaceHold,
    PostHold,
    RegisterFunction,
    ReleaseHold,
    RemoveFunction,
    Reversal,
    SingleOperation,
    Transfer,
    UnfreezeAccount,
    Withdrawal,
)
from exchange.records.ledger.trades import Contract, MaxPriceSet
from exchange.records.ledger.transactions import (
    AccountOpened,
    AssetDefined,
    FreezeChanged,
    Hold,
    HoldClosed,
    Status,
    TransactionReversed,
)
from exchange.records.positions import skip_lost
from exchange.records.trading.credit import ParticipantChanged
from exchange.records.trading.entities import Instrument, Participant, parse_decimal
from exchange.records.trading.reference_data import REMEMBERED_TRADES, InstrumentSet, ParticipantSet
from exchange.records.trading.rules import RULES
from exchange.runtime.times import SECOND_NS

_LIMIT_NAMES = (*(field.name for field in fields(LedgerLimits)), REMEMBERED_TRADES)

_NOT_OPEN = {
    Status.UNKNOWN_HOLD: "does not exist",
    Status.HOLD_POSTED: "is already posted",
    Status.HOLD_RELEASED: "is already released",
    Status.HOLD_EXPIRED: "has expired",
}


def execute_operation(builder: TransactionBuilder, operation: Operation, since: Savepoint = START) -> None:
    """Execute an operation and check its entries. `since` is the savepoint at which the operation's entries begin."""
    if isinstance(operation, Forced):
        _execute_forced(builder, operation.operation)
    elif isinstance(operation, Chain):
        _execute_chain(builder, operation)
        builder.check(since)
    else:
        _build_operation(builder, operation)
        if builder.state.frozen:
            _check_frozen_entries(builder, since)
        builder.check(since)
        if builder.state.checked:
            builder.check_not_overdrawn(since)
        # Check for unconfirmed revocations last. A blocked account can fail this check too, but should get one of the
        # more helpful rejects above.
        if builder.state.unconfirmed:
            builder.check_confirmed(since)


def _execute_forced(builder: TransactionBuilder, operation: ForcibleOperation) -> None:
    """Execute an operation, even if it debits a blocked account.

    A forced reversal must be that of a deposit. It is the only forced operation that is allowed to overdraw an account.
    """
    _build_operation(builder, operation)
    if isinstance(operation, Reversal):
        _check_is_deposit(operation)
        builder.check(may_overdraw=True)
        add_balance_alerts(builder)
    else:
        _check_not_frozen(builder, *(entry.account for entry in builder.entries if int(entry.amount) > 0))
        builder.check()
        builder.check_confirmed()


def _check_is_deposit(reversal: Reversal) -> None:
    """Check that the transaction to reverse is a deposit: `@external` is the only account with a net debit.

    This also accepts a chain that deposits funds and then passes some of them on, for example as a fee.
    """
    changes = Counter[tuple[str, str]]()
    for leg in reversal.legs:
        changes[leg.account, leg.asset] += int(leg.amount)
    if {account for (account, _), change in changes.items() if change < 0} != {EXTERNAL}:
        text = f"transaction {reversal.transaction} is not a deposit, so its reversal cannot be forced; use a transfer"
        raise RejectedError(Status.NOT_REVERSIBLE, text)


def _build_operation(builder: TransactionBuilder, operation: SingleOperation) -> None:
    match operation:
        case Transfer():
            amount = read_amount(operation.amount)
            check_not_reserved(operation.source, operation.target)
            _move(builder, operation.source, operation.target, operation.asset, amount)
        case Deposit() | Withdrawal():
            _move_external(builder, operation)
        case CallFunction():
            call_function(builder, operation)
        case PlaceHold():
            place_hold(builder, operation)
        case PostHold():
            post_hold(builder, operation)
        case ReleaseHold():
            release_hold(builder, operation)
        case OpenAccount():
            _open_account(builder, operation.account)
        case FreezeAccount() | UnfreezeAccount():
            _set_frozen(builder, operation.account, isinstance(operation, FreezeAccount))
        case Reversal():
            _reverse(builder, operation)
        case RegisterFunction():
            register_function(builder, operation)
        case RemoveFunction():
            remove_function(builder, operation.name)
        case DefineAsset():
            check_name("asset", operation.asset, ASSET_PATTERN)
            _define_asset(builder, operation)
        case _:
            assert_never(operation)


def execute_refdata(builder: TransactionBuilder, record: LedgerRefdata) -> None:
    """Define an asset, a contract or a participant of the venue, or set a limit."""
    if isinstance(record, DefineAsset):
        _define_asset(builder, record)
    elif isinstance(record, ParticipantSet):
        _set_participant(builder, record.participant)
    elif isinstance(record, InstrumentSet):
        _define_contract(builder, record.instrument)
    elif record.name in _LIMIT_NAMES:
        builder.ledger.set_limit(record.name, record.value)
    elif record.name != RULES:  # a change of the rules needs nothing here, because LedgerState.apply makes it
        raise RejectedError(Status.INVALID_NAME, f"{record.name!a:.128} is not a limit of the ledger")


def _set_participant(builder: TransactionBuilder, participant: Participant) -> None:
    """Set a participant's credit lines. If the participant is new, also open and fund its account.

    Add an alert for a balance that is beyond a credit line which has just been lowered or started to apply.
    """
    account, old_lines = participant.name, builder.state.credit_lines.get(participant.name)
    lines = _convert_amounts(builder, participant.credit_lines)
    builder.open_if_missing(account)
    builder.effects.append(ParticipantChanged(account, {asset: pack_amount(line) for asset, line in lines.items()}))
    if old_lines is None:
        for asset, amount in _convert_amounts(builder, participant.opening_balances).items():
            _move(builder, EXTERNAL, account, asset, amount)
    state = builder.state
    tightened = [asset for asset, old_line in (old_lines or {}).items() if lines.get(asset, 0) < int(old_line)]
    is_newly_checked = participant.credit_check and account not in state.checked and state.rules.blocks_accounts
    if is_newly_checked and account in state.accounts:
        tightened = list(state.accounts[account].balances)
    for asset in tightened:
        (total, held), line = builder.balance(account, asset), lines.get(asset, 0)
        if total - held < -line and asset not in state.max_prices:
            builder.alerts.append(report_overdraft(account, asset, total - held, builder.scale(asset), line))


def _convert_amounts(builder: TransactionBuilder, texts: Mapping[str, str]) -> dict[str, int]:
    """Convert each asset's amount from decimal text to minor units. Leave out the amounts that are zero."""
    exact = {asset: to_exact(*parse_decimal(text)) for asset, text in texts.items()}
    return {asset: amount // to_exact(1, builder.scale(asset)) for asset, amount in exact.items() if amount}


def _define_contract(builder: TransactionBuilder, instrument: Instrument) -> None:
    builder.require_asset(instrument.base_asset)
    builder.require_asset(instrument.quote_asset)
    if instrument.cash_settled and instrument.base_asset not in builder.state.contracts:
        builder.effects.append(Contract(instrument.base_asset, instrument.quote_asset))
        if instrument.max_price is not None:
            price, decimals = parse_decimal(instrument.max_price)
            payout = to_exact(price, decimals + builder.scale(instrument.base_asset))
            builder.effects.append(MaxPriceSet(instrument.base_asset, pack_amount(payout)))


def _move(builder: TransactionBuilder, source: str, target: str, asset: str, amount: int) -> None:
    check_movement(builder, source, target, asset)
    builder.add_entry(source, asset, -amount)
    builder.add_entry(target, asset, amount)


def _move_external(builder: TransactionBuilder, operation: Deposit | Withdrawal) -> None:
    amount, account = read_amount(operation.amount), operation.account
    check_not_reserved(account)
    source, target = (EXTERNAL, account) if isinstance(operation, Deposit) else (account, EXTERNAL)
    _move(builder, source, target, operation.asset, amount)


def _open_account(builder: TransactionBuilder, account: str) -> None:
    check_name("account", account)
    if builder.has_account(account):
        raise RejectedError(Status.ACCOUNT_EXISTS, f"account {account!a} already exists")
    pending = sum(isinstance(effect, AccountOpened) for effect in builder.effects)
    count = len(builder.state.accounts) - len(SYSTEM_ACCOUNTS) + pending
    check_capacity(count, builder.ledger.limits.ledger_accounts, "ledger_accounts")
    builder.effects.append(AccountOpened(account))


def _set_frozen(builder: TransactionBuilder, account: str, frozen: bool) -> None:
    check_not_reserved(account)
    builder.require_account(account)
    if (account in builder.state.frozen) != frozen:
        builder.effects.append(FreezeChanged(account, frozen))


def _check_frozen_entries(builder: TransactionBuilder, since: Savepoint) -> None:
    """Check that an operation moves no funds of a frozen account.

    Under the rule `frozen_account_accepts_deposits`, a deposit is allowed. Its money has already arrived at the bank.
    Rejecting the deposit would not send the money back, but only leave it unbooked.
    """
    moved = [entry for entry in builder.entries[since.entries :] if entry.amount]
    only_arrive = all(entry.account == EXTERNAL for entry in moved if int(entry.amount) < 0)
    if not only_arrive or not builder.state.rules.frozen_account_accepts_deposits:
        _check_not_frozen(builder, *(entry.account for entry in moved))


def _check_not_frozen(builder: TransactionBuilder, *accounts: str) -> None:
    for account in accounts:
        if since := builder.state.frozen.get(account):
            text = f"account {account!a} is frozen since transaction {since}; unfreeze it first"
            raise RejectedError(Status.ACCOUNT_FROZEN, text)


def _define_asset(builder: TransactionBuilder, operation: DefineAsset) -> None:
    scale = builder.state.assets.get(operation.asset)
    if scale is None:
        check_capacity(len(builder.state.assets), builder.ledger.limits.ledger_assets, "ledger_assets")
        builder.effects.append(AssetDefined(operation.asset, operation.scale))
    elif scale != operation.scale:
        raise RejectedError(Status.ASSET_EXISTS, f"asset {operation.asset!a} has scale {scale}, which cannot change")


def _reverse(builder: TransactionBuilder, operation: Reversal) -> None:
    original, reversals = operation.transaction, builder.state.reversals
    for leg in operation.legs:
        builder.require_account(leg.account)
        builder.require_asset(leg.asset)
    if original > builder.state.last_id or skip_lost(builder.state.lost_ids, original) > original:
        raise RejectedError(Status.UNKNOWN_TRANSACTION, f"transaction {original} does not exist")
    if not operation.legs:
        raise RejectedError(Status.NOT_REVERSIBLE, f"transaction {original} moved nothing, or is a trade")
    if original <= reversals.forgotten_through:
        raise RejectedError(Status.TOO_OLD_TO_REVERSE, f"transaction {original} is too old; correct it with a transfer")
    effect = TransactionReversed(original)
    if original in reversals.reversed_by or effect in builder.effects:
        raise RejectedError(Status.ALREADY_REVERSED, f"transaction {original} is already reversed")
    builder.effects.append(effect)
    for leg in reversed(operation.legs):
        builder.add_entry(leg.account, leg.asset, -int(leg.amount))


def _execute_chain(builder: TransactionBuilder, chain: Chain) -> None:
    for index, operation in enumerate(chain.operations):
        try:
            execute_operation(builder, operation, builder.savepoint())
        except RejectedError as reject:
            reject.failed_index = index
            raise


def place_hold(builder: TransactionBuilder, operation: PlaceHold) -> None:
    """Reserve an amount of the source's available balance."""
    name, source, target, asset = operation.hold, operation.source, operation.target, operation.asset
    check_name("hold", name)
    amount = read_amount(operation.amount)
    check_not_reserved(source, target)
    check_movement(builder, source, target, asset)
    if _find_hold(builder, name) is not Status.UNKNOWN_HOLD:
        raise RejectedError(Status.HOLD_EXISTS, f"hold {name!a} is open or was closed recently; choose another name")
    _check_not_frozen(builder, source, target)
    pending = 0
    for effect in builder.effects:
        if isinstance(effect, Hold):
            pending += 1
        elif isinstance(effect, HoldClosed):
            pending -= 1
    check_capacity(len(builder.state.holds) + pending, builder.ledger.limits.open_holds, "open_holds")
    expires_at = builder.time + operation.timeout_s * SECOND_NS if operation.timeout_s else 0
    builder.effects.append(Hold(name, source, target, asset, pack_amount(amount), expires_at, operation.timeout_s))
    builder.add_entry(source, asset, 0, amount)


def post_hold(builder: TransactionBuilder, operation: PostHold) -> None:
    """Transfer all or part of a hold, and release the rest."""
    amount = None if operation.amount is None else read_amount(operation.amount)
    hold = _require_open(builder, operation.hold)
    if operation.asset not in (None, hold.asset):
        raise RejectedError(Status.ASSET_MISMATCH, f"hold {hold.name!a} is in {hold.asset}, not {operation.asset!a}")
    if amount is not None and amount > int(hold.amount):
        given, held = builder.format_amount(amount, hold.asset), builder.format_amount(int(hold.amount), hold.asset)
        raise RejectedError(Status.EXCEEDS_HOLD, f"amount {given} exceeds hold {hold.name!a}; allowed: up to {held}")
    close_hold(builder, hold, Status.HOLD_POSTED, amount or int(hold.amount))


def release_hold(builder: TransactionBuilder, operation: ReleaseHold) -> None:
    """Close a hold without a transfer, so that its amount is available to the source again."""
    close_hold(builder, _require_open(builder, operation.hold), Status.HOLD_RELEASED)


def close_hold(builder: TransactionBuilder, hold: Hold, outcome: Status, posted: int = 0) -> None:
    """Close an open hold, and transfer the amount `posted` to its target."""
    builder.effects.append(HoldClosed(hold.name, outcome))
    builder.add_entry(hold.source, hold.asset, -posted, -int(hold.amount))
    if posted:
        builder.add_entry(hold.target, hold.asset, posted)


def _require_open(builder: TransactionBuilder, name: str) -> Hold:
    found = _find_hold(builder, name)
    if isinstance(found, Status):
        raise RejectedError(found, f"hold {name!a} {_NOT_OPEN[found]}")
    return found


def _find_hold(builder: TransactionBuilder, name: str) -> Hold | Status:
    """Return an open hold, or the reason why there is none."""
    for effect in reversed(builder.effects):
        if isinstance(effect, Hold | HoldClosed) and effect.name == name:
            return effect if isinstance(effect, Hold) else effect.outcome
    hold = builder.state.holds.get(name)
    if hold is None:
        return builder.ledger.window.find_closed_hold(name) or Status.UNKNOWN_HOLD
    # Treat a hold as expired from its exact expiry time on. It may still be in `holds`, because only a later clock tick
    # closes it and releases its funds.
    return Status.HOLD_EXPIRED if 0 < hold.expires_at <= builder.time else hold
