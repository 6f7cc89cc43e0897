"""Finds running processes whose release is too old to run beside this release (docs/venue/upgrade.md).

A rolling upgrade is possible only from the previous release. A process's release is inferred from `known_rules` in its
status.
"""

import asyncio
from collections.abc import Iterable, Mapping
from contextlib import suppress

from exchange.hosting.process_config import INDEXER
from exchange.hosting.status_client import StatusClient
from exchange.records.trading.rules import LATEST_RULES, Rules
from exchange.telemetry.status import HostStatus, ProcessStatus

PREVIOUS_RELEASE = Rules.RELEASE_1_5
_STORAGE_SERVICES = frozenset(("committer", "sequencer", INDEXER))


def reads_records(services: Iterable[str]) -> bool:
    """Return whether a process with these services interprets records, and so must know the venue's rules."""
    return not _STORAGE_SERVICES.issuperset(services)


def explain_downgrades(statuses: Mapping[str, ProcessStatus | None], rules: Rules) -> str:
    """Return the problem and its remedy if a process is too old for the venue's `rules`. Otherwise return "".

    A process that only stores records is exempt.
    """
    hosts = {name: it for name, it in statuses.items() if isinstance(it, HostStatus)}
    old = sorted(name for name, it in hosts.items() if it.known_rules < rules and reads_records(it.services))
    if not old:
        return ""
    return (
        f"the venue has the rules of release {rules.release}, but an earlier release runs in {', '.join(old)}; "
        f"install release {rules.release} and restart them, or restore a backup "
        "(docs/venue/rolling-upgrade.md, Go back)"
    )


def explain_old_processes(statuses: Mapping[str, ProcessStatus | None]) -> str:
    """Return the problem and its remedy if any process is older than the previous release. Otherwise return ""."""
    known_rules = {name: it.known_rules for name, it in statuses.items() if isinstance(it, HostStatus)}
    old = sorted(name for name, rules in known_rules.items() if rules < PREVIOUS_RELEASE)
    if not old:
        return ""
    oldest, latest = Rules(min(known_rules.values())).release, LATEST_RULES.release
    return (
        f"release {latest} cannot run beside release {oldest}, which runs in {', '.join(old)}; "
        f"stop the whole venue and start it with release {latest}, or first upgrade every process to "
        f"release {PREVIOUS_RELEASE.release} (docs/reference/upgrades.md, Upgrade from an earlier release)"
    )


async def find_old_processes(client: StatusClient, names: Iterable[str], timeout_s: float | None = None) -> str:
    """Poll the named processes, and return the result of `explain_old_processes` for those that reply in time."""
    statuses: dict[str, ProcessStatus] = {}

    async def fetch(name: str) -> None:
        with suppress(OSError, ValueError):
            async with asyncio.timeout(timeout_s):
                statuses[name] = await client.fetch(name)

    await asyncio.gather(*map(fetch, names))
    return explain_old_processes(statuses)
