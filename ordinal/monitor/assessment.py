"""Turns the findings of the checks into health, and tells causes from their symptoms. Sans-I/O.

Records flow from the log through the decoders to the gateways. When one stage stops, the checks of all
later stages fail too. Health shows them all, but only the causes get a series, and so an alert.
"""

from enum import IntEnum, auto

from msgspec import Struct
from msgspec.structs import replace

from exchange.telemetry.problems import Code, Finding
from exchange.telemetry.status import DEGRADED, FAILED, OK, Cause, Health, StateDifference


class Stage(IntEnum):
    """The stages that an order needs, each of which needs the earlier ones."""

    LOG = auto()
    DECODERS = auto()
    CLOCK_TICKS = auto()
    GATEWAYS = auto()
    MEMBER_API = auto()


_SYMPTOMS = {
    Code.STARTING: Stage.DECODERS,
    Code.DISCONNECTED: Stage.DECODERS,
    Code.STUCK: Stage.DECODERS,
    Code.LAGGING: Stage.DECODERS,
    Code.TOKENS_UNREAD: Stage.DECODERS,
    Code.NO_CLOCK_TICKS: Stage.CLOCK_TICKS,
    Code.ORDERS_STALLED: Stage.GATEWAYS,
    Code.OVERLOADED: Stage.GATEWAYS,
    Code.MARKET_DATA_STALE: Stage.GATEWAYS,
    Code.DROP_COPY_UNMEASURED: Stage.GATEWAYS,
    Code.LEDGER_STALLED: Stage.GATEWAYS,
    Code.MEMBER_API_DOWN: Stage.MEMBER_API,
}
"""The problems that are only symptoms while a stage before their own has stopped. Any other is always a cause."""
_IMPLIED = {
    Code.STUCK: (Code.LAGGING,),
    Code.AUDIT_MISMATCH: (Code.STUCK, Code.LAGGING),
    Code.DISK_FULL: (Code.DISK_LOW, Code.COMMITTER_FAILING),
    Code.DISK_STALLED: (Code.PROCESS_DOWN, Code.NOT_SETTLING, Code.COMMITTER_FAILING),
    Code.NODE_DOWN: (Code.FOLLOWER_LAGGING,),
    Code.NODE_SLOW: (Code.FOLLOWER_LAGGING,),
    Code.STORE_FAULT: (Code.FOLLOWER_LAGGING,),
}
"""What a problem implies for the same subject."""


class Assessment(Struct, frozen=True):
    """The result of one round of checks. `stopped` is the first stage that does not work, if there is one."""

    findings: tuple[Finding, ...]
    is_failed: bool
    stopped: Stage | None
    state_differences: tuple[StateDifference, ...]

    def add(self, finding: Finding, is_fatal: bool = False) -> "Assessment":
        """Return the assessment with one more finding."""
        return replace(self, findings=(*self.findings, finding), is_failed=self.is_failed or is_fatal)

    def summarize(self) -> Health:
        """Return the health. It has at least one cause unless it is `ok`."""
        found = dict.fromkeys((it.subject or each.name, it.code) for each in self.findings for it in each.problems)
        causes = [(subject, code) for subject, code in found if not self._is_symptom(code)] or list(found)
        implied = {(subject, other) for subject, code in causes for other in _IMPLIED.get(code, ())}
        working = DEGRADED if found else OK
        return Health(
            status=FAILED if self.is_failed else working,
            checks=tuple(finding.to_check() for finding in self.findings),
            state_differences=self.state_differences,
            causes=tuple(Cause(subject, code.value) for subject, code in causes if (subject, code) not in implied),
        )

    def _is_symptom(self, code: Code) -> bool:
        return self.stopped is not None and code in _SYMPTOMS and _SYMPTOMS[code] > self.stopped
