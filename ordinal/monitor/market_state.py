"""Chooses which matcher replica to believe about kill switches, halts and phases.

A replica that has stopped, or is still replaying, reports an old state. For example, it may show a kill switch that was
lifted long ago. So its report is used only if no replica of its partition is working.
"""

from collections.abc import Iterable
from typing import NamedTuple

from exchange.telemetry.status import DecoderHostStatus, HaltedInstrument, KillSwitchStatus, TradingStatus


class MarketState(NamedTuple):
    """What one matcher replica reports of its partition. `trading` is None if it has stopped or is replaying."""

    trading: TradingStatus | None
    kill_switches: list[KillSwitchStatus]
    halted: list[HaltedInstrument]


def select_markets(hosts: Iterable[DecoderHostStatus]) -> dict[str, MarketState]:
    """Return the report of each partition's most advanced matcher, preferring those that work."""
    matchers = [(role, host) for host in hosts for role in host.decoders if role.kind == "matcher"]
    markets = {}
    for role, host in sorted(matchers, key=lambda matcher: (matcher[0].trading is not None, matcher[0].position)):
        switches = [it for it in host.kill_switches if it.partition == role.partition]
        halted = [it for it in host.halted if it.partition == role.partition]
        markets[role.partition] = MarketState(role.trading, switches, halted)
    return markets


def list_blocked_by_band(hosts: Iterable[DecoderHostStatus]) -> dict[str, int]:
    """Return the instruments in which the price band blocks trading, with the number of participants rejected."""
    # Use the reports of all replicas, because a replica that has just restarted has not seen the earlier rejects.
    reports = (role.trading.blocked_by_band for host in hosts for role in host.decoders if role.trading is not None)
    return dict(sorted(item for report in reports for item in report.items()))  # keeps the highest count


def list_active_switches(hosts: Iterable[DecoderHostStatus]) -> list[KillSwitchStatus]:
    """Return the active kill switches, once for each partition in which they apply."""
    return [switch for market in select_markets(hosts).values() for switch in market.kill_switches]
