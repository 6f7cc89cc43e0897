"""Tracks each account's net position in a contract, as each matcher knows it (docs/internals/credit.md).

In a collateralized contract, the amount that a fill takes from a budget depends on the account's position. The ledger
must use the same position as the matcher, or their two copies of the budget would drift apart.

The matcher's position usually equals the account's balance in the ledger. The two can differ when the contract moves to
another partition, for two reasons:

- The trades of the old and the new partition can reach the ledger in either order.
- After a bust in the old partition, the ledger is updated before the new partition's matcher is.
"""

import msgspec

from exchange.ledger.state import LedgerState
from exchange.records.amounts import Amount, pack_amount, to_exact
from exchange.records.ledger.names import TRADES_PREFIX
from exchange.records.ledger.trades import SettleContract, TradeExecuted
from exchange.records.ledger.transactions import Status, Transaction
from exchange.records.trading.credit import PositionReported


class MatcherPositions(msgspec.Struct, array_like=True):
    """The positions in collateralized contracts, as each matcher knows them."""

    minor_units: dict[str, dict[tuple[str, str], Amount]] = {}
    """The positions in minor units, by contract and then by (partition, account)."""

    def find(self, partition: str, account: str, contract: str) -> int:
        """Return a position in minor units."""
        return int(self.minor_units.get(contract, {}).get((partition, account), 0))

    def apply(self, state: LedgerState, transaction: Transaction) -> None:
        """Update the positions for a transaction. `state` must have applied the transaction already."""
        record, partition = transaction.operation, transaction.source.removeprefix(TRADES_PREFIX)
        if isinstance(record, TradeExecuted):
            for entry in transaction.entries:
                if entry.asset in state.max_prices:
                    position = self.find(partition, entry.account, entry.asset) + int(entry.amount)
                    self._set(partition, entry.account, entry.asset, position)
        elif isinstance(record, PositionReported) and record.asset in state.max_prices:
            position = int(record.position) // to_exact(1, state.assets[record.asset])
            self._set(partition, record.account, record.asset, position)
        elif isinstance(record, SettleContract) and transaction.status is Status.OK:
            self.minor_units.pop(record.asset, None)

    def _set(self, partition: str, account: str, contract: str, position: int) -> None:
        positions = self.minor_units.setdefault(contract, {})
        if position:
            positions[partition, account] = pack_amount(position)
        else:
            positions.pop((partition, account), None)
