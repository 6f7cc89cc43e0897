"""Turns the findings of the checks into health, and separates root causes from consequences (decision 282). Sans-I/O.

When one stage of the venue is held up, the checks of the stages that wait for it fail too. For example, a sequencer's
full disk also stops the matchers and the gateways. Health shows all failing checks, but the operator should get only
one alert, for the disk. So only root causes get a metric series.

A problem is a *consequence* if another problem explains it, and otherwise a *cause*. A cause is ranked as at least as
urgent as each of its consequences.
"""

from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet
from enum import IntEnum, auto

from msgspec import Struct
from msgspec.structs import replace

from exchange.runtime.times import MonotonicSeconds
from exchange.telemetry.problems import Code, Condition, Finding
from exchange.telemetry.status import DEGRADED, FAILED, OK, Cause, Health, StateDifference

ProblemKey = tuple[str, Code]
"""The subject and the code of a problem. The checks that share a fault report it under one key."""


class Stage(IntEnum):
    """The parts of a venue that other parts wait for. An order needs the stages up to GATEWAYS, in this order."""

    STORAGE = auto()
    """The sequencers with their own disks, or a quorum of a cluster's nodes."""
    COMMITTERS = auto()
    LOG = auto()
    DECODERS = auto()
    VENUE_TIME = auto()
    CLOCK_TICKS = auto()
    GATEWAYS = auto()
    MARKET_DATA = auto()
    CLEARING = auto()


class Rank(IntEnum):
    """How urgent a cause is. The values are those of `ordinal_problem_rank`."""

    STOPS_TRADING = 1
    FAILS_HEALTH = 2
    REJECTS_ORDERS = 3
    FAULT = 4
    WARNING = 5


_LOG = (Stage.STORAGE, Stage.COMMITTERS, Stage.LOG)
_MATCHING = (*_LOG, Stage.DECODERS, Stage.VENUE_TIME, Stage.CLOCK_TICKS)
_WAITS_FOR: Mapping[Code, tuple[Stage, ...]] = {
    Code.COMMITTER_FAILING: (Stage.STORAGE,),
    Code.RETENTION_FAILING: (Stage.STORAGE,),
    Code.INDEX_FAILING: (Stage.STORAGE,),
    Code.NO_LEADER: (Stage.STORAGE,),
    Code.NOT_SETTLING: (Stage.COMMITTERS,),
    Code.DISCONNECTED: _LOG,
    Code.STUCK: _LOG,
    Code.LAGGING: _LOG,
    Code.CHECKPOINTS_FAILING: _LOG,
    Code.TOKENS_UNREAD: _LOG,
    Code.STARTING: _MATCHING,
    Code.ORDERS_STALLED: _MATCHING,
    Code.DROP_COPY_UNMEASURED: _MATCHING,
    Code.PAYMENT_OVERDUE: _MATCHING,
    Code.MEMBER_API_DOWN: (*_MATCHING, Stage.GATEWAYS),
    Code.MARKET_DATA_STALE: (*_MATCHING, Stage.MARKET_DATA),
    Code.NO_CLOCK_TICKS: (*_MATCHING, Stage.CLEARING),
    Code.OVERLOADED: (*_MATCHING, Stage.CLEARING),
    Code.LEDGER_STALLED: (*_MATCHING, Stage.CLEARING),
}
"""For each problem code, the stages that it waits for. If one of them is held up, the problem is a consequence.

A code that is not listed is never explained by a held-up stage.
"""
_FOLLOWS_FROM: Mapping[Code, tuple[Code, ...]] = {
    Code.PROCESS_DOWN: (Code.DISK_STALLED,),
    Code.STUCK: (Code.AUDIT_MISMATCH,),
    Code.LAGGING: (Code.AUDIT_MISMATCH, Code.STUCK),
    Code.DISK_LOW: (Code.DISK_FULL,),
    Code.COMMITTER_FAILING: (Code.DISK_FULL, Code.DISK_STALLED),
    Code.NOT_SETTLING: (Code.DISK_STALLED,),
    Code.FOLLOWER_LAGGING: (Code.NODE_DOWN, Code.NODE_SLOW, Code.STORE_FAULT),
}
"""For each problem code, the more specific codes that explain it if they are reported for the same subject."""
_RANKS: Mapping[Code, Rank] = {
    Code.SAFE_MODE: Rank.REJECTS_ORDERS,
    Code.BUDGETS_SUSPENDED: Rank.REJECTS_ORDERS,
    Code.BAND_BLOCKS_TRADING: Rank.REJECTS_ORDERS,
    Code.MEMORY_LOW: Rank.WARNING,
    Code.CAPACITY_LOW: Rank.WARNING,
    Code.FILES_CHANGED: Rank.WARNING,
    Code.UPGRADE_INCOMPLETE: Rank.WARNING,
    Code.EDITS_NOT_APPLIED: Rank.WARNING,
    Code.DISK_LOW: Rank.WARNING,
    Code.CERTIFICATE_EXPIRING: Rank.WARNING,
}
"""The ranks of the problems that do not fail health. The default is FAULT."""
_ESTABLISHED_S = 30.0
"""How long a cause must last to become established (see CauseHistory).

The checks can notice a consequence shortly before its cause. This time is much longer than that gap.
"""


def select_keys(findings: Iterable[Finding], unmet: Condition | None = None) -> set[ProblemKey]:
    """Return the keys of the findings' problems. With `unmet`, only problems that break one of those conditions."""
    return {
        (problem.subject or finding.name, problem.code)
        for finding in findings
        for problem in finding.problems
        if unmet is None or problem.unmet & unmet
    }


class Assessment(Struct, frozen=True):
    """The result of one round of checks."""

    findings: tuple[Finding, ...]
    is_failed: bool
    holdups: Mapping[Stage, AbstractSet[ProblemKey]]
    """The problems that hold up each stage."""
    stopping: AbstractSet[ProblemKey]
    """The problems that stop trading: those of the first stopped stage on the path of an order."""
    fatal: AbstractSet[ProblemKey]
    """The other problems that fail health."""
    state_differences: tuple[StateDifference, ...]

    def add(self, finding: Finding, is_fatal: bool = False) -> Assessment:
        """Return the assessment with one more finding."""
        fatal = self.fatal | select_keys([finding]) if is_fatal else self.fatal
        return replace(self, findings=(*self.findings, finding), is_failed=self.is_failed or is_fatal, fatal=fatal)

    def summarize(self, established: AbstractSet[tuple[str, str]] = frozenset()) -> Health:
        """Return the health, with the most urgent cause first. It has at least one cause unless it is `ok`.

        The `established` causes have lasted for a while. A stage that was held up later cannot explain them, so they
        stay causes.
        """
        reasons: dict[ProblemKey, str] = {}
        for finding in self.findings:
            for problem in finding.problems:
                reasons.setdefault((problem.subject or finding.name, problem.code), problem.text)
        ranks: dict[ProblemKey, Rank] = {}
        for key in reasons:
            rank = self._rank_alone(key)
            for root in self._trace(key, reasons.keys(), established):
                ranks[root] = min(rank, ranks.get(root, rank))
        causes = (
            Cause(subject, code.value, rank.value, reasons[subject, code]) for (subject, code), rank in ranks.items()
        )
        working = DEGRADED if reasons else OK
        return Health(
            status=FAILED if self.is_failed else working,
            checks=tuple(finding.to_check() for finding in self.findings),
            state_differences=self.state_differences,
            causes=tuple(sorted(causes, key=lambda cause: (cause.rank, cause.check, cause.code))),
        )

    def _rank_alone(self, key: ProblemKey) -> Rank:
        if key in self.stopping:
            return Rank.STOPS_TRADING
        _, code = key
        return Rank.FAILS_HEALTH if key in self.fatal else _RANKS.get(code, Rank.FAULT)

    def _trace(
        self, key: ProblemKey, found: AbstractSet[ProblemKey], established: AbstractSet[tuple[str, str]]
    ) -> set[ProblemKey]:
        """Return the root causes of a problem. A problem that nothing explains is its own root cause."""
        subject, code = key
        explanations = {(subject, other) for other in _FOLLOWS_FROM.get(code, ())} & found
        if not explanations and key not in established:
            explanations = set(self._find_holdup(key))
        return {root for other in explanations for root in self._trace(other, found, established)} or {key}

    def _find_holdup(self, key: ProblemKey) -> AbstractSet[ProblemKey]:
        """Of the stages that this problem waits for, find the first that is held up, and return its problems."""
        _, code = key
        for stage in Stage:
            holdup = self.holdups.get(stage, frozenset())
            if key in holdup:  # the problem is part of this hold-up, so no later stage can explain it
                break
            if holdup and stage in _WAITS_FOR.get(code, ()):
                return holdup
        return frozenset()


class CauseHistory:
    """Tracks which causes are *established*, which means that they have lasted for `_ESTABLISHED_S`.

    An established cause is never reclassified as the consequence of a held-up stage. Otherwise a new outage would clear
    the alert of an older, unrelated fault.
    """

    def __init__(self) -> None:
        self._since: dict[tuple[str, str], MonotonicSeconds] = {}
        self.established: AbstractSet[tuple[str, str]] = frozenset()
        """The check name and the code of each established cause."""

    def observe(self, health: Health, now: MonotonicSeconds) -> None:
        """Update the established causes from the result of one round of checks."""
        self._since = {(it.check, it.code): self._since.get((it.check, it.code), now) for it in health.causes}
        self.established = {key for key, since in self._since.items() if now - since >= _ESTABLISHED_S}
