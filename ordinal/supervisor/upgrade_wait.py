"""Holds back the ports of a process while the venue's rules are too old for it to open (decision 157).

A supervisor of this release upgrades such a venue while it holds the start lock. This module serves the other
processes: those of `ordinal process`, and those that the supervisor of an earlier release has restarted.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from exchange.hosting.engine import select_engine
from exchange.hosting.process_config import ProcessConfig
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
_FIRST_READ_S = 5.0
"""How long a cluster without a leader may delay the start of a monitor, which must report that outage."""


async def open_when_upgraded(config: ProcessConfig, open_ports: Callable[[], None]) -> bool:
    """Call `open_ports` once no partition has outdated rules. Return False if the process must exit instead.

    A log that is missing or unreadable from the beginning delays nothing: the venue may be new, or have an outage. The
    servers of a cluster can return with an outdated log, so it is then checked as soon as it can be read.
    """
    data_dir, is_cluster = Path(config.data_dir), config.jetstream is not None
    try:
        async with asyncio.timeout(_FIRST_READ_S if is_cluster else None):
            rules = await asyncio.to_thread(_find_outdated_rules, data_dir)
    except LogError, OSError:
        open_ports()
        if is_cluster and (rules := await _read_again(data_dir)):
            log.error("cannot continue", reason=explain_outdated(rules))
            return False
        return True
    if rules is not None:
        log.warning("upgrade waits", reason=explain_outdated(rules))
    while rules is not None:
        rules = await _read_again(data_dir)
    open_ports()
    return True


async def _read_again(data_dir: Path) -> Rules | None:
    """Return the outdated rules, if any, after a pause and as soon as the log can be read."""
    while True:
        await asyncio.sleep(_POLL_S)
        with suppress(LogError, OSError):
            return await asyncio.to_thread(_find_outdated_rules, data_dir)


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
