"""Finds the contracts whose new name or description needs `confirm`."""

from collections.abc import Iterable

from exchange.records.tables import Problem
from exchange.records.trading.entities import Instrument
from exchange.reference.venue_state import VenueState
from exchange.streams.api import LogError
from ordinal.admin.operator_peer import OperatorPeer
from ordinal.admin.plans.wording import describe_effect, list_reworded
from ordinal.admin.queries.log_queries import LogQueries
from ordinal.admin.queries.replays import FindContractsInUse
from ordinal.errors import CommandError


async def find_rewordings(
    state: VenueState, queries: LogQueries, peer: OperatorPeer, given: Iterable[Instrument]
) -> list[Problem]:
    """Return a problem for each new name or description of a contract that may have positions or open orders.

    The check replays the matcher, which knows both, so it does not matter if the ledger is behind. A first order can
    still arrive just after the check. The check therefore decides only whether `confirm` is needed. The cancels and the
    news follow from the change itself.
    """
    listed = state.instruments
    pairs = [(listed[new.symbol].instrument, new) for new in given if new.symbol in listed]
    reworded = {old.symbol: keys for old, new in pairs if (keys := list_reworded(old, new))}
    if not reworded:
        return []
    try:
        ends = {it: await peer.partition_end(it) for it in {listed[symbol].instrument.partition for symbol in reworded}}
        in_use, verb = await queries.run(FindContractsInUse(ends, [*reworded])), "has"
    except CommandError, LogError:
        in_use, verb = [*reworded], "may have"
    remedy = "keep the old text, or repeat the command with `confirm` (--confirm)"
    return [
        Problem(
            f"instrument[{symbol}].{key}",
            f"the contract {verb} positions or open orders. A new {key} {describe_effect(key)}; {remedy}",
            is_conflict=True,
        )
        for symbol in in_use
        for key in reworded[symbol]
    ]
