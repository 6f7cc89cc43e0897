"""Records of the `trades/<symbol partition>` streams, which the clearing partitioners write."""

from collections.abc import Callable

import msgspec

from exchange.records.amounts import Amount, InputAmount, Scale, WideAmount, to_exact
from exchange.records.codec import Payload
from exchange.records.kinds import Kind
from exchange.records.ledger.names import Text
from exchange.records.trading.credit import BudgetReport
from exchange.runtime.times import UtcNs


class InstrumentListed(Payload, frozen=True, tag=Kind.INSTRUMENT_LISTED.value):
    """Defines an instrument's assets, unless they exist. A new base asset gets `quantity_decimals` as its scale."""

    symbol: Text
    base: Text
    quote: Text
    quantity_decimals: Scale


class TradeExecuted(Payload, frozen=True, tag=Kind.TRADE_EXECUTED.value):
    """A trade between the participants `buyer` and `seller`. The ledger creates any missing accounts and assets.

    - `cause`, `number` and `transact_time` are those of the Trade on the tape.
    - The quantity is `quantity / 10**quantity_decimals` of the asset `base`.
    - The price is `price / 10**price_decimals`, in the asset `quote`.
    - The buyer pays a fee of `buyer_fee / 10**fee_decimals` in `quote`, and likewise the seller. A negative fee is a
      rebate. The matcher has computed these from the fee rates.
    - In an auction, both sides count as makers, and `buyer_is_maker` is True.
    """

    cause: int
    number: int
    transact_time: UtcNs
    symbol: Text
    base: Text
    quote: Text
    price: InputAmount
    price_decimals: Scale
    quantity: InputAmount
    quantity_decimals: Scale
    buyer: Text
    seller: Text
    buyer_is_maker: bool
    is_auction: bool = False
    buyer_fee: WideAmount = 0
    seller_fee: WideAmount = 0
    fee_decimals: Scale = 0

    @property
    def exact_quantity(self) -> int:
        """The quantity of `base` that the seller delivers, as an exact amount (units of 10**-36)."""
        return to_exact(int(self.quantity), self.quantity_decimals)

    @property
    def exact_cash(self) -> int:
        """The price times the quantity, in `quote` and without fees, as an exact amount (units of 10**-36)."""
        return to_exact(int(self.price) * int(self.quantity), self.price_decimals + self.quantity_decimals)


class TradeBusted(TradeExecuted, frozen=True, tag=Kind.TRADE_BUSTED.value):
    """Reverses the entries and fees of the trade with this `cause` and `number`.

    The other fields describe the trade as it was just before the bust.
    """


class TradeCorrected(TradeExecuted, frozen=True, tag=Kind.TRADE_CORRECTED.value):
    """Reverses the entries and fees of the trade with this `cause` and `number`, and books the corrected trade."""


class TradeNotCleared(Payload, frozen=True, tag=Kind.TRADE_NOT_CLEARED.value):
    """The clearing partitioner skipped a quarantined or invalid record at `position` of its symbol partition."""

    position: int


class SettleContract(Payload, frozen=True, tag=Kind.SETTLE_CONTRACT.value):
    """Converts every position in the contract `asset` to cash, at `price / 10**price_decimals` of its quote asset."""

    asset: Text
    price: InputAmount
    price_decimals: Scale


class ConvertPositions(Payload, frozen=True, tag=Kind.CONVERT_POSITIONS.value):
    """The operation of a transaction that converts positions in a settled contract to cash.

    One contract may need several such transactions.
    """

    asset: str


class Contract(Payload, frozen=True, tag=Kind.CONTRACT.value):
    """An effect: `asset` is a cash-settled contract. Only trades and its settlement may change positions in it.

    `settlement` is None until the contract is settled. From then on, `has_positions` is whether any positions remain to
    be converted to cash.
    """

    asset: str
    quote: str
    settlement: SettleContract | None = None
    has_positions: bool = False


class MaxPriceSet(Payload, frozen=True, tag=Kind.MAX_PRICE_SET.value):
    """An effect: the contract `asset` is collateralized.

    `payout` is the most that one minor unit of the contract can pay at settlement. It is an exact amount (units of
    10**-36).
    """

    asset: str
    payout: Amount


class Remainder(Payload, frozen=True, tag=Kind.REMAINDER.value):
    """An effect: sets an account's remainder in an asset, which is less than one minor unit.

    A trade can be worth a fraction of a minor unit. The ledger rounds the balance down, and carries the remainder
    forward to the next trade. `amount` is that remainder, as an exact amount (units of 10**-36).
    """

    account: str
    asset: str
    amount: Amount = 0


MarketRecord = (
    InstrumentListed | TradeExecuted | TradeBusted | TradeCorrected | TradeNotCleared | SettleContract | BudgetReport
)

decode_market_record: Callable[[bytes], MarketRecord] = msgspec.msgpack.Decoder(MarketRecord).decode
"""Decode and validate a record of a trades stream. Raises one of DECODE_ERRORS if it is malformed."""
