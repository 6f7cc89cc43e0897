"""Finds the announced results that the operator has halted, but that are not withdrawn yet (decision 184).

A halt must not wait for the plan log, so its command withdraws the result in a second step. That step is missing if the
command has died, or if the halt was pending. Each payment therefore checks for such a halt first.
"""

from collections.abc import Iterable

from exchange.records.trading import reference_data
from exchange.records.trading.operator_commands import InstrumentHalted, decode_operator_command, is_command_stream
from exchange.records.trading.reference_data import (
    ResultAnnounced,
    ResultWithdrawn,
    decode_reference_data,
)
from exchange.reference.venue_state import VenueState
from ordinal.admin.controls.halts import fetch_halted, read_pending
from ordinal.admin.operator_peer import OperatorPeer


async def plan_withdrawals(peer: OperatorPeer, state: VenueState) -> list[ResultWithdrawn]:
    """Return the records that withdraw each result whose contract was halted after it. Raises UnreachableError."""
    halts = {it.symbol: it for it in await read_pending(peer) if isinstance(it, InstrumentHalted)}
    for partition in dict.fromkeys(state.last_settings[symbol].partition for symbol in state.announced):
        # The phase only spares the usual payment this read. A restore halts a contract too, and withdraws nothing.
        if not (await fetch_halted(peer, partition)).isdisjoint(state.announced):
            payloads = await peer.read_commands(partition, is_selected=_is_read)
            halts |= find_halts(state, payloads.values())
    results = ((it, halts[symbol]) for symbol, it in state.announced.items() if symbol in halts)
    return [ResultWithdrawn(it.symbol, it.price, it.settles_at, halt.who, halt.why) for it, halt in results]


def find_halts(state: VenueState, payloads: Iterable[bytes]) -> dict[str, InstrumentHalted]:
    """Return the first halt that follows each result of `state`, in a partition's commands and reference data."""
    announced: set[str] = set()
    halts: dict[str, InstrumentHalted] = {}
    for payload in payloads:
        record = decode_reference_data(payload) or decode_operator_command(payload)
        if isinstance(record, ResultAnnounced) and _is_same(record, state.announced.get(record.symbol)):
            announced.add(record.symbol)
        elif isinstance(record, ResultAnnounced | ResultWithdrawn):
            announced.discard(record.symbol)
            halts.pop(record.symbol, None)
        elif isinstance(record, InstrumentHalted) and record.symbol in announced:
            halts.setdefault(record.symbol, record)
    return halts


def _is_same(old: ResultAnnounced, new: ResultAnnounced | None) -> bool:
    """Return whether two records state one result. The venue changes only the time if it holds or postpones one."""
    return new is not None and (old.price, old.who, old.why) == (new.price, new.who, new.why)


def _is_read(stream: str) -> bool:
    return stream == reference_data.STREAM or is_command_stream(stream)
