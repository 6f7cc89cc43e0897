"""Groups rejected logons for display, so that a client that retries every second does not flood the page."""

from collections.abc import Iterable

from ordinal.exchange.telemetry.status import RejectedLogon


def group_rejected_logons(rejected: Iterable[RejectedLogon]) -> list[tuple[RejectedLogon, int]]:
    """Group by session and reason, most recent last. Return each group's latest logon and its size."""
    groups: dict[tuple[str | None, str], tuple[RejectedLogon, int]] = {}
    for logon in sorted(rejected, key=lambda logon: logon.time):
        key = logon.session, logon.reason
        _, count = groups.pop(key, (logon, 0))
        groups[key] = logon, count + 1
    return list(groups.values())
