"""The fee rates that apply to each participant (docs/venue/fees.md)."""

import msgspec

from exchange.matching.instrument import TradedInstrument
from exchange.records.amounts import Amount, pack_amount
from exchange.records.trading.entities import ALL_SYMBOLS, Participant, parse_rate
from exchange.records.trading.fees import Fee

Fees = tuple[Fee | None, Fee | None]
"""The maker's and the taker's fee for one trade."""

NO_FEES: Fees = None, None


class FeeRatesSnapshot(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    """The stored form of FeeRates."""

    overrides: dict[str, tuple[dict[str, int], dict[str, int]]] = {}
    carried: dict[tuple[str, str], Amount] = {}


class FeeRates(msgspec.Struct):
    """The participants' own fee rates, and the fractions of fees that are carried forward.

    `overrides` has an entry for each participant with rates of its own: its maker rates and its taker rates, each by
    symbol.
    """

    overrides: dict[str, tuple[dict[str, int], dict[str, int]]] = {}
    carried: dict[tuple[str, str], int] = {}
    """The fees that have accrued but are not charged yet, by participant and asset. See fees.py.

    Each sum has EXACT_DECIMALS decimal places. It is negative if the venue owes the participant.
    """

    def state(self) -> FeeRatesSnapshot:
        """Return the state for a snapshot."""
        return FeeRatesSnapshot(self.overrides, {key: pack_amount(amount) for key, amount in self.carried.items()})

    def restore(self, state: FeeRatesSnapshot) -> None:
        """Load the result of `state`."""
        self.overrides, self.carried = state.overrides, {key: int(amount) for key, amount in state.carried.items()}

    def set_participant(self, participant: Participant) -> None:
        """Replace a participant's own rates."""
        maker = {symbol: parse_rate(percent) for symbol, percent in participant.maker_fees.items()}
        taker = {symbol: parse_rate(percent) for symbol, percent in participant.taker_fees.items()}
        if maker or taker:
            self.overrides[participant.name] = maker, taker
        else:
            self.overrides.pop(participant.name, None)

    def find(self, participant: str, instrument: TradedInstrument) -> tuple[int, int]:
        """Return a participant's rates as a maker and as a taker."""
        if participant not in self.overrides:
            return instrument.fee_rates
        (maker, taker), (maker_rates, taker_rates) = instrument.fee_rates, self.overrides[participant]
        return (
            maker_rates.get(instrument.symbol, maker_rates.get(ALL_SYMBOLS, maker)),
            taker_rates.get(instrument.symbol, taker_rates.get(ALL_SYMBOLS, taker)),
        )

    def find_highest(self, participant: str, instrument: TradedInstrument) -> int:
        """Return the fee rate at which an order reserves funds: the higher of the maker and taker rate, at least 0."""
        maker, taker = self.find(participant, instrument)
        highest = maker if maker > taker else taker
        return highest if highest > 0 else 0
