"""Tracks the cash flows of each account's trades in an asset, and the average price of its position. Sans-I/O.

The average price depends on the order of the trades, so a busted trade cannot simply be subtracted from it. A holding
therefore keeps its latest trades individually, so that a bust or a correction can still change them. Only older trades
are summed up. A query computes the average from that sum and the latest trades.
"""

from collections.abc import Iterable

import msgspec

from exchange.records.amounts import EXACT_UNITS, Amount, pack_amount
from exchange.records.codec import MAX_INT
from exchange.records.ledger.names import RESERVED_ACCOUNTS
from exchange.records.ledger.trades import TradeCorrected, TradeExecuted
from exchange.records.ledger.transactions import ENTRIES_BEFORE_FEES, Entry, Transaction

RESTATABLE_TRADES = 10
"""The minimum number of recent trades that a holding keeps individually, so that they can be amended.

When a holding has twice as many, it sums up the older half. Changing this number changes the snapshots.
"""


class Lot(msgspec.Struct, array_like=True, gc=False):
    """One account's side of a trade. `stream`, `cause` and `number` identify the trade.

    `quantity` is in minor units, and is negative for a sale. The price is `price / 10**price_decimals` of `quote`.
    """

    stream: str
    cause: int
    number: int
    quantity: Amount
    price: Amount
    price_decimals: int
    quote: str


class Cost(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """A net position and its average price.

    `price` is in the asset `quote`, as an exact amount (see exchange/records/amounts.py). It is None if the average is
    unknown, or if the position is 0.
    """

    quantity: Amount = 0
    price: Amount | None = None
    quote: str = ""

    def add(self, lots: Iterable[Lot]) -> Cost:
        """Return the cost after more trades. A trade that only reduces the position keeps the average price."""
        position, average, quote = int(self.quantity), None if self.price is None else int(self.price), self.quote
        for lot in lots:
            before, change = position, int(lot.quantity)
            position, price = before + change, int(lot.price) * EXACT_UNITS[lot.price_decimals]
            if not position:
                average = None
            elif before * position <= 0:  # the trade opens a position, or flips it between long and short
                average, quote = price, lot.quote
            elif before * change > 0 and average is not None:
                average = (average * before + price * change) // position if lot.quote == quote else None
        return Cost(pack_amount(position), None if average is None else pack_amount(average), quote)


class Holding(msgspec.Struct, array_like=True, gc=False):
    """An account's trades in one base asset. Quantities are in minor units.

    - `flows`: by asset, the sum of the account's entries for these trades, including fees and settlements. It is None
      if the account already traded before the ledger tracked holdings.
    - `earlier`: the position and average price after the older trades.
    - `recent`: the trades since then.
    """

    flows: dict[str, Amount] | None = msgspec.field(default_factory=dict)
    earlier: Cost = Cost()
    recent: list[Lot] = []

    def forget_older(self) -> None:
        """Keep only the latest RESTATABLE_TRADES trades in `recent`, and add the others to `earlier`."""
        self.earlier = self.earlier.add(self.recent[:-RESTATABLE_TRADES])
        del self.recent[:-RESTATABLE_TRADES]

    def restate(self, change: Lot) -> None:
        """Apply a bust or a correction of a trade.

        `change.quantity` is the amount to add to the trade's quantity, and `change.price` is the trade's new price. If
        the trade is too old to be in `recent`, the average price becomes unknown.
        """
        for lot in self.recent:
            if (lot.stream, lot.cause, lot.number) == (change.stream, change.cause, change.number):
                lot.quantity = pack_amount(int(lot.quantity) + int(change.quantity))
                lot.price, lot.price_decimals = change.price, change.price_decimals
                return
        self.earlier = Cost(pack_amount(int(self.earlier.quantity) + int(change.quantity)))


Holdings = dict[str, dict[str, Holding]]
"""All holdings, by account and then by base asset."""


def record_trade(holdings: Holdings, transaction: Transaction) -> None:
    """Add a booked trade, bust or correction to the holdings. This runs for every trade, so helpers are inlined."""
    trade, entries = transaction.operation, transaction.entries
    assert isinstance(trade, TradeExecuted)
    base, is_own = entries[0].asset, trade.buyer == trade.seller
    accounts = (trade.buyer,) if is_own else (trade.buyer, trade.seller)
    for side, account in enumerate(accounts):
        try:
            holding = holdings[account][base]
        except KeyError:
            holding = holdings.setdefault(account, {})[base] = Holding()
        if (flows := holding.flows) is not None:
            for entry in entries:
                if entry.account == account:
                    flow, amount = flows.get(entry.asset, 0), entry.amount
                    flow = flow + amount if type(flow) is int and type(amount) is int else int(flow) + int(amount)
                    flows[entry.asset] = flow if abs(flow) <= MAX_INT else pack_amount(flow)
        if is_own:
            break  # a self-trade changes no position
        quantity = entries[side].amount
        # A correction has one entry that reverses the old quantity, and another that books the new one. Their sum is
        # the change.
        if type(trade) is TradeCorrected:
            quantity = pack_amount(int(quantity) + int(entries[ENTRIES_BEFORE_FEES + side].amount))
        lot = Lot(
            transaction.source, trade.cause, trade.number, quantity, trade.price, trade.price_decimals, trade.quote
        )
        if type(trade) is not TradeExecuted:
            holding.restate(lot)
            continue
        holding.recent.append(lot)
        if len(holding.recent) == 2 * RESTATABLE_TRADES:
            holding.forget_older()


def record_settlement(holdings: Holdings, contract: str, entries: Iterable[Entry]) -> None:
    """Record that positions in `contract` were converted to cash: empty each holding, and add to its cash flows."""
    for entry in entries:
        if entry.account not in RESERVED_ACCOUNTS:
            holding = holdings.setdefault(entry.account, {}).setdefault(contract, Holding())
            holding.earlier, holding.recent = Cost(), []
            if (flows := holding.flows) is not None:
                flows[entry.asset] = pack_amount(int(flows.get(entry.asset, 0)) + int(entry.amount))
