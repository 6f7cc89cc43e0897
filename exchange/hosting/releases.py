"""Finds the processes and the rules that are too old for this release (docs/venue/upgrade.md).

A rolling upgrade is possible only from the previous release. A process's release is inferred from `known_rules` in its
status.
"""

import asyncio
from collections.abc import Iterable, Mapping
from contextlib import suppress

from exchange.hosting.process_config import INDEXER
from exchange.hosting.status_client import StatusClient
from exchange.records.trading.rules import Rules
from exchange.reference.venue_state import VenueState
from exchange.runtime.remedies import format_command
from exchange.telemetry.status import HostStatus, ProcessStatus

PREVIOUS_RELEASE = Rules.RELEASE_2_0
"""The oldest release that can run beside this one, and the oldest rules under which a venue can be open."""
_GUIDE = "docs/reference/upgrades.md, Upgrade from release 1.x"
_STORAGE_SERVICES = frozenset(("committer", "sequencer", INDEXER))


def is_outdated(state: VenueState) -> bool:
    """Return whether a venue must adopt the latest rules before it can open."""
    return not state.is_new and state.rules < PREVIOUS_RELEASE


def explain_outdated(rules: Rules) -> str:
    """Return the problem and its remedy for a venue that has these outdated rules."""
    return (
        f"the venue has the rules of release {rules.release}, and must be upgraded first; stop it and start it with "
        f"this release, or run `{format_command('process', 'operator')}` if it has no supervisor ({_GUIDE})"
    )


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
    oldest = Rules(min(known_rules.values())).release
    return (
        f"this release cannot run beside release {oldest}, which runs in {', '.join(old)}; "
        f"stop the whole venue, and start it with this release ({_GUIDE})"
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
