"""Groups rejected logons for display, so that a client that retries every second does not flood the page."""

from collections.abc import Iterable

from exchange.telemetry.status import ProcessStatus


def group_rejected_logons(rejected: Iterable[ProcessStatus]) -> list[ProcessStatus]:
    """Group by session and reason, most recent last. Each group has a count (`times`) and its latest `time`."""
    groups: dict[tuple[str | None, str], ProcessStatus] = {}
    for entry in sorted(rejected, key=lambda entry: entry["time"]):
        group_key = entry["session"], entry["reason"]
        groups[group_key] = entry | {"times": groups.pop(group_key, {"times": 0})["times"] + 1}
    return list(groups.values())
