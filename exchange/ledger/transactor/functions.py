"""Registers, removes and calls WebAssembly functions, and charges trade fees (docs/venue/ledger-functions.md)."""

from collections.abc import Mapping, Sequence
from hashlib import sha256

from exchange.ledger.functions.host import (
    FUEL,
    HostCall,
    InvalidFunctionError,
    OutOfFuelError,
    StateKey,
    TrapError,
)
from exchange.ledger.functions.registry import compile_module
from exchange.ledger.transactor.builder import (
    RejectedError,
    TransactionBuilder,
    check_capacity,
    check_name,
    check_not_reserved,
)
from exchange.records.amounts import pack_amount, round_up, to_exact
from exchange.records.ledger.names import FEES
from exchange.records.ledger.operations import CallFunction, RegisterFunction
from exchange.records.ledger.trades import TradeExecuted
from exchange.records.ledger.transactions import (
    Alert,
    AlertReason,
    FunctionChanged,
    FunctionRun,
    Status,
    ValueSet,
)

TRADE_FEE = "trade_fee"
_FEE_ARGUMENTS = ("cash", "quantity", "maker_bought")

_BOTH_MAKERS = 2
"""The value of the fee function's argument `maker_bought` for an auction trade, in which both sides are makers."""


def register_function(builder: TransactionBuilder, operation: RegisterFunction) -> None:
    """Add the next version of a function. The effect stores only a digest, because the operation has the binary."""
    name, versions = operation.name, builder.state.functions
    check_name("function", name)
    try:
        count = compile_module(operation.binary).argument_count
    except InvalidFunctionError as error:
        raise RejectedError(Status.INVALID_FUNCTION, str(error)) from None
    if name == TRADE_FEE and count != len(_FEE_ARGUMENTS):
        text = f"{TRADE_FEE} takes {count} arguments; it must take {', '.join(_FEE_ARGUMENTS)}"
        raise RejectedError(Status.INVALID_FUNCTION, text)
    if name not in versions:
        check_capacity(len(versions), builder.ledger.limits.ledger_functions, "ledger_functions")
    version = versions[name].version + 1 if name in versions else 1
    builder.effects.append(FunctionChanged(name, version, sha256(operation.binary).digest()))


def remove_function(builder: TransactionBuilder, name: str) -> None:
    """Remove a function, and raise its version number by one. The function's key-value state remains."""
    version, _ = _require_function(builder, name)
    builder.effects.append(FunctionChanged(name, version + 1, None))


def call_function(builder: TransactionBuilder, call: CallFunction) -> None:
    """Add the entries and effects of a submitted call. The caller checks the entries."""
    if call.name == TRADE_FEE:
        raise RejectedError(Status.RESERVED, f"only trades call {TRADE_FEE}; register it under another name to try it")
    check_not_reserved(*call.accounts)
    for account in call.accounts:
        builder.require_account(account)
    for asset in call.assets:
        builder.require_asset(asset)
    _run(builder, call.name, call.accounts, call.assets, list(map(int, call.arguments)))


def charge_fees(builder: TransactionBuilder, trade: TradeExecuted) -> None:
    """Run the fee function, if there is one, after a trade's entries.

    If the function fails, its changes are discarded and an alert is added, but the trade is still booked. Like the
    trade, a fee may overdraw an account.
    """
    if TRADE_FEE not in builder.ledger.registry:
        return
    maker, taker = (trade.buyer, trade.seller) if trade.buyer_is_maker else (trade.seller, trade.buyer)
    # Round the cash and the quantity up to minor units, so that a member cannot lower its fees by splitting a trade.
    cash = round_up(trade.exact_cash, to_exact(1, builder.scale(trade.quote)))
    quantity = round_up(trade.exact_quantity, to_exact(1, builder.scale(trade.base)))
    arguments = cash, quantity, _BOTH_MAKERS if trade.is_auction else int(trade.buyer_is_maker)
    savepoint = builder.savepoint()
    # The function's fees are not deducted from any budget, so they may leave an account with more budget than funds.
    # Have the transactor check for that.
    builder.is_within_budgets = False
    try:
        _run(builder, TRADE_FEE, (maker, taker, FEES), (trade.quote, trade.base), arguments, trade.symbol)
        builder.check_balanced()
        builder.check_no_contract(savepoint)
        for entry in builder.find_overflows(savepoint):
            raise RejectedError(Status.OVERFLOW, f"the fee would take {entry.account} out of the 128-bit range")
    except RejectedError as reject:
        builder.rollback(savepoint)
        builder.alerts.append(Alert(AlertReason.FEE_FAILED, "", "", f"{reject.status.name}: {reject.text}"))


def _require_function(builder: TransactionBuilder, name: str) -> tuple[int, bytes]:
    current = builder.state.functions.get(name)
    if current is None or current.digest is None:
        raise RejectedError(Status.UNKNOWN_FUNCTION, f"function {name!a} is not registered")
    return current.version, current.digest


def _run(
    builder: TransactionBuilder,
    name: str,
    accounts: Sequence[str],
    assets: Sequence[str],
    arguments: Sequence[int],
    symbol: str = "",
) -> None:
    version, digest = _require_function(builder, name)
    pending = _PendingLedger(builder)
    host = HostCall(name, accounts, assets, pending, symbol)
    code = 0
    try:
        code = builder.ledger.registry.load(name).run(arguments, host)
    except TrapError as trap:
        raise RejectedError(Status.FUNCTION_TRAPPED, f"{name} trapped: {trap}") from None
    except OutOfFuelError:
        raise RejectedError(Status.OUT_OF_FUEL, f"{name} used all {FUEL} units of fuel") from None
    finally:
        builder.functions.append(FunctionRun(name, version, digest, code))
    if code:
        raise RejectedError(Status.FUNCTION_REJECTED, f"{name} returned status {code}")
    for (account, asset), amount in host.changes.items():
        if amount:
            builder.add_entry(account, asset, amount)
    if host.writes:
        pending.write(host.writes)


class _PendingLedger:
    """Implements LedgerReader for one call, over the ledger and the builder's pending changes."""

    def __init__(self, builder: TransactionBuilder) -> None:
        self._builder = builder
        self._values = {
            (effect.function, effect.account, effect.asset, effect.key): int(effect.value)
            for effect in builder.effects
            if isinstance(effect, ValueSet)
        }

    def available(self, account: str, asset: str) -> int:
        total, held = self._builder.balance(account, asset)
        return total - held

    def value(self, key: StateKey) -> int:
        return self._values[key] if key in self._values else self._read_stored(key)

    def write(self, writes: Mapping[StateKey, int]) -> None:
        """Add an effect for each changed value. Raises RejectedError if the state would grow beyond its limit."""
        builder, growth = self._builder, 0
        for key, value in writes.items():
            before = self.value(key)
            if value != before:
                growth += _count_growth(before, value)
                builder.effects.append(ValueSet(*key, pack_amount(value)))
        if growth > 0:
            count = sum(map(len, builder.state.values.values()))
            count += sum(_count_growth(self._read_stored(key), value) for key, value in self._values.items())
            check_capacity(count + growth - 1, builder.ledger.limits.function_values, "function_values")

    def _read_stored(self, key: StateKey) -> int:
        return int(self._builder.state.values.get(key[0], {}).get(key[1:], 0))


def _count_growth(before: int, after: int) -> int:
    """Return how a write changes the number of stored values. A zero is not stored."""
    if after and not before:
        return 1
    if before and not after:
        return -1
    return 0
