"""Tells the user what a slow start waits for. It sets no deadline, because a long replay is slow too."""

from collections.abc import Callable
from contextlib import AbstractContextManager

from exchange.runtime.tasks import report_long_wait
from exchange.telemetry.log import logger
from exchange.telemetry.status import ProcessStatus

log = logger()


def waiting_for(what: str, explain: Callable[[], str] = str) -> AbstractContextManager[None]:
    """Return a context for one step of a start. If the step is slow, it repeatedly logs `what` and `explain()`."""
    return report_long_wait(
        lambda waited_s: log.warning("still starting", waits_for=what, reason=explain() or None, waited_s=waited_s)
    )


def explain_unready(status: ProcessStatus | None) -> str:
    """Return why a service is not ready. `status` is None if it has not reported one."""
    if status is None:
        return "it has not reported a status yet"
    for name, link in status.sequencers.items():
        if not link.connected:
            return f"it is not connected to {name}: {link.reason}"
    return getattr(status, "reason", "") or "it is not ready yet"
