"""Holds: transfers in two phases. Each function adds to a builder or raises RejectedError."""

from ordinal.exchange.ledger.transactor.builder import RejectedError, TransactionBuilder
from ordinal.exchange.ledger.transactor.validation import (
    check_capacity,
    check_movement,
    check_name,
    check_not_reserved,
    read_amount,
)
from ordinal.exchange.records.ledger.amounts import pack_amount
from ordinal.exchange.records.ledger.operations import PlaceHold, PostHold, ReleaseHold
from ordinal.exchange.records.ledger.statuses import Status
from ordinal.exchange.records.ledger.transactions import Hold, HoldClosed

_SECOND_NS = 1_000_000_000
_NOT_OPEN = {
    Status.UNKNOWN_HOLD: "does not exist",
    Status.HOLD_POSTED: "is already posted",
    Status.HOLD_RELEASED: "is already released",
    Status.HOLD_EXPIRED: "has expired",
}


def place_hold(builder: TransactionBuilder, operation: PlaceHold) -> None:
    """Reserve an amount of the source's available balance."""
    name, source, target, asset = operation.hold, operation.source, operation.target, operation.asset
    check_name("hold", name)
    amount = read_amount(operation.amount)
    check_not_reserved(source, target)
    check_movement(builder, source, target, asset)
    if _find_hold(builder, name) is not Status.UNKNOWN_HOLD:
        raise RejectedError(Status.HOLD_EXISTS, f"hold {name!a} is open or was closed recently; choose another name")
    pending = sum(isinstance(effect, Hold) - isinstance(effect, HoldClosed) for effect in builder.effects)
    check_capacity(len(builder.state.holds) + pending, builder.ledger.limits.open_holds, "open_holds")
    expires_at = builder.time + operation.timeout_s * _SECOND_NS if operation.timeout_s else 0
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
    """Return a hold's amount to the source's available balance."""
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
    # The deadline is exact, although the funds are released only by a later clock tick.
    return Status.HOLD_EXPIRED if 0 < hold.expires_at <= builder.time else hold
