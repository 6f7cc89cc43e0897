"""Refused logons as people are shown them: an engine that comes again every second would fill the page."""

from collections.abc import Iterable

from exchange.telemetry.status import Facts


def grouped(refused: Iterable[Facts]) -> list[Facts]:
    """Those of one session for one reason as one, with how many `times` it was refused and the `time` of the last.

    The latest come last.
    """
    groups: dict[tuple[str | None, str], Facts] = {}
    for entry in sorted(refused, key=lambda entry: entry["time"]):
        same = entry["session"], entry["reason"]
        groups[same] = entry | {"times": groups.pop(same, {"times": 0})["times"] + 1}
    return list(groups.values())
