"""The status documents that processes serve on their status sockets.

Positions and levels are ends: counts of records, unless a field
says log bytes. Other units are in the field names. Counters start at 0 when the process starts.

Give a new field a default, because processes of two releases run side by side during an upgrade.
"""

from collections import Counter
from collections.abc import Iterable
from decimal import Decimal
from enum import StrEnum
from typing import TypeVar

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
    """The fields of every status document. Its source sets the first two. A service's lacks those after `now`."""

    ready: bool
    sequencers: dict[str, LinkStatus] = {}
    name: str = ""
    pid: int = 0
    started: UtcNs = 0
    """Wall time since which the process or service has reported its status."""
    now: UtcNs = 0
    """Wall time of this document."""
    rss_bytes: int = 0
    cpu_us: int = 0
    dropped_lines: int = 0
    """The lines of its log that could not be written."""
    changed_files: str = ""
    """How its installed files have changed since it started, if they have."""
    certificate_problems: dict[str, str] = {}
    """What is wrong with the TLS certificate of a service's ports, by code."""


# --- sequencers and committers


class PartitionStatus(Struct, omit_defaults=True):
    """A partition's progress. The optional fields are absent when it is read from the log of a stopped venue."""

    name: str
    epoch: int
    levels: dict[str, int]
    """The end at each level: `sequenced`, `committed:1` and so on."""
    streams: int | None = None
    last_append: UtcNs | None = None
    """The sequencing time of the last record."""
    venue_time: UtcNs = 0
    system_time: UtcNs = 0
    """The system clock from which the partition derives `venue_time`, at the same moment."""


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
    """The bytes that are appended but not yet durable. Other releases read this field by name."""
    free_bytes: int
    free_bytes_low: bool
    sync_us_p50: int
    failed: str | None
    """The disk error, if there is one."""
    sync_times: Histogram | None = None
    indexes_loaded: int = 0
    """How often the sequencer has read the index of a sealed segment since it opened the log."""


class RetentionStatus(Struct):
    """The `history` policy, the free point in log bytes as last computed, and the number of segments processed."""

    history: str
    free_point: int
    segments: int
    failure: str = ""
    """Why the latest attempt to archive failed, if it did."""


class CommitterLinkStatus(Struct):
    """A sequencer's view of an extra committer, which has synced `position` of `end` log bytes."""

    connected: bool
    reason: str
    position: int
    end: int


RecordCounts = dict[str, dict[str, dict[str, int]]]
"""Records by partition, stream or group of streams, and replica tag. The tag of an unreplicated writer is empty."""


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
    """Why the log's catalog keeps failing to be stored, or ""."""


class ReplicationStatus(Struct):
    """The NATS servers that store a partition. `leader` is None while this node cannot reach one."""

    leader: str | None
    followers: dict[str, bool]
    """By server name, whether it has caught up with the leader."""
    bytes: int
    """The size of the partition's log on each server."""


class LogDamage(Struct, frozen=True):
    """A message that a NATS server's copy of a partition lacks. `server` is None if no server has it."""

    partition: str
    server: str | None
    sequence: int


class StoreStatus(Struct, frozen=True):
    """The store of a node's own NATS server."""

    server: str
    free_bytes: int
    free_bytes_low: bool
    is_limited: bool
    """Whether `free_bytes` is what the server's `max_file_store` leaves, because the disk has more."""
    is_stopped: bool
    """Whether the server has disabled JetStream, as it does after a failed write."""


class StallResponse(StrEnum):
    """What a node has done about its NATS server, whose disk has stalled or whose link is congested."""

    SUSPENDED = "suspended"
    NEEDED = "needed"
    """Nothing, because the other servers are not known to be a quorum."""
    OUT_OF_REACH = "out_of_reach"
    """Nothing, because it cannot find or signal the server's process."""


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
    """The server's routes have recently been full, but the node's link has room."""


class SlowServer(Struct, frozen=True):
    """A NATS server that its node has found slow. One that only hands over has times instead of a `response`."""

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
    """By partition."""
    damage: list[LogDamage] = []
    store: StoreStatus | None = None
    """None if the node has no server of its own."""
    stall: DiskStall | None = None
    slow_servers: list[SlowServer] = []
    """Of any node, because a slow node's own status may not arrive."""
    index_failure: str = ""
    """Why index entries or excerpts keep failing to be stored, or ""."""
    retention_failure: str = ""
    """Why retention keeps failing, or ""."""


class FollowerStatus(Struct):
    """An extra committer's own view: whether a sequencer is connected, and the log bytes synced."""

    connected: bool
    position: int
    free_bytes: int


class CommitterStatus(ProcessStatus, tag="committer"):
    """The status of an extra committer."""

    damage: list[str]
    follower: FollowerStatus
    scrub_failure: str = ""
    """Why the background verification of the log has stopped. Empty while it runs."""


# --- decoders, clocks and auditors


class CheckpointStatus(Struct):
    """The checkpoints of a decoder replica."""

    end: int
    """Input end of the latest checkpoint."""
    digests: dict[int, str]
    """Recent state digests, by input end."""
    longest_pause_ns: int
    child_failures: int = 0
    """Checkpoints that failed because their child process could not start, died or was stuck."""
    failure: str = ""
    """Why the latest checkpoint failed, if several in a row have."""


class TradingStatus(Struct):
    """A matcher replica's market. The counts are by symbol, since the checkpoint that the replica last restored."""

    tape_end: int
    """The end of the trade tape that the replica has computed."""
    resting_orders: int
    phases: dict[str, str]
    """The name of the trading phase, by symbol. Settled contracts are left out."""
    orders: dict[str, int]
    """Accepted new orders."""
    trades: dict[str, int]
    volume: dict[str, Decimal]
    """In the unit of OrderQty(38)."""
    suspended: list[str] = []
    """The participants whose credit budgets are suspended."""
    blocked_by_band: dict[str, int] = {}
    """The number of rejected participants, for each instrument that its price band keeps from trading."""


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
    """The records that a decoder has output for that input, in all of its streams. None for other roles."""
    rewinds: int = 0
    stopped: str = ""
    """The reason that the role has stopped applying input. Empty while it runs."""
    interrupted_ns: int | None = None
    """The time since it was stopped in a record that it might have finished, or None if it was not."""
    checkpoint: CheckpointStatus | None = None
    """None for clocks and auditors."""
    start: int = 0
    """The position at which an auditor began."""
    difference: str | None = None
    """The first mismatch that an auditor found."""
    trading: TradingStatus | None = None
    """Only for a matcher that is running and has finished its replay."""


class RecordInProgress(Struct, frozen=True):
    """The record that a decoder of this kind is applying. A process reports it even while its event loop is blocked."""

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
        """Return why a process does not answer, as the continuation of a sentence that starts with its name."""
        return f"is busy: its {self.kind} is applying {self}; wait, or if that never ends: {self.quarantine_command}"


class HaltedInstrument(Struct, frozen=True):
    """An instrument in which trading is halted."""

    symbol: str
    partition: str


class KillSwitchStatus(Struct, frozen=True):
    """A kill switch that is active in one symbol partition. `name` is empty for the venue."""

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
    """What a FIX client has done."""

    REJECT = "reject"
    BUSINESS_REJECT = "business_reject"
    REPORT_REJECTED = "report_rejected"
    """A Reject(3) or BusinessMessageReject(j) that refers to a report, or may do so."""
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

    Both values are 0 for a session that is not expected to read now.
    """

    age_ms: int = 0
    """The age of the oldest."""
    records: int = 0
    """The number of records from the oldest unread report to the end of each user stream, in scope or not."""


class SessionStatus(Struct):
    """A FIX session. `next_in` and `next_out` are MsgSeqNums, or None until the gateway has read its journal."""

    name: str
    gateway: str
    participant: str
    purpose: str
    home_partition: str
    connected: bool
    next_in: int | None
    next_out: int | None
    in_flight: int
    """Orders published and not yet answered."""
    disabled: bool = False
    drop_copy_lag: int | None = None
    """User stream records that a drop-copy session has yet to process. None unless such a session is logged on."""
    journal_end: int = 0
    """The end of the session's journal when it had these sequence numbers."""
    unread: UnreadReports | None = None
    """None unless it is a drop copy of which this gateway has a current measurement."""
    events: dict[str, int] = {}
    """The count of each ClientEvent on this gateway."""
    rejected_logons: int = 0
    """The Logons with valid credentials that this gateway has rejected in the last 15 minutes, up to 100."""


def count_rejected_reports(rows: Iterable[SessionStatus]) -> Counter[str]:
    """Return how many reports each session's client has rejected, on all gateways since they started."""
    counts: Counter[str] = Counter()
    for row in rows:
        counts[row.name] += row.events.get(ClientEvent.REPORT_REJECTED, 0)
    return counts


def select_unread(rows: Iterable[SessionStatus]) -> dict[str, UnreadReports]:
    """Return the unread reports of each drop copy, by name.

    Several gateways measure each drop copy. The gateway to which the client is connected decides. If there is none,
    the greatest age does. A session is left out while its own gateway has no measurement.
    """
    ranked = sorted(rows, key=lambda row: (row.connected, -1 if row.unread is None else row.unread.age_ms))
    return {name: unread for name, unread in {row.name: row.unread for row in ranked}.items() if unread is not None}


def select_latest_sessions(rows: Iterable[SessionStatus]) -> dict[str, SessionStatus]:
    """Return each session's most recent status, by name. Every gateway that serves its purpose lists it."""
    return {row.name: row for row in sorted(rows, key=lambda row: (row.connected, row.journal_end))}


class RejectedLogon(Struct):
    """A Logon that was rejected, or a garbled message that was ignored, at wall time `time`.

    `session` is None if unknown. Both strings may contain a peer's input.
    """

    time: UtcNs
    session: str | None
    reason: str
    peer: str = ""
    """The address and port."""
    version: str | None = None
    """BeginString(8). This and `msg_seq_num` are None if no valid Logon arrived."""
    msg_seq_num: int | None = None
    next_in: int | None = None
    """The session's sequence numbers, if the gateway has ever owned it."""
    next_out: int | None = None


class ReaderStatus(Struct):
    """The end that a gateway has read in a user partition."""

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
    """The most recent ones, oldest first."""
    refdata: dict[str, int]
    """The applied end of each symbol partition's `refdata` stream."""
    operator: dict[str, int | None]
    """The applied end of each symbol partition's `operator` stream. None until the gateway knows it."""
    user_partitions: dict[str, ReaderStatus]
    stalled_partitions: list[str]
    full_ports: list[int]
    rejections: dict[str, int]
    """Rejects by the code in Text(58)."""
    counters: GatewayCounters
    purposes: tuple[str, ...] = ("order_entry",)
    """The session purposes for which the gateway has a port. `sessions` has only those."""
    message_log_queued: int = 0
    """The total that has been queued for the message logs, in bytes."""
    message_log_processed: int = 0
    """The part of that total that no longer waits for the disk."""
    garbled_messages: list[RejectedLogon] = []
    """The most recent ones of each port, from sessions that were logged on."""
    stale_market_data: list[str] = []
    """The partitions that it has reported to its market data subscribers as stale."""
    input_wait_ms: int = 0
    """The age of the oldest order-entry input that waits for a turn, because the venue is busy."""
    unmeasured_drop_copies: int = 0
    """The number of drop copies whose unread reports it has failed to measure for some time."""
    order_latency: Histogram | None = None
    """None without an order-entry port."""
    reason: str = ""
    """What the gateway waits for before it opens its ports."""
    client_events: dict[str, dict[str, int]] = {}
    """By session purpose: the count of each ClientEvent."""
    unlisted_sessions: int = 0
    """The number of idle sessions that `sessions` leaves out, as it does only in a large venue."""
    is_adding_sessions: bool = False
    """Whether some session of the applied reference data cannot log on yet."""

    def has_sessions(self, names: set[str]) -> bool:
        """Return whether these sessions can log on, given that the gateway has applied their reference data."""
        return not self.is_adding_sessions if self.unlisted_sessions else names <= {row.name for row in self.sessions}


# --- the ledger service


class LedgerIndexes(Struct, frozen=True):
    """The id of the last transaction that is executed, durable and visible to queries, as known to one service.

    `compute` >= `commit` >= `snapshot`. Only `compute` can decrease, when a sequencer loses records not yet durable.
    """

    compute: int
    commit: int
    snapshot: int


class HttpServerStatus(ProcessStatus, kw_only=True):
    """What the ledger service and the monitor both report."""

    plan_log: int = 0
    """The end that it has read in the plan log, which has the tokens."""
    http_disconnects: dict[str, int] = {}
    """Connections that its ports have closed to protect themselves, by reason."""
    wrong_tokens: int = 0
    """The wrong tokens and sign-in codes that its clients have presented."""


class LedgerStatus(HttpServerStatus, tag="ledger"):
    """The status of a ledger service."""

    reason: str
    """Why the service is not ready. Empty if it is."""
    indexes: LedgerIndexes
    position: int
    """The end that the service has read in the clearing partition."""
    in_flight: int
    """Submitted operations whose transactions are not committed yet."""
    in_flight_age_ns: int
    """Time since the oldest of them was submitted."""
    waiting_requests: int
    accounts: int
    holds: int
    transactions: dict[str, int]
    """Committed transactions by status, without those that preceded the process's start."""
    alerts: dict[str, int]
    """Alerts by kind, over the ledger's whole history."""
    failed_submissions: dict[str, int]
    """Requests to submit that failed, by error code."""
    log_reads: int
    overdrawn: int = 0
    """Credit-checked participants that are blocked because they are beyond a line."""
    assets: int = 0
    functions: int = 0
    """The function names, including removed ones."""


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
    """The exit code or signal of the last one, as text."""
    roles: tuple[str, ...] = ()
    last_error: str = ""
    """The error that the process logged before that exit, if any."""


class NodeStatus(ProcessStatus, tag="node"):
    """The status of the supervisor. `open` is set from the end of start-up until shutdown begins."""

    processes: list[ChildStatus]
    open: bool = False
    disk_waits: list[str] = []
    """The processes that keep a log and are blocked on a disk at this instant, as they also are in a normal sync."""


def describe_disk_stall(process: str) -> str:
    """Return why a process that is in `disk_waits` does not respond."""
    return f"the disk of the log of {process} has stalled"


class Check(Struct, frozen=True):
    """One health check. `age_s` is the time since its position last advanced. `reason` is empty if it is healthy."""

    name: str
    connected: bool
    caught_up: bool
    current: bool
    age_s: float
    reason: str

    @property
    def alive(self) -> bool:
        """Whether the component is working, even if it lags. Each replica pair needs one that is."""
        return self.connected and self.current


class StateDifference(Struct, frozen=True):
    """The earliest known end, `position`, of `partition` at which the replicas' states differ.

    `equal_at` is the last earlier end at which they matched, so they diverged between the two. It is None if the
    reported digests do not go back that far.
    """

    decoder: str
    partition: str
    position: int
    equal_at: int | None

    def __str__(self) -> str:
        before = "" if self.equal_at is None else f", and were equal at {self.equal_at}"
        return f"replica states differ at position {self.position}{before}"


class Cause(Struct, frozen=True):
    """A problem that is no consequence of another. `check` names a check, or what several checks have in common."""

    check: str
    code: str
    rank: int = 0
    """From 1, which stops trading, to 5, which only warns. It is 0 unless a monitor since release 2.0 has set it."""
    reason: str = ""


class Health(Struct, frozen=True):
    """Venue health: `ok`, `degraded` (trading, but with lag or reduced redundancy) or `failed` (not trading)."""

    status: str
    checks: tuple[Check, ...]
    state_differences: tuple[StateDifference, ...] = ()
    causes: tuple[Cause, ...] = ()
    """The most urgent first."""


class ValidToken(Struct, frozen=True):
    """A token that has not been revoked."""

    name: str
    role: str
    participant: str | None


class AnnouncedResult(Struct, frozen=True):
    """A result that has not been paid yet."""

    symbol: str
    price: str
    settles_at: UtcNs
    who: str
    is_held: bool = False


class SafeModeStatus(Struct, frozen=True):
    """Who has entered safe mode, and what takes effect again when it ends. The lists may be shorter than the counts."""

    who: str
    why: str
    tokens: list[ValidToken]
    """The most powerful first."""
    token_count: int
    joining_opened_by: str | None
    """None while joining is closed."""
    results: list[AnnouncedResult]
    """The earliest first."""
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
    """Why a service is not working. It is about to be restarted or, if the failure `is_final`, counts as failed.

    A service that has crashed too often counts as failed, and is still retried once a minute.
    """

    reason: str
    is_final: bool


class HostStatus(ProcessStatus, tag="host"):
    """The status of a venue process. A service that is in neither dict is starting, or has stopped."""

    services: dict[str, ServiceStatus]
    failures: dict[str, ServiceFailure] = {}
    known_rules: int = 1
    """The latest rules whose records the process can read (decision 157). Release 1.0 does not report this."""
    crashes: int | None = None
    """How often the process or one of its services has crashed in this data directory. None if that is not counted."""


StatusDocument = HostStatus | NodeStatus
"""What a status socket serves."""
_Kind = TypeVar("_Kind", bound=ProcessStatus)


def select_parts(status: ProcessStatus | None, kind: type[_Kind]) -> list[_Kind]:
    """Return a document if it is of this kind, and otherwise those of its services that are."""
    if isinstance(status, kind):
        return [status]
    services = status.services.values() if isinstance(status, HostStatus) else ()
    return [service for service in services if isinstance(service, kind)]


def find_part(status: ProcessStatus | None, kind: type[_Kind]) -> _Kind | None:
    """Return the first of `select_parts`, or None."""
    # The monitor calls this hundreds of times a second, so it builds no list.
    if isinstance(status, kind):
        return status
    if isinstance(status, HostStatus):
        for service in status.services.values():
            if isinstance(service, kind):
                return service
    return None
