"""Holds back the services of a process while the venue's rules are too old for it to open (decision 157).

A supervisor of this release upgrades such a venue while it holds the start lock. This module serves the other
processes: those of `ordinal process`, and those that the supervisor of an earlier release has restarted.
"""

import asyncio
from pathlib import Path

from exchange.hosting.engine import select_engine
from exchange.hosting.releases import PREVIOUS_RELEASE, explain_outdated
from exchange.records.codec import try_decode
from exchange.records.partitions import CLEARING, PartitionKind
from exchange.records.registry import decode_record
from exchange.records.trading import reference_data
from exchange.records.trading.reference_data import LimitSet
from exchange.records.trading.rules import FIRST_RULES, RULES, Rules, find_rules
from exchange.streams.api import History, LogError
from exchange.telemetry.log import logger
from ordinal.config.deployment import load_deployment

log = logger()

_POLL_S = 1.0


async def wait_for_upgrade(data_dir: Path) -> None:
    """Wait until no partition has outdated rules.

    Do not wait for a log that is missing or unreadable from the beginning. The venue may be new, and a monitor must be
    able to report an outage.
    """
    rules = None
    while True:
        try:
            found = await asyncio.to_thread(_find_outdated_rules, data_dir)
        except LogError, OSError:
            found = rules
        if found is None:
            return
        if rules is None:
            log.warning("upgrade waits", reason=explain_outdated(found))
        rules = found
        await asyncio.sleep(_POLL_S)


def _find_outdated_rules(data_dir: Path) -> Rules | None:
    """Return the rules of a partition that has outdated ones.

    This reads the partitions and not the plan log, which is ahead of them after a crash during the upgrade.
    """
    if (deployment := load_deployment(data_dir)) is None:
        return None
    history = select_engine(deployment.observer).open_history()
    partitions = (*PartitionKind.SYMBOL.select(history.partitions), *({CLEARING} & history.partitions.keys()))
    return next(filter(None, (_read_outdated_rules(history, name) for name in partitions)), None)


def _read_outdated_rules(history: History, partition: str) -> Rules | None:
    """Return a partition's rules if they are outdated. Stop at newer ones, which a new venue has in its first plan."""
    rules = None
    for record in history.stream_records(partition, reference_data.STREAM):
        rules = rules or FIRST_RULES
        limit = try_decode(decode_record, record.payload)
        if isinstance(limit, LimitSet) and limit.name == RULES:
            rules = find_rules(limit.value)
            if rules >= PREVIOUS_RELEASE:
                return None
    return rules
