"""What `ordinal status` tells the operator to do about each cause. docs/reference/health.md says more."""

from collections.abc import Mapping

from exchange.telemetry.problems import Code

_REFERENCE = "docs/reference/health.md"
_FIX = "fix that error"
_COMPARE = "halt the instruments, and run an audit (docs/venue/monitoring.md, OrdinalOutputDiffers)"
_CERTIFICATE = "(docs/venue/internet-access.md, Renew the certificate)"

REMEDIES: Mapping[str, str] = {
    Code.PROCESS_DOWN: "if it stays down, fix the error in its log (docs/venue/running.md)",
    Code.SERVICE_FAILED: f"{_FIX}; the service is retried (docs/reference/processes.md, Service restarts)",
    Code.STARTING: "wait; the log says what it waits for",
    Code.DISCONNECTED: "check that its sequencer or NATS server runs, and can be reached",
    Code.STUCK: "read its log, and restart it",
    Code.LAGGING: "compare its CPU use with the order rate (docs/venue/capacity.md, Use more cores)",
    Code.MEMORY_LOW: "act before the kernel kills a process (docs/venue/capacity.md)",
    Code.CAPACITY_LOW: "act before the limit is reached (docs/reference/limits.md, Limits that only fill up)",
    Code.WRONG_RELEASE: "upgrade those processes, or go back (docs/venue/rolling-upgrade.md, Go back)",
    Code.FILES_CHANGED: "restart those processes",
    Code.EDITS_NOT_APPLIED: "apply the config (docs/venue/reference-data.md)",
    Code.UPGRADE_INCOMPLETE: "complete the upgrade (docs/venue/rolling-upgrade.md)",
    Code.DISK_LOW: "free space, or configure retention (docs/venue/storage.md, Retention)",
    Code.DISK_FULL: "free log_free_bytes (512 MiB by default), but delete no segment (docs/venue/storage.md)",
    Code.DISK_FAILED: f"{_FIX}, or replace the disk (docs/venue/storage.md, Recover from a lost disk)",
    Code.DISK_STALLED: "repair the disk or its connection; a restart does not help",
    Code.DISK_SHARED: "mount a disk of its own there (docs/venue/storage.md, Add a second disk)",
    Code.COMMITTER_FAILING: "check its disk, and read its log",
    Code.NOT_SETTLING: "check the sequencer's disk, and read its log",
    Code.NO_CLOCK_TICKS: "read the logs of the clocks and the partitioners",
    Code.CLOCK_WRONG: "find out which clock is right (docs/venue/clock.md)",
    Code.LOG_DAMAGED: "restore what is damaged from another copy",
    Code.SCRUB_STOPPED: "restart the process",
    Code.RETENTION_FAILING: f"{_FIX}, or the disk will fill",
    Code.INDEX_FAILING: f"{_FIX}; the process keeps trying",
    Code.DECODER_STOPPED: "do what that reason says; for a crash, see docs/venue/decoders.md, Poison records",
    Code.CHECKPOINTS_FAILING: f"{_FIX}, or restarts will get slower",
    Code.REPLICAS_DIFFER: _COMPARE,
    Code.AUDIT_MISMATCH: _COMPARE,
    Code.BUDGETS_SUSPENDED: "reset the budgets (docs/venue/credit.md, Reset budgets after a quarantine)",
    Code.ORDERS_STALLED: "look for a matcher or partitioner that lags, with --all",
    Code.OVERLOADED: "lower the members' rates, or add capacity (docs/venue/capacity.md, Overload)",
    Code.PORT_FULL: "close unwanted connections, or raise that limit and restart the gateway",
    Code.MARKET_DATA_STALE: "read the logs of the market data decoders",
    Code.DROP_COPY_UNMEASURED: "fix the error in that log line",
    Code.LEDGER_STALLED: "read the logs of the transactors",
    Code.MEMBER_API_DOWN: "fix the error of any one gateway",
    Code.PUBLIC_FEED_FAILED: _FIX,
    Code.TOKENS_UNREAD: "if this lasts, read the monitor's log",
    Code.CERTIFICATE_EXPIRING: f"renew it {_CERTIFICATE}",
    Code.CERTIFICATE_INVALID: f"renew it, or correct the system clock {_CERTIFICATE}",
    Code.CERTIFICATE_NOT_LOADED: f"correct its files {_CERTIFICATE}",
    Code.SAFE_MODE: "first review the tokens and results that --all lists",
    Code.PAYMENT_OVERDUE: "lift the venue's kill switch, or read the monitor's log",
    Code.BAND_BLOCKS_TRADING: "check the price at another source before you move the band",
    Code.NODE_DOWN: "run `ordinal status` on its host, and check its NATS server and its network",
    Code.NODE_SLOW: "repair its disk or its link (docs/venue/cluster.md, A slow node)",
    Code.NO_LEADER: "if this lasts, bring back a quorum of NATS servers (docs/venue/cluster-troubleshooting.md)",
    Code.FOLLOWER_LAGGING: "wait if its NATS server has just started; otherwise check that it runs, and read its log",
    Code.STORE_FAULT: "repair the store now (docs/venue/monitoring.md, OrdinalServerStoreFault)",
}


def find_remedy(code: str) -> str:
    """Return the remedy for a code. The code may be unknown, if the monitor runs a later release than this command."""
    return REMEDIES.get(code, f"see {_REFERENCE}")
