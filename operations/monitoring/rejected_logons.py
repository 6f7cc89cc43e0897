"""Rejected logons as people are shown them: an engine that comes again every second would fill the page."""

from collections.abc import Iterable

from exchange.telemetry.status import ProcessStatus


def grouped(rejected: Iterable[ProcessStatus]) -> list[ProcessStatus]:
    """Those of one session for one reason as one, with how many `times` it was rejected and the `time` of the last.

    The latest come last.
    """
    groups: dict[tuple[str | None, str], ProcessStatus] = {}
    for entry in sorted(rejected, key=lambda entry: entry["time"]):
        same = entry["session"], entry["reason"]
        groups[same] = entry | {"times": groups.pop(same, {"times": 0})["times"] + 1}
    return list(groups.values())
