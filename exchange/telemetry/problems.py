"""The problems that health checks report. Every failed check has a `Problem`, so there is always a code to alert on."""

from enum import Flag, StrEnum, auto

from msgspec import Struct

from exchange.telemetry.status import Check


class Code(StrEnum):
    """The kind of a problem, which is the label `code` of `ordinal_problem`. docs/reference/health.md explains each."""

    # Processes
    PROCESS_DOWN = "PROCESS_DOWN"
    SERVICE_FAILED = "SERVICE_FAILED"
    STARTING = "STARTING"
    DISCONNECTED = "DISCONNECTED"
    STUCK = "STUCK"
    LAGGING = "LAGGING"
    MEMORY_LOW = "MEMORY_LOW"
    CAPACITY_LOW = "CAPACITY_LOW"
    WRONG_RELEASE = "WRONG_RELEASE"
    FILES_CHANGED = "FILES_CHANGED"
    EDITS_NOT_APPLIED = "EDITS_NOT_APPLIED"
    UPGRADE_INCOMPLETE = "UPGRADE_INCOMPLETE"
    # The log
    DISK_LOW = "DISK_LOW"
    DISK_FULL = "DISK_FULL"
    DISK_FAILED = "DISK_FAILED"
    DISK_STALLED = "DISK_STALLED"
    DISK_SHARED = "DISK_SHARED"
    COMMITTER_FAILING = "COMMITTER_FAILING"
    NOT_SETTLING = "NOT_SETTLING"
    NO_CLOCK_TICKS = "NO_CLOCK_TICKS"
    CLOCK_WRONG = "CLOCK_WRONG"
    LOG_DAMAGED = "LOG_DAMAGED"
    SCRUB_STOPPED = "SCRUB_STOPPED"
    RETENTION_FAILING = "RETENTION_FAILING"
    INDEX_FAILING = "INDEX_FAILING"
    # Decoders
    DECODER_STOPPED = "DECODER_STOPPED"
    CHECKPOINTS_FAILING = "CHECKPOINTS_FAILING"
    REPLICAS_DIFFER = "REPLICAS_DIFFER"
    AUDIT_MISMATCH = "AUDIT_MISMATCH"
    BUDGETS_SUSPENDED = "BUDGETS_SUSPENDED"
    # Ports
    ORDERS_STALLED = "ORDERS_STALLED"
    OVERLOADED = "OVERLOADED"
    PORT_FULL = "PORT_FULL"
    MARKET_DATA_STALE = "MARKET_DATA_STALE"
    DROP_COPY_UNMEASURED = "DROP_COPY_UNMEASURED"
    LEDGER_STALLED = "LEDGER_STALLED"
    MEMBER_API_DOWN = "MEMBER_API_DOWN"
    PUBLIC_FEED_FAILED = "PUBLIC_FEED_FAILED"
    TOKENS_UNREAD = "TOKENS_UNREAD"
    CERTIFICATE_EXPIRING = "CERTIFICATE_EXPIRING"
    CERTIFICATE_INVALID = "CERTIFICATE_INVALID"
    CERTIFICATE_NOT_LOADED = "CERTIFICATE_NOT_LOADED"
    # The market
    SAFE_MODE = "SAFE_MODE"
    PAYMENT_OVERDUE = "PAYMENT_OVERDUE"
    BAND_BLOCKS_TRADING = "BAND_BLOCKS_TRADING"
    # Clusters
    NODE_DOWN = "NODE_DOWN"
    NODE_SLOW = "NODE_SLOW"
    NO_LEADER = "NO_LEADER"
    FOLLOWER_LAGGING = "FOLLOWER_LAGGING"
    STORE_FAULT = "STORE_FAULT"


class Condition(Flag):
    """The conditions of a check (architecture, rule 12)."""

    NONE = 0
    CONNECTED = auto()
    CAUGHT_UP = auto()
    CURRENT = auto()
    ALIVE = CONNECTED | CURRENT
    PROGRESS = CAUGHT_UP | CURRENT
    ALL = CONNECTED | CAUGHT_UP | CURRENT


class Problem(Struct, frozen=True):
    """One fault that a health check has found. `text` is for people, and `unmet` has the conditions that it breaks.

    `subject` is the name in the alert, and defaults to the name of the check. Checks that fail for the same fault give
    the same subject, and so raise only one alert. For example, the checks of all replicas in a dead process share one
    subject. A subject must come from the config, and never from a client's input.
    """

    code: Code
    text: str
    unmet: Condition = Condition.CURRENT
    subject: str = ""


class Finding(Struct, frozen=True):
    """The result of one health check: its problems, if any. `age_s` is the time since the checked position advanced."""

    name: str
    problems: tuple[Problem, ...]
    age_s: float = 0.0

    @classmethod
    def from_fault(cls, name: str, code: Code, text: str) -> Finding:
        """Return a finding with one problem, which breaks only the condition CURRENT.

        Use this for a fault that is not about a connection or a lag, such as a damaged log.
        """
        return cls(name, (Problem(code, text),))

    def meets(self, conditions: Condition) -> bool:
        """Return whether all these conditions are met."""
        return not self.problems or not any(problem.unmet & conditions for problem in self.problems)

    def has(self, code: Code) -> bool:
        """Return whether there is a problem with this code."""
        return any(problem.code is code for problem in self.problems)

    @property
    def alive(self) -> bool:
        """Whether the component is working, even if it lags."""
        return self.meets(Condition.ALIVE)

    def to_check(self) -> Check:
        """Return the check as health shows it."""
        return Check(
            self.name,
            connected=self.meets(Condition.CONNECTED),
            caught_up=self.meets(Condition.CAUGHT_UP),
            current=self.meets(Condition.CURRENT),
            age_s=self.age_s,
            reason="; ".join(problem.text for problem in self.problems),
        )
