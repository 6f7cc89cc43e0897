"""Selects the matcher replica whose report of kill switches, halts and phases counts.

A replica that has stopped, or is still replaying, reports the state of an earlier time. It may have a kill switch that
has long been lifted. Its report therefore counts only while no replica of its partition works.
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
    """Return the number of rejected participants for each instrument that its price band keeps from trading."""
    # Any replica counts, because one that has just restarted has not seen the earlier rejects.
    reports = (role.trading.blocked_by_band for host in hosts for role in host.decoders if role.trading is not None)
    return dict(sorted(item for report in reports for item in report.items()))  # keeps the highest count


def list_active_switches(hosts: Iterable[DecoderHostStatus]) -> list[KillSwitchStatus]:
    """Return the active kill switches, once for each partition in which they apply."""
    return [switch for market in select_markets(hosts).values() for switch in market.kill_switches]
