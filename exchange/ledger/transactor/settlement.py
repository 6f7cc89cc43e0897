"""Converts the positions in a settled contract to cash (docs/venue/settlement.md).

A large contract is converted in several steps. No progress needs to be stored between them: a converted position is 0,
so any position that is not 0 has yet to be converted. That also holds after a crash, or after a bust that reopens a
position.
"""

from itertools import islice

from msgspec.structs import replace

from exchange.ledger.state import LedgerState
from exchange.ledger.transactor.builder import TransactionBuilder
from exchange.ledger.transactor.trades import add_balance_alerts, add_exact_entry, add_rounding_entries
from exchange.records.codec import decimal_text
from exchange.records.ledger.names import SETTLEMENT
from exchange.records.ledger.trades import Contract
from exchange.records.ledger.transactions import Entry
from exchange.records.trading.credit import PositionConverted

POSITIONS_PER_TRANSACTION = 64

TRANSACTIONS_PER_STEP = 32
"""The maximum number of conversion transactions per input record.

The remaining positions are converted at the next clock ticks, so that a large settlement does not hold up trades.
"""


def list_holders(state: LedgerState, asset: str, limit: int) -> list[str]:
    """Return up to `limit` accounts that have a position in a contract, oldest account first. Skip `@settlement`."""
    holders = (name for name, account in state.accounts.items() if account.balances.get(asset, (0, 0))[0])
    return list(islice((name for name in holders if name != SETTLEMENT), limit))


def convert_positions(builder: TransactionBuilder, contract: Contract, holders: list[str], is_last: bool) -> None:
    """Convert the positions of `holders` to cash, and release their collateral. `@settlement` takes the other side.

    The holder of a short position pays, even if that overdraws its account. `is_last` says that these are the
    contract's last holders.
    """
    asset, value = contract.asset, builder.state.find_settlement_value(contract)
    positions = {holder: builder.balance(holder, asset)[0] for holder in holders}
    if positions:
        builder.open_if_missing(SETTLEMENT)
        positions[SETTLEMENT] = -sum(positions.values())
    for account, position in positions.items():
        builder.add_entry(account, asset, -position)
        released = 0 if account == SETTLEMENT else builder.state.find_collateral(asset, position)
        add_exact_entry(builder, account, contract.quote, position * value, -released)
        if account != SETTLEMENT and asset in builder.state.converting:
            builder.effects.append(_report_conversion(builder, contract, position, builder.entries[-1]))
    add_rounding_entries(builder)
    add_balance_alerts(builder)
    if is_last:
        builder.effects.append(replace(contract, has_positions=False))


def _report_conversion(
    builder: TransactionBuilder, contract: Contract, position: int, payment: Entry
) -> PositionConverted:
    terms = contract.settlement
    assert terms is not None
    return PositionConverted(
        account=payment.account,
        asset=contract.asset,
        partition=builder.state.converting[contract.asset],
        position=decimal_text(position, builder.scale(contract.asset)).decode(),
        price=decimal_text(int(terms.price), terms.price_decimals).decode(),
        payment=decimal_text(int(payment.amount), builder.scale(contract.quote)).decode(),
        quote=contract.quote,
    )
