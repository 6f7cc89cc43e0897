"""The status documents that processes serve on their status sockets.

A field that says how far something has progressed, such as a `position` or a level, is an end: a count of records. If
it counts log bytes instead, its description says so. Other units are in the field names. Counters start at 0 when the
process starts, unless their description says otherwise.

Give a new field a default, because processes of two releases run side by side during an upgrade.
"""

from collections import Counter
from collections.abc import Iterable
from decimal import Decimal
from enum import StrEnum

from msgspec import Struct

from exchange.runtime.remedies import format_command
from exchange.runtime.times import UtcNs
from exchange.telemetry.histogram import Histogram

OK, DEGRADED, FAILED = "ok", "degraded", "failed"


class LinkStatus(Struct):
    """A connection to a sequencer. `reason` explains a disconnect."""

    connected: bool
    reason: str


class ProcessStatus(Struct, kw_only=True):
    """The fields that every status document has.

    The reporting component sets `ready`, `sequencers` and `certificate_problems`. The rest is filled in when the
    document is served. The fields from `rss_bytes` to `changed_files` describe a whole process, so they keep their
    defaults in the status of a single service.
    """

    ready: bool
    sequencers: dict[str, LinkStatus] = {}
    name: str = ""
    pid: int = 0
    started: UtcNs = 0
    """The wall time at which the process or service began to report its status."""
    now: UtcNs = 0
    """Wall time of this document."""
    rss_bytes: int = 0
    cpu_us: int = 0
    dropped_lines: int = 0
    """The number of log lines that the process has dropped, because it could not write them."""
    changed_files: str = ""
    """A description of an installed file that was replaced or removed since the process started, or ""."""
    certificate_problems: dict[str, str] = {}
    """A description of each problem with the TLS certificate of the service's ports, by health `Code`."""


# --- sequencers and committers


class PartitionStatus(Struct, omit_defaults=True):
    """A partition's progress. For a stopped venue, it is read from the log, and the optional fields are absent."""

    name: str
    epoch: int
    levels: dict[str, int]
    """The end at each level: `sequenced`, `committed:1` and so on."""
    streams: int | None = None
    last_append: UtcNs | None = None
    """The sequencing time of the last record."""
    venue_time: UtcNs = 0
    system_time: UtcNs = 0
    """The reading of the system clock from which `venue_time` was derived."""


class ReplicaDifference(Struct):
    """A stream position at which two replicas published different bytes."""

    partition: str
    stream: str
    stream_position: int


class LogStatus(Struct):
    """A sequencer's log and its disk."""

    segments: int
    bytes: int
    unsettled_bytes: int
    """The bytes that are appended but not yet durable. Do not rename the field: other releases read it by name."""
    free_bytes: int
    free_bytes_low: bool
    sync_us_p50: int
    failed: str | None
    """The disk error, if there is one."""
    sync_times: Histogram | None = None
    indexes_loaded: int = 0
    """The number of times that the sequencer has read the index of a sealed segment since it opened the log."""


class RetentionStatus(Struct):
    """The progress of retention.

    `history` is the configured policy. `free_point` is the last computed free point, in log bytes. `segments` is the
    number of segments that have been archived or removed.
    """

    history: str
    free_point: int
    segments: int
    failure: str = ""
    """Why the latest attempt to archive failed, if it did."""


class CommitterLinkStatus(Struct):
    """A sequencer's view of an extra committer.

    The sequencer's log ends at `end`, and the committer has synced it up to `position`. Both are in log bytes.
    """

    connected: bool
    reason: str
    position: int
    end: int


RecordCounts = dict[str, dict[str, dict[str, int]]]
"""Record counts by partition, then by stream or group of streams, then by replica tag ("" if not replicated)."""


class SequencerStatus(ProcessStatus, tag="sequencer"):
    """The status of a sequencer."""

    partitions: list[PartitionStatus]
    appended: RecordCounts
    absorbed: RecordCounts
    replica_differences: list[ReplicaDifference]
    log: LogStatus
    damage: list[str]
    """A description of each damaged segment."""
    committers: dict[str, CommitterLinkStatus]
    rejected_peers: int
    rejected_requests: int
    connections: int
    retention: RetentionStatus | None = None
    scrub_failure: str = ""
    """Why the background verification of the log has stopped. Empty while it runs."""
    index_failure: str = ""
    """The reason why writes of the log's catalog keep failing, or ""."""


class ReplicationStatus(Struct):
    """The NATS servers that store a partition. `leader` is None while this node cannot reach a leader."""

    leader: str | None
    followers: dict[str, bool]
    """Whether each follower has caught up with the leader, by server name."""
    bytes: int
    """The size of the partition's log on each server."""


class LogDamage(Struct, frozen=True):
    """A message that is missing from one NATS server's copy of a partition. `server` is None if all copies lack it."""

    partition: str
    server: str | None
    sequence: int


class StoreStatus(Struct, frozen=True):
    """The store of a node's own NATS server."""

    server: str
    free_bytes: int
    free_bytes_low: bool
    is_limited: bool
    """Whether `free_bytes` is limited by the server's `max_file_store` setting, and not by the disk."""
    is_stopped: bool
    """Whether the server has disabled JetStream, as it does after a failed write."""


class StallResponse(StrEnum):
    """What a node does about its NATS server if the disk has stalled, or if the link or the routes are congested."""

    SUSPENDED = "suspended"
    NEEDED = "needed"
    """The server keeps running, because the other servers are not known to form a quorum without it."""
    OUT_OF_REACH = "out_of_reach"
    """The server keeps running, because the node cannot find or signal the server's process."""


class DiskStall(Struct, frozen=True):
    """The stalled disk of a node's own NATS server, whose store is `directory`."""

    server: str
    directory: str
    response: StallResponse


class SlowCause(StrEnum):
    """The way in which a NATS server is slower than the others."""

    ROUND_TRIP = "round_trip"
    SYNC = "sync"
    CONGESTION = "congestion"
    ROUTES = "routes"
    """The server's connections to the other servers were recently backed up, although the node's link is not full."""


class SlowServer(Struct, frozen=True):
    """A NATS server that its own node has found to be slow.

    If the cause is SYNC or ROUND_TRIP, the server keeps running, and only hands over the partitions that it leads.
    `own_ms` is then its measured time, and `others_ms` the time that a majority of the cluster needs without it.

    For the other causes, `response` says whether the node has suspended the server.
    """

    server: str
    cause: SlowCause
    own_ms: int = 0
    others_ms: int = 0
    response: StallResponse | None = None


class IndexerStatus(ProcessStatus, tag="indexer"):
    """The status of an indexer: the partitions of a JetStream venue, as seen from its node."""

    partitions: list[PartitionStatus]
    appended: RecordCounts
    absorbed: RecordCounts
    replica_differences: list[ReplicaDifference]
    replication: dict[str, ReplicationStatus]
    """The NATS servers that store each partition, by partition name."""
    damage: list[LogDamage] = []
    store: StoreStatus | None = None
    """The store of the node's own NATS server, or None if the node has no server."""
    stall: DiskStall | None = None
    slow_servers: list[SlowServer] = []
    """The slow NATS servers of all nodes.

    Every indexer lists them all, because a slow node's own status may not reach the monitor.
    """
    index_failure: str = ""
    """The reason why writes of index entries or excerpts keep failing, or ""."""
    retention_failure: str = ""
    """Why retention keeps failing, or ""."""


class FollowerStatus(Struct):
    """The state that an extra committer reports.

    `connected` says whether it is connected to its sequencer. It has synced the log up to `position`, in log bytes.
    """

    connected: bool
    position: int
    free_bytes: int


class CommitterStatus(ProcessStatus, tag="committer"):
    """The status of an extra committer."""

    damage: list[str]
    follower: FollowerStatus
    scrub_failure: str = ""
    """Why the background verification of the log has stopped. Empty while it runs."""
    shares_disk: bool = False
    """Whether the log is on its sequencer's file system, although the venue is not a trial."""


# --- decoders, clocks and auditors


class CheckpointStatus(Struct):
    """The checkpoints of a decoder replica."""

    end: int
    """The end of the input that the latest checkpoint covers."""
    digests: dict[int, str]
    """Recent state digests, by input end."""
    longest_pause_ns: int
    child_failures: int = 0
    """The number of checkpoints that failed because the child process could not start, died or was stuck."""
    failure: str = ""
    """Why checkpoints keep failing, or "". A single failure that may be temporary is not reported."""


class TradingStatus(Struct):
    """The trading state of a matcher replica.

    `orders`, `trades` and `volume` are by symbol. They start again from 0 when the replica restores a checkpoint.
    """

    tape_end: int
    """The end of the trade tape that the replica has computed."""
    resting_orders: int
    phases: dict[str, str]
    """The name of the trading phase, by symbol. Settled contracts are left out."""
    orders: dict[str, int]
    """The number of new orders that were accepted."""
    trades: dict[str, int]
    volume: dict[str, Decimal]
    """The traded quantity, in the unit of OrderQty(38)."""
    suspended: list[str] = []
    """The participants whose credit budgets are suspended."""
    blocked_by_band: dict[str, int] = {}
    """The symbols in which the price band blocks trading.

    Each value is the number of participants whose orders the band has rejected.
    """


class DecoderStatus(Struct, kw_only=True):
    """One role of a process: a decoder replica, a clock or an auditor."""

    kind: str
    partition: str
    tag: str | None
    position: int
    """The input end that a decoder has applied or an auditor has verified. For a clock, the end of its stream."""
    input_end: int
    age_ns: int
    """Time since the last input, clock tick or audit pass."""
    version: str = ""
    emitted: int | None = None
    """The number of records that a decoder has output up to `position`, in all streams. None for other roles."""
    rewinds: int = 0
    stopped: str = ""
    """The reason that the role has stopped applying input. Empty while it runs."""
    interrupted_ns: int | None = None
    """The time since the replica was interrupted in a long-running record. None unless it is still stopped there."""
    checkpoint: CheckpointStatus | None = None
    """The state of a decoder replica's checkpoints. None for clocks and auditors."""
    start: int = 0
    """The position at which an auditor began."""
    difference: str | None = None
    """The first mismatch that an auditor found."""
    trading: TradingStatus | None = None
    """The trading state. None unless the role is a running matcher that has finished its replay."""


class RecordInProgress(Struct, frozen=True):
    """The record that a decoder is applying at this moment. `kind` is the kind of the decoder, such as `matcher`.

    A process can report this even while its event loop is blocked.
    """

    kind: str
    partition: str
    position: int
    stream: str

    def __str__(self) -> str:
        return f"{self.partition} position {self.position} of {self.stream}"

    @property
    def quarantine_command(self) -> str:
        """The command that makes the decoder skip the record."""
        return format_command("admin", f"quarantine {self.partition} {self.position} --decoder {self.kind} --why TEXT")

    def explain(self) -> str:
        """Return why a process does not answer. The caller puts the process's name in front of the text."""
        return f"is busy: its {self.kind} is applying {self}; wait, or if that never ends: {self.quarantine_command}"


class HaltedInstrument(Struct, frozen=True):
    """An instrument in which trading is halted."""

    symbol: str
    partition: str


class KillSwitchStatus(Struct, frozen=True):
    """A kill switch that is active in one symbol partition. `name` is empty if the scope is the whole venue."""

    scope: str
    """`session`, `participant` or `venue`."""
    name: str
    partition: str
    who: str
    why: str


class DecoderHostStatus(ProcessStatus, tag="decoders"):
    """The status of the decoders and clocks of a process, or of its auditors."""

    decoders: list[DecoderStatus]
    halted: list[HaltedInstrument] = []
    kill_switches: list[KillSwitchStatus] = []
    reason: str = ""
    """What the service waits for while it starts."""


# --- gateways


class ClientEvent(StrEnum):
    """The actions of a FIX client that a gateway counts."""

    REJECT = "reject"
    BUSINESS_REJECT = "business_reject"
    REPORT_REJECTED = "report_rejected"
    """A Reject(3) or BusinessMessageReject(j) of a report, or of a message that the gateway cannot identify."""
    RESEND_REQUEST = "resend_request"
    SEQUENCE_RESET = "sequence_reset"
    """A Logon that resets the sequence numbers, or a SequenceReset(4) that is not a gap fill."""
    LOGOUT = "logout"
    DISCONNECT = "disconnect"
    """The end of a connection that was logged on, with or without a Logout."""


OVERDUE_MS = 60_000
"""The age at which an unread report needs attention. The alert OrdinalDropCopyUnread has the same threshold."""


class UnreadReports(Struct, frozen=True):
    """The reports in a drop copy's scope that its client is not known to have received.

    Both values are 0 if the session is disabled or is an `occasional_reader`. They are also 0 while the market is
    closed, unless the client did not log out and still lacks a report from before the close.
    """

    age_ms: int = 0
    """The age of the oldest unread report."""
    records: int = 0
    """The number of user stream records from the oldest unread report on, including those outside the scope."""


class SessionStatus(Struct):
    """A FIX session.

    `next_in` and `next_out` are MsgSeqNums, or None until the gateway has read the session's journal.
    """

    name: str
    gateway: str
    participant: str
    purpose: str
    home_partition: str
    connected: bool
    next_in: int | None
    next_out: int | None
    in_flight: int
    """The number of the session's requests, such as orders and cancels, that are published but not yet answered."""
    disabled: bool = False
    drop_copy_lag: int | None = None
    """The number of user stream records that a drop-copy session has yet to process.

    None for other kinds of session, and while the session is not logged on.
    """
    journal_end: int = 0
    """The end of the session's journal at the moment when `next_in` and `next_out` had these values.

    Several gateways report each session, and the highest end shows which of them has the newest numbers.
    """
    unread: UnreadReports | None = None
    """The unread reports of a drop copy. None for other sessions, or if this gateway has no current measurement."""
    events: dict[str, int] = {}
    """The count of each ClientEvent on this gateway."""
    rejected_logons: int = 0
    """The number of Logons with valid credentials that this gateway has rejected in the last 15 minutes, up to 100."""


def count_rejected_reports(rows: Iterable[SessionStatus]) -> Counter[str]:
    """Return how many reports each session's client has rejected, on all gateways since they started."""
    counts: Counter[str] = Counter()
    for row in rows:
        counts[row.name] += row.events.get(ClientEvent.REPORT_REJECTED, 0)
    return counts


def select_unread(rows: Iterable[SessionStatus]) -> dict[str, UnreadReports]:
    """Return the unread reports of each drop copy, by session name.

    Several gateways measure each drop copy. If the client is connected, only the measurement of its gateway is used,
    and the session is left out while that gateway has none. Otherwise the measurement with the greatest age is used.
    """
    ranked = sorted(rows, key=lambda row: (row.connected, -1 if row.unread is None else row.unread.age_ms))
    return {name: unread for name, unread in {row.name: row.unread for row in ranked}.items() if unread is not None}


def select_latest_sessions(rows: Iterable[SessionStatus]) -> dict[str, SessionStatus]:
    """Return each session's most recent status, by name.

    A session is reported by every gateway that has a port for its purpose. The status from a gateway to which the
    client is connected is preferred. Without one, the status with the highest `journal_end` is used.
    """
    return {row.name: row for row in sorted(rows, key=lambda row: (row.connected, row.journal_end))}


class RejectedLogon(Struct):
    """A Logon that was rejected, or a garbled message that was ignored, at wall time `time`.

    `session` is None if unknown. Both `session` and `reason` may contain untrusted input from the peer.
    """

    time: UtcNs
    session: str | None
    reason: str
    peer: str = ""
    """The peer's address and port."""
    version: str | None = None
    """BeginString(8). This and `msg_seq_num` are None if no valid Logon arrived."""
    msg_seq_num: int | None = None
    next_in: int | None = None
    """The session's next inbound MsgSeqNum, as the gateway last knew it.

    This and `next_out` are None if the gateway does not know them, and for a garbled message.
    """
    next_out: int | None = None


class ReaderStatus(Struct):
    """How far a gateway has read a user partition."""

    position: int


class GatewayCounters(Struct):
    """Counts over all ports of a gateway. Each field is a series of `ordinal_gateway_events`."""

    logons_rejected: int
    connections: int
    market_data_subscriptions: int = 0
    market_data_conflations: int = 0
    """The number of times that a market data session fell behind and was sent snapshots instead of updates."""
    message_log_dropped_bytes: int = 0


class GatewayStatus(ProcessStatus, tag="gateway"):
    """The status of a gateway."""

    sessions: list[SessionStatus]
    rejected_logons: list[RejectedLogon]
    """The most recent rejected Logons, oldest first."""
    refdata: dict[str, int]
    """By symbol partition: the number of records of its `refdata` stream that the gateway has applied."""
    operator: dict[str, int | None]
    """By symbol partition: the position in its `operator` stream from which commands are new to the gateway.

    Earlier commands have been applied, or were written before the gateway started. A value is None until the gateway
    has learned where the stream ends.
    """
    user_partitions: dict[str, ReaderStatus]
    stalled_partitions: list[str]
    full_ports: list[int]
    rejections: dict[str, int]
    """The number of rejects, by the code in Text(58)."""
    counters: GatewayCounters
    purposes: tuple[str, ...] = ("order_entry",)
    """The session purposes for which the gateway has a port. `sessions` lists only sessions with these purposes."""
    message_log_queued: int = 0
    """The total bytes that have been queued for the FIX message logs."""
    message_log_processed: int = 0
    """The bytes of `message_log_queued` that have left the queue."""
    garbled_messages: list[RejectedLogon] = []
    """The most recent garbled messages that each port has received from logged-on sessions."""
    stale_market_data: list[str] = []
    """The partitions whose market data the gateway has reported to its subscribers as stale."""
    input_wait_ms: int = 0
    """The longest time for which any order-entry input has now been waiting because the venue is busy, or 0."""
    unmeasured_drop_copies: int = 0
    """The number of drop copies for which the gateway has been unable to measure the unread reports for some time."""
    order_latency: Histogram | None = None
    """The times from reading a new order to writing its first report. None without an order-entry port."""
    reason: str = ""
    """What the gateway waits for before it opens its ports."""
    client_events: dict[str, dict[str, int]] = {}
    """By session purpose: the count of each ClientEvent."""
    unlisted_sessions: int = 0
    """The number of idle sessions that are omitted from `sessions`. Only a large venue omits any."""
    is_adding_sessions: bool = False
    """Whether the gateway is still setting up sessions that new reference data has added. These cannot log on yet."""

    def has_sessions(self, names: set[str]) -> bool:
        """Return whether all these sessions can log on.

        The result is valid only if the gateway has already applied the reference data that adds these sessions.
        """
        return not self.is_adding_sessions if self.unlisted_sessions else names <= {row.name for row in self.sessions}


# --- the ledger service


class LedgerIndexes(Struct, frozen=True):
    """A ledger service's progress, as the ids of the last transactions to reach each stage.

    `compute` is the last transaction known to be executed, `commit` the last durable one, and `snapshot` the last that
    queries can see. So `compute` >= `commit` >= `snapshot`. Only `compute` can decrease, when a sequencer loses records
    that were not yet durable.
    """

    compute: int
    commit: int
    snapshot: int


class HttpServerStatus(ProcessStatus, kw_only=True):
    """What the ledger service and the monitor both report."""

    plan_log: int = 0
    """The end up to which the service has read the plan log, from which it learns the API tokens."""
    http_disconnects: dict[str, int] = {}
    """The number of connections that the service's ports have closed to protect themselves, by reason."""
    wrong_tokens: int = 0
    """The number of wrong tokens and sign-in codes that clients have presented."""


class LedgerStatus(HttpServerStatus, tag="ledger"):
    """The status of a ledger service."""

    reason: str
    """Why the service is not ready. Empty if it is."""
    indexes: LedgerIndexes
    position: int
    """The end up to which the service has read the clearing partition."""
    in_flight: int
    """The number of submitted operations whose transactions are not committed yet."""
    in_flight_age_ns: int
    """The time since the oldest operation in flight was submitted, or 0 if none is in flight."""
    waiting_requests: int
    accounts: int
    holds: int
    transactions: dict[str, int]
    """The number of transactions committed since the process started, by status."""
    alerts: dict[str, int]
    """The number of alerts in the ledger's whole history, by kind."""
    failed_submissions: dict[str, int]
    """The number of failed submission requests, by error code."""
    log_reads: int
    overdrawn: int = 0
    """The number of credit-checked participants that are blocked because they have exceeded a credit line."""
    assets: int = 0
    functions: int = 0
    """The number of WebAssembly functions in the ledger, including removed ones."""


# --- the supervisor and the monitor


class ProcessState(StrEnum):
    """The process state reported by `ordinal status` and the monitor."""

    WAITING = "waiting"
    """Not started yet."""
    STARTING = "starting"
    """Started, but not ready yet."""
    RUNNING = "running"
    RESTARTING = "restarting"
    """Crashed, and waiting to be restarted."""
    FAILED = "failed"
    """Crashed too often, and has not been ready since. It is retried once a minute, unless its log is unusable."""
    STOPPING = "stopping"
    STOPPED = "stopped"


class ChildStatus(Struct):
    """A supervised process. `pid` is None while it is not running."""

    name: str
    pid: int | None
    state: ProcessState
    deaths: int
    """Unexpected exits since the supervisor started."""
    last_death: str | None
    """The exit code or signal of the last unexpected exit, as text."""
    roles: tuple[str, ...] = ()
    last_error: str = ""
    """The last error that the process logged before its last unexpected exit, if any."""


class NodeStatus(ProcessStatus, tag="node"):
    """The status of the supervisor. `open` is set from the end of start-up until shutdown begins."""

    processes: list[ChildStatus]
    open: bool = False
    disk_waits: list[str] = []
    """The log-keeping processes that are blocked on disk I/O at this instant.

    This alone does not show a stalled disk, because a normal fsync blocks too.
    """


def describe_disk_stall(process: str) -> str:
    """Return why a process that is in `disk_waits` does not respond."""
    return f"the disk of the log of {process} has stalled"


class Check(Struct, frozen=True):
    """The result of one health check.

    `age_s` is the time since the checked position last advanced. `reason` is empty if the check has found no problem.
    """

    name: str
    connected: bool
    caught_up: bool
    current: bool
    age_s: float
    reason: str

    @property
    def alive(self) -> bool:
        """Whether the component is working, even if it lags. At least one replica of each pair must be alive."""
        return self.connected and self.current


class StateDifference(Struct, frozen=True):
    """A divergence between the states of a decoder's two replicas.

    The states are compared at checkpoints. `position` is the input position of the earliest checkpoint at which they
    are known to differ. `equal_at` is the position of the last earlier checkpoint at which they matched, so they
    diverged between the two. `equal_at` is None if the reported digests do not go back that far.
    """

    decoder: str
    partition: str
    position: int
    equal_at: int | None

    def __str__(self) -> str:
        before = "" if self.equal_at is None else f", and were equal at {self.equal_at}"
        return f"replica states differ at position {self.position}{before}"


class Cause(Struct, frozen=True):
    """A root cause: a problem that does not follow from another. `check` is a check's name, or a `Problem.subject`."""

    check: str
    code: str
    rank: int = 0
    """The urgency, from 1 (trading has stopped) to 5 (only a warning)."""
    reason: str = ""


class Health(Struct, frozen=True):
    """Venue health: `ok`, `degraded` (trading, but with lag or reduced redundancy) or `failed` (not trading)."""

    status: str
    checks: tuple[Check, ...]
    state_differences: tuple[StateDifference, ...] = ()
    causes: tuple[Cause, ...] = ()
    """The root causes, the most urgent first."""


class ValidToken(Struct, frozen=True):
    """A token that has not been revoked."""

    name: str
    role: str
    participant: str | None


class AnnouncedResult(Struct, frozen=True):
    """A contract's result that has been announced but not paid yet."""

    symbol: str
    price: str
    settles_at: UtcNs
    who: str
    is_held: bool = False


class SafeModeStatus(Struct, frozen=True):
    """Who put the venue in safe mode, and the tokens and results that take effect again when safe mode ends.

    The lists may be truncated. `token_count` and `result_count` have the full numbers.
    """

    who: str
    why: str
    tokens: list[ValidToken]
    """The valid tokens, those with the most powerful role first."""
    token_count: int
    joining_opened_by: str | None
    """Who opened the venue for new members to join, or None while joining is closed."""
    results: list[AnnouncedResult]
    """The unpaid results, the earliest first."""
    result_count: int


class MonitorStatus(HttpServerStatus, tag="monitor"):
    """The status of the monitor."""

    health: Health
    safe_mode: SafeModeStatus | None = None
    announced_results: list[AnnouncedResult] = []
    last_backup: UtcNs = 0
    """When the last backup was completed, or 0 if the monitor knows of none."""


ServiceStatus = (
    SequencerStatus | CommitterStatus | IndexerStatus | DecoderHostStatus | GatewayStatus | LedgerStatus | MonitorStatus
)
"""The status of any service. In JSON, the `type` field holds the tag."""


class ServiceFailure(Struct, frozen=True):
    """Why a service is not working.

    If `is_final` is false, the service has crashed and is about to be restarted.

    If `is_final` is true, the service counts as failed: it has crashed too often, or its status cannot be read. A
    service that has crashed too often is still restarted once a minute.
    """

    reason: str
    is_final: bool


class HostStatus(ProcessStatus, tag="host"):
    """The status of a venue process. A service in neither `services` nor `failures` is starting, or has stopped."""

    services: dict[str, ServiceStatus]
    failures: dict[str, ServiceFailure] = {}
    known_rules: int = 1
    """The version number of the newest `Rules` that the process's release knows (decision 157).

    Release 1.0 does not report this field, so the default stands for that release.
    """
    crashes: int | None = None
    """How often the process or one of its services has crashed in this data directory. None if that is not counted."""


StatusDocument = HostStatus | NodeStatus
"""What a status socket serves."""


def select_parts[Kind: ProcessStatus](status: ProcessStatus | None, kind: type[Kind]) -> list[Kind]:
    """Return the parts of `status` that have the type `kind`.

    If `status` itself has that type, it is the only part. Otherwise the parts are taken from a host's services.
    """
    if isinstance(status, kind):
        return [status]
    services = status.services.values() if isinstance(status, HostStatus) else ()
    return [service for service in services if isinstance(service, kind)]


def find_part[Kind: ProcessStatus](status: ProcessStatus | None, kind: type[Kind]) -> Kind | None:
    """Return the first of `select_parts`, or None."""
    # The monitor calls this function hundreds of times a second, so avoid the list that `select_parts` would build.
    if isinstance(status, kind):
        return status
    if isinstance(status, HostStatus):
        for service in status.services.values():
            if isinstance(service, kind):
                return service
    return None
