"""Tells the operator which auctions a command has extended instead of ending (docs/reference/rules.md)."""

from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.trade_tape import InstrumentStateChanged
from exchange.reference.venue_state import VenueState
from exchange.streams.api import LogError
from ordinal.admin.operator_peer import OperatorPeer
from ordinal.admin.queries.trade_lookup import read_effects
from ordinal.errors import CommandError


async def describe_extensions(
    peer: OperatorPeer, state: VenueState, partition: str, position: int, wanted: TradingPhase | None
) -> list[str]:
    """Return a line for each auction that the command at a position has extended.

    `wanted` is the phase that the command has asked for, or None for the scheduled one.
    """
    listed = (record.instrument for record in state.instruments.values())
    lengths_s = {it.symbol: it.volatility_auction_s for it in listed if it.partition == partition}
    if not any(lengths_s.values()) or (wanted is not None and wanted.is_auction):
        return []
    # Keep only each instrument's first phase change. An uncross can trigger stops that start a new auction, which is
    # not an extension.
    phases: dict[str, TradingPhase] = {}
    try:
        async for record in read_effects(peer, partition, position):
            if isinstance(record, InstrumentStateChanged):
                phases.setdefault(record.symbol, record.phase)
    # Only warn. The command has been applied, and an error would invite a retry, which could force an uncross.
    except CommandError, LogError:
        return [f"WARNING: an auction in {partition} may have been extended; check the phases in the console"]
    name = "closed" if wanted is TradingPhase.CLOSED else "continuous"
    return [
        f"WARNING: {symbol} is still in an auction, because its price would be far outside the price band. "
        f"The auction is extended by up to {lengths_s[symbol]} s, so that members can respond, and then ends by "
        f"itself. To force the uncross now, run `phase {name} {symbol}`"
        for symbol, phase in phases.items()
        if lengths_s.get(symbol) and _is_extension(phase, wanted)
    ]


def _is_extension(entered: TradingPhase, wanted: TradingPhase | None) -> bool:
    # A resumed instrument may enter a scheduled auction, but no schedule has a volatility auction.
    return entered is TradingPhase.VOLATILITY_AUCTION if wanted is None else entered.is_auction
